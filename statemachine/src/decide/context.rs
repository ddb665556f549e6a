//! The inputs of a rule, with lookup helpers that return either the entity or a rejection.

use std::sync::Arc;

use super::chosen_id::ChosenId;
use super::site;
use crate::command::{Actor, PreflightFailure, ReportId, Request};
use crate::event::Event;
use crate::evolve::{BatchPosition, evolve};
use crate::ids::{BootId, ClusterId, DataCenterId, Epoch, HostId, ProjectId, Seq, TokenId, VmId};
use crate::mutant::{self, Mutant};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::scheduler::{self, Explanation};
use crate::stamp::Stamp;
use crate::state::{Cluster, DataCenter, Desired, Host, Permit, Roles, Scope, State, UserRole, Vm};

pub(super) struct Context<'a> {
    pub(super) state: &'a State,
    pub(super) request: &'a Request,
    /// The seq that the batch will have. Ids and epochs are derived from it.
    pub(super) seq: Seq,
    pub(super) stamp: Stamp,
    /// The failed preflight checks of the hosts that were queried for a placement.
    pub(super) preflight_failures: &'a [PreflightFailure],
    /// The id that the caller has chosen for the VM or disk that this request creates.
    pub(super) chosen_id: Option<ChosenId>,
    /// The project in which the request acts. `None` leaves new objects to their cluster or to the site.
    pub(super) project: Option<ProjectId>,
    /// The disks that the request creates or fills must be encrypted.
    pub(super) encrypts_new_disks: bool,
}

impl<'a> Context<'a> {
    /// The site's feature level, which limits the events that its hosts can read.
    pub(super) fn feature_level(&self) -> u32 {
        self.state.site.as_ref().map_or(site::FEATURE_LEVEL, |site| site.feature_level)
    }

    /// The leader's wall clock, used for expiry. After a leader whose clock was ahead, the log's time stops advancing,
    /// possibly for years, so nothing would expire by it.
    pub(super) fn clock_ms(&self) -> u64 {
        self.stamp.wall_ms
    }

