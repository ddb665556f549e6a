//! `jepsen bench` as a program of its own. `jepsen` links the simulation, whose features (mutants, tokio's test clock)
//! would reach a hostd that is built by the same command.

use std::process::ExitCode;

use clap::Parser;
use jepsen_bench::BenchArgs;

/// Benchmarks three hosts with fsync enabled, optionally against etcd on the same machine.
#[derive(Parser)]
#[command(version, max_term_width = 110)]
struct Args {
    #[command(flatten)]
    bench: BenchArgs,
}

fn main() -> ExitCode {
    match jepsen_bench::run(&Args::parse().bench) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("jepsen-bench: {error:#}");
            ExitCode::from(2)
        }
    }
}
