//! A keepalived pair with multicast VRRP and a shared address, seen by a client on a third host.

use anyhow::{Context, Result, ensure};

use super::{quorate, serve_hostname, wait_for_responder};
use crate::scenario::network::{NetworkGuest, TIMEOUT, check_dhcp_lease};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;

const MASTER_PRIORITY: u8 = 200;
const BACKUP_PRIORITY: u8 = 100;

pub(crate) async fn run(
    stage: &ScenarioContext,
    master: &NetworkGuest,
    backup: &NetworkGuest,
    client: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("a keepalived pair shares an address");
    let address = &format!("{}.200", master.ip.rsplit_once('.').context("the master has no IPv4 address")?.0);
    for guest in [master, backup] {
        quorate(stage, &format!("vm nic {} net0 --addresses {address}", guest.vm.name)).await?;
    }
    start_keepalived(stage, master, MASTER_PRIORITY, address).await?;
    start_keepalived(stage, backup, BACKUP_PRIORITY, address).await?;
    let responder = wait_for_responder(stage, client, address, master).await?;
    wait_until_released(stage, backup, address).await?;
    table.row(&format!("keepalived: responder at {address}"), responder, &master.vm.name);

    stage.log_step("the master loses power");
    quorate(stage, &format!("vm stop {} --power-off --wait", master.vm.name)).await?;
    wait_for_gratuitous_arp(stage, client, address, backup).await?;
    let responder = wait_for_responder(stage, client, address, backup).await?;
    table.row("  after the master's power-off", responder, &backup.vm.name);

    stage.log_step("the master returns, and preempts the backup");
    quorate(stage, &format!("vm start {} --host {} --no-wait", master.vm.name, master.first_host)).await?;
    check_dhcp_lease(stage, master, &mut ResultTable::default()).await?;
    serve_hostname(stage, master).await?;
    start_keepalived(stage, master, MASTER_PRIORITY, address).await?;
    wait_for_gratuitous_arp(stage, client, address, master).await?;
    wait_until_released(stage, backup, address).await?;
    let responder = wait_for_responder(stage, client, address, master).await?;
    table.row("  after the master's return", responder, &master.vm.name);
    for line in backup.sh(stage, "grep -E 'STATE|advert' /run/keepalived.log").await?.lines() {
        println!("  {} | {line}", backup.vm.name);
    }
    Ok(())
}

/// An emulated host can stall its guest for seconds, so the interval is longer than the default.
async fn start_keepalived(stage: &ScenarioContext, guest: &NetworkGuest, priority: u8, address: &str) -> Result<()> {
    let configuration = format!(
        "vrrp_instance service {{\n interface eth0\n virtual_router_id 51\n priority {priority}\n advert_int 3\n \
         virtual_ipaddress {{\n  {address}\n }}\n}}"
    );
    let keepalived = "keepalived --vrrp --dont-fork --log-console -f /etc/keepalived.conf >/run/keepalived.log 2>&1";
    guest.spawn(stage, &format!("echo '{configuration}' >/etc/keepalived.conf && {keepalived}")).await
}

/// A backup that receives no advertisements holds the address too.
async fn wait_until_released(stage: &ScenarioContext, backup: &NetworkGuest, address: &str) -> Result<()> {
    let script =
        format!("grep STATE /run/keepalived.log | tail -n 1 | grep BACKUP && ! ip address | grep -wF {address}");
    let is_backup = async || backup.sh(stage, &script).await.map(Some);
    stage.wait_until(&format!("{} is in the state BACKUP", backup.vm.name), TIMEOUT, is_backup).await.map(drop)
}

/// The client sends nothing meanwhile, so only the announcement of the new holder can update its ARP cache.
async fn wait_for_gratuitous_arp(
    stage: &ScenarioContext,
    client: &NetworkGuest,
    address: &str,
    holder: &NetworkGuest,
) -> Result<()> {
    let mac = holder.sh(stage, "cat /sys/class/net/eth0/address").await?;
    let is_updated = async || {
        let entry = client.sh(stage, &format!("grep -wF {address} /proc/net/arp")).await?;
        ensure!(entry.contains(mac.trim()), "the entry is {entry}");
        Ok(Some(()))
    };
    stage.wait_until(&format!("the ARP cache of {} has {}", client.vm.name, holder.vm.name), TIMEOUT, is_updated).await
}
