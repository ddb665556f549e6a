//! This host's lease: it sends a heartbeat to the leader every second and receives grants in response
//! (docs/design/permits.md, *Grant*).
//!
//! [`record`] holds the logic without I/O: send times by nonce, deadlines, and which guests a grant allows. This module
//! sends the heartbeats. The agent watches [`LeaseHandle::grant`] and acts on it.

pub mod clock;
pub mod record;
pub mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::decider::Leadership;
use consensus::platform::Clock;
use consensus::tasks;
use statemachine::command::HostFacts;
use statemachine::fold::Fold;
use statemachine::ids::{BootId, Epoch, HostId, Seq};
use statemachine::network::ApiAddress;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::clock::Boottime;
use self::record::{ConfirmedGrant, GrantFault, LeaseRecord};
use self::view::GuestView;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::grants::lease_manager::switchovers;
use crate::grants::wire::{Grant, GrantResponse, GrantTerms, HEARTBEAT, Heartbeat, Nonce};

/// Delay after a heartbeat that got no grant, instead of the full interval.
const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Clone)]
pub struct LeaseConfig {
    pub facts: watch::Receiver<HostFacts>,
    pub heartbeat_interval: Duration,
    pub lease_duration: Duration,
}

impl LeaseConfig {
    pub fn new(config: &Config, facts: watch::Receiver<HostFacts>) -> LeaseConfig {
        LeaseConfig {
            facts,
            heartbeat_interval: config.timers.host_heartbeat_interval(),
            lease_duration: config.timers.lease_duration(),
        }
    }

    fn boot(&self) -> BootId {
        self.facts.borrow().boot
    }
}

/// Heartbeat counters for metrics.
#[derive(Debug, Default)]
pub struct LeaseCounters {
    pub sent: AtomicU64,
    pub granted: AtomicU64,
    /// Rejected by the leader.
    pub rejected: AtomicU64,
    /// Timed out, or the response was unusable.
    pub failed: AtomicU64,
}

/// The lease as status and metrics show it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseStatus {
    /// Milliseconds until the deadline; negative after it. `None` before the first grant.
    pub remaining_ms: Option<i64>,
    pub epoch_count: usize,
}

/// The failover terms of the last grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrantedTerms {
    pub(crate) deadline: Boottime,
    pub(crate) applied: Seq,
    /// `None` under the default profile.
    pub(crate) terms: Option<GrantTerms>,
}

pub struct LeaseHandle {
    clock: Arc<dyn Clock>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    address_grant: watch::Receiver<Option<ConfirmedGrant>>,
    terms: watch::Receiver<Option<GrantedTerms>>,
    counters: Arc<LeaseCounters>,
    shutdown: CancellationToken,
}

impl LeaseHandle {
    /// The last grant of this boot. It may have expired; [`ConfirmedGrant::allows`] checks the deadline.
    pub fn grant(&self) -> watch::Receiver<Option<ConfirmedGrant>> {
        self.grant.clone()
    }

    /// As [`Self::grant`], with a lease of at most [`ApiAddress::LIFETIME`] under any failover profile.
    pub fn address_grant(&self) -> watch::Receiver<Option<ConfirmedGrant>> {
        self.address_grant.clone()
    }

    pub fn terms(&self) -> watch::Receiver<Option<GrantedTerms>> {
        self.terms.clone()
    }

    pub fn counters(&self) -> &LeaseCounters {
        &self.counters
    }

    pub fn status(&self) -> LeaseStatus {
        let grant = self.grant.borrow();
        let Some(grant) = grant.as_ref() else { return LeaseStatus::default() };
        let (now, deadline) = (Boottime::from_clock(self.clock.as_ref()), grant.deadline);
        let until_deadline_ms = deadline.ms_since(now) as i64;
        let remaining_ms = if now < deadline { until_deadline_ms } else { -(now.ms_since(deadline) as i64) };
        LeaseStatus { remaining_ms: Some(remaining_ms), epoch_count: grant.epochs.len() }
    }

    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }
}

