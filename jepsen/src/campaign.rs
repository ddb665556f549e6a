//! Runs many seeds in parallel, the corpus first, and prints the coverage counters.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::Context;
use clap::Args;
use statemachine::mutant::Mutant;

use crate::sim::coverage::Coverage;
use crate::sim::shrink::shrink;
use crate::sim::trace::TraceVerbosity;
use crate::sim::{self, Options, Outcome};

/// Seeds that once found a bug, one per line with a description.
const CORPUS: &str = include_str!("../corpus.txt");
/// Coverage is required only from this many seeds.
const MIN_SEEDS_FOR_COVERAGE: u64 = 50;
const SEEDS_PER_PROGRESS_LINE: usize = 100;

#[derive(Debug, Args)]
pub struct SimArgs {
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds, counted up from the first
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Seeds to run in parallel, one thread each
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Run the regression corpus first
    #[arg(long)]
    corpus: bool,
    /// Enable a deliberate bug in the product
    #[arg(long, value_parser = crate::mutants::parse_mutant)]
    mutant: Option<Mutant>,
    /// Print what happens; one seed at a time
    #[arg(long)]
    trace: bool,
    /// With --trace: every message too
    #[arg(long, requires = "trace")]
    packets: bool,
    /// Do not minimize the faults of a failing seed
    #[arg(long)]
    no_shrink: bool,
}

/// The corpus' seeds.
pub fn corpus() -> anyhow::Result<Vec<u64>> {
    let lines = CORPUS.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    lines
        .filter(|line| !line.is_empty())
        .map(|line| line.parse().with_context(|| format!("corpus.txt: {line}")))
        .collect()
}

/// Runs seeds on `jobs` threads, and stops at the first violation.
pub fn run_seeds(seeds: &[u64], jobs: usize, options: &Options) -> Vec<Outcome> {
    let (next_index, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let outcomes = Mutex::new(Vec::new());
    let started_at = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let Some(seed) = seeds.get(next_index.fetch_add(1, Ordering::Relaxed)) else { return };
                    let outcome = sim::run(*seed, options);
                    stop.fetch_or(outcome.violation.is_some(), Ordering::Relaxed);
                    let mut outcomes = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
                    outcomes.push(outcome);
                    if outcomes.len().is_multiple_of(SEEDS_PER_PROGRESS_LINE) {
                        let seconds = started_at.elapsed().as_secs_f64();
                        eprintln!("{} of {} seeds, {seconds:.0} s", outcomes.len(), seeds.len());
                    }
                }
            });
        }
    });
    outcomes.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the campaign and prints the results. Returns false on a violation or missing coverage.
pub fn run(args: &SimArgs) -> anyhow::Result<bool> {
    let started_at = Instant::now();
    let mut seeds = if args.corpus { corpus()? } else { Vec::new() };
    seeds.extend(args.seed..args.seed + args.seeds);
    let verbosity = match (args.trace, args.packets) {
        (false, _) => TraceVerbosity::Nothing,
        (true, false) => TraceVerbosity::Notes,
        (true, true) => TraceVerbosity::Packets,
    };
    let options = Options { mutant: args.mutant, verbosity, faults: None };
    let outcomes = run_seeds(&seeds, if args.trace { 1 } else { args.jobs }, &options);
    let mut coverage = Coverage::default();
    outcomes.iter().for_each(|outcome| coverage.merge(&outcome.coverage));
    let hours = outcomes.iter().map(|outcome| outcome.simulated_ms).sum::<u64>() as f64 / 3_600_000.0;
    let messages: u64 = outcomes.iter().map(|outcome| outcome.messages).sum();
    let batches: u64 = outcomes.iter().map(|outcome| outcome.batches).sum();
    for outcome in outcomes.iter().filter(|outcome| outcome.violation.is_some() || outcomes.len() <= 3) {
        print_outcome(outcome);
    }
    let failed_outcome = outcomes.iter().find(|outcome| outcome.violation.is_some());
    if let Some(failed_outcome) = failed_outcome
        && !args.no_shrink
    {
        let options = Options { mutant: args.mutant, ..Options::default() };
        let shrunk =
            shrink(failed_outcome, &options, |fault_count| eprintln!("still broken with {fault_count} faults"));
        println!("seed {} needs {} of {} faults:", shrunk.seed, shrunk.faults.len(), failed_outcome.faults.len());
        shrunk.faults.iter().for_each(|fault| println!("  {fault}"));
        print_outcome(&shrunk);
    }
    println!(
        "{} seeds, {hours:.2} simulated hours, {messages} messages, {batches} batches, {:.1} s",
        outcomes.len(),
        started_at.elapsed().as_secs_f64()
    );
    print!("{coverage}");
    let missing = if args.seeds >= MIN_SEEDS_FOR_COVERAGE { coverage.missing() } else { Vec::new() };
    if !missing.is_empty() {
        println!("never reached, so untested: {missing:?}");
    }
    let passed = failed_outcome.is_none() && missing.is_empty();
    println!("sim: {}", if passed { "ok" } else { "FAILED" });
    Ok(passed)
}

fn print_outcome(outcome: &Outcome) {
    let verdict = outcome.violation.as_ref().map_or("ok".to_owned(), |violation| violation.to_string());
    let seconds = outcome.simulated_ms as f64 / 1000.0;
    println!(
        "seed {} trace {} {seconds:.1} s, {} batches: {verdict}",
        outcome.seed, outcome.trace_hash, outcome.batches
    );
}
