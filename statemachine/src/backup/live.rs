//! Disks that a guest uses before their data has left the repository (ADR 50).
//!
//! The base of such a disk is a *backup volume*: it has no file and no extents, and `State::backup_volumes` names the
//! backup that hosts mount in its place.

use crate::state::{State, VmSpec};
use crate::storage::{BackupSource, DiskId, Job, JobStep, VolumeId, disks_of};

impl Job {
    /// Whether the job is copying a backup volume. That changes no file of its VM, which may therefore start.
    pub fn is_fetching(&self) -> bool {
        matches!(self.steps.first(), Some(JobStep::Fetch { .. }))
    }
}

impl State {
    /// The base of the disk, if that is a backup volume.
    pub fn backing_backup(&self, disk: DiskId) -> Option<(VolumeId, &BackupSource)> {
        if self.backup_volumes.is_empty() {
            return None;
        }
        let base = self.chain_of_disk(disk)?.last()?.0;
        Some((base, self.backup_volumes.get(&base)?))
    }

    pub fn runs_from_backup(&self, spec: &VmSpec) -> bool {
        disks_of(spec).any(|disk| self.backing_backup(disk).is_some())
    }

    /// The disks whose live restore is not complete.
    pub fn live_restore_disks(&self) -> impl Iterator<Item = DiskId> {
        self.backup_volumes.iter().filter_map(|(id, _)| {
            let disk = self.volumes.get(id)?.disk;
            (self.backing_backup(disk)?.0 == *id && !self.is_drill_disk(disk)).then_some(disk)
        })
    }

    /// Whether a storage domain that has yet to be imported may bring back an unfinished live restore.
    pub fn may_have_lost_live_restores(&self) -> bool {
        self.is_paused_after_restore() || self.vms.values().any(|vm| self.lost_disks(vm).next().is_some())
    }

    /// Whether retention could remove a backup that is being read. It never removes the last backup of a VM, so
    /// scheduled drills do not delay it.
    pub fn is_retention_suspended(&self, repository: &str) -> bool {
        let is_drill = |id: &VolumeId| self.volumes.get(id).is_some_and(|volume| self.is_drill_disk(volume.disk));
        let mounted_sources = self.backup_volumes.iter().filter(|(id, _)| !is_drill(id)).map(|(_, source)| source);
        // Some standby VM may always be updating, and an update that fails is repeated.
        let jobs = self.jobs.values().filter(|job| job.vm.is_none_or(|vm| self.may_run_here(vm)));
        let mut restore_sources = jobs.flat_map(Job::backup_sources).chain(mounted_sources);
        let mut drills = self.drills.iter().filter(|(_, drill)| drill.repository == repository);
        let last_backup_id = |vm| Some(&self.protection(vm, repository)?.last.as_ref()?.id);
        restore_sources.any(|it| it.repository == repository)
            || drills.any(|(vm, drill)| last_backup_id(*vm) != Some(&drill.backup))
    }
}
