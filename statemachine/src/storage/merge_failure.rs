//! The effects of a failed merge. The disk keeps working with the extra layer, and the leader retries the merge.

use std::collections::BTreeMap;

use super::usage::VolumeUsage;
use super::{Allocation, DiskId, EndedJob, Job, JobKind};
use crate::collect::CollectMap;
use crate::reasons;
use crate::state::State;

impl State {
    /// Whether the disk's own first volume is preallocated. A snapshot makes every top thin.
    pub fn is_preallocated(&self, disk: DiskId) -> bool {
        let mut chain = self.chain_of_disk(disk).into_iter().flatten();
        chain.any(|(_, volume)| volume.disk == disk && volume.allocation == Allocation::Preallocated)
    }

    /// Whether the job's result is incomplete without the merge of `disk`. Most jobs merge only to clean up.
    pub(crate) fn job_needs_merge(&self, job: &Job, disk: DiskId) -> bool {
        match job.kind {
            JobKind::Merge | JobKind::CheckpointMerge => true,
            JobKind::Resize if self.is_preallocated(disk) => true,
            // Several guests cannot write one qcow2 overlay.
            _ => self.disks.get(&disk).is_some_and(|stored_disk| stored_disk.shareable),
        }
    }

    /// The name of each disk that is due for a merge and whose last retry has failed, with the error.
    pub fn failed_merges(&self) -> BTreeMap<&str, &str> {
        let is_merge = |job: &&EndedJob| {
            matches!(job.kind, JobKind::Merge | JobKind::CheckpointMerge)
                && job.failure.as_deref() != Some(reasons::JOB_CANCELED)
        };
        // Jobs are sorted by age, so the newest one of each subject remains.
        let mut last_errors = BTreeMap::new();
        for job in self.ended_jobs.values().filter(is_merge) {
            last_errors.insert(job.subject.as_str(), job.failure.as_deref());
        }
        if last_errors.values().all(Option::is_none) {
            return BTreeMap::new();
        }
        let usage = VolumeUsage::from_state(self);
        let unmerged_disks =
            usage.mergeable_pairs().filter_map(|(disk, ..)| self.disks.get(&disk)).map(|disk| disk.name.as_str());
        unmerged_disks.filter_map(|name| Some((name, last_errors.get(name).copied().flatten()?))).collect_map()
    }
}
