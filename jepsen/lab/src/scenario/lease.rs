//! `lab show lease`: partitions a host and measures its `lease` guest's last write relative to the last grant.
//!
//! The grant's send time is the VMM's deadline on the host's `CLOCK_BOOTTIME` minus the lease duration. The clocks are
//! compared through the guest agent, and the result includes the error of that comparison.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::LinkChange;
use crate::state::HostId;

const LEASE_S: f64 = 12.0;
/// Issue: *at most 12.1 s after the last grant's send time*.
const LAST_WRITE_MAX_S: f64 = 12.1;
const CLIENT_HOST: HostId = HostId(1);
/// The guest stamps this one every second.
const DISK: &str = "shared1";
/// This one hangs in one variant, while the guest writes to it as fast as it can.
const OTHER_DISK: &str = "shared2";

/// The fault injected in addition to the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    PartitionOnly,
    HostdStopped,
    HostdDead,
    DiskHangs,
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Fault::PartitionOnly => "network cut, CPU load",
            Fault::HostdStopped => "network cut, hostd stopped (SIGSTOP)",
            Fault::HostdDead => "network cut, hostd dead and not restarted",
            Fault::DiskHangs => "network cut, a disk of the guest hangs",
        }
    }
}

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    stage.form_ready_cluster().await?;
    let lease_guest = Guest::define(
        stage,
        CLIENT_HOST,
        "lease1",
        &GuestSpec { vcpus: 1, disks: &[DISK, OTHER_DISK], address: None, has_agent: false, is_ha: true },
    )
    .await?;
    let operator_guest = Guest::define(
        stage,
        CLIENT_HOST,
        "operator1",
        &GuestSpec { vcpus: 1, disks: &[], address: None, has_agent: false, is_ha: false },
    )
    .await?;
    // Only the guest's host is partitioned, never the leader.
    let runner = if stage.leader(CLIENT_HOST).await? == HostId(3) { HostId(2) } else { HostId(3) };
    lease_guest.start(stage, CLIENT_HOST, runner).await?;
    operator_guest.start(stage, CLIENT_HOST, runner).await?;
    operator_guest.wait_for_counter(stage, runner, 0).await?;
    stage.echo_commands = false;
    let mut table = ResultTable::default();
    let mut faults = vec![Fault::PartitionOnly; runs as usize];
    faults.extend([Fault::HostdStopped, Fault::HostdDead, Fault::DiskHangs]);
    let mut worst_by_fault: Vec<(Fault, f64, f64)> = Vec::new();
    for (run, fault) in faults.into_iter().enumerate() {
        stage.log_step(&format!("run {}: {}", run + 1, fault.name()));
        let result = measure_partition(stage, runner, &lease_guest, &operator_guest, fault).await?;
        println!(
            "  last write {:.3} s after the last grant was requested (clock error {:.3} s); resumed {:.1} s after \
             the network",
            result.last_write_s, result.uncertainty_s, result.resumed_s
        );
        ensure!(
            result.last_write_s <= LAST_WRITE_MAX_S + result.uncertainty_s,
            "{}: a write {:.3} s after the last grant's send time",
            fault.name(),
            result.last_write_s
        );
        match worst_by_fault.iter_mut().find(|(recorded_fault, ..)| *recorded_fault == fault) {
            Some((_, write, resumed)) => {
                *write = write.max(result.last_write_s);
                *resumed = resumed.max(result.resumed_s);
            }
            None => worst_by_fault.push((fault, result.last_write_s, result.resumed_s)),
        }
    }
    for (fault, write, resumed) in worst_by_fault {
        let label = format!("{}: last write after grant, max", fault.name());
        table.add_row_with_target(&label, format!("{write:.3} s"), write, LAST_WRITE_MAX_S);
        table.row(
            "  network back -> guest counts again, max",
            format!("{resumed:.1} s"),
            "resumes, same boot and epoch",
        );
    }
    table.row("operator guest on the same host", "never stopped", "never stops");
    table.print();
    Ok(())
}

struct PartitionResult {
    last_write_s: f64,
    uncertainty_s: f64,
    resumed_s: f64,
}

