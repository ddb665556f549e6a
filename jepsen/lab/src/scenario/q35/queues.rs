//! The part `queues`: a cluster VM with two vCPUs uses multiqueue and the control queue, gets hot-plugged disks, and
//! announces its VLAN interface after a live migration. The guest's side is in `jepsen/lab/guest-disk/probe`.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::{BOOT_DISK, launch, set_second_cpu_online};
use crate::scenario::guest::Guest;
use crate::scenario::migrate::{field_value, migrate_to};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::{HostId, LabState};
use crate::{clock, net};

const ETHERTYPE_ARP: u16 = 0x0806;
const ETHERTYPE_RARP: u16 = 0x8035;

const SOURCE_MAC_OFFSET: usize = 6;
const ETHERTYPE_OFFSET: usize = 12;
const ARP_SENDER_IP_OFFSET: usize = 28;
const ARP_TARGET_IP_OFFSET: usize = 38;

const VM: &str = "queues1";
const SOURCE: HostId = HostId(1);
const TARGET: HostId = HostId(2);
const NIC: &str = "id=lan,bridge=br0";
/// The addresses of the guest's VLAN interface.
const VLAN_MAC: [u8; 6] = [0x52, 0x54, 0, 0x78, 0, 7];
const VLAN_ADDRESS: [u8; 4] = [10, 78, 0, 107];
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("start a VM with two vCPUs in a cluster");
    // hostd counts the CPUs only when it starts.
    set_second_cpu_online(stage, true).await?;
    stage.form_ready_cluster().await?;
    set_second_cpu_online(stage, false).await?;
    let root = disk_option(BOOT_DISK);
    let create = [
        "vm",
        "create",
        VM,
        "--machine",
        "q-bios-2",
        "--vcpus",
        "2",
        "--memory",
        "256MiB",
        "--disk",
        &root,
        "--nic",
        NIC,
    ];
    stage.quorate(SOURCE, &create).await?;
    let guest = Guest::lookup(stage, SOURCE, VM).await?;
    let result = check(stage, &guest, table).await;
    // The next part boots from the same disk.
    let stopped = stage.quorate(SOURCE, &["vm", "stop", VM, "--power-off", "--wait"]).await;
    result.and(stopped.map(drop))
}

fn disk_option(export: &str) -> String {
    format!("id={export},path=/dev/disk/by-id/virtio-{export}")
}

async fn check(stage: &ScenarioContext, guest: &Guest, table: &mut ResultTable) -> Result<()> {
    let capture = Capture::start(&LabState::load(&stage.dir)?.context("the lab is not running")?.config.netns)?;
    stage.quorate(SOURCE, &["vm", "start", VM, "--host", &SOURCE.to_string(), "--no-wait"]).await?;
    expect_two_queues(&wait_for_line(stage, guest, SOURCE, "probe: ready ").await?, &["disk_queues", "rx", "tx"])?;
    table.row("queues per disk, NIC queue pairs", "2, 2", "2, 2");
    table.row("ping with receive offloads off and on", "yes", "yes");
    plug_and_verify(stage, guest, SOURCE, "shared2").await?;

    stage.log_step("migrate, and wait for the announcement of the VLAN");
    let is_silent = capture.frames.try_iter().all(|(_, frame)| frame == FrameKind::Rarp);
    ensure!(is_silent, "the guest used its VLAN before the migration, so an announcement would prove nothing");
    let started_ns = stage.now_ns();
    migrate_to(stage, guest, TARGET).await?;
    let mut rarp_ns = None;
    let find_announcement = async || {
        for (t_ns, frame) in capture.frames.try_iter() {
            match frame {
                FrameKind::Rarp => rarp_ns = rarp_ns.or(Some(t_ns)),
                FrameKind::VlanAnnouncement => return Ok(Some(t_ns)),
                FrameKind::OtherOnVlan => {}
            }
        }
        Ok(None)
    };
    let announced_ns =
        stage.wait_until("the guest announces its VLAN address", ANNOUNCE_TIMEOUT, find_announcement).await?;
    for (event, t_ns) in [("vm migrate", Some(started_ns)), ("the target's first RARP", rarp_ns)] {
        if let Some(t_ns) = t_ns {
            table.add_duration(
                &format!("{event} -> gratuitous ARP on the VLAN"),
                announced_ns.saturating_sub(t_ns) as f64 / 1e9,
            );
        }
    }
    plug_and_verify(stage, guest, TARGET, "shared3").await?;
    table.row("hot-plugged disks verified from both vCPUs, before and after", "yes", "yes");
    guest.measure_vmm_overhead(stage, TARGET).await.map(drop)
}

