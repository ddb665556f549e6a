//! `lab show resize`: a guest under a verifying load (`jepsen/lab/guest-disk/resize`) gets a second vCPU and twice the
//! memory, and keeps both across migrations, a suspend, a restart of hostd and a reset.

use anyhow::{Context, Result, ensure};

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::migrate::{field_value, migrate_to};
use super::q35::set_second_cpu_online;
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::image;
use crate::image::root_disk::Kind;
use crate::state::HostId;

const VM: &str = "grow1";
const CLIENT_HOST: HostId = HostId(1);
const BOOT_DISK: &str = "shared";
const DATA_DISK: &str = "shared1";
/// What the guest reports after each pass of its load.
const INITIAL_SIZE: &str = "vcpus=1 mib=512 data_in_dimms=no";
const GROWN_SIZE: &str = "vcpus=2 mib=1024 data_in_dimms=yes";

pub(crate) async fn run(stage: &mut ScenarioContext, migrations: u32) -> Result<()> {
    let mut table = ResultTable::default();
    stage.fill_shared_disk(BOOT_DISK, &image::root_disk(&stage.dir, Kind::Resize, &mut |text| println!("{text}"))?)?;
    // hostd counts the CPUs only when it starts.
    stage.form_ready_cluster().await?;
    set_second_cpu_online(stage, false).await?;
    let [root, data] = [BOOT_DISK, DATA_DISK].map(|export| format!("id={export},path=/dev/disk/by-id/virtio-{export}"));
    let create = ["vm", "create", VM, "--machine", "q-bios-3", "--vcpus", "1", "--memory", "512MiB"];
    stage.quorate(CLIENT_HOST, &[&create[..], &["--disk", &root, "--disk", &data]].concat()).await?;
    let guest = Guest::lookup(stage, CLIENT_HOST, VM).await?;
    let (mut host, mut other_host) = (HostId(1), HostId(2));
    stage.quorate(CLIENT_HOST, &["vm", "start", VM, "--host", &host.to_string(), "--no-wait"]).await?;
    let first_boot = wait_for_pass(stage, host, |line| line.contains(INITIAL_SIZE)).await?;
    guest.measure_vmm_overhead(stage, host).await?;
    table.row("at the start", INITIAL_SIZE, INITIAL_SIZE);
    let mut check = async |host: HostId, step: &str| -> Result<()> {
        let boot = wait_for_pass(stage, host, |line| line.contains(GROWN_SIZE)).await?;
        ensure!(boot == first_boot, "the guest has rebooted {step}");
        table.row(step, GROWN_SIZE, GROWN_SIZE);
        Ok(())
    };

    stage.log_step("add a vCPU and a DIMM");
    stage.quorate(CLIENT_HOST, &["vm", "set", VM, "--vcpus", "2", "--memory", "1GiB"]).await?;
    check(host, "after vm set").await?;

    for number in 1..=migrations {
        stage.log_step(&format!("migration {number} of {migrations}"));
        migrate_to(stage, &guest, other_host).await?;
        (host, other_host) = (other_host, host);
        check(host, &format!("after migration {number}")).await?;
    }

    stage.log_step("suspend and resume");
    stage.quorate(CLIENT_HOST, &["vm", "suspend", VM, "--wait", "--timeout=3m"]).await?;
    stage.quorate(CLIENT_HOST, &["vm", "start", VM, "--wait", "--timeout=3m"]).await?;
    check(host, "after a suspend").await?;

    stage.log_step("restart hostd");
    stage.sh(host, "service hostd restart").await?;
    stage.wait_for_hostd(host).await?;
    stage.wait_until_hosts_up().await?;
    check(host, "after a restart of hostd").await?;

    stage.log_step("reset");
    stage.quorate(CLIENT_HOST, &["vm", "reset", VM]).await?;
    wait_for_pass(stage, host, |line| line.contains(GROWN_SIZE) && !line.contains(&first_boot)).await?;
    table.row("after a reset", GROWN_SIZE, GROWN_SIZE);

    stage.quorate(CLIENT_HOST, &["vm", "stop", VM, "--power-off", "--wait"]).await?;
    table.print();
    Ok(())
}

/// Waits for two more reports that match, so that a whole pass has run since the call. Returns the guest's boot ID.
async fn wait_for_pass(stage: &ScenarioContext, host: HostId, matches: impl Fn(&str) -> bool) -> Result<String> {
    const FAILURE_MARKER: &str = "resize: failed";
    let since_ns = stage.now_ns();
    let find = async || {
        let lines = stage.console_lines(host)?;
        let pass = lines.iter().filter(|line| line.t_ns >= since_ns && matches(&line.line)).nth(1);
        Ok(lines.iter().find(|line| line.line.contains(FAILURE_MARKER)).or(pass).map(|line| line.line.clone()))
    };
    let line = stage.wait_until("the guest verifies its data at the expected size", GUEST_BOOT_TIMEOUT, find).await?;
    ensure!(
        !line.contains(FAILURE_MARKER),
        "the guest reports {line:?}: see {}",
        stage.dir.console_event_log(host).display()
    );
    println!("  {line}");
    field_value(&line, "boot").map(str::to_owned).with_context(|| format!("{line:?} has no boot ID"))
}
