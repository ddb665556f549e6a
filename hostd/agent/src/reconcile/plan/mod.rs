//! Computes the actions that reconcile this host's guests with the permits that it may act on (docs/design/permits.md).
//! Pure and level-triggered: the same view gives the same actions, and a lost action is planned again.
//!
//! These rules are enforced here and nowhere else:
//!
//! - **Start** needs a permit for this host and boot in the applied state, a grant that allows its epoch
//!   ([`ConfirmedGrant::allows`]: R4; docs/design/hazards.md, *old permit*), no guest of that VM in any phase, and an
//!   unmarked epoch.
//! - **Confirm** (extend or resume) needs the same grant, and applies only to `lease` guests.
//! - **Enabling HA** for a running guest arms its lease first, and changes its permit afterwards ([`release_class`]).
//! - **A superseded guest is terminated**: its epoch is not that of the permit, and the applied state has reached its
//!   epoch.
//! - **An exit is reported** only when the guest's lock is free and its cgroup is empty. The caller marks the epoch
//!   first, so no epoch is ever started after its exit was reported.
//! - Separate modules cover **migration** ([`moving`]), **suspend and resume** ([`suspending`]), **pauses**
//!   ([`pause`]), **shutdowns** ([`shutdown`]), **hot plug** ([`devices`])
//!   and **CD-ROM media** ([`media`]).
//! - **A marked epoch without a guest** is inspected, never guessed. That, and the release of an unneeded permit, waits
//!   until the applied state has caught up with a grant, because hostd starts from its last snapshot.

mod devices;
mod files;
mod guest;
mod media;
mod migration;
mod pause;
mod release_class;
mod shutdown;
mod suspension;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use statemachine::evacuation;
use statemachine::fold::Fold;
use statemachine::ids::{BootId, Epoch, HostId, MigrationId, Seq, VmId};
use statemachine::mutant::{self, Mutant};
use statemachine::state::{
    Desired, DeviceReport, DiskFault, ExitReason, GuestFacts, GuestStatus, MigrationProgress, Permit, ReleaseClass,
    StopMode, Vm,
};

pub use guest::{Guest, GuestExit, OutgoingTransfer, Phase, RestoreTransfer, RetryBackoff, StopProgress, VmmCommand};
pub use statemachine::state::Device;

use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;

/// The timeouts of each stage of stopping a guest.
#[derive(Debug, Clone, Copy)]
pub struct StopTimers {
    /// The power button is pressed again after this, and whenever the elapsed time has doubled, because a guest that is
    /// still booting misses it.
    pub second_press_after_ms: u64,
    /// A shutdown fails after this by default. Only while the host shuts down does it become a power-off.
    pub power_off_after_ms: u64,
    /// A power-off that had no effect becomes a kill of the process after this.
    pub kill_after_ms: u64,
}

impl Default for StopTimers {
    fn default() -> Self {
        StopTimers { second_press_after_ms: 10_000, power_off_after_ms: 60_000, kill_after_ms: 15_000 }
    }
}

/// A change of a guest that is not in the log yet. Variants are in reporting order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestReport {
    Exited(GuestExit),
    MigrationFailed(MigrationId, String),
    MigrationLoaded(MigrationId),
    SuspensionFailed(MigrationId, String),
    /// With the size of the state file in bytes.
    Suspended(MigrationId, u64),
    Status(GuestStatus),
    DiskFault(Option<DiskFault>),
    Device(String, DeviceReport),
    MigrationProgress(MigrationId, MigrationProgress),
    Facts(Arc<GuestFacts>),
    /// The guest qualifies for this class, which its permit does not have yet.
    ReleaseClass(ReleaseClass),
    /// The guest has not shut down for the desired state of `desired_at`.
    ShutdownTimeout {
        desired_at: Seq,
        timeout_ms: u64,
    },
}

/// The kind of a [`GuestReport`]. At most one report per kind is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuestReportKind {
    Exited,
    MigrationFailed,
    MigrationLoaded,
    SuspensionFailed,
    Suspended,
    Status,
    DiskFault,
    Device,
    MigrationProgress,
    Facts,
    ReleaseClass,
    ShutdownTimeout,
}

