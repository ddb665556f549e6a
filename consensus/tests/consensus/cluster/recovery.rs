//! Tests of `quorate site recover`, which continues with one host after the quorum is permanently lost.

use std::sync::Arc;

use consensus::node::{Node, NodeConfig, NodeError, Role};
use consensus::pki::{Identity, SiteCa};
use consensus::platform::Platform;
use consensus::recover::{self, RecoverError};
use consensus::store::{Store, StoreError};
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Applied;
use statemachine::state::Fingerprint;
use statemachine::{Fold, HostId, Seq};

use crate::cluster::world::{FIRST, Site, genesis, identity, keyed, now_ms};

async fn alone(site: &mut Site, host: HostId) {
    let platform = Platform { disk: Arc::new(site.disk(host)), ..Platform::real() };
    let store = Store::open(platform, "/data".as_ref()).await.unwrap();
    let address = store.recoverable_state().await.unwrap().fold.state.hosts.get(&host).unwrap().address.clone();
    store.force_single_member(host, address).await.unwrap();
    site.start(host).await;
}

fn recovered(host: HostId) -> Request {
    let command = Command::SiteRecover { generation: 1, ca: Fingerprint([8; 32]) };
    Request { actor: Actor::LeaderTask(host), origin: host, idempotency: None, command }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_recovers_alone_with_all_its_state() {
    let mut site = Site::over_memory().await.of_three().await;
    for name in ["one", "two", "three"] {
        site.accept(keyed(name)).await;
    }
    site.agree().await;
    let before = site.nodes().next().unwrap().fold();
    let survivor = *site.hosts().last().unwrap();
    for host in site.hosts() {
        site.stop(host).await;
    }
    for host in site.hosts() {
        if host != survivor {
            site.forget(host);
        }
    }
    alone(&mut site, survivor).await;
    let by_another = Request { actor: Actor::LeaderTask(FIRST), origin: FIRST, ..recovered(survivor) };
    assert!(!by_another.may_come_from(FIRST), "a recovery cannot be forwarded by another host");
    site.accept(recovered(survivor)).await;
    let node = site.node(survivor);
    assert_eq!(node.status().voters, [survivor]);
    let state = node.fold().state.clone();
    assert_eq!(state.hosts.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [survivor]);
    assert_eq!(state.vms.iter().count(), before.state.vms.iter().count());
    assert_eq!(state.removed_hosts.iter().count(), 2);
    // The recovered site restarts and accepts commands like any other.
    site.stop(survivor).await;
    site.start(survivor).await;
    site.accept(Request { origin: survivor, ..keyed("after") }).await;
}

/// A puller's durable state is its sealed segments, including those after its last snapshot. Its new log starts there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_puller_can_recover_alone() {
    let small = |config: &mut NodeConfig| {
        config.snapshot_interval_entries = 9;
        config.store.event_segment_bytes = 600;
    };
    let mut site = Site::over_memory_with(small).await.of_three().await;
    let outside = site.join().await;
    site.until("it pulls", async || site.node(outside).status().role == Role::NonMemberReplica).await;
    for number in 0..12 {
        site.accept(keyed(&format!("vm{number}"))).await;
    }
    site.agree().await;
    let before = site.node(outside).fold().head.seq;
    for host in site.hosts() {
        site.stop(host).await;
    }
    for host in site.hosts() {
        if host != outside {
            site.forget(host);
        }
    }
    alone(&mut site, outside).await;
    let kept = site.node(outside).fold().head.seq;
    assert!(before.0 - kept.0 <= 5, "{kept} of {before}");
    site.accept(recovered(outside)).await;
    for number in 0..20 {
        site.accept(Request { origin: outside, ..keyed(&format!("after{number}")) }).await;
    }
    let mut after = Seq::ZERO;
    let mut fold = Fold::default();
    while after < site.node(outside).events().head() {
        for batch in site.node(outside).events().read(after, 10, 1 << 20).await.unwrap() {
            assert_eq!(
                fold.apply_encoded(&batch.encoded),
                Ok(Applied::Applied(after.next())),
                "one chain, without a fork"
            );
            after = batch.seq;
        }
    }
    assert_eq!(fold.head, site.node(outside).fold().head);
    assert_eq!(site.node(outside).status().voters, [outside]);
}

