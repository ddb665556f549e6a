//! `lab show network` and `network-debian`: two guests on the network `default`, on small hosts or on the README's
//! cluster. Commands reach the guests through their agents, which do not depend on the network.
//!
//! [`migration`] checks connections across live migrations, and [`faults`] kills hostd and blocks the overlay port.
//! [`server`] and [`capture`] observe from the lab's side.

mod capture;
pub(crate) mod cloud_image;
mod download;
mod faults;
pub(crate) mod firewalld;
pub(crate) mod groups;
pub(crate) mod inbound;
mod migration;
mod server;
pub(crate) mod throughput;
pub(crate) mod topology;
pub(crate) mod vlan;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use hostd_api::PORT;

use self::capture::{Capture, MARKER_BYTE};
use self::server::{LAB_ADDRESS, Server};
use super::guest::{AGENT_INITRD, COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest, KERNEL};
use super::install::{self, ExtraChecks};
use super::migrate::{field_value, migrate_to};
use super::readme;
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::image::{Images, network_tools};
use crate::state::{HostId, System};

const WIREGUARD_PORT: u16 = 7444;
const MTU: usize = 1390;
/// The IPv4 and ICMP headers.
const PING_HEADER_BYTES: usize = 28;
const PING_COUNT: usize = 3;
/// Runs the CLI, and has no guest before the migrations.
const CLIENT_HOST: HostId = HostId(3);
const TIMEOUT: Duration = Duration::from_secs(120);

const DEBIAN_KERNEL: &str = "/var/lib/quorate/images/guest-vmlinuz";
const DEBIAN_INITRD: &str = "/var/lib/quorate/images/guest-agent-initrd.gz";

/// A guest with an address on the network.
struct NetworkGuest {
    vm: Guest,
    /// The host on which the guest boots.
    first_host: HostId,
    ip: String,
}

impl NetworkGuest {
    async fn sh(&self, stage: &ScenarioContext, script: &str) -> Result<String> {
        self.vm.sh(stage, CLIENT_HOST, script).await
    }

    /// Starts a command in the background. The agent would wait for a process that keeps its output open.
    async fn spawn(&self, stage: &ScenarioContext, command: &str) -> Result<()> {
        self.sh(stage, &format!("({command}) </dev/null >/dev/null 2>>/run/background.log &")).await.map(drop)
    }

    async fn migrate_to_client_host(&self, stage: &ScenarioContext) -> Result<()> {
        migrate_to(stage, &self.vm, CLIENT_HOST).await?;
        let host = self.vm.current_host(stage, CLIENT_HOST).await?;
        ensure!(host == CLIENT_HOST, "{} is on {host} after its migration to {CLIENT_HOST}", self.vm.name);
        Ok(())
    }

    /// Sends full-size pings with the marker as their payload, and requires all replies.
    async fn ping(&self, stage: &ScenarioContext, target: &str) -> Result<String> {
        self.ping_with_mtu(stage, target, MTU).await
    }

    async fn ping_with_mtu(&self, stage: &ScenarioContext, target: &str, mtu: usize) -> Result<String> {
        let size = mtu - PING_HEADER_BYTES;
        let output =
            self.sh(stage, &format!("ping -c {PING_COUNT} -i 0.2 -s {size} -p {MARKER_BYTE:x} {target}")).await?;
        let all_replies = format!(" {PING_COUNT} packets received");
        ensure!(output.contains(&all_replies), "{} lost full-size pings to {target}: {output}", self.vm.name);
        Ok(output)
    }
}

pub(crate) async fn run(stage: &mut ScenarioContext, system: System, runs: u32) -> Result<()> {
    let mut table = ResultTable::default();
    let (kernel, initrd) = if system.is_debian() {
        prepare_debian(stage, &mut table).await?;
        (DEBIAN_KERNEL, DEBIAN_INITRD)
    } else {
        stage.enable_network().await?;
        stage.form_ready_cluster().await?;
        (KERNEL, AGENT_INITRD)
    };
    stage.quorate(CLIENT_HOST, &["network", "list"]).await?;

    stage.log_step("boot two guests on different hosts, without any network option");
    let web1 = start_guest(stage, "web1", HostId(1), kernel, initrd).await?;
    let web2 = start_guest(stage, "web2", HostId(2), kernel, initrd).await?;
    for guest in [&web1, &web2] {
        check_dhcp_lease(stage, guest, &mut table).await?;
    }
    check_names_and_encryption(stage, &web1, &web2, &mut table).await?;
    check_isolation(stage, &web1, stage.hosts(), &mut table).await?;
    check_connect(stage, &web2, &mut table).await?;
    faults::kill_hostd(stage, system, &web1, &web2, &mut table).await?;
    migration::run(stage, &web1, &web2, runs, &mut table).await?;
    faults::block_overlay_port(stage, web2.first_host, &mut table).await?;
    web1.ping(stage, &web2.vm.name).await?;
    table.print();
    Ok(())
}

