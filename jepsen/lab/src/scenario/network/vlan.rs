//! `lab show vlan`: physical networks on each kind of uplink. host1 has a bare NIC, host2 a VLAN-aware bridge, and host3
//! a plain bridge. host1 also contains its switch, a VLAN-aware bridge in a namespace, because the kernel of the lab's
//! machine may have no VLAN support.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use super::{CLIENT_HOST, NetworkGuest, lab_netns};
use crate::net;
use crate::scenario::guest::{AGENT_INITRD, COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest, KERNEL};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

pub(crate) const IP: &str = "/usr/lib/iproute2/ip";
const BRIDGE: &str = "/usr/lib/iproute2/bridge";
const BARE_NIC_HOST: HostId = HostId(1);
const VLAN_AWARE_HOST: HostId = HostId(2);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.log_step("put host1 behind a switch, and make the bridge of host2 VLAN-aware");
    try_join_all(stage.hosts().map(|host| stage.sh(host, "/sbin/load-network-modules"))).await?;
    // br1 must not respond to ARP requests for the host's address, because its VLAN changes.
    let behind_switch = format!(
        "set -e; {IP} link del br0; mkdir -p /var/run/netns; {IP} netns add switch; {IP} link set eth0 netns switch
         {IP} -n switch link add switch up type bridge vlan_filtering 1; {IP} -n switch link set eth0 master switch up
         for n in 0 1; do
             {IP} link add nic$n up type veth peer port$n netns switch; {IP} -n switch link set port$n master switch up
         done
         {BRIDGE} -n switch vlan add dev eth0 vid 20-30; {BRIDGE} -n switch vlan add dev port0 vid 20
         {IP} address add {}/24 dev nic0; {IP} link add br1 up arp off type bridge; {IP} link set nic1 master br1",
        BARE_NIC_HOST.address()
    );
    stage.sh(BARE_NIC_HOST, &behind_switch).await?;
    stage.sh(VLAN_AWARE_HOST, &format!("{IP} link set br0 type bridge vlan_filtering 1")).await?;
    stage.form_ready_cluster().await?;
    check_switch_faults(stage, &mut table).await?;
    check_untagged(stage, &mut table).await?;
    check_guests(stage, &mut table).await?;
    table.print();
    Ok(())
}

/// Requires that `network check` names only this host with this text, or no host.
async fn expect_network_check(
    stage: &ScenarioContext,
    table: &mut ResultTable,
    network: &str,
    fault: &str,
    expected: Option<(HostId, &str)>,
) -> Result<()> {
    let output = stage.try_quorate(CLIENT_HOST, &["network", "check", network]).await?;
    let rows: Vec<&str> = output.stdout.lines().filter(|line| line.starts_with("host")).collect();
    let failed: Vec<&str> = rows.iter().copied().filter(|row| !row.trim_end().ends_with(" ok")).collect();
    let is_expected = match (expected, &failed[..]) {
        (Some((host, text)), [row]) => row.starts_with(&host.to_string()) && row.contains(text) && output.code == 1,
        (None, []) => output.code == 0,
        _ => false,
    };
    ensure!(is_expected && rows.len() == stage.host_count(), "{fault}: expected {expected:?}, found {rows:#?}");
    let summary = expected.map_or_else(|| "ok".to_owned(), |(host, text)| format!("{host}: {text}"));
    table.row(&format!("check: {fault}"), summary.clone(), &summary);
    Ok(())
}

async fn check_switch_faults(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("`network check` names each fault with its host");
    stage.quorate(CLIENT_HOST, &["network", "create", "lan20", "--vlan", "20"]).await?;
    expect_network_check(
        stage,
        table,
        "lan20",
        "the bridge's NIC lacks the VLAN",
        Some((VLAN_AWARE_HOST, "arrive on eth0, but")),
    )
    .await?;
    stage.sh(VLAN_AWARE_HOST, &format!("{BRIDGE} vlan add dev eth0 vid 20-30")).await?;
    let (vlan, port) = (format!("{BRIDGE} -n switch vlan"), format!("{IP} -n switch link set port0"));
    for (fault, script, expected) in [
        ("missing VLAN", format!("{vlan} del dev port0 vid 20"), Some("VLAN 20 is missing")),
        ("native VLAN", format!("{vlan} add dev port0 vid 20 untagged"), Some("VLAN 20 is the native VLAN")),
        ("small MTU", format!("{vlan} add dev port0 vid 20; {port} mtu 1480"), Some("frames of 1500 bytes are lost")),
        ("no fault", format!("{port} mtu 1500"), None),
    ] {
        stage.sh(BARE_NIC_HOST, &script).await?;
        expect_network_check(stage, table, "lan20", fault, expected.map(|text| (BARE_NIC_HOST, text))).await?;
    }
    Ok(())
}

