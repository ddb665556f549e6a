//! Decides how to make the requests of expiring guests fail. Times are nanoseconds of `CLOCK_BOOTTIME`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::sockets::Connection;

const SECOND_NS: u64 = 1_000_000_000;
/// A session that completes no command for this long has stalled. One that is only slow is left alone.
const STALL_TIMEOUT_NS: u64 = SECOND_NS;
/// The message is repeated, because multipathd turns queueing back on at its next path check.
const FAIL_IF_NO_PATH_INTERVAL_NS: u64 = SECOND_NS;
/// How long pings may rely on a scan, so that a hung scan ends in a reset.
const SCAN_VALIDITY_NS: u64 = SECOND_NS;

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The software iSCSI sessions that carry a disk of an expiring guest, or did so earlier.
    pub(super) sessions: BTreeMap<String, Session>,
    /// The multipath maps of expiring guests that have no running path.
    pub(super) failed_maps: BTreeSet<String>,
    /// Read after the sessions, and only if one has failed.
    pub(super) closing_connections: Vec<Connection>,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) has_expiring_guest: bool,
    /// Whether the host itself uses a LUN of this session, for example to boot.
    pub(super) has_host_disk: bool,
    pub(super) is_logged_in: bool,
    /// Seconds, or `off`.
    pub(super) recovery_timeout: String,
    pub(super) connection: Option<Connection>,
    pub(super) portal_port: Option<u16>,
    pub(super) pending_commands: u64,
    pub(super) completed_commands: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    SetRecoveryTimeout { session: String, value: String },
    DestroyConnections(Vec<Connection>),
    FailIfNoPath { map: String },
}

/// What a restarted process must know about a session.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SessionChange {
    /// The `recovery_tmo` to restore.
    original_timeout: Option<String>,
    /// The target's ports. There are several if it has redirected the login.
    ports: BTreeSet<u16>,
}

#[derive(Debug, Default)]
struct TrackedSession {
    change: SessionChange,
    /// The number of completed commands, and when it was first seen.
    completed_count_and_since_ns: Option<(u64, u64)>,
    /// The session has failed, and none of its sockets is left.
    is_drained: bool,
}

#[derive(Debug)]
pub(super) struct Planner {
    sessions: BTreeMap<String, TrackedSession>,
    next_fail_if_no_path_ns: u64,
    safe_until_ns: u64,
}

impl Planner {
    /// `changes` are those of an earlier process, whose sessions may have failed since.
    pub(super) fn new(changes: BTreeMap<String, SessionChange>) -> Planner {
        let safe_until_ns = if changes.is_empty() { u64::MAX } else { 0 };
        let sessions =
            changes.into_iter().map(|(name, change)| (name, TrackedSession { change, ..Default::default() }));
        Planner { sessions: sessions.collect(), next_fail_if_no_path_ns: 0, safe_until_ns }
    }

    pub(super) fn changes(&self) -> BTreeMap<String, SessionChange> {
        self.sessions.iter().map(|(name, tracked)| (name.clone(), tracked.change.clone())).collect()
    }

    /// The tracked sessions whose sockets must be checked if they are not logged in.
    pub(super) fn undrained_sessions(&self) -> BTreeSet<String> {
        self.sessions.iter().filter(|(_, tracked)| !tracked.is_drained).map(|(name, _)| name.clone()).collect()
    }

    /// From this time on, a failed write of an overdue guest may be in a socket, so the device must not be pinged.
    pub(super) fn safe_until_ns(&self) -> u64 {
        self.safe_until_ns
    }