impl GuestReport {
    pub fn kind(&self) -> GuestReportKind {
        match self {
            GuestReport::Exited(_) => GuestReportKind::Exited,
            GuestReport::MigrationFailed(..) => GuestReportKind::MigrationFailed,
            GuestReport::MigrationLoaded(_) => GuestReportKind::MigrationLoaded,
            GuestReport::SuspensionFailed(..) => GuestReportKind::SuspensionFailed,
            GuestReport::Suspended(..) => GuestReportKind::Suspended,
            GuestReport::MigrationProgress(..) => GuestReportKind::MigrationProgress,
            GuestReport::Status(_) => GuestReportKind::Status,
            GuestReport::DiskFault(_) => GuestReportKind::DiskFault,
            GuestReport::Device(..) => GuestReportKind::Device,
            GuestReport::Facts(_) => GuestReportKind::Facts,
            GuestReport::ReleaseClass(_) => GuestReportKind::ReleaseClass,
            GuestReport::ShutdownTimeout { .. } => GuestReportKind::ShutdownTimeout,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Start {
        vm: VmId,
        permit: Permit,
        deadline: Boottime,
    },
    /// The epoch was used but no guest is known: determine its state.
    Inspect {
        vm: VmId,
        permit: Permit,
    },
    /// The VM was stopped before it started: mark the epoch as used and report the exit.
    ReleaseUnusedPermit {
        vm: VmId,
        permit: Permit,
    },
    SendCommand {
        vm: VmId,
        epoch: Epoch,
        command: VmmCommand,
        desired_at: Seq,
    },
    Report {
        vm: VmId,
        epoch: Epoch,
        report: GuestReport,
    },
    /// The guest should run again: forget the presses of its power button, so that a later shutdown starts anew.
    CancelShutdown {
        vm: VmId,
    },
    /// Start a VMM to receive an incoming migration.
    ReceiveMigration {
        vm: VmId,
        migration: MigrationId,
    },
    /// Send the guest to its migration target.
    SendMigration {
        vm: VmId,
        epoch: Epoch,
        migration: MigrationId,
        to: HostId,
    },
    /// Save the guest to a state file.
    Suspend {
        vm: VmId,
        epoch: Epoch,
        suspension: MigrationId,
    },
    /// A guest that is suspended here has a new permit: start a VMM to load it.
    Resume {
        vm: VmId,
        suspension: MigrationId,
    },
    /// Send the state file to the VMM that waits for it.
    LoadStateFile {
        vm: VmId,
        suspension: MigrationId,
    },
    /// Delete a state file that is no longer needed.
    DeleteStateFile {
        vm: VmId,
        suspension: MigrationId,
    },
    /// Hot-plug a device.
    Plug {
        vm: VmId,
        epoch: Epoch,
        device: Device,
    },
    /// Insert this image into a CD-ROM drive, or empty the drive.
    SetMedium {
        vm: VmId,
        epoch: Epoch,
        drive: String,
        image: String,
    },
    /// Pass the files of a disk to the VMM.
    PassDiskFiles {
        vm: VmId,
        epoch: Epoch,
        disk: String,
    },
    /// Request that the guest release a device.
    Unplug {
        vm: VmId,
        epoch: Epoch,
        device: String,
    },
    /// The log has this epoch's exit and no process is left: clean up its run directory.
    CleanUp {
        vm: VmId,
        epoch: Epoch,
    },
    /// Set the link of a NIC up or down.
    SetLink {
        vm: VmId,
        epoch: Epoch,
        nic: String,
        is_up: bool,
    },
    /// Add vCPUs and memory up to the size of the permit, whose hot plug has this ID.
    Resize {
        vm: VmId,
        epoch: Epoch,
        id: String,
    },
}

/// The complete input of a plan.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    pub host: HostId,
    pub boot: BootId,
    pub fold: &'a Fold,
    pub grant: Option<&'a ConfirmedGrant>,
    pub guests: &'a BTreeMap<VmId, Guest>,
    /// Epochs that were, or may have been, started on this host.
    pub used_epochs: &'a BTreeSet<(VmId, Epoch)>,
    /// The state files of suspended guests on this host.
    pub state_files: &'a BTreeSet<(VmId, MigrationId)>,
    /// Guests that are shut down because this host is. Their desired state remains running, so they are restarted.
    pub vms_to_shut_down: &'a BTreeSet<VmId>,
    /// This host has the watchdog that the log lists for it. If it has lost it, nothing starts or resumes here until
    /// the log records that.
    pub is_watchdog_ready: bool,
    pub now: Boottime,
    pub stop_timers: StopTimers,
}

impl PlanInput<'_> {
    /// The effective desired state of the guest on this host.
    fn desired(&self, vm: VmId, stored_vm: &Vm) -> Desired {
        match stored_vm.desired {
            Desired::Running
                if self.vms_to_shut_down.contains(&vm)
                    || evacuation::needs_evacuation_restart(&self.fold.state, vm, stored_vm) =>
            {
                Desired::Stopped(StopMode::Shutdown)
            }
            desired => desired,
        }
    }

