//! `lab show suspend`: suspends a guest to disk, power-cycles its host, and resumes it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::state::HostId;

const DISK: &str = "shared1";
/// Runs the CLI. Not the guest's host.
const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOST: HostId = HostId(2);
const OTHER_HOST: HostId = HostId(3);
const TIMEOUT: Duration = Duration::from_secs(120);
const LIST_SAVED_STATES: &str = "ls /var/lib/quorate/asleep";

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_ready_cluster().await?;
    let guest_spec =
        GuestSpec { vcpus: stage.cpus.min(2), disks: &[DISK], address: None, has_agent: false, is_ha: true };
    let guest = Guest::define(stage, CLIENT_HOST, "web1", &guest_spec).await?;
    guest.start(stage, CLIENT_HOST, GUEST_HOST).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Up", TIMEOUT).await?;
    let before = guest.wait_for_counter(stage, GUEST_HOST, 0).await?;

    stage.log_step("it is suspended");
    let started = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "suspend", &guest.name, "--wait"]).await?;
    table.add_duration("vm suspend --wait", started.elapsed().as_secs_f64());
    assert_suspended(stage).await?;
    table.row("its process is gone, a file of its host is there", "yes", "yes");
    let suspended_ns = stage.now_ns();

    stage.log_step("it keeps its disk, cannot resume elsewhere, and cannot be shut down by ACPI");
    let other_spec = GuestSpec { vcpus: 1, disks: &[DISK], address: None, has_agent: false, is_ha: false };
    Guest::define(stage, CLIENT_HOST, "thief", &other_spec).await?;
    assert_rejected(stage, &["vm", "start", "thief"], "web1").await?;
    assert_rejected(stage, &["vm", "start", &guest.name, "--host", &OTHER_HOST.to_string()], "only there").await?;
    assert_rejected(stage, &["vm", "stop", &guest.name], "--power-off").await?;

    stage.log_step("its host loses its power and comes back");
    stage.power(GUEST_HOST, PowerAction::Off).await?;
    stage.power(GUEST_HOST, PowerAction::On).await?;
    stage.wait_for_hostd(GUEST_HOST).await?;
    stage.wait_for_voters(stage.host_count()).await?;
    stage.wait_until_hosts_up().await?;
    ensure!(guest.status(stage, CLIENT_HOST).await? == "Suspended", "the VM is no longer suspended");
    assert_suspended(stage).await?;

    stage.log_step("it resumes");
    let started = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "start", &guest.name, "--wait"]).await?;
    table.add_duration("vm start --wait of a guest that is suspended", started.elapsed().as_secs_f64());
    let after = guest.wait_for_counter(stage, GUEST_HOST, suspended_ns).await?;
    ensure!(after.boot_id == before.boot_id, "it has booted: {} is not {}", after.boot_id, before.boot_id);
    table.row("it counts on in the same boot, through a loss of power of its host", "yes", "yes");
    let is_state_file_gone =
        async || Ok(stage.sh(GUEST_HOST, LIST_SAVED_STATES).await?.trim().is_empty().then_some(()));
    stage.wait_until("its file is gone", TIMEOUT, is_state_file_gone).await?;
    let output = guest.run_on_console(stage, CLIENT_HOST, &["disk-check"]).await?;
    ensure!(output.contains("disk-check ok"), "the disk is not as it was written: {output}");

    stage.log_step("a power-off discards the saved memory");
    stage.quorate(CLIENT_HOST, &["vm", "suspend", &guest.name, "--wait"]).await?;
    stage.quorate(CLIENT_HOST, &["vm", "stop", &guest.name, "--power-off", "--no-wait"]).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Down", TIMEOUT).await?;
    stage.wait_until("its file is gone", TIMEOUT, is_state_file_gone).await?;
    let since_ns = stage.now_ns();
    guest.start(stage, CLIENT_HOST, GUEST_HOST).await?;
    let after_cold_boot = guest.wait_for_counter(stage, GUEST_HOST, since_ns).await?;
    ensure!(after_cold_boot.boot_id != after.boot_id, "the guest did not reboot");
    guest.stop(stage, CLIENT_HOST).await?;
    table.row("after a power-off it boots from its disk", "yes", "yes");
    table.print();
    Ok(())
}

/// No process, and one file.
async fn assert_suspended(stage: &ScenarioContext) -> Result<()> {
    let is_vmm_gone = async || Ok(stage.sh(GUEST_HOST, "pidof vmm; true").await?.trim().is_empty().then_some(()));
    stage.wait_until("its process is gone", TIMEOUT, is_vmm_gone).await?;
    let files = stage.sh(GUEST_HOST, LIST_SAVED_STATES).await?;
    ensure!(files.lines().count() == 1, "there are {files:?}, and one guest is suspended");
    Ok(())
}

/// Checks that `quorate` fails with the expected message.
async fn assert_rejected(stage: &ScenarioContext, arguments: &[&str], expected: &str) -> Result<()> {
    let result = stage.try_quorate(CLIENT_HOST, arguments).await?;
    ensure!(result.code != 0, "{arguments:?} was not rejected");
    let output = result.stderr.lines().next().context("no error message")?;
    ensure!(result.stderr.contains(expected), "{arguments:?}: {output:?} does not contain {expected:?}");
    Ok(())
}
