//! Tests of suspend and resume planning.

use super::*;

impl Agent {
    /// A guest that runs here, and is to be suspended.
    fn suspending(&mut self) -> (VmId, Epoch, MigrationId) {
        let (vm, epoch) = self.running(ReleaseClass::Operator);
        self.site.report_status(vm, self.host(), GuestStatus::Up);
        let id = self.site.run_as_root(Command::VmSuspend { vm }).seq.into();
        self.catch_up();
        (vm, epoch, id)
    }

    fn guest(&mut self, vm: VmId) -> &mut Guest {
        self.guests.get_mut(&vm).expect("a guest")
    }

    fn outgoing(&mut self, vm: VmId, id: MigrationId) -> &mut OutgoingTransfer {
        let outgoing = OutgoingTransfer { migration: id, progress: None, saved_bytes: None, failure: None };
        self.guest(vm).outgoing.insert(outgoing)
    }

    fn saved(&self, vm: VmId, suspension: MigrationId) {
        let report = self.site.report_id(self.host(), self.site.boot_of(self.host()));
        self.site.expect_accepted(
            Actor::Host(self.host()),
            Command::ReportVmSuspended { report, vm, suspension, bytes: 77 },
        );
    }

    /// A guest that is suspended here and has a new permit.
    fn resuming(&mut self) -> (VmId, Epoch, MigrationId) {
        let (vm, _, id) = self.suspending();
        self.saved(vm, id);
        self.guests.clear();
        self.suspended.insert((vm, id));
        let epoch = self.site.start(vm, self.host());
        self.catch_up();
        self.receive_grant();
        (vm, epoch, id)
    }

    fn start_loading(&mut self, vm: VmId, id: MigrationId, loaded: bool) {
        let mut guest = Guest::new_incoming(id, ReleaseClass::Operator);
        guest.phase = Phase::Incoming { loaded };
        self.guests.insert(vm, guest);
    }
}

#[test]
fn a_saved_guest_stays_paused_until_the_outcome_is_applied() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.suspending();
    agent.receive_grant();
    assert_eq!(agent.plan(), [Action::Suspend { vm, epoch, suspension: id }]);
    agent.outgoing(vm, id);
    assert_eq!(agent.plan(), [], "the save is in progress");
    agent.outgoing(vm, id).saved_bytes = Some(77);
    agent.guest(vm).paused_for_migration = Some(id);
    assert_eq!(
        agent.plan(),
        [Action::Report { vm, epoch, report: GuestReport::Suspended(id, 77) }],
        "the guest is not resumed"
    );
    agent.saved(vm, id);
    assert_eq!(
        agent.plan(),
        [Action::Report { vm, epoch, report: GuestReport::Suspended(id, 77) }],
        "nor before the outcome is applied"
    );
    agent.catch_up();
    assert_eq!(agent.orders(), [VmmCommand::PowerOff], "the state file now holds the guest");
}

#[test]
fn a_guest_resumes_once_its_failed_suspend_is_applied() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.suspending();
    agent.outgoing(vm, id).failure = Some("no space".to_owned());
    agent.guest(vm).paused_for_migration = Some(id);
    agent.receive_grant();
    let expected = Action::Report { vm, epoch, report: GuestReport::SuspensionFailed(id, "no space".to_owned()) };
    assert_eq!(agent.plan(), [expected], "the failure must be in the log before the guest resumes");
    let report = agent.site.report_id(agent.host(), boot(2));
    let failed = Command::ReportSuspensionFailed { report, vm, suspension: id, detail: "no space".to_owned() };
    agent.site.expect_accepted(Actor::Host(agent.host()), failed);
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.orders(), [VmmCommand::ResumeAfterAbort { migration: id }]);
}

#[test]
fn a_restarted_hostd_saves_the_guest_again() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.suspending();
    agent.guest(vm).paused_for_migration = Some(id);
    assert_eq!(agent.plan(), [Action::Suspend { vm, epoch, suspension: id }]);
}

