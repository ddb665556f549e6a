use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use statemachine::command::Actor;
use statemachine::ids::{BootId, Epoch};
use statemachine::state::{GuestStatus, ReleaseClass};

use super::super::wire::Nonce;
use super::*;
use crate::test_site::{Site, boot, spec};

fn secs(s: u64) -> MonotonicTime {
    Duration::from_secs(s)
}

fn beat(host: HostId, boot: BootId) -> Heartbeat {
    Heartbeat {
        host,
        boot,
        nonce: Nonce(host.0),
        applied: Seq(0),
        wall_ms: 0,
        watchdog_armed: false,
        running: Vec::new(),
    }
}

/// A lease manager that has been the ready leader since 100 s.
fn leading() -> LeaseManager {
    let mut manager = LeaseManager::new(Timers::default());
    manager.become_leader(1, true, secs(100));
    manager
}

fn run_round(manager: &mut LeaseManager, site: &Site, now: MonotonicTime) -> Vec<Result<Grant, GrantRejection>> {
    let (round, _) = manager.begin_round(now).expect("a round is due");
    let fold = site.current_fold();
    manager.end_round(round, Some(fold.head.seq), &fold, now).into_iter().map(|verdict| verdict.outcome).collect()
}

#[test]
fn a_grant_names_the_permits_of_this_host_and_this_boot() {
    let site = Site::with_hosts(2);
    let [h1, h2] = site.hosts[..] else { panic!() };
    let on_h1 = site.start(site.define("a", spec(ReleaseClass::Lease)), h1);
    site.start(site.define("b", spec(ReleaseClass::Lease)), h2);
    let mut manager = leading();
    manager.receive_heartbeat(beat(h1, boot(1)), secs(101), 0);
    let grants = run_round(&mut manager, &site, secs(101));
    let grant = grants[0].as_ref().unwrap();
    assert_eq!(grant.epochs, [on_h1]);
    assert_eq!(grant.applied, site.current_fold().head.seq);

    manager.receive_heartbeat(beat(h1, boot(77)), secs(102), 0);
    let other_boot = run_round(&mut manager, &site, secs(102));
    assert_eq!(
        other_boot[0].as_ref().unwrap().epochs,
        [],
        "a permit is valid only for the boot that it was granted to"
    );
}

#[test]
fn a_heartbeat_that_arrives_during_a_round_waits_for_the_next() {
    let site = Site::with_hosts(2);
    let [h1, h2] = site.hosts[..] else { panic!() };
    let fold = site.current_fold();
    let mut manager = leading();
    let (early, _) = manager.receive_heartbeat(beat(h1, boot(1)), secs(101), 0);
    let (round, _) = manager.begin_round(secs(101)).unwrap();
    let (late, _) = manager.receive_heartbeat(beat(h2, boot(2)), secs(101), 0);
    assert_eq!(manager.begin_round(secs(109)), None, "one round at a time");
    let served: Vec<HeartbeatTicket> =
        manager.end_round(round, Some(fold.head.seq), &fold, secs(102)).iter().map(|verdict| verdict.ticket).collect();
    assert_eq!(served, [early]);
    let (round, _) = manager.begin_round(secs(102)).unwrap();
    let verdicts = manager.end_round(round, Some(fold.head.seq), &fold, secs(102));
    assert_eq!(verdicts[0].ticket, late);
    assert!(verdicts[0].outcome.is_ok());
}

#[test]
fn rounds_are_a_quarter_of_a_second_apart() {
    let site = Site::with_hosts(1);
    let mut manager = leading();
    manager.receive_heartbeat(beat(site.hosts[0], boot(1)), secs(101), 0);
    run_round(&mut manager, &site, secs(101));
    manager.receive_heartbeat(beat(site.hosts[0], boot(1)), secs(101), 0);
    assert_eq!(manager.begin_round(secs(101) + Duration::from_millis(249)), None);
    assert!(manager.begin_round(secs(101) + Duration::from_millis(250)).is_some());
}

