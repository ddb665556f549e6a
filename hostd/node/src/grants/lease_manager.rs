//! The lease manager: decides which hosts get a grant and which have failed. It does no I/O; the task in [`super`]
//! supplies heartbeats, rounds, applied state and time.
//!
//! One component owns both grants and failure detection (docs/design/hazards.md, *grant to a lost host*). Its rules:
//!
//! - A grant requires a ReadIndex round that *started after the heartbeat arrived*. [`LeaseManager::begin_round`] takes the
//!   waiting heartbeats, and later ones wait for the next round.
//! - A host enters `no_grant` before `HostLost` is proposed, and only an applied `HostRecovered` removes it. A host
//!   that is unreachable in the applied state is in `no_grant` for every leader, including a newly elected one.
//! - A session that is not ready (its barrier is not applied) grants nothing.
//! - Heartbeat timeouts use this host's monotonic clock and count from the last heartbeat. Before the first one, they
//!   count from this leader's election, or from the host's first report if that is later.
//! - The time by which an unreachable host's guests have stopped uses the same clock and counts from the last grant
//!   that any leader may have issued.
//!
//! The leader's host is no special case: it sends heartbeats to itself.

use std::collections::BTreeMap;
use std::time::Duration;

use statemachine::command::Command;
use statemachine::event::ReleaseEvidence;
use statemachine::fencing::{self, profile};
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, HostId, Seq};
use statemachine::mutant::{self, Mutant};
use statemachine::state::{FailoverProfile, FailoverTimers, Liveness, MigrationPhase};
use vmm_control::{MAX_LEASE_NS, QUIESCE_TIMEOUT_NS};

use super::clock_lag::ClockLagEvidence;
use super::wire::{Grant, GrantRejection, Heartbeat};

const CLOCK_MEDIAN_MIN_HOSTS: usize = 3;

/// A time on this host's monotonic clock, counted from the start of the process.
pub type MonotonicTime = Duration;

const DEFAULT_TERMS: FailoverTimers = FailoverProfile::Default.timers();
// VMMs and the watchdog enforce the default terms without a message from the leader.
const _: () = assert!(
    (DEFAULT_TERMS.lease_ms + DEFAULT_TERMS.unreported_deadline_grace_ms) as u64 * 1_000_000 == MAX_LEASE_NS
        && DEFAULT_TERMS.io_drain_ms as u64 * 1_000_000 == QUIESCE_TIMEOUT_NS
);
/// Delay after a failed proposal about a host.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A check that is this late, or a round that takes this long, means that the leader is stalled.
pub(super) const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// A check that is late by less than this has normal timer jitter.
const JITTER_MAX: Duration = Duration::from_millis(100);
/// A leader whose clock is further than this from the median transfers leadership (docs/design/hazards.md, *wrong
/// clock*).
const CLOCK_ERROR_MAX_MS: i64 = 2_000;

#[derive(Debug, Clone, Copy)]
pub struct Timers {
    pub suspect_timeout: Duration,
    pub lost_timeout: Duration,
    /// Minimum interval between rounds. One round serves all waiting heartbeats.
    pub round_interval: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        Timers {
            suspect_timeout: Duration::from_secs(5),
            lost_timeout: Duration::from_secs(10),
            round_interval: Duration::from_millis(250),
        }
    }
}

/// Identifies a waiting heartbeat, so that the task can route its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeartbeatTicket(pub u64);

/// Identifies a ReadIndex round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantRound(pub u64);

/// The response to a heartbeat, ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantVerdict {
    pub ticket: HeartbeatTicket,
    pub outcome: Result<Grant, GrantRejection>,
}

/// A liveness change that the leader proposes for a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LivenessChange {
    Suspect,
    Lost,
    Recover,
    /// The guests of the host that became unreachable at `lost_at` have stopped.
    Fence {
        lost_at: Seq,
        evidence: ReleaseEvidence,
    },
}

impl LivenessChange {
    pub fn command(self, host: HostId) -> Command {
        match self {
            LivenessChange::Suspect => Command::HostSuspect { host },
            LivenessChange::Lost => Command::HostLost { host },
            LivenessChange::Recover => Command::HostRecover { host },
            LivenessChange::Fence { lost_at, evidence } => Command::HostFence { host, lost_at, evidence },
        }
    }
}