async fn prepare_debian(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    // `lab show install` covers the boot and the migration of the README's VM, which take minutes.
    install::install_cluster_until(stage, ExtraChecks::None, " vm console ").await?;
    table.row("address of the README's VM", listed_address(stage, readme::VM).await?, "any");
    stage.delete_all_vms().await?;
    stage.log_step("copy the lab's guest to each host");
    let images = Images::current(&stage.dir)?;
    install::transfer(stage, stage.hosts(), &images.guest_kernel, DEBIAN_KERNEL).await?;
    install::transfer(stage, stage.hosts(), &images.guest_agent_initrd, DEBIAN_INITRD).await
}

async fn start_guest(
    stage: &ScenarioContext,
    name: &str,
    host: HostId,
    kernel: &str,
    initrd: &str,
) -> Result<NetworkGuest> {
    start_guest_with_options(stage, name, host, kernel, initrd, &["--memory", "192MiB"]).await
}

/// `options` are those of `vm create`.
async fn start_guest_with_options(
    stage: &ScenarioContext,
    name: &str,
    host: HostId,
    kernel: &str,
    initrd: &str,
    options: &[&str],
) -> Result<NetworkGuest> {
    // `init_on_free` zeroes freed memory, which makes it cheap to migrate.
    let command_line = format!("{COMMAND_LINE} init_on_free=1 hostname={name} address=dhcp");
    let mut create = [&["vm", "create", name, "--vcpus", "1"], options].concat();
    create.extend(["--kernel", kernel, "--initrd", initrd, "--cmdline", &command_line]);
    stage.quorate(CLIENT_HOST, &create).await?;
    stage.quorate(CLIENT_HOST, &["vm", "start", name, "--host", &host.to_string(), "--no-wait"]).await?;
    let vm = Guest::lookup(stage, CLIENT_HOST, name).await?;
    Ok(NetworkGuest { vm, first_host: host, ip: listed_address(stage, name).await? })
}

/// Installs `wg` and iperf3 on small hosts.
async fn install_tools(stage: &ScenarioContext) -> Result<()> {
    let archive = network_tools::host_archive(&stage.dir, &mut |line| println!("  {line}"))?;
    install::transfer(stage, stage.hosts(), &archive, "/tmp/tools.cpio").await?;
    try_join_all(stage.hosts().map(|host| stage.sh(host, "cd / && cpio -idu </tmp/tools.cpio"))).await.map(drop)
}

async fn listed_address(stage: &ScenarioContext, vm: &str) -> Result<String> {
    let vm_view = stage.quorate_json(CLIENT_HOST, &["vm", "show", vm]).await?;
    let ip = vm_view["item"]["addresses"][0]["ip"].as_str();
    ip.map(str::to_owned).with_context(|| format!("`vm show {vm}` lists no address"))
}

async fn check_dhcp_lease(stage: &ScenarioContext, guest: &NetworkGuest, table: &mut ResultTable) -> Result<()> {
    let name = &guest.vm.name;
    let read_lease = async || {
        // Each attempt starts the CLI on an emulated host, which takes CPU time from the booting guests.
        tokio::time::sleep(Duration::from_secs(1)).await;
        guest.sh(stage, "cat /run/lease || { cat /run/udhcpc.log; exit 1; }").await.map(Some)
    };
    let lease = stage.wait_until(&format!("{name} has a DHCP lease"), GUEST_BOOT_TIMEOUT, read_lease).await?;
    println!("  {name} | {}", lease.trim());
    let ip = field_value(&lease, "address").and_then(|address| address.split('/').next()).unwrap_or_default();
    let mtu = field_value(&lease, "mtu").unwrap_or_default();
    let (actual, expected) = (format!("{ip}, {mtu}"), format!("{}, {MTU}", guest.ip));
    ensure!(actual == expected, "{name} has the address and MTU {actual}, expected {expected}");
    table.row(&format!("address and MTU of {name}"), actual, &expected);
    Ok(())
}

