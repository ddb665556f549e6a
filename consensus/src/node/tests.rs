//! Tests that need the node's internals, such as writing log entries that a decider never would.

use std::sync::Arc;
use std::time::Duration;

use openraft::impls::ProgressResponder;
use openraft::storage::RaftLogStorage;
use statemachine::batch::EncodedBatch;
use statemachine::codec::{self, RecordKind};
use statemachine::command::{Actor, Command, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::fold::Applied;
use statemachine::state::{Fingerprint, TokenPurpose};
use statemachine::{Seq, SiteId};
use uuid::Uuid;

use super::*;
use crate::platform::Clock;
use crate::store::memory_disk::MemoryDisk;
use crate::transport::memory::MemoryNetwork;
use crate::types::{Proposal, ProposalResult, Vote};

fn root(command: Command) -> Request {
    Request { actor: Actor::Root(HostId(1)), origin: HostId(1), idempotency: None, command }
}

fn token(number: u8) -> Request {
    root(Command::TokenCreate {
        purpose: TokenPurpose::Viewer,
        secret_hash: [number; 32],
        ttl_ms: 1000,
        note: String::new(),
    })
}

/// A node that is the only host of its site.
async fn alone() -> Node {
    alone_on(Platform::real()).await
}

async fn alone_on(platform: Platform) -> Node {
    let platform = Platform { disk: Arc::new(MemoryDisk::new()), ..platform };
    let config = NodeConfig::new("/data", "0.0.0.0:0".parse().unwrap(), "192.0.2.1:7443");
    let node = Node::start_on(config, platform, MemoryNetwork::new().transport(HostId(1))).await.unwrap();
    let first_host = statemachine::command::HostCandidate {
        name: "host1".to_owned(),
        address: "192.0.2.1:7443".to_owned(),
        public_key: Fingerprint([1; 32]),
        facts: statemachine::command::HostFacts {
            boot: statemachine::BootId(Uuid::from_u128(1)),
            capacity: statemachine::state::Capacity { cpu_threads: 4, memory_mib: 4096 },
            feature_level: FEATURE_LEVEL,
            version: "0.1.0".to_owned(),
            clock_runs_while_stopped: true,
            watchdog_timeout_ms: None,
        },
    };
    let site = SiteId(Uuid::from_u128(7));
    let command = Command::SiteInit { site, name: "site".to_owned(), ca: Fingerprint([9; 32]), first_host };
    node.initialise(root(command)).await.unwrap();
    node
}

async fn write(node: &Node, batches: Vec<EncodedBatch>) -> ProposalResult {
    let (responder, completion) = ProgressResponder::complete_only();
    node.inner.raft.write(Proposal::new(batches)).responder(responder).await.unwrap();
    completion.await.unwrap().unwrap().data
}

fn decided(fold: &Fold, number: u8) -> EncodedBatch {
    match fold.decide(&token(number), 1_763_000_000_000) {
        statemachine::fold::Decision::Batch { encoded, .. } => encoded,
        other => panic!("a token is created, not {other:?}"),
    }
}

/// openraft rejected batch 4 of a pipeline and committed 5, which must be a no-op and not a poison pill.
#[tokio::test]
async fn a_batch_after_a_gap_is_superseded_and_stops_no_host() {
    let node = alone().await;
    let fold = node.fold();
    let mut ahead = Fold::clone(&fold);
    let lost = decided(&ahead, 1);
    ahead.apply_encoded(&lost).unwrap();
    let behind_the_hole = decided(&ahead, 2);

    assert_eq!(write(&node, vec![behind_the_hole]).await.applied, [Applied::Superseded]);
    assert_eq!(node.fold().head, fold.head, "nothing changed");
    let answer = node.propose(token(3)).await.unwrap();
    assert_eq!(answer.seq, fold.head.seq.next(), "the node keeps working");
    node.close().await;
}

/// A foreign batch takes the seq of ours, so the session ends and its callers retry.
#[tokio::test]
async fn a_decider_whose_batch_is_superseded_begins_a_new_session_and_repeats_no_seq() {
    let node = alone().await;
    let session = node.leadership().borrow().ready_session().unwrap();
    // Bypass the decider, which makes its speculative head wrong.
    let stranger = decided(&node.fold(), 1);
    assert_eq!(write(&node, vec![stranger]).await.applied, [Applied::Applied(Seq(2))]);

    let error = node.propose(token(2)).await.unwrap_err();
    assert!(matches!(error, ProposeError::Retry { .. }), "{error:?}");
    let mut leadership = node.leadership();
    let next = leadership.wait_for(|leadership| leadership.ready_session().is_some_and(|next| next > session));
    tokio::time::timeout(Duration::from_secs(30), next).await.unwrap().unwrap();
    assert_eq!(node.propose(token(3)).await.unwrap().seq, Seq(3));
    node.close().await;
}

#[tokio::test]
async fn a_recovered_follower_leads_without_waiting_for_the_lease_of_its_former_leader() {
    let node = alone().await;
    let (platform, mut config) = (node.inner.platform.clone(), node.inner.config.clone());
    node.close().await;
    let mut store = Store::open_with(platform.clone(), &config.data_dir, config.store.clone()).await.unwrap();
    let vote_for_former_leader = Vote::new_committed(9, 2);
    RaftLogStorage::<TypeConfig>::save_vote(&mut store.log, &vote_for_former_leader).await.unwrap();
    store.force_single_member(HostId(1), config.address.clone()).await.unwrap();

    (config.timers.election_min_ms, config.timers.election_max_ms) = (300_000, 600_000);
    let node = Node::start_on(config, platform, MemoryNetwork::new().transport(HostId(1))).await.unwrap();
    node.wait_to_lead(Duration::from_secs(30)).await.unwrap();
    node.close().await;
}

/// Records fatal errors instead of exiting.
#[derive(Default)]
struct FatalErrors(Mutex<Vec<String>>);

impl crate::platform::Exit for FatalErrors {
    fn fatal(&self, why: &dyn std::fmt::Display) {
        self.0.lock().unwrap().push(why.to_string());
    }
}

/// Only a batch that follows the head and does not decode stops a host. Garbage counts too, because its position cannot
/// be checked.
#[tokio::test]
async fn an_undecodable_batch_stops_the_host_with_a_message() {
    let fatal_errors = Arc::new(FatalErrors::default());
    let platform = Platform { disk: Arc::new(MemoryDisk::new()), exit: fatal_errors.clone(), ..Platform::real() };
    let config = NodeConfig::new("/data", "0.0.0.0:0".parse().unwrap(), "192.0.2.1:7443");
    let node = Node::start_on(config, platform, MemoryNetwork::new().transport(HostId(1))).await.unwrap();
    node.inner
        .raft
        .initialize(BTreeMap::from([(1, PeerAddress { address: "192.0.2.1:7443".to_owned() })]))
        .await
        .unwrap();
    node.wait_to_lead(Duration::from_secs(30)).await.unwrap();

    let garbage = EncodedBatch::from_bytes(codec::frame_record(RecordKind::Batch, b"garbage"));
    let (responder, completion) = ProgressResponder::complete_only();
    node.inner.raft.write(Proposal::new(vec![garbage])).responder(responder).await.unwrap();
    assert!(completion.await.is_err(), "the proposal never completes");
    assert!(fatal_errors.0.lock().unwrap()[0].contains("cannot be decoded"), "{:?}", fatal_errors.0.lock().unwrap());
}

/// A clock that is ahead of the real one by a configurable offset.
#[derive(Default)]
struct Skewed(AtomicU64);

impl Clock for Skewed {
    fn wall_ms(&self) -> u64 {
        crate::platform::RealClock.wall_ms()
    }

    fn boottime_ns(&self) -> u64 {
        crate::platform::RealClock.boottime_ns() + self.0.load(Ordering::Relaxed)
    }
}

/// A single voter gets no acknowledgments, which must not count as being rejected.
#[tokio::test]
async fn a_single_voter_is_never_reported_as_rejected() {
    let node = alone().await;
    // Longer than the timeout for a rejected leader.
    tokio::time::sleep(Duration::from_millis(config::REJECTED_LEADER_TIMEOUT_MS + 1000)).await;
    assert!(!node.metrics().health.is_rejected_leader);
    assert_eq!(node.metrics().quorum_ack_age_ms, None);
    node.propose(token(1)).await.unwrap();
    node.close().await;
}

/// Heartbeats do not need the leader's disk, so a leader whose disk hangs would stay leader forever.
#[tokio::test]
async fn a_leader_whose_disk_hangs_steps_down_or_exits() {
    let (fatal_errors, clock) = (Arc::new(FatalErrors::default()), Arc::new(Skewed::default()));
    let node = alone_on(Platform { exit: fatal_errors.clone(), clock: clock.clone(), ..Platform::real() }).await;
    let until = async |holds: &dyn Fn() -> bool| {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        while !holds() {
            assert!(tokio::time::Instant::now() < deadline, "{:?}", node.metrics().health);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // Keep this append pending, even if the writer completes others.
    let hung_since_ns = clock.boottime_ns();
    let hang = || node.inner.health.append_began(hung_since_ns);
    clock.0.fetch_add(3_000_000_000, Ordering::Relaxed);
    until(&|| {
        hang();
        node.metrics().health.has_gray_failure
    })
    .await;
    assert_eq!(node.metrics().health.leader_transfers, 1, "it requested a leadership transfer");
    assert!(fatal_errors.0.lock().unwrap().is_empty(), "and gave it time");
    clock.0.fetch_add(3_000_000_000, Ordering::Relaxed);
    until(&|| {
        hang();
        !fatal_errors.0.lock().unwrap().is_empty()
    })
    .await;
    assert!(fatal_errors.0.lock().unwrap()[0].contains("disk hangs"));
    node.close().await;
}