    fn grant_for(&self, epoch: Epoch) -> Option<&ConfirmedGrant> {
        self.grant.filter(|grant| self.is_watchdog_ready && grant.allows(epoch, self.fold.head.seq, self.now))
    }

    /// The deadline of the current grant, if it allows this guest and was not sent to its process yet.
    fn new_deadline(&self, guest: &Guest) -> Option<Boottime> {
        let deadline = self.grant_for(guest.epoch)?.deadline;
        guest.confirmed_deadline.is_none_or(|confirmed| confirmed < deadline).then_some(deadline)
    }

    /// Whether the applied state has reached this epoch, so that a missing permit means that it was released.
    fn has_applied_epoch(&self, epoch: Epoch) -> bool {
        self.fold.head.seq >= Seq::from(epoch)
    }
}

/// The actions that are due.
pub fn plan(input: &PlanInput<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    for (vm, guest) in input.guests {
        plan_guest(input, *vm, guest, &mut actions);
    }
    migration::plan_receive(input, &mut actions);
    suspension::plan_state_file_deletion(input, &mut actions);
    for (vm, stored_vm, permit) in input.fold.state.permits_on(input.host) {
        if permit.boot == input.boot && !input.guests.contains_key(&vm) {
            actions.extend(plan_permit(input, vm, stored_vm, permit));
        }
    }
    actions
}

/// Plans for a permit that has no guest.
fn plan_permit(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, permit: Permit) -> Option<Action> {
    let caught_up = input.grant.is_some_and(|grant| input.fold.head.seq >= grant.applied);
    if !caught_up && !mutant::is_on(Mutant::StartWithoutGrant) {
        return None;
    }
    if input.used_epochs.contains(&(vm, permit.epoch)) && !mutant::is_on(Mutant::EpochStartedTwice) {
        return Some(Action::Inspect { vm, permit });
    }
    match input.desired(vm, stored_vm) {
        Desired::Stopped(_) => Some(Action::ReleaseUnusedPermit { vm, permit }),
        Desired::Running => {
            let grant = match mutant::is_on(Mutant::StartWithoutGrant) {
                true => input.grant?,
                false => input.grant_for(permit.epoch)?,
            };
            let deadline = grant.deadline;
            Some(match suspension::suspension_to_resume(input, vm, permit) {
                Some(suspension) => Action::Resume { vm, suspension },
                None => Action::Start { vm, permit, deadline },
            })
        }
    }
}

fn plan_guest(input: &PlanInput<'_>, vm: VmId, guest: &Guest, actions: &mut Vec<Action>) {
    let epoch = guest.epoch;
    if guest.incoming.is_some_and(|migration| migration::try_plan_incoming(input, vm, guest, migration, actions)) {
        return;
    }
    let stored_vm = input.fold.state.vms.get(&vm);
    let permitted_vm = stored_vm
        .filter(|stored_vm| stored_vm.permit.is_some_and(|permit| permit.epoch == epoch && permit.host == input.host));
    match (&guest.phase, permitted_vm) {
        (Phase::Exited(guest_exit), Some(stored_vm)) => {
            let guest_report =
                GuestReport::Exited(shutdown::with_cause(stored_vm, guest, pause::with_cause(guest, guest_exit)));
            actions.push(Action::Report { vm, epoch, report: guest_report });
        }
        (Phase::Exited(_), None) if input.has_applied_epoch(epoch) => actions.push(Action::CleanUp { vm, epoch }),
        (_, None) if input.has_applied_epoch(epoch) => {
            // Superseded. Skip the clean shutdown, because its disks may belong to another guest by now.
            let command = |command| Action::SendCommand { vm, epoch, command, desired_at: input.fold.head.seq };
            // A guest that survived fencing must not even flush its image metadata.
            let exit = stored_vm.and_then(|stored_vm| stored_vm.last_exit.as_ref());
            let is_fenced = exit.is_some_and(|exit| (exit.epoch, exit.reason) == (epoch, ExitReason::HostFenced));
            let is_killed = guest.stopping.is_some_and(|stopping| stopping.killed_at.is_some());
            let stop_command =
                if is_fenced && !is_killed { Some(VmmCommand::Kill) } else { stop_immediately(input, guest.stopping) };
            actions.extend(stop_command.map(command));
        }
        // The applied state is older than this guest's permit, so nothing can be concluded yet.
        (_, None) => {}
        (Phase::Launching | Phase::Incoming { .. } | Phase::Alive { .. }, Some(stored_vm)) => {
            plan_live_guest(input, vm, stored_vm, guest, actions);
        }
    }
}