/// The result of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// Decided, and applied here up to this seq.
    Applied(Seq),
    /// Rejected, lost or unknown. If it did commit, it is in the log before the next proposal is decided, because a new
    /// decider session starts with a barrier.
    Unconfirmed,
}

#[derive(Debug, Clone)]
struct PendingHeartbeat {
    ticket: HeartbeatTicket,
    heartbeat: Heartbeat,
}

/// The state of a host in this session.
#[derive(Debug, Clone, Copy, Default)]
struct HostState {
    last_heartbeat: Option<MonotonicTime>,
    /// When the host was last seen without a report. Its first report can overtake its first heartbeat.
    last_unreported_at: Option<MonotonicTime>,
    last_granted_at: Option<MonotonicTime>,
    /// `HostLost` was proposed in this session, and no recovery has been applied since.
    is_declared_lost: bool,
    in_flight: Option<LivenessChange>,
    not_before: MonotonicTime,
    /// The host's wall clock minus the leader's, at the last heartbeat. The heartbeat's delay lowers it.
    clock_offset_ms: i64,
    clock_lag: ClockLagEvidence,
    /// The latest epoch for which a round started early.
    expedited_epoch: Option<Epoch>,
}

impl HostState {
    fn time_since_heartbeat(&self, elected_at: MonotonicTime, now: MonotonicTime) -> Duration {
        now.saturating_sub(self.last_heartbeat.or(self.last_unreported_at).unwrap_or(elected_at))
    }

    fn clock_appears_behind(&self) -> bool {
        self.clock_offset_ms < -CLOCK_ERROR_MAX_MS
    }
}

#[derive(Debug, Clone)]
struct Session {
    number: u64,
    is_ready: bool,
    started_at: MonotonicTime,
    hosts: BTreeMap<HostId, HostState>,
    /// At most one per host, so bounded by the hosts that hold a certificate.
    pending_heartbeats: BTreeMap<HostId, PendingHeartbeat>,
    /// The round in progress and the heartbeats that it serves.
    round: Option<(GrantRound, BTreeMap<HostId, PendingHeartbeat>)>,
    last_round_at: Option<MonotonicTime>,
    /// The next round does not wait for the interval.
    is_expedited: bool,
}

#[derive(Debug, Clone)]
pub struct LeaseManager {
    timers: Timers,
    session: Option<Session>,
    last_ticket: u64,
    last_round: u64,
}

/// The leader's view of a host's lease, for metrics and status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostLease {
    pub host: HostId,
    /// Time since the last heartbeat, or since the election.
    pub since_heartbeat: Duration,
    /// Time since the last grant, or since the election, before which another leader may have issued one.
    pub since_last_possible_grant: Duration,
    pub may_be_granted: bool,
}

/// The committed migrations whose guests are not known to run yet, as their targets and epochs.
pub(crate) fn switchovers(fold: &Fold) -> impl Iterator<Item = (HostId, Epoch)> {
    fold.state.migrations.iter().filter_map(|(_, migration)| match migration.phase {
        MigrationPhase::Committed { epoch } => Some((migration.to, epoch)),
        MigrationPhase::Moving => None,
    })
}

impl LeaseManager {
    pub fn new(timers: Timers) -> LeaseManager {
        LeaseManager { timers, session: None, last_ticket: 0, last_round: 0 }
    }

    /// Notes that this host is the leader in session `number`. A new session starts with empty state. Returns
    /// rejections for the heartbeats of the previous session.
    pub fn become_leader(&mut self, number: u64, is_ready: bool, now: MonotonicTime) -> Vec<GrantVerdict> {
        if let Some(session) = self.session.as_mut().filter(|session| session.number == number) {
            session.is_ready = is_ready;
            return Vec::new();
        }
        let rejections = self.become_follower();
        self.session = Some(Session {
            number,
            is_ready,
            started_at: now,
            hosts: BTreeMap::new(),
            pending_heartbeats: BTreeMap::new(),
            round: None,
            last_round_at: None,
            is_expedited: false,
        });
        rejections
    }

