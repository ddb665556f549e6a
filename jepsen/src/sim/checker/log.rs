//! Checks the log: each host's copy, leadership, and the on-disk store.

use consensus::decider::Leadership;
use futures::FutureExt;
use statemachine::batch::Batch;
use statemachine::fold::Applied;
use statemachine::state::Liveness;
use statemachine::{Event, Fold, HostId, invariants};

use super::{Checker, HostObservation, LogPoint};
use crate::sim::coverage::CoveragePoint;
use crate::sim::host::{Host, SimNode};

/// Batches taken from a host at a time.
pub(super) const READ_BATCHES: usize = 256;
pub(super) const READ_BYTES: usize = 4 << 20;
/// Number of recent states that are kept for checking rejections.
const MAX_RECENT_FOLDS: usize = 512;

impl Checker {
    pub(super) fn check_log(&mut self, host: &Host) {
        let (Some(process), Some(hostd)) = (&host.process, host.hostd()) else { return };
        let observation = self.observations.entry(host.id).or_default();
        if observation.process_generation != process.incarnation.number {
            // Reset the volatile observations of the previous life.
            *observation = HostObservation {
                process_generation: process.incarnation.number,
                unreachable_since_ms: observation.unreachable_since_ms,
                unreachable_ranges: std::mem::take(&mut observation.unreachable_ranges),
                ..HostObservation::default()
            };
        }
        let fold = hostd.node.fold();
        if fold.head.seq != observation.head {
            observation.head = fold.head.seq;
            self.catch_up_from(&hostd.node, host.id);
            self.check_fold_matches_log(host.id, &fold);
        }
    }

    /// Extends the reference log with the batches that this host has applied.
    fn catch_up_from(&mut self, node: &SimNode, host: HostId) {
        while self.fold.head.seq < node.fold().head.seq {
            let read = node.events().read(self.fold.head.seq, READ_BATCHES, READ_BYTES).now_or_never();
            let batches = match read {
                Some(Ok(batches)) => batches,
                other => {
                    let message = format!("host {host} does not serve what follows {}: {other:?}", self.fold.head.seq);
                    return self.record_violation("E1", message);
                }
            };
            if batches.is_empty() {
                return self.record_violation("E1", format!("host {host} serves nothing after {}", self.fold.head.seq));
            }
            for stored in batches {
                let Ok(batch) = stored.encoded.decode() else {
                    return self.record_violation("E1", format!("batch {} of host {host} does not decode", stored.seq));
                };
                let before = self.fold.state.clone();
                match self.fold.apply_encoded(&stored.encoded) {
                    Ok(Applied::Applied(seq)) if seq == stored.seq => {}
                    other => {
                        return self.record_violation(
                            "E1",
                            format!("batch {} of host {host} does not follow: {other:?}", stored.seq),
                        );
                    }
                }
                self.record_batch(&batch, &before);
                if self.violation.is_some() {
                    return;
                }
            }
        }
    }

    fn record_batch(&mut self, batch: &Batch, before: &statemachine::state::State) {
        let seq = self.fold.head.seq;
        self.log_points.push(LogPoint { hash: self.fold.head.hash, digest: self.fold.state.digest() });
        let mut violations = invariants::check_step(before, &self.fold.state);
        violations.extend(invariants::check(&self.fold.state));
        if let Some(violation) = violations.into_iter().next() {
            self.record_violation(violation.invariant, format!("by batch {seq}: {}", violation.description));
        }
        self.head_history.push((self.now_ms, seq));
        self.recent_folds.push_back(self.fold.clone());
        if self.recent_folds.len() > MAX_RECENT_FOLDS {
            self.recent_folds.pop_front();
        }
        if let Some(key) = &batch.idempotency {
            self.logged_keys.insert(seq, key.key.clone());
        }
        if let Some(key) = self.unverified_acks.remove(&seq) {
            self.check_key_logged(seq, &key);
        }
        let now_ms = self.now_ms;
        for (id, host) in self.fold.state.hosts.iter() {
            let is_lost = host.liveness == Liveness::Unreachable;
            let observation = self.observations.entry(*id).or_default();
            if !is_lost {
                observation.unreachable_since_ms = None;
                if let Some((_, end @ None)) = observation.unreachable_ranges.last_mut() {
                    *end = Some(seq);
                }
            } else if observation.unreachable_since_ms.is_none() {
                observation.unreachable_since_ms = Some(now_ms);
                observation.unreachable_ranges.push((seq, None));
                self.coverage.add(CoveragePoint::HostsLost, 1);
            }
        }
        let was_host_removed = before.removed_hosts.iter().count() < self.fold.state.removed_hosts.iter().count();
        self.coverage.add(CoveragePoint::HostsRemoved, u64::from(was_host_removed));
        let fenced = batch.events.iter().filter(|event| matches!(event, Event::HostFenced(_))).count();
        self.coverage.add(CoveragePoint::HostsFenced, fenced as u64);
    }

