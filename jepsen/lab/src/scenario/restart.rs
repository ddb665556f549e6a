//! `lab show restart`: hostd dies and restarts under a running guest, and at random moments of a start.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use rand::RngExt;

use super::guest::{GUEST_BOOT_TIMEOUT, Guest, GuestSpec};
use super::stage::{CounterSample, ScenarioContext, first_line, largest_gap};
use super::table::ResultTable;
use crate::state::HostId;

/// A guest must not notice a hostd restart.
const GAP_MAX_S: f64 = 1.5;

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_ready_cluster().await?;
    let (via, runner) = (HostId(1), HostId(2));
    let guest = Guest::define(
        stage,
        via,
        "web1",
        &GuestSpec { vcpus: 1, disks: &["shared1"], address: None, has_agent: false, is_ha: true },
    )
    .await?;
    let mut emulator_hangs = 0;

    for (name, fault) in [
        ("kill -9 of hostd", "kill -9 $(cat /run/service/hostd/pid)"),
        ("service hostd restart", "service hostd restart"),
    ] {
        stage.log_step(&format!("{name}, under a running guest"));
        let (gap, from, to) = loop {
            let boots = stage.boot_ids().await.unwrap_or_default();
            match restart_under_guest(stage, &guest, via, runner, fault).await {
                Ok(gap) => break gap,
                Err(error) => {
                    emulator_hangs +=
                        recover_from_emulator_hang(stage, &guest, via, error, &boots, emulator_hangs, runs).await?
                }
            }
        };
        table.add_row_with_target(
            &format!("{name}: largest gap"),
            format!("{gap:.2} s ({from} -> {to})"),
            gap,
            GAP_MAX_S,
        );
        ensure!(gap <= GAP_MAX_S, "{name}: {gap:.2} s between the lines {from} and {to}");
    }

    stage.log_step(&format!("kill -9 of hostd at {runs} random moments of `vm start`"));
    stage.echo_commands = false;
    let (mut up_count, mut lost_count, mut peak_vmms) = (0, 0, 0);
    while up_count + lost_count < runs {
        let boots = stage.boot_ids().await.unwrap_or_default();
        let result = kill_during_start(stage, &guest, via, runner).await;
        match result {
            Ok(KillOutcome { final_status, peak_vmm_count }) => {
                peak_vmms = peak_vmms.max(peak_vmm_count);
                if final_status == "Up" {
                    up_count += 1
                } else {
                    lost_count += 1
                }
                println!(
                    "  kill {:2}: {final_status}, vmm processes seen at once: {peak_vmm_count}",
                    up_count + lost_count
                );
            }
            Err(error) => {
                emulator_hangs +=
                    recover_from_emulator_hang(stage, &guest, via, error, &boots, emulator_hangs, runs).await?
            }
        }
    }
    table.row(&format!("{runs} kills during start: VM up afterwards"), up_count.to_string(), "");
    table.row("start lost, and reported as lost", lost_count.to_string(), "");
    table.row("most vmm processes seen at once", peak_vmms.to_string(), "1");
    table.row("starts discarded after an emulator hang", emulator_hangs.to_string(), "");
    ensure!(peak_vmms == 1, "two VMM processes ran for one VM");
    check_one_boot_per_epoch(stage)?;
    table.row("boots that wrote the disk under one epoch", "1", "1");
    table.print();
    Ok(())
}

/// If the emulator hung a host (see docs/development/lab.md), power-cycles it, stops the guest and discards the run. If
/// all hosts respond, returns the error.
async fn recover_from_emulator_hang(
    stage: &ScenarioContext,
    guest: &Guest,
    via: HostId,
    error: Error,
    boots: &BTreeMap<HostId, String>,
    emulator_hangs: u32,
    runs: u32,
) -> Result<u32> {
    if emulator_hangs > runs / 5 || !stage.recover_hung_hosts(Some(boots)).await? {
        return Err(error);
    }
    println!("  this does not count: {}", first_line(&error));
    stage.quorate(via, &["vm", "stop", &guest.name, "--power-off", "--wait"]).await?;
    Ok(1)
}