#[test]
fn a_round_that_proved_nothing_or_is_ahead_of_applied_state_grants_nothing() {
    let site = Site::with_hosts(1);
    let fold = site.current_fold();
    for read in [None, Some(fold.head.seq.next())] {
        let mut manager = leading();
        manager.receive_heartbeat(beat(site.hosts[0], boot(1)), secs(101), 0);
        let (round, _) = manager.begin_round(secs(101)).unwrap();
        let verdicts = manager.end_round(round, read, &fold, secs(101));
        assert_eq!(verdicts[0].outcome, Err(GrantRejection::NoMajority));
    }
}

#[test]
fn a_leader_grants_nothing_before_its_barrier_and_nothing_in_the_name_of_an_earlier_session() {
    let site = Site::with_hosts(1);
    let host = site.hosts[0];
    let fold = site.current_fold();
    let mut manager = LeaseManager::new(Timers::default());
    let rejection = |verdicts: Vec<GrantVerdict>| verdicts[0].outcome.clone().unwrap_err();
    assert_eq!(rejection(manager.receive_heartbeat(beat(host, boot(1)), secs(1), 0).1), GrantRejection::NotLeader);
    manager.become_leader(1, false, secs(1));
    assert_eq!(rejection(manager.receive_heartbeat(beat(host, boot(1)), secs(1), 0).1), GrantRejection::NotReady);
    manager.become_leader(1, true, secs(2));
    manager.receive_heartbeat(beat(host, boot(1)), secs(2), 0);
    let (round, _) = manager.begin_round(secs(2)).unwrap();
    assert_eq!(
        rejection(manager.become_leader(2, true, secs(3))),
        GrantRejection::NotLeader,
        "waiting heartbeats are rejected"
    );
    assert_eq!(manager.end_round(round, Some(fold.head.seq), &fold, secs(3)), [], "the round died with its session");
}

#[test]
fn the_timeouts_of_a_new_host_count_from_its_first_report() {
    let site = Site::with_hosts(1);
    let host = site.join(2);
    let mut manager = leading();
    let mut due_at =
        |now| manager.due_liveness_changes(&site.current_fold(), secs(now)).into_iter().find(|(id, _)| *id == host);
    assert_eq!(due_at(500), None);
    site.report_boot(host, boot(2));
    assert_eq!(due_at(504), None);
    assert_eq!(due_at(505), Some((host, LivenessChange::Suspect)));
}

#[test]
fn a_new_leader_recovers_an_unreachable_host_only_after_a_heartbeat() {
    let site = Site::with_hosts(2);
    let lost = site.hosts[1];
    site.run_as_leader(LivenessChange::Lost.command(lost));
    let mut manager = leading();
    let of_lost = |manager: &mut LeaseManager, now| {
        manager.due_liveness_changes(&site.current_fold(), now).into_iter().find(|(host, _)| *host == lost)
    };
    assert_eq!(of_lost(&mut manager, secs(100)), None);
    manager.receive_heartbeat(beat(lost, boot(2)), secs(101), 0);
    assert_eq!(of_lost(&mut manager, secs(101)), Some((lost, LivenessChange::Recover)));
}

#[test]
fn a_silent_host_is_suspected_then_lost_and_returns_by_an_applied_recovery() {
    let site = Site::with_hosts(2);
    let [h1, h2] = site.hosts[..] else { panic!() };
    let mut manager = leading();
    let mut now = secs(104);
    manager.receive_heartbeat(beat(h1, boot(1)), now, 0);
    assert_eq!(
        manager.due_liveness_changes(&site.current_fold(), now),
        [],
        "the timeout counts from the election, 4 s ago"
    );
    now = secs(105);
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), now), [(h2, LivenessChange::Suspect)]);
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), now), [], "only one proposal per host is in flight");
    let seq = site.run_as_leader(LivenessChange::Suspect.command(h2)).seq;
    manager.record_proposal_outcome(
        h2,
        LivenessChange::Suspect,
        ProposalOutcome::Applied(seq),
        &site.current_fold(),
        now,
    );
    assert!(!manager.is_grant_withheld(h2, &site.current_fold()), "a suspected host still gets grants");

    now = secs(110);
    manager.receive_heartbeat(beat(h1, boot(1)), now, 0);
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), now), [(h2, LivenessChange::Lost)]);
    // The network heals in the very moment of the proposal.
    manager.receive_heartbeat(beat(h2, boot(2)), now, 0);
    let verdicts = run_round(&mut manager, &site, now);
    assert_eq!(verdicts[1], Err(GrantRejection::NoGrant), "although it is only suspected in the applied state");

    let seq = site.run_as_leader(LivenessChange::Lost.command(h2)).seq;
    manager.record_proposal_outcome(h2, LivenessChange::Lost, ProposalOutcome::Applied(seq), &site.current_fold(), now);
    assert_eq!(
        manager.due_liveness_changes(&site.current_fold(), now),
        [(h2, LivenessChange::Recover)],
        "it sent a heartbeat"
    );
    assert!(manager.is_grant_withheld(h2, &site.current_fold()));
    let seq = site.run_as_leader(LivenessChange::Recover.command(h2)).seq;
    manager.record_proposal_outcome(
        h2,
        LivenessChange::Recover,
        ProposalOutcome::Applied(seq),
        &site.current_fold(),
        now,
    );
    assert!(!manager.is_grant_withheld(h2, &site.current_fold()));
}