async fn measure_partition(
    stage: &ScenarioContext,
    runner: HostId,
    lease_guest: &Guest,
    operator_guest: &Guest,
    fault: Fault,
) -> Result<PartitionResult> {
    let epoch = lease_guest.epoch(stage, CLIENT_HOST).await?;
    if fault == Fault::DiskHangs {
        let flood = "sh (while :; do dd if=/dev/zero of=/dev/vdb bs=4096 count=8 oflag=direct conv=notrunc; done) >/dev/null 2>&1 &";
        lease_guest.run_on_console(stage, CLIENT_HOST, &[flood]).await?;
        stage.hang_disk(runner, OTHER_DISK, true).await?;
    }
    let started_ns = stage.now_ns();
    stage.sh(runner, "for i in 1 2; do setsid timeout 17 sh -c 'while :; do :; done' >/dev/null 2>&1 & done").await?;
    stage.change_link(runner, LinkChange::Cut).await?;
    let cut_ns = stage.now_ns();
    let (inject, repair) = match fault {
        Fault::PartitionOnly | Fault::DiskHangs => ("true", "true"),
        Fault::HostdStopped => ("kill -STOP $(cat /run/service/hostd/pid)", "kill -CONT $(cat /run/service/hostd/pid)"),
        Fault::HostdDead => {
            ("rm /run/service/hostd/wanted; kill -9 $(cat /run/service/hostd/pid)", "service hostd start")
        }
    };
    stage.sh(runner, inject).await?;
    tokio::time::sleep(Duration::from_secs(18)).await;
    let status = stage.sh(runner, &format!("lab in-host vmm-status --vm {}", lease_guest.id)).await?;
    let status: serde_json::Value = serde_json::from_str(&status).context("the vmm's status is JSON")?;
    let deadline_ns = status["deadline_ns"].as_u64().context("a lease guest has a deadline")?;
    ensure!(status["state"] == "paused", "the lease ended and the guest runs: {status}");
    // I/O in flight on a hung disk cannot be canceled, so the guest is paused but not quiesced.
    ensure!(status["quiesced"] == (fault != Fault::DiskHangs), "{}: {status}", fault.name());
    if fault == Fault::DiskHangs {
        stage.hang_disk(runner, OTHER_DISK, false).await?;
    }
    // The load has ended by now, and both clocks have the same source.
    let clocks = compare_clocks(stage, runner).await?;
    let last_write_s = last_write_after_grant_s(stage, runner, epoch, started_ns, &clocks, deadline_ns)?;
    stage.change_link(runner, LinkChange::Heal).await?;
    let healed_ns = stage.now_ns();
    stage.sh(runner, repair).await?;
    let boot_before = last_boot_id(stage, runner, lease_guest, started_ns, cut_ns)?;
    let resumed = stage
        .wait_until("the guest resumes", Duration::from_secs(90), async || {
            Ok(stage.counter_samples(runner, &lease_guest.id, healed_ns)?.first().cloned())
        })
        .await?;
    ensure!(resumed.boot_id == boot_before, "the guest rebooted: {} -> {}", boot_before, resumed.boot_id);
    lease_guest.wait_for_status(stage, CLIENT_HOST, "Up", Duration::from_secs(60)).await?;
    ensure!(lease_guest.epoch(stage, CLIENT_HOST).await? == epoch, "the epoch changed: the permit was not kept");
    let counters = stage.counter_samples(runner, &operator_guest.id, started_ns)?;
    let (gap_s, ..) = super::stage::largest_gap(&counters).context("no counter output from the operator guest")?;
    ensure!(gap_s < 5.0, "the operator guest stalled for {:.1} s", gap_s);
    Ok(PartitionResult {
        last_write_s,
        uncertainty_s: clocks.uncertainty_s,
        resumed_s: (resumed.t_ns - healed_ns) as f64 / 1e9,
    })
}

/// Seconds from the send time of the last grant to the guest's last write that reached the storage.
fn last_write_after_grant_s(
    stage: &ScenarioContext,
    runner: HostId,
    epoch: u64,
    since_ns: u64,
    clocks: &ClockOffset,
    deadline_ns: u64,
) -> Result<f64> {
    let writes = stage.disk_writes(DISK)?;
    let mut runner_writes = writes.iter().filter(|it| it.t_ns >= since_ns && it.host == runner.0);
    let last =
        runner_writes.rfind(|it| it.epoch_boot_and_counter().is_some_and(|(stamp_epoch, ..)| stamp_epoch == epoch));
    let last = last.context("the guest never wrote in this run")?;
    let deadline_lab_s = deadline_ns as f64 / 1e9 + clocks.host_to_lab_s;
    Ok(last.t_ns as f64 / 1e9 - (deadline_lab_s - LEASE_S))
}

fn last_boot_id(
    stage: &ScenarioContext,
    runner: HostId,
    guest: &Guest,
    since_ns: u64,
    until_ns: u64,
) -> Result<String> {
    let counters = stage.counter_samples(runner, &guest.id, 0)?;
    let last = counters.iter().rfind(|counter| counter.t_ns < until_ns);
    match last {
        Some(counter) => Ok(counter.boot_id.clone()),
        None => bail!("the guest did not count before {since_ns}"),
    }
}

/// Lab's clock minus the host's `CLOCK_BOOTTIME`.
struct ClockOffset {
    host_to_lab_s: f64,
    uncertainty_s: f64,
}

/// Reads the host's clock between two readings of ours, and keeps the tightest of twenty samples.
async fn compare_clocks(stage: &ScenarioContext, runner: HostId) -> Result<ClockOffset> {
    let mut best: Option<ClockOffset> = None;
    for _ in 0..20 {
        let before_ns = stage.now_ns();
        let output = stage.sh(runner, "lab in-host clock").await?;
        let after_ns = stage.now_ns();
        let host_ns: u64 = output.trim().parse().context("the host's clock is a number")?;
        let middle_s = (before_ns + after_ns) as f64 / 2e9;
        let uncertainty_s = (after_ns - before_ns) as f64 / 2e9;
        if best.as_ref().is_none_or(|best| uncertainty_s < best.uncertainty_s) {
            best = Some(ClockOffset { host_to_lab_s: middle_s - host_ns as f64 / 1e9, uncertainty_s });
        }
    }
    best.context("the clocks were never compared")
}
