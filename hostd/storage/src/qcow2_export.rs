//! A backing chain as one standalone qcow2 file that is never stored. Each of its clusters is computed on demand, so a
//! client can read any range.
//!
//! ```text
//! header | L1 table | refcount table | refcount blocks | L2 tables | data, in the order of the disk
//! ```

use std::ops::Range;

use vmm_control::image::header::MAGIC;

use crate::disk_io::ChainReader;
use crate::volumes::Layer;
use crate::{Result, direct};

const QCOW2_VERSION: u32 = 3;
const CLUSTER_BITS: u32 = 16;
const CLUSTER_BYTES: u64 = 1 << CLUSTER_BITS;
/// In one cluster of an L1, L2 or refcount table.
const ENTRIES_PER_CLUSTER: u64 = CLUSTER_BYTES / 8;
/// In one refcount block, at 16 bits each.
const REFCOUNTS_PER_BLOCK: u64 = CLUSTER_BYTES / 2;
/// Marks a table entry whose cluster has a refcount of 1.
const COPIED: u64 = 1 << 63;
const CHUNK_CLUSTERS: u64 = 64;
const VERSION_FIELD: usize = 4;
const CLUSTER_BITS_FIELD: usize = 20;
const SIZE_FIELD: usize = 24;
const L1_SIZE_FIELD: usize = 36;
const L1_TABLE_OFFSET_FIELD: usize = 40;
const REFCOUNT_TABLE_OFFSET_FIELD: usize = 48;
const REFCOUNT_TABLE_CLUSTERS_FIELD: usize = 56;
const REFCOUNT_ORDER_FIELD: usize = 96;
const HEADER_LENGTH_FIELD: usize = 100;

/// Consecutive clusters of the disk that hold data.
struct ClusterRun {
    clusters: Range<u64>,
    /// The number of data clusters in earlier runs.
    preceding_clusters: u64,
}

/// Positions are cluster numbers in the file.
pub struct Qcow2Export {
    reader: ChainReader,
    disk_bytes: u64,
    runs: Vec<ClusterRun>,
    /// The L1 index of each L2 table.
    l2_table_indexes: Vec<u64>,
    refcount_table_cluster: u64,
    refcount_blocks: Range<u64>,
    data_clusters: Range<u64>,
}

fn l1_entries(disk_bytes: u64) -> u64 {
    disk_bytes.div_ceil(CLUSTER_BYTES * ENTRIES_PER_CLUSTER)
}

impl Qcow2Export {
    pub fn open(chain: &[Layer], disk_bytes: u64) -> Result<Qcow2Export> {
        let reader = ChainReader::open(chain, disk_bytes, 0)?;
        let (mut runs, mut l2_table_indexes, mut data_clusters) = (Vec::new(), Vec::new(), 0);
        for range in &reader.data_ranges {
            let clusters = range.start / CLUSTER_BYTES..range.end.div_ceil(CLUSTER_BYTES);
            l2_table_indexes.extend(clusters.start / ENTRIES_PER_CLUSTER..clusters.end.div_ceil(ENTRIES_PER_CLUSTER));
            runs.push(ClusterRun { clusters: clusters.clone(), preceding_clusters: data_clusters });
            data_clusters += clusters.end - clusters.start;
        }
        l2_table_indexes.dedup();
        let refcount_table_cluster = 1 + l1_entries(disk_bytes).div_ceil(ENTRIES_PER_CLUSTER);
        let other_clusters = refcount_table_cluster + l2_table_indexes.len() as u64 + data_clusters;
        // The refcount structures count themselves too.
        let mut refcount_block_count: u64 = 1;
        while refcount_block_count * REFCOUNTS_PER_BLOCK
            < other_clusters + refcount_block_count + refcount_block_count.div_ceil(ENTRIES_PER_CLUSTER)
        {
            refcount_block_count += 1;
        }
        let first_block = refcount_table_cluster + refcount_block_count.div_ceil(ENTRIES_PER_CLUSTER);
        let first_data = first_block + refcount_block_count + l2_table_indexes.len() as u64;
        let (refcount_blocks, data) =
            (first_block..first_block + refcount_block_count, first_data..first_data + data_clusters);
        Ok(Qcow2Export {
            reader,
            disk_bytes,
            runs,
            l2_table_indexes,
            refcount_table_cluster,
            refcount_blocks,
            data_clusters: data,
        })
    }

    pub fn file_bytes(&self) -> u64 {
        self.data_clusters.end * CLUSTER_BYTES
    }

    /// Identifies the layout, which a merge can change although the disk's content stays.
    pub fn layout_hash(&self) -> blake3::Hash {
        let bounds = self.runs.iter().flat_map(|run| [run.clusters.start, run.clusters.end]);
        blake3::hash(&bounds.flat_map(u64::to_be_bytes).collect::<Vec<_>>())
    }