#[test]
fn an_unreachable_host_is_fenced_after_its_last_lease_and_watchdog_expire() {
    let site = Site::with_hosts(3);
    let [h1, h2, h3] = site.hosts[..] else { panic!() };
    site.report_watchdog(h2);
    site.start(site.define("db", spec(ReleaseClass::Lease)), h2);
    let mut manager = leading();
    manager.receive_heartbeat(beat(h2, boot(2)), secs(101), 0);
    run_round(&mut manager, &site, secs(101));
    let lost_at = site.run_as_leader(LivenessChange::Lost.command(h2)).seq;
    let evidence = ReleaseEvidence::Lease;
    // 12.5 s of lease, 5 s for its disks, 10 s for the watchdog, and a margin of 2 s.
    let over = secs(101) + Duration::from_millis(29_500);
    let changes = |manager: &mut LeaseManager, now| {
        for host in [h1, h3] {
            manager.receive_heartbeat(beat(host, site.boot_of(host)), now, 0);
        }
        manager.due_liveness_changes(&site.current_fold(), now)
    };
    assert_eq!(changes(&mut manager, over - Duration::from_millis(1)), []);
    assert_eq!(changes(&mut manager, over), [(h2, LivenessChange::Fence { lost_at, evidence })]);

    // A new leader does not know what the last one granted.
    let mut manager = LeaseManager::new(Timers::default());
    manager.become_leader(2, true, over);
    assert_eq!(changes(&mut manager, over + secs(29)), []);
    assert_eq!(changes(&mut manager, over + secs(30)), [(h2, LivenessChange::Fence { lost_at, evidence })]);
    site.run_as_leader(LivenessChange::Fence { lost_at, evidence }.command(h2));
    manager.record_proposal_outcome(
        h2,
        LivenessChange::Fence { lost_at, evidence },
        ProposalOutcome::Unconfirmed,
        &site.current_fold(),
        over + secs(30),
    );
    assert_eq!(changes(&mut manager, over + secs(60)), [], "the host has no permits left");
}

#[test]
fn the_fast_profile_shortens_the_wait_only_while_the_host_has_confirmed_it() {
    let site = Site::with_hosts(3);
    let host = site.hosts[1];
    site.report_watchdog(host);
    site.start(site.define("db", spec(ReleaseClass::Lease)), host);
    let lost_at = site.run_as_leader(LivenessChange::Lost.command(host)).seq;
    let fence = (host, LivenessChange::Fence { lost_at, evidence: ReleaseEvidence::Lease });
    let wait_ms = || {
        let is_due = |ms: &u64| {
            leading()
                .due_liveness_changes(&site.current_fold(), secs(100) + Duration::from_millis(*ms))
                .contains(&fence)
        };
        (0..60_000).step_by(500).find(is_due)
    };
    let setting_seq = site.run_as_root(Command::FailoverProfileSet { profile: FailoverProfile::Fast }).seq;
    assert_eq!(wait_ms(), Some(29_500));
    let report = Command::ReportFailoverTimers { host, boot: boot(2), setting_seq, watchdog_timeout_ms: Some(5_000) };
    site.expect_accepted(statemachine::command::Actor::Host(host), report);
    assert_eq!(wait_ms(), Some(13_000));
    site.run_as_root(Command::FailoverProfileSet { profile: FailoverProfile::Default });
    assert_eq!(wait_ms(), Some(29_500));
}

