//! Checks the responses that clients receive.

use statemachine::command::Request;
use statemachine::fold::Decision;
use statemachine::rejection::Rejection;
use statemachine::{Fold, HostId, Seq};

use super::Checker;
use crate::sim::coverage::CoveragePoint;

impl Checker {
    /// An acknowledged command must be in the log (D1).
    pub fn acknowledged(&mut self, key: &str, seq: Seq) {
        self.coverage.add(CoveragePoint::AcceptedCommands, 1);
        if seq <= self.fold.head.seq {
            self.proven(seq, key);
        } else if let Some(other) = self.unproven.insert(seq, key.to_owned())
            && other != key
        {
            self.violate("D1", format!("seq {seq} was given to {other} and to {key}"));
        }
    }

    pub(super) fn proven(&mut self, seq: Seq, key: &str) {
        let found = self.keys.get(&seq);
        if found.is_none_or(|found| found != key) {
            self.violate("D1", format!("{key} was acknowledged as batch {seq}, which is {found:?}"));
        }
    }

    /// A successful response must be based on a state that is no older than the request.
    pub fn check_response(&mut self, key: &str, sent_seq: Seq, seq: Seq) {
        if seq < sent_seq {
            self.violate("D1", format!("{key} succeeded as of {seq}, but was sent when the log was at {sent_seq}"));
        }
    }

    /// A rejection must be valid for some committed state since the request was sent.
    pub fn check_rejection(&mut self, request: &Request, sent_seq: Seq, why: &Rejection) {
        let reaches_back = self.recent.front().is_some_and(|oldest| oldest.head.seq <= sent_seq);
        // The log does not record which voters responded to the leader's probe.
        let protects_quorum = why.to_string().contains("the site would have no quorum");
        let rejects_alike = |fold: &Fold| match fold.decide(request, fold.stamp.wall_ms) {
            Decision::Rejected(reason) => reason == *why,
            Decision::Batch { .. } => protects_quorum,
            Decision::Settled(_) => false,
        };
        let since = self.recent.iter().rev().take_while(|fold| fold.head.seq >= sent_seq);
        if reaches_back && !since.into_iter().any(rejects_alike) {
            let key = request.idempotency.as_ref().map_or("", |idempotency| &idempotency.key);
            let what =
                format!("{key} was rejected for a reason that never held since it was sent at {sent_seq}: {why}");
            self.violate("D1", what);
        }
    }

    /// A linearizable read that began after these acknowledgements must see them.
    pub fn read(&mut self, host: HostId, seen: Seq, acknowledged: Seq) {
        if seen < acknowledged {
            self.violate("D1", format!("a read on host {host} saw {seen} after {acknowledged} was acknowledged"));
        }
    }
}