/// Starts the heartbeats, which list the epochs of `guests`.
pub fn spawn(
    config: LeaseConfig,
    cluster: Arc<dyn Cluster>,
    guests: watch::Receiver<Arc<Vec<GuestView>>>,
) -> LeaseHandle {
    let (grant_sender, grant) = watch::channel(None);
    let (address_grant_sender, address_grant) = watch::channel(None);
    let (terms_sender, terms) = watch::channel(None);
    let counters = Arc::new(LeaseCounters::default());
    let shutdown = CancellationToken::new();
    let record = LeaseRecord::new(cluster.host(), config.boot(), config.lease_duration.as_millis() as u64);
    let clock = cluster.platform().clock.clone();
    let sender = HeartbeatSender {
        config,
        cluster,
        guests,
        record,
        grant_sender,
        address_grant_sender,
        terms_sender,
        counters: counters.clone(),
    };
    tasks::spawn("lease", &shutdown, sender.run());
    LeaseHandle { clock, grant, address_grant, terms, counters, shutdown }
}

struct HeartbeatSender {
    config: LeaseConfig,
    cluster: Arc<dyn Cluster>,
    guests: watch::Receiver<Arc<Vec<GuestView>>>,
    record: LeaseRecord,
    grant_sender: watch::Sender<Option<ConfirmedGrant>>,
    address_grant_sender: watch::Sender<Option<ConfirmedGrant>>,
    terms_sender: watch::Sender<Option<GrantedTerms>>,
    counters: Arc<LeaseCounters>,
}

impl HeartbeatSender {
    async fn run(mut self) {
        let mut leadership = self.cluster.leadership();
        let local_host = self.cluster.host();
        let mut expedited_epoch = None;
        loop {
            let started = Instant::now();
            let leader = leader(*leadership.borrow_and_update(), local_host);
            let is_granted = match leader {
                None => false,
                Some(leader) => tokio::select! {
                    biased;
                    is_granted = self.send_heartbeat(leader) => is_granted,
                    // Stop waiting for the response of a former leader.
                    changed = wait_for_leader_change(&mut leadership, leader, local_host) => {
                        if !changed { return }
                        false
                    }
                },
            };
            let wait = if is_granted { self.heartbeat_interval() } else { RETRY_DELAY };
            let early_heartbeat = async {
                let is_channel_open = self.wait_for_early_heartbeat(&mut leadership).await;
                // Send early, but rate-limited.
                tokio::time::sleep_until(started + RETRY_DELAY.min(wait)).await;
                is_channel_open
            };
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(started + wait) => {}
                Some(epoch) = self.switchover_after(expedited_epoch) => expedited_epoch = Some(epoch),
                is_channel_open = early_heartbeat => if !is_channel_open { return },
            }
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        let terms = self.terms_sender.borrow().and_then(|granted| granted.terms);
        let granted = terms.map(|granted| Duration::from_millis(granted.terms.heartbeat_ms.into()));
        granted.map_or(self.config.heartbeat_interval, |interval| interval.min(self.config.heartbeat_interval))
    }

    /// Returns the epoch of a migrated guest that is paused until this host has a grant for it. Each epoch skips the
    /// rate limit once, so only those after `expedited_epoch` count.
    async fn switchover_after(&self, expedited_epoch: Option<Epoch>) -> Option<Epoch> {
        let mut fold = self.cluster.watch_fold();
        loop {
            let local_switchover =
                switchovers(&fold.borrow_and_update()).filter(|(host, _)| *host == self.cluster.host()).max();
            if let Some((_, epoch)) =
                local_switchover.filter(|(_, epoch)| Some(*epoch) > expedited_epoch && !self.is_granted(*epoch))
            {
                return Some(epoch);
            }
            fold.changed().await.ok()?;
        }
    }

    fn is_granted(&self, epoch: Epoch) -> bool {
        self.record.grant().is_some_and(|grant| grant.epochs.contains(&epoch))
    }

    /// Returns when a heartbeat should be sent early: the leader has changed, or this host has a permit that its grant
    /// does not list yet. Returns false if a channel has closed.
    async fn wait_for_early_heartbeat(&self, leadership: &mut watch::Receiver<Leadership>) -> bool {
        let mut fold = self.cluster.watch_fold();
        loop {
            let current_fold = fold.borrow_and_update().clone();
            if self.has_ungranted_permit(&current_fold) {
                return true;
            }
            tokio::select! {
                biased;
                changed = leadership.changed() => return changed.is_ok(),
                changed = fold.changed() => if changed.is_err() { return false },
            }
        }
    }