#[test]
fn a_leader_stall_does_not_count_toward_heartbeat_timeouts() {
    let site = Site::with_hosts(1);
    let host = site.hosts[0];
    let mut manager = leading();
    manager.receive_heartbeat(beat(host, boot(1)), secs(103), 0);
    manager.discount_stall(secs(16));
    assert_eq!(
        manager.due_liveness_changes(&site.current_fold(), secs(120)),
        [],
        "one second without a heartbeat, plus a stall of sixteen"
    );
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), secs(124)), [(host, LivenessChange::Suspect)]);
}

#[test]
fn many_short_delays_of_the_leader_do_not_count_toward_heartbeat_timeouts() {
    let site = Site::with_hosts(1);
    let mut manager = leading();
    // Each check is due after 100 ms, and runs after a second.
    let first_change = (101..200).find_map(|second| {
        manager.discount_delay(Duration::from_millis(900), secs(second));
        manager.due_liveness_changes(&site.current_fold(), secs(second)).pop().map(|(_, change)| (second, change))
    });
    assert_eq!(first_change, Some((150, LivenessChange::Suspect)), "a failed host is still found");
}

#[test]
fn a_delay_does_not_postpone_timeouts_that_began_after_it() {
    let site = Site::with_hosts(2);
    let [h1, h2] = site.hosts[..] else { panic!() };
    let mut manager = leading();
    manager.receive_heartbeat(beat(h1, boot(1)), secs(100), 0);
    manager.discount_delay(secs(60), secs(100));
    assert_eq!(
        manager.due_liveness_changes(&site.current_fold(), secs(105)),
        [(h1, LivenessChange::Suspect), (h2, LivenessChange::Suspect)]
    );
}

#[test]
fn a_proposal_of_unknown_fate_keeps_the_host_in_no_grant_until_a_recovery_is_applied() {
    let site = Site::with_hosts(1);
    let host = site.hosts[0];
    let mut manager = leading();
    let now = secs(110);
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), now), [(host, LivenessChange::Lost)]);
    manager.record_proposal_outcome(
        host,
        LivenessChange::Lost,
        ProposalOutcome::Unconfirmed,
        &site.current_fold(),
        now,
    );
    manager.receive_heartbeat(beat(host, boot(1)), now, 0);
    assert!(manager.is_grant_withheld(host, &site.current_fold()));
    assert_eq!(manager.due_liveness_changes(&site.current_fold(), now), [], "a failed proposal delays the next");
    let now = now + RETRY_DELAY;
    assert_eq!(
        manager.due_liveness_changes(&site.current_fold(), now),
        [(host, LivenessChange::Recover)],
        "even if the host is alive in the applied state"
    );
    let seq = site.run_as_leader(LivenessChange::Recover.command(host)).seq;
    manager.record_proposal_outcome(
        host,
        LivenessChange::Recover,
        ProposalOutcome::Applied(seq),
        &site.current_fold(),
        now,
    );
    assert!(!manager.is_grant_withheld(host, &site.current_fold()));
}

#[test]
fn a_new_leader_rejects_hosts_that_its_predecessor_declared_unreachable() {
    let site = Site::with_hosts(2);
    let host = site.hosts[1];
    site.run_as_leader(LivenessChange::Lost.command(host));
    let mut manager = leading();
    manager.receive_heartbeat(beat(host, boot(2)), secs(101), 0);
    assert_eq!(run_round(&mut manager, &site, secs(101)), [Err(GrantRejection::NoGrant)]);
}

#[test]
fn removed_and_unknown_hosts_get_distinct_rejections() {
    let site = Site::with_hosts(2);
    let host = site.hosts[1];
    site.run_as_root(Command::HostMaintenance { host });
    site.run_as_root(Command::HostRemove { host });
    let mut manager = leading();
    manager.receive_heartbeat(beat(host, boot(2)), secs(101), 0);
    manager.receive_heartbeat(beat(HostId(999), boot(2)), secs(101), 0);
    assert_eq!(run_round(&mut manager, &site, secs(101)), [Err(GrantRejection::Removed), Err(GrantRejection::Unknown)]);
}

