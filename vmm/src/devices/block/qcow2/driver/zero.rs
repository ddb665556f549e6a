//! Discard and write-zeroes, which change the L2 entries of whole clusters.

use std::ops::Range;

use rustix::io::{Errno, Result};

use super::disk::Disk;
use super::format::{self, Entry};
use super::runtime::Task;

impl Disk {
    /// Frees the clusters that a range covers completely. The rest of the range keeps its data.
    pub(crate) async fn discard(&self, task: &Task, range: Range<u64>) -> Result<()> {
        self.zero_clusters(task, self.whole_clusters(&range), true).await
    }

    pub(crate) async fn write_zeros(&self, task: &Task, range: Range<u64>, unmap: bool) -> Result<()> {
        if !self.layout.has_zero_flag {
            // Version 2 has no zero clusters, so the zeros are written as data, as QEMU does.
            for part in format::split(range, self.layout.cluster_bytes()) {
                self.overwrite_with_zeros(task, part).await?;
            }
            return Ok(());
        }
        let aligned_range = self.whole_clusters(&range);
        self.zero_clusters(task, aligned_range.clone(), unmap).await?;
        for partial in [range.start..aligned_range.start, aligned_range.end..range.end] {
            self.overwrite_with_zeros(task, partial).await?;
        }
        Ok(())
    }

    async fn overwrite_with_zeros(&self, task: &Task, range: Range<u64>) -> Result<()> {
        if !range.is_empty() && !self.is_already_zero(task, range.clone()).await? {
            self.write(task, range.start, self.zeros(range.end - range.start)?).await?;
        }
        Ok(())
    }

    /// The part of a range that covers clusters completely; it may be empty. The last cluster of the disk may be short.
    fn whole_clusters(&self, range: &Range<u64>) -> Range<u64> {
        let cluster_bytes = self.layout.cluster_bytes();
        let start = range.start.next_multiple_of(cluster_bytes).min(range.end);
        let end = if range.end == self.layers[0].bytes { range.end } else { range.end - range.end % cluster_bytes };
        start..end.max(start)
    }

    async fn is_already_zero(&self, task: &Task, range: Range<u64>) -> Result<bool> {
        let _lock = self.locks.shared(task, range.clone()).await?;
        self.is_mapped_to_zeros(task, range).await
    }

    async fn zero_clusters(&self, task: &Task, range: Range<u64>, unmap: bool) -> Result<()> {
        if !self.layout.has_zero_flag {
            return Err(Errno::OPNOTSUPP);
        }
        let mut has_released = false;
        for part in format::split(range, self.layout.slice_span()) {
            let has_table = format::table_offset(self.l1_entry(part.start).get()).is_some();
            if !has_table && !self.has_unopened_backing && self.is_already_zero(task, part.clone()).await? {
                continue;
            }
            self.ensure_table_owned(task, part.start).await?;
            has_released |= self.zero_in_slice(task, part, unmap).await?;
            self.commit_if_large(task).await?;
        }
        // Only a commit frees clusters. Without it, a guest that discards and rewrites would grow the file until its
        // next flush.
        if has_released { self.flush(task).await } else { Ok(()) }
    }

    /// Returns whether a cluster lost its reference.
    async fn zero_in_slice(&self, task: &Task, range: Range<u64>, unmap: bool) -> Result<bool> {
        let aligned_range = format::align_outward(&range, self.layout.cluster_bytes());
        let _lock = self.locks.exclusive(task, aligned_range.clone()).await?;
        let slice = self.top_slice(task, aligned_range.start).await?;
        let (mut changes, mut has_released) = (self.changes.borrow_mut(), false);
        for start in aligned_range.step_by(self.layout.cluster_bytes() as usize) {
            let old_entry = self.l2_entry(0, self.layout, &slice, start)?;
            if old_entry == Entry::Unallocated && self.layers.len() == 1 && !self.has_unopened_backing {
                continue;
            }
            let kept_offset = old_entry.owned_offset().filter(|_| !unmap);
            changes.set_entry(self.layout, &slice, start, format::zero_entry(kept_offset));
            if kept_offset.is_none() {
                let clusters = self.layout.clusters_of(old_entry);
                has_released |= !clusters.is_empty();
                changes.release(clusters);
            }
        }
        Ok(has_released)
    }
}
