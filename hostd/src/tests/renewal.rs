//! Certificate renewal on sites with an adjustable clock: years pass and clocks are wrong, but hosts keep working.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use axum::http::StatusCode;
use consensus::pki::{CA_LIFETIME_MS, HOST_LIFETIME_MS, Validity, certificate_fingerprint};
use consensus::platform::{Clock, Platform, RealClock};
use statemachine::state::Fingerprint;

use crate::alarms;
use crate::renewal::renew_if_due;
use crate::test_host::{REQUEST_TIMEOUT, TestHost, problem_message};

const HOUR_MS: i64 = 60 * 60 * 1000;
const DAY_MS: i64 = 24 * HOUR_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

/// The machine's clock with an adjustable offset.
#[derive(Default)]
struct OffsetClock(AtomicI64);

impl OffsetClock {
    fn by(ms: i64) -> Arc<OffsetClock> {
        Arc::new(OffsetClock(AtomicI64::new(ms)))
    }

    fn advance(&self, ms: i64) {
        self.0.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for OffsetClock {
    fn wall_ms(&self) -> u64 {
        RealClock.wall_ms().saturating_add_signed(self.0.load(Ordering::SeqCst))
    }

    fn boottime_ns(&self) -> u64 {
        RealClock.boottime_ns()
    }
}

fn host(name: &str, clock: &Arc<OffsetClock>) -> TestHost {
    TestHost::uninitialized_on(name, Platform { clock: clock.clone(), ..Platform::real() })
}

/// A site of hosts with these clocks.
async fn site<const N: usize>(clocks: [&Arc<OffsetClock>; N]) -> [TestHost; N] {
    let mut number = 0;
    let hosts = clocks.map(|clock| {
        number += 1;
        host(&format!("h{number}"), clock)
    });
    hosts[0].daemon.init("lab").await.unwrap();
    for joining in &hosts[1..] {
        let (status, response) = joining.join(&hosts[0].create_token("join", HOUR_MS as u64).await).await;
        assert_eq!(status, StatusCode::OK, "{response}");
    }
    hosts
}

/// Runs the renewal check, and retries while a leader is missing.
async fn renew(host: &TestHost) {
    let host = host.daemon.host().unwrap();
    let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
    while let Err(problem) = renew_if_due(&host.member, &host.grants).await {
        assert!(tokio::time::Instant::now() < deadline, "{}", problem.detail_with_action());
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

fn certificate(host: &TestHost) -> Validity {
    host.daemon.member().unwrap().certificates().identity().validity().unwrap()
}

/// The alarms about clocks and certificates.
fn alarms(host: &TestHost) -> String {
    let mut alarms = alarms::texts(&host.daemon.host().unwrap());
    alarms.retain(|alarm| alarm.contains("clock") || alarm.contains("certificate"));
    alarms.join("\n")
}

/// The fingerprint of the certificate that the API port presents.
async fn shown(host: &TestHost) -> Fingerprint {
    let identity = host.daemon.member().unwrap().identity().clone();
    let tls = Arc::new(identity.client_config(&[b"http/1.1"]).unwrap());
    let stream = tokio::net::TcpStream::connect(host.address()).await.unwrap();
    let name = consensus::pki::server_name(identity.site(), identity.host()).try_into().unwrap();
    let stream = tokio_rustls::TlsConnector::from(tls).connect(name, stream).await.unwrap();
    certificate_fingerprint(&stream.get_ref().1.peer_certificates().unwrap()[0])
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_at_two_thirds_without_a_restart_and_the_log_knows() {
    let clock = OffsetClock::by(0);
    let hosts = site([&clock, &clock, &clock]).await;
    let first = shown(&hosts[1]).await;
    clock.advance(YEAR_MS * 2 / 3 - 2 * DAY_MS);
    renew(&hosts[1]).await;
    assert_eq!(shown(&hosts[1]).await, first, "not renewed early");

    clock.advance(3 * DAY_MS);
    for host in &hosts {
        renew(host).await;
        let end_ms = certificate(host).not_after_ms;
        assert!(clock.wall_ms().abs_diff(end_ms - HOST_LIFETIME_MS) < 60_000, "a year from now");
        let member = host.daemon.member().unwrap();
        let fold = hosts[0].daemon.member().unwrap().read_linearizable().await.unwrap();
        let logged = fold.state.hosts.get(&member.local_host_id()).unwrap().certificate.clone().unwrap();
        assert_eq!((shown(host).await, logged.not_after_ms / 1000), (logged.fingerprint, end_ms / 1000));
        assert_eq!(alarms(host), "");
    }
    assert_ne!(shown(&hosts[1]).await, first);
    // The stored certificate is the one that is presented, and is not renewed again.
    let saved = consensus::pki::Identity::load(&hosts[1].daemon.config().identity_dir()).unwrap();
    assert_eq!(saved.validity().unwrap(), certificate(&hosts[1]));
    let newest = shown(&hosts[1]).await;
    renew(&hosts[1]).await;
    assert_eq!(shown(&hosts[1]).await, newest);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_renewed_in_its_last_third_and_every_host_has_it() {
    let clock = OffsetClock::by(0);
    let hosts = site([&clock, &clock, &clock]).await;
    let authority = |host: &TestHost| host.daemon.member().unwrap().certificates().identity().ca_pem().to_owned();
    let first = authority(&hosts[0]);
    clock.advance(13 * YEAR_MS);
    for host in &hosts {
        renew(host).await;
        assert_eq!(authority(host), first, "not renewed early");
    }
    clock.advance(YEAR_MS);
    // Two rounds: the leader renews the CA in the first, and all hosts have it after the second.
    for host in hosts.iter().chain(&hosts) {
        renew(host).await;
    }
    for host in &hosts {
        assert_eq!(authority(host), authority(&hosts[0]));
        assert!(certificate(host).check(clock.wall_ms()).is_ok());
    }
    let end_ms = Validity::from_pem(&authority(&hosts[0])).unwrap().not_after_ms;
    assert!(clock.wall_ms().abs_diff(end_ms - CA_LIFETIME_MS) < 60_000, "twenty years from now");
    // Tokens pin the key, which is the same.
    let late = host("h4", &clock);
    let (status, response) = late.join(&hosts[1].create_token("join", HOUR_MS as u64).await).await;
    assert_eq!(status, StatusCode::OK, "{response}");
    assert_eq!(authority(&late), authority(&hosts[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_begun_by_a_wrong_clock_works_once_the_clock_is_right() {
    for wrong_ms in [10 * YEAR_MS, -40 * YEAR_MS] {
        let clock = OffsetClock::by(wrong_ms);
        let [first] = site([&clock]).await;
        let wrong = certificate(&first);
        clock.advance(-wrong_ms);
        assert!(alarms(&first).contains("the certificate of this host is not valid"), "{}", alarms(&first));
        renew(&first).await;
        assert!(wrong.check(clock.wall_ms()).is_err() && certificate(&first).check(clock.wall_ms()).is_ok());
        assert_eq!(alarms(&first), "");
        let identity = first.daemon.member().unwrap().certificates().identity();
        assert!(Validity::from_pem(identity.ca_pem()).unwrap().check(clock.wall_ms()).is_ok());

        // A one-hour token expires after an hour, regardless of the log's time.
        let second = host("h2", &clock);
        let token = first.create_token("join", HOUR_MS as u64).await;
        let late = first.create_token("join", HOUR_MS as u64).await;
        assert_eq!(second.join(&token).await.0, StatusCode::OK);
        clock.advance(2 * HOUR_MS);
        let rejected = host("h3", &clock).join(&late).await;
        assert!(problem_message(&rejected).contains("expired"), "{}", problem_message(&rejected));
        assert!(problem_message(&rejected).contains("the leader's clock reads"), "{}", problem_message(&rejected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_hours_off_raises_an_alarm_and_one_years_off_fails_the_join() {
    let right = OffsetClock::by(0);
    let [first] = site([&right]).await;
    for (name, off_ms) in [("behind", -9 * HOUR_MS), ("ahead", 9 * HOUR_MS)] {
        let wrong = OffsetClock::by(off_ms);
        let joined = host(name, &wrong);
        let (status, response) = joined.join(&first.create_token("join", HOUR_MS as u64).await).await;
        assert_eq!(status, StatusCode::OK, "{response}");
        renew(&joined).await;
        assert!(alarms(&joined).contains("the clock of this host is "), "{}", alarms(&joined));
        wrong.advance(-off_ms);
        renew(&joined).await;
        assert!(!alarms(&joined).contains("clock"), "{}", alarms(&joined));
    }
    for off_ms in [-30 * YEAR_MS, 30 * YEAR_MS] {
        let wrong = OffsetClock::by(off_ms);
        let lost = host("lost", &wrong);
        let token = first.create_token("join", HOUR_MS as u64).await;
        let rejected = problem_message(&lost.join(&token).await);
        let now = |clock: &OffsetClock| hostd_api::time::of_ms(clock.wall_ms()).to_string()[..7].to_owned();
        assert!(rejected.contains("clock") && rejected.contains("set the wrong one"), "{rejected}");
        assert!(rejected.contains(&now(&wrong)) && rejected.contains(&now(&right)), "both times: {rejected}");
        wrong.advance(-off_ms);
        if off_ms > 0 {
            assert_eq!(lost.join(&token).await.0, StatusCode::OK, "the same token is good once the clock is right");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clocks_that_contradict_each_other_make_no_certificate() {
    let (right, wrong) = (OffsetClock::by(0), OffsetClock::by(0));
    let hosts = site([&right, &wrong]).await;
    let before = shown(&hosts[1]).await;
    wrong.advance(3 * YEAR_MS);
    right.advance(YEAR_MS);
    let host = hosts[1].daemon.host().unwrap();
    let problem = renew_if_due(&host.member, &host.grants).await.unwrap_err().detail_with_action();
    assert!(problem.contains("clocks"), "{problem}");
    let active = alarms(&hosts[1]);
    assert!(active.contains("ahead of the leader h1") && active.contains("is not valid"), "{active}");
    assert_eq!(shown(&hosts[1]).await, before);
    wrong.advance(-2 * YEAR_MS);
    renew(&hosts[1]).await;
    assert_ne!(shown(&hosts[1]).await, before);
    assert_eq!(alarms(&hosts[1]), "");
}