#[test]
fn a_leader_whose_clock_is_off_knows_by_how_much_and_who_is_right() {
    let mut manager = leading();
    for (host, wall_ms) in [(1, 100_000), (2, 103_000), (3, 103_100)] {
        assert_eq!(manager.clock_error(secs(101)), None, "two clocks do not show which is wrong");
        manager.receive_heartbeat(Heartbeat { wall_ms, ..beat(HostId(host), boot(1)) }, secs(101), 100_000);
    }
    assert_eq!(manager.clock_error(secs(101)), Some((-3_000, HostId(2))));
    assert_eq!(manager.clock_error_among(secs(101), |host| host != HostId(2)), Some((-3_000, HostId(3))));
    assert_eq!(manager.clock_error(secs(200)), None, "old samples are ignored");
}

/// A leader, the first of three hosts, that compares their clocks with its own.
struct ClockScenario {
    site: Site,
    manager: LeaseManager,
    now: MonotonicTime,
}

impl ClockScenario {
    const PROMPT: Duration = Duration::from_millis(10);

    fn new() -> ClockScenario {
        ClockScenario { site: Site::with_hosts(3), manager: leading(), now: secs(100) }
    }

    /// After `interval`, handles a heartbeat of each host that appears `ages_ms` old, in a round that takes `round`.
    /// Returns the error for which the leader would transfer leadership.
    fn step(&mut self, interval: Duration, ages_ms: [i64; 3], round: Duration) -> Option<i64> {
        self.now += interval;
        let (fold, wall_ms) = (self.site.current_fold(), self.now.as_millis() as u64);
        for (host, age_ms) in self.site.hosts.iter().zip(ages_ms) {
            let heartbeat = Heartbeat { wall_ms: wall_ms.saturating_add_signed(-age_ms), ..beat(*host, boot(1)) };
            self.manager.receive_heartbeat(heartbeat, self.now, wall_ms);
        }
        let (id, _) = self.manager.begin_round(self.now).expect("a round is due");
        self.now += round;
        self.manager.end_round(id, Some(fold.head.seq), &fold, self.now);
        self.manager.proven_clock_error(self.now, |_| true).map(|(error_ms, _)| error_ms)
    }

    fn second(&mut self, ages_ms: [i64; 3]) -> Option<i64> {
        self.step(secs(1), ages_ms, Self::PROMPT)
    }
}

/// The other hosts' clocks are 3 s behind the leader's, or their heartbeats took that long.
const OLD_HEARTBEATS: [i64; 3] = [0, 3_000, 3_000];

#[test]
fn delayed_heartbeats_are_no_clock_error_if_any_arrives_in_time() {
    let mut scenario = ClockScenario::new();
    for second in 0..30 {
        assert_eq!(scenario.second(if second % 5 == 4 { [0; 3] } else { OLD_HEARTBEATS }), None);
    }
}

#[test]
fn a_burst_of_queued_heartbeats_is_no_clock_error() {
    let mut scenario = ClockScenario::new();
    for _ in 0..10 {
        assert_eq!(scenario.step(Duration::from_millis(250), OLD_HEARTBEATS, ClockScenario::PROMPT), None);
    }
}

#[test]
fn a_few_delayed_heartbeats_far_apart_are_no_clock_error() {
    let mut scenario = ClockScenario::new();
    for _ in 0..3 {
        assert_eq!(scenario.step(secs(4), OLD_HEARTBEATS, ClockScenario::PROMPT), None);
    }
}

#[test]
fn a_leader_that_keeps_stalling_finds_no_clock_error() {
    let mut scenario = ClockScenario::new();
    for _ in 0..30 {
        scenario.manager.discount_delay(secs(3), scenario.now + secs(3));
        assert_eq!(scenario.step(secs(3), OLD_HEARTBEATS, ClockScenario::PROMPT), None);
    }
}

