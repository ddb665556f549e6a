//! Fuzzes peer messages: requests, responses and stream records.
//!
//! The input is a list of messages. A request (`tag` 0) is handled as on a real node, up to the point where Raft or a
//! disk is needed: proposals are decided on the small site, and heartbeats go to the lease manager.
#![no_main]

use std::path::Path;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use consensus::feed::{Committed, MembershipView, PullRequest, PullResponse};
use consensus::forwarded::{self, EncodedCommand};
use consensus::network::{SnapshotOffer, VoteMessage};
use consensus::store::entry_codec;
use consensus::store::snapshot::{Manifest, Part, StateId};
use consensus::transport::Channel;
use consensus::transport::frame::{self, RequestFrame};
use consensus::types::{Entry, LeaderId, LogId, Vote};
use fuzz::site::{self, LEADER, SmallSite};
use fuzz::{Pieces, joined, log, sealed, write_samples};
use hostd_api::site::HostJoinRequest;
use hostd_node::grants::lease_manager::{LeaseManager, Timers};
use hostd_node::grants::wire::{Grant, GrantRejection, GrantResponse, HEARTBEAT, Heartbeat, Nonce};
use hostd_node::peer::kind;
use libfuzzer_sys::fuzz_target;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::codec::{self, RecordKind};
use statemachine::fold::CommandResponse;
use statemachine::{Epoch, Fold, HostId};

const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const GRANT: u8 = 2;
const PULL_RESPONSE: u8 = 3;
const STREAM: u8 = 4;
const KIND_COUNT: u8 = 5;

/// Fields of an openraft message, in order: nothing outside `consensus` names openraft.
type TransferRequest = (Vote, u64, Option<LogId>);
type AppendRequest = (Vote, Option<LogId>, Vec<Entry>, Option<LogId>);

static SITE: LazyLock<SmallSite> = LazyLock::new(SmallSite::new);

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut leader = Leader { fold: SITE.fold.clone(), lease_manager: LeaseManager::new(Timers::default()), now: Duration::ZERO };
    leader.lease_manager.become_leader(1, true, leader.now);
    for (tag, message) in Pieces(data) {
        match tag % KIND_COUNT {
            REQUEST => leader.serve(message),
            RESPONSE => check_response(message),
            GRANT => drop(read::<GrantResponse>(message)),
            PULL_RESPONSE => pulled(message),
            _ => check_stream(message),
        }
    }
    check_stream(data);
});

struct Leader {
    fold: Fold,
    lease_manager: LeaseManager,
    now: Duration,
}

impl Leader {
    fn serve(&mut self, payload: &[u8]) {
        let Ok(frame) = RequestFrame::decode(Bytes::copy_from_slice(payload)) else { return };
        assert_eq!(RequestFrame::decode(frame.encode().into()).as_ref(), Ok(&frame), "a frame survives being written");
        let body = &frame.body;
        match frame.channel {
            Channel::Vote | Channel::PreVote => drop(read::<VoteMessage>(body)),
            Channel::TransferLeader => drop(read::<TransferRequest>(body)),
            Channel::Appends | Channel::Heartbeats => check_appends(body),
            Channel::SnapshotOffer => drop(read::<SnapshotOffer>(body)),
            Channel::SnapshotChunk => {
                let part = read::<(String, u64)>(body).and_then(|(name, _)| Part::from_name(&name));
                assert!(
                    part.is_none_or(|part| Part::from_name(&part.name()) == Some(part)),
                    "a part survives its name"
                );
            }
            Channel::Propose => self.propose(body),
            Channel::Pull => drop(read::<PullRequest>(body)),
            Channel::Peer(HEARTBEAT) => self.heartbeat(body),
            Channel::Peer(kind::JOIN) => drop(serde_json::from_slice::<HostJoinRequest>(body)),
            Channel::ReadIndex | Channel::Ping | Channel::Peer(_) => {}
        }
    }

    fn propose(&mut self, body: &[u8]) {
        let Ok(requests) = forwarded::decode(body) else { return };
        for request in requests {
            // Trust the claimed origin, as if the peer's certificate matched it.
            let from = request.origin;
            if request.may_come_from(from) {
                site::decide(&mut self.fold, &request);
            }
        }
    }

