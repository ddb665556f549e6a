use statemachine::command::{Actor, Command};
use statemachine::state::ExitReason;

use super::*;
use crate::test_site::{Site, boot, spec};

#[path = "device_tests.rs"]
mod device_tests;
#[path = "file_tests.rs"]
mod file_tests;
#[path = "media_tests.rs"]
mod media_tests;
#[path = "migration_tests.rs"]
mod migration_tests;
#[path = "property_tests.rs"]
mod property;
#[path = "release_class_tests.rs"]
mod release_class_tests;
#[path = "shutdown_tests.rs"]
mod shutdown_tests;
#[path = "pause_tests.rs"]
mod standstill;
#[path = "suspension_tests.rs"]
mod suspension_tests;

/// The agent's view on the second host of a site. Commands originate on the first host.
struct Agent {
    site: Site,
    /// The state that this host has applied. It may lag behind the site.
    fold: Fold,
    grant: Option<ConfirmedGrant>,
    guests: BTreeMap<VmId, Guest>,
    marked: BTreeSet<(VmId, Epoch)>,
    suspended: BTreeSet<(VmId, MigrationId)>,
    going_down: BTreeSet<VmId>,
    is_watched: bool,
    now: Boottime,
}

impl Agent {
    fn new() -> Agent {
        let site = Site::with_hosts(2);
        let fold = site.current_fold();
        let (guests, marked, suspended) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let going_down = BTreeSet::new();
        let now = Boottime::from_ms(1_000);
        Agent { site, fold, grant: None, guests, marked, suspended, going_down, is_watched: true, now }
    }

    fn host(&self) -> HostId {
        self.site.hosts[1]
    }

    fn plan(&self) -> Vec<Action> {
        plan(&PlanInput {
            host: self.host(),
            boot: boot(2),
            fold: &self.fold,
            grant: self.grant.as_ref(),
            guests: &self.guests,
            used_epochs: &self.marked,
            state_files: &self.suspended,
            vms_to_shut_down: &self.going_down,
            is_watchdog_ready: self.is_watched,
            now: self.now,
            stop_timers: StopTimers::default(),
        })
    }

    fn catch_up(&mut self) {
        self.fold = self.site.current_fold();
    }

    /// Receives the grant that the leader would issue from the site's state, for a heartbeat sent now.
    fn receive_grant(&mut self) {
        let fold = self.site.current_fold();
        self.grant = Some(ConfirmedGrant {
            deadline: self.now.plus_ms(12_000),
            applied: fold.head.seq,
            epochs: fold.state.permits_on(self.host()).map(|(_, _, permit)| permit.epoch).collect(),
            session: 1,
        });
    }

    fn vm_started_here(&mut self, release: ReleaseClass) -> (VmId, Epoch) {
        let vm = self.site.define("web", spec(release));
        (vm, self.site.start(vm, self.host()))
    }

    /// A guest that the agent knows to be running.
    fn running(&mut self, release: ReleaseClass) -> (VmId, Epoch) {
        let (vm, epoch) = self.vm_started_here(release);
        let mut guest = Guest::launching(epoch, release);
        guest.phase = Phase::Alive { status: GuestStatus::Up, quiesced: false };
        self.guests.insert(vm, guest);
        self.marked.insert((vm, epoch));
        self.catch_up();
        (vm, epoch)
    }

    fn orders(&self) -> Vec<VmmCommand> {
        let command = |action| match action {
            Action::SendCommand { command, .. } => Some(command),
            _ => None,
        };
        self.plan().into_iter().filter_map(command).collect()
    }

    fn execute_orders(&mut self) -> Vec<VmmCommand> {
        let mut done = Vec::new();
        for action in self.plan() {
            if let Action::SendCommand { vm, command, desired_at, .. } = action {
                self.guests.get_mut(&vm).unwrap().record_command(command, desired_at, self.now);
                done.push(command);
            }
        }
        done
    }

    fn starts(&self) -> Vec<Epoch> {
        let start = |action| match action {
            Action::Start { permit, .. } => Some(permit.epoch),
            _ => None,
        };
        self.plan().into_iter().filter_map(start).collect()
    }
}

