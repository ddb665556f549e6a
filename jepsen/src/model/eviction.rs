//! Model of an eviction from storage (docs/design/permits.md): a host that stalls between any two steps, an evictor, and
//! messages that are delayed without limit. It has no clock, because the rules need none.

use stateright::{Model, Property};

use super::{ModelCheckResult, check_model};

/// Enough for an outage, a return with a registration, and a second outage.
const MAX_LOSSES: u8 = 2;
const MAX_GRANTS: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionRule {
    /// A host registers only between a grant and its report on that grant.
    RegisterWithGrant,
    /// An unreachable host gets no grant to register.
    NoGrantWhileLost,
    /// A host that still has a guest without a permit gets no grant.
    NoGrantWithStaleGuest,
    /// A host requests a grant only after the writes of its killed guests have failed.
    DrainBeforeGrant,
    /// No host is evicted while it has a grant.
    NoEvictionDuringGrant,
    /// A report ends only the grant that it names.
    ReportNamesGrant,
    /// A preempt is evidence only for the outage in which it began.
    PreemptNamesLoss,
    /// The preempt aborts the writes that the array has accepted.
    PreemptAborts,
}

impl EvictionRule {
    pub const ALL: [EvictionRule; 8] = [
        EvictionRule::RegisterWithGrant,
        EvictionRule::NoGrantWhileLost,
        EvictionRule::NoGrantWithStaleGuest,
        EvictionRule::DrainBeforeGrant,
        EvictionRule::NoEvictionDuringGrant,
        EvictionRule::ReportNamesGrant,
        EvictionRule::PreemptNamesLoss,
        EvictionRule::PreemptAborts,
    ];

    /// Checks the model with all rules, or without this one.
    pub fn check(self, with_rule: bool) -> ModelCheckResult {
        check_model(Eviction { omitted_rule: (!with_rule).then_some(self) })
    }
}

