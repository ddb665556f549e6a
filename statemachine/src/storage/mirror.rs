//! The disks of a guest that is live migrated away from local storage (ADR 33).
//!
//! A job with one [`JobStep::Mirror`] is ordered in the batch that starts the migration, so both have the same number.
//! It ends with the migration: at the commit its copies replace the originals, and after an abort they are unused.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, DomainId, DomainStatus, Job, JobId, JobStep, VolumeId, exclusive_disks_of};
use crate::command::PreflightFailure;
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::state::{State, Vm, VmSpec};

/// Mirror steps and queued moves need this feature level.
pub(crate) const MIRROR_LEVEL: u32 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeCopy {
    pub from: VolumeId,
    pub to: VolumeId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MirrorPhase {
    /// The guest's memory is not sent yet.
    Copying,
    /// The copies follow the guest's writes closely, and its memory is sent.
    Synchronized,
    /// The guest is paused, and the target has synced its last write. The migration may be committed.
    Complete,
}

impl Job {
    /// The volumes that a live migration copies, each after its parent.
    pub fn mirror(&self) -> Option<(&[VolumeCopy], MirrorPhase)> {
        match self.steps.first()? {
            JobStep::Mirror { copies, phase } => Some((copies, *phase)),
            _ => None,
        }
    }
}

impl State {
    /// The job that copies the disks of this VM's uncommitted migration.
    pub fn mirror_job(&self, vm: VmId) -> Option<(JobId, &Job)> {
        let id = JobId(self.active_migration(vm)?.id.0);
        self.jobs.get(&id).filter(|job| job.mirror().is_some()).map(|job| (id, job))
    }

    /// `None` if the VM is not migrating, or needs no disk copied.
    pub fn mirror_phase(&self, vm: VmId) -> Option<MirrorPhase> {
        let (_, job) = self.mirror_job(vm)?;
        job.mirror().map(|(_, phase)| phase)
    }

    /// The volume that becomes the disk's top if the migration of its guest is committed.
    pub fn mirrored_top(&self, disk: DiskId) -> Option<VolumeId> {
        let top = self.disks.get(&disk)?.top?;
        let (copies, _) = self.job_of_disk(disk)?.1.mirror()?;
        copies.iter().find(|copy| copy.from == top).map(|copy| copy.to)
    }

    pub fn is_local_domain(&self, id: DomainId) -> bool {
        self.domains.get(&id).is_some_and(|domain| domain.location.local_host().is_some())
    }

    pub fn has_local_layer(&self, disk: DiskId) -> bool {
        self.domains_of_disks([disk].into_iter()).into_iter().any(|domain| self.is_local_domain(domain))
    }

    /// The disks that a live migration of the VM has to copy: its own, and those that only its snapshots still have.
    pub(crate) fn local_disks(&self, id: VmId, vm: &Vm) -> BTreeSet<DiskId> {
        let snapshot_disks =
            self.snapshots_of(id).into_iter().flat_map(|(_, snapshot)| snapshot.volumes.keys().copied());
        let disks = self.specs_of(&id, vm).flat_map(exclusive_disks_of).chain(snapshot_disks);
        disks.filter(|disk| self.has_local_layer(*disk)).collect()
    }

    /// The active local domain of `host` with the most free space.
    pub(crate) fn mirror_target(&self, host: HostId) -> Option<DomainId> {
        let usable = self.domains.iter().filter(|(id, domain)| {
            domain.location.local_host() == Some(host) && self.domain_status(**id, domain) == DomainStatus::Active
        });
        usable.map(|(id, _)| *id).max_by_key(|id| self.domain_space(*id).map(|space| space.free_bytes))
    }

    /// What the scheduler needs to place a running VM whose local disks are copied: the VM without those disks, and the
    /// hosts that cannot store them. `None` if there is nothing to copy.
    pub fn placement_with_mirror(&self, id: VmId, vm: &Vm) -> Option<(Vm, Vec<PreflightFailure>)> {
        let (running, disks) = (vm.granted_spec.as_deref()?, self.local_disks(id, vm));
        if disks.is_empty() {
            return None;
        }
        let is_not_mirrored = |path: &str| DiskId::from_path(path).is_none_or(|disk| !disks.contains(&disk));
        let mut spec = VmSpec::clone(running);
        spec.disks.retain(|disk| is_not_mirrored(&disk.path));
        spec.uefi_variables.take_if(|path| !is_not_mirrored(path));
        let hosts_without_domain =
            self.hosts.iter().filter(|(host, it)| it.cluster == vm.cluster && self.mirror_target(**host).is_none());
        let reason = reasons::NO_LOCAL_DOMAIN;
        let failures =
            hosts_without_domain.map(|(host, _)| PreflightFailure { host: *host, reason: reason.to_owned() }).collect();
        Some((Vm { granted_spec: Some(Arc::new(spec)), ..vm.clone() }, failures))
    }
}
