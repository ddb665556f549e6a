//! Pins the bytes of every Raft message to those of release 0.4. The encoding is positional, so an openraft release
//! that changes a type would otherwise split a site during its upgrade. The log and the snapshots store the same types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use openraft::raft::{
    AppendEntriesRequest, ConflictHint, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteResponse,
};
use serde::de::DeserializeOwned;
use statemachine::batch::EncodedBatch;
use statemachine::codec;

use super::*;
use crate::types::{Entry, Membership, Payload, PeerAddress, Proposal, StoredMembership, TokioRuntime};

/// Term, `Some`, host, committed.
const LEADER: &[u8] = &[3, 1, 7, 1];
const CANDIDATE: &[u8] = &[4, 1, 8, 0];
/// Term, index.
const LOG_ID: &[u8] = &[3, 42];
const NONE: &[u8] = &[0];
const SOME: &[u8] = &[1];
/// The voter sets {7} and {7, 8}, then the addresses of hosts 7, 8 and 9.
const JOINT_MEMBERSHIP: &[u8] = &[2, 1, 7, 2, 7, 8, 3, 7, 1, b'a', 8, 1, b'b', 9, 1, b'c'];

fn leader() -> Vote {
    Vote::new_committed(3, 7)
}

fn candidate() -> Vote {
    Vote::new(4, 8)
}

fn log_id() -> LogId {
    LogId::new_term_index(3, 42)
}

fn joint_membership() -> Membership {
    let nodes = [(7, "a"), (8, "b"), (9, "c")].map(|(host, address)| (host, PeerAddress { address: address.into() }));
    Membership::new(vec![BTreeSet::from([7]), BTreeSet::from([7, 8])], BTreeMap::from(nodes)).unwrap()
}

#[track_caller]
fn assert_encoding<T: Serialize + DeserializeOwned + Debug>(value: T, fields: &[&[u8]]) {
    let bytes = fields.concat();
    assert_eq!(codec::encode(&value), bytes, "{value:?}");
    assert_eq!(codec::encode(&codec::decode::<T>(&bytes).unwrap()), bytes, "{value:?}");
}

fn vote_request(leadership_transfer_from: Option<Vote>) -> VoteRequest<TypeConfig> {
    VoteRequest { vote: candidate(), last_log_id: Some(log_id()), leadership_transfer_from }
}

#[test]
fn votes_keep_their_encoding() {
    assert_encoding(VoteMessage::from_request(vote_request(None)), &[CANDIDATE, SOME, LOG_ID, &[0]]);
    assert_encoding(VoteMessage::from_request(vote_request(Some(leader()))), &[CANDIDATE, SOME, LOG_ID, &[1]]);
    let response = |last_log_id, is_granted| VoteResponse::<TypeConfig>::new(candidate(), last_log_id, is_granted);
    assert_encoding(response(Some(log_id()), false), &[CANDIDATE, &[0], SOME, LOG_ID]);
    assert_encoding(response(None, true), &[CANDIDATE, &[1], NONE]);
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
    let received =
        |from, voter_vote| VoteMessage::from_request(vote_request(from)).into_request::<TokioRuntime>(voter_vote);
    assert_eq!(received(Some(leader()), leader()), vote_request(Some(leader())));
    assert_eq!(received(None, leader()), vote_request(None));
    for other in [Vote::new_committed(2, 7), Vote::new_committed(4, 9), Vote::new(3, 9)] {
        assert_eq!(received(Some(leader()), other), vote_request(None), "{other}");
    }
}

#[test]
fn leadership_transfers_keep_their_encoding() {
    let request = TransferLeaderRequest::<TypeConfig>::new(leader(), 8, Some(log_id()));
    assert_encoding(request, &[LEADER, &[8], SOME, LOG_ID]);
    let assert_response = assert_encoding::<TransferLeaderResponse<TypeConfig>>;
    assert_response(Ok(()), &[&[0]]);
    let vote_changed = TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() };
    assert_response(Err(vote_changed), &[&[1, 0], LEADER, CANDIDATE]);
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: Some(log_id()), actual: None };
    assert_response(Err(not_flushed), &[&[1, 1], SOME, LOG_ID, NONE]);
}

#[test]
fn appends_keep_their_encoding() {
    let proposal = Proposal::new(vec![EncodedBatch::from_bytes(vec![5, 255])]);
    let payloads: [(Payload, &[&[u8]]); 3] = [
        (Payload::Blank, &[&[0]]),
        (Payload::Normal(proposal), &[&[1], &[1, 2, 5, 255]]),
        (Payload::Membership(joint_membership()), &[&[2], JOINT_MEMBERSHIP]),
    ];
    for (payload, payload_fields) in payloads {
        let entries = vec![Entry { log_id: LogId::new_term_index(3, 43), payload }];
        let prev_log_id = Some(log_id());
        let request = AppendEntriesRequest::<TypeConfig> { vote: leader(), prev_log_id, entries, leader_commit: None };
        assert_encoding(request, &[LEADER, SOME, LOG_ID, &[1], &[3, 43], &payload_fields.concat(), NONE]);
    }
    let response = AppendStreamResponse::from_result::<TokioRuntime>;
    assert_encoding(response(Ok(Some(log_id()))), &[&[0], SOME, LOG_ID]);
    let conflict = AppendError::Conflict { log_id: log_id(), hint: Some(ConflictHint::new(vec![log_id()])) };
    assert_encoding(response(Err(conflict)), &[&[1], LOG_ID]);
    assert_encoding(response(Err(AppendError::HigherVote(candidate()))), &[&[2], CANDIDATE]);
}

#[test]
fn snapshot_transfers_keep_their_encoding() {
    let offer = SnapshotOffer { address: "a".to_owned(), vote: leader(), manifest: vec![5, 255] };
    assert_encoding(offer, &[&[1, b'a'], LEADER, &[2, 5, 255]]);
    assert_encoding(ChunkRequest { part: "p".to_owned(), offset: 9 }, &[&[1, b'p'], &[9]]);
    assert_encoding(SnapshotResponse::<TypeConfig> { vote: leader() }, &[LEADER]);
}

/// The manifest of a host that has only pulled batches has the empty membership.
#[test]
fn the_membership_in_a_manifest_keeps_its_encoding() {
    assert_encoding(StoredMembership::new(Some(log_id()), joint_membership()), &[SOME, LOG_ID, JOINT_MEMBERSHIP]);
    assert_encoding(StoredMembership::default(), &[NONE, &[0, 0]]);
}
