//! Writes the changed metadata in an order that a power loss cannot break:
//!
//! ```text
//! data, new tables, raised refcounts -> sync -> L2 and L1 entries -> sync -> lowered refcounts, holes, reuse
//! ```
//!
//! A commit works on a copy of the changes, so reads and writes continue meanwhile. A crash at any point can leak
//! clusters, but no entry on disk points to an unwritten or free one.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rustix::io::Result;

use super::buffers::Buffers;
use super::cache::Slice;
use super::disk::{Disk, new_buffer};
use super::format::{self, Layout};
use super::kernel::Operation;
use super::runtime::Task;
use crate::devices::block::disk::AlignedBuffer;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitKind {
    Flush,
    /// A drain has a deadline, so it punches no holes.
    Drain,
}

/// What differs between the tables in memory and those in the top file.
#[derive(Default)]
pub(super) struct Changes {
    /// By the guest offset at which the slice starts.
    slices: BTreeMap<u64, Slice>,
    l1_indexes: BTreeSet<usize>,
    /// Clusters whose refcount must become 1.
    allocated: Vec<Range<u64>>,
    /// Clusters that have lost a reference, once for each.
    released: Vec<Range<u64>>,
    /// The clusters of L2 tables that were replaced by a copy.
    replaced_tables: Vec<u64>,
}

fn push_run(runs: &mut Vec<Range<u64>>, run: Range<u64>) {
    match runs.last_mut() {
        _ if run.is_empty() => {}
        Some(last) if last.end == run.start => last.end = run.end,
        _ => runs.push(run),
    }
}

impl Changes {
    pub(crate) fn set_entry(&mut self, layout: Layout, slice: &Slice, offset: u64, entry: u64) {
        if slice[layout.index_in_slice(offset)].replace(entry) != entry {
            self.slices.entry(offset - offset % layout.slice_span()).or_insert_with(|| Slice::clone(slice));
        }
    }

    pub(crate) fn allocate(&mut self, clusters: Range<u64>) {
        push_run(&mut self.allocated, clusters);
    }

    pub(crate) fn release(&mut self, clusters: Range<u64>) {
        push_run(&mut self.released, clusters);
    }

    pub(crate) fn replace_table(&mut self, l1_index: usize, old_cluster: Option<u64>) {
        self.l1_indexes.insert(l1_index);
        self.replaced_tables.extend(old_cluster);
    }

    fn merge(&mut self, other: Self) {
        self.slices.extend(other.slices);
        self.l1_indexes.extend(other.l1_indexes);
        self.allocated.extend(other.allocated);
        self.released.extend(other.released);
        self.replaced_tables.extend(other.replaced_tables);
    }
}

impl Disk {
    /// Makes all completed requests durable. Flushes that arrive during a commit share the next one.
    pub(crate) async fn flush(&self, task: &Task) -> Result<()> {
        self.commit_coalesced(task, CommitKind::Flush).await
    }

    /// A flush after which nothing of this image stays in the page cache.
    pub(crate) async fn drain(&self, task: &Task) -> Result<()> {
        self.commit_coalesced(task, CommitKind::Drain).await?;
        // Syncs the refcounts that the first commit has lowered.
        self.commit_coalesced(task, CommitKind::Drain).await
    }

    async fn commit_coalesced(&self, task: &Task, kind: CommitKind) -> Result<()> {
        let required_commit = self.commits_started.get() + 1;
        let mut last_commit = self.last_commit.lock(task).await?;
        if *last_commit < required_commit {
            self.commits_started.update(|started| started + 1);
            self.commit(task, kind).await?;
            *last_commit = self.commits_started.get();
        }
        Ok(())
    }

    /// Bounds the memory for changes, and the time that a drain needs to write them.
    pub(crate) async fn commit_if_large(&self, task: &Task) -> Result<()> {
        let is_large = {
            let Changes { slices, allocated, released, .. } = &*self.changes.borrow();
            slices.len() > self.limits.max_changed_slices
                || allocated.len() + released.len() > self.limits.max_changed_runs
        };
        if is_large { self.flush(task).await } else { Ok(()) }
    }

    async fn commit(&self, task: &Task, kind: CommitKind) -> Result<()> {
        let mut changes = self.changes.take();
        let write_and_lock = async {
            self.write_tables(task, &changes).await?;
            self.allocator.refcounts(task).await
        };
        let mut refcounts = match write_and_lock.await {
            Ok(refcounts) => refcounts,
            Err(errno) => {
                // Every step so far can be repeated.
                self.changes.borrow_mut().merge(changes);
                return Err(errno);
            }
        };
        for cluster in changes.replaced_tables {
            self.allocator.remove_metadata(cluster);
            changes.released.push(cluster..cluster + 1);
        }
        self.allocator.release(task, &mut refcounts, changes.released, kind).await
    }

    async fn write_tables(&self, task: &Task, changes: &Changes) -> Result<()> {
        // Copied before the first suspension: the refcounts and the sync below do not cover later entries.
        let mut tables = self.copy_tables(changes)?;
        if !changes.allocated.is_empty() {
            self.allocator.refcounts(task).await?.mark_allocated(task, &changes.allocated).await?;
        }
        task.sync().await?;
        let Some((offsets, bytes)) = &mut tables else { return Ok(()) };
        let slices = offsets.iter().zip(bytes.bytes_mut().chunks_mut(self.layout.slice_bytes() as usize));
        task.run(
            slices.map(|(offset, slice)| Operation::Write { offset: *offset, buffers: Buffers::from_slice(slice) }),
        )
        .await?;
        task.sync().await
    }

    /// The file offsets of the changed L1 and L2 slices, and their content in that order.
    fn copy_tables(&self, changes: &Changes) -> Result<Option<(Vec<u64>, AlignedBuffer)>> {
        let (layout, l1) = (self.layout, &self.layers[0].l1);
        let entries_per_slice = layout.slice_bytes() as usize / 8;
        let l1_starts: BTreeSet<_> = changes.l1_indexes.iter().map(|index| index - index % entries_per_slice).collect();
        let l1_slices = l1_starts.into_iter().map(|start| (self.l1_offset + start as u64 * 8, &l1[start..]));
        let l2_slices = changes.slices.iter().filter_map(|(start, slice)| {
            let table = format::table_offset(self.l1_entry(*start).get())?;
            Some((table + layout.slice_offset_in_table(*start), &**slice))
        });
        let (offsets, slices): (Vec<_>, Vec<_>) = l1_slices.chain(l2_slices).unzip();
        if offsets.is_empty() {
            return Ok(None);
        }
        let mut bytes = new_buffer(offsets.len() as u64 * layout.slice_bytes())?;
        for (entries, destination) in
            slices.into_iter().zip(bytes.bytes_mut().chunks_mut(layout.slice_bytes() as usize))
        {
            format::encode_entries(entries.iter().map(Cell::get), destination);
        }
        Ok(Some((offsets, bytes)))
    }
}
