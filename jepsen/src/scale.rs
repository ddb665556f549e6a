//! Counts the leader's work in simulated sites that are too large for `jepsen bench site`.

use clap::{Args, value_parser};
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::sim::Options;
use crate::sim::world::World;

#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Sizes of the site; a new site for each
    #[arg(long, value_delimiter = ',', default_value = "10,100,500", value_parser = value_parser!(u16).range(3..=500))]
    hosts: Vec<u16>,
    /// Commands per second; one measurement for each
    #[arg(long, value_delimiter = ',', default_value = "0,10")]
    rates: Vec<u64>,
    /// Simulated duration of each measurement
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
}

pub fn run(args: &ScaleArgs) -> anyhow::Result<()> {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header(["hosts", "commands/s", "commits/s", "leader: messages/s", "KiB/s", "CPU ms/s"]);
    for host_count in &args.hosts {
        eprintln!("forming a site of {host_count} hosts");
        let mut world = World::new(1, &Options::default());
        world.form_large_site(usize::from(*host_count))?;
        for rate in &args.rates {
            eprintln!("{host_count} hosts, {rate} commands/s");
            let leader_load = world.measure_leader(args.seconds * 1000, *rate)?;
            let (kib, busy_ms) =
                (leader_load.traffic.bytes as f64 / 1024.0, leader_load.cpu_time.as_secs_f64() * 1000.0);
            let totals = [leader_load.commits as f64, leader_load.traffic.messages as f64, kib, busy_ms];
            let rates = totals.map(|total| format!("{:.1}", total / args.seconds as f64));
            table.add_row([host_count.to_string(), rate.to_string()].into_iter().chain(rates));
        }
    }
    println!("{table}");
    Ok(())
}
