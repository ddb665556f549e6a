//! The configuration of a Raft node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::store::StoreConfig;
use crate::transport::Peer;

const UNLIMITED_REPLICATION_LAG: u64 = 1 << 40;

/// Election and heartbeat times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
}

impl Default for Timers {
    /// Fails over in 0.9 to 1.2 s, with round trips of up to 25 ms.
    fn default() -> Timers {
        Timers { heartbeat_ms: 100, election_min_ms: 300, election_max_ms: 600 }
    }
}

impl Timers {
    /// For emulated hosts, whose round trips reach 50 ms; fails over in about 2 s.
    pub fn slow() -> Timers {
        Timers { heartbeat_ms: 200, election_min_ms: 600, election_max_ms: 1200 }
    }
}

#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Holds the log, the event segments and the transport's keys.
    pub data_dir: PathBuf,
    /// Where the transport listens (7443/udp).
    pub listen: SocketAddr,
    /// `address:port` under which other hosts reach this one.
    pub address: String,
    /// The hosts that this host learned of when it joined. It pulls from them until the log lists others.
    pub peers: Vec<Peer>,
    pub timers: Timers,
    /// The timeout from forwarding a command to its response, after which the caller must retry.
    pub propose_timeout_ms: u64,
    /// The timeout from requesting a linearizable read until this host has applied it.
    pub read_timeout_ms: u64,
    /// Log entries between two snapshots.
    pub snapshot_interval_entries: u64,
    /// Sizes of the stores' files.
    pub store: StoreConfig,
    /// Log entries kept before a snapshot, so that a briefly unreachable host needs no snapshot.
    pub retained_log_entries: u64,
    /// A puller that is more than this many batches behind a snapshot gets the snapshot instead.
    pub snapshot_lag_threshold: u64,
    /// A voter that is unreachable for this long is replaced.
    pub replace_voter_after_ms: u64,
}

impl NodeConfig {
    pub fn new(data_dir: impl Into<PathBuf>, listen: SocketAddr, address: impl Into<String>) -> NodeConfig {
        NodeConfig {
            data_dir: data_dir.into(),
            listen,
            address: address.into(),
            peers: Vec::new(),
            timers: Timers::default(),
            propose_timeout_ms: 5_000,
            read_timeout_ms: 2_000,
            store: StoreConfig::default(),
            snapshot_interval_entries: 20_000,
            retained_log_entries: 5_000,
            snapshot_lag_threshold: 50_000,
            replace_voter_after_ms: 600_000,
        }
    }

    pub(super) fn propose_timeout(&self) -> Duration {
        Duration::from_millis(self.propose_timeout_ms)
    }

    pub(super) fn read_timeout(&self) -> Duration {
        Duration::from_millis(self.read_timeout_ms)
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.timers.heartbeat_ms)
    }

    /// openraft's settings. Each deviation from its defaults has a comment.
    pub(super) fn raft_config(&self) -> Result<Config, openraft::ConfigError> {
        let config = Config {
            cluster_name: "quorate".to_owned(),
            heartbeat_interval: self.timers.heartbeat_ms,
            election_timeout_min: self.timers.election_min_ms,
            election_timeout_max: self.timers.election_max_ms,
            // An isolated node must not raise the term.
            enable_pre_vote: Some(true),
            // A restarted leader would campaign without a pre-vote, even from a restored store (`super::restored`).
            enable_leader_restore: Some(false),
            // A leader without a quorum pauses all appends, so that voters that would reject it forever elect another
            // (docs/design/hazards.md, *late answers*). openraft requires at least lease + election timeout.
            quorum_loss_probe_interval: Some(REJECTED_LEADER_TIMEOUT_MS.max(2 * self.timers.election_max_ms)),
            // Repair a follower that was restored from an older copy. By default the leader panics in a debug build, and
            // stops replicating to it in a release build. `super::restored` keeps such a follower out of quorums.
            allow_log_reversion: Some(true),
            // Snapshots and purges are triggered here, after the segments that cover them are synced.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // A lagging host gets a snapshot only when the log that it needs is purged.
            replication_lag_threshold: UNLIMITED_REPLICATION_LAG,
            // Openraft's default of 200 ms would cut every real snapshot short.
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            ..Config::default()
        };
        config.validate()
    }
}

/// A leader that its voters have rejected for this long raises an alarm. It is also the length of its pauses.
pub(super) const REJECTED_LEADER_TIMEOUT_MS: u64 = 3_000;
/// The timeout for transferring and installing one snapshot.
pub(super) const SNAPSHOT_TIMEOUT_MS: u64 = 600_000;