    fn has_ungranted_permit(&self, fold: &Fold) -> bool {
        let mut permits = fold.state.permits_on(self.cluster.host());
        permits.any(|(_, _, permit)| permit.boot == self.config.boot() && !self.is_granted(permit.epoch))
    }

    /// Sends one heartbeat and returns whether it got a grant.
    async fn send_heartbeat(&mut self, leader: HostId) -> bool {
        let platform = self.cluster.platform();
        let clock = platform.clock.clone();
        let mut random = [0; 8];
        platform.entropy.fill(&mut random);
        let nonce = Nonce(u64::from_ne_bytes(random));
        let running_epochs =
            |guests: &[GuestView]| guests.iter().filter(|it| it.is_under_permit()).map(|it| it.epoch).collect();
        let running = running_epochs(&self.guests.borrow());
        let heartbeat = Heartbeat {
            host: self.cluster.host(),
            boot: self.config.boot(),
            nonce,
            applied: self.cluster.fold().head.seq,
            wall_ms: clock.wall_ms(),
            watchdog_armed: self.config.facts.borrow().watchdog_timeout_ms.is_some(),
            running,
        };
        // Record the time before sending, so that the deadline may be early but never late.
        self.record.record_sent(nonce, Boottime::from_clock(clock.as_ref()));
        self.counters.sent.fetch_add(1, Ordering::Relaxed);
        // One lost response must not use up a short lease, whatever interval is configured.
        let timeout = self.config.heartbeat_interval.min(2 * self.heartbeat_interval());
        let response = self.cluster.peer_call(leader, HEARTBEAT, heartbeat.encode(), timeout).await;
        let response = match response {
            Ok(body) => GrantResponse::decode(&body),
            Err(error) => {
                self.counters.failed.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%leader, "heartbeat failed: {error}");
                return false;
            }
        };
        match response {
            Ok(GrantResponse::Granted(grant)) => self.accept(leader, &grant, None),
            Ok(GrantResponse::GrantedWithTerms(grant, terms)) => self.accept(leader, &grant, Some(terms)),
            Ok(GrantResponse::Refused(why)) => {
                self.counters.rejected.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%leader, "the leader rejected a heartbeat: {why}");
                false
            }
            Err(error) => {
                self.counters.failed.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(%leader, "cannot decode the leader's response to a heartbeat: {error}");
                false
            }
        }
    }

    /// Publishes a valid grant, and returns whether it was one.
    fn accept(&mut self, leader: HostId, grant: &Grant, terms: Option<GrantTerms>) -> bool {
        let now = Boottime::from_clock(self.cluster.platform().clock.as_ref());
        let confirmed = match self.record.accept_with_terms(grant, terms, now) {
            Ok(confirmed) => confirmed.clone(),
            Err(fault) => return self.reject_invalid_grant(leader, fault),
        };
        self.counters.granted.fetch_add(1, Ordering::Relaxed);
        let ConfirmedGrant { deadline, applied, .. } = confirmed;
        let excess = Duration::from_millis(self.record.lease_ms(terms)).saturating_sub(ApiAddress::LIFETIME);
        let address_deadline = Boottime::from_ns(deadline.as_ns().saturating_sub(excess.as_nanos() as u64));
        self.address_grant_sender
            .send_replace(Some(ConfirmedGrant { deadline: address_deadline, ..confirmed.clone() }));
        self.terms_sender.send_replace(Some(GrantedTerms { deadline, applied, terms }));
        self.grant_sender.send_replace(Some(confirmed));
        true
    }

    fn reject_invalid_grant(&self, leader: HostId, fault: GrantFault) -> bool {
        self.counters.failed.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(%leader, "ignoring an invalid grant: {fault}");
        false
    }
}

/// The current leader, as `own` sees it.
pub fn leader(leadership: Leadership, local_host: HostId) -> Option<HostId> {
    match leadership {
        Leadership::Leading { .. } => Some(local_host),
        Leadership::Following { leader } => leader,
    }
}

/// Returns when `from` is no longer the leader. Returns false if the channel has closed.
async fn wait_for_leader_change(
    leadership: &mut watch::Receiver<Leadership>,
    current_leader: HostId,
    local_host: HostId,
) -> bool {
    leadership.wait_for(|latest| leader(*latest, local_host) != Some(current_leader)).await.is_ok()
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