async fn check_untagged(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("an untagged network with a trunk profile, on a switch port with the wrong native VLAN");
    let vlan = format!("{BRIDGE} -n switch vlan");
    stage.sh(BARE_NIC_HOST, &format!("{vlan} del dev port1 vid 1; {vlan} add dev port1 vid 30 pvid untagged")).await?;
    stage.quorate(CLIENT_HOST, &["network", "create", "office", "--uplink", "host1=br1"]).await?;
    expect_network_check(
        stage,
        table,
        "office",
        "wrong native VLAN",
        Some((BARE_NIC_HOST, "reach other hosts in VLAN 30")),
    )
    .await?;
    stage.sh(BARE_NIC_HOST, &format!("{vlan} del dev port1 vid 30; {vlan} add dev port1 vid 1 pvid untagged")).await?;
    for (trunk, expected) in [("1-3,25", "1 PVID Egress Untagged 2 3 25"), ("26", "1 PVID Egress Untagged 26")] {
        stage.quorate(CLIENT_HOST, &["network", "profile", "set", "office", "router", "--trunk", trunk]).await?;
        expect_network_check(stage, table, "office", &format!("trunk {trunk}"), None).await?;
        let output = stage.sh(VLAN_AWARE_HOST, &format!("{BRIDGE} vlan show dev qlan2")).await?;
        let vlans = output.split_whitespace().skip_while(|word| *word != "qlan2").skip(1).collect::<Vec<_>>().join(" ");
        ensure!(vlans == expected, "the port on the VLAN-aware bridge has the VLANs {vlans}, expected {expected}");
        table.row("  VLANs of its port on host2", vlans, expected);
    }
    Ok(())
}

async fn check_guests(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("two guests in VLAN 20");
    let counter_rules = format!(
        "add table netdev wire; add chain netdev wire seen {{ type filter hook ingress device {} priority 0; }}
         add rule netdev wire seen vlan id 20 ip saddr 192.0.2.0/24 ip protocol icmp counter
         add rule netdev wire seen ether type ip ip saddr 192.0.2.0/24 counter",
        BARE_NIC_HOST.tap()
    );
    nft(stage, &counter_rules)?;
    let (web1, web2) = (
        start_vlan_guest(stage, "web1", BARE_NIC_HOST).await?,
        start_vlan_guest(stage, "web2", VLAN_AWARE_HOST).await?,
    );
    // Unlike polling the agents, watching the consoles takes no CPU time from the booting guests.
    for guest in [&web1, &web2] {
        stage.wait_for_console(guest.first_host, &format!("address={}/24", guest.ip), 0, GUEST_BOOT_TIMEOUT).await?;
    }
    let wait_for_carrier = async |guest: &NetworkGuest, expected: &str| {
        let read = async || {
            let carrier_state = guest.sh(stage, "cat /sys/class/net/eth0/carrier").await?;
            Ok((carrier_state.trim() == expected).then_some(()))
        };
        stage.wait_until(&format!("{} has the carrier {expected}", guest.vm.name), GUEST_BOOT_TIMEOUT, read).await
    };
    wait_for_carrier(&web1, "1").await?;
    wait_for_carrier(&web2, "1").await?;
    let ping = format!("ping -c 3 -i 0.2 -W 5 -s 1472 {} | grep -o '[0-9]* packets received'; true", web2.ip);
    let expect_replies = async |table: &mut ResultTable, when: &str, expected: &str| {
        let received = web1.sh(stage, &ping).await?;
        ensure!(received.starts_with(expected), "{when}: {received}, expected {expected}");
        table.row(&format!("full-size pings, {when}"), received.trim(), expected);
        Ok(())
    };
    expect_replies(table, "NIC to VLAN-aware bridge", "3").await?;
    let counters = nft(stage, "list table netdev wire")?;
    let packets: Vec<_> =
        counters.split("counter packets ").skip(1).filter_map(|rest| rest.split(' ').next()).collect();
    ensure!(packets == ["3", "0"], "expected 3 tagged and no untagged packets on the wire: {counters}");
    table.row("  on the wire: tagged 20, untagged", packets.join(", "), "3, 0");

    stage.log_step("a link stays down across a migration");
    stage.quorate(CLIENT_HOST, &["vm", "link", "web2", "net0", "down"]).await?;
    wait_for_carrier(&web2, "0").await?;
    web2.migrate_to_client_host(stage).await?;
    wait_for_carrier(&web2, "0").await?;
    expect_replies(table, "link down", "0").await?;
    stage.quorate(CLIENT_HOST, &["vm", "link", "web2", "net0", "up"]).await?;
    wait_for_carrier(&web2, "1").await?;
    expect_replies(table, "NIC to plain bridge", "3").await
}

async fn start_vlan_guest(stage: &ScenarioContext, name: &str, host: HostId) -> Result<NetworkGuest> {
    let ip = format!("192.0.2.{}", host.0);
    let command_line = format!("{COMMAND_LINE} init_on_free=1 address={ip}/24");
    let mut create = vec!["vm", "create", name, "--vcpus", "1", "--memory", "192MiB", "--nic", "id=net0,network=lan20"];
    create.extend(["--kernel", KERNEL, "--initrd", AGENT_INITRD, "--cmdline", &command_line]);
    stage.quorate(CLIENT_HOST, &create).await?;
    stage.quorate(CLIENT_HOST, &["vm", "start", name, "--host", &host.to_string(), "--no-wait"]).await?;
    Ok(NetworkGuest { vm: Guest::lookup(stage, CLIENT_HOST, name).await?, first_host: host, ip })
}

/// Runs nft on the lab's side of the cables.
pub(crate) fn nft(stage: &ScenarioContext, commands: &str) -> Result<String> {
    let output = net::command_in_netns(&lab_netns(stage), "nft").arg(commands).output().context("run nft")?;
    ensure!(output.status.success(), "nft failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