    /// Notes that this host is not the leader. Returns rejections for the waiting heartbeats.
    pub fn become_follower(&mut self) -> Vec<GrantVerdict> {
        let Some(session) = self.session.take() else { return Vec::new() };
        let in_round = session.round.into_iter().flat_map(|(_, round_heartbeats)| round_heartbeats.into_values());
        in_round
            .chain(session.pending_heartbeats.into_values())
            .map(|pending| reject(&pending, GrantRejection::NotLeader))
            .collect()
    }

    pub fn leader_session(&self) -> Option<u64> {
        self.session.as_ref().map(|session| session.number)
    }

    /// Queues a heartbeat that arrived at `now`, at `wall_ms` on the leader's wall clock. Returns the immediate
    /// rejections; a grant comes from a later [`Self::end_round`].
    pub fn receive_heartbeat(
        &mut self,
        heartbeat: Heartbeat,
        now: MonotonicTime,
        wall_ms: u64,
    ) -> (HeartbeatTicket, Vec<GrantVerdict>) {
        self.last_ticket += 1;
        let ticket = HeartbeatTicket(self.last_ticket);
        let pending = PendingHeartbeat { ticket, heartbeat };
        let Some(session) = &mut self.session else {
            return (ticket, vec![reject(&pending, GrantRejection::NotLeader)]);
        };
        let host_state = session.hosts.entry(pending.heartbeat.host).or_default();
        host_state.last_heartbeat = Some(now);
        host_state.clock_offset_ms = (i128::from(pending.heartbeat.wall_ms) - i128::from(wall_ms)) as i64;
        if !host_state.clock_appears_behind() {
            host_state.clock_lag.clear();
        }
        if !session.is_ready {
            return (ticket, vec![reject(&pending, GrantRejection::NotReady)]);
        }
        let replaced = session.pending_heartbeats.insert(pending.heartbeat.host, pending);
        (ticket, replaced.iter().map(|older| reject(older, GrantRejection::Superseded)).collect())
    }

    /// Lets the next round start immediately if a migrated guest is paused until a waiting heartbeat gets its grant.
    /// That happens once for each migration.
    pub(crate) fn expedite_switchovers(&mut self, fold: &Fold) {
        let Some(session) = &mut self.session else { return };
        for (host, epoch) in switchovers(fold).filter(|(host, _)| session.pending_heartbeats.contains_key(host)) {
            let host_state = session.hosts.entry(host).or_default();
            if host_state.expedited_epoch < Some(epoch) {
                (host_state.expedited_epoch, session.is_expedited) = (Some(epoch), true);
            }
        }
    }

    /// When the next round may start. `None` while no heartbeat is waiting or a round is in progress.
    pub fn next_round_at(&self) -> Option<MonotonicTime> {
        let session = self.session.as_ref().filter(|session| session.is_ready)?;
        if session.pending_heartbeats.is_empty() || session.round.is_some() {
            return None;
        }
        let last_round_at = session.last_round_at.filter(|_| !session.is_expedited);
        Some(last_round_at.map_or(MonotonicTime::ZERO, |last_round_at| last_round_at + self.timers.round_interval))
    }

    /// Starts a round for all waiting heartbeats, if one is due. The caller starts the ReadIndex *after* this call.
    pub fn begin_round(&mut self, now: MonotonicTime) -> Option<(GrantRound, u64)> {
        if self.next_round_at().is_none_or(|at| now < at) {
            return None;
        }
        let session = self.session.as_mut()?;
        self.last_round += 1;
        let round = GrantRound(self.last_round);
        session.round = Some((round, std::mem::take(&mut session.pending_heartbeats)));
        (session.last_round_at, session.is_expedited) = (Some(now), false);
        Some((round, session.number))
    }

