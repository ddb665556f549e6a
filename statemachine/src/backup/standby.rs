//! VMs that exist on several sites under one id, and run on one of them (docs/design/standby.md).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Claim, ClaimFile, Handover, MINUTE_MS, ObservedClaims};
use crate::command::PreflightFailure;
use crate::ids::{BootId, ClusterId, DomainId, HostId, Seq, SiteId, VmId};
use crate::reasons;
use crate::state::{State, VmSpec};
use crate::storage::{JobId, exclusive_disks_of};

const DEFAULT_RPO_MINUTES: u32 = 30;

/// This site's copy of a replicated VM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    /// The name until the first update has defined the VM.
    pub name: String,
    pub settings: StandbySettings,
    pub role: ReplicaRole,
    /// The highest claim that this site has read or decided.
    pub claim: Claim,
    /// Whether the repository had that claim at the last read.
    #[serde(rename = "is_published")]
    pub is_claim_published: bool,
    /// The holder of that claim has ended the replication.
    #[serde(rename = "has_ended")]
    pub has_replication_ended: bool,
    /// The log was recovered since the last update, so the site may have used a handover without knowing it.
    #[serde(rename = "is_recovered")]
    pub was_log_recovered: bool,
    /// The backup that the disks equal. Without it they may hold data that exists nowhere else.
    pub applied: Option<RecoveryPoint>,
    pub update: Option<PendingUpdate>,
    /// Why the last update or failover failed.
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbySettings {
    pub repository: String,
    /// Of the VM and of its disks, when they are created.
    pub cluster: Option<ClusterId>,
    pub domain: Option<DomainId>,
    /// The local network for each network or bridge of the other site.
    pub networks: BTreeMap<String, String>,
    pub rpo_minutes: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaRole {
    /// The only role in which the VM can start.
    Primary,
    /// The guest shuts down, and then `task` makes the last backup.
    HandingOver {
        to: SiteId,
        was_running: bool,
        task: Option<Seq>,
    },
    Standby,
    /// A planned failover to this site waits for the handover, and then applies its backup.
    TakingOver,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPoint {
    pub backup: String,
    /// The number of the claim under which the backup was made, or 0.
    #[serde(rename = "claim")]
    pub claim_number: u64,
    pub at_ms: u64,
    pub was_running: bool,
}

/// What takes effect in the batch that gives the disks their new top volumes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PendingUpdate {
    pub job: JobId,
    pub point: RecoveryPoint,
    /// Absent if the definition stays as it is.
    pub spec: Option<Arc<VmSpec>>,
}

/// The last read of the claims in one repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClaimCheck {
    /// The boots that preceded a successful read. Any other one may have followed a failover.
    pub boots: BTreeSet<BootId>,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FailoverKind {
    /// This site has taken the VM over, without loss.
    Planned,
    /// This site has taken the VM over from its last update.
    Unplanned,
    HandedOver,
    /// Another site has taken the VM over without a handover.
    Superseded,
}

/// Omitted settings keep their value, or get the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyChange {
    pub repository: String,
    pub cluster: Option<ClusterId>,
    pub domain: Option<DomainId>,
    pub networks: BTreeMap<String, String>,
    pub rpo_minutes: Option<u32>,
}

impl StandbyChange {
    pub(crate) fn applied_to(&self, current: Option<&StandbySettings>) -> StandbySettings {
        let mut networks = current.map(|it| it.networks.clone()).unwrap_or_default();
        networks.extend(self.networks.clone());
        networks.retain(|old, new| old != new);
        StandbySettings {
            repository: self.repository.clone(),
            cluster: self.cluster.or(current.and_then(|it| it.cluster)),
            domain: self.domain.or(current.and_then(|it| it.domain)),
            networks,
            rpo_minutes: self.rpo_minutes.or(current.map(|it| it.rpo_minutes)).unwrap_or(DEFAULT_RPO_MINUTES),
        }
    }
}

impl Replica {
    pub(crate) const MAX: usize = 1000;

    pub(crate) fn feature_level(&self) -> u32 {
        self.update.as_ref().and_then(|update| update.spec.as_ref()).map_or(0, |spec| spec.feature_level())
    }

    /// Whether the disks follow the backups of another site.
    pub fn is_standby_side(&self) -> bool {
        matches!(self.role, ReplicaRole::Standby | ReplicaRole::TakingOver)
    }

    pub fn is_overdue(&self, now_ms: u64) -> bool {
        let rpo_ms = u64::from(self.settings.rpo_minutes) * MINUTE_MS;
        self.is_standby_side() && self.applied.as_ref().is_none_or(|it| now_ms.saturating_sub(it.at_ms) > rpo_ms)
    }

    /// The handover that `own` has requested and received.
    pub fn handover_to(&self, local_site: SiteId) -> Option<&Handover> {
        self.claim.handover.as_ref().filter(|_| self.role == ReplicaRole::TakingOver && self.claim.site == local_site)
    }

    /// Whether `own` has received a handover, and has certainly not run the VM since.
    pub(crate) fn has_unused_handover(&self, local_site: SiteId) -> bool {
        self.role == ReplicaRole::Standby
            && self.claim.site == local_site
            && self.claim.handover.is_some()
            && !self.was_log_recovered
    }

    pub fn has_applied(&self, backup: &str) -> bool {
        self.applied.as_ref().is_some_and(|it| it.backup == backup)
    }
}

impl State {
    pub fn site_id(&self) -> SiteId {
        self.site.as_ref().map(|site| site.id).unwrap_or_default()
    }