#[test]
fn loading_and_running_a_suspended_guest_each_need_a_grant() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.resuming();
    let granted = agent.grant.take();
    assert_eq!(agent.plan(), [], "R4: no grant names it");
    agent.grant = granted;
    let deadline = agent.grant.as_ref().unwrap().deadline;
    assert_eq!(agent.plan(), [Action::Resume { vm, suspension: id }]);
    agent.start_loading(vm, id, false);
    assert_eq!(agent.plan(), [Action::LoadStateFile { vm, suspension: id }]);
    agent.guest(vm).restore = Some(RestoreTransfer::InProgress);
    assert_eq!(agent.plan(), []);
    agent.guest(vm).phase = Phase::Incoming { loaded: true };
    let granted = agent.grant.take();
    assert_eq!(agent.plan(), [], "R4: nothing runs by a permit alone");
    agent.grant = granted;
    assert_eq!(agent.execute_orders(), [VmmCommand::Run { epoch, deadline }]);
    assert_eq!(agent.plan(), [], "the file is kept until the log lists the guest as running");
    agent.marked.insert((vm, epoch));
    agent.guest(vm).assign_epoch(epoch);
    agent.guest(vm).phase = Phase::Alive { status: GuestStatus::Up, quiesced: false };
    agent.site.report_status(vm, agent.host(), GuestStatus::Up);
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.plan(), [Action::DeleteStateFile { vm, suspension: id }]);
}

#[test]
fn a_resume_can_be_retried_only_if_the_guest_never_ran() {
    let ended = |reason| Phase::Exited(GuestExit { reason, detail: "gone".to_owned() });
    let exited = |vm, epoch, reason| {
        let detail = "gone".to_owned();
        [Action::Report { vm, epoch, report: GuestReport::Exited(GuestExit { reason, detail }) }]
    };
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.resuming();
    agent.start_loading(vm, id, false);
    agent.guest(vm).phase = ended(ExitReason::PoweredOff);
    assert_eq!(agent.plan(), exited(vm, epoch, ExitReason::StartFailed), "it never ran");
    agent.marked.insert((vm, epoch));
    agent.guest(vm).phase = ended(ExitReason::Lost);
    assert_eq!(agent.plan(), exited(vm, epoch, ExitReason::Lost));
    // The run directory still describes the loading VMM, but the mark shows that the guest ran.
    agent.guest(vm).phase = ended(ExitReason::StartFailed);
    assert_eq!(agent.plan(), exited(vm, epoch, ExitReason::Lost));
    // A restarted hostd knows no process and inspects the used epoch.
    agent.guests.clear();
    assert!(matches!(agent.plan()[..], [Action::Inspect { .. }]), "{:?}", agent.plan());
}

#[test]
fn a_vmm_without_its_state_file_is_stopped_and_the_error_reported() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.resuming();
    agent.start_loading(vm, id, false);
    agent.guest(vm).restore = Some(RestoreTransfer::Failed("cannot read".to_owned()));
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff]);
    agent.guest(vm).phase = Phase::Exited(GuestExit { reason: ExitReason::PoweredOff, detail: String::new() });
    let ended = GuestExit { reason: ExitReason::StartFailed, detail: "cannot read".to_owned() };
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report: GuestReport::Exited(ended) }]);
}

#[test]
fn files_that_the_log_does_not_know_are_discarded_once_it_was_read() {
    let mut agent = Agent::new();
    let (vm, _, id) = agent.resuming();
    agent.start_loading(vm, id, true);
    agent.suspended.insert((vm, MigrationId(2)));
    let old = Action::DeleteStateFile { vm, suspension: MigrationId(2) };
    assert!(agent.plan().contains(&old), "the file of an earlier suspension");
    agent.grant = None;
    assert!(!agent.plan().contains(&old), "not before hostd has caught up with a grant");
    // The file of a suspension that this host has not applied yet.
    agent.receive_grant();
    agent.suspended = BTreeSet::from([(vm, MigrationId(agent.fold.head.seq.0 + 5))]);
    assert!(!agent.plan().iter().any(|action| matches!(action, Action::DeleteStateFile { .. })));
}
