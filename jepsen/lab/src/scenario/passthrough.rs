//! `lab show passthrough`: a guest uses PCI and USB devices of hosts with an IOMMU (`jepsen/lab/guest-disk/host-devices`).

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::network::vlan::{IP, nft};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::host_devices::{self, AHCI, EDU, IGB, NVME, USB_STICK};
use crate::image::{self, root_disk::Kind};
use crate::state::HostId;

const FIRST_HOST: HostId = HostId(1);
/// The host of the HA guest, and the only other one in its mappings.
const HA_HOST: HostId = HostId(2);
const SPARE_HOST: HostId = HostId(3);
/// The only shared disk that is large enough for a root disk with fio.
const BOOT_DISK: &str = "shared";
const VF_MAC: &str = "52:54:00:4d:99:01";
const VLAN: u16 = 20;
const TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// `fio --verify` on an NVMe controller (MSI-X), a file behind an AHCI controller (MSI), and INTx.
    Pci,
    /// Traffic through an igb VF, with the MAC address and the VLAN on the wire.
    Vf,
    /// A mediated serial port. Needs `--mdev-module`.
    Mdev,
    /// A file on a USB stick.
    Usb,
    /// No DMA after the lease expires, and a guest reset when it is renewed.
    DmaStop,
    /// After a host failure, the guest restarts on the other host's device.
    HaRestart,
}

impl Part {
    fn needs_ha(&self) -> bool {
        matches!(self, Part::DmaStop | Part::HaRestart)
    }
}

pub(crate) fn required_host_count(selected: &[Part]) -> u8 {
    if selected.is_empty() || selected.iter().any(Part::needs_ha) { 3 } else { 1 }
}

pub(crate) async fn run(stage: &mut ScenarioContext, selected: &[Part], mdev_module: Option<&Path>) -> Result<()> {
    let mut table = ResultTable::default();
    let mut parts = if selected.is_empty() { Part::value_variants() } else { selected }.to_vec();
    if let Some(module) = mdev_module {
        stage.push(FIRST_HOST, &std::path::absolute(module)?, "/tmp/mtty.ko").await?;
        stage.sh(FIRST_HOST, "insmod /tmp/mtty.ko").await?;
    } else if parts.contains(&Part::Mdev) {
        ensure!(selected.is_empty(), "the part mdev needs --mdev-module");
        parts.retain(|part| *part != Part::Mdev);
        table.row("mdev", "skipped: no --mdev-module", "");
    }
    let disk = image::root_disk(&stage.dir, Kind::HostDevices, &mut |text| println!("{text}"))?;
    stage.fill_shared_disk(BOOT_DISK, &disk)?;
    let (ha_parts, device_parts): (Vec<Part>, Vec<Part>) = parts.into_iter().partition(Part::needs_ha);
    if !ha_parts.is_empty() {
        stage.enable_watchdogs().await?;
    }
    stage.form_ready_cluster().await?;
    if !device_parts.is_empty() {
        check_devices(stage, &device_parts, &mut table).await?;
    }
    if !ha_parts.is_empty() {
        lose_lease_and_host(stage, &ha_parts, &mut table).await?;
    }
    table.print();
    Ok(())
}

async fn quorate(stage: &ScenarioContext, line: &str) -> Result<String> {
    stage.quorate(FIRST_HOST, &line.split_whitespace().collect::<Vec<_>>()).await
}

async fn expect_rejection(stage: &ScenarioContext, table: &mut ResultTable, line: &str) -> Result<()> {
    let output = stage.try_quorate(FIRST_HOST, &line.split_whitespace().collect::<Vec<_>>()).await?;
    ensure!(output.code != 0 && output.stderr.contains("device"), "`{line}` was not rejected for its device");
    table.row(line, "rejected", "rejected");
    Ok(())
}

async fn wait_for_report(stage: &ScenarioContext, host: HostId, device: &str) -> Result<()> {
    let name = host.to_string();
    let poll = async || Ok(stage.quorate_json(FIRST_HOST, &["host", "devices", &name]).await?.to_string().find(device));
    stage.wait_until(&format!("{host} reports {device}"), TIMEOUT, poll).await.map(drop)
}

async fn create_mapping(stage: &ScenarioContext, name: &str, hosts: &[HostId], selector: &str) -> Result<()> {
    let entries: Vec<String> = hosts.iter().map(|host| format!("--device {host},{selector}")).collect();
    quorate(stage, &format!("device-mapping create {name} {}", entries.join(" "))).await.map(drop)
}

