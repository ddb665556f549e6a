//! Checks the responses that clients receive.

use statemachine::command::Request;
use statemachine::fold::Decision;
use statemachine::rejection::Rejection;
use statemachine::{Fold, HostId, Seq};

use super::Checker;
use crate::sim::coverage::CoveragePoint;

impl Checker {
    /// An acknowledged command must be in the log (D1).
    pub fn record_acknowledgement(&mut self, key: &str, seq: Seq) {
        self.coverage.add(CoveragePoint::AcceptedCommands, 1);
        if seq <= self.fold.head.seq {
            self.check_key_logged(seq, key);
        } else if let Some(other_key) = self.unverified_acks.insert(seq, key.to_owned())
            && other_key != key
        {
            self.record_violation("D1", format!("seq {seq} was given to {other_key} and to {key}"));
        }
    }

    pub(super) fn check_key_logged(&mut self, seq: Seq, key: &str) {
        let logged_key = self.logged_keys.get(&seq);
        if logged_key.is_none_or(|logged_key| logged_key != key) {
            self.record_violation("D1", format!("{key} was acknowledged as batch {seq}, which is {logged_key:?}"));
        }
    }

    /// A successful response must be based on a state that is no older than the request.
    pub fn check_response(&mut self, key: &str, sent_seq: Seq, seq: Seq) {
        if seq < sent_seq {
            self.record_violation(
                "D1",
                format!("{key} succeeded as of {seq}, but was sent when the log was at {sent_seq}"),
            );
        }
    }

    /// A rejection must be valid for some committed state since the request was sent.
    pub fn check_rejection(&mut self, request: &Request, sent_seq: Seq, rejection: &Rejection) {
        let history_covers_request = self.recent_folds.front().is_some_and(|oldest| oldest.head.seq <= sent_seq);
        // The log does not record which voters responded to the leader's probe.
        let protects_quorum = rejection.to_string().contains("the site would have no quorum");
        let gives_same_rejection = |fold: &Fold| match fold.decide(request, fold.stamp.wall_ms) {
            Decision::Rejected(reason) => reason == *rejection,
            Decision::Batch { .. } => protects_quorum,
            Decision::NoChange(_) => false,
        };
        let folds_since_sent = self.recent_folds.iter().rev().take_while(|fold| fold.head.seq >= sent_seq);
        if history_covers_request && !folds_since_sent.into_iter().any(gives_same_rejection) {
            let key = request.idempotency.as_ref().map_or("", |idempotency| &idempotency.key);
            let message =
                format!("{key} was rejected for a reason that never held since it was sent at {sent_seq}: {rejection}");
            self.record_violation("D1", message);
        }
    }

    /// A linearizable read that began after these acknowledgements must see them.
    pub fn check_read(&mut self, host: HostId, read_seq: Seq, acknowledged: Seq) {
        if read_seq < acknowledged {
            self.record_violation(
                "D1",
                format!("a read on host {host} saw {read_seq} after {acknowledged} was acknowledged"),
            );
        }
    }
}
