//! The refcount table and blocks of the top image.

use std::collections::BTreeMap;
use std::ops::Range;

use rustix::io::{Errno, Result};

use super::buffers::Buffers;
use super::disk::new_buffer;
use super::format::{self, Layout};
use super::kernel::Operation;
use super::runtime::Task;
use crate::devices::block::disk::AlignedBuffer;
use crate::devices::block::qcow2::header::MAX_REFTABLE_BYTES;

/// With 64 KiB clusters, these blocks count 32 GiB of the file.
const MAX_CACHE_BYTES: u64 = 1 << 20;
/// The header's `refcount_table_offset` and `refcount_table_clusters`. They share a sector, so they change atomically.
const HEADER_REFTABLE_OFFSET: u64 = 48;

/// The clusters of a larger table, and directly before them those of the new blocks that count both.
pub(super) struct TableGrowth {
    pub blocks: Range<u64>,
    pub table: Range<u64>,
}

struct Block {
    bytes: AlignedBuffer,
    /// The bytes that are not written yet.
    changed: Option<Range<u64>>,
}

pub(super) struct Refcounts {
    layout: Layout,
    /// A refcount has `2^order` bits.
    order: u32,
    table_offset: u64,
    /// The offsets of the blocks; zero for none.
    table: Vec<u64>,
    /// By table index.
    blocks: BTreeMap<usize, Block>,
    /// The allocator knows the free clusters before this one.
    pub scanned_end: u64,
    /// Clusters that no entry on disk references any more, and whose refcounts are still to be lowered.
    pub unreferenced: Vec<Range<u64>>,
}

impl Refcounts {
    pub(crate) fn new(layout: Layout, order: u32, table_offset: u64, table: Vec<u64>) -> Self {
        let (blocks, unreferenced) = (BTreeMap::new(), Vec::new());
        Self { layout, order, table_offset, table, blocks, scanned_end: 0, unreferenced }
    }

    pub(crate) fn clusters_per_block(&self) -> u64 {
        (self.layout.cluster_bytes() * 8) >> self.order
    }

    /// The clusters that a block counts. `None` beyond the largest possible file.
    pub(crate) fn clusters_of(&self, index: usize) -> Option<Range<u64>> {
        let start = index as u64 * self.clusters_per_block();
        let end = start + self.clusters_per_block();
        (end <= format::MAX_FILE_BYTES >> self.layout.cluster_bits).then_some(start..end)
    }

