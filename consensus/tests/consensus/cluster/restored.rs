//! Hosts that start from an older copy of their store.

use std::path::Path;

use consensus::store::disk::{Disk, write_atomically};
use consensus::store::memory_disk::MemoryDisk;
use statemachine::HostId;

use crate::cluster::world::{FIRST, Site, keyed};

/// The file with which `machine::check` marks a copy.
const MARKER: &str = "/data/restored";

async fn back_up(site: &mut Site, host: HostId) -> MemoryDisk {
    site.agree().await;
    site.stop(host).await;
    let copy = site.disk(host).copy();
    site.start(host).await;
    copy
}

async fn restore(site: &mut Site, host: HostId, copy: MemoryDisk) {
    write_atomically(&copy, Path::new(MARKER), &[]).unwrap();
    site.replace_disk(host, copy);
    site.start(host).await;
}

/// Waits until every host may vote again, and checks that all have the VM `acknowledged`.
async fn assert_recovered(site: &Site) {
    site.accept(keyed("after")).await;
    site.agree().await;
    let has_vm = site.nodes().all(|node| node.fold().state.vm_by_name("acknowledged").is_some());
    assert!(has_vm, "an acknowledged command was lost");
    let is_marked = |host| site.disk(host).exists(Path::new(MARKER)).unwrap();
    site.until("no store is marked", async || !site.hosts().into_iter().any(is_marked)).await;
}

/// Proposes on every running host for several election timeouts.
async fn assert_no_quorum(site: &Site) {
    let outcome = tokio::time::timeout(std::time::Duration::from_secs(5), site.accept(keyed("conflicting"))).await;
    assert!(outcome.is_err(), "hosts without the acknowledged command formed a quorum");
}

/// A rollback of the block device leaves no trace on the host.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_survives_a_reverted_follower_and_repairs_it() {
    for keep_behind_snapshot in [true, false] {
        let config: fn(&mut consensus::node::NodeConfig) = match keep_behind_snapshot {
            true => |_| (),
            false => |config| (config.snapshot_interval_entries, config.retained_log_entries) = (4, 0),
        };
        let mut site = Site::over_memory_with(config).await.of_three().await;
        let (leader, [follower, _]) = site.roles().await;
        let copy = back_up(&mut site, follower).await;
        let copied = site.node(leader).metrics().last_log_index;
        for number in 0..10 {
            site.accept(keyed(&format!("vm{number}"))).await;
        }
        site.agree().await;
        let is_purged = async || keep_behind_snapshot || site.node(leader).metrics().purged_index > copied;
        site.until("the follower will need a snapshot", is_purged).await;
        site.stop(follower).await;
        site.replace_disk(follower, copy);
        site.start(follower).await;
        site.agree().await;
        // A leader whose core has panicked would not apply this.
        site.accept(keyed("after")).await;
        site.agree().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_voter_catches_up_and_then_votes_again() {
    let mut site = Site::over_memory().await.of_three().await;
    let (_, [restored, _]) = site.roles().await;
    let copy = back_up(&mut site, restored).await;
    site.accept(keyed("acknowledged")).await;
    site.agree().await;
    site.stop(restored).await;
    restore(&mut site, restored, copy).await;
    assert_recovered(&site).await;
    site.stop(site.leader().await).await;
    site.accept(keyed("next-term")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_voter_elects_no_leader_that_lacks_what_it_acknowledged() {
    let mut site = Site::over_memory().await.of_three().await;
    let (leader, [restored, behind]) = site.roles().await;
    let copy = back_up(&mut site, restored).await;
    site.stop(behind).await;
    site.accept(keyed("acknowledged")).await;
    site.stop(restored).await;
    site.stop(leader).await;
    restore(&mut site, restored, copy).await;
    site.start(behind).await;
    assert_no_quorum(&site).await;
    assert!(site.node(restored).is_restored(), "hostd raises its alarm");
    site.start(leader).await;
    assert_recovered(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_voter_does_not_follow_a_deposed_leader() {
    let mut site = Site::over_memory().await.of_three().await;
    let (deposed, [restored, other]) = site.roles().await;
    site.agree().await;
    site.switchboard().isolate(deposed);
    let copy = site.disk(restored).copy();
    site.accept_at(other, keyed("acknowledged")).await;
    site.stop(restored).await;
    site.stop(other).await;
    site.switchboard().heal();
    restore(&mut site, restored, copy).await;
    assert_no_quorum(&site).await;
    site.start(other).await;
    assert_recovered(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_whose_voters_are_all_restored_continues_from_the_newest_copy() {
    let mut site = Site::over_memory().await.of_three().await;
    let (newest, [first, second]) = site.roles().await;
    let mut copies = vec![(first, back_up(&mut site, first).await), (second, back_up(&mut site, second).await)];
    site.accept(keyed("acknowledged")).await;
    copies.push((newest, back_up(&mut site, newest).await));
    for host in site.hosts() {
        site.stop(host).await;
    }
    for (host, copy) in copies {
        restore(&mut site, host, copy).await;
    }
    assert_recovered(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_single_host_continues_alone() {
    let mut site = Site::over_memory().await;
    site.accept(keyed("acknowledged")).await;
    let copy = back_up(&mut site, FIRST).await;
    site.stop(FIRST).await;
    restore(&mut site, FIRST, copy).await;
    assert_recovered(&site).await;
}