/// Injects a hostd fault under a running guest, which must keep its boot and permit. Returns the largest counter gap
/// and its bounds.
async fn restart_under_guest(
    stage: &ScenarioContext,
    guest: &Guest,
    via: HostId,
    runner: HostId,
    fault: &str,
) -> Result<(f64, u64, u64)> {
    let boot_line = guest.start(stage, via, runner).await?;
    guest.wait_for_counter(stage, runner, boot_line.t_ns).await?;
    let epoch = guest.epoch(stage, via).await?;
    let since_ns = stage.now_ns();
    let old_pid = hostd_pid(stage, runner).await?;
    stage.sh(runner, fault).await?;
    stage
        .wait_until("a new hostd", Duration::from_secs(30), async || {
            Ok((hostd_pid(stage, runner).await? != old_pid).then_some(()))
        })
        .await?;
    stage.wait_for_hostd(runner).await?;
    guest.wait_for_status(stage, runner, "Up", Duration::from_secs(60)).await?;
    // Long enough for an unrenewed lease to expire.
    tokio::time::sleep(Duration::from_secs(16)).await;
    // A pause is a gap only once another line follows it.
    guest.wait_for_counter(stage, runner, stage.now_ns()).await?;
    let counters = stage.counter_samples(runner, &guest.id, since_ns)?;
    ensure!(is_same_boot(&counters), "the guest rebooted: {counters:?}");
    ensure!(guest.epoch(stage, via).await? == epoch, "a new permit was granted");
    let gap = largest_gap(&counters).context("no counter output from the guest")?;
    guest.stop(stage, via).await?;
    Ok(gap)
}

struct KillOutcome {
    /// `Up` or `Down`.
    final_status: String,
    /// Most processes of the VM that were seen at one time.
    peak_vmm_count: u32,
}

/// Starts the VM, kills hostd at a random moment of that, waits for the outcome, and stops the VM.
async fn kill_during_start(stage: &ScenarioContext, guest: &Guest, via: HostId, runner: HostId) -> Result<KillOutcome> {
    let watcher = "setsid lab in-host most-vmm --enough /tmp/enough >/tmp/most-vmm 2>&1 </dev/null &";
    stage.sh(runner, &format!("rm -f /tmp/enough; {watcher}")).await?;
    let delay_ms = rand::rng().random_range(0..1500);
    let since_ns = stage.now_ns();
    stage.quorate(via, &["vm", "start", &guest.name, "--host", &runner.to_string(), "--no-wait"]).await?;
    let first_epoch = guest.epoch(stage, via).await?;
    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    stage.sh(runner, "kill -9 $(cat /run/service/hostd/pid)").await?;
    let final_status = stage
        .wait_until("the VM is up, or down with its reason", Duration::from_secs(120), async || {
            let status = guest.status(stage, via).await?;
            Ok(["Up", "Down"].contains(&status.as_str()).then_some(status))
        })
        .await?;
    if final_status == "Up" {
        ensure!(guest.epoch(stage, via).await? >= first_epoch, "the epoch decreased");
        stage
            .wait_until("its disk is written", GUEST_BOOT_TIMEOUT, async || {
                let writes = stage.disk_writes("shared1")?;
                Ok(writes.iter().any(|it| it.t_ns > since_ns && it.epoch_boot_and_counter().is_some()).then_some(()))
            })
            .await?;
    }
    stage.quorate(via, &["vm", "stop", &guest.name, "--power-off", "--wait"]).await?;
    // The file is missing if the host has rebooted.
    let read_peak = "touch /tmp/enough; while [ -e /tmp/most-vmm -a ! -s /tmp/most-vmm ]; do usleep 100000; done; \
                     cat /tmp/most-vmm";
    let watcher_output = stage.sh(runner, read_peak).await?;
    let peak_vmm_count =
        watcher_output.trim().parse().with_context(|| format!("unexpected watcher output {watcher_output:?}"))?;
    Ok(KillOutcome { final_status, peak_vmm_count })
}

async fn hostd_pid(stage: &ScenarioContext, host: HostId) -> Result<String> {
    stage.sh(host, "cat /run/service/hostd/pid").await
}

fn is_same_boot(counters: &[CounterSample]) -> bool {
    counters.windows(2).all(|pair| pair[0].boot_id == pair[1].boot_id)
}

/// Checks R1 from the disk's writes: one boot per epoch, and boots never interleave.
pub(crate) fn check_one_boot_per_epoch(stage: &ScenarioContext) -> Result<()> {
    let writes = stage.disk_writes("shared1")?;
    let stamps: Vec<(u64, &str)> =
        writes.iter().filter_map(|it| it.epoch_boot_and_counter()).map(|(epoch, boot, _)| (epoch, boot)).collect();
    let mut finished_boots: Vec<(u64, &str)> = Vec::new();
    for pair in stamps.windows(2).filter(|pair| pair[0] != pair[1]) {
        finished_boots.push(pair[0]);
        ensure!(pair[1].0 > pair[0].0, "R2: {:?} wrote after {:?}", pair[1], pair[0]);
        ensure!(!finished_boots.contains(&pair[1]), "R1: {:?} wrote again after another boot did", pair[1]);
    }
    Ok(())
}
