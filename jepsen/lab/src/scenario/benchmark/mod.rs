//! `lab show beside`: the VMM and Debian's QEMU alternately run the same guest on one emulated host.
//!
//! This module schedules the turns from outside the host. [`turn`] runs inside it, starts the program and prints
//! [`figures`]. Both programs get the same kernel, command line, memory, disk and tap ([`peer`]). [`guest`] runs inside
//! the guest, and [`migration`] migrates it to a second process.

pub(super) mod console;
pub(super) mod devices;
mod figures;
pub(crate) mod guest;
pub(super) mod migration;
pub(super) mod peer;
pub(crate) mod turn;
pub(super) mod wire;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::stage::{ScenarioContext, first_line};
use crate::control::PowerAction;
use crate::state::HostId;

use figures::{BenchmarkRun, Measure, Measurements};
use peer::Hypervisor;

const HOST: HostId = HostId(1);
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
const MAX_VCPUS: u32 = 2;
/// A turn takes half a minute on a quiet machine, and several beside other work.
const RUN_TIMEOUT: Duration = Duration::from_secs(900);
/// Each poll runs a program on the host, which disturbs the measurement.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The emulator stops a host now and then in the boot of a nested guest, or the guest itself (docs/development/lab.md).
const MAX_ATTEMPTS: u32 = 4;
/// A failed turn of QEMU only leaves a gap in the table, and `microvm` with two vCPUs may never finish.
const MAX_QEMU_ATTEMPTS: u32 = 2;

/// Failed turns per program.
type FailedRuns = BTreeMap<&'static str, u32>;

pub(crate) async fn run(stage: &mut ScenarioContext, rounds: u32) -> Result<()> {
    let (mut runs, mut failed_runs) = (Vec::new(), BTreeMap::new());
    let result = run_rounds(stage, rounds, &mut runs, &mut failed_runs).await;
    println!("\n{}", figures::format_table(&runs));
    for (peer, count) in failed_runs {
        println!("failed and retried turns of {peer}: {count}");
    }
    result?;
    let max_pss_mib = runs
        .iter()
        .filter(|benchmark_run| benchmark_run.hypervisor == Hypervisor::Vmm)
        .filter_map(|benchmark_run| benchmark_run.measurements.get(&Measure::PssMib));
    let max_pss_mib = max_pss_mib.copied().fold(0.0, f64::max);
    ensure!(max_pss_mib > 0.0, "no VMM memory measurement");
    stage.record_vmm_overhead(max_pss_mib);
    Ok(())
}

/// Rotates the order each round, so that varying machine load favors no program.
async fn run_rounds(
    stage: &ScenarioContext,
    rounds: u32,
    runs: &mut Vec<BenchmarkRun>,
    failed_runs: &mut FailedRuns,
) -> Result<()> {
    let host_cpus: u32 = stage.sh(HOST, "nproc").await?.trim().parse().context("read the host's number of CPUs")?;
    for round in 0..rounds {
        for vcpus in 1..=MAX_VCPUS.min(host_cpus) {
            let mut peers = Hypervisor::ALL;
            peers.rotate_left(round as usize % Hypervisor::ALL.len());
            for hypervisor in peers {
                stage.log_step(&format!("round {} of {rounds}: {} with {vcpus} vCPUs", round + 1, hypervisor.name()));
                match run_with_retries(stage, hypervisor, vcpus, failed_runs).await? {
                    Some(measurements) => {
                        println!("  {}", figures::format_line(&measurements));
                        runs.push(BenchmarkRun { round, hypervisor, vcpus, measurements });
                    }
                    None => ensure!(hypervisor != Hypervisor::Vmm, "all {MAX_ATTEMPTS} attempts of a VMM turn failed"),
                }
            }
        }
    }
    Ok(())
}

/// Reboots the host for each turn, because earlier guests slow a start by a third. Failed turns are counted and
/// retried. Returns `None` if all attempts failed.
async fn run_with_retries(
    stage: &ScenarioContext,
    peer: Hypervisor,
    vcpus: u32,
    failed_runs: &mut FailedRuns,
) -> Result<Option<Measurements>> {
    let max_attempts = if peer == Hypervisor::Vmm { MAX_ATTEMPTS } else { MAX_QEMU_ATTEMPTS };
    for _ in 0..max_attempts {
        stage.power(HOST, PowerAction::Off).await?;
        stage.power(HOST, PowerAction::On).await?;
        let boot = boot_id(stage).await?;
        let error = match run_attempt(stage, peer, vcpus, boot.trim()).await {
            Ok(figures) => return Ok(Some(figures)),
            Err(error) => error,
        };
        // If the host did not hang or reboot, the failure is the VMM's.
        if peer == Hypervisor::Vmm && boot_id(stage).await.is_ok_and(|current_boot| current_boot == boot) {
            return Err(error);
        }
        *failed_runs.entry(peer.name()).or_default() += 1;
        println!("  failed ({}); retrying", first_line(&error));
    }
    println!("  giving up on this turn");
    Ok(None)
}

async fn boot_id(stage: &ScenarioContext) -> Result<String> {
    stage.sh(HOST, &format!("cat {BOOT_ID_PATH}")).await
}

async fn run_attempt(stage: &ScenarioContext, peer: Hypervisor, vcpus: u32, boot: &str) -> Result<Measurements> {
    let (name, directory) = (peer.name(), turn::DIRECTORY);
    // Stop hostd, if the image has it, so that it does not disturb the measurement.
    let stop_hostd_and_remove = "[ -x /usr/bin/hostd ] && /sbin/service hostd stop; rm -rf";
    let run_script = format!(
        "/usr/bin/lab in-host beside --peer {name} --vcpus {vcpus} >{directory}.figures 2>{directory}.errors; echo $? >{directory}.code"
    );
    let start_script = format!(
        "{stop_hostd_and_remove} {directory} {directory}.code; mkdir -p {directory}; (setsid sh -c '{run_script}' </dev/null >/dev/null 2>&1 &)"
    );
    stage.sh(HOST, &start_script).await?;
    let deadline = Instant::now() + RUN_TIMEOUT;
    let code = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // One command for both, because each poll runs a program on the host.
        let poll_output =
            stage.sh(HOST, &format!("cat {BOOT_ID_PATH}; cat {directory}.code 2>/dev/null; true")).await?;
        let (current_boot, code) = poll_output.split_once('\n').unwrap_or((&poll_output, ""));
        ensure!(current_boot == boot, "{HOST} has booted again");
        if !code.trim().is_empty() {
            break code.to_owned();
        }
        ensure!(Instant::now() < deadline, "the turn of {name} did not end in {} s", RUN_TIMEOUT.as_secs());
    };
    let output = stage.sh(HOST, &format!("cat {directory}.figures {directory}.errors")).await?;
    ensure!(code.trim() == "0", "the turn of {name} failed: {output}");
    serde_json::from_str(output.lines().next().unwrap_or_default())
        .with_context(|| format!("{name} printed {output:?}"))
}
