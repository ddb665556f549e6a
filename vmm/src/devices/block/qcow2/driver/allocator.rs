//! Hands out free clusters of the top file, lowest first.
//!
//! Each refcount block is scanned once, and from then on its free clusters are tracked in memory. So an allocation needs
//! no I/O of its own, and the refcounts change only in a [commit](super::commit).
//!
//! A regular file is extended ahead of the allocations. Its new clusters read as zeros, so a small write needs no
//! padding, and no write extends the file, which file systems do for one write at a time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use rustix::io::{Errno, Result};

use super::Limits;
use super::commit::CommitKind;
use super::format::Layout;
use super::kernel::Operation;
use super::locks::{Mutex, MutexGuard};
use super::refcounts::Refcounts;
use super::runtime::Task;
use crate::devices::block::pending::ERESTARTSYS;
use crate::devices::block::qcow2::chain::CheckedChain;

/// The file is extended by as much as it has grown since it was opened, up to this size.
const MAX_PREALLOCATION_BYTES: u64 = 32 << 20;
/// File systems punch one hole at a time, and other requests must not queue behind thousands of them.
const MAX_PUNCHES_PER_BATCH: usize = 16;

pub(super) struct Allocation {
    pub clusters: Range<u64>,
    /// The clusters lie within the file and read as zeros.
    pub is_zeroed: bool,
}

pub(super) struct Allocator {
    layout: Layout,
    limits: Limits,
    refcounts: Mutex<Refcounts>,
    /// The ends of the runs of free clusters, by their starts.
    free_runs: RefCell<BTreeMap<u64, u64>>,
    /// The clusters of the header and of all active tables.
    metadata_clusters: RefCell<HashSet<u64>>,
    /// The length of the file in clusters, when it was opened and with all that was preallocated since.
    initial_end: u64,
    end: Cell<u64>,
    extend_lock: Mutex<()>,
    can_preallocate: Cell<bool>,
    /// Free clusters from this one on have never been written.
    first_unwritten: Cell<u64>,
}

impl Allocator {
    pub(crate) fn new(
        layout: Layout,
        refcounts: Refcounts,
        metadata: HashSet<u64>,
        chain: &CheckedChain,
        limits: Limits,
    ) -> Self {
        let top = &chain.layers[0];
        let end = top.file_bytes.div_ceil(layout.cluster_bytes());
        Self {
            layout,
            limits,
            refcounts: Mutex::new(refcounts),
            free_runs: RefCell::default(),
            metadata_clusters: RefCell::new(metadata),
            initial_end: end,
            end: Cell::new(end),
            extend_lock: Mutex::new(()),
            can_preallocate: Cell::new(top.file.is_regular() && !chain.is_top_only),
            first_unwritten: Cell::new(end),
        }
    }

    pub(crate) fn has_metadata_in(&self, mut clusters: Range<u64>) -> bool {
        let metadata = self.metadata_clusters.borrow();
        clusters.any(|cluster| metadata.contains(&cluster))
    }

    pub(crate) fn add_metadata(&self, cluster: u64) {
        self.metadata_clusters.borrow_mut().insert(cluster);
    }

    pub(crate) fn remove_metadata(&self, cluster: u64) {
        self.metadata_clusters.borrow_mut().remove(&cluster);
    }

    pub(crate) async fn refcounts<'a>(&'a self, task: &'a Task) -> Result<MutexGuard<'a, Refcounts>> {
        self.refcounts.lock(task).await
    }

    /// Returns at least one and at most `count` adjacent clusters.
    pub(crate) async fn allocate(&self, task: &Task, count: u64) -> Result<Allocation> {
        let clusters = loop {
            match self.take_free(count) {
                Some(clusters) => break clusters,
                None => self.scan_for_free_clusters(task).await?,
            }
        };
        let is_unwritten = clusters.start >= self.first_unwritten.get();
        self.mark_written(clusters.end);
        let mut allocation = Allocation { clusters, is_zeroed: false };
        if is_unwritten {
            match self.extend_file(task, &allocation.clusters).await {
                Ok(is_within_file) => allocation.is_zeroed = is_within_file,
                Err(errno) => {
                    self.cancel_allocation(allocation, errno);
                    return Err(errno);
                }
            }
        }
        Ok(allocation)
    }

    /// Takes back clusters whose write has failed.
    pub(crate) fn cancel_allocation(&self, allocation: Allocation, errno: Errno) {
        // An aborted NFS write may still reach the server. These clusters stay unused until the image is reopened.
        // The loop device under an encrypted file reports it as EIO.
        if errno.raw_os_error() != ERESTARTSYS && errno != Errno::IO {
            self.add_free(allocation.clusters);
        }
    }

    fn mark_written(&self, end: u64) {
        self.first_unwritten.update(|first| first.max(end));
    }

    fn take_free(&self, count: u64) -> Option<Range<u64>> {
        let mut free = self.free_runs.borrow_mut();
        let (start, end) = free.pop_first()?;
        if start + count < end {
            free.insert(start + count, end);
        }
        Some(start..end.min(start + count))
    }

    fn add_free(&self, run: Range<u64>) {
        let mut free = self.free_runs.borrow_mut();
        let end = free.remove(&run.end).unwrap_or(run.end);
        let preceding_run = free.range(..run.start).next_back().filter(|(_, end)| **end == run.start);
        let start = preceding_run.map_or(run.start, |(start, _)| *start);
        free.insert(start, end);
    }

