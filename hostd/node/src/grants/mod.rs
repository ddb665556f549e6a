//! The leader's side of leases: one component responds to all heartbeats and detects failed hosts
//! (docs/design/permits.md, *Grant*).
//!
//! [`LeaseManager`] holds the rules and does no I/O. [`wire`] defines the messages. This module is the
//! task that drives the lease manager: it queues heartbeats, runs ReadIndex rounds, reads the applied state after each,
//! and proposes changes of host liveness. It runs on every host but issues grants only on the leader.

mod clock_lag;
pub mod lease_manager;
pub mod wire;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consensus::decider::Leadership;
use consensus::node::PeerHandler;
use consensus::tasks;
use consensus::transport::{PeerKind, RequestRejection as PeerRefusal};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::command::{Actor, Request};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, Seq};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use self::lease_manager::{
    GrantRound, GrantVerdict, HeartbeatTicket, HostLease, LeaseManager, LivenessChange, MonotonicTime, ProposalOutcome,
    STALL_THRESHOLD, Timers,
};
use self::wire::{GrantRejection, GrantResponse, GrantTerms, Heartbeat};
use crate::cluster::Cluster;
use crate::config::Config;

const ROUND_QUEUE_MAX: usize = 4;
const PROPOSAL_QUEUE_MAX: usize = 64;

/// Capacity of the heartbeat queue. The lease manager drains it immediately, so only a flood fills it.
const HEARTBEAT_QUEUE_MAX: usize = 1024;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl From<&Config> for Timers {
    fn from(config: &Config) -> Self {
        Timers {
            suspect_timeout: config.timers.suspect_timeout(),
            lost_timeout: config.timers.lost_timeout(),
            ..Timers::default()
        }
    }
}

#[derive(Debug, Default)]
pub struct GrantCounters {
    pub granted: AtomicU64,
    pub rejected: AtomicU64,
    pub rounds: AtomicU64,
    pub rounds_failed: AtomicU64,
    /// Hosts that this leader declared fenced, suspected, unreachable and recovered.
    pub fenced: AtomicU64,
    pub suspected: AtomicU64,
    pub lost: AtomicU64,
    pub recovered: AtomicU64,
}

struct HeartbeatRequest {
    heartbeat: Heartbeat,
    respond: oneshot::Sender<GrantResponse>,
}

/// Handle to this host's lease manager.
pub struct Grants {
    heartbeat_requests: mpsc::Sender<HeartbeatRequest>,
    counters: Arc<GrantCounters>,
    manager: Arc<Mutex<LeaseManager>>,
    cluster: Arc<dyn Cluster>,
    started: Instant,
    shutdown: CancellationToken,
}

impl Grants {
    pub fn spawn(timers: Timers, cluster: Arc<dyn Cluster>) -> Arc<Grants> {
        let (heartbeat_requests, inbox) = mpsc::channel(HEARTBEAT_QUEUE_MAX);
        let (rounds, round_results) = mpsc::channel(ROUND_QUEUE_MAX);
        let (proposals, proposal_results) = mpsc::channel(PROPOSAL_QUEUE_MAX);
        let counters = Arc::new(GrantCounters::default());
        let manager = Arc::new(Mutex::new(LeaseManager::new(timers)));
        let shutdown = CancellationToken::new();
        let started = Instant::now();
        let task = GrantTask {
            cluster: cluster.clone(),
            manager: manager.clone(),
            counters: counters.clone(),
            started,
            responders: HashMap::new(),
            rounds,
            proposals,
            clock_checked_at: started,
            checked_at: MonotonicTime::ZERO,
        };
        tasks::spawn("grants-and-fencing", &shutdown, task.run(inbox, round_results, proposal_results));
        Arc::new(Grants { heartbeat_requests, counters, manager, cluster, started, shutdown })
    }

    /// Handles the body of one [`wire::HEARTBEAT`] call. `from` is authenticated by the caller's certificate.
    pub async fn handle(&self, from: HostId, body: Bytes) -> Bytes {
        let response = match Heartbeat::decode(&body) {
            Ok(heartbeat) if heartbeat.host == from => self.request_grant(heartbeat).await,
            Ok(_) => GrantResponse::Refused(GrantRejection::WrongSender),
            Err(error) => {
                tracing::warn!(%from, "cannot decode a heartbeat: {error}");
                GrantResponse::Refused(GrantRejection::Malformed)
            }
        };
        let is_rejected = matches!(response, GrantResponse::Refused(_));
        let counter = if is_rejected { &self.counters.rejected } else { &self.counters.granted };
        counter.fetch_add(1, Ordering::Relaxed);
        response.encode()
    }

    async fn request_grant(&self, heartbeat: Heartbeat) -> GrantResponse {
        let (respond, response) = oneshot::channel();
        if self.heartbeat_requests.try_send(HeartbeatRequest { heartbeat, respond }).is_err() {
            return GrantResponse::Refused(GrantRejection::Busy);
        }
        response.await.unwrap_or(GrantResponse::Refused(GrantRejection::NotLeader))
    }