/// Plans for a live guest with a current permit.
fn plan_live_guest(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest, actions: &mut Vec<Action>) {
    let epoch = guest.epoch;
    let command = |command| Action::SendCommand { vm, epoch, command, desired_at: stored_vm.desired_at };
    if guest.release == ReleaseClass::Lease {
        actions.extend(input.new_deadline(guest).map(|deadline| command(VmmCommand::RenewLease { deadline })));
    }
    actions.extend(release_class::next_step(input, vm, stored_vm, guest));
    match input.desired(vm, stored_vm) {
        Desired::Running => {
            if guest.stopping.is_some_and(|stopping| stopping.first_press_at.is_some()) {
                actions.push(Action::CancelShutdown { vm });
            }
            let reset_requested_at = stored_vm.reset_at.filter(|at| *at > Seq::from(epoch));
            let pending_reset =
                reset_requested_at.filter(|at| guest.last_reset_id.is_none_or(|last_reset| last_reset < *at));
            actions.extend(pending_reset.map(|id| command(VmmCommand::Reset { id })));
        }
        Desired::Stopped(StopMode::PowerOff) => actions.extend(stop_immediately(input, guest.stopping).map(command)),
        Desired::Stopped(StopMode::Shutdown) => actions.extend(shutdown::next_step(input, vm, stored_vm, guest)),
    }
    actions.extend(pause::next_command(input, vm, stored_vm, guest).map(command));
    devices::plan_devices(input, vm, stored_vm, guest, actions);
    files::plan_disk_files(input, vm, epoch, guest, actions);
    migration::plan_outgoing(input, vm, stored_vm, guest, actions);
    let status = match guest.phase {
        Phase::Alive { status, .. } => status,
        Phase::Launching | Phase::Incoming { .. } | Phase::Exited(_) => GuestStatus::PoweringUp,
    };
    let logged_status = stored_vm.observed.filter(|observed| observed.epoch == epoch).map(|observed| observed.status);
    let is_relaunching = guest.phase == Phase::Launching && logged_status.is_some();
    let mut report = |guest_report| actions.push(Action::Report { vm, epoch, report: guest_report });
    if logged_status != Some(status) && !is_relaunching {
        report(GuestReport::Status(status));
    }
    let state = &input.fold.state;
    if state.disk_faults.get(&vm) != guest.fault.as_ref() && !is_relaunching {
        report(GuestReport::DiskFault(guest.fault.clone()));
    }
    if let Some(facts) = guest.facts.as_ref().filter(|facts| state.guests.get(&vm) != Some(facts)) {
        report(GuestReport::Facts(facts.clone()));
    }
}

fn stop_immediately(input: &PlanInput<'_>, stopping: Option<StopProgress>) -> Option<VmmCommand> {
    let Some(powered_off_at) = stopping.and_then(|stopping| stopping.powered_off_at) else {
        return Some(VmmCommand::PowerOff);
    };
    let last_attempt_at = stopping.and_then(|stopping| stopping.killed_at).unwrap_or(powered_off_at);
    (input.now.ms_since(last_attempt_at) >= input.stop_timers.kill_after_ms).then_some(VmmCommand::Kill)
}

#[cfg(test)]
mod tests;
