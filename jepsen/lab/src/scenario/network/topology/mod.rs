//! `lab show topology`: what real guests build on encrypted overlays, and the removal of a host. A boot takes a minute,
//! so all parts share one guest on each host.

mod keepalived;
mod pxe;
mod removal;
mod routing;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::{CLIENT_HOST, NetworkGuest, TIMEOUT, check_dhcp_lease, faults, start_guest_with_options};
use crate::image::network_tools;
use crate::scenario::guest::{AGENT_INITRD, KERNEL};
use crate::scenario::install::transfer;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const SERVER_INITRD: &str = "/usr/share/quorate/images/guest-server-initrd";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// A router VM joins two layer 2 overlays, and `--router` joins two managed ones.
    Routing,
    /// A keepalived pair with a shared address fails over to another host, and back.
    Keepalived,
    /// A guest installs a system by PXE with an answer file, and boots it.
    Pxe,
    /// A removed host can neither send to the overlay nor decrypt it.
    Removal,
}

pub(crate) async fn run(stage: &mut ScenarioContext, parts: &[Part]) -> Result<()> {
    let is_selected = |part| parts.is_empty() || parts.contains(&part);
    let mut table = ResultTable::default();
    stage.enable_network().await?;
    stage.form_ready_cluster().await?;
    let stage = &*stage;

    stage.log_step("boot a guest on each host");
    for (host, is_boot_server) in [(HostId(1), is_selected(Part::Pxe)), (HostId(2), false)] {
        let initrd = network_tools::server_initrd(&stage.dir, is_boot_server, &mut |line| println!("  {line}"))?;
        transfer(stage, [host], &initrd, SERVER_INITRD).await?;
    }
    let networks = if is_selected(Part::Routing) { routing::create_networks(stage).await? } else { [&[][..]; 3] };
    let guest1 = boot(stage, HostId(1), SERVER_INITRD, networks[0]).await?;
    let guest2 = boot(stage, HostId(2), SERVER_INITRD, networks[1]).await?;
    let guest3 = boot(stage, HostId(3), AGENT_INITRD, networks[2]).await?;
    for guest in [&guest3, &guest2, &guest1] {
        check_dhcp_lease(stage, guest, &mut table).await?;
        serve_hostname(stage, guest).await?;
    }
    faults::wait_until_healthy(stage).await?;

    // The installation is unattended, so it continues during the next parts.
    let installation = if is_selected(Part::Pxe) { Some(pxe::start(stage, &guest1).await?) } else { None };
    if is_selected(Part::Routing) {
        routing::check_router_vm(stage, &guest1, &guest2, &guest3, &mut table).await?;
        routing::check_managed_router(stage, &guest1, &guest3, &mut table).await?;
    }
    if is_selected(Part::Keepalived) {
        keepalived::run(stage, &guest2, &guest1, &guest3, &mut table).await?;
    }
    if let Some(installation) = installation {
        installation.check(stage, &mut table).await?;
    }
    if is_selected(Part::Removal) {
        removal::run(stage, &guest2, &guest1, &guest3, &mut table).await?;
    }
    table.print();
    Ok(())
}

/// The guest has `eth0` on the network `default`, and a further NIC on each of `networks`. Linux numbers them in the
/// order of their slots, which by default descend.
async fn boot(stage: &ScenarioContext, host: HostId, initrd: &str, networks: &[&str]) -> Result<NetworkGuest> {
    let nics = ["default"].iter().chain(networks).enumerate();
    let nics: Vec<String> =
        nics.map(|(index, network)| format!("--nic=id=net{index},network={network},slot={}", 10 + index)).collect();
    let options: Vec<&str> = nics.iter().map(String::as_str).chain(["--memory", "256MiB"]).collect();
    start_guest_with_options(stage, &format!("guest{}", host.0), host, KERNEL, initrd, &options).await
}

/// Runs a command line whose arguments contain no spaces.
async fn quorate(stage: &ScenarioContext, line: &str) -> Result<String> {
    stage.quorate(CLIENT_HOST, &line.split(' ').collect::<Vec<_>>()).await
}

/// Serves `/srv` by HTTP, with a file that identifies the guest.
async fn serve_hostname(stage: &ScenarioContext, guest: &NetworkGuest) -> Result<()> {
    guest.sh(stage, "mkdir -p /srv && hostname >/srv/hostname && httpd -h /srv </dev/null >/dev/null 2>&1").await?;
    Ok(())
}

/// Waits until `client` gets the hostname of `server` from `address`.
async fn wait_for_responder(
    stage: &ScenarioContext,
    client: &NetworkGuest,
    address: &str,
    server: &NetworkGuest,
) -> Result<String> {
    let responds = async || {
        let hostname = client.sh(stage, &format!("timeout 20 wget -q -O - http://{address}/hostname")).await?;
        ensure!(hostname.trim() == server.vm.name, "the responder is {}", hostname.trim());
        Ok(Some(hostname.trim().to_owned()))
    };
    stage.wait_until(&format!("{} reaches {} at {address}", client.vm.name, server.vm.name), TIMEOUT, responds).await
}