    pub(super) fn data_center(&self, id: DataCenterId) -> Result<&'a DataCenter, Rejection> {
        or_not_found(self.state.data_centers.get(&id), EntityKind::DataCenter, id)
    }

    pub(super) fn cluster(&self, id: ClusterId) -> Result<&'a Cluster, Rejection> {
        or_not_found(self.state.clusters.get(&id), EntityKind::Cluster, id)
    }

    /// Validates `id`. The default is the first cluster of the request's project, or else the first that the requesting
    /// user administers, or else the site's first.
    pub(super) fn cluster_or_default(&self, id: Option<ClusterId>) -> Result<ClusterId, Rejection> {
        let administered_cluster =
            || self.roles_unless_site_admin().filter(|_| self.project.is_none())?.first_admin_cluster(self.state);
        let id = id.or_else(administered_cluster).or_else(|| self.state.default_cluster_of(self.project));
        let id = id.ok_or(Rejection::NotInitialised)?;
        // The resulting state would not show this mismatch, because the VM would belong to the other cluster.
        if let Some(built_in) = self.project.filter(|_| self.explicit_project().is_none()) {
            super::project::placement::check_cluster(self.state, built_in, id)?;
        }
        self.cluster(id).map(|_| id)
    }

    /// The source's cluster, if the request's project may use it.
    pub(super) fn cluster_of_clone(&self, source: &Vm) -> Option<ClusterId> {
        Some(source.cluster)
            .filter(|it| self.project.is_none_or(|project| self.state.project_may_use_cluster(project, *it)))
    }

    /// The request's project, unless it is built in.
    pub(super) fn explicit_project(&self) -> Option<ProjectId> {
        self.project.filter(|project| self.state.projects.contains(project))
    }

    pub(super) fn state_after(&self, events: &[Event]) -> State {
        let mut after = self.state.clone();
        events
            .iter()
            .for_each(|event| evolve(&mut after, event, BatchPosition { seq: self.seq, at_ms: self.stamp.at_ms }));
        after
    }

    /// The roles of the requesting user, unless they are a site admin. `None` for other actors too.
    pub(super) fn roles_unless_site_admin(&self) -> Option<Roles> {
        let Actor::User { token: Some(token), .. } = self.request.actor else { return None };
        Some(self.roles_of(token)).filter(|roles| roles.role_on(self.state, Scope::Site) < Some(UserRole::Admin))
    }

    /// The roles of the token's user for this request, which may be one that a custom role allows.
    pub(super) fn roles_of(&self, token: TokenId) -> Roles {
        self.state.roles_for(token, self.request.command.permission(self.state).as_slice())
    }

    /// The name of another VM for an error, unless the requesting user may not see that VM.
    pub(super) fn visible_vm_name(&self, vm: &Vm) -> String {
        let id = self.state.vm_names.get(&vm.name);
        match self.roles_unless_site_admin().zip(id).is_none_or(|(roles, id)| roles.can_view_vm(self.state, *id)) {
            true => vm.name.clone(),
            false => "(hidden)".to_owned(),
        }
    }

    pub(super) fn vm(&self, id: VmId) -> Result<&'a Vm, Rejection> {
        or_not_found(self.state.vms.get(&id), EntityKind::Vm, id)
    }

    pub(super) fn host(&self, id: HostId) -> Result<&'a Host, Rejection> {
        let stored_host = self.state.hosts.get(&id);
        match self.state.removed_hosts.get(&id).filter(|_| stored_host.is_none()) {
            Some(at) => Err(Rejection::HostRemoved { name: id.to_string(), at: *at }),
            None => or_not_found(stored_host, EntityKind::Host, id),
        }
    }

    /// The reporting host, if the report is from its current boot and newer than all of its earlier reports.
    pub(super) fn reporting_host(&self, report: &ReportId) -> Result<&'a Host, Rejection> {
        let host = self.host(report.host)?;
        match report.boot == host.facts.boot && report.counter > host.report_counter {
            true => Ok(host),
            false => Err(Rejection::StaleReport),
        }
    }

    /// The VM that a host reports on, if the host holds the permit of that epoch.
    pub(super) fn reported_vm(&self, report: &ReportId, id: VmId, epoch: Epoch) -> Result<&'a Vm, Rejection> {
        self.reporting_host(report)?;
        let vm = self.vm(id)?;
        match vm.permit {
            Some(permit) if permit.epoch == epoch && permit.host == report.host => Ok(vm),
            Some(_) if mutant::is_on(Mutant::StaleReportAccepted) => Ok(vm),
            _ => Err(Rejection::StaleEpoch { name: vm.name.clone(), epoch }),
        }
    }

    /// Chooses a host for a VM. The result must go into this batch, because it is valid only for the state it was
    /// computed on.
    pub(super) fn choose_host(
        &self,
        vm: &Vm,
        pinned: Option<HostId>,
    ) -> Result<(HostId, BootId, Arc<Explanation>), Rejection> {
        if pinned.and_then(|host| self.state.hosts.get(&host)).is_some_and(|host| host.cluster != vm.cluster) {
            let why = reasons::host_in_other_cluster(&vm.name);
            return Err(wrong_state(vm, why));
        }
        let no_host_fits =
            |explanation| Rejection::NoHostFits { name: vm.name.clone(), explanation: Box::new(explanation) };
        let state_seq = Seq(self.seq.0 - 1);
        let placement = scheduler::place_with_preflight(self.state, vm, pinned, self.preflight_failures, state_seq);
        let explanation = placement.map_err(no_host_fits)?;
        match explanation.chosen.and_then(|id| Some((id, self.state.hosts.get(&id)?.facts.boot))) {
            Some((host, boot)) => Ok((host, boot, Arc::new(explanation))),
            None => Err(no_host_fits(explanation)),
        }
    }
}

pub(super) fn or_not_found<T>(entity: Option<T>, noun: EntityKind, id: impl ToString) -> Result<T, Rejection> {
    entity.ok_or_else(|| Rejection::NotFound { noun, name: id.to_string() })
}

pub(super) fn wrong_state(vm: &Vm, why: impl Into<String>) -> Rejection {
    Rejection::VmState { name: vm.name.clone(), why: why.into() }
}

pub(super) fn check_no_disk_error(vm: &Vm) -> Result<(), Rejection> {
    match vm.observed.is_some_and(|observed| observed.status == crate::state::GuestStatus::PausedIo) {
        true => Err(wrong_state(vm, reasons::vm_paused_on_disk_error(&vm.name))),
        false => Ok(()),
    }
}

pub(super) fn migration_in_progress(vm: &Vm) -> Rejection {
    wrong_state(vm, reasons::vm_migrating(&vm.name))
}

/// Such a VM cannot be started either, which is the next step for one that is down.
pub(super) fn check_not_shutting_down(vm: &Vm) -> Result<(), Rejection> {
    match vm.permit.is_some() && vm.desired == Desired::Stopped(crate::state::StopMode::Shutdown) {
        true => Err(wrong_state(vm, reasons::vm_shutting_down(&vm.name))),
        false => Ok(()),
    }
}

/// The permit of a VM that is running and not being stopped. `operation` completes the error message.
pub(super) fn require_running(vm: &Vm, operation: &str) -> Result<Permit, Rejection> {
    check_not_shutting_down(vm)?;
    let why = || reasons::vm_not_running(&operation, &vm.name);
    vm.permit.filter(|_| vm.desired == Desired::Running).ok_or_else(|| wrong_state(vm, why()))
}