async fn check_names_and_encryption(
    stage: &ScenarioContext,
    web1: &NetworkGuest,
    web2: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("the guests ping each other by name, and the payload is encrypted between their hosts");
    faults::wait_until_healthy(stage).await?;
    let capture = Capture::start(stage, web1.first_host)?;
    // The short name needs the search domain.
    for (from, to, name) in [(web1, web2, "web2"), (web2, web1, "web1.default.internal")] {
        let output = from.ping(stage, name).await?;
        ensure!(output.contains(&format!("bytes from {}:", to.ip)), "{name} does not resolve to {}: {output}", to.ip);
        let replies = format!("{PING_COUNT} replies from {}", to.ip);
        table.row(&format!("{}: ping {name}, {MTU} bytes", from.vm.name), replies.clone(), &replies);
    }
    let overlay_frames = capture.stop()?;
    // Two runs of ping, each with requests and replies.
    let packets = 4 * PING_COUNT;
    ensure!(overlay_frames.with_marker == 0, "guest traffic between hosts is not encrypted: {overlay_frames:?}");
    ensure!(
        overlay_frames.full_size_wireguard >= packets,
        "expected {packets} full-size WireGuard packets: {overlay_frames:?}"
    );
    table.row("full-size WireGuard packets", overlay_frames.full_size_wireguard.to_string(), &format!(">= {packets}"));
    table.row("  frames with the payload in clear text", overlay_frames.with_marker.to_string(), "0");

    let capture = Capture::start(stage, web1.first_host)?;
    web1.ping(stage, LAB_ADDRESS).await?;
    let control_frames = capture.stop()?;
    ensure!(
        control_frames.with_marker > 0,
        "the capture misses the payload of unencrypted pings to the lab: {control_frames:?}"
    );
    table.row("  control: in pings to the lab", control_frames.with_marker.to_string(), "> 0");
    Ok(())
}

async fn check_isolation(
    stage: &ScenarioContext,
    guest: &NetworkGuest,
    hosts: impl IntoIterator<Item = HostId>,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("a guest reaches the lab through NAT, but no host");
    let connect = async |address: &str, port: u16| {
        let output =
            guest.sh(stage, &format!("nc -w 10 {address} {port} -e echo 2>&1 && echo connected; true")).await?;
        anyhow::Ok(output.trim().to_owned())
    };
    let server = Server::listen(stage)?;
    let output = connect(LAB_ADDRESS, server.port).await?;
    ensure!(output == "connected", "{} cannot connect to the lab: {output}", guest.vm.name);
    let source = server.accept().await?.1.ip().to_string();
    let expected = guest.first_host.address();
    ensure!(source == expected, "the lab sees the guest as {source}, expected its host {expected}");
    table.row("guest -> lab: source address", source, &expected);
    for host in hosts {
        let output = connect(&host.address(), PORT).await?;
        // Linux reports ICMP admin-prohibited as EHOSTUNREACH.
        ensure!(output.ends_with("No route to host"), "the connection to {host}:{PORT} was not rejected: {output}");
        table.row(&format!("guest -> {host}:{PORT}"), "No route to host", "rejected");
    }
    Ok(())
}

async fn check_connect(stage: &ScenarioContext, guest: &NetworkGuest, table: &mut ResultTable) -> Result<()> {
    const GUEST_PORT: u16 = 8000;
    let name = &guest.vm.name;
    stage.log_step(&format!("`vm connect` from {CLIENT_HOST} to a server in {name}"));
    guest
        .spawn(stage, &format!(r#"nc -l -p {GUEST_PORT} -e sh -c 'read -r line; echo "$(hostname) got $line"'"#))
        .await?;
    guest.sh(stage, &format!("until netstat -ltn | grep -q ':{GUEST_PORT} '; do sleep 0.2; done")).await?;
    let response =
        stage.sh(CLIENT_HOST, &format!("echo hello | timeout 60 quorate vm connect {name} {GUEST_PORT}")).await?;
    let expected = format!("{name} got hello");
    ensure!(response.trim() == expected, "`vm connect` printed {response:?}, expected {expected:?}");
    table.row(&format!("`vm connect` from {CLIENT_HOST}"), response.trim(), &expected);
    Ok(())
}

fn lab_netns(stage: &ScenarioContext) -> String {
    format!("quorate-lab-{}", stage.dir.path_hash())
}