    fn heartbeat(&mut self, body: &[u8]) {
        let Ok(heartbeat) = Heartbeat::decode(body) else { return };
        assert_eq!(
            Heartbeat::decode(&heartbeat.encode()).as_ref(),
            Ok(&heartbeat),
            "a heartbeat survives being written"
        );
        self.now += Duration::from_secs(1);
        self.lease_manager.receive_heartbeat(heartbeat.clone(), self.now, site::WALL_MS);
        let Some((round, _)) = self.lease_manager.begin_round(self.now) else { return };
        let verdicts = self.lease_manager.end_round(round, Some(self.fold.head.seq), &self.fold, self.now);
        for grant in verdicts.into_iter().filter_map(|verdict| verdict.outcome.ok()) {
            assert_eq!((grant.host, grant.boot, grant.nonce), (heartbeat.host, heartbeat.boot, heartbeat.nonce));
            let permits = self.fold.state.permits_on(grant.host).filter(|(_, _, permit)| permit.boot == grant.boot);
            let permit_epochs: Vec<Epoch> = permits.map(|(_, _, permit)| permit.epoch).collect();
            assert_eq!(grant.epochs, permit_epochs, "the grant lists exactly the permits of this boot");
        }
        let _ = self.lease_manager.due_liveness_changes(&self.fold, self.now);
        let _ = self.lease_manager.clock_error(self.now);
    }
}

fn read<T: DeserializeOwned + Serialize + PartialEq>(bytes: &[u8]) -> Option<T> {
    let value: T = codec::decode(bytes).ok()?;
    assert!(
        codec::decode::<T>(&codec::encode(&value)).is_ok_and(|round_tripped| round_tripped == value),
        "it survives being written"
    );
    Some(value)
}

fn check_appends(body: &[u8]) {
    let Some((_, _, entries, _)) = read::<AppendRequest>(body) else { return };
    for entry in entries {
        let mut stored = Vec::new();
        entry_codec::encode_entry(&entry, &mut stored);
        assert_eq!(entry_codec::decode_log_id(&stored), Ok(entry.log_id));
        assert!(
            entry_codec::decode_entry(&stored).is_ok_and(|round_tripped| round_tripped == entry),
            "an entry survives the log"
        );
    }
}

fn check_response(payload: &[u8]) {
    let Ok(body) = frame::decode_response(LEADER, Bytes::copy_from_slice(payload)) else { return };
    assert_eq!(frame::encode_response(&Ok(body.clone())), payload, "a response round-trips");
    let _ = read::<Option<LogId>>(&body);
    let _ = read::<Result<CommandResponse, String>>(&body);
}

fn pulled(body: &[u8]) {
    match read::<PullResponse>(body).map(|pulled| pulled.committed) {
        Some(Committed::Batches { batches, .. }) => {
            let mut fold = Fold::default();
            // A receiver stops at the first that it cannot apply.
            let _ = batches.iter().try_for_each(|sealed| fold.apply_encoded(sealed).map(drop));
        }
        Some(Committed::Snapshot { manifest }) => drop(Manifest::decode(&manifest, Path::new("manifest"))),
        None => {}
    }
}

/// Reads consecutive stream records, both from the raw input and with a valid checksum.
fn check_stream(bytes: &[u8]) {
    for bytes in [bytes, &sealed(RecordKind::RaftAppend, bytes)] {
        let mut rest = bytes;
        while let Some(payload) = now(frame::read_record(LEADER, &mut rest, RecordKind::RaftAppend)) {
            assert!(bytes.ends_with(rest) && payload.len() < bytes.len(), "a record is made of what came");
        }
    }
}

/// Polls a read once; the whole stream is in memory.
fn now<T, E>(reading: impl Future<Output = Result<Option<T>, E>>) -> Option<T> {
    match pin!(reading).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(read) => read.ok().flatten(),
        Poll::Pending => panic!("bytes in memory do not make a reader wait"),
    }
}

