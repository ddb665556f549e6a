//! Benchmarks of the VMM's devices at native speed, without KVM.
//!
//! A virtio device needs only memory and two eventfds per queue, so a host thread plays the guest's driver
//! ([`ring`], [`ram`]). The same driver runs against the VMM's device in this process ([`in_process`]) and against a
//! peer. [`disk`], [`net`] and [`migration`] define the cases, [`case`] alternates their sides, and [`table`] prints
//! the result.

mod case;
mod disk;
mod in_process;
mod migration;
mod net;
mod ram;
mod ring;
mod sample;
mod table;
mod tool;
mod vhost_user;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;

/// Measure the VMM's devices beside their peers, and print one table
#[derive(Parser)]
struct Arguments {
    /// Run only the cases whose names contain one of these strings
    filters: Vec<String>,
    /// List the cases instead of running them
    #[arg(long)]
    list: bool,
    /// Number of runs of each side of a case
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of one run
    #[arg(long, default_value = "1", value_parser = parse_seconds)]
    seconds: Duration,
    /// Directory for the disk images, which need up to 7 times the disk size
    #[arg(long, default_value = "target")]
    directory: PathBuf,
    /// Overwrite two block devices of the disk size, and run the raw cases on them, beside fio only
    #[arg(long, num_args = 2, value_names = ["FOR_VMM", "FOR_FIO"])]
    overwrite_devices: Vec<PathBuf>,
    /// Size of a disk in MiB, a power of two
    #[arg(long, default_value_t = 1024)]
    disk_mib: u32,
    /// Size of the migrated memory in MiB, a multiple of 16; the benchmark needs twice as much
    #[arg(long, default_value_t = 4096)]
    memory_mib: u32,
    /// Skip the peers, for profiling
    #[arg(long)]
    only_vmm: bool,
    /// Serve this directory as slow storage until stdin is closed
    #[arg(long, hide = true)]
    serve_slow_storage: Option<PathBuf>,
}

fn parse_seconds(text: &str) -> Result<Duration> {
    let duration = Duration::try_from_secs_f64(text.parse()?)?;
    ensure!(!duration.is_zero(), "the duration must be positive");
    Ok(duration)
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(directory) = &arguments.serve_slow_storage {
        return disk::slow_storage::serve(directory);
    }
    let disk_mib = arguments.disk_mib;
    ensure!(disk_mib.is_power_of_two() && disk_mib >= 8, "--disk-mib must be a power of two, and at least 8");
    let mut cases = disk::cases(&arguments.directory, &arguments.overwrite_devices, u64::from(disk_mib) << 20);
    cases.extend(net::cases());
    ensure!(
        arguments.memory_mib > 0 && arguments.memory_mib % 16 == 0,
        "--memory-mib must be a positive multiple of 16"
    );
    cases.extend(migration::cases(u64::from(arguments.memory_mib) << 20));
    let filters = &arguments.filters;
    cases.retain(|case| filters.is_empty() || filters.iter().any(|filter| case.name.contains(filter)));
    ensure!(!cases.is_empty(), "no case matches {filters:?}; --list prints the names");
    if arguments.list {
        cases.iter().for_each(|case| println!("{}", case.name));
        return Ok(());
    }
    let mut results = Vec::new();
    // A failed case ends the run, but the cases before it are still printed.
    let outcome = cases.into_iter().try_for_each(|mut case| {
        if arguments.only_vmm {
            case.peers.clear();
        }
        let result = case.run(arguments.rounds, arguments.seconds).with_context(|| format!("case {}", case.name));
        result.map(|result| results.push(result))
    });
    print!("{}", table::render(&results));
    outcome
}
