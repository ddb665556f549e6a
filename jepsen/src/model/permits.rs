//! Model of permits, leases and fencing (docs/design/permits.md): one guest, two hosts, two leaders and a fence device.
//!
//! The guest runs on [`SOURCE_HOST`], where any fault can occur; [`OTHER_HOST`] can only become unreachable. Lease
//! evidence waits for three ticks: two for the lease, and one for disk I/O to drain or the watchdog to fire. All other
//! actions happen in any order between two ticks, or never.

use stateright::{Model, Property};

use super::Rule;

const MAX_LOSSES: u8 = 2;
const MAX_EPOCH: u8 = 3;

const SOURCE_HOST: usize = 0;
const OTHER_HOST: usize = 1;
const LEASE_TICKS: u8 = 2;
/// Ticks from lease expiry until the guest can no longer write.
const QUIESCE_TICKS: u8 = 1;

/// The fault assumptions of a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct FaultModel {
    /// A host's clocks stop while it is halted, because it is itself a VM.
    pub clock_can_stop: bool,
    /// The fence device falsely reports that a host is off.
    pub fence_reports_false_success: bool,
    /// The guest is not highly available, so only a report from its host ends its permit.
    pub guest_has_no_lease: bool,
    /// The first leader's disk hangs, but it still sends heartbeats.
    pub leader_hangs: bool,
    /// Both hosts may be unreachable at once.
    pub allows_mass_loss: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Permits {
    pub faults: FaultModel,
    /// The rule to omit.
    pub omitted_rule: Option<Rule>,
}

/// The right to run the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Permit {
    epoch: u8,
    host: usize,
}

const FIRST_PERMIT: Permit = Permit { epoch: 1, host: SOURCE_HOST };

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Guest {
    Absent,
    Running {
        epoch: u8,
    },
    /// The vCPUs are paused, but writes are still in flight.
    Stopping {
        epoch: u8,
    },
    Quiesced {
        epoch: u8,
    },
}

impl Guest {
    fn epoch(self) -> Option<u8> {
        match self {
            Guest::Absent => None,
            Guest::Running { epoch } | Guest::Stopping { epoch } | Guest::Quiesced { epoch } => Some(epoch),
        }
    }
}

/// A grant in flight to its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Grant {
    /// Ticks since the heartbeat was sent.
    age_ticks: u8,
    epoch: Option<u8>,
}

/// The faulty host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct SourceHost {
    has_rebooted: bool,
    /// Nothing on it executes.
    is_halted: bool,
    grant: Option<Grant>,
    /// Remaining ticks of the lease, and the epoch that it names.
    lease_ticks: u8,
    granted_epoch: Option<u8>,
    /// hostd restarted from an old snapshot, in which the first permit is current.
    has_stale_log: bool,
    /// A second process runs the same guest.
    has_second_vmm: bool,
    /// The newest epoch that was started here, as recorded on disk.
    last_started_epoch: u8,
}

/// Fencing evidence about an unreachable host, in flight to the decider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Evidence {
    loss_number: u8,
    is_power_fence: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PermitsState {
    permit: Option<Permit>,
    /// The newest epoch that was issued.
    epoch: u8,
    /// How often the log has declared `SOURCE_HOST` lost, and which hosts are lost now.
    loss_count: u8,
    is_lost: [bool; 2],
    /// The log has recorded the reboot of `SOURCE_HOST`.
    is_reboot_logged: bool,
    /// Ticks since the current leader's last grant to `SOURCE_HOST`, or since its election.
    ticks_since_grant: u8,
    was_elected: bool,
    source: SourceHost,
    guests: [Guest; 2],
    evidence: Option<Evidence>,
    /// A permit was released by lease expiry while all hosts were unreachable.
    released_on_mass_loss: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Time passes.
    Tick,
    /// A majority follows the second leader.
    Elect,
    /// The leader responds to a heartbeat of `SOURCE_HOST`.
    Grant,
    /// The deposed leader responds, based on its stale log.
    GrantByDeposedLeader,
    ReceiveGrant,
    /// hostd starts again, with the state of its last snapshot.
    RestoreStaleLog,
    CatchUp,
    Start(usize),
    Quiesce,
    /// The permit has moved, so the process exits.
    KillGuest(usize),
    /// The guest powers itself off, and its host reports that.
    PowerOff(usize),
    Halt,
    Resume,
    Reboot,
    ReportReboot,
    MarkLost(usize),
    Recover(usize),
    LeaseFence,
    /// The fence device powers the host off, or falsely reports that it did.
    PowerFence,
    DecideFence,
    Place(usize),
}

