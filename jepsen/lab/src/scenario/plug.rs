//! `lab show plug`: hot-plugs a disk and a NIC, migrates the guest, and unplugs them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{Guest, GuestSpec};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOSTS: [HostId; 2] = [HostId(2), HostId(3)];
const ADDRESS: &str = "10.77.0.105";
const DATA_DISK: &str = "id=shared2,path=/dev/disk/by-id/virtio-shared2";
const NIC: &str = "id=wan,bridge=br0";
const TIMEOUT: Duration = Duration::from_secs(180);
/// Configures the hot-plugged NIC by hand: the kernel command line only covers a NIC present at boot.
const SETUP_COMMAND: &str = "sh ip addr add 10.77.0.105/24 dev eth0; ip link set eth0 up; \
    echo on-the-new-disk | dd of=/dev/vdb bs=512 conv=sync,fsync; echo set up";

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    let guest_spec =
        GuestSpec { vcpus: stage.cpus.min(2), disks: &["shared1"], address: None, has_agent: false, is_ha: true };
    let guest = Guest::define(stage, CLIENT_HOST, "web1", &guest_spec).await?;
    guest.start(stage, CLIENT_HOST, GUEST_HOSTS[0]).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Up", TIMEOUT).await?;
    wait_for_devices(stage, &guest, &["shared1"], &["lo"]).await?;

    stage.log_step("hot-plug a disk and a NIC");
    let started = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "hotplug", &guest.name, "--disk", DATA_DISK, "--nic", NIC, "--wait"]).await?;
    table.add_duration("vm hotplug --wait, a disk and a NIC", started.elapsed().as_secs_f64());
    wait_for_devices(stage, &guest, &["shared1", "shared2"], &["eth0", "lo"]).await?;
    guest.run_on_console(stage, CLIENT_HOST, &[SETUP_COMMAND]).await?;
    wait_for_ping(stage).await?;
    table.row("guest sees the disk (serial) and the NIC (ping)", "yes", "yes");

    stage.log_step("no other VM can use the disk");
    let other_vm = GuestSpec { vcpus: 1, disks: &["shared2"], address: None, has_agent: false, is_ha: false };
    let other_vm = Guest::define(stage, CLIENT_HOST, "db1", &other_vm).await?;
    let rejected = stage.run(CLIENT_HOST, &["quorate", "vm", "start", &other_vm.name, "--no-wait"]).await?;
    ensure!(rejected.code != 0, "a disk that another guest has was given away");
    print!("  {}", rejected.stderr);

    stage.log_step("migrate with both devices");
    stage.quorate(CLIENT_HOST, &["vm", "migrate", &guest.name, "--to", &GUEST_HOSTS[1].to_string(), "--wait"]).await?;
    wait_for_devices(stage, &guest, &["shared1", "shared2"], &["eth0", "lo"]).await?;
    let output = guest.run_on_console(stage, CLIENT_HOST, &["sh head -c 15 /dev/vdb; echo"]).await?;
    ensure!(output.contains("on-the-new-disk"), "the disk does not hold what was written: {output}");
    wait_for_ping(stage).await?;
    table.row("the same after a migration", "yes", "yes");

    stage.log_step("unplug both devices");
    let started = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "hotunplug", &guest.name, "shared2", "wan", "--wait"]).await?;
    table.add_duration("vm hotunplug --wait", started.elapsed().as_secs_f64());
    wait_for_devices(stage, &guest, &["shared1"], &["lo"]).await?;
    other_vm.start(stage, CLIENT_HOST, GUEST_HOSTS[0]).await?;
    table.row("the disk is another guest's afterwards", "yes", "yes");
    other_vm.stop(stage, CLIENT_HOST).await?;

    stage.log_step("a missing disk is reported and retried");
    let missing_disk = "id=late,path=/var/lib/quorate-late.raw";
    stage.quorate(CLIENT_HOST, &["vm", "hotplug", &guest.name, "--disk", missing_disk, "--no-wait"]).await?;
    let show_vm = async || stage.quorate(CLIENT_HOST, &["vm", "show", &guest.name]).await;
    let output = async || Ok(show_vm().await?.lines().find(|line| line.contains("not plugged")).map(str::to_owned));
    let line = stage.wait_until("`vm show` reports the missing disk", TIMEOUT, output).await?;
    println!("  {}", line.trim());
    stage.quorate(CLIENT_HOST, &["vm", "hotunplug", &guest.name, "late", "--wait"]).await?;

    stage.log_step("plug the disk again and migrate back");
    stage.quorate(CLIENT_HOST, &["vm", "hotplug", &guest.name, "--disk", DATA_DISK, "--wait"]).await?;
    stage.quorate(CLIENT_HOST, &["vm", "migrate", &guest.name, "--to", &GUEST_HOSTS[0].to_string(), "--wait"]).await?;
    wait_for_devices(stage, &guest, &["shared1", "shared2"], &["lo"]).await?;
    stage.quorate(CLIENT_HOST, &["vm", "hotunplug", &guest.name, "shared2", "--wait"]).await?;
    wait_for_devices(stage, &guest, &["shared1"], &["lo"]).await?;
    let output = guest.run_on_console(stage, CLIENT_HOST, &["disk-check"]).await?;
    ensure!(output.contains("disk-check ok"), "its first disk is not as it was written: {output}");
    guest.stop(stage, CLIENT_HOST).await?;
    table.print();
    Ok(())
}

/// Waits until the guest sees these disk serials and NIC names.
async fn wait_for_devices(stage: &ScenarioContext, guest: &Guest, disks: &[&str], nics: &[&str]) -> Result<()> {
    let command =
        "sh echo has $(for d in /sys/block/vd*; do cat $d/serial; echo; done) and $(ls /sys/class/net) in-all";
    let expected = format!("has {} and {} in-all", disks.join(" "), nics.join(" "));
    let sees_devices = async || {
        let output = guest.run_on_console(stage, CLIENT_HOST, &[command]).await?;
        let line = output
            .lines()
            .rev()
            .find(|line| line.starts_with("has "))
            .with_context(|| format!("no answer: {output}"))?;
        println!("  {}", line.trim());
        Ok((line.trim() == expected).then_some(()))
    };
    stage.wait_until(&format!("the guest {expected}"), TIMEOUT, sees_devices).await
}

async fn wait_for_ping(stage: &ScenarioContext) -> Result<()> {
    let ping = async || {
        let output = stage.run(CLIENT_HOST, &["ping", "-c", "1", "-W", "2", ADDRESS]).await?;
        Ok((output.code == 0).then_some(()))
    };
    stage.wait_until("the guest answers pings", TIMEOUT, ping).await
}