#[test]
fn a_leader_with_slow_rounds_finds_no_clock_error() {
    let mut scenario = ClockScenario::new();
    for _ in 0..30 {
        assert_eq!(scenario.step(secs(1), OLD_HEARTBEATS, secs(3)), None);
    }
}

#[test]
fn one_host_whose_clock_is_behind_is_no_error_of_the_leader() {
    let mut scenario = ClockScenario::new();
    for _ in 0..30 {
        assert_eq!(scenario.second([0, 0, 3_000]), None);
    }
    assert_eq!(scenario.second(OLD_HEARTBEATS), None, "one delayed heartbeat of the other host");
}

#[test]
fn a_leader_clock_that_is_ahead_is_found_after_five_seconds_despite_short_delays() {
    let mut scenario = ClockScenario::new();
    let errors = [(); 6].map(|()| {
        scenario.manager.discount_delay(Duration::from_millis(300), scenario.now + secs(1));
        scenario.second(OLD_HEARTBEATS)
    });
    assert_eq!(errors, [None, None, None, None, None, Some(3_000)]);
    assert_eq!(scenario.second([0; 3]), None, "the clock was corrected");
}

#[test]
fn a_switchover_during_a_round_keeps_the_evidence_of_a_clock_error() {
    let mut scenario = ClockScenario::new();
    let [target, source, _] = scenario.site.hosts[..] else { panic!("three hosts") };
    for _ in 0..5 {
        assert_eq!(scenario.second(OLD_HEARTBEATS), None);
    }
    let ClockScenario { site, manager, now } = &mut scenario;
    let vm = site.define("db", spec(ReleaseClass::Operator));
    site.start(vm, source);
    site.report_status(vm, source, GuestStatus::Up);
    let migration = site.run_as_root(Command::VmMigrate { vm, host: Some(target) }).seq.into();
    let report = site.report_id(target, boot(1));
    site.expect_accepted(Actor::Host(target), Command::ReportMigrationLoaded { report, vm, migration });

    *now += Duration::from_millis(300);
    let fold = site.current_fold();
    manager.receive_heartbeat(beat(target, boot(1)), *now, 0);
    let (round, _) = manager.begin_round(*now).expect("a round is due");
    manager.receive_heartbeat(beat(target, boot(1)), *now, 0);
    manager.expedite_switchovers(&fold);
    manager.end_round(round, Some(fold.head.seq), &fold, *now);
    assert_eq!(manager.next_round_at(), Some(MonotonicTime::ZERO));
    assert_eq!(scenario.second(OLD_HEARTBEATS), Some(3_000));
}

#[test]
fn a_leader_clock_that_is_behind_is_found_at_once_even_with_slow_rounds() {
    let mut scenario = ClockScenario::new();
    assert_eq!(scenario.step(secs(1), [0, -2_000, -2_000], secs(3)), None);
    assert_eq!(scenario.step(secs(1), [0, -3_000, -3_000], secs(3)), Some(-3_000));
}

#[derive(Debug, Clone)]
enum LeaseManagerInput {
    Wait(u64),
    Beat(usize),
    BeginRound,
    /// Ends the round in progress. The ReadIndex may have failed.
    EndRound(bool),
    Due,
    /// Ends the oldest proposal: decided and applied, or lost.
    Settle(bool),
    NewSession,
    /// An abandoned proposal commits after all.
    Late,
}

fn step() -> impl Strategy<Value = LeaseManagerInput> {
    prop_oneof![
        4 => (0..4_000u64).prop_map(LeaseManagerInput::Wait),
        6 => (0..3usize).prop_map(LeaseManagerInput::Beat),
        5 => Just(LeaseManagerInput::BeginRound),
        5 => any::<bool>().prop_map(LeaseManagerInput::EndRound),
        3 => Just(LeaseManagerInput::Due),
        3 => any::<bool>().prop_map(LeaseManagerInput::Settle),
        1 => Just(LeaseManagerInput::NewSession),
        1 => Just(LeaseManagerInput::Late),
    ]
}

