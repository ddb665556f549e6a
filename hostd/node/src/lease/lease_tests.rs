use super::*;
use crate::grants::Grants;
use crate::grants::lease_manager::Timers;
use crate::test_site::{Site, TestCluster, boot, facts, spec};
use statemachine::command::{Actor, Command};
use statemachine::ids::Epoch;
use statemachine::state::{GuestStatus, ReleaseClass};

struct Host {
    cluster: Arc<TestCluster>,
    handle: LeaseHandle,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    epoch: Epoch,
    _guests: watch::Sender<Arc<Vec<GuestView>>>,
}

/// The only host of a site, with one permit.
fn host() -> Host {
    host_with_heartbeat(Duration::from_millis(200))
}

fn host_with_heartbeat(heartbeat: Duration) -> Host {
    first_host_of(Arc::new(Site::with_hosts(1)), heartbeat)
}

fn first_host_of(site: Arc<Site>, heartbeat_interval: Duration) -> Host {
    let own = site.hosts[0];
    let epoch = site.start(site.define("web", spec(ReleaseClass::Lease)), own);
    let cluster = TestCluster::new(&site, own);
    let (publish, guests) = watch::channel(Arc::default());
    let (_, facts) = watch::channel(facts(boot(1)));
    let config = LeaseConfig { facts, heartbeat_interval, lease_duration: Duration::from_secs(12) };
    let _ = cluster.lease_manager.set(Grants::spawn(Timers::default(), cluster.clone()));
    let handle = spawn(config, cluster.clone(), guests);
    Host { cluster, grant: handle.grant(), handle, epoch, _guests: publish }
}

async fn next_grant(host: &mut Host) -> ConfirmedGrant {
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, host.grant.changed()).await.expect("a grant in time").expect("a running lease task");
    host.grant.borrow_and_update().clone().expect("a grant")
}

#[tokio::test]
async fn a_host_retries_until_there_is_a_leader_and_its_lease_counts_from_the_send_time() {
    let mut host = host();
    assert!(host.grant.borrow().is_none(), "there is no leader");
    let before = Boottime::now();
    host.cluster.become_leader(1);
    let grant = next_grant(&mut host).await;
    assert!(grant.deadline >= before.plus_ms(12_000) && grant.deadline <= Boottime::now().plus_ms(12_000));
    assert!(grant.allows(host.epoch, host.cluster.site.current_fold().head.seq, Boottime::now()));
    assert!(host.handle.status().remaining_ms.is_some_and(|left| left > 0));
}

#[tokio::test]
async fn the_lease_and_the_api_address_follow_the_profile_of_each_grant() {
    use statemachine::state::FailoverProfile;
    let mut host = host();
    host.cluster.become_leader(1);
    for (profile, lease_ms, address_ms) in
        [(FailoverProfile::Fast, 5_000, 5_000), (FailoverProfile::Default, 12_000, 7_000)]
    {
        let setting = host.cluster.site.run_as_root(Command::FailoverProfileSet { profile }).seq;
        // The heartbeat of the next grant may have been sent already, but not that of the one after it.
        host.grant.mark_unchanged();
        let before = Boottime::now();
        next_grant(&mut host).await;
        let deadline = next_grant(&mut host).await.deadline;
        assert!(deadline >= before.plus_ms(lease_ms) && deadline <= Boottime::now().plus_ms(lease_ms), "{profile:?}");
        let address_end = host.handle.address_grant().borrow().as_ref().unwrap().deadline;
        assert_eq!(deadline.ms_since(address_end), lease_ms - address_ms);
        let terms = host.handle.terms().borrow().unwrap().terms;
        assert_eq!(terms.map(|terms| terms.profile_seq), (profile == FailoverProfile::Fast).then_some(setting));
    }
}

#[tokio::test]
async fn a_leader_without_a_majority_lets_its_own_lease_run_out() {
    let mut host = host();
    host.cluster.become_leader(1);
    next_grant(&mut host).await;
    host.cluster.has_majority.store(false, Ordering::SeqCst);
    let rejected = || host.handle.counters().rejected.load(Ordering::Relaxed);
    // By the second rejection, every round that started with a majority has ended.
    let until = tokio::time::Instant::now() + Duration::from_secs(30);
    while rejected() < 2 {
        assert!(tokio::time::Instant::now() < until, "heartbeats continue");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let last = host.grant.borrow_and_update().clone();
    while rejected() < 5 {
        assert!(tokio::time::Instant::now() < until, "heartbeats continue");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!host.grant.has_changed().unwrap(), "no later grant came");
    host.cluster.has_majority.store(true, Ordering::SeqCst);
    assert!(next_grant(&mut host).await.deadline > last.unwrap().deadline);
}

#[tokio::test]
async fn a_new_permit_does_not_wait_for_the_next_regular_heartbeat() {
    let mut host = host_with_heartbeat(Duration::from_secs(3_600));
    host.cluster.become_leader(1);
    next_grant(&mut host).await;
    let site = host.cluster.site.clone();
    let epoch = site.start(site.define("db", spec(ReleaseClass::Operator)), site.hosts[0]);
    assert!(next_grant(&mut host).await.epochs.contains(&epoch));
}

/// The guest is paused until its target has the grant. The clock advances only while all tasks wait for a timer.
#[tokio::test(start_paused = true)]
async fn the_target_of_a_migration_waits_for_no_rate_limit() {
    let site = Arc::new(Site::with_hosts(2));
    let [own, source] = site.hosts[..] else { panic!("two hosts") };
    let vm = site.define("db", spec(ReleaseClass::Operator));
    site.start(vm, source);
    site.report_status(vm, source, GuestStatus::Up);
    let migration = site.run_as_root(Command::VmMigrate { vm, host: Some(own) }).seq.into();
    let mut host = first_host_of(site.clone(), Duration::from_secs(3_600));
    host.cluster.become_leader(1);
    next_grant(&mut host).await;

    let (began, report) = (Instant::now(), site.report_id(own, boot(1)));
    let epoch =
        site.expect_accepted(Actor::Host(own), Command::ReportMigrationLoaded { report, vm, migration }).seq.into();
    assert!(next_grant(&mut host).await.epochs.contains(&epoch));
    assert_eq!(began.elapsed(), Duration::ZERO);

    // Other permits can come in thousands, so they keep the limits.
    let epoch = site.start(site.define("mail", spec(ReleaseClass::Operator)), own);
    assert!(next_grant(&mut host).await.epochs.contains(&epoch));
    assert_eq!(began.elapsed(), RETRY_DELAY);
}
