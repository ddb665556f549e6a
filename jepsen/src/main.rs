//! `jepsen`: simulation, model checking and benchmarks of Quorate's core.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use jepsen::campaign::{self, SimArgs};
use jepsen::failover::{self, FailoverArgs};
use jepsen::model::{self, ModelArgs};
use jepsen::mutants::{self, MutantsArgs};
use jepsen::scale::{self, ScaleArgs};
use jepsen_bench::BenchArgs;

/// Simulation, model checking and benchmarks of Quorate's core.
#[derive(Parser)]
#[command(version, max_term_width = 110)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Simulates whole sites with clock, network, disk and power faults; deterministic for each seed
    Sim(SimArgs),
    /// Fails one host in each simulated site, and compares what happens to each VM with the prediction
    Failover(FailoverArgs),
    /// Enables each deliberate bug in turn, and shows which seed catches it
    Mutants(MutantsArgs),
    /// Model-checks the permit and fencing rules, with and without each rule
    Model(ModelArgs),
    /// Counts the leader's messages, bytes and commits in simulated sites of up to 500 hosts
    Scale(ScaleArgs),
    /// Benchmarks three hosts with fsync enabled, optionally against etcd on the same machine
    Bench(BenchArgs),
}

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "off".into()))
        .with_writer(std::io::stderr)
        .without_time()
        .init();
    let passed = match Args::parse().command {
        Command::Sim(args) => campaign::run(&args),
        Command::Failover(args) => Ok(failover::run(&args)),
        Command::Mutants(args) => mutants::run(&args),
        Command::Model(args) => model::run(&args),
        Command::Scale(args) => scale::run(&args).map(|()| true),
        Command::Bench(args) => jepsen_bench::run(&args),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("jepsen: {error:#}");
            ExitCode::from(2)
        }
    }
}