    /// Passes a range within the file to `take` in chunks, and stops at the first error.
    pub fn read(&self, range: Range<u64>, consume: &mut dyn FnMut(Vec<u8>) -> Result) -> Result {
        let (end, mut memory) = (range.end.div_ceil(CLUSTER_BYTES), Vec::new());
        let buffer = direct::aligned_buffer(&mut memory, (CHUNK_CLUSTERS * CLUSTER_BYTES) as usize);
        for first_cluster in (range.start / CLUSTER_BYTES..end).step_by(CHUNK_CLUSTERS as usize) {
            let (start, bytes) =
                (first_cluster * CLUSTER_BYTES, CHUNK_CLUSTERS.min(end - first_cluster) * CLUSTER_BYTES);
            let mut filled = 0;
            while filled < bytes {
                filled +=
                    self.fill(first_cluster + filled / CLUSTER_BYTES, &mut buffer[filled as usize..bytes as usize])?;
            }
            consume(
                buffer[range.start.saturating_sub(start) as usize..bytes.min(range.end - start) as usize].to_vec(),
            )?;
        }
        Ok(())
    }

    /// Fills one or more clusters at the start of `buffer`, and returns their size.
    fn fill(&self, cluster: u64, buffer: &mut [u8]) -> Result<u64> {
        let Some(index) = cluster.checked_sub(self.data_clusters.start) else {
            let mut content = self.metadata_cluster(cluster);
            content.resize(CLUSTER_BYTES as usize, 0);
            buffer[..content.len()].copy_from_slice(&content);
            return Ok(CLUSTER_BYTES);
        };
        let run = &self.runs[self.runs.partition_point(|run| run.preceding_clusters <= index) - 1];
        let offset = (run.clusters.start + index - run.preceding_clusters) * CLUSTER_BYTES;
        let bytes = (run.clusters.end * CLUSTER_BYTES - offset).min(buffer.len() as u64);
        let (data, padding) = buffer[..bytes as usize].split_at_mut(bytes.min(self.disk_bytes - offset) as usize);
        padding.fill(0);
        self.reader.read_at(offset, data).map(|()| bytes)
    }

    /// The content of a cluster before the data, without trailing zeros.
    fn metadata_cluster(&self, cluster: u64) -> Vec<u8> {
        let (blocks, first_table) = (&self.refcount_blocks, self.refcount_blocks.end);
        let table = |table_cluster: u64, entry: &dyn Fn(u64) -> Option<u64>| -> Vec<u8> {
            (table_cluster * ENTRIES_PER_CLUSTER..(table_cluster + 1) * ENTRIES_PER_CLUSTER)
                .flat_map(|index| entry(index).unwrap_or(0).to_be_bytes())
                .collect()
        };
        let entry = |cluster: u64| COPIED | (cluster * CLUSTER_BYTES);
        if cluster == 0 {
            self.header()
        } else if cluster < self.refcount_table_cluster {
            table(cluster - 1, &|index| {
                Some(entry(first_table + self.l2_table_indexes.binary_search(&index).ok()? as u64))
            })
        } else if cluster < blocks.start {
            let block = |index| Some(blocks.start + index).filter(|it| blocks.contains(it));
            table(cluster - self.refcount_table_cluster, &|index| Some(block(index)? * CLUSTER_BYTES))
        } else if cluster < blocks.end {
            let used_clusters = self
                .data_clusters
                .end
                .saturating_sub((cluster - blocks.start) * REFCOUNTS_PER_BLOCK)
                .min(REFCOUNTS_PER_BLOCK);
            1u16.to_be_bytes().repeat(used_clusters as usize)
        } else {
            table(self.l2_table_indexes[(cluster - first_table) as usize], &|index| self.data_cluster(index).map(entry))
        }
    }

    /// Where a cluster of the disk is in the file.
    fn data_cluster(&self, cluster: u64) -> Option<u64> {
        let run = self.runs.get(self.runs.partition_point(|run| run.clusters.end <= cluster))?;
        Some(self.data_clusters.start + run.preceding_clusters + cluster.checked_sub(run.clusters.start)?)
    }

    /// Version 3, without a backing file, encryption, snapshots, features or extensions.
    fn header(&self) -> Vec<u8> {
        const REFCOUNT_ORDER: u32 = 4;
        const HEADER_BYTES: u32 = 104;
        let mut header = vec![0; HEADER_BYTES as usize];
        let mut set = |at: usize, field: &[u8]| header[at..at + field.len()].copy_from_slice(field);
        set(0, &MAGIC);
        set(VERSION_FIELD, &QCOW2_VERSION.to_be_bytes());
        set(CLUSTER_BITS_FIELD, &CLUSTER_BITS.to_be_bytes());
        set(SIZE_FIELD, &self.disk_bytes.to_be_bytes());
        set(L1_SIZE_FIELD, &(l1_entries(self.disk_bytes) as u32).to_be_bytes());
        set(L1_TABLE_OFFSET_FIELD, &CLUSTER_BYTES.to_be_bytes());
        set(REFCOUNT_TABLE_OFFSET_FIELD, &(self.refcount_table_cluster * CLUSTER_BYTES).to_be_bytes());
        set(
            REFCOUNT_TABLE_CLUSTERS_FIELD,
            &((self.refcount_blocks.start - self.refcount_table_cluster) as u32).to_be_bytes(),
        );
        set(REFCOUNT_ORDER_FIELD, &REFCOUNT_ORDER.to_be_bytes());
        set(HEADER_LENGTH_FIELD, &HEADER_BYTES.to_be_bytes());
        header
    }
}
