//! Property tests of R1 and R4 on one host, over random VM lifecycles.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum ModelAction {
    StartHere,
    StartThere,
    Stop(bool),
    CatchUp,
    /// A grant is issued and arrives immediately.
    Grant,
    /// A grant is issued now and arrives at the next `Arrive`.
    GrantLater,
    Arrive,
    Pass(u64),
    /// The agent executes its plan.
    Act,
    /// This host's guest exits by itself, or fails to start.
    End,
    /// hostd restarts: it finds processes and marks, but has no grant and no in-memory state.
    Restart,
    Reboot,
}

fn step() -> impl Strategy<Value = ModelAction> {
    prop_oneof![
        3 => Just(ModelAction::StartHere),
        2 => Just(ModelAction::StartThere),
        2 => any::<bool>().prop_map(ModelAction::Stop),
        5 => Just(ModelAction::CatchUp),
        5 => Just(ModelAction::Grant),
        2 => Just(ModelAction::GrantLater),
        2 => Just(ModelAction::Arrive),
        2 => (0..8_000u64).prop_map(ModelAction::Pass),
        8 => Just(ModelAction::Act),
        2 => Just(ModelAction::End),
        2 => Just(ModelAction::Restart),
        1 => Just(ModelAction::Reboot),
    ]
}

/// One VM, two hosts, a log that this host may lag behind, and reports that may be lost.
struct World {
    agent: Agent,
    vm: VmId,
    incarnation: u128,
    /// The epochs that really have a process on this host, whatever hostd remembers.
    processes: BTreeSet<Epoch>,
    ever_started: BTreeSet<Epoch>,
    exit_reported: BTreeSet<Epoch>,
    in_flight: Option<ConfirmedGrant>,
}

impl World {
    fn new(release: ReleaseClass) -> World {
        let agent = Agent::new();
        let vm = agent.site.define("web", spec(release));
        World {
            agent,
            vm,
            incarnation: 2,
            processes: BTreeSet::new(),
            ever_started: BTreeSet::new(),
            exit_reported: BTreeSet::new(),
            in_flight: None,
        }
    }

