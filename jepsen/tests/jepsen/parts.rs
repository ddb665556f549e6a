//! Tests of the simulator's parts. They are integration tests, because building the simulation again for unit tests
//! takes a minute.

use jepsen::model::Rule;
use jepsen::sim::clock::SimulatedClock;
use jepsen::sim::faults::{Fault, PlannedFault};
use jepsen::sim::shrink::without_chunk;
use jepsen::sim::{Options, run};

#[test]
fn every_rule_is_needed_and_together_they_are_enough() {
    for rule in Rule::ALL {
        let (with, without) = (rule.check(true), rule.check(false));
        assert_eq!(with.violation, None, "{rule:?} holds");
        assert!(without.violation.is_some(), "nothing breaks without {rule:?}, in {} states", without.state_count);
    }
}

#[test]
fn every_rule_of_failover_claims_is_needed_and_together_they_are_enough() {
    let rules = jepsen::model::claims::ClaimRule::ALL;
    assert_eq!(rules[0].check(true).violation, None);
    for rule in rules {
        assert!(
            rule.check(false).violation.is_some_and(|(_, steps)| !steps.is_empty()),
            "nothing breaks without {rule:?}"
        );
    }
}

#[test]
fn every_rule_of_failover_profiles_is_needed_and_together_they_are_enough() {
    let rules = jepsen::model::profiles::ProfileRule::ALL;
    assert_eq!(rules[0].check(true).violation, None);
    for rule in rules {
        assert!(
            rule.check(false).violation.is_some_and(|(_, steps)| !steps.is_empty()),
            "nothing breaks without {rule:?}"
        );
    }
}

#[test]
fn every_rule_of_evictions_is_needed_and_together_they_are_enough() {
    let rules = jepsen::model::eviction::EvictionRule::ALL;
    assert_eq!(rules[0].check(true).violation, None);
    for rule in rules {
        assert!(
            rule.check(false).violation.is_some_and(|(_, steps)| !steps.is_empty()),
            "nothing breaks without {rule:?}"
        );
    }
}

#[test]
fn a_seed_repeats_itself_and_another_differs() {
    let first = run(1, &Options::default());
    assert_eq!(first.violation, None);
    assert_eq!(first.trace_hash, run(1, &Options::default()).trace_hash);
    assert_ne!(first.trace_hash, run(2, &Options::default()).trace_hash);
}

#[test]
fn faults_are_left_out_piece_by_piece() {
    let faults: Vec<PlannedFault> = (0..5).map(|at_ms| PlannedFault { at_ms, fault: Fault::Join }).collect();
    let times = |faults: Vec<PlannedFault>| faults.iter().map(|fault| fault.at_ms).collect::<Vec<_>>();
    assert_eq!(times(without_chunk(&faults, 0, 2)), [2, 3, 4]);
    assert_eq!(times(without_chunk(&faults, 4, 2)), [0, 1, 2, 3]);
}

#[test]
fn clock_drifts_and_restarts_at_boot() {
    const SECOND_NS: u64 = 1_000_000_000;
    let exact = SimulatedClock { rate_ppm: 1_000_000, wall_offset_ms: 0, booted_ms: 0 };
    let fast = SimulatedClock { rate_ppm: 1_010_000, ..exact };
    assert_eq!(exact.local_ns(9_000), 9 * SECOND_NS + SECOND_NS);
    assert_eq!(fast.local_ns(9_000), 10 * SECOND_NS + SECOND_NS / 10);
    assert_eq!(fast.true_ms(fast.local_ns(9_000)), 9_000);
    assert_eq!(fast.wall_ms(10_000) - exact.wall_ms(10_000), 100);
    assert_eq!(SimulatedClock { booted_ms: 9_000, ..exact }.local_ns(9_000), SECOND_NS);
}
