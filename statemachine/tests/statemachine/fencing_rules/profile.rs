//! A leader waits the short time only for a host that has confirmed the current failover profile in its current boot.

use statemachine::fencing::profile;
use statemachine::ids::BootId;
use statemachine::state::FailoverProfile;

use super::*;

const LONG: (u128, u128) = (29_500, 14_000);
const SHORT: (u128, u128) = (13_000, 6_000);

fn set(cluster: &mut Cluster, profile: FailoverProfile) -> Seq {
    cluster.root(Command::FailoverProfileSet { profile }).expect("root may").seq
}

fn boot_of(cluster: &Cluster, host: HostId) -> BootId {
    cluster.fold.state.hosts.get(&host).expect("joined").facts.boot
}

fn confirm(cluster: &mut Cluster, host: HostId, setting_seq: Seq, timeout_ms: Option<u32>) -> Result<(), Rejection> {
    let boot = boot_of(cluster, host);
    let report = Command::ReportFailoverTimers { host, boot, setting_seq, watchdog_timeout_ms: timeout_ms };
    cluster.submit(Actor::Host(host), host, report).map(drop)
}

fn waits(cluster: &Cluster, host: HostId) -> (u128, u128) {
    let state = &cluster.fold.state;
    (profile::lease_wait(state, host).as_millis(), profile::power_wait(state, host).as_millis())
}

#[test]
fn the_wait_and_the_outlook_follow_what_the_host_has_confirmed() {
    let mut cluster = site(3);
    let (home, other) = (cluster.host(2), cluster.host(1));
    assert_eq!(waits(&cluster, home), LONG);
    let setting = set(&mut cluster, FailoverProfile::Fast);
    for (confirmed, expected, promise, obstacle) in [
        (None, LONG, "within 30 seconds", Some("has not confirmed")),
        (Some(None), (LONG.0, SHORT.1), "within 30 seconds", Some("quorate-watchdog has not switched")),
        (Some(Some(6_000)), (14_000, SHORT.1), "in about 16 s", None),
        (Some(Some(1)), SHORT, "in about 15 s", None),
        (Some(Some(5_000)), SHORT, "in about 15 s", None),
    ] {
        confirmed.into_iter().for_each(|it| confirm(&mut cluster, home, setting, it).expect("current"));
        assert_eq!((waits(&cluster, home), waits(&cluster, other)), (expected, LONG), "{confirmed:?}");
        let outlook = fencing::failover_summary(&cluster.fold.state, home);
        assert!(outlook.contains(promise), "{outlook}");
        assert!(obstacle.map_or(!outlook.contains(';'), |why| outlook.contains(why)), "{outlook}");
    }
    set(&mut cluster, FailoverProfile::Fast);
    assert_eq!(waits(&cluster, home), SHORT, "the same profile is no change");
}

#[test]
fn the_profile_is_not_in_effect_on_a_host_that_nothing_can_fence() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    change(&mut cluster, home, |facts| facts.watchdog_timeout_ms = None);
    assert_eq!(profile::profile_blocker(&cluster.fold.state, home), None, "no profile is set");
    let setting = set(&mut cluster, FailoverProfile::Fast);
    confirm(&mut cluster, home, setting, None).expect("current");
    let obstacle = profile::profile_blocker(&cluster.fold.state, home).expect("an obstacle");
    assert!(obstacle.contains("no watchdog"), "{obstacle}");
    has_device(&mut cluster, home);
    assert_eq!(profile::profile_blocker(&cluster.fold.state, home), None);
}

#[test]
fn a_change_ends_the_confirmations_and_rejects_delayed_ones() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let first = set(&mut cluster, FailoverProfile::Fast);
    confirm(&mut cluster, home, first, Some(5_000)).expect("current");
    set(&mut cluster, FailoverProfile::Default);
    assert_eq!(confirm(&mut cluster, home, first, Some(5_000)), Err(Rejection::StaleReport));
    set(&mut cluster, FailoverProfile::Fast);
    assert_eq!(confirm(&mut cluster, home, first, Some(5_000)), Err(Rejection::StaleReport));
    assert_eq!(waits(&cluster, home), LONG);
}

#[test]
fn a_reboot_ends_the_confirmation_and_rejects_a_delayed_one() {
    let mut cluster = site(3);
    let host = cluster.host(2);
    let setting_seq = set(&mut cluster, FailoverProfile::Fast);
    confirm(&mut cluster, host, setting_seq, Some(5_000)).expect("current");
    let watchdog_timeout_ms = Some(5_000);
    let delayed =
        Command::ReportFailoverTimers { host, boot: boot_of(&cluster, host), setting_seq, watchdog_timeout_ms };

    let (mut report, mut facts) =
        (cluster.report(host), cluster.fold.state.hosts.get(&host).expect("joined").facts.clone());
    facts.boot = BootId(uuid::Uuid::max());
    report.boot = facts.boot;
    cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("a new boot");
    assert_eq!(cluster.submit(Actor::Host(host), host, delayed).map(drop), Err(Rejection::StaleReport));
    assert_eq!(waits(&cluster, host), LONG);
}

#[test]
fn a_recovery_keeps_the_profile_and_ends_the_confirmations() {
    let mut cluster = site(1);
    let host = cluster.host(0);
    let setting = set(&mut cluster, FailoverProfile::Fast);
    confirm(&mut cluster, host, setting, Some(5_000)).expect("current");
    let ca = statemachine::state::Fingerprint::compute(b"another CA");
    cluster.duty(Command::SiteRecover { generation: 1, ca }).expect("the next generation");
    assert_eq!((profile::site_profile(&cluster.fold.state), waits(&cluster, host)), (FailoverProfile::Fast, LONG));
}
