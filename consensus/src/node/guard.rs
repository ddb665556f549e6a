//! Monitors this node: makes an unhealthy leader step down, and compacts the log.
//!
//! - **Gray leader**: heartbeats do not need the leader's disk, so a leader whose append or apply hangs would stay
//!   leader while nothing commits. After 2 s it transfers the leadership; if it is still the leader 2 s later, it
//!   exits.
//! - **Rejected leader** (docs/design/hazards.md, *late answers*): the voters respond to pings but reject appends.
//!   openraft pauses its heartbeats and appends (`quorum_loss_probe_interval`), and this module raises the alarm.
//! - **Heartbeat too short** for the network: below three times the p99 round trip, elections become likely.
//! - Snapshots and log purges, which are triggered only from here.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{AsyncRuntime, Instant as _};
use statemachine::HostId;

use super::NodeInner;
use super::config::REJECTED_LEADER_TIMEOUT_MS;
use crate::store::snapshot::{AppliedSinceSnapshot, LogRetention};
use crate::transport::Channel;

const PING_TIMEOUT_HEARTBEATS: u32 = 5;
const MIN_ROUND_TRIPS_PER_HEARTBEAT: u32 = 3;

const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// A leader whose own append or apply is older than this is gray.
const GRAY_FAILURE_THRESHOLD_NS: u64 = 2_000_000_000;
/// The timeout of a leadership transfer before the host exits: two seconds. Counted in ticks, because time in which the
/// process was paused is no evidence about its disk (found by the simulation, seed 518).
const TRANSFER_TIMEOUT_TICKS: u64 = 8;
/// Round trips remembered for the p99, over all peers.
const MAX_ROUND_TRIP_SAMPLES: usize = 512;
/// A warning is repeated after this many ticks: a minute.
const WARNING_INTERVAL_TICKS: u64 = 240;

/// The guard's latest findings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftHealthReport {
    /// This host is the leader, and its disk or its apply hangs.
    pub has_gray_failure: bool,
    /// This host is the leader and its peers respond, but no majority accepts its appends.
    pub is_rejected_leader: bool,
    /// The heartbeat interval is below three times the p99 round trip.
    pub heartbeat_too_short: bool,
    pub round_trip_p99: Duration,
    /// Leadership transfers since this process started.
    pub leader_transfers: u64,
}

#[derive(Default)]
struct HealthMonitor {
    round_trips: VecDeque<Duration>,
    report: RaftHealthReport,
    /// The tick in which a gray leader requested a leadership transfer.
    transfer_start_tick: Option<u64>,
    ticks: u64,
}