fn samples() -> Vec<Vec<u8>> {
    let request =
        |channel, body: Vec<u8>| (REQUEST, RequestFrame { channel, timeout_ms: 900, body: body.into() }.encode());
    let host = SITE.fold.state.hosts.get(&LEADER).expect("it is the first host");
    let heartbeat = Heartbeat {
        host: LEADER,
        boot: host.facts.boot,
        nonce: Nonce(4),
        applied: SITE.fold.head.seq,
        wall_ms: site::WALL_MS,
        watchdog_armed: true,
        running: SITE.fold.state.permits_on(LEADER).map(|(_, _, permit)| permit.epoch).collect(),
    };
    let grant = Grant {
        host: LEADER,
        boot: heartbeat.boot,
        nonce: heartbeat.nonce,
        epochs: heartbeat.running.clone(),
        applied: heartbeat.applied,
        session: 3,
    };
    let id = LogId::new_term_index(log::TERM, 42);
    let vote = Vote { leader_id: LeaderId { term: log::TERM, voted_for: LEADER.0 }, committed: true };
    let entries = vec![log::entry(43, &SITE.batches[..1]), log::entry(44, &SITE.batches[1..3])];
    let state = StateId { bytes: 700, hash: [5; 32] };
    let offer = SnapshotOffer { address: "10.0.0.1:7443".to_owned(), vote, manifest: vec![1, 2, 3] };
    let batches = SITE.batches[..2].iter().cloned().map(Into::into).collect();
    let (head, voters) = (SITE.fold.head.seq, vec![LEADER, HostId(4)]);
    let membership =
        MembershipView { leader: Some(LEADER), voters, learners: vec![HostId(7)], membership_log_id: None };
    let answer = CommandResponse { seq: SITE.fold.head.seq, created: None };
    let ok_response = |body: Vec<u8>| (RESPONSE, frame::encode_response(&Ok(body.into())));

    let mut messages: Vec<(u8, Vec<u8>)> = vec![
        request(
            Channel::Vote,
            codec::encode(&VoteMessage { vote, last_log_id: Some(id), is_leadership_transfer: true }),
        ),
        request(Channel::TransferLeader, codec::encode(&(vote, 4u64, Some(id)))),
        request(Channel::Heartbeats, codec::encode(&(vote, Some(id), Vec::<Entry>::new(), Some(id)))),
        request(Channel::Appends, codec::encode(&(vote, Some(id), entries, Some(id)))),
        request(Channel::SnapshotOffer, codec::encode(&offer)),
        request(Channel::SnapshotChunk, codec::encode(&(Part::State(state).name(), 512u64))),
        request(Channel::Pull, codec::encode(&PullRequest { after: SITE.fold.head.seq, wait_ms: 10 })),
        request(Channel::Peer(HEARTBEAT), heartbeat.encode().to_vec()),
        ok_response(codec::encode(&Ok::<CommandResponse, String>(answer))),
        (RESPONSE, vec![1, b'n', b'o']),
        (GRANT, GrantResponse::Granted(grant).encode().to_vec()),
        (GRANT, GrantResponse::Refused(GrantRejection::NotReady).encode().to_vec()),
        (
            PULL_RESPONSE,
            codec::encode(&PullResponse {
                committed: Committed::Batches { batches, head },
                membership_view: membership.clone(),
            }),
        ),
        (
            PULL_RESPONSE,
            codec::encode(&PullResponse {
                committed: Committed::Snapshot { manifest: vec![1, 2, 3] },
                membership_view: membership,
            }),
        ),
        (STREAM, [sealed(RecordKind::RaftAppend, b"one"), sealed(RecordKind::RaftAppend, b"")].concat()),
    ];
    let follow_ups = SITE.follow_up_samples();
    let requests = SITE.requests.iter().chain(follow_ups.iter().map(|(request, _)| request));
    messages
        .extend(requests.map(|it| request(Channel::Propose, forwarded::encode(&[EncodedCommand::from_request(it)]))));
    messages.iter().map(|(tag, message)| joined([(*tag, message.as_slice())])).collect()
}