    /// E2: equal seq, equal chain, equal digest.
    fn check_fold_matches_log(&mut self, host: HostId, fold: &Fold) {
        let Some(log_point) = self.log_points.get(fold.head.seq.0 as usize).copied() else { return };
        if log_point.hash != fold.head.hash {
            self.record_violation("E2", format!("batch {} of host {host} differs from the log", fold.head.seq));
        } else if log_point.digest != fold.state.digest() {
            self.record_violation("E2", format!("the state of host {host} at {} differs from the log", fold.head.seq));
        }
    }

    pub(super) fn check_leadership(&mut self, host: &Host, node: &SimNode) {
        let Leadership::Leading { session, ready } = *node.leadership().borrow() else { return };
        let metrics = node.metrics();
        if !metrics.is_leader {
            // Just deposed: the term has already advanced, but the decider has not noticed yet.
            return;
        }
        let term = metrics.term;
        let Some(observation) = self.observations.get_mut(&host.id) else { return };
        if session != observation.session {
            let same_term = observation.session != 0 && observation.session_term == term;
            (observation.session, observation.session_term) = (session, term);
            self.coverage
                .add(if same_term { CoveragePoint::RejectedProposals } else { CoveragePoint::LeaderChanges }, 1);
        }
        if !ready {
            return;
        }
        // Standard Raft has one leader a term; and a life never inherits the lead of the one before it (C2).
        let (id, incarnation) = *self.leader_by_term.entry(term).or_insert((host.id, host.process_starts));
        if (id, incarnation) != (host.id, host.process_starts) {
            let message = format!(
                "host {} in life {} leads term {term} that host {id} led in life {incarnation}",
                host.id, host.process_starts
            );
            self.record_violation("C2", message);
        }
    }

    pub(super) fn check_store(&mut self, host: HostId, node: &SimNode) {
        let metrics = node.metrics();
        let Some(observation) = self.observations.get_mut(&host) else { return };
        let installs = metrics.disk.snapshots_installed;
        let superseded = metrics.disk.batches_superseded;
        self.coverage.add(CoveragePoint::SnapshotInstalls, installs.saturating_sub(observation.snapshots_installed));
        self.coverage.add(CoveragePoint::SupersededBatches, superseded.saturating_sub(observation.batches_superseded));
        self.coverage.add(CoveragePoint::Purges, u64::from(metrics.purged_index > observation.purged_index));
        (observation.snapshots_installed, observation.batches_superseded, observation.purged_index) =
            (installs, superseded, metrics.purged_index);
        let pulled = metrics.disk.batches_pulled;
        self.coverage.add(CoveragePoint::PulledBatches, pulled.saturating_sub(observation.batches_pulled));
        let has_joined_raft = pulled > 0 && metrics.applied_index > 0;
        self.coverage.add(CoveragePoint::PullersJoinedRaft, u64::from(has_joined_raft && !observation.has_joined_raft));
        (observation.batches_pulled, observation.has_joined_raft) = (pulled, has_joined_raft);
        if metrics.is_leader {
            let voters = node.status().voters;
            if voters != self.voters {
                self.voters = voters;
                self.coverage.add(CoveragePoint::MembershipChanges, 1);
            }
        }
    }
}