pub(super) async fn monitor<R: AsyncRuntime>(node: Weak<NodeInner<R>>) {
    let mut health_monitor = HealthMonitor::default();
    loop {
        tokio::time::sleep(TICK_INTERVAL).await;
        let Some(inner) = node.upgrade() else {
            return;
        };
        health_monitor.tick(&inner).await;
        *inner.health_report.lock().unwrap_or_else(PoisonError::into_inner) = health_monitor.report;
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    pub(super) fn health_report(&self) -> RaftHealthReport {
        *self.health_report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn other_voters(&self) -> Vec<HostId> {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        membership.voter_ids().map(HostId).filter(|host| *host != self.host).collect()
    }
}

impl HealthMonitor {
    async fn tick<R: AsyncRuntime>(&mut self, inner: &Arc<NodeInner<R>>) {
        self.ticks += 1;
        inner.cache_member_addresses();
        self.check_round_trips(inner);
        self.check_gray_failure(inner).await;
        self.check_rejected_leader(inner).await;
        compact_log(inner).await;
    }

    fn check_round_trips<R: AsyncRuntime>(&mut self, inner: &NodeInner<R>) {
        for peer in inner.other_voters() {
            self.round_trips.extend(inner.transport.round_trip(peer));
        }
        let surplus = self.round_trips.len().saturating_sub(MAX_ROUND_TRIP_SAMPLES);
        self.round_trips.drain(..surplus);
        self.report.round_trip_p99 = percentile_99(self.round_trips.iter().copied());
        self.report.heartbeat_too_short =
            inner.config.heartbeat_interval() < MIN_ROUND_TRIPS_PER_HEARTBEAT * self.report.round_trip_p99;
        if self.report.heartbeat_too_short && self.ticks % WARNING_INTERVAL_TICKS == 1 {
            tracing::warn!(
                heartbeat_ms = inner.config.timers.heartbeat_ms,
                round_trip_p99_ms = self.report.round_trip_p99.as_millis() as u64,
                "the heartbeat is shorter than three round trips; set longer raft timers on every host"
            );
        }
    }

    async fn check_gray_failure<R: AsyncRuntime>(&mut self, inner: &NodeInner<R>) {
        let is_leader = inner.raft.metrics().borrow_watched().state.is_leader();
        let now_ns = inner.platform.clock.boottime_ns();
        let append_ns = inner.health.append_age_ns(now_ns).unwrap_or(0);
        let apply_ns = inner.health.apply_age_ns(now_ns).unwrap_or(0);
        self.report.has_gray_failure = is_leader && append_ns.max(apply_ns) > GRAY_FAILURE_THRESHOLD_NS;
        if !self.report.has_gray_failure {
            self.transfer_start_tick = None;
            return;
        }
        match self.transfer_start_tick {
            None => {
                self.transfer_start_tick = Some(self.ticks);
                self.report.leader_transfers += 1;
                let (append_age_ms, apply_age_ms) = (append_ns / 1_000_000, apply_ns / 1_000_000);
                tracing::error!(append_age_ms, apply_age_ms, "this leader's disk hangs; transferring the leadership");
                if let Some(heir) = inner.best_successor()
                    && let Err(error) = inner.transfer_leadership(heir).await
                {
                    tracing::warn!(%heir, "cannot transfer the leadership: {error}");
                }
            }
            Some(since) if self.ticks > since + TRANSFER_TIMEOUT_TICKS => {
                inner.platform.exit.fatal(&"this leader's disk hangs and no other voter took over");
            }
            Some(_) => {}
        }
    }

    async fn check_rejected_leader<R: AsyncRuntime>(&mut self, inner: &Arc<NodeInner<R>>) {
        let quorum_ack_age = {
            let metrics = inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.state.is_leader().then(|| metrics.last_quorum_acked.map(|at| at.elapsed()))
        };
        let is_ack_overdue =
            quorum_ack_age.flatten().is_some_and(|age| age > Duration::from_millis(REJECTED_LEADER_TIMEOUT_MS));
        let was_rejected = std::mem::replace(&mut self.report.is_rejected_leader, false);
        let peers = inner.other_voters();
        // A single voter is its own majority, so openraft records no acknowledgment.
        if !is_ack_overdue || peers.is_empty() {
            return;
        }
        let pings = peers.iter().filter_map(|peer| inner.peer(*peer)).map(|peer| {
            inner.transport.call(
                peer,
                Channel::Ping,
                Bytes::new(),
                inner.config.heartbeat_interval() * PING_TIMEOUT_HEARTBEATS,
            )
        });
        let response_count = futures::future::join_all(pings).await.into_iter().filter(Result::is_ok).count();
        // If a majority, including this host, is reachable, the network works and the voters are rejecting this leader.
        self.report.is_rejected_leader = response_count + 1 > peers.len().div_ceil(2);
        if self.report.is_rejected_leader && !was_rejected {
            tracing::error!(
                round_trip_p99_ms = self.report.round_trip_p99.as_millis() as u64,
                "peers are reachable but reject this leader's appends; stopping heartbeats so that another leader is \
                 elected"
            );
        }
    }
}

/// Takes a snapshot when enough was applied since the last one, and purges the log well behind it.
async fn compact_log<R: AsyncRuntime>(inner: &NodeInner<R>) {
    let (applied, snapshot_index, purged_index) = {
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |log_id: Option<crate::types::LogId>| log_id.map_or(0, |log_id| log_id.index);
        (index(metrics.last_applied), index(metrics.snapshot), index(metrics.purged))
    };
    let since_snapshot = AppliedSinceSnapshot {
        entries: applied.saturating_sub(snapshot_index),
        bytes: inner.health.bytes_since_snapshot(),
    };
    let state_bytes = inner.fold.borrow().state.bytes();
    if since_snapshot.is_due(inner.config.snapshot_interval_entries, state_bytes)
        && let Err(error) = inner.raft.trigger().snapshot().await
    {
        tracing::warn!("cannot start a snapshot: {error}");
    }
    // The manifest and all its segments are durable, so the entries that the snapshot covers can be purged.
    let log =
        LogRetention { snapshot_index, purged_index, disk_bytes: inner.health.counters().wal_disk_bytes, state_bytes };
    if let Some(upto) = log.purge_upto(inner.config.snapshot_interval_entries, inner.config.retained_log_entries)
        && let Err(error) = inner.raft.trigger().purge_log(upto).await
    {
        tracing::warn!("cannot purge the log: {error}");
    }
}

/// Zero when there are none.
fn percentile_99(samples: impl Iterator<Item = Duration>) -> Duration {
    let mut sorted: Vec<Duration> = samples.collect();
    sorted.sort_unstable();
    let rank = (sorted.len() * 99).div_ceil(100);
    rank.checked_sub(1).and_then(|index| sorted.get(index).copied()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_99th_percentile_is_a_sample_and_zero_without_any() {
        assert_eq!(percentile_99(std::iter::empty()), Duration::ZERO);
        assert_eq!(percentile_99([Duration::from_millis(7)].into_iter()), Duration::from_millis(7));
        let hundred = (1..=100).map(Duration::from_millis);
        assert_eq!(percentile_99(hundred), Duration::from_millis(99));
    }
}
