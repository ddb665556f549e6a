//! The state of one decider session, without clock or runtime: the decided batches, the entries in flight and the
//! waiting callers.

use std::collections::VecDeque;
use std::mem;

use statemachine::batch::{EncodedBatch, MAX_BATCH_LEN};
use statemachine::command::Request;
use statemachine::fold::{Applied, CommandResponse, Decision};
use statemachine::mutant::{self, Mutant};
use statemachine::{Fold, Rejection, Seq};

/// A group commit holds at most this many commands and about this many bytes.
pub const MAX_ENTRY_COMMANDS: usize = 512;
pub const TARGET_ENTRY_BYTES: usize = 512 << 10;
/// With this many entries in flight, the open entry collects commands until one is applied. Each entry costs every host a
/// sync and several packets, whatever its size.
const PIPELINE_DEPTH: usize = 2;
/// The limit of entries in flight. Only full entries go beyond [`PIPELINE_DEPTH`], to fill a link with a long round trip.
const MAX_ENTRIES_IN_FLIGHT: usize = 16;

/// The caller's result. It is released once an entry proposed after the decision is applied.
pub type Outcome = Result<CommandResponse, Rejection>;

/// Why a session must end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionError {
    /// One of our batches did not follow the head, because another batch was applied first.
    Superseded { expected: Seq },
    /// The log returned results for other batches than were proposed.
    UnexpectedResult { expected: Seq, got: Option<Applied> },
}

impl std::fmt::Display for SessionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SessionError::Superseded { expected } => write!(f, "batch {expected} was superseded"),
            SessionError::UnexpectedResult { expected, got: Some(actual) } => {
                write!(f, "expected batch {expected}, applied {actual:?}")
            }
            SessionError::UnexpectedResult { expected, got: None } => {
                write!(f, "batch {expected} came back without a result")
            }
        }
    }
}

struct HeldResponse<W> {
    /// The number of the entry that must be applied first: the one that closes this decision's group. It contains or
    /// follows all earlier decisions, and its commit proves that this host was the leader at the decision. Otherwise a
    /// rejection or a no-op success could come from a deposed leader.
    required_entry_count: u64,
    waiter: W,
    outcome: Outcome,
}

/// `W` identifies a waiting caller: a oneshot sender in production, a name in tests.
pub struct DeciderSession<W> {
    /// The applied state plus everything decided since.
    speculative_fold: Fold,
    applied: Seq,
    /// Decided, not yet proposed.
    pending_batches: Vec<EncodedBatch>,
    pending_bytes: usize,
    pending_commands: usize,
    /// The first and last seq of each proposed entry, oldest first. The range is empty for an entry that only confirms
    /// the leadership.
    in_flight: VecDeque<(Seq, Seq)>,
    /// The number of entries applied in this session.
    entries_applied: u64,
    /// In the order of decisions, so in order of entries.
    held_responses: VecDeque<HeldResponse<W>>,
}

impl<W> DeciderSession<W> {
    /// Starts a session on the fold in which its barrier is applied.
    pub fn begin(applied: &Fold) -> DeciderSession<W> {
        DeciderSession {
            speculative_fold: applied.clone(),
            applied: applied.head.seq,
            pending_batches: Vec::new(),
            pending_bytes: 0,
            pending_commands: 0,
            in_flight: VecDeque::new(),
            entries_applied: 0,
            held_responses: VecDeque::new(),
        }
    }

    /// Decides one request. [`Self::pop_ready_response`] returns its waiter once the entry of its group is applied.
    pub fn decide(&mut self, request: &Request, wall_ms: u64, waiter: W) {
        self.pending_commands += 1;
        let outcome = match self.speculative_fold.decide(request, wall_ms) {
            Decision::Rejected(rejection) => Err(rejection),
            Decision::NoChange(response) => Ok(response),
            // A batch that no host would decode must not reach the log.
            Decision::Batch { encoded, .. } if encoded.as_bytes().len() > MAX_BATCH_LEN => {
                Err(too_large_rejection(&encoded))
            }
            Decision::Batch { batch, encoded, response } => {
                self.speculative_fold.append(&batch, &encoded);
                self.pending_bytes += encoded.as_bytes().len();
                self.pending_batches.push(encoded);
                Ok(response)
            }
        };
        let releases_early = match outcome {
            Ok(_) => mutant::is_on(Mutant::AcknowledgeBeforeQuorum),
            Err(_) => mutant::is_on(Mutant::RejectBeforeApply),
        };
        if releases_early {
            self.held_responses.push_front(HeldResponse { required_entry_count: 0, waiter, outcome });
            return;
        }
        let required_entry_count = self.entries_applied + self.in_flight.len() as u64 + 1;
        self.held_responses.push_back(HeldResponse { required_entry_count, waiter, outcome });
    }

    /// Whether the open entry has reached its limit.
    pub fn is_full(&self) -> bool {
        self.pending_commands >= MAX_ENTRY_COMMANDS || self.pending_bytes >= TARGET_ENTRY_BYTES
    }

    /// Whether the open entry should be proposed now.
    pub(crate) fn should_propose(&self) -> bool {
        let limit = if self.is_full() { MAX_ENTRIES_IN_FLIGHT } else { PIPELINE_DEPTH };
        self.pending_commands > 0 && self.in_flight.len() < limit
    }

    /// Closes the open entry for proposing. `None` if nothing was decided, and empty if the decisions changed nothing.
    pub fn take_entry(&mut self) -> Option<Vec<EncodedBatch>> {
        if mem::take(&mut self.pending_commands) == 0 {
            return None;
        }
        self.pending_bytes = 0;
        let batches = mem::take(&mut self.pending_batches);
        let last = self.speculative_fold.head.seq;
        let first = Seq(last.0 + 1 - batches.len() as u64);
        self.in_flight.push_back((first, last));
        Some(batches)
    }

    /// Records that the oldest entry in flight was applied with these results.
    pub fn on_entry_applied(&mut self, results: &[Applied]) -> Result<(), SessionError> {
        let Some((first, last)) = self.in_flight.pop_front() else {
            return Err(SessionError::UnexpectedResult {
                expected: self.applied.next(),
                got: results.first().copied(),
            });
        };
        let mut expected = first;
        let mut results = results.iter();
        while expected <= last {
            match results.next() {
                Some(Applied::Applied(seq)) if *seq == expected => expected = expected.next(),
                Some(Applied::Superseded) => return Err(SessionError::Superseded { expected }),
                actual => return Err(SessionError::UnexpectedResult { expected, got: actual.copied() }),
            }
        }
        self.applied = last;
        self.entries_applied += 1;
        Ok(())
    }

    /// The next waiter whose entry is applied, with its outcome.
    pub fn pop_ready_response(&mut self) -> Option<(W, Outcome)> {
        if self.held_responses.front()?.required_entry_count > self.entries_applied {
            return None;
        }
        self.held_responses.pop_front().map(|held| (held.waiter, held.outcome))
    }

    /// Ends the session, and returns the waiters that must retry.
    pub fn into_waiters(self) -> impl Iterator<Item = W> {
        self.held_responses.into_iter().map(|held| held.waiter)
    }
}

fn too_large_rejection(sealed: &EncodedBatch) -> Rejection {
    Rejection::Invalid {
        field: "command".to_owned(),
        why: format!(
            "its events take {} bytes, but the limit for one command is {MAX_BATCH_LEN}",
            sealed.as_bytes().len()
        ),
    }
}

#[cfg(test)]
mod tests;