    /// Ends a round. `read` is the seq that the ReadIndex confirmed, or `None` if it failed. `fold` is this host's
    /// applied state, read after the round ended.
    pub fn end_round(
        &mut self,
        round: GrantRound,
        read_index: Option<Seq>,
        fold: &Fold,
        now: MonotonicTime,
    ) -> Vec<GrantVerdict> {
        let Some(session) = &mut self.session else { return Vec::new() };
        let Some((_, round_heartbeats)) = session.round.take_if(|(current, _)| *current == round) else {
            return Vec::new();
        };
        let is_leadership_confirmed =
            session.is_ready && read_index.is_some_and(|read_index| fold.head.seq >= read_index);
        // A prompt round trip to a majority shows that neither this process nor the network delays messages.
        if is_leadership_confirmed
            && session.last_round_at.is_some_and(|started| now.saturating_sub(started) < STALL_THRESHOLD)
        {
            session.record_clock_lag(round_heartbeats.keys(), now);
        } else {
            session.clear_clock_lag();
        }
        round_heartbeats
            .into_values()
            .map(|pending| session.grant_or_reject(&pending, is_leadership_confirmed, fold, now))
            .collect()
    }

    /// Forgets the hosts that are no longer in the applied state.
    pub fn prune_removed_hosts(&mut self, fold: &Fold) {
        let Some(session) = &mut self.session else { return };
        session.hosts.retain(|host, host_state| host_state.in_flight.is_some() || fold.state.hosts.contains(host));
    }

    /// Notes that this process was paused or starved for `gap`. Heartbeats may be queued unread, so that time does not
    /// count toward their timeouts.
    pub fn discount_stall(&mut self, gap: Duration) {
        self.discount_delay(gap, MonotonicTime::MAX);
    }

    /// [`Self::discount_stall`] for a check at `now` that is late by `delay`. Short delays count too, because a starved
    /// leader has many. An election or a heartbeat that was handled after the delay moves no further than `now`.
    pub(crate) fn discount_delay(&mut self, delay: Duration, now: MonotonicTime) {
        let Some(session) = self.session.as_mut().filter(|_| delay >= JITTER_MAX) else { return };
        let hosts = session
            .hosts
            .values_mut()
            .flat_map(|host_state| [&mut host_state.last_heartbeat, &mut host_state.last_unreported_at]);
        for time in hosts.flatten().chain([&mut session.started_at]) {
            *time = now.min(*time + delay);
        }
        if delay >= STALL_THRESHOLD {
            session.clear_clock_lag();
        }
    }

    /// Returns the liveness changes that are due. Each stays in flight until [`Self::record_proposal_outcome`].
    pub fn due_liveness_changes(&mut self, fold: &Fold, now: MonotonicTime) -> Vec<(HostId, LivenessChange)> {
        let timers = self.timers;
        let Some(session) = self.session.as_mut().filter(|session| session.is_ready) else { return Vec::new() };
        let mut due_changes = Vec::new();
        for (host, stored_host) in fold.state.hosts.iter() {
            let host_state = session.hosts.entry(*host).or_default();
            if stored_host.liveness == Liveness::New {
                host_state.last_unreported_at = Some(now);
            }
            if host_state.in_flight.is_some() || now < host_state.not_before {
                continue;
            }
            let since_heartbeat = host_state.time_since_heartbeat(session.started_at, now);
            let since_last_grant = now.saturating_sub(host_state.last_granted_at.unwrap_or(session.started_at));
            let change = liveness_change(stored_host.liveness, host_state, since_heartbeat, &timers);
            let Some(change) = change.or_else(|| due_fence(fold, *host, since_last_grant)) else { continue };
            // Stop grants before proposing, whatever the proposal's outcome.
            host_state.is_declared_lost |= change == LivenessChange::Lost;
            host_state.in_flight = Some(change);
            due_changes.push((*host, change));
        }
        due_changes
    }

    /// Completes an in-flight proposal. `fold` is the applied state, read after the outcome arrived.
    pub fn record_proposal_outcome(
        &mut self,
        host: HostId,
        change: LivenessChange,
        outcome: ProposalOutcome,
        fold: &Fold,
        now: MonotonicTime,
    ) {
        let Some(session) = &mut self.session else { return };
        let Some(host_state) = session.hosts.get_mut(&host).filter(|host_state| host_state.in_flight == Some(change))
        else {
            return;
        };
        host_state.in_flight = None;
        let ProposalOutcome::Applied(seq) = outcome else {
            host_state.not_before = now + RETRY_DELAY;
            return;
        };
        // Only one proposal per host is in flight, so no `HostLost` can commit after this recovery.
        let alive = fold.state.hosts.get(&host).is_some_and(|host| host.liveness == Liveness::Alive);
        if change == LivenessChange::Recover && fold.head.seq >= seq && alive {
            host_state.is_declared_lost = false;
        }
    }

