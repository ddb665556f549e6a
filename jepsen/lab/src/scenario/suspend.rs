//! `lab show suspend`: suspends a guest to disk, power-cycles its host, and resumes it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::Stage;
use super::table::Table;
use crate::control::PowerAction;
use crate::state::HostId;

const DISK: &str = "shared1";
/// Runs the CLI. Not the guest's host.
const CLIENT_HOST: HostId = HostId(1);
const HOME: HostId = HostId(2);
const ELSEWHERE: HostId = HostId(3);
const TIMEOUT: Duration = Duration::from_secs(120);
const FILES: &str = "ls /var/lib/quorate/asleep";

pub(crate) async fn run(stage: &mut Stage) -> Result<()> {
    let mut table = Table::default();
    stage.form_ready_cluster().await?;
    let shape = GuestSpec { vcpus: stage.cpus.min(2), disks: &[DISK], address: None, agent: false, lease: true };
    let guest = Guest::define(stage, CLIENT_HOST, "web1", &shape).await?;
    guest.start(stage, CLIENT_HOST, HOME).await?;
    guest.reaches(stage, CLIENT_HOST, "Up", TIMEOUT).await?;
    let before = guest.counts(stage, HOME, 0).await?;

    stage.log_step("it is suspended");
    let begun = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "suspend", &guest.name, "--wait"]).await?;
    table.seconds("vm suspend --wait", begun.elapsed().as_secs_f64());
    nothing_runs(stage).await?;
    table.row("its process is gone, a file of its host is there", "yes", "yes");
    let slept_ns = stage.now_ns();

    stage.log_step("it keeps its disk, cannot resume elsewhere, and cannot be shut down by ACPI");
    let other = GuestSpec { vcpus: 1, disks: &[DISK], address: None, agent: false, lease: false };
    Guest::define(stage, CLIENT_HOST, "thief", &other).await?;
    assert_rejected(stage, &["vm", "start", "thief"], "web1").await?;
    assert_rejected(stage, &["vm", "start", &guest.name, "--host", &ELSEWHERE.to_string()], "only there").await?;
    assert_rejected(stage, &["vm", "stop", &guest.name], "--power-off").await?;

    stage.log_step("its host loses its power and comes back");
    stage.power(HOME, PowerAction::Off).await?;
    stage.power(HOME, PowerAction::On).await?;
    stage.wait_for_hostd(HOME).await?;
    stage.voters_reach(stage.host_count()).await?;
    stage.hosts_are_up().await?;
    ensure!(guest.status(stage, CLIENT_HOST).await? == "Suspended", "the VM is no longer suspended");
    nothing_runs(stage).await?;

    stage.log_step("it resumes");
    let begun = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "start", &guest.name, "--wait"]).await?;
    table.seconds("vm start --wait of a guest that is suspended", begun.elapsed().as_secs_f64());
    let after = guest.counts(stage, HOME, slept_ns).await?;
    ensure!(after.boot == before.boot, "it has booted: {} is not {}", after.boot, before.boot);
    table.row("it counts on in the same boot, through a loss of power of its host", "yes", "yes");
    let cleared = async || Ok(stage.sh(HOME, FILES).await?.trim().is_empty().then_some(()));
    stage.until("its file is gone", TIMEOUT, cleared).await?;
    let output = guest.console(stage, CLIENT_HOST, &["disk-check"]).await?;
    ensure!(output.contains("disk-check ok"), "the disk is not as it was written: {output}");

    stage.log_step("a power-off discards the saved memory");
    stage.quorate(CLIENT_HOST, &["vm", "suspend", &guest.name, "--wait"]).await?;
    stage.quorate(CLIENT_HOST, &["vm", "stop", &guest.name, "--power-off", "--no-wait"]).await?;
    guest.reaches(stage, CLIENT_HOST, "Down", TIMEOUT).await?;
    stage.until("its file is gone", TIMEOUT, cleared).await?;
    let since_ns = stage.now_ns();
    guest.start(stage, CLIENT_HOST, HOME).await?;
    let cold = guest.counts(stage, HOME, since_ns).await?;
    ensure!(cold.boot != after.boot, "the guest did not reboot");
    guest.stop(stage, CLIENT_HOST).await?;
    table.row("after a power-off it boots from its disk", "yes", "yes");
    table.print();
    Ok(())
}

/// No process, and one file.
async fn nothing_runs(stage: &Stage) -> Result<()> {
    let gone = async || Ok(stage.sh(HOME, "pidof vmm; true").await?.trim().is_empty().then_some(()));
    stage.until("its process is gone", TIMEOUT, gone).await?;
    let files = stage.sh(HOME, FILES).await?;
    ensure!(files.lines().count() == 1, "there are {files:?}, and one guest is suspended");
    Ok(())
}

/// Checks that `quorate` fails with the expected message.
async fn assert_rejected(stage: &Stage, arguments: &[&str], expected: &str) -> Result<()> {
    let done = stage.try_quorate(CLIENT_HOST, arguments).await?;
    ensure!(done.code != 0, "{arguments:?} was not rejected");
    let output = done.stderr.lines().next().context("no error message")?;
    ensure!(done.stderr.contains(expected), "{arguments:?}: {output:?} does not contain {expected:?}");
    Ok(())
}
