//! Tests of joins, removals and leadership transfer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::{PeerHandler, Role};
use consensus::transport::{PeerKind, RequestRejection, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::HostId;
use statemachine::command::{Actor, Command, Request};

use crate::cluster::world::{FIRST, Site, keyed, root};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_host_votes_alone_two_still_do_and_the_third_makes_three_voters() {
    let mut site = Site::over_memory().await;
    site.join().await;
    site.until("the second host is a learner", async || {
        let _ = site.node(FIRST).reconcile_membership().await;
        site.node(FIRST).status().learners.len() == 1
    })
    .await;
    assert_eq!(site.node(FIRST).status().voters, [FIRST]);
    site.join().await;
    site.settle(3).await;
    site.join().await;
    site.until("the fourth is a standby learner", async || {
        let _ = site.node(site.leader().await).reconcile_membership().await;
        site.node(FIRST).status().learners.len() == 1
    })
    .await;
    assert_eq!(site.node(FIRST).status().voters.len(), 3);
    site.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_is_transferred_on_request() {
    let site = Site::over_memory().await.of_three().await;
    let old = site.leader().await;
    let successor = site.hosts().into_iter().find(|host| *host != old).unwrap();
    site.until("the successor is the leader", async || {
        let _ = site.node(site.leader().await).transfer_leader(successor).await;
        site.node(successor).status().role == Role::Leader
    })
    .await;
    site.accept(keyed("after")).await;
    site.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_host_is_rejected_by_all_hosts() {
    let site = Site::over_memory().await.of_three().await;
    let leader = site.leader().await;
    let gone = site.hosts().into_iter().find(|host| *host != leader && *host != FIRST).unwrap();
    let others: Vec<HostId> = site.hosts().into_iter().filter(|host| *host != gone).collect();
    site.accept(root(Command::HostMaintenance { host: gone })).await;
    let removed = site.accept(root(Command::HostRemove { host: gone })).await;
    for other in &others {
        site.node(*other).wait_applied(removed.seq, Duration::from_secs(20)).await.unwrap();
        let call = site.node(gone).peer_call(*other, PeerKind(1), Bytes::new(), Duration::from_secs(2)).await;
        assert!(matches!(call, Err(TransportError::Rejected { .. })), "{call:?}");
    }
    site.until("one voter is left of two hosts", async || {
        for other in &others {
            let _ = site.node(*other).reconcile_membership().await;
        }
        let status = site.node(others[0]).status();
        status.voters.len() == 1 && !status.learners.contains(&gone)
    })
    .await;
    site.accept(keyed("after")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_host_learns_of_its_removal_before_replication_ends() {
    let mut site = Site::over_memory().await;
    let gone = site.join().await;
    site.settle(1).await;
    site.accept_at(FIRST, root(Command::HostMaintenance { host: gone })).await;
    site.agree().await;
    site.switchboard().isolate(gone);
    site.accept_at(FIRST, root(Command::HostRemove { host: gone })).await;
    // With the delay, the leader's next step is faster than any message.
    site.switchboard().set_delay(Duration::from_millis(20));
    site.switchboard().heal();
    site.until("the learner is removed", async || {
        let _ = site.node(FIRST).reconcile_membership().await;
        site.node(FIRST).status().learners.is_empty()
    })
    .await;
    site.until("the host knows of its removal", async || site.node(gone).fold().state.removed_hosts.contains(&gone))
        .await;
}

struct Echo(HostId);

impl PeerHandler for Echo {
    fn call(&self, from: HostId, kind: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let response = format!("{} to {} on {}: {}", from, self.0, kind.0, String::from_utf8_lossy(&body));
        async move { if kind.0 == 13 { Err(RequestRejection::new("not 13")) } else { Ok(response.into()) } }.boxed()
    }
}

/// Found by the simulation, seed 197: one of two voters was removed and powered off, and the membership change to
/// demote it waited for its vote forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_voter_may_be_powered_off_immediately() {
    let mut site = Site::over_memory().await.of_three().await;
    // A fourth host that is unreachable, so that no host can replace a voter.
    let silent = site.join().await;
    site.stop(silent).await;
    let leader = site.leader().await;
    let lost = Command::HostLost { host: silent };
    site.accept(Request { actor: Actor::LeaderTask(leader), origin: leader, idempotency: None, command: lost }).await;
    for voters in [2, 1] {
        let gone = site.nodes().map(|node| node.host()).find(|host| *host != leader).unwrap();
        site.accept(root(Command::HostMaintenance { host: gone })).await;
        site.accept(root(Command::HostRemove { host: gone })).await;
        site.stop(gone).await;
        assert_eq!(site.node(leader).status().voters.len(), voters, "a removed host is no longer a voter");
        site.accept(keyed(&format!("with{voters}"))).await;
    }
}

/// Two hosts have one voter, the leader. Removing it must not end the site.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_is_removed_after_it_has_made_another() {
    let mut site = Site::over_memory().await;
    let other = site.join().await;
    site.settle(1).await;
    let leader = site.leader().await;
    site.accept(root(Command::HostMaintenance { host: leader })).await;
    site.accept(root(Command::HostRemove { host: leader })).await;
    site.stop(leader).await;
    site.accept(Request { origin: other, ..keyed("after") }).await;
    assert_eq!(site.node(other).status().voters, [other]);
}

/// A failed host stays alive in the log for ten seconds. As the second of two voters it would block the quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_died_a_moment_ago_is_not_made_the_other_voter() {
    let mut site = Site::over_memory().await;
    let other = site.join().await;
    site.settle(1).await;
    let leader = site.leader().await;
    site.accept(root(Command::HostMaintenance { host: leader })).await;
    site.stop(other).await;
    let removal = site.node(leader).propose(root(Command::HostRemove { host: leader })).await;
    assert!(removal.is_err(), "no host could take over: {removal:?}");
    assert_eq!(site.node(leader).status().voters, [leader]);
    site.accept(keyed("after")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_layer_above_calls_its_peers_and_itself() {
    let site = Site::over_memory().await.of_three().await;
    let hosts = site.hosts();
    for host in &hosts {
        site.node(*host).set_peer_handler(Arc::new(Echo(*host)));
    }
    let limit = Duration::from_secs(10);
    for to in &hosts {
        let response = site.node(FIRST).peer_call(*to, PeerKind(7), "hello".into(), limit).await.unwrap();
        assert_eq!(response, format!("1 to {to} on 7: hello"));
        let rejected = site.node(FIRST).peer_call(*to, PeerKind(13), Bytes::new(), limit).await.unwrap_err();
        assert_eq!(rejected, TransportError::Rejected { host: *to, why: "not 13".to_owned() });
    }
    let unknown = site.node(FIRST).peer_call(HostId(999), PeerKind(7), Bytes::new(), limit).await.unwrap_err();
    assert!(matches!(unknown, TransportError::Unreachable { .. }));
}