    /// Whether every heartbeat of the host is rejected.
    pub fn is_grant_withheld(&self, host: HostId, fold: &Fold) -> bool {
        self.session.as_ref().is_none_or(|session| session.is_grant_withheld(host, fold))
    }

    pub fn has_received_heartbeat(&self, host: HostId) -> bool {
        let session = self.session.as_ref();
        session
            .and_then(|session| session.hosts.get(&host))
            .is_some_and(|host_state| host_state.last_heartbeat.is_some())
    }

    pub fn leases(&self, fold: &Fold, now: MonotonicTime) -> Vec<HostLease> {
        let Some(session) = &self.session else { return Vec::new() };
        let lease = |host: &HostId| {
            let host_state = session.hosts.get(host).copied().unwrap_or_default();
            HostLease {
                host: *host,
                since_heartbeat: host_state.time_since_heartbeat(session.started_at, now),
                since_last_possible_grant: now.saturating_sub(host_state.last_granted_at.unwrap_or(session.started_at)),
                may_be_granted: session.is_ready && !session.is_grant_withheld(*host, fold),
            }
        };
        fold.state.hosts.iter().map(|(host, _)| lease(host)).collect()
    }

    /// The offset in milliseconds of this leader's wall clock from the median of the hosts with recent heartbeats, and
    /// the host nearest to that median. `None` with fewer than three clocks, because two do not show which is wrong.
    pub fn clock_error(&self, now: MonotonicTime) -> Option<(i64, HostId)> {
        self.clock_error_among(now, |_| true)
    }

    /// [`Self::clock_error`], with the nearest of the hosts that `may_lead`.
    pub(crate) fn clock_error_among(
        &self,
        now: MonotonicTime,
        may_lead: impl Fn(HostId) -> bool,
    ) -> Option<(i64, HostId)> {
        let mut offsets: Vec<(i64, HostId)> = self
            .hosts_with_recent_heartbeat(now)
            .map(|(host, host_state)| (host_state.clock_offset_ms, *host))
            .collect();
        if offsets.len() < CLOCK_MEDIAN_MIN_HOSTS {
            return None;
        }
        offsets.sort_unstable();
        let (median, median_host) = offsets[offsets.len() / 2];
        let candidates = offsets.into_iter().filter(|(_, host)| may_lead(*host));
        let (_, nearest_host) =
            candidates.min_by_key(|(offset, host)| (offset.abs_diff(median), *host != median_host))?;
        Some((median.saturating_neg(), nearest_host))
    }

    /// [`Self::clock_error_among`], if the error exceeds the limit and delayed heartbeats cannot explain it.
    pub(crate) fn proven_clock_error(
        &self,
        now: MonotonicTime,
        may_lead: impl Fn(HostId) -> bool,
    ) -> Option<(i64, HostId)> {
        let (error_ms, nearest_host) = self.clock_error_among(now, may_lead)?;
        let lagging_count = self
            .hosts_with_recent_heartbeat(now)
            .filter(|(_, host_state)| host_state.clock_lag.is_conclusive())
            .count();
        let is_ahead = 2 * lagging_count > self.hosts_with_recent_heartbeat(now).count();
        (is_ahead || error_ms < -CLOCK_ERROR_MAX_MS).then_some((error_ms, nearest_host))
    }

    fn hosts_with_recent_heartbeat(&self, now: MonotonicTime) -> impl Iterator<Item = (&HostId, &HostState)> {
        let is_recent = move |at: MonotonicTime| now.saturating_sub(at) < self.timers.suspect_timeout;
        let hosts = self.session.iter().flat_map(|session| &session.hosts);
        hosts.filter(move |(_, host_state)| host_state.last_heartbeat.is_some_and(is_recent))
    }
}

