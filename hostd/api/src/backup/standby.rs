//! `/v1/standbys`: VMs that can fail over between sites.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::backup::{Replica, ReplicaRole};
use statemachine::reasons;
use statemachine::storage::JobId;
use statemachine::{SiteId, State, VmId};
use utoipa::ToSchema;

use crate::time;

/// The VMs of a request: either `vms`, by name or id, or `all` to which the request applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StandbySelection {
    pub vms: Vec<String>,
    pub all: bool,
}

/// `POST /v1/standbys` and `POST /v1/standbys/enable`. For a VM that is replicated already, omitted settings stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StandbyAdd {
    pub selection: StandbySelection,
    /// Needed only if the site has several.
    pub repository: Option<String>,
    /// Default: the cluster with the name in the backup, else the only one. Required for the VM of a project.
    pub cluster: Option<String>,
    /// The storage domain for new disks.
    pub storage: Option<String>,
    /// The local network for each of these networks or bridges of the other site.
    pub networks: BTreeMap<String, String>,
    /// The age of a standby's data that raises an alarm. Default: 30.
    pub rpo_minutes: Option<u32>,
}

/// `POST /v1/standbys/failover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StandbyFailover {
    pub selection: StandbySelection,
    /// Confirms that the VMs run on no other site, and takes them over from their last update.
    pub source_is_off: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StandbyState {
    /// This site may run the VM.
    Primary,
    HandingOver,
    /// The first copy is incomplete.
    Copying,
    Standby,
    /// A standby whose data is older than its recovery point objective, or that cannot get any.
    Overdue,
    TakingOver,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyView {
    pub id: VmId,
    pub name: String,
    pub state: StandbyState,
    pub repository: String,
    /// The site that may run the VM.
    pub holder: SiteId,
    /// Whether the repository has the claim of that site.
    pub is_published: bool,
    /// That site has deleted the VM or disabled its replication. `all` does not fail it over.
    pub has_ended: bool,
    /// Whether this site has all disks of the VM. Otherwise `all` does not fail it over.
    pub has_copy: bool,
    /// The time of the backup that the disks equal. An unplanned failover loses all later writes.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub recovery_point: Option<Timestamp>,
    #[schema(required = true)]
    pub backup: Option<String>,
    /// Whether the guest was running at the recovery point, so that an unplanned failover starts it.
    pub was_running: bool,
    pub rpo_minutes: u32,
    pub networks: BTreeMap<String, String>,
    /// The storage job of an update in progress.
    #[schema(required = true)]
    pub job: Option<JobId>,
    /// What the VM waits for, or what it lacks.
    #[schema(required = true)]
    pub detail: Option<String>,
    #[schema(required = true)]
    pub error: Option<String>,
}

/// One row of `GET /v1/standbys/rehearsal`. A VM with neither `host` nor `error` would stay stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverPrediction {
    pub standby: StandbyView,
    #[schema(required = true)]
    pub host: Option<String>,
    #[schema(required = true)]
    pub error: Option<String>,
}

impl StandbyView {
    /// Sorted by name.
    pub fn all(state: &State, now_ms: u64) -> Vec<StandbyView> {
        let mut views: Vec<_> = state.replicas.iter().map(|(id, it)| StandbyView::of(state, *id, it, now_ms)).collect();
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }

    fn of(state: &State, id: VmId, replica: &Replica, now_ms: u64) -> StandbyView {
        let Replica { settings, applied, update, error, .. } = replica;
        let is_copying = applied.is_none() && (update.is_some() || error.is_none() && !state.vms.contains(&id));
        StandbyView {
            id,
            name: state.vms.get(&id).map_or(&replica.name, |vm| &vm.name).clone(),
            state: match replica.role {
                ReplicaRole::Primary => StandbyState::Primary,
                ReplicaRole::HandingOver { .. } => StandbyState::HandingOver,
                ReplicaRole::TakingOver => StandbyState::TakingOver,
                ReplicaRole::Standby if is_copying => StandbyState::Copying,
                ReplicaRole::Standby if replica.is_overdue(now_ms) => StandbyState::Overdue,
                ReplicaRole::Standby => StandbyState::Standby,
            },
            repository: settings.repository.clone(),
            holder: replica.claim.site,
            is_published: replica.is_claim_published,
            has_ended: replica.has_replication_ended,
            has_copy: state.has_complete_copy_of(id),
            recovery_point: applied.as_ref().map(|it| time::of_ms(it.at_ms)),
            backup: applied.as_ref().map(|it| it.backup.clone()),
            was_running: applied.as_ref().is_some_and(|it| it.was_running),
            rpo_minutes: settings.rpo_minutes,
            networks: settings.networks.clone(),
            job: update.as_ref().map(|it| it.job),
            detail: detail(state, id, replica).map(str::to_owned),
            error: error
                .as_ref()
                .or(state.claim_error(&settings.repository))
                .cloned()
                .or_else(|| state.replication_blocker(id).filter(|_| !replica.is_standby_side())),
        }
    }

    pub fn is_following(&self) -> bool {
        !matches!(self.state, StandbyState::Primary | StandbyState::HandingOver)
    }
}

fn detail(state: &State, id: VmId, replica: &Replica) -> Option<&'static str> {
    let is_holder = replica.claim.site == state.site_id();
    let is_scheduled = || state.backup_schedules_of(id).any(|(_, it)| it.repository == replica.settings.repository);
    Some(match replica.role {
        _ if !replica.is_claim_published => reasons::CLAIM_UNPUBLISHED,
        _ if replica.has_replication_ended && replica.is_standby_side() => {
            "its site has ended the replication; delete this copy"
        }
        ReplicaRole::Standby if is_holder && !state.has_complete_copy_of(id) => {
            "restore its lost disks, and fail it over"
        }
        ReplicaRole::Primary if !state.claim_preflight_failures(id).is_empty() => reasons::CLAIMS_UNREAD,
        ReplicaRole::Primary if !is_scheduled() => reasons::STANDBY_UNSCHEDULED,
        ReplicaRole::HandingOver { task: None, .. } => reasons::STANDBY_AWAITS_SHUTDOWN,
        ReplicaRole::HandingOver { .. } => reasons::STANDBY_MAKING_LAST_BACKUP,
        ReplicaRole::TakingOver if is_holder => reasons::STANDBY_APPLYING_LAST_BACKUP,
        ReplicaRole::TakingOver => reasons::STANDBY_AWAITS_HANDOVER,
        ReplicaRole::Standby if is_holder => reasons::STANDBY_AWAITS_FAILOVER,
        ReplicaRole::Standby if replica.update.is_some() => reasons::STANDBY_APPLYING_BACKUP,
        ReplicaRole::Standby if replica.applied.is_none() => reasons::STANDBY_AWAITS_BACKUP,
        ReplicaRole::Primary | ReplicaRole::Standby => return None,
    })
}