async fn plug_and_verify(stage: &ScenarioContext, guest: &Guest, host: HostId, export: &str) -> Result<()> {
    stage.quorate(SOURCE, &["vm", "hotplug", VM, "--disk", &disk_option(export), "--wait"]).await?;
    expect_two_queues(
        &wait_for_line(stage, guest, host, &format!("probe: verified {export} ")).await?,
        &["disk_queues"],
    )
}

fn expect_two_queues(line: &str, names: &[&str]) -> Result<()> {
    ensure!(
        names.iter().all(|name| field_value(line, name) == Some("2")),
        "expected 2 queues, but the guest reports {line:?}"
    );
    Ok(())
}

async fn wait_for_line(stage: &ScenarioContext, guest: &Guest, host: HostId, text: &str) -> Result<String> {
    let find = async || {
        let mut lines = stage.console_lines(host)?.into_iter().filter(|line| line.vm == guest.id).map(|line| line.line);
        Ok(lines.find(|line| line.contains(text) || line.contains("probe: failed")))
    };
    let line = stage.wait_until(&format!("the guest prints {text:?}"), launch::TIMEOUT, find).await?;
    if !line.contains(text) {
        bail!("the guest reports {line:?}: see {}", stage.dir.console_event_log(host).display());
    }
    println!("  {line}");
    Ok(line)
}

#[derive(Debug, PartialEq, Eq)]
enum FrameKind {
    /// The VMM's own announcement of a NIC.
    Rarp,
    VlanAnnouncement,
    OtherOnVlan,
}

/// Linux removes the VLAN tag before a packet socket sees the frame, so the source address identifies the VLAN.
fn classify(frame: &[u8]) -> Option<FrameKind> {
    let has_bytes_at = |offset: usize, bytes: &[u8]| frame.get(offset..offset + bytes.len()) == Some(bytes);
    let is_gratuitous_arp = has_bytes_at(ETHERTYPE_OFFSET, &ETHERTYPE_ARP.to_be_bytes())
        && has_bytes_at(ARP_SENDER_IP_OFFSET, &VLAN_ADDRESS)
        && has_bytes_at(ARP_TARGET_IP_OFFSET, &VLAN_ADDRESS);
    match has_bytes_at(SOURCE_MAC_OFFSET, &VLAN_MAC) {
        true if is_gratuitous_arp => Some(FrameKind::VlanAnnouncement),
        true => Some(FrameKind::OtherOnVlan),
        false => has_bytes_at(ETHERTYPE_OFFSET, &ETHERTYPE_RARP.to_be_bytes()).then_some(FrameKind::Rarp),
    }
}

/// Records broadcast frames on the lab's bridge until it is dropped.
struct Capture {
    frames: Receiver<(u64, FrameKind)>,
    _running: Arc<()>,
}

impl Capture {
    fn start(netns: &str) -> Result<Self> {
        // Binding to the bridge excludes the migration stream between the hosts, which would overflow the socket.
        let socket = net::open_in_netns(netns, || net::packet_socket(net::BRIDGE))?;
        let ((sender, frames), running) = (mpsc::channel(), Arc::new(()));
        let owner = Arc::downgrade(&running);
        std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while owner.strong_count() > 0 {
                let length = rustix::io::read(&socket, &mut buffer).unwrap_or_default();
                if let Some(frame) = classify(&buffer[..length]) {
                    // A failure means that the capture was dropped, which ends the loop.
                    let _ = sender.send((clock::now_ns(), frame));
                }
            }
        });
        Ok(Self { frames, _running: running })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gratuitous_arp_from_the_vlan_is_an_announcement() {
        let arp = |source: &[u8], target: &[u8]| {
            classify(
                &[&[0xff; 6], source, &[8, 6, 0, 1, 8, 0, 6, 4, 0, 1], source, &VLAN_ADDRESS, &[0; 6], target].concat(),
            )
        };
        assert_eq!(arp(&VLAN_MAC, &VLAN_ADDRESS), Some(FrameKind::VlanAnnouncement));
        assert_eq!(arp(&VLAN_MAC, &[10, 78, 0, 1]), Some(FrameKind::OtherOnVlan));
        assert_eq!(arp(&[2; 6], &VLAN_ADDRESS), None);
        assert_eq!(classify(&[]), None);
    }
}
