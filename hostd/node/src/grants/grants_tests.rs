use consensus::platform::Platform;
use statemachine::ids::BootId;
use statemachine::state::{Liveness, ReleaseClass};

use super::wire::Grant;
use super::wire::Nonce;
use super::*;
use crate::test_site::{Site, TestCluster, boot, spec};

fn beat(host: HostId, boot: BootId) -> Heartbeat {
    Heartbeat {
        host,
        boot,
        nonce: Nonce(7),
        applied: Seq(0),
        wall_ms: Platform::real().clock.wall_ms(),
        watchdog_armed: false,
        running: Vec::new(),
    }
}

async fn request_grant(grants: &Grants, from: HostId, heartbeat: &Heartbeat) -> Result<Grant, GrantRejection> {
    match GrantResponse::decode(&grants.handle(from, heartbeat.encode()).await).expect("a valid response") {
        GrantResponse::Granted(grant) => Ok(grant),
        GrantResponse::Refused(refusal) => Err(refusal),
        GrantResponse::GrantedWithTerms(..) => panic!("older hosts must get grants under the default profile"),
    }
}

#[tokio::test]
async fn grants_need_a_quorum_even_for_the_leader_itself() {
    let site = Arc::new(Site::with_hosts(2));
    let [h1, h2] = site.hosts[..] else { panic!() };
    let epochs = [h1, h2].map(|host| site.start(site.define(&format!("vm{host}"), spec(ReleaseClass::Lease)), host));
    let cluster = TestCluster::new(&site, h1);
    let grants = Grants::spawn(Timers::default(), cluster.clone());
    assert_eq!(request_grant(&grants, h1, &beat(h1, boot(1))).await, Err(GrantRejection::NotLeader));
    cluster.set_leadership(Leadership::Leading { session: 1, ready: false });
    assert_eq!(grants.leases(), [], "the lease manager has not run yet");
    while grants.leases().is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(request_grant(&grants, h1, &beat(h1, boot(1))).await, Err(GrantRejection::NotReady));
    cluster.become_leader(1);
    while !grants.leases().iter().any(|lease| lease.may_be_granted) {
        tokio::task::yield_now().await;
    }
    for (host, boot, epoch) in [(h1, boot(1), epochs[0]), (h2, boot(2), epochs[1])] {
        let grant = request_grant(&grants, host, &beat(host, boot)).await.unwrap();
        assert_eq!((grant.nonce, grant.epochs), (Nonce(7), vec![epoch]));
    }
    cluster.has_majority.store(false, Ordering::SeqCst);
    assert_eq!(request_grant(&grants, h1, &beat(h1, boot(1))).await, Err(GrantRejection::NoMajority));
}

#[tokio::test]
async fn a_spoofed_or_malformed_heartbeat_is_rejected() {
    let site = Arc::new(Site::with_hosts(2));
    let cluster = TestCluster::new(&site, site.hosts[0]);
    cluster.become_leader(1);
    let grants = Grants::spawn(Timers::default(), cluster);
    let stolen = beat(site.hosts[0], boot(1));
    assert_eq!(request_grant(&grants, site.hosts[1], &stolen).await, Err(GrantRejection::WrongSender));
    let response = grants.handle(site.hosts[0], Bytes::from_static(b"\xff\xff\xff")).await;
    assert_eq!(GrantResponse::decode(&response).unwrap(), GrantResponse::Refused(GrantRejection::Malformed));
}

/// On the real clock, a delay of this thread could span both timeouts, and the host would never be suspected.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_timeout_is_logged_and_a_heartbeat_recovers_the_host() {
    let site = Arc::new(Site::with_hosts(2));
    let [h1, h2] = site.hosts[..] else { panic!() };
    let cluster = TestCluster::new(&site, h1);
    cluster.become_leader(1);
    let ms = Duration::from_millis;
    let timers = Timers { suspect_timeout: ms(200), lost_timeout: ms(600), round_interval: ms(10) };
    let grants = Grants::spawn(timers, cluster);
    let reaches = async |host: HostId, liveness: Liveness| {
        let mut fold = site.watch();
        let matches = |fold: &Arc<Fold>| fold.state.hosts.get(&host).is_some_and(|host| host.liveness == liveness);
        let reached = tokio::time::timeout(Duration::from_secs(30), fold.wait_for(matches)).await;
        reached.expect("in time").expect("an open channel");
    };
    reaches(h2, Liveness::Suspected).await;
    reaches(h2, Liveness::Unreachable).await;
    assert_eq!(request_grant(&grants, h2, &beat(h2, boot(2))).await, Err(GrantRejection::NoGrant));
    reaches(h2, Liveness::Alive).await;
    let until = Instant::now() + Duration::from_secs(30);
    while request_grant(&grants, h2, &beat(h2, boot(2))).await.is_err() {
        assert!(Instant::now() < until, "the host gets grants again after its recovery is applied");
        tokio::time::sleep(ms(20)).await;
    }
}
