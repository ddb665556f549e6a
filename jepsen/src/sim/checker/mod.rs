//! The invariant checker. It observes all hosts, keeps a reference copy of the log, and reports the first violation
//! (docs/design/README.md, *Invariants*). Invariants of a single state are in [`statemachine::invariants`], which that
//! crate's tests also check.

mod convergence;
mod grants;
mod guests;
mod log;
mod responses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use statemachine::batch::ChainHash;
use statemachine::digest::Digest;
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::{Fold, HostId, Seq};

use crate::sim::coverage::Coverage;
use crate::sim::host::Host;
use crate::sim::network::Network;

const STORE_CHECK_INTERVAL_MS: u64 = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: &'static str,
    pub message: String,
    pub at_ms: u64,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s: {}", self.invariant, self.at_ms as f64 / 1000.0, self.message)
    }
}

#[derive(Clone, Copy)]
struct LogPoint {
    hash: ChainHash,
    digest: Digest,
}

/// The checker's observations of one host.
#[derive(Default)]
struct HostObservation {
    process_generation: u64,
    head: Seq,
    session: u64,
    session_term: u64,
    snapshots_installed: u64,
    batches_superseded: u64,
    purged_index: u64,
    batches_pulled: u64,
    has_joined_raft: bool,
    /// Since when the log has marked the host unreachable.
    unreachable_since_ms: Option<u64>,
    /// Half-open seq ranges in which the host was unreachable.
    unreachable_ranges: Vec<(Seq, Option<Seq>)>,
    granted_deadline_ns: u64,
    /// When it was last seen leading, in this life of its hostd.
    last_leader_ms: Option<u64>,
}

pub struct Checker {
    pub fold: Fold,
    log_points: Vec<LogPoint>,
    /// Recent folds, newest last.
    recent_folds: VecDeque<Fold>,
    /// When the log was first seen at a seq.
    head_history: Vec<(u64, Seq)>,
    /// Epochs that a grant to a host has named.
    granted_epochs: BTreeSet<(HostId, Epoch)>,
    /// Key of an accepted command, by the seq of its batch.
    logged_keys: BTreeMap<Seq, String>,
    /// Acknowledged commands that are not yet in the reference log.
    unverified_acks: BTreeMap<Seq, String>,
    observations: BTreeMap<HostId, HostObservation>,
    launched_epochs: BTreeSet<(VmId, Epoch)>,
    /// Suspension files from which a guest has resumed.
    resumed_suspensions: BTreeSet<(VmId, MigrationId)>,
    /// Which life of which host led in a term.
    leader_by_term: BTreeMap<u64, (HostId, u64)>,
    voters: Vec<HostId>,
    pub coverage: Coverage,
    pub violation: Option<Violation>,
    now_ms: u64,
}

impl Default for Checker {
    fn default() -> Self {
        let fold = Fold::default();
        let origin = LogPoint { hash: fold.head.hash, digest: fold.state.digest() };
        Checker {
            fold,
            log_points: vec![origin],
            recent_folds: VecDeque::new(),
            head_history: Vec::new(),
            granted_epochs: BTreeSet::new(),
            logged_keys: BTreeMap::new(),
            unverified_acks: BTreeMap::new(),
            observations: BTreeMap::new(),
            launched_epochs: BTreeSet::new(),
            resumed_suspensions: BTreeSet::new(),
            leader_by_term: BTreeMap::new(),
            voters: Vec::new(),
            coverage: Coverage::default(),
            violation: None,
            now_ms: 0,
        }
    }
}

impl Checker {
    fn record_violation(&mut self, invariant: &'static str, message: String) {
        let at_ms = self.now_ms;
        self.violation.get_or_insert(Violation { invariant, message, at_ms });
    }

    /// Checks all invariants after a step.
    pub fn check_all(&mut self, hosts: &BTreeMap<HostId, Host>, network: &Network, now_ms: u64) {
        self.now_ms = now_ms;
        for host in hosts.values() {
            self.check_log(host);
        }
        for host in hosts.values() {
            self.check_node(host, network);
        }
        let mut running_on = BTreeMap::new();
        for host in hosts.values() {
            self.check_guests(host, &mut running_on);
        }
    }

    fn check_node(&mut self, host: &Host, network: &Network) {
        let Some(hostd) = host.hostd() else { return };
        self.check_leadership(host, &hostd.node);
        if self.now_ms.is_multiple_of(STORE_CHECK_INTERVAL_MS) {
            self.check_store(host.id, &hostd.node);
        }
        self.check_lease(host, &hostd, network);
    }

    /// Records a fatal exit of hostd on a healthy disk, which is a violation.
    pub fn on_hostd_failure(&mut self, host: HostId, reason: &str) {
        self.record_violation("D1", format!("host {host} gave up: {reason}"));
    }

    pub fn on_panic(&mut self, message: &str) {
        self.record_violation("panic", message.to_owned());
    }

    pub fn report_timeout(&mut self, what: &str) {
        self.record_violation("L1", format!("timed out: {what}"));
    }

    /// A host that was removed before it ever ran stays away.
    pub fn is_host_admitted(&self, host: HostId) -> bool {
        !self.fold.state.removed_hosts.contains(&host)
    }
}