/// `jepsen/lab/host/edu-dma` finds the guest's RAM by this size.
async fn start_guest(stage: &ScenarioContext, name: &str, host: HostId, options: &str) -> Result<Guest> {
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{BOOT_DISK}");
    quorate(stage, &format!("vm create {name} --firmware bios --vcpus 1 --memory 256MiB --disk {disk} {options}"))
        .await?;
    quorate(stage, &format!("vm start {name} --host {host} --wait")).await?;
    Guest::lookup(stage, FIRST_HOST, name).await
}

/// Waits for the guest's result for a device, and compares it.
async fn expect_result(
    stage: &ScenarioContext,
    host: HostId,
    since_ns: u64,
    device: &str,
    expected: &str,
) -> Result<()> {
    let prefix = format!("device {device}: ");
    let line = stage.wait_for_console(host, &prefix, since_ns, GUEST_BOOT_TIMEOUT).await?.line;
    ensure!(line.trim_end().ends_with(&(prefix + expected)), "expected {expected:?}, but the guest reports {line:?}");
    println!("  {}", line.trim_end());
    Ok(())
}

/// Whether the file behind a host's NVMe controller has fio's pattern in the 8 MiB that the guest writes.
fn has_fio_pattern(stage: &ScenarioContext, host: HostId) -> Result<bool> {
    let data = std::fs::read(host_devices::disk_path(&stage.dir, host, "nvme")).context("read the NVMe disk")?;
    Ok(data.chunks(4096).take(2048).all(|block| block.starts_with(b"quorate:")))
}

/// One guest has the devices of all `parts`, because a boot takes minutes.
async fn check_devices(stage: &ScenarioContext, parts: &[Part], table: &mut ResultTable) -> Result<()> {
    stage.log_step("map the devices, and start a guest with them");
    wait_for_report(stage, FIRST_HOST, NVME).await?;
    let (mut options, mut results) = (Vec::new(), Vec::new());
    for (part, name, selector, result) in [
        (Part::Pci, "edu", format!("pci={EDU}"), "3 interrupts".to_owned()),
        (Part::Mdev, "mdev", "mdev=mtty/mtty-1".to_owned(), "loopback".to_owned()),
        (Part::Pci, "ahci", format!("pci={AHCI}"), host_devices::marker_text(FIRST_HOST, "ahci") + " msi"),
        (Part::Pci, "nvme", format!("pci={NVME}"), "verified msix".to_owned()),
        (Part::Usb, "usb", format!("usb={USB_STICK}"), host_devices::marker_text(FIRST_HOST, "usb")),
    ] {
        if parts.contains(&part) {
            create_mapping(stage, name, &[FIRST_HOST], &selector).await?;
            options.push(format!("--{}-device {name}", if part == Part::Usb { "usb" } else { "pci" }));
            results.push((name, result));
        }
    }
    if parts.contains(&Part::Vf) {
        prepare_vf(stage).await?;
        options.push(format!("--nic id=net0,network=lan,profile=sriov,mac={VF_MAC}"));
        results.push(("vf", format!("{VF_MAC} 20 packets received")));
    }
    let since_ns = stage.now_ns();
    let guest = start_guest(stage, "devices", FIRST_HOST, &options.join(" ")).await?;
    for (device, result) in &results {
        expect_result(stage, FIRST_HOST, since_ns, device, result).await?;
        table.row(device, result, result);
    }
    if parts.contains(&Part::Vf) {
        let counters = nft(stage, "list table netdev wire")?;
        let packets = counters.split("counter packets ").skip(1).filter_map(|rest| rest.split(' ').next());
        ensure!(packets.eq(["20", "0"]), "expected 20 tagged pings and no other frame from {VF_MAC}: {counters}");
        table.row("  on the wire: tagged pings, frames outside the VLAN", "20, 0", "20, 0");
    }
    if parts.contains(&Part::Pci) {
        ensure!(has_fio_pattern(stage, FIRST_HOST)?, "the guest's writes are not on the NVMe disk of {FIRST_HOST}");
        let disk = "--disk id=root,path=/dev/disk/by-id/virtio-shared1";
        quorate(stage, &format!("vm create rival --firmware bios --memory 128MiB --pci-device nvme {disk}")).await?;
        expect_rejection(stage, table, "vm start rival").await?;
    }
    guest.measure_vmm_overhead(stage, FIRST_HOST).await?;
    quorate(stage, "vm stop devices --power-off --wait").await?;
    quorate(stage, "vm delete devices").await.map(drop)
}

