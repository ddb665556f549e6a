//! Tests of migration planning on the target and source hosts.

use statemachine::state::MigrationProgress;

use super::*;

impl Agent {
    fn other_host(&self) -> HostId {
        self.site.hosts[0]
    }

    /// A guest that is migrating from the first host to this one.
    pub(super) fn incoming(&mut self) -> (VmId, MigrationId) {
        let vm = self.site.define("web", spec(ReleaseClass::Lease));
        self.site.start(vm, self.other_host());
        self.site.report_status(vm, self.other_host(), GuestStatus::Up);
        let id = self.site.run_as_root(Command::VmMigrate { vm, host: Some(self.host()) }).seq.into();
        (vm, id)
    }

    /// A guest that is migrating away from this host.
    fn leaving(&mut self) -> (VmId, Epoch, MigrationId) {
        let (vm, epoch) = self.running(ReleaseClass::Operator);
        self.site.report_status(vm, self.host(), GuestStatus::Up);
        let id = self.site.run_as_root(Command::VmMigrate { vm, host: Some(self.other_host()) }).seq.into();
        (vm, epoch, id)
    }

    pub(super) fn start_receiving(&mut self, vm: VmId, id: MigrationId, loaded: bool) {
        let mut guest = Guest::new_incoming(id, ReleaseClass::Lease);
        guest.phase = Phase::Incoming { loaded };
        self.guests.insert(vm, guest);
    }

    pub(super) fn commit(&self, vm: VmId, migration: MigrationId, host: HostId) -> Epoch {
        let report = self.site.report_id(host, self.site.boot_of(host));
        let loaded = Command::ReportMigrationLoaded { report, vm, migration };
        self.site.expect_accepted(Actor::Host(host), loaded).seq.into()
    }
}

#[test]
fn a_guest_is_received_once_its_migration_is_applied() {
    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    agent.receive_grant();
    assert_eq!(agent.plan(), [], "this host has not applied the migration");
    agent.catch_up();
    assert_eq!(agent.plan(), [Action::ReceiveMigration { vm, migration: id }]);
    agent.start_receiving(vm, id, false);
    assert_eq!(agent.plan(), []);
}

#[test]
fn a_loaded_guest_is_reported_and_runs_only_after_the_commit_and_a_grant() {
    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    agent.start_receiving(vm, id, true);
    agent.catch_up();
    agent.receive_grant();
    let expected = Action::Report { vm, epoch: Epoch(id.0), report: GuestReport::MigrationLoaded(id) };
    assert_eq!(agent.plan(), std::slice::from_ref(&expected), "nothing runs");
    let epoch = agent.commit(vm, id, agent.host());
    agent.receive_grant();
    assert_eq!(agent.plan(), [expected], "this host has not applied the commit, and a grant alone is not enough");
    agent.grant = None;
    agent.catch_up();
    assert_eq!(agent.plan(), [], "R4: no grant names it");
    agent.receive_grant();
    let deadline = agent.grant.as_ref().unwrap().deadline;
    assert_eq!(agent.execute_orders(), [VmmCommand::Run { epoch, deadline }]);
    assert_eq!(agent.orders(), [], "waits for the VMM's status");
}

#[test]
fn the_target_drops_the_guest_of_a_canceled_migration() {
    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    agent.start_receiving(vm, id, true);
    agent.site.run_as_root(Command::VmCancelMigration { vm });
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff]);
    // A later migration does not reuse this VMM.
    agent.site.run_as_root(Command::VmMigrate { vm, host: Some(agent.host()) });
    agent.catch_up();
    assert_eq!(agent.orders(), []);
    agent.now = agent.now.plus_ms(15_000);
    assert_eq!(agent.orders(), [VmmCommand::Kill]);
}

#[test]
fn a_target_vmm_exit_fails_the_migration_before_the_commit_and_boots_from_disk_after_it() {
    let ended =
        || Phase::Exited(GuestExit { reason: ExitReason::StartFailed, detail: "the stream is damaged".to_owned() });
    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    agent.start_receiving(vm, id, false);
    agent.guests.get_mut(&vm).unwrap().phase = ended();
    agent.catch_up();
    let error = "the stream is damaged".to_owned();
    let report = GuestReport::MigrationFailed(id, error);
    assert_eq!(agent.plan(), [Action::Report { vm, epoch: Epoch(id.0), report }]);

    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    let epoch = agent.commit(vm, id, agent.host());
    agent.start_receiving(vm, id, true);
    agent.guests.get_mut(&vm).unwrap().phase = ended();
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.plan(), [Action::CleanUp { vm, epoch: Epoch(id.0) }]);
    agent.guests.clear();
    assert_eq!(agent.starts(), [epoch]);
}

#[test]
fn a_guest_is_sent_once_and_progress_and_failure_are_reported() {
    let mut agent = Agent::new();
    let (vm, epoch, id) = agent.leaving();
    agent.catch_up();
    let to = agent.other_host();
    assert_eq!(agent.plan(), [Action::SendMigration { vm, epoch, migration: id, to }]);
    let outgoing = |agent: &mut Agent, progress, failure| {
        agent.guests.get_mut(&vm).unwrap().outgoing =
            Some(OutgoingTransfer { migration: id, progress, saved_bytes: None, failure });
    };
    outgoing(&mut agent, None, None);
    assert_eq!(agent.plan(), []);
    let progress = MigrationProgress { round: 2, ..MigrationProgress::default() };
    outgoing(&mut agent, Some(progress), None);
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report: GuestReport::MigrationProgress(id, progress) }]);
    outgoing(&mut agent, Some(progress), Some("no route".to_owned()));
    assert_eq!(
        agent.plan(),
        [Action::Report { vm, epoch, report: GuestReport::MigrationFailed(id, "no route".to_owned()) }]
    );
}

#[test]
fn a_paused_source_resumes_only_when_the_abort_is_applied() {
    let mut agent = Agent::new();
    let (vm, _, id) = agent.leaving();
    let before = agent.fold.clone();
    let pause = |agent: &mut Agent| {
        let guest = agent.guests.get_mut(&vm).unwrap();
        guest.outgoing = Some(OutgoingTransfer { migration: id, progress: None, saved_bytes: None, failure: None });
        guest.paused_for_migration = Some(id);
    };
    pause(&mut agent);
    agent.receive_grant();
    agent.fold = before;
    assert_eq!(agent.orders(), [], "a state from before the migration shows neither it nor its abort");
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.orders(), [], "the target may have loaded the guest by now");
    agent.site.run_as_root(Command::VmCancelMigration { vm });
    agent.catch_up();
    agent.grant = None;
    assert_eq!(agent.orders(), [], "R4: no grant names it");
    agent.receive_grant();
    assert_eq!(agent.execute_orders(), [VmmCommand::ResumeAfterAbort { migration: id }]);
    assert_eq!(agent.orders(), []);
}

#[test]
fn the_source_is_powered_off_after_the_commit() {
    let mut agent = Agent::new();
    let (vm, _, id) = agent.leaving();
    agent.guests.get_mut(&vm).unwrap().paused_for_migration = Some(id);
    agent.commit(vm, id, agent.other_host());
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff]);
}