impl Permits {
    fn is_rule_enabled(&self, rule: Rule) -> bool {
        self.omitted_rule != Some(rule)
    }

    /// The permit that a host sees.
    fn permit_seen_by(state: &PermitsState, host: usize) -> Option<Permit> {
        let visible_permit =
            if host == SOURCE_HOST && state.source.has_stale_log { Some(FIRST_PERMIT) } else { state.permit };
        visible_permit.filter(|permit| permit.host == host)
    }

    fn startable_epoch(&self, state: &PermitsState, host: usize) -> Option<u8> {
        let epoch = Self::permit_seen_by(state, host)?.epoch;
        let guest = state.guests[host];
        if host == OTHER_HOST {
            return (guest == Guest::Absent).then_some(epoch);
        }
        let source = &state.source;
        let starts_second_vmm = guest == (Guest::Running { epoch }) && !self.is_rule_enabled(Rule::OneProcess);
        let is_granted =
            source.granted_epoch == Some(epoch) && !source.has_stale_log && source.last_started_epoch < epoch;
        let is_allowed =
            starts_second_vmm || guest == Guest::Absent && (is_granted || !self.is_rule_enabled(Rule::StartAsGranted));
        // A rebooted host knows that permits from its previous boot are void.
        let is_current_boot = source.has_rebooted == state.is_reboot_logged;
        (is_allowed && is_current_boot && !source.is_halted && source.lease_ticks > 0).then_some(epoch)
    }

    fn tick(&self, state: &mut PermitsState) {
        state.ticks_since_grant = (state.ticks_since_grant + 1).min(LEASE_TICKS + QUIESCE_TICKS);
        let source = &mut state.source;
        source.grant = source
            .grant
            .map(|grant| Grant { age_ticks: grant.age_ticks + 1, ..grant })
            .filter(|grant| grant.age_ticks <= LEASE_TICKS);
        if source.is_halted && self.faults.clock_can_stop {
            return;
        }
        source.lease_ticks = source.lease_ticks.saturating_sub(1);
        let stops_on_expiry = !self.faults.guest_has_no_lease || !self.is_rule_enabled(Rule::OnlyLeaseGuestsPause);
        match state.guests[SOURCE_HOST] {
            Guest::Running { epoch } if source.lease_ticks == 0 && stops_on_expiry => {
                state.guests[SOURCE_HOST] = Guest::Stopping { epoch }
            }
            // The watchdog fires.
            Guest::Stopping { .. } => reboot(state),
            _ => {}
        }
    }

    fn decide(&self, state: &mut PermitsState, evidence: Evidence) -> Option<()> {
        let rule = if evidence.is_power_fence { Rule::PowerNamesLoss } else { Rule::LeaseNamesLoss };
        let is_evidence_current =
            state.is_lost[SOURCE_HOST] && state.loss_count == evidence.loss_number || !self.is_rule_enabled(rule);
        let is_mass_loss = !evidence.is_power_fence && state.is_lost == [true; 2];
        let waits = is_mass_loss && self.is_rule_enabled(Rule::NoLeaseFenceOnMassLoss);
        state.permit.filter(|permit| {
            permit.host == SOURCE_HOST && !self.faults.guest_has_no_lease && is_evidence_current && !waits
        })?;
        state.permit = None;
        state.released_on_mass_loss |= is_mass_loss;
        Some(())
    }
}

fn reboot(state: &mut PermitsState) {
    // The epoch marker survives on disk.
    let last_started_epoch = state.source.last_started_epoch;
    state.source = SourceHost { has_rebooted: true, last_started_epoch, ..SourceHost::new() };
    state.guests[SOURCE_HOST] = Guest::Absent;
}

impl SourceHost {
    fn new() -> SourceHost {
        SourceHost {
            has_rebooted: false,
            is_halted: false,
            grant: None,
            lease_ticks: 0,
            granted_epoch: None,
            has_stale_log: false,
            has_second_vmm: false,
            last_started_epoch: 0,
        }
    }
}

impl PermitsState {
    fn running_guest_count(&self) -> usize {
        let runs_on_source = matches!(self.guests[SOURCE_HOST], Guest::Running { .. }) && !self.source.is_halted;
        let runs_elsewhere = matches!(self.guests[OTHER_HOST], Guest::Running { .. });
        usize::from(runs_on_source)
            + usize::from(runs_on_source && self.source.has_second_vmm)
            + usize::from(runs_elsewhere)
    }

