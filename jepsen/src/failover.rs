//! Compares what the product predicts for each VM with what happens when a host fails, over many simulated sites.

use std::collections::BTreeMap;
use std::time::Instant;

use clap::Args;
use statemachine::mutant::Mutant;

use crate::sim::prediction::FailoverOutcome;
use crate::sim::scenario::{DIRECTED_SEEDS, Scenario};
use crate::sim::trace::TraceVerbosity;
use crate::sim::{self, Options};

#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// First seed; seeds 1 to 11 are hand-written sites, and the others are random
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many sites, one for each seed
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Enable a deliberate bug in the product
    #[arg(long, value_parser = crate::mutants::parse_mutant)]
    mutant: Option<Mutant>,
    /// Print what happens
    #[arg(long)]
    trace: bool,
}

/// False if a site fails, or if the run is long enough to reach every outcome and does not.
pub fn run(args: &FailoverArgs) -> bool {
    let started_at = Instant::now();
    let verbosity = if args.trace { TraceVerbosity::Notes } else { TraceVerbosity::Nothing };
    let options = Options { mutant: args.mutant, verbosity, faults: None };
    let mut counts = BTreeMap::from(FailoverOutcome::ALL.map(|outcome| (outcome, 0_u64)));
    let mut failed = 0_u64;
    for seed in args.seed..args.seed + args.seeds {
        match sim::run_failover(seed, &options) {
            Ok(outcomes) => {
                for outcome in outcomes {
                    *counts.entry(outcome).or_default() += 1;
                }
            }
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}\n{}", Scenario::from_seed(seed));
                println!("to repeat it, run `jepsen failover --seed {seed} --trace`");
            }
        }
    }
    println!("{} sites, {failed} failed, {:.1} s", args.seeds, started_at.elapsed().as_secs_f64());
    for (outcome, count) in &counts {
        println!("{count:>6} VMs as predicted: {outcome:?}");
    }
    let must_reach_all = args.seed <= 1 && args.seed + args.seeds > DIRECTED_SEEDS;
    let is_incomplete = must_reach_all && counts.values().any(|count| *count == 0);
    if is_incomplete {
        println!("an outcome never occurred, so its prediction is untested");
    }
    let passed = failed == 0 && !is_incomplete;
    println!("failover: {}", if passed { "ok" } else { "FAILED" });
    passed
}