    pub(crate) fn table_entries(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn has_block(&self, index: usize) -> bool {
        self.table.get(index).is_some_and(|offset| *offset != 0)
    }

    async fn block(&mut self, task: &Task, index: usize) -> Result<&mut Block> {
        if !self.blocks.contains_key(&index) {
            if self.blocks.len() as u64 * self.layout.cluster_bytes() >= MAX_CACHE_BYTES {
                self.write_changed(task).await?;
                self.blocks.clear();
            }
            let mut bytes = new_buffer(self.layout.cluster_bytes())?;
            let buffers = Buffers::from_slice(bytes.bytes_mut());
            task.run([Operation::Read { layer: 0, offset: self.table[index], buffers }]).await?;
            self.blocks.insert(index, Block { bytes, changed: None });
        }
        self.blocks.get_mut(&index).ok_or(Errno::IO)
    }

    /// Changes a refcount in memory, and returns its old value. A cluster without a block has the refcount 0.
    pub(crate) async fn update(&mut self, task: &Task, cluster: u64, change: impl FnOnce(u64) -> u64) -> Result<u64> {
        let (index, index_in_block) =
            ((cluster / self.clusters_per_block()) as usize, cluster % self.clusters_per_block());
        if !self.has_block(index) {
            return Ok(0);
        }
        let order = self.order;
        let block = self.block(task, index).await?;
        let old_count = format::refcount(block.bytes.bytes(), index_in_block, order);
        format::set_refcount(block.bytes.bytes_mut(), index_in_block, order, change(old_count));
        let byte_range = format::refcount_byte_range(index_in_block, order);
        let changed = block.changed.get_or_insert(byte_range.clone());
        *changed = changed.start.min(byte_range.start)..changed.end.max(byte_range.end);
        Ok(old_count)
    }

    /// Writes a refcount of 1 for newly allocated clusters.
    pub(crate) async fn mark_allocated(&mut self, task: &Task, runs: &[Range<u64>]) -> Result<()> {
        for cluster in runs.iter().cloned().flatten() {
            self.update(task, cluster, |_| 1).await?;
        }
        self.write_changed(task).await
    }

    pub(crate) async fn write_changed(&mut self, task: &Task) -> Result<()> {
        let writes = self.blocks.iter_mut().filter_map(|(index, block)| {
            let part = format::align_outward(block.changed.as_ref()?, self.layout.slice_bytes());
            let buffers = Buffers::from_slice(&mut block.bytes.bytes_mut()[part.start as usize..part.end as usize]);
            Some(Operation::Write { offset: self.table[*index] + part.start, buffers })
        });
        task.run(writes).await?;
        self.blocks.values_mut().for_each(|block| block.changed = None);
        Ok(())
    }

    /// The runs of free clusters among `clusters`, which an existing block counts.
    pub(crate) async fn free_runs(
        &mut self,
        task: &Task,
        index: usize,
        clusters: Range<u64>,
    ) -> Result<Vec<Range<u64>>> {
        let (order, first_cluster) = (self.order, index as u64 * self.clusters_per_block());
        let block = self.block(task, index).await?.bytes.bytes();
        let mut runs: Vec<Range<u64>> = Vec::new();
        for cluster in clusters.filter(|cluster| format::refcount(block, cluster - first_cluster, order) == 0) {
            match runs.last_mut() {
                Some(run) if run.end == cluster => run.end += 1,
                _ => runs.push(cluster..cluster + 1),
            }
        }
        Ok(runs)
    }

    fn table_clusters(&self) -> u64 {
        (self.table.len() as u64 * 8) >> self.layout.cluster_bits
    }

    /// Uses the first clusters that the current table cannot count, which are therefore free. `None` if QEMU would
    /// reject a larger table.
    pub(crate) fn plan_growth(&self, factor: u64) -> Option<TableGrowth> {
        let (cluster_bits, entries) = (self.layout.cluster_bits, self.table.len() as u64);
        let table_clusters = (self.table_clusters() * factor).min(MAX_REFTABLE_BYTES >> cluster_bits);
        // Each block also counts one block.
        let block_count = table_clusters.div_ceil(self.clusters_per_block() - 1);
        let start = entries * self.clusters_per_block();
        let growth = TableGrowth {
            blocks: start..start + block_count,
            table: start + block_count..start + block_count + table_clusters,
        };
        ((entries + block_count) * 8 <= table_clusters << cluster_bits).then_some(growth)
    }

    /// Switches to a larger table, and returns the clusters of the old one.
    ///
    /// After an error the header may point to either table. Both stay valid: the old one is full, so it no longer
    /// changes, and the next attempt writes the same bytes to the same place.
    pub(crate) async fn grow(&mut self, task: &Task, TableGrowth { blocks, table }: TableGrowth) -> Result<Range<u64>> {
        let (cluster_bits, new_clusters, table_clusters) =
            (self.layout.cluster_bits, table.end - blocks.start, table.end - table.start);
        let mut entries = self.table.clone();
        entries.extend(blocks.clone().map(|cluster| cluster << cluster_bits));
        entries.resize((table_clusters << cluster_bits) as usize / 8, 0);
        let mut content = new_buffer(new_clusters << cluster_bits)?;
        let (counts, table_bytes) =
            content.bytes_mut().split_at_mut(((blocks.end - blocks.start) << cluster_bits) as usize);
        (0..new_clusters).for_each(|index| format::set_refcount(counts, index, self.order, 1));
        format::encode_entries(entries.iter().copied(), table_bytes);
        task.run([Operation::Write {
            offset: blocks.start << cluster_bits,
            buffers: Buffers::from_slice(content.bytes_mut()),
        }])
        .await?;
        // The header must not point to an unwritten table.
        task.run([Operation::Sync]).await?;

        let mut fields =
            [&(table.start << cluster_bits).to_be_bytes()[..], &(table_clusters as u32).to_be_bytes()].concat();
        task.run([Operation::Write { offset: HEADER_REFTABLE_OFFSET, buffers: Buffers::from_slice(&mut fields) }])
            .await?;
        // A commit that is past its own syncs may free the old table next.
        task.run([Operation::Sync]).await?;

        let old_start = self.table_offset >> cluster_bits;
        let old_table = old_start..old_start + self.table_clusters();
        (self.table_offset, self.table) = (table.start << cluster_bits, entries);
        Ok(old_table)
    }

    /// Creates a missing block in the first cluster that it counts. The table entry becomes durable with the first sync
    /// of the next commit, so before any L2 entry that depends on it.
    pub(crate) async fn create_block(&mut self, task: &Task, index: usize, cluster: u64) -> Result<()> {
        let offset = cluster << self.layout.cluster_bits;
        let mut block = new_buffer(self.layout.cluster_bytes())?;
        format::set_refcount(block.bytes_mut(), 0, self.order, 1);
        task.run([Operation::Write { offset, buffers: Buffers::from_slice(block.bytes_mut()) }]).await?;
        task.run([Operation::Sync]).await?;

        let mut slice = new_buffer(self.layout.slice_bytes())?;
        let start = index - index % (slice.len() / 8);
        let entries = (start..self.table.len())
            .map(|entry_index| if entry_index == index { offset } else { self.table[entry_index] });
        format::encode_entries(entries, slice.bytes_mut());
        let buffers = Buffers::from_slice(slice.bytes_mut());
        task.run([Operation::Write { offset: self.table_offset + start as u64 * 8, buffers }]).await?;
        self.table[index] = offset;
        Ok(())
    }
}