    pub fn counters(&self) -> &GrantCounters {
        &self.counters
    }

    /// Every host's lease as this leader sees it. Empty if this host is not the leader.
    pub fn leases(&self) -> Vec<HostLease> {
        let fold = self.cluster.fold();
        lock(&self.manager).leases(&fold, self.started.elapsed())
    }

    /// Whether this leader has received a heartbeat from the host.
    pub fn has_received_heartbeat(&self, host: HostId) -> bool {
        lock(&self.manager).has_received_heartbeat(host)
    }

    /// The offset of this leader's clock from the median of all hosts. `None` if fewer than three hosts send
    /// heartbeats. The delay of the last heartbeats adds to the result.
    pub fn clock_error_ms(&self) -> Option<i64> {
        lock(&self.manager).clock_error(self.started.elapsed()).map(|(error_ms, _)| error_ms)
    }

    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }
}

/// Passes [`wire::HEARTBEAT`] calls to the lease manager.
pub struct HeartbeatHandler(pub Arc<Grants>);

impl PeerHandler for HeartbeatHandler {
    fn call(&self, from: HostId, _kind: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, PeerRefusal>> {
        let grants = self.0.clone();
        async move { Ok(grants.handle(from, body).await) }.boxed()
    }
}

fn lock(manager: &Mutex<LeaseManager>) -> std::sync::MutexGuard<'_, LeaseManager> {
    manager.lock().unwrap_or_else(PoisonError::into_inner)
}

type ProposalResult = (HostId, LivenessChange, ProposalOutcome);

struct GrantTask {
    cluster: Arc<dyn Cluster>,
    manager: Arc<Mutex<LeaseManager>>,
    counters: Arc<GrantCounters>,
    started: Instant,
    responders: HashMap<HeartbeatTicket, oneshot::Sender<GrantResponse>>,
    rounds: mpsc::Sender<(GrantRound, Option<Seq>)>,
    proposals: mpsc::Sender<ProposalResult>,
    clock_checked_at: Instant,
    checked_at: MonotonicTime,
}