#[test]
fn a_permit_alone_starts_nothing_a_grant_that_names_it_does() {
    let mut agent = Agent::new();
    agent.receive_grant();
    let (_, epoch) = agent.vm_started_here(ReleaseClass::Operator);
    agent.catch_up();
    assert_eq!(agent.starts(), [], "the grant is older than the permit");
    agent.receive_grant();
    assert_eq!(agent.starts(), [epoch]);
    agent.now = agent.grant.as_ref().unwrap().deadline;
    assert_eq!(agent.starts(), [], "the grant has expired");
}

#[test]
fn a_host_that_lags_behind_its_grant_starts_nothing() {
    // The permit that it still sees was released and its VM runs elsewhere.
    let mut agent = Agent::new();
    let (vm, epoch) = agent.vm_started_here(ReleaseClass::Operator);
    agent.catch_up();
    agent.site.report_exit(vm, epoch, agent.host());
    agent.site.start(vm, agent.site.hosts[0]);
    agent.receive_grant();
    assert_eq!(agent.plan(), []);
    agent.grant.as_mut().unwrap().epochs.insert(epoch);
    assert_eq!(agent.plan(), [], "not even if a grant named it: local state is behind the grant");
}

#[test]
fn a_marked_epoch_is_inspected_and_never_started() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.vm_started_here(ReleaseClass::Operator);
    agent.marked.insert((vm, epoch));
    agent.catch_up();
    assert_eq!(agent.plan(), [], "this may be the state of an old snapshot");
    agent.receive_grant();
    let [Action::Inspect { vm: inspected, permit }] = agent.plan()[..] else { panic!("{:?}", agent.plan()) };
    assert_eq!((inspected, permit.epoch), (vm, epoch));
}

#[test]
fn a_host_that_lost_its_watchdog_starts_nothing_before_the_log_knows() {
    let mut agent = Agent::new();
    agent.vm_started_here(ReleaseClass::Lease);
    agent.catch_up();
    agent.receive_grant();
    agent.is_watched = false;
    assert_eq!(agent.plan(), []);
    agent.is_watched = true;
    assert!(matches!(agent.plan()[..], [Action::Start { .. }]));
}

#[test]
fn a_permit_of_an_earlier_incarnation_is_left_alone() {
    let mut agent = Agent::new();
    agent.vm_started_here(ReleaseClass::Operator);
    agent.catch_up();
    agent.receive_grant();
    let view = PlanInput {
        host: agent.host(),
        boot: boot(3),
        fold: &agent.fold,
        grant: agent.grant.as_ref(),
        guests: &agent.guests,
        used_epochs: &agent.marked,
        state_files: &agent.suspended,
        vms_to_shut_down: &BTreeSet::new(),
        is_watchdog_ready: true,
        now: agent.now,
        stop_timers: StopTimers::default(),
    };
    assert_eq!(plan(&view), []);
}

#[test]
fn a_vm_that_is_stopped_before_it_was_started_is_renounced() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.vm_started_here(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    agent.catch_up();
    agent.receive_grant();
    let [Action::ReleaseUnusedPermit { permit, .. }] = agent.plan()[..] else { panic!("{:?}", agent.plan()) };
    assert_eq!(permit.epoch, epoch);
}

#[test]
fn only_lease_guests_are_confirmed_and_only_with_a_later_deadline() {
    let mut agent = Agent::new();
    agent.running(ReleaseClass::Operator);
    agent.receive_grant();
    assert_eq!(agent.orders(), []);

    let mut agent = Agent::new();
    agent.running(ReleaseClass::Lease);
    agent.receive_grant();
    let deadline = agent.grant.as_ref().unwrap().deadline;
    assert_eq!(agent.execute_orders(), [VmmCommand::RenewLease { deadline }]);
    assert_eq!(agent.orders(), []);
    agent.now = agent.now.plus_ms(1_000);
    agent.receive_grant();
    assert_eq!(agent.execute_orders(), [VmmCommand::RenewLease { deadline: deadline.plus_ms(1_000) }]);
}

#[test]
fn a_paused_guest_whose_epoch_was_released_is_ended_not_confirmed() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Lease);
    agent.guests.get_mut(&vm).unwrap().phase = Phase::Alive { status: GuestStatus::PausedLease, quiesced: true };
    agent.site.report_exit(vm, epoch, agent.host());
    agent.receive_grant();
    assert_eq!(agent.orders(), [], "this host has not applied the release yet");
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff]);
    agent.now = agent.now.plus_ms(15_000);
    assert_eq!(agent.orders(), [VmmCommand::Kill]);
}