proptest! {
    /// R4: each grant responds to a heartbeat that arrived before its round started. No grant goes to a host that is
    /// unreachable in the applied state, or for which `HostLost` was proposed in this session with no recovery applied
    /// since. A grant lists exactly the applied permits of that host and boot.
    #[test]
    fn every_grant_is_justified(steps in proptest::collection::vec(step(), 1..120)) {
        let site = Site::with_hosts(3);
        let mut permits: BTreeMap<HostId, Epoch> = BTreeMap::new();
        for (n, host) in site.hosts.iter().enumerate() {
            permits.insert(*host, site.start(site.define(&format!("vm{n}"), spec(ReleaseClass::Lease)), *host));
        }
        let mut manager = leading();
        let mut session = 1;
        let mut now = secs(100);
        let mut arrived: BTreeMap<HeartbeatTicket, (HostId, u64)> = BTreeMap::new();
        let mut clock = 0u64;
        let mut round: Option<(GrantRound, u64)> = None;
        let mut in_flight: Vec<(HostId, LivenessChange)> = Vec::new();
        let mut given_up: Vec<(HostId, LivenessChange)> = Vec::new();
        let mut condemned: BTreeSet<HostId> = BTreeSet::new();
        for step in steps {
            clock += 1;
            match step {
                LeaseManagerInput::Wait(ms) => now += Duration::from_millis(ms),
                LeaseManagerInput::Beat(n) => {
                    let (ticket, verdicts) = manager.receive_heartbeat(beat(site.hosts[n], boot(n as u128 + 1)), now, 0);
                    prop_assert!(verdicts.iter().all(|verdict| verdict.outcome.is_err()));
                    arrived.insert(ticket, (site.hosts[n], clock));
                }
                LeaseManagerInput::BeginRound => {
                    if let Some((begun, of)) = manager.begin_round(now) {
                        prop_assert_eq!(of, session);
                        round = Some((begun, clock));
                    }
                }
                LeaseManagerInput::EndRound(proved) => {
                    let Some((ended, began)) = round.take() else { continue };
                    let fold = site.current_fold();
                    for verdict in manager.end_round(ended, proved.then_some(fold.head.seq), &fold, now) {
                        let Ok(grant) = verdict.outcome else { continue };
                        let (host, at) = arrived[&verdict.ticket];
                        prop_assert!(proved && at < began, "arrived at {} for a round of {}", at, began);
                        prop_assert!(!condemned.contains(&host));
                        prop_assert!(fold.state.hosts.get(&host).unwrap().liveness != Liveness::Unreachable);
                        prop_assert_eq!(grant.session, session);
                        prop_assert_eq!((grant.host, grant.applied), (host, fold.head.seq));
                        prop_assert_eq!(grant.epochs, vec![permits[&host]]);
                    }
                }
                LeaseManagerInput::Due => {
                    for (host, change) in manager.due_liveness_changes(&site.current_fold(), now) {
                        if change == LivenessChange::Lost {
                            condemned.insert(host);
                        }
                        in_flight.push((host, change));
                    }
                }
                LeaseManagerInput::Settle(decided) => {
                    if in_flight.is_empty() { continue }
                    let (host, change) = in_flight.remove(0);
                    if decided {
                        let seq = site.run_as_leader(change.command(host)).seq;
                        manager.record_proposal_outcome(host, change, ProposalOutcome::Applied(seq), &site.current_fold(), now);
                        if change == LivenessChange::Recover {
                            condemned.remove(&host);
                        }
                    } else {
                        manager.record_proposal_outcome(host, change, ProposalOutcome::Unconfirmed, &site.current_fold(), now);
                        given_up.push((host, change));
                    }
                }
                LeaseManagerInput::NewSession => {
                    // The barrier of a session settles whatever its predecessors left.
                    for (host, change) in in_flight.drain(..).chain(given_up.drain(..)) {
                        site.run_as_leader(change.command(host));
                    }
                    session += 1;
                    manager.become_leader(session, true, now);
                    condemned.clear();
                }
                LeaseManagerInput::Late => {
                    // Only while no later proposal for that host is decided, because the decider preserves order.
                    let alone = |(host, _): &(HostId, LivenessChange)| in_flight.iter().all(|(other, _)| other != host);
                    if let Some((host, change)) = given_up.pop().filter(alone) {
                        site.run_as_leader(change.command(host));
                    }
                }
            }
        }
    }
}
