//! Mutation testing: deliberate bugs in the product, each of which the simulation must catch.

use std::time::Instant;

use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use statemachine::mutant::Mutant;

use crate::sim::{self, Options};

#[derive(Debug, Args)]
pub struct MutantsArgs {
    /// Maximum seeds per mutant
    #[arg(long, default_value_t = 60)]
    seeds: u64,
    /// Run only this mutant
    #[arg(long, value_parser = parse_mutant)]
    only: Option<Mutant>,
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn all_mutants() -> impl Iterator<Item = Mutant> {
    Mutant::ALL.into_iter().chain(Mutant::FAILOVER_MUTANTS)
}

/// A mutant by its name in the code.
pub fn parse_mutant(name: &str) -> Result<Mutant, String> {
    let all_names = || all_mutants().map(|mutant| format!("{mutant:?}")).collect::<Vec<_>>().join(", ");
    let matching = all_mutants().find(|mutant| format!("{mutant:?}").eq_ignore_ascii_case(name));
    matching.ok_or_else(|| format!("unknown mutant; expected one of {}", all_names()))
}

/// Runs seeds against each mutant until it is caught. Returns false if any mutant survives.
pub fn run(args: &MutantsArgs) -> anyhow::Result<bool> {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(["mutant", "caught by", "invariant", "seeds", "seconds"]);
    let mutants: Vec<Mutant> = args.only.map_or_else(|| all_mutants().collect(), |only| vec![only]);
    let mut survivor_count = 0;
    for mutant in mutants {
        let started_at = Instant::now();
        let options = Options { mutant: Some(mutant), ..Options::default() };
        let caught = (args.seed..args.seed + args.seeds).find_map(|seed| {
            let violation = match Mutant::FAILOVER_MUTANTS.contains(&mutant) {
                true => sim::run_failover(seed, &options).err(),
                false => sim::run(seed, &options).violation,
            };
            Some((seed, violation?))
        });
        let seconds = format!("{:.1}", started_at.elapsed().as_secs_f64());
        let name = format!("{mutant:?}");
        match caught {
            Some((seed, violation)) => {
                eprintln!("{name}: seed {seed}: {violation}");
                let seeds_tried = (seed - args.seed + 1).to_string();
                table.add_row([name, format!("seed {seed}"), violation.invariant.to_owned(), seeds_tried, seconds]);
            }
            None => {
                eprintln!("{name}: LIVES after {} seeds", args.seeds);
                survivor_count += 1;
                table.add_row([name, "LIVES".to_owned(), String::new(), args.seeds.to_string(), seconds]);
            }
        }
    }
    println!("{table}");
    println!(
        "mutants: {}",
        if survivor_count == 0 { "all caught".to_owned() } else { format!("{survivor_count} live") }
    );
    Ok(survivor_count == 0)
}