    fn act(&mut self) -> Result<(), TestCaseError> {
        let agent = &self.agent;
        let view = PlanInput {
            host: agent.host(),
            boot: boot(self.incarnation),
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
        for action in plan(&view) {
            self.execute(action)?;
        }
        Ok(())
    }

    fn execute(&mut self, action: Action) -> Result<(), TestCaseError> {
        let (host, now) = (self.agent.host(), self.agent.now);
        match action {
            Action::Start { vm, permit, deadline } => {
                let grant = self.agent.grant.as_ref().expect("no start without a grant");
                prop_assert!(now < grant.deadline && deadline == grant.deadline);
                prop_assert!(grant.epochs.contains(&permit.epoch), "the grant names the epoch");
                prop_assert!(self.agent.fold.head.seq >= grant.applied, "the state is no older than the grant");
                prop_assert_eq!(permit.boot, boot(self.incarnation));
                prop_assert!(!self.exit_reported.contains(&permit.epoch), "started after its exit was reported");
                prop_assert!(self.ever_started.insert(permit.epoch), "an epoch is started once");
                prop_assert!(self.processes.is_empty(), "R1: one process per VM on a host");
                self.processes.insert(permit.epoch);
                self.agent.marked.insert((vm, permit.epoch));
                let mut guest = Guest::launching(permit.epoch, permit.release);
                guest.phase = Phase::Alive { status: GuestStatus::Up, quiesced: false };
                // As after a lease expiry. The files stay requested for the guest's lifetime.
                guest.observe_file_requests(BTreeSet::from(["root".to_owned()]));
                self.agent.guests.insert(vm, guest);
            }
            Action::PassDiskFiles { vm, epoch, disk } => {
                let grant = self.agent.grant.as_ref().expect("no files without a grant");
                prop_assert!(grant.epochs.contains(&epoch) && now < grant.deadline, "the grant names the epoch (S2)");
                prop_assert!(self.agent.fold.head.seq >= grant.applied, "the state is no older than the grant");
                let guest = self.agent.guests.get_mut(&vm).expect("files go to guests");
                guest.begin_file_handover(&disk, now);
                guest.file_handovers.remove(&disk);
            }
            Action::Inspect { vm, permit } => {
                prop_assert!(!self.processes.contains(&permit.epoch), "a live process is always known after a restart");
                self.agent.guests.insert(vm, gone(permit, ExitReason::Lost));
            }
            Action::ReleaseUnusedPermit { vm, permit } => {
                prop_assert!(self.processes.is_empty());
                self.agent.marked.insert((vm, permit.epoch));
                self.agent.guests.insert(vm, gone(permit, ExitReason::PoweredOff));
            }
            Action::SendCommand { vm, epoch, command: order, desired_at } => {
                if let VmmCommand::RenewLease { deadline } = order {
                    let grant = self.agent.grant.as_ref().expect("no confirmation without a grant");
                    prop_assert!(grant.epochs.contains(&epoch) && deadline == grant.deadline && now < deadline);
                    prop_assert!(self.agent.fold.head.seq >= grant.applied);
                }
                let guest = self.agent.guests.get_mut(&vm).expect("orders go to guests");
                guest.record_command(order, desired_at, now);
                if matches!(order, VmmCommand::PowerOff | VmmCommand::Kill) {
                    self.processes.remove(&epoch);
                    guest.phase = Phase::Exited(GuestExit { reason: ExitReason::PoweredOff, detail: String::new() });
                }
            }
            Action::Report { vm, epoch, report: GuestReport::Exited(ended) } => {
                prop_assert!(!self.processes.contains(&epoch), "an exit is reported when nothing is left");
                prop_assert!(self.agent.marked.contains(&(vm, epoch)), "the epoch is used up first");
                self.exit_reported.insert(epoch);
                let report = statemachine::command::ReportId {
                    host,
                    boot: boot(self.incarnation),
                    counter: 1_000 + self.agent.site.current_fold().head.seq.0,
                };
                let command =
                    Command::ReportVmExited { report, vm, epoch, reason: ended.reason, detail: String::new() };
                // The report may be rejected as stale, if the log has moved on.
                let _ = self.agent.site.try_command(Actor::Host(host), command);
            }
            Action::CleanUp { vm, epoch } => {
                prop_assert!(!self.processes.contains(&epoch));
                self.agent.guests.remove(&vm);
            }
            Action::CancelShutdown { vm } => self.agent.guests.get_mut(&vm).expect("a guest").cancel_shutdown(),
            Action::Report { .. } => {}
            // This test has no migrations or device changes.
            Action::ReceiveMigration { .. }
            | Action::SendMigration { .. }
            | Action::Plug { .. }
            | Action::Unplug { .. }
            | Action::Resize { .. }
            | Action::SetLink { .. }
            | Action::SetMedium { .. } => {
                unreachable!("this test never requests that")
            }
            // This test has no suspends either.
            Action::Suspend { .. }
            | Action::Resume { .. }
            | Action::LoadStateFile { .. }
            | Action::DeleteStateFile { .. } => {
                unreachable!("this test never requests that")
            }
        }
        Ok(())
    }

    fn restart(&mut self) {
        self.agent.grant = None;
        self.in_flight = None;
        self.agent.guests.clear();
        let release = ReleaseClass::Lease;
        for epoch in &self.processes {
            self.agent.guests.insert(self.vm, Guest::launching(*epoch, release));
        }
    }

    fn step(&mut self, step: ModelAction) -> Result<(), TestCaseError> {
        let there = self.agent.site.hosts[0];
        match step {
            ModelAction::StartHere => self.start(self.agent.host()),
            ModelAction::StartThere => self.start(there),
            ModelAction::Stop(off) => {
                let mode = if off { StopMode::PowerOff } else { StopMode::Shutdown };
                let vm = self.vm;
                let _ = self.agent.site.try_command(Actor::Root(there), Command::VmStop { vm, mode });
                let permit = self.agent.site.current_fold().state.vms.get(&vm).and_then(|vm| vm.permit);
                if let Some(permit) = permit.filter(|permit| permit.host == there) {
                    self.agent.site.report_exit(vm, permit.epoch, there);
                }
            }
            ModelAction::CatchUp => self.agent.catch_up(),
            ModelAction::Grant => self.grant(),
            ModelAction::GrantLater => {
                let kept = self.agent.grant.take();
                self.grant();
                self.in_flight = std::mem::replace(&mut self.agent.grant, kept);
            }
            ModelAction::Arrive => {
                if let Some(late) = self.in_flight.take().filter(|grant| self.agent.now < grant.deadline) {
                    self.agent.grant = Some(late);
                }
            }
            ModelAction::Pass(ms) => self.agent.now = self.agent.now.plus_ms(ms),
            ModelAction::Act => return self.act(),
            ModelAction::End => {
                if let Some(epoch) = self.processes.pop_first() {
                    let ended = GuestExit { reason: ExitReason::GuestFault, detail: String::new() };
                    let guest = self.agent.guests.get_mut(&self.vm).expect("every process is known");
                    prop_assert_eq!(guest.epoch, epoch);
                    guest.phase = Phase::Exited(ended);
                }
            }
            ModelAction::Restart => self.restart(),
            ModelAction::Reboot => {
                self.incarnation += 1;
                self.processes.clear();
                self.restart();
                self.agent.guests.clear();
                self.agent.site.report_boot(self.agent.host(), boot(self.incarnation));
            }
        }
        // R1, as far as this host can violate it: every process here has the permit in the log.
        prop_assert!(self.processes.len() <= 1);
        let site = self.agent.site.current_fold();
        let permit = site.state.vms.get(&self.vm).and_then(|vm| vm.permit);
        for epoch in &self.processes {
            prop_assert!(permit.is_some_and(|permit| permit.epoch == *epoch), "epoch {epoch} runs under {permit:?}");
        }
        Ok(())
    }

    fn grant(&mut self) {
        self.agent.receive_grant();
        let fold = self.agent.site.current_fold();
        let permits = fold.state.permits_on(self.agent.host());
        let mine = permits.filter(|(_, _, permit)| permit.boot == boot(self.incarnation));
        self.agent.grant.as_mut().unwrap().epochs = mine.map(|(_, _, permit)| permit.epoch).collect();
    }

    fn start(&mut self, host: HostId) {
        let start = Command::VmStart { vm: self.vm, host: Some(host) };
        let _ = self.agent.site.try_command(Actor::Root(self.agent.site.hosts[0]), start);
    }
}

fn gone(permit: Permit, reason: ExitReason) -> Guest {
    let mut guest = Guest::launching(permit.epoch, permit.release);
    guest.phase = Phase::Exited(GuestExit { reason, detail: String::new() });
    guest
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    /// R1, R4 on one host: through lag, late grants, restarts and reboots, whatever runs is what the log permits, each
    /// epoch is started once, and never after its exit was reported.
    #[test]
    fn guests_equal_permits_that_the_host_may_act_on(steps in proptest::collection::vec(step(), 1..150)) {
        let mut world = World::new(ReleaseClass::Lease);
        for step in steps {
            world.step(step)?;
        }
    }
}