    async fn scan_for_free_clusters(&self, task: &Task) -> Result<()> {
        let mut refcounts = self.refcounts(task).await?;
        if !self.free_runs.borrow().is_empty() {
            return Ok(());
        }
        let index = (refcounts.scanned_end / refcounts.clusters_per_block()) as usize;
        let clusters = refcounts.clusters_of(index).ok_or(Errno::NOSPC)?;
        if index == refcounts.table_entries() {
            Box::pin(self.grow_refcount_table(task, &mut refcounts)).await?;
        } else if !refcounts.has_block(index) {
            self.add_metadata(clusters.start);
            self.mark_written(clusters.start + 1);
            refcounts.create_block(task, index, clusters.start).await?;
        }
        let scan_range = refcounts.scanned_end..clusters.end.min(refcounts.scanned_end + self.limits.clusters_per_scan);
        for run in refcounts.free_runs(task, index, scan_range.clone()).await? {
            self.add_free(run);
        }
        refcounts.scanned_end = scan_range.end;
        Ok(())
    }

    async fn grow_refcount_table(&self, task: &Task, refcounts: &mut Refcounts) -> Result<()> {
        let growth = refcounts.plan_growth(self.limits.refcount_table_growth).ok_or(Errno::NOSPC)?;
        self.metadata_clusters.borrow_mut().extend(growth.blocks.start..growth.table.end);
        self.mark_written(growth.table.end);
        let old_table = refcounts.grow(task, growth).await?;
        old_table.clone().for_each(|cluster| self.remove_metadata(cluster));
        refcounts.unreferenced.push(old_table);
        Ok(())
    }

    /// Returns whether the clusters lie within the file afterwards.
    async fn extend_file(&self, task: &Task, clusters: &Range<u64>) -> Result<bool> {
        let is_within_file = || clusters.end <= self.end.get();
        if is_within_file() || !self.can_preallocate.get() {
            return Ok(is_within_file());
        }
        let _lock = self.extend_lock.lock(task).await?;
        if is_within_file() || !self.can_preallocate.get() {
            return Ok(is_within_file());
        }
        let cluster_bits = self.layout.cluster_bits;
        let extra_clusters = (self.end.get() - self.initial_end).min(MAX_PREALLOCATION_BYTES >> cluster_bits);
        let (start, end) = (self.end.get().max(clusters.start), clusters.end + extra_clusters);
        match task
            .run([Operation::Preallocate { offset: start << cluster_bits, len: (end - start) << cluster_bits }])
            .await
        {
            Ok(()) => self.end.set(end),
            // NFS before version 4.2 lacks the call. Later ones check it against the VMM's user, not the open file.
            Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS | Errno::ACCESS | Errno::PERM) => {
                self.can_preallocate.set(false)
            }
            // The write itself needs less space.
            Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) => {}
            Err(errno) => return Err(errno),
        }
        Ok(is_within_file())
    }

    /// Lowers the refcounts of clusters whose entries are gone from the disk, and frees those that reach zero. After an
    /// error the next call continues, but the clusters that were freed so far may stay unused until the image is reopened.
    pub(crate) async fn release(
        &self,
        task: &Task,
        refcounts: &mut Refcounts,
        runs: Vec<Range<u64>>,
        kind: CommitKind,
    ) -> Result<()> {
        refcounts.unreferenced.extend(runs);
        // In file order, so that each block is read once.
        refcounts.unreferenced.sort_unstable_by_key(|run| std::cmp::Reverse(run.start));
        let mut freed: Vec<Range<u64>> = Vec::new();
        while let Some(Range { start: cluster, end }) = refcounts.unreferenced.last().cloned() {
            // A damaged entry may point to a cluster that was free, and has become a table since.
            let is_data = !self.has_metadata_in(cluster..cluster + 1);
            if is_data && refcounts.update(task, cluster, |count| count.saturating_sub(1)).await? == 1 {
                self.mark_written(cluster + 1);
                match freed.last_mut() {
                    Some(run) if run.end == cluster => run.end += 1,
                    _ => freed.push(cluster..cluster + 1),
                }
            }
            refcounts.unreferenced.pop();
            refcounts.unreferenced.extend(Some(cluster + 1..end).filter(|rest| !rest.is_empty()));
        }
        refcounts.write_changed(task).await?;
        if kind == CommitKind::Flush {
            self.punch_holes(task, &freed).await?;
        }
        let scanned_end = refcounts.scanned_end;
        for run in freed.into_iter().filter(|run| run.start < scanned_end) {
            self.add_free(run.start..run.end.min(scanned_end));
        }
        Ok(())
    }

    /// Returns space to the storage, if it can. Fails only if an aborted punch may still destroy later data.
    async fn punch_holes(&self, task: &Task, runs: &[Range<u64>]) -> Result<()> {
        let cluster_bits = self.layout.cluster_bits;
        let punch = |run: &Range<u64>| Operation::Punch {
            offset: run.start << cluster_bits,
            len: (run.end - run.start) << cluster_bits,
        };
        for batch in runs.chunks(MAX_PUNCHES_PER_BATCH) {
            match task.run(batch.iter().map(punch)).await {
                Ok(()) => {}
                Err(errno) if errno.raw_os_error() == ERESTARTSYS => return Err(errno),
                Err(_) => break,
            }
        }
        Ok(())
    }
}