impl Session {
    fn record_clock_lag<'a>(&mut self, hosts: impl Iterator<Item = &'a HostId>, now: MonotonicTime) {
        for host in hosts {
            if let Some(host_state) = self.hosts.get_mut(host).filter(|host_state| host_state.clock_appears_behind()) {
                host_state.clock_lag.record(now);
            }
        }
    }

    fn clear_clock_lag(&mut self) {
        self.hosts.values_mut().for_each(|host_state| host_state.clock_lag.clear());
    }

    fn is_grant_withheld(&self, host: HostId, fold: &Fold) -> bool {
        if mutant::is_on(Mutant::GrantWhileFencing) {
            return false;
        }
        let is_declared_lost = self.hosts.get(&host).is_some_and(|host_state| host_state.is_declared_lost);
        is_declared_lost || fold.state.hosts.get(&host).is_none_or(|host| host.liveness == Liveness::Unreachable)
    }

    fn grant_or_reject(
        &mut self,
        pending: &PendingHeartbeat,
        is_leadership_confirmed: bool,
        fold: &Fold,
        now: MonotonicTime,
    ) -> GrantVerdict {
        let Heartbeat { host, boot, nonce, .. } = pending.heartbeat;
        if fold.state.removed_hosts.contains(&host) {
            return reject(pending, GrantRejection::Removed);
        }
        if !is_leadership_confirmed {
            return reject(pending, GrantRejection::NoMajority);
        }
        if !fold.state.hosts.contains(&host) {
            return reject(pending, GrantRejection::Unknown);
        }
        if self.is_grant_withheld(host, fold) {
            return reject(pending, GrantRejection::NoGrant);
        }
        self.hosts.entry(host).or_default().last_granted_at = Some(now);
        let permits = fold.state.permits_on(host).filter(|(_, _, permit)| permit.boot == boot);
        let epochs = permits.map(|(_, _, permit)| permit.epoch).collect();
        let grant = Grant { host, boot, nonce, epochs, applied: fold.head.seq, session: self.number };
        GrantVerdict { ticket: pending.ticket, outcome: Ok(grant) }
    }
}

fn reject(pending: &PendingHeartbeat, why: GrantRejection) -> GrantVerdict {
    GrantVerdict { ticket: pending.ticket, outcome: Err(why) }
}

/// The liveness change, if any, that the time since the last heartbeat requires.
fn liveness_change(
    liveness: Liveness,
    host_state: &HostState,
    since_heartbeat: Duration,
    timers: &Timers,
) -> Option<LivenessChange> {
    let is_suspect = since_heartbeat >= timers.suspect_timeout;
    let is_lost = since_heartbeat >= timers.lost_timeout;
    match liveness {
        // The host has never reported, so it runs no guests and nothing depends on it.
        Liveness::New => None,
        Liveness::Alive if is_lost => Some(LivenessChange::Lost),
        Liveness::Alive if is_suspect => Some(LivenessChange::Suspect),
        Liveness::Alive => host_state.is_declared_lost.then_some(LivenessChange::Recover),
        Liveness::Suspected if is_lost => Some(LivenessChange::Lost),
        Liveness::Suspected if is_suspect => None,
        Liveness::Unreachable if is_suspect => None,
        // Require an actual heartbeat, because `since_heartbeat` is also short right after an election.
        Liveness::Suspected | Liveness::Unreachable => host_state.last_heartbeat.map(|_| LivenessChange::Recover),
    }
}

/// The fence proposal, if any, for a host that has had no grant for `ungranted`. Evidence that is already in the log
/// needs no further wait.
fn due_fence(fold: &Fold, id: HostId, since_last_grant: Duration) -> Option<LivenessChange> {
    let (loss, evidence) = fencing::pending_fencing(&fold.state, id)?;
    // A fence device may report a false power-off, so wait until at least the vCPUs have stopped.
    let required_wait = match evidence {
        ReleaseEvidence::Power => profile::power_wait(&fold.state, id),
        _ => profile::lease_wait(&fold.state, id),
    };
    let skips_wait = evidence == ReleaseEvidence::Power && mutant::is_on(Mutant::DeviceTrustedWithinLease);
    let has_wait_elapsed = since_last_grant >= required_wait || skips_wait || mutant::is_on(Mutant::FencedWithinLease);
    (loss.evidence == Some(evidence) || has_wait_elapsed)
        .then_some(LivenessChange::Fence { lost_at: loss.at, evidence })
}

#[cfg(test)]
#[path = "lease_manager_tests.rs"]
mod tests;