    fn writer_count(&self) -> usize {
        let may_write_late = matches!(self.guests[SOURCE_HOST], Guest::Stopping { .. }) && !self.source.is_halted;
        self.running_guest_count() + usize::from(may_write_late)
    }
}

impl Model for Permits {
    type State = PermitsState;
    type Action = Action;

    /// The guest runs at home, a moment after a grant.
    fn init_states(&self) -> Vec<PermitsState> {
        let epoch = FIRST_PERMIT.epoch;
        vec![PermitsState {
            permit: Some(FIRST_PERMIT),
            epoch,
            loss_count: 0,
            is_lost: [false; 2],
            is_reboot_logged: false,
            ticks_since_grant: 0,
            was_elected: false,
            source: SourceHost {
                lease_ticks: LEASE_TICKS,
                granted_epoch: Some(epoch),
                last_started_epoch: epoch,
                ..SourceHost::new()
            },
            guests: [Guest::Running { epoch }, Guest::Absent],
            evidence: None,
            released_on_mass_loss: false,
        }]
    }

    fn actions(&self, _: &PermitsState, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([
            Tick,
            Elect,
            Grant,
            GrantByDeposedLeader,
            ReceiveGrant,
            RestoreStaleLog,
            CatchUp,
            Quiesce,
            Halt,
            Resume,
        ]);
        actions.extend([Reboot, ReportReboot, LeaseFence, PowerFence, DecideFence]);
        for host in [SOURCE_HOST, OTHER_HOST] {
            actions.extend([Start(host), KillGuest(host), PowerOff(host), MarkLost(host), Recover(host), Place(host)]);
        }
    }