/// Recovers the files of a real host, with power losses between the steps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recovery_of_a_data_directory_may_be_repeated() {
    let root = tempfile::tempdir().unwrap();
    let ca = SiteCa::create(statemachine::SiteId(uuid::Uuid::from_u128(7)), now_ms()).unwrap();
    let own = identity(&ca, FIRST);
    let missing = recover::preview(root.path()).await;
    assert!(matches!(missing, Err(RecoverError::Identity(_))), "{missing:?}");
    std::fs::create_dir_all(root.path().join("identity")).unwrap();
    own.save(&root.path().join("identity")).unwrap();
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let config = || NodeConfig::new(root.path().join("raft"), socket, socket.to_string());
    let node = Node::bootstrap(config(), own.clone(), genesis(socket.to_string())).await.unwrap();
    let in_use = recover::preview(root.path()).await;
    assert!(matches!(in_use, Err(RecoverError::Store(StoreError::InUse { .. }))), "{in_use:?}");
    node.close().await;

    let seen = recover::preview(root.path()).await.unwrap();
    assert_eq!((seen.generation, seen.host.as_str(), seen.removed_hosts.len()), (1, "host1", 0));
    let done = recover::execute(root.path(), now_ms()).await.unwrap();
    assert_eq!(done, seen, "the recovery matches its preview");
    let now = Identity::load(&root.path().join("identity")).unwrap();
    assert_eq!(now.host(), FIRST);
    assert_ne!(now.ca_pem(), own.ca_pem(), "the CA is new, so no host of the old site has it");
    assert!(root.path().join("identity.generation-0/host.pem").exists());
    let begun = recover::read_started_recovery(&root.path().join("identity")).unwrap().unwrap();
    assert_eq!(begun.generation, 1);

    // Power was lost before the identities were exchanged, and the command is repeated.
    std::fs::rename(root.path().join("identity"), root.path().join("identity.next")).unwrap();
    std::fs::rename(root.path().join("identity.generation-0"), root.path().join("identity")).unwrap();
    recover::execute(root.path(), now_ms()).await.unwrap();
    let again = Identity::load(&root.path().join("identity")).unwrap();
    assert_eq!(again.ca_pem(), now.ca_pem(), "the new CA is reused");

    // Power was lost between the two renames.
    std::fs::rename(root.path().join("identity"), root.path().join("identity.next")).unwrap();
    recover::execute(root.path(), now_ms()).await.unwrap();
    assert_eq!(Identity::load(&root.path().join("identity")).unwrap().ca_pem(), now.ca_pem());

    // The host failed before the recovery reached the log, and is recovered again.
    let once_more = recover::execute(root.path(), now_ms()).await.unwrap();
    assert_eq!(once_more.generation, 1, "the log has no recovery yet");
    let again = Identity::load(&root.path().join("identity")).unwrap();
    let begun = recover::read_started_recovery(&root.path().join("identity")).unwrap().unwrap();

    let node = Node::start(config(), again).await.unwrap();
    let result = node.initialise(genesis(socket.to_string())).await;
    assert!(matches!(result, Err(NodeError::AlreadyInitialised)), "{result:?}");
    let command = Command::SiteRecover { generation: begun.generation, ca: begun.ca };
    let request = Request { actor: Actor::LeaderTask(FIRST), origin: FIRST, idempotency: None, command };
    let mut leads = node.leadership();
    leads.wait_for(|leadership| leadership.ready_session().is_some()).await.unwrap();
    node.propose(request).await.unwrap();
    assert_eq!(node.fold().state.site.as_ref().unwrap().generation, 1);
    recover::mark_finished(&root.path().join("identity")).unwrap();
    assert_eq!(recover::read_started_recovery(&root.path().join("identity")).unwrap(), None);
    node.close().await;
}
