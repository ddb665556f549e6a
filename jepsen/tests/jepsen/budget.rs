//! What every commit pays for: the corpus, a fixed budget of seeds, and a few mutants. Longer runs:
//! `jepsen sim --seeds 2000`, `jepsen mutants`.
//!
//! The simulation runs on virtual time, so it gets the lowest priority and uses the CPU time that other tests spend
//! waiting (.config/nextest.toml).

use std::process::Command;

use statemachine::mutant::Mutant;

fn assert_ends_with(arguments: &[&str], last_line: &str) {
    let output = Command::new("chrt")
        .args(["--idle", "0", env!("CARGO_BIN_EXE_jepsen")])
        .args(arguments)
        .output()
        .expect("chrt starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(stdout.lines().last(), Some(last_line), "jepsen {}", arguments.join(" "));
    assert!(output.status.success());
}

/// These are also the seeds that the mutants get. The long suite `simulation-coverage` runs a hundred.
#[test]
fn the_corpus_and_twenty_seeds_violate_no_invariant() {
    assert_ends_with(&["sim", "--corpus", "--seeds", "20", "--no-shrink"], "sim: ok");
}

#[test]
fn guests_fail_over_to_host_devices_and_never_share_one() {
    assert_ends_with(&["sim", "--seed", "48", "--seeds", "1", "--no-shrink"], "sim: ok");
}

#[test]
fn mutants_that_are_caught_soon_are_caught() {
    for mutant in [
        Mutant::VoteNotSynced,
        Mutant::AppendNotSynced,
        Mutant::AcknowledgeBeforeQuorum,
        Mutant::RejectBeforeApply,
        Mutant::SegmentDroppedAtInstall,
        Mutant::StartWithoutGrant,
        Mutant::LeaseFromReceive,
        Mutant::CapacityIgnoresPending,
    ] {
        assert_ends_with(&["mutants", "--only", &format!("{mutant:?}"), "--seeds", "20"], "mutants: all caught");
    }
}

/// The first 12 sites are hand-written and reach every outcome. `make failover-sim` adds 200 random ones.
#[test]
fn failover_happens_as_predicted_for_each_vm() {
    let random_sites = std::env::var("QUORATE_FAILOVER_SITES").map_or(5, |it| it.parse::<u64>().expect("a number"));
    assert_ends_with(&["failover", "--seeds", &(12 + random_sites).to_string()], "failover: ok");
}

/// Each seed passes without its mutant in a test above. A change of the simulation's timing can move a seed;
/// `jepsen mutants --only NAME --seeds 200` finds the new one.
#[test]
fn mutants_that_need_a_rare_situation_are_caught_by_their_seeds() {
    for (mutant, seed) in [
        (Mutant::DeciderWithoutBarrier, "14"),
        (Mutant::WitnessSchedulable, "1"),
        (Mutant::WitnessManagesStorage, "1"),
        (Mutant::VoteKeptInMaintenance, "5"),
        (Mutant::UnverifiedDeviceTrusted, "6"),
        (Mutant::DuplicateDeviceAccepted, "7"),
    ] {
        let name = format!("{mutant:?}");
        assert_ends_with(&["mutants", "--only", &name, "--seed", seed, "--seeds", "1"], "mutants: all caught");
    }
}
