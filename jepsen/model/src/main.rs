//! The generators and the fast form of the whole-site test (ADR 65).
//!
//! ```text
//! seed --script--> steps --generators--> requests --world--> decide --> checks
//!                          background (leader, hosts) --^
//! ```
//!
//! Start reading at [`script::run`].

mod background;
mod checks;
mod data;
mod generators;
mod kinds;
mod names;
mod random;
mod real_site;
mod script;
mod setup;
#[cfg(test)]
mod tests;
mod world;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, Parser};

use crate::world::World;

/// Tests a whole site with random administrators and tenants.
#[derive(Parser)]
enum Cli {
    /// Run random scripts against the rules, and print a short script for each failure
    Run(RunArgs),
    /// Run a script that `run` has printed
    Replay { script: PathBuf },
    /// List the kinds of commands
    Kinds {
        /// Only those that `next` generates
        #[arg(long)]
        real: bool,
    },
    /// Print commands for a real test site, as JSON lines
    Next {
        /// The concatenated responses of GET /v1/log
        #[arg(long)]
        log: PathBuf,
        #[arg(long)]
        seed: u64,
        #[arg(long, default_value_t = 1)]
        count: usize,
        /// Generate only these kinds
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
    },
    /// Check the references and identities of a real test site
    Check {
        /// The concatenated responses of GET /v1/log
        #[arg(long)]
        log: PathBuf,
    },
}

#[derive(Args)]
struct RunArgs {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[arg(long, default_value_t = 100)]
    seeds: usize,
    /// The length of each script
    #[arg(long, default_value_t = 1000)]
    steps: usize,
    /// Print only the findings
    #[arg(long)]
    no_shrink: bool,
    /// Fail unless every command was accepted and every round trip completed
    #[arg(long)]
    require_all: bool,
}

fn main() -> anyhow::Result<()> {
    match Cli::parse() {
        Cli::Run(args) => run(&args)?,
        Cli::Replay { script } => {
            let site = setup::site()?;
            if let Err(failure) = script::run(&site, &script::parse(&String::from_utf8(read(&script)?)?)?) {
                bail!("the script fails:\n{}", script::describe(&site, &failure));
            }
        }
        Cli::Kinds { real } => {
            let is_listed =
                |kind: &&String| !real || generators::find(kind).is_some_and(|it| it.is_safe_on_real_hosts());
            kinds::all().iter().filter(is_listed).for_each(|kind| println!("{kind}"));
        }
        Cli::Next { log, seed, count, only } => {
            let commands = real_site::next_commands(&real_site::load(&read(&log)?)?, seed, count, &only)?;
            commands.iter().for_each(|command| println!("{command}"));
        }
        Cli::Check { log } => checks::check_state(&real_site::load(&read(&log)?)?)?,
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn run(args: &RunArgs) -> anyhow::Result<()> {
    let (site, mut failures) = (setup::site()?, 0);
    for seed in (args.seed..=u64::MAX).take(args.seeds) {
        let Err(failure) = script::run(&site, &script::generate(seed, args.steps)) else { continue };
        failures += 1;
        println!("# seed {seed}: {}", failure.finding);
        if !args.no_shrink {
            println!("{}", script::describe(&site, &script::shrink(&site, failure)));
        }
    }
    let is_complete = report_coverage(&site);
    ensure!(failures == 0, "{failures} of {} seeds failed", args.seeds);
    ensure!(is_complete || !args.require_all, "some kinds were never accepted; improve their generators");
    Ok(())
}

/// Returns whether every kind was accepted.
fn report_coverage(site: &World) -> bool {
    let (coverage, kinds) = (site.coverage.borrow(), kinds::all());
    let counts = |kind: &str| coverage.get(kind).cloned().unwrap_or_default();
    let round_trips = checks::round_trips::ALL.map(|(name, _)| name);
    let missing: Vec<_> =
        kinds.iter().map(String::as_str).chain(round_trips).filter(|it| counts(it).accepted == 0).collect();
    for kind in &missing {
        let reason = counts(kind).last_rejection.map(|why| format!(": {why}"));
        eprintln!("never accepted: {kind}{}", reason.unwrap_or_default());
    }
    eprintln!(
        "{} of {} kinds of commands accepted; {} commands accepted, {} rejected, {} round trips",
        kinds.iter().filter(|it| counts(it).accepted > 0).count(),
        kinds.len(),
        kinds.iter().map(|it| counts(it).accepted).sum::<u64>(),
        kinds.iter().map(|it| counts(it).rejected).sum::<u64>(),
        round_trips.iter().map(|it| counts(it).accepted).sum::<u64>(),
    );
    missing.is_empty()
}
