//! Rewrites a store so that its host is the only member, after the quorum is permanently lost ([`crate::recover`]).
//!
//! Every entry of the local log is treated as committed. At worst, the host lacks acknowledged entries that it never
//! received. An entry that it has but that was never acknowledged was not reported to any client as rejected either.
//! The membership becomes this host alone, as if a membership entry had set it, and the log is left empty after a
//! snapshot at its last position.

use std::collections::{BTreeMap, BTreeSet};

use openraft::storage::RaftLogStorage;
use serde::Serialize;
use statemachine::fold::Applied;
use statemachine::{Fold, HostId};

use super::{Store, StoreError};
use crate::types::{Entry, LogId, Membership, Payload, PeerAddress, StoredMembership, TypeConfig, Vote};

const READ_BATCHES: usize = 4096;
const READ_BYTES: usize = 4 << 20;

/// The end of a host's log. Of two members, the one with the higher term, then the higher index, has every acknowledged
/// entry that the other has (Raft's election restriction).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LastEntry {
    pub term: u64,
    pub index: u64,
}

/// The state that a host would recover with.
pub struct RecoverableState {
    pub fold: Fold,
    /// `None` on a host that pulled, whose batches are all committed.
    pub last_entry: Option<LastEntry>,
}

impl Store {
    /// Folds everything on this host, read-only: the snapshot, the sealed events after it (which are committed), and
    /// every entry of the local log.
    pub async fn recoverable_state(&self) -> Result<RecoverableState, StoreError> {
        let mut fold = self.fold_sealed().await?;
        self.for_each_unapplied_entry(async |entry| {
            if let Payload::Normal(proposal) = &entry.payload {
                for sealed in proposal.batches.iter() {
                    fold.apply_encoded(sealed)?;
                }
            }
            Ok(())
        })
        .await?;
        let last_entry =
            self.last_entry().map(|last_entry| LastEntry { term: last_entry.leader_id.term, index: last_entry.index });
        Ok(RecoverableState { fold, last_entry })
    }

    fn last_entry(&self) -> Option<LogId> {
        self.log.reader().last_log_id().max(self.state_machine.applied.last_applied)
    }

    async fn fold_sealed(&self) -> Result<Fold, StoreError> {
        let mut fold = self.state_machine.applied.fold.clone();
        loop {
            let (segments, after) = (self.state_machine.segments.clone(), fold.head.seq);
            let read = move || segments.read_sealed(after, READ_BATCHES, READ_BYTES);
            let batches = self.state_machine.platform.run_disk_io(read).await.ok_or(StoreError::ShuttingDown)??;
            if batches.is_empty() {
                return Ok(fold);
            }
            for batch in batches {
                if fold.apply_encoded(&batch.encoded)? == Applied::Superseded {
                    let why = format!("event {} does not follow the snapshot of this host", batch.seq);
                    return Err(StoreError::CannotRebuild { why });
                }
            }
        }
    }

    async fn for_each_unapplied_entry(
        &self,
        mut visit: impl AsyncFnMut(&Entry) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let log = self.log.reader();
        let Some(last) = log.last_log_id() else { return Ok(()) };
        let mut next = self.state_machine.applied.last_applied.map_or(0, |applied| applied.index + 1);
        while next <= last.index {
            let entries = log.read_chunk(next, last.index + 1).await.map_err(StoreError::Log)?;
            let Some(last_index) = entries.last().map(|entry| entry.log_id.index) else { break };
            for entry in &entries {
                visit(entry).await?;
            }
            next = last_index + 1;
        }
        Ok(())
    }

    /// Makes `host` the only member. Durable on return; a power loss before that leaves the previous log and state.
    pub async fn force_single_member(mut self, host: HostId, address: String) -> Result<(), StoreError> {
        // A host that pulled has no log, so it starts one.
        let last = self.last_entry().unwrap_or_else(|| LogId::new_term_index(1, 1));
        self.state_machine.applied.fold = self.fold_sealed().await?;
        let mut entries = Vec::new();
        self.for_each_unapplied_entry(async |entry| {
            entries.push(entry.clone());
            Ok(())
        })
        .await?;
        for entry in &entries {
            self.state_machine.apply_entry(entry).await?;
        }
        let nodes = BTreeMap::from([(host.0, PeerAddress { address })]);
        let membership = Membership::new(vec![BTreeSet::from([host.0])], nodes);
        let membership = membership.map_err(|error| StoreError::CannotRebuild { why: error.to_string() })?;
        self.state_machine.applied.last_applied = Some(last);
        self.state_machine.applied.membership = StoredMembership::new(Some(last), membership);
        // openraft elects a sole voter at once only if it holds its own vote. With a vote for the former leader, the host
        // would follow that leader, and forward commands to it, for a lease and an election timeout.
        let voted_term = self.log.reader().vote().map_or(0, |vote| vote.leader_id.term);
        let vote = Vote::new(voted_term.max(last.leader_id.term) + 1, host.0);
        RaftLogStorage::<TypeConfig>::save_vote(&mut self.log, &vote).await.map_err(StoreError::Log)?;
        self.state_machine.build_snapshot_now().await?;
        // The snapshot is now current, and covers the whole log.
        RaftLogStorage::<TypeConfig>::purge(&mut self.log, last).await.map_err(StoreError::Log)?;
        self.close().await;
        Ok(())
    }

    /// Closes the store and releases the directory.
    pub async fn close(self) {
        let closing = self.closing.clone();
        drop(self);
        closing.closed().await;
    }
}