/// The guest's peer is behind the host's other NIC, because the kernel of the lab's machine may have no VLAN support.
async fn prepare_vf(stage: &ScenarioContext) -> Result<()> {
    try_join_all(stage.hosts().map(|host| stage.sh(host, "/sbin/load-network-modules"))).await?;
    let peer_script = format!(
        "set -e; mkdir -p /var/run/netns; {IP} netns add peer
         {IP} link add to-peer up master br0 type veth peer wire netns peer; {IP} -n peer link set wire up
         {IP} -n peer link add link wire name tagged up type vlan id {VLAN}
         {IP} -n peer address add 192.0.2.1/24 dev tagged"
    );
    stage.sh(FIRST_HOST, &peer_script).await?;
    let (tap, _) = host_devices::igb_port(FIRST_HOST);
    let counter_rules = format!(
        "add table netdev wire; add chain netdev wire seen {{ type filter hook ingress device \"{tap}\" priority 0; }}
         add rule netdev wire seen ether saddr != {VF_MAC} accept
         add rule netdev wire seen vlan id {VLAN} ip length 1500 counter
         add rule netdev wire seen vlan id {VLAN} accept
         add rule netdev wire seen counter"
    );
    nft(stage, &counter_rules)?;
    quorate(stage, &format!("host set-vfs {FIRST_HOST} {IGB} 2")).await?;
    wait_for_report(stage, FIRST_HOST, "0000:02:10.0").await?;
    create_mapping(stage, "vf", &[FIRST_HOST], &format!("vfs={IGB}")).await?;
    quorate(stage, &format!("network create lan --vlan {VLAN}")).await?;
    quorate(stage, "network profile set lan sriov --vf-mapping vf").await.map(drop)
}

async fn lose_lease_and_host(stage: &ScenarioContext, parts: &[Part], table: &mut ResultTable) -> Result<()> {
    stage.log_step("start an HA guest whose devices two hosts have");
    try_join_all([HA_HOST, SPARE_HOST].map(|host| wait_for_report(stage, host, NVME))).await?;
    create_mapping(stage, "ha-edu", &[HA_HOST, SPARE_HOST], &format!("pci={EDU}")).await?;
    create_mapping(stage, "ha-nvme", &[HA_HOST, SPARE_HOST], &format!("pci={NVME}")).await?;
    let since_ns = stage.now_ns();
    start_guest(stage, "db", HA_HOST, "--ha --pci-device ha-edu --pci-device ha-nvme").await?;
    expect_result(stage, HA_HOST, since_ns, "edu", "3 interrupts").await?;
    expect_rejection(stage, table, &format!("vm migrate db --to {SPARE_HOST}")).await?;
    if parts.contains(&Part::DmaStop) {
        expire_lease(stage, table).await?;
    }
    if parts.contains(&Part::HaRestart) {
        stage.log_step("the guest's host loses power");
        ensure!(!has_fio_pattern(stage, SPARE_HOST)?, "the NVMe disk of {SPARE_HOST} was written before the failure");
        let since_ns = stage.now_ns();
        stage.power(HA_HOST, PowerAction::Off).await?;
        expect_result(stage, SPARE_HOST, since_ns, "nvme", "verified msix").await?;
        ensure!(has_fio_pattern(stage, SPARE_HOST)?, "the guest's writes are not on the NVMe disk of {SPARE_HOST}");
        table.row(
            "after a host failure, fio verifies the NVMe disk of",
            SPARE_HOST.to_string(),
            &SPARE_HOST.to_string(),
        );
    }
    Ok(())
}

async fn expire_lease(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    let mut expect_dma = async |when: &str, expected: &str| {
        let target = stage.sh(HA_HOST, "/sbin/edu-dma written").await?;
        ensure!(target == expected, "{when}, guest memory has {target:?} after a DMA, expected {expected:?}");
        table.row(&format!("guest memory after a DMA, {when}"), target, expected);
        Ok(())
    };
    expect_dma("with a lease", "written").await?;

    // Without any hostd, the permit stays on its host.
    stage.log_step("all hostd processes stop, so the lease expires");
    try_join_all(stage.hosts().map(|host| stage.sh(host, "service hostd stop"))).await?;
    let check_bus_master_off = format!("[ $(($(od -An -tu1 -j4 -N1 /sys/bus/pci/devices/{EDU}/config) & 4)) = 0 ]");
    stage
        .wait_until("bus mastering is off", TIMEOUT, async || stage.sh(HA_HOST, &check_bus_master_off).await.map(Some))
        .await?;
    expect_dma("after the expiry", "-------").await?;

    stage.log_step("the renewal resets the guest");
    let since_ns = stage.now_ns();
    try_join_all(stage.hosts().map(|host| stage.sh(host, "service hostd start"))).await?;
    expect_result(stage, HA_HOST, since_ns, "edu", "3 interrupts").await?;
    expect_dma("after the renewal", "written").await
}
