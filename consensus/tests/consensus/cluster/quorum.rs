//! Commands and membership changes while a minority of the voters is down. The log still lists those voters as alive,
//! as it does for the first seconds of a failure.

use std::collections::BTreeSet;

use consensus::decider::ProposeError;
use statemachine::HostId;
use statemachine::command::{Actor, Command, ReportId, Request};
use statemachine::state::{FenceDevice, PowerAction};

use crate::cluster::world::{FIRST, Site, TIMEOUT, keyed, root};

async fn assert_rejected(site: &Site, request: Request) {
    let mut outcome = Err(ProposeError::NoLeader);
    site.until("the command is decided", async || {
        outcome = site.node(site.leader().await).propose(request.clone()).await;
        matches!(outcome, Ok(_) | Err(ProposeError::Rejected(_)))
    })
    .await;
    let why = outcome.expect_err("the command would end the quorum").to_string();
    assert!(why.contains("would have no quorum"), "{why}");
    // A host with a wrong recorded address still reaches itself.
    for node in site.nodes().filter(|_| !matches!(request.command, Command::HostSetAddress { .. })) {
        let dry_run = async || node.check_quorum(&request.command).await.is_err_and(|it| it.to_string() == why);
        site.until("a dry run on any host has the same result", dry_run).await;
    }
    site.accept(keyed("after")).await;
}

/// Gives the host a verified fence device, and returns the request to power it off.
async fn power_off(site: &Site, host: HostId) -> Request {
    let options = [("ip".to_owned(), format!("bmc{host}.invalid"))].into();
    let (name, agent) = ("bmc".to_owned(), "fence_lab".to_owned());
    let device = Box::new(FenceDevice { name, agent, options, secrets: [].into(), order: 1 });
    site.accept(root(Command::FenceDeviceSet { host, device: device.clone() })).await;
    site.accept(by_leader(site.leader().await, Command::FenceDeviceCheck { host, device, power: PowerAction::On }))
        .await;
    root(Command::HostPower { host, action: PowerAction::Off, proxy_host: None })
}

fn by_leader(leader: HostId, command: Command) -> Request {
    Request { actor: Actor::LeaderTask(leader), origin: leader, idempotency: None, command }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_voters_shrink_to_the_three_that_respond() {
    let mut site = Site::over_memory().await.of_three().await;
    site.join().await;
    site.join().await;
    site.accept(root(Command::VoterCount { voters: 5 })).await;
    site.settle(5).await;
    let (_, [oldest, second, _, _]) = site.roles().await;
    site.stop(oldest).await;
    site.stop(second).await;
    site.accept(root(Command::VoterCount { voters: 3 })).await;
    let settled = tokio::time::timeout(TIMEOUT, site.settle(3)).await;
    settled.expect("the membership change commits");
    let running: Vec<HostId> = site.nodes().map(|node| node.host()).collect();
    assert_eq!(site.node(running[0]).status().voters, running);
    site.accept(keyed("after")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needed_voter_is_deleted_only_when_a_learner_can_replace_it() {
    let mut site = Site::over_memory().await.of_three().await;
    let learner = site.join().await;
    site.settle(3).await;
    let (_, [dead, needed, _]) = site.roles().await;
    site.stop(dead).await;
    site.stop(learner).await;
    site.accept(root(Command::HostMaintenance { host: needed })).await;
    let removal = root(Command::HostRemove { host: needed });
    assert_rejected(&site, removal.clone()).await;
    site.start(learner).await;
    site.agree().await;
    site.accept(removal).await;
    site.stop(needed).await;
    site.accept(keyed("replaced")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needed_voter_is_not_powered_off_but_a_dead_one_is() {
    let mut site = Site::over_memory().await.of_three().await;
    let (leader, [dead, needed]) = site.roles().await;
    site.stop(dead).await;
    for host in [needed, leader] {
        assert_rejected(&site, power_off(&site, host).await).await;
    }
    site.accept(power_off(&site, dead).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_is_being_powered_off_counts_as_down() {
    let site = Site::over_memory().await.of_three().await;
    let (_, [first, second]) = site.roles().await;
    site.accept(power_off(&site, first).await).await;
    assert_rejected(&site, power_off(&site, second).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upgrade_of_a_needed_voter_waits() {
    let mut site = Site::over_memory().await.of_three().await;
    let (leader, [dead, needed]) = site.roles().await;
    // An upgrade requires that every host has reported.
    let facts = site.node(leader).fold().state.hosts.get(&FIRST).unwrap().facts.clone();
    let report = ReportId { host: FIRST, boot: facts.boot, counter: 1 };
    site.accept(Request { actor: Actor::Host(FIRST), ..root(Command::ReportHost { report, facts }) }).await;
    site.accept(root(Command::SiteUpgrade { hosts: BTreeSet::from([needed]), reboot: true })).await;
    site.stop(dead).await;
    let upgrade = by_leader(leader, Command::HostUpgrade { host: needed });
    assert_rejected(&site, upgrade.clone()).await;
    site.start(dead).await;
    site.agree().await;
    site.accept(upgrade).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needed_voter_gets_only_an_address_at_which_it_responds() {
    let site = Site::over_quic().await.of_three().await;
    let (leader, [first, second]) = site.roles().await;
    let silent = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let wrong = |index: usize| silent[index].local_addr().unwrap().to_string();
    site.accept(root(Command::HostSetAddress { host: first, address: wrong(0) })).await;
    assert_rejected(&site, root(Command::HostSetAddress { host: second, address: wrong(1) })).await;
    // Another spelling of the same port.
    let address = site.node(leader).fold().state.hosts.get(&second).unwrap().address.replace(':', ":0");
    site.accept(root(Command::HostSetAddress { host: second, address })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_is_not_transferred_to_a_dead_voter() {
    let mut site = Site::over_memory().await.of_three().await;
    let (leader, [dead, _]) = site.roles().await;
    site.stop(dead).await;
    site.node(leader).transfer_leader(dead).await.expect_err("the target is down");
    site.accept(keyed("after")).await;
}