impl GrantTask {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<HeartbeatRequest>,
        mut rounds: mpsc::Receiver<(GrantRound, Option<Seq>)>,
        mut proposals: mpsc::Receiver<ProposalResult>,
    ) {
        let mut leadership = self.cluster.leadership();
        let mut fold = self.cluster.watch_fold();
        let mut ticker = tokio::time::interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let current_leadership = *leadership.borrow_and_update();
            self.follow_leadership(current_leadership);
            let is_migrating = {
                let current_fold = fold.borrow_and_update().clone();
                lock(&self.manager).expedite_switchovers(&current_fold);
                !current_fold.state.migrations.is_empty()
            };
            self.begin_round();
            let next_round = lock(&self.manager).next_round_at().map(|at| self.started + at);
            // The fixed order keeps a flood of heartbeats from starving the other branches, and makes simulations
            // deterministic.
            tokio::select! {
                biased;
                _ = ticker.tick() => self.check_hosts(),
                changed = leadership.changed() => if changed.is_err() { return },
                Some((round, read)) = rounds.recv() => self.end_round(round, read),
                Some((host, change, outcome)) = proposals.recv() => self.record_proposal_outcome(host, change, outcome),
                () = sleep_until(next_round) => {}
                // A heartbeat that waits for its round may be that of a migration's target.
                Ok(()) = fold.changed(), if is_migrating && next_round.is_some() => {}
                arrival = inbox.recv() => match arrival {
                    Some(arrival) => self.handle_heartbeat(arrival),
                    None => return,
                },
            }
        }
    }

    fn now(&self) -> MonotonicTime {
        self.started.elapsed()
    }

    fn follow_leadership(&mut self, leadership: Leadership) {
        let verdicts = match leadership {
            Leadership::Leading { session, ready } => {
                let mut manager = lock(&self.manager);
                if manager.leader_session() != Some(session) {
                    tracing::info!(session, "this host now issues the grants");
                }
                manager.become_leader(session, ready, self.now())
            }
            Leadership::Following { .. } => lock(&self.manager).become_follower(),
        };
        self.respond(verdicts, None);
    }

    fn handle_heartbeat(&mut self, request: HeartbeatRequest) {
        let wall_ms = self.cluster.platform().clock.wall_ms();
        let (ticket, verdicts) = lock(&self.manager).receive_heartbeat(request.heartbeat, self.now(), wall_ms);
        self.responders.insert(ticket, request.respond);
        self.respond(verdicts, None);
    }

    /// Registers the round with the lease manager before the ReadIndex starts, so later heartbeats wait for the next
    /// round.
    fn begin_round(&mut self) {
        let Some((round, session)) = lock(&self.manager).begin_round(self.now()) else { return };
        self.counters.rounds.fetch_add(1, Ordering::Relaxed);
        let (cluster, rounds) = (self.cluster.clone(), self.rounds.clone());
        tasks::spawn_job("grant-round", async move {
            let read_index = cluster.confirm_leadership(session).await;
            if let Err(error) = &read_index {
                tracing::debug!(session, "ReadIndex round for grants failed: {error}");
            }
            let _ = rounds.send((round, read_index.ok())).await;
        });
    }

    fn end_round(&mut self, round: GrantRound, read_index: Option<Seq>) {
        if read_index.is_none() {
            self.counters.rounds_failed.fetch_add(1, Ordering::Relaxed);
        }
        let fold = self.cluster.fold();
        let verdicts = lock(&self.manager).end_round(round, read_index, &fold, self.now());
        // From the same state as the grants, which is at least as new as the round.
        self.respond(verdicts, GrantTerms::from_state(&fold.state));
    }

    fn respond(&mut self, verdicts: Vec<GrantVerdict>, terms: Option<GrantTerms>) {
        for verdict in verdicts {
            if let Some(respond) = self.responders.remove(&verdict.ticket) {
                let response = match (verdict.outcome, terms) {
                    (Ok(grant), None) => GrantResponse::Granted(grant),
                    (Ok(grant), Some(terms)) => GrantResponse::GrantedWithTerms(grant, terms),
                    (Err(why), _) => GrantResponse::Refused(why),
                };
                // A host that has disconnected will retry.
                let _ = respond.send(response);
            }
        }
    }

    fn check_hosts(&mut self) {
        let (fold, now) = (self.cluster.fold(), self.now());
        let gap = now.saturating_sub(std::mem::replace(&mut self.checked_at, now));
        let delay = gap.saturating_sub(CHECK_INTERVAL);
        let due_changes = {
            let mut manager = lock(&self.manager);
            if delay >= STALL_THRESHOLD {
                tracing::warn!(
                    gap_ms = gap.as_millis() as u64,
                    "hostd was stalled; this time does not count toward heartbeat timeouts"
                );
            }
            manager.discount_delay(delay, now);
            manager.prune_removed_hosts(&fold);
            manager.due_liveness_changes(&fold, now)
        };
        for (host, change) in due_changes {
            self.propose(host, change, &fold);
        }
        if self.clock_checked_at.elapsed() >= CLOCK_CHECK_INTERVAL {
            self.clock_checked_at = Instant::now();
            self.check_clock();
        }
    }

    fn propose(&self, host: HostId, change: LivenessChange, fold: &Fold) {
        let name = fold.state.hosts.get(&host).map_or_else(String::new, |host| host.name.clone());
        match change {
            LivenessChange::Suspect => tracing::warn!(%host, name, "host missed its heartbeats and is suspected"),
            LivenessChange::Lost => tracing::error!(%host, name, "host heartbeat timed out; the host is unreachable"),
            LivenessChange::Recover => tracing::info!(%host, name, "host is sending heartbeats again"),
            LivenessChange::Fence { evidence, .. } => {
                tracing::warn!(%host, name, ?evidence, "host is fenced; its VMs may restart elsewhere");
            }
        }
        let counter = match change {
            LivenessChange::Suspect => &self.counters.suspected,
            LivenessChange::Lost => &self.counters.lost,
            LivenessChange::Recover => &self.counters.recovered,
            LivenessChange::Fence { .. } => &self.counters.fenced,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let local_host = self.cluster.host();
        let command = change.command(host);
        let request = Request { actor: Actor::LeaderTask(local_host), origin: local_host, idempotency: None, command };
        let (cluster, proposals) = (self.cluster.clone(), self.proposals.clone());
        tasks::spawn_job("fencing-proposal", async move {
            let outcome = match cluster.propose(request).await {
                Ok(response) => ProposalOutcome::Applied(response.seq),
                Err(error) => {
                    tracing::debug!(%host, ?change, "liveness proposal failed: {error}");
                    ProposalOutcome::Unconfirmed
                }
            };
            let _ = proposals.send((host, change, outcome)).await;
        });
    }

    fn record_proposal_outcome(&mut self, host: HostId, change: LivenessChange, outcome: ProposalOutcome) {
        let fold = self.cluster.fold();
        lock(&self.manager).record_proposal_outcome(host, change, outcome, &fold, self.now());
    }

    fn check_clock(&self) {
        // A witness would pass the leadership straight back.
        let fold = self.cluster.fold();
        let clock_error = lock(&self.manager).proven_clock_error(self.now(), |host| !fold.state.is_witness(host));
        let Some((error_ms, nearest_host)) = clock_error else { return };
        if nearest_host == self.cluster.host() {
            return;
        }
        tracing::error!(
            error_ms,
            "this leader's clock is wrong; transferring leadership to host {nearest_host}; check time synchronization"
        );
        let cluster = self.cluster.clone();
        tasks::spawn_job("leader-transfer", async move {
            if let Err(error) = cluster.transfer_leader(nearest_host).await {
                tracing::warn!("leadership transfer failed: {error}");
            }
        });
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
#[path = "grants_tests.rs"]
mod tests;
