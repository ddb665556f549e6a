//! The command line of `jepsen-model`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, Parser};

use crate::{checks, generators, kinds, real_site, script, setup};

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
    /// Fail unless every command was accepted, every event written and every round trip completed
    #[arg(long)]
    require_all: bool,
}

/// Runs the command in the arguments of the process.
///
/// # Errors
///
/// If a check fails, or an input cannot be read.
pub fn run() -> anyhow::Result<()> {
    match Cli::parse() {
        Cli::Run(args) => run_scripts(&args)?,
        Cli::Replay { script } => {
            let site = setup::initial_site()?;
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

fn run_scripts(args: &RunArgs) -> anyhow::Result<()> {
    let (site, mut failures) = (setup::initial_site()?, 0);
    for seed in (args.seed..=u64::MAX).take(args.seeds) {
        let Err(failure) = script::run(&site, &script::generate(seed, args.steps)) else { continue };
        failures += 1;
        println!("# seed {seed}: {}", failure.finding);
        if !args.no_shrink {
            println!("{}", script::describe(&site, &script::shrink(&site, failure)));
        }
    }
    let coverage = site.coverage.borrow();
    let gaps = coverage.gaps();
    gaps.iter().for_each(|gap| eprintln!("{gap}"));
    eprintln!("{}", coverage.summary());
    ensure!(failures == 0, "{failures} of {} seeds failed", args.seeds);
    ensure!(gaps.is_empty() || !args.require_all, "some kinds were never reached; improve their generators");
    Ok(())
}