#[test]
fn a_guest_is_not_judged_by_a_state_from_before_its_permit() {
    // hostd restarted from a snapshot that is older than the permit.
    let mut agent = Agent::new();
    let before = agent.site.current_fold();
    agent.running(ReleaseClass::Operator);
    agent.fold = before;
    assert_eq!(agent.plan(), []);
}

#[test]
fn a_gone_guest_is_reported_until_the_log_knows_and_then_forgotten() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    let ended = GuestExit { reason: ExitReason::GuestPoweredOff, detail: String::new() };
    agent.guests.get_mut(&vm).unwrap().phase = Phase::Exited(ended.clone());
    agent.receive_grant();
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report: GuestReport::Exited(ended) }]);
    agent.site.report_exit(vm, epoch, agent.host());
    agent.catch_up();
    assert_eq!(agent.plan(), [Action::CleanUp { vm, epoch }]);
    let next = agent.site.start(vm, agent.host());
    agent.catch_up();
    agent.receive_grant();
    assert_eq!(agent.plan(), [Action::CleanUp { vm, epoch }], "the old process goes first");
    agent.guests.clear();
    assert_eq!(agent.starts(), [next]);
}

#[test]
fn a_power_off_does_not_wait_for_a_shutdown_in_progress() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerButton]);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::PowerOff });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff]);
}

#[test]
fn a_reset_is_done_once() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    let id = agent.site.run_as_root(Command::VmReset { vm }).seq;
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::Reset { id }]);
    assert_eq!(agent.orders(), []);
    // A later epoch does not inherit the reset.
    agent.site.report_exit(vm, epoch, agent.host());
    let next = agent.site.start(vm, agent.host());
    agent.guests.insert(vm, Guest::launching(next, ReleaseClass::Operator));
    agent.catch_up();
    assert_eq!(agent.orders(), []);
}

#[test]
fn a_changed_status_is_reported_but_an_adopted_guest_is_not_reported_as_starting() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report: GuestReport::Status(GuestStatus::Up) }]);
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let command = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::Up };
    agent.site.expect_accepted(Actor::Host(agent.host()), command);
    agent.catch_up();
    assert_eq!(agent.plan(), []);
    agent.guests.insert(vm, Guest::launching(epoch, ReleaseClass::Operator));
    assert_eq!(agent.plan(), [], "hostd restarted and has not reached the VMM yet");
}

#[test]
fn guest_facts_are_reported_until_logged() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let command = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::Up };
    agent.site.expect_accepted(Actor::Host(agent.host()), command);
    let facts = Arc::new(GuestFacts { hostname: Some("web".to_owned()), ..GuestFacts::default() });
    if let Some(guest) = agent.guests.get_mut(&vm) {
        guest.facts = Some(facts.clone());
    }
    agent.catch_up();
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report: GuestReport::Facts(facts.clone()) }]);
    let report = statemachine::command::ReportId { counter: 1_001, ..report };
    agent.site.expect_accepted(Actor::Host(agent.host()), Command::ReportVmGuest { report, vm, epoch, facts });
    agent.catch_up();
    assert_eq!(agent.plan(), []);
}

#[test]
fn a_guest_that_goes_down_with_its_host_gets_its_power_button_first() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    assert_eq!(agent.orders(), []);
    agent.going_down.insert(vm);
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerButton]);
    agent.now = agent.now.plus_ms(StopTimers::default().power_off_after_ms);
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerOff], "the guest ignored the power button");
}

#[test]
fn a_permit_that_comes_too_late_starts_nothing_on_a_host_that_shuts_down() {
    let mut agent = Agent::new();
    let (vm, _) = agent.vm_started_here(ReleaseClass::Operator);
    agent.catch_up();
    agent.receive_grant();
    agent.going_down.insert(vm);
    assert!(matches!(agent.plan()[..], [Action::ReleaseUnusedPermit { .. }]), "{:?}", agent.plan());
}

#[test]
fn a_guest_that_survived_fencing_is_killed_immediately() {
    let mut agent = Agent::new();
    agent.running(ReleaseClass::Operator);
    agent.site.run_as_leader(Command::HostLost { host: agent.host() });
    agent.site.run_as_root(Command::HostConfirmOff { host: agent.host() });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::Kill]);
}