    /// False for a replicated VM whose role is not primary.
    pub fn may_run_here(&self, vm: VmId) -> bool {
        self.replicas.get(&vm).is_none_or(|replica| replica.role == ReplicaRole::Primary)
    }

    /// Why the backups of a VM would not let another site run it.
    pub fn replication_blocker(&self, vm: VmId) -> Option<String> {
        match self.vms.get(&vm)?.spec.disks.iter().find(|disk| disk.is_excluded_from_backups()) {
            Some(disk) => Some(reasons::standby_disk_excluded(&disk.id)),
            None if self.pool_members.contains(&vm) => Some(reasons::STANDBY_POOL_VM.to_owned()),
            None if self.is_drill_guest(vm) => Some(reasons::OWNED_BY_DRILL.to_owned()),
            None => self.backup_blocker(vm),
        }
    }

    pub fn replicas_in<'a>(&'a self, repository: &'a str) -> impl Iterator<Item = (VmId, &'a Replica)> {
        self.replicas.iter().filter(move |(_, it)| it.settings.repository == repository).map(|(vm, it)| (*vm, it))
    }

    pub fn host_boot_ids(&self) -> BTreeSet<BootId> {
        self.hosts.values().map(|host| host.facts.boot).collect()
    }

    /// The files that the repository should have. They include the claims of other sites, which repairs a repository
    /// that was replaced by an older copy.
    pub fn claim_files(&self, repository: &str) -> BTreeSet<ClaimFile> {
        let site = self.site_id();
        let files = self.replicas_in(repository).flat_map(|(vm, it)| {
            let is_requesting = it.role == ReplicaRole::TakingOver && it.claim.site != site;
            let request = is_requesting.then_some(ClaimFile::Request { vm, number: it.claim.number, site });
            request.into_iter().chain([ClaimFile::Claim(vm, it.claim.clone())])
        });
        files.collect()
    }

    /// The files to write to a repository that has `present`, and this site's requests to delete from it.
    pub fn claim_files_to_add_and_remove(
        &self,
        repository: &str,
        existing_files: &BTreeSet<ClaimFile>,
    ) -> (Vec<ClaimFile>, Vec<ClaimFile>) {
        let mut desired_files = self.claim_files(repository);
        for (vm, observed) in ObservedClaims::from_files(existing_files) {
            let is_replicated = self.replicas.get(&vm).is_some_and(|it| it.settings.repository == repository);
            let abandoned = observed.highest.filter(|claim| claim.site == self.site_id() && !is_replicated);
            desired_files.extend(abandoned.map(|Claim { number, site, .. }| ClaimFile::End { vm, number, site }));
        }
        let is_local_request =
            |file: &&ClaimFile| matches!(file, ClaimFile::Request { site, .. } if *site == self.site_id());
        (
            desired_files.difference(existing_files).cloned().collect(),
            existing_files.difference(&desired_files).filter(is_local_request).cloned().collect(),
        )
    }

    /// Why the claims in a repository cannot be read or written, if any VM depends on them.
    pub fn claim_error(&self, repository: &str) -> Option<&String> {
        self.claim_checks.get(repository)?.error.as_ref().filter(|_| self.replicas_in(repository).next().is_some())
    }

    /// The hosts that must not start a replicated VM yet. The others need no repository for an HA restart.
    pub fn claim_preflight_failures(&self, vm: VmId) -> Vec<PreflightFailure> {
        let Some(repository) = self.replicas.get(&vm).map(|it| &it.settings.repository) else { return Vec::new() };
        let is_checked = |boot| self.claim_checks.get(repository).is_some_and(|check| check.boots.contains(&boot));
        let preflight_failure =
            |host: HostId| PreflightFailure { host, reason: reasons::host_claims_unread(&repository) };
        self.hosts
            .iter()
            .filter(|(_, host)| !is_checked(host.facts.boot))
            .map(|(id, _)| preflight_failure(*id))
            .collect()
    }

    /// Whether the VM exists here with all of its disks.
    pub fn has_complete_copy_of(&self, vm: VmId) -> bool {
        self.vms
            .get(&vm)
            .is_some_and(|stored_vm| exclusive_disks_of(&stored_vm.spec).all(|disk| self.chain_of_disk(disk).is_some()))
    }

    /// Whether a standby VM can be updated now.
    pub fn is_ready_for_standby_update(&self, id: VmId) -> bool {
        self.replicas.get(&id).is_some_and(|it| it.is_standby_side() && it.update.is_none())
            && self.vms.get(&id).is_none_or(|vm| {
                self.active_or_suspended_spec(&id, vm).is_none()
                    && self.is_ready_for_job(id)
                    && !self.runs_from_backup(&vm.spec)
            })
    }

    /// Whether what the replica waits for on this site has happened.
    pub(crate) fn can_advance_replica(&self, id: VmId, replica: &Replica) -> bool {
        match (replica.role, &replica.update) {
            (_, Some(update)) => !self.jobs.contains(&update.job),
            (ReplicaRole::HandingOver { task: Some(task), .. }, _) => !self.backup_tasks.contains(&task),
            (ReplicaRole::HandingOver { task: None, .. }, _) => {
                self.vms.get(&id).is_some_and(|vm| vm.permit.is_none())
                    && self.backup_tasks.len() < super::BackupTask::MAX / 2
                    && self.tasks_in(&replica.settings.repository).all(|(_, task)| task.work.vm() != Some(id))
            }
            _ => replica.handover_to(self.site_id()).is_some_and(|it| replica.has_applied(&it.backup)),
        }
    }
}