#[derive(Debug, Clone, Copy)]
struct Eviction {
    omitted_rule: Option<EvictionRule>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum HostStep {
    #[default]
    Idle,
    /// Its request is in flight, and lists its guest or none.
    Requesting(bool),
    Registering(u8),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum EvictorStep {
    #[default]
    Idle,
    /// It has read this outage in the log.
    Preempting(u8),
    Reporting(u8),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum PendingWrite {
    #[default]
    None,
    InHost,
    /// It has passed the reservation check.
    InArray,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct EvictionState {
    loss_count: u8,
    is_lost: bool,
    grant_count: u8,
    is_grant_open: bool,
    /// The log has moved the guest's permit to another host.
    is_released: bool,
    host: HostStep,
    /// The grants whose reports are in flight, as a bit mask.
    pending_report_mask: u8,
    is_guest_gone: bool,
    write: PendingWrite,
    evictor: EvictorStep,
    is_unregistered: bool,
    has_late_write: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    MarkHostLost,
    Recover,
    Request,
    Grant,
    Register,
    CommitReport(u8),
    BeginEviction,
    Preempt,
    CommitEviction,
    GuestWrites,
    KillGuest,
    WriteArrives,
    WriteCompletes,
}

impl Eviction {
    fn is_rule_enabled(&self, rule: EvictionRule) -> bool {
        self.omitted_rule != Some(rule)
    }

    fn grant(&self, state: &mut EvictionState, lists_guest: bool) {
        let is_rejected = state.is_lost && self.is_rule_enabled(EvictionRule::NoGrantWhileLost)
            || lists_guest && state.is_released && self.is_rule_enabled(EvictionRule::NoGrantWithStaleGuest);
        state.host = HostStep::Idle;
        if !is_rejected {
            (state.grant_count, state.is_grant_open) = (state.grant_count + 1, true);
            state.host = HostStep::Registering(state.grant_count);
        }
    }

    fn may_evict(&self, state: &EvictionState) -> bool {
        state.is_lost && !(state.is_grant_open && self.is_rule_enabled(EvictionRule::NoEvictionDuringGrant))
    }
}

impl Model for Eviction {
    type State = EvictionState;
    type Action = Action;

    fn init_states(&self) -> Vec<EvictionState> {
        vec![EvictionState::default()]
    }

    fn actions(&self, _: &EvictionState, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([MarkHostLost, Recover, Request, Grant, Register, BeginEviction, Preempt, CommitEviction]);
        actions.extend([GuestWrites, KillGuest, WriteArrives, WriteCompletes]);
        actions.extend((1..=MAX_GRANTS).map(CommitReport));
    }

    fn next_state(&self, before: &EvictionState, action: Action) -> Option<EvictionState> {
        let mut state = before.clone();
        match (action, before.host, before.evictor) {
            (Action::MarkHostLost, ..) if !state.is_lost && state.loss_count < MAX_LOSSES => {
                (state.is_lost, state.loss_count) = (true, state.loss_count + 1);
            }
            (Action::Recover, ..) => state.is_lost = false,
            (Action::Request, HostStep::Idle, _) if state.grant_count < MAX_GRANTS => {
                let has_orphan = state.is_guest_gone && state.write == PendingWrite::InHost;
                if !(has_orphan && self.is_rule_enabled(EvictionRule::DrainBeforeGrant)) {
                    state.host = HostStep::Requesting(!state.is_guest_gone);
                }
            }
            (Action::Grant, HostStep::Requesting(lists_guest), _) => self.grant(&mut state, lists_guest),
            (Action::Register, HostStep::Registering(grant), _) => {
                (state.is_unregistered, state.host, state.pending_report_mask) =
                    (false, HostStep::Idle, state.pending_report_mask | 1 << grant);
            }
            (Action::Register, ..) if !self.is_rule_enabled(EvictionRule::RegisterWithGrant) => {
                state.is_unregistered = false
            }
            (Action::CommitReport(grant), ..) if state.pending_report_mask & 1 << grant != 0 => {
                state.pending_report_mask &= !(1 << grant);
                state.is_grant_open &=
                    grant != state.grant_count && self.is_rule_enabled(EvictionRule::ReportNamesGrant);
            }
            (Action::BeginEviction, _, EvictorStep::Idle) if self.may_evict(before) => {
                state.evictor = EvictorStep::Preempting(state.loss_count);
            }
            (Action::Preempt, _, EvictorStep::Preempting(loss)) => {
                (state.is_unregistered, state.evictor) = (true, EvictorStep::Reporting(loss));
                if state.write == PendingWrite::InArray && self.is_rule_enabled(EvictionRule::PreemptAborts) {
                    state.write = PendingWrite::None;
                }
            }
            (Action::CommitEviction, _, EvictorStep::Reporting(loss)) => {
                let is_current = loss == state.loss_count || !self.is_rule_enabled(EvictionRule::PreemptNamesLoss);
                state.is_released |= is_current && self.may_evict(before);
                state.evictor = EvictorStep::Idle;
            }
            (Action::GuestWrites, ..) if !state.is_guest_gone && state.write == PendingWrite::None => {
                state.write = PendingWrite::InHost;
            }
            (Action::KillGuest, ..) => state.is_guest_gone = true,
            (Action::WriteArrives, ..) if state.write == PendingWrite::InHost => {
                state.write = if state.is_unregistered { PendingWrite::None } else { PendingWrite::InArray };
            }
            (Action::WriteCompletes, ..) if state.write == PendingWrite::InArray => {
                state.write = PendingWrite::None;
                state.has_late_write |= state.is_released;
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Eviction>> {
        vec![
            Property::<Eviction>::always("S2: no write of a released guest arrives", |_, state| !state.has_late_write),
            Property::<Eviction>::sometimes("an evicted host registers again", |_, state| {
                state.is_released && !state.is_unregistered
            }),
        ]
    }
}