    /// `overdue_ns` is when the first expiring guest must be quiesced.
    pub(super) fn plan(&mut self, snapshot: &Snapshot, overdue_ns: Option<u64>, now_ns: u64) -> Vec<Action> {
        let remaining_ns = overdue_ns.map_or(u64::MAX, |overdue_ns| overdue_ns.saturating_sub(now_ns));
        let (mut actions, mut stalled_connections, mut stale_connections) = (Vec::new(), Vec::new(), Vec::new());
        self.sessions.retain(|name, _| snapshot.sessions.contains_key(name));
        for (name, session) in &snapshot.sessions {
            let tracked = self.sessions.entry(name.clone()).or_default();
            tracked.change.ports.extend(session.portal_port);
            tracked.change.ports.extend(session.connection.map(|connection| connection.remote.port()));
            stale_connections.extend(tracked.stale_connections(session, &snapshot.closing_connections));
            let may_abort = session.has_expiring_guest && !session.has_host_disk;
            if let Some(value) = tracked.next_recovery_timeout(session, may_abort.then_some(remaining_ns)) {
                actions.push(Action::SetRecoveryTimeout { session: name.clone(), value });
            }
            if tracked.has_stalled(session, now_ns) && may_abort && remaining_ns == 0 {
                stalled_connections.extend(session.connection);
                tracked.completed_count_and_since_ns = None;
            }
            let is_restored = tracked.change.original_timeout.is_none();
            if !session.has_expiring_guest && is_restored && (session.is_logged_in || tracked.is_drained) {
                self.sessions.remove(name);
            }
        }

        self.safe_until_ns = if self.sessions.values().all(|tracked| tracked.is_drained) {
            u64::MAX
        } else if stale_connections.is_empty() {
            // A session may fail just after this scan and let an overdue guest quiesce. Pings then wait for the next scan.
            overdue_ns.unwrap_or(now_ns + SCAN_VALIDITY_NS)
        } else {
            self.safe_until_ns.min(overdue_ns.unwrap_or(u64::MAX))
        };
        stalled_connections.append(&mut stale_connections);
        if !stalled_connections.is_empty() {
            actions.push(Action::DestroyConnections(stalled_connections));
        }
        if remaining_ns == 0 && now_ns >= self.next_fail_if_no_path_ns && !snapshot.failed_maps.is_empty() {
            self.next_fail_if_no_path_ns = now_ns + FAIL_IF_NO_PATH_INTERVAL_NS;
            actions.extend(snapshot.failed_maps.iter().map(|map| Action::FailIfNoPath { map: map.clone() }));
        }
        actions
    }
}

impl TrackedSession {
    /// The kernel only shuts a failed connection down (`iscsi_sw_tcp_release_conn`), which keeps its send queue. iscsid
    /// discards that queue, but it may have hung or died.
    fn stale_connections(&mut self, session: &Session, closing: &[Connection]) -> Vec<Connection> {
        if session.is_logged_in || self.is_drained {
            self.is_drained = !session.is_logged_in;
            return Vec::new();
        }
        let stale: Vec<_> =
            closing.iter().filter(|it| self.change.ports.contains(&it.remote.port())).copied().collect();
        self.is_drained = stale.is_empty();
        stale
    }

    /// The value to write, if any: at most `limit_ns`, or else the original one. The kernel starts the timer when the
    /// connection fails (`__iscsi_block_session`) and rejects a new value from then on, so the limit has to be in place
    /// beforehand.
    fn next_recovery_timeout(&mut self, session: &Session, limit_ns: Option<u64>) -> Option<String> {
        if !session.is_logged_in {
            return None;
        }
        let original_timeout = self.change.original_timeout.take().unwrap_or_else(|| session.recovery_timeout.clone());
        let limit =
            limit_ns.map(|ns| ns / SECOND_NS).filter(|limit| *limit < original_timeout.parse().unwrap_or(u64::MAX));
        let desired_timeout = limit.map_or_else(|| original_timeout.clone(), |limit| limit.to_string());
        let is_current = desired_timeout == session.recovery_timeout;
        self.change.original_timeout = (limit.is_some() || !is_current).then_some(original_timeout);
        (!is_current).then_some(desired_timeout)
    }

    fn has_stalled(&mut self, session: &Session, now_ns: u64) -> bool {
        let unchanged =
            self.completed_count_and_since_ns.filter(|(completed, _)| *completed == session.completed_commands);
        let (_, since_ns) =
            *self.completed_count_and_since_ns.insert(unchanged.unwrap_or((session.completed_commands, now_ns)));
        session.is_logged_in && session.pending_commands > 0 && now_ns >= since_ns + STALL_TIMEOUT_NS
    }
}