    /// `None` where the action is not possible, or changes nothing.
    fn next_state(&self, before: &PermitsState, action: Action) -> Option<PermitsState> {
        let mut state = before.clone();
        let source = &mut state.source;
        // A leader whose disk hangs decides nothing.
        let leader_can_decide = !self.faults.leader_hangs || before.was_elected;
        let source_permit =
            before.permit.filter(|permit| permit.host == SOURCE_HOST && source.has_rebooted == before.is_reboot_logged);
        match action {
            Action::Tick => self.tick(&mut state),
            Action::Elect => {
                let leader_steps_down = !self.faults.leader_hangs || self.is_rule_enabled(Rule::HungLeaderStepsDown);
                (!before.was_elected && leader_steps_down).then_some(())?;
                (state.was_elected, state.ticks_since_grant) = (true, 0);
            }
            Action::Grant => {
                let may_grant = !before.is_lost[SOURCE_HOST] || !self.is_rule_enabled(Rule::LostHostsGetNoGrant);
                (may_grant && !source.is_halted).then_some(())?;
                source.grant = Some(Grant { age_ticks: 0, epoch: source_permit.map(|permit| permit.epoch) });
                state.ticks_since_grant = 0;
            }
            Action::GrantByDeposedLeader => {
                let may_grant = before.was_elected && !self.is_rule_enabled(Rule::RoundAfterHeartbeat);
                (may_grant && !source.is_halted && !source.has_rebooted).then_some(())?;
                source.grant = Some(Grant { age_ticks: 0, epoch: Some(FIRST_PERMIT.epoch) });
            }
            Action::ReceiveGrant => {
                let grant = source.grant.take().filter(|_| !source.is_halted)?;
                let age = if self.is_rule_enabled(Rule::LeaseFromSend) { grant.age_ticks } else { 0 };
                source.lease_ticks = LEASE_TICKS.checked_sub(age).filter(|lease| *lease > 0)?;
                source.granted_epoch = grant.epoch;
                if let Some(epoch) = grant.epoch.filter(|epoch| before.guests[SOURCE_HOST].epoch() == Some(*epoch)) {
                    state.guests[SOURCE_HOST] = Guest::Running { epoch };
                }
            }
            Action::RestoreStaleLog => {
                (before.epoch > FIRST_PERMIT.epoch && !source.is_halted && !source.has_rebooted).then_some(())?;
                // Its guests keep their deadline; a new hostd has no grant yet.
                (source.has_stale_log, source.granted_epoch, source.grant) = (true, None, None);
            }
            Action::CatchUp => source.has_stale_log = false,
            Action::Start(host) => {
                let epoch = self.startable_epoch(before, host)?;
                state.guests[host] = Guest::Running { epoch };
                if host == SOURCE_HOST {
                    (source.has_second_vmm, source.last_started_epoch) =
                        (before.guests[SOURCE_HOST] != Guest::Absent, epoch);
                }
            }
            Action::Quiesce => {
                let Guest::Stopping { epoch } = before.guests[SOURCE_HOST] else { return None };
                (!source.is_halted).then_some(())?;
                state.guests[SOURCE_HOST] = Guest::Quiesced { epoch };
            }
            Action::KillGuest(host) => {
                let epoch = before.guests[host].epoch()?;
                let is_permit_released = Self::permit_seen_by(before, host).is_none_or(|permit| permit.epoch != epoch);
                (is_permit_released && (host == OTHER_HOST || !source.is_halted)).then_some(())?;
                state.guests[host] = Guest::Absent;
            }
            Action::PowerOff(host) => {
                let Guest::Running { epoch } = before.guests[host] else { return None };
                let is_accepted = leader_can_decide && before.permit == Some(Permit { epoch, host });
                (is_accepted && (host == OTHER_HOST || !source.is_halted && !source.has_second_vmm)).then_some(())?;
                (state.guests[host], state.permit) = (Guest::Absent, None);
            }
            Action::Halt => source.is_halted = true,
            Action::Resume => source.is_halted = false,
            Action::Reboot => (!source.has_rebooted).then(|| reboot(&mut state))?,
            Action::ReportReboot => {
                (!source.is_halted && leader_can_decide && source.has_rebooted && !before.is_reboot_logged)
                    .then_some(())?;
                (state.is_reboot_logged, state.is_lost[SOURCE_HOST]) = (true, false);
                state.permit = before.permit.filter(|permit| permit.host != SOURCE_HOST);
            }
            Action::MarkLost(host) => {
                let is_silent = host == SOURCE_HOST && before.ticks_since_grant > 0 || self.faults.allows_mass_loss;
                (leader_can_decide && is_silent && !before.is_lost[host]).then_some(())?;
                state.is_lost[host] = true;
                state.loss_count += u8::from(host == SOURCE_HOST);
            }
            Action::Recover(host) => {
                (leader_can_decide && (host == OTHER_HOST || !source.is_halted)).then_some(())?;
                state.is_lost[host] = false;
            }
            Action::LeaseFence => {
                let required_ticks =
                    if self.is_rule_enabled(Rule::WaitForQuiesce) { LEASE_TICKS + QUIESCE_TICKS } else { LEASE_TICKS };
                let clock_counts = !self.faults.clock_can_stop || !self.is_rule_enabled(Rule::RequireUnstoppableClock);
                (before.is_lost[SOURCE_HOST] && before.ticks_since_grant >= required_ticks && clock_counts)
                    .then_some(())?;
                state.evidence = Some(Evidence { loss_number: before.loss_count, is_power_fence: false });
            }
            Action::PowerFence => {
                let waits = self.is_rule_enabled(Rule::PowerWaitsForLease) && before.ticks_since_grant < LEASE_TICKS;
                (before.is_lost[SOURCE_HOST] && !waits && !source.has_rebooted).then_some(())?;
                if !self.faults.fence_reports_false_success {
                    reboot(&mut state);
                }
                state.evidence = Some(Evidence { loss_number: before.loss_count, is_power_fence: true });
            }
            Action::DecideFence => {
                let evidence = state.evidence.take()?;
                leader_can_decide.then_some(())?;
                self.decide(&mut state, evidence);
            }
            Action::Place(host) => {
                (leader_can_decide && before.permit.is_none() && !before.is_lost[host]).then_some(())?;
                state.epoch += 1;
                state.permit = Some(Permit { epoch: state.epoch, host });
            }
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Permits>> {
        vec![
            Property::<Permits>::always("R1: one writer", |model, state| {
                // With a lying fence device, the only guarantee is that no two hosts execute the guest.
                let writers = if model.faults.fence_reports_false_success {
                    state.running_guest_count()
                } else {
                    state.writer_count()
                };
                writers <= 1
            }),
            Property::<Permits>::always("a plain guest never stops", |model, state| {
                let is_paused = matches!(state.guests[SOURCE_HOST], Guest::Stopping { .. } | Guest::Quiesced { .. });
                !model.faults.guest_has_no_lease || !is_paused
            }),
            Property::<Permits>::always("a silent site restarts nothing", |_, state| !state.released_on_mass_loss),
            Property::<Permits>::sometimes("the guest runs elsewhere", |_, state| {
                matches!(state.guests[OTHER_HOST], Guest::Running { .. })
            }),
        ]
    }

    /// No rule needs more than two losses and a guest that returns to `SOURCE_HOST`.
    fn within_boundary(&self, state: &PermitsState) -> bool {
        state.loss_count <= MAX_LOSSES && state.epoch <= MAX_EPOCH
    }
}
