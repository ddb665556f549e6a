//! Routing between overlays: by a guest between layer 2 overlays, and by the hosts between managed ones.

use anyhow::{Result, ensure};

use super::{quorate, wait_for_responder};
use crate::scenario::migrate::field_value;
use crate::scenario::network::{NetworkGuest, TIMEOUT};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;

const RIGHT_CLIENT: &str = "192.168.2.2";

/// Returns the networks of `eth1` and `eth2` for the left client, the router VM and the right client.
pub(crate) async fn create_networks(stage: &ScenarioContext) -> Result<[&'static [&'static str]; 3]> {
    for line in [
        "network create left --layer2",
        "network create right --layer2",
        "network create front --subnet 10.51.0.0/24 --nat false --router site",
        "network create back --subnet 10.52.0.0/24 --nat false --router site",
    ] {
        quorate(stage, line).await?;
    }
    Ok([&["left", "front"], &["left", "right"], &["right", "back"]])
}

pub(crate) async fn check_router_vm(
    stage: &ScenarioContext,
    left: &NetworkGuest,
    router: &NetworkGuest,
    right: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("a router VM joins two layer 2 overlays, whose clients run on the other hosts");
    let address = |nic: &str, ip: &str| format!("ip address add {ip}/24 dev {nic} && ip link set {nic} up");
    let client =
        |ip: &str, gateway: &str| format!("{} && ip route add 192.168.0.0/22 via {gateway}", address("eth1", ip));
    router.sh(stage, &format!("{} && {}", address("eth1", "192.168.1.1"), address("eth2", "192.168.2.1"))).await?;
    left.sh(stage, &client("192.168.1.2", "192.168.1.1")).await?;
    right.sh(stage, &client(RIGHT_CLIENT, "192.168.2.1")).await?;
    wait_for_responder(stage, left, "192.168.1.1", router).await?;
    wait_for_responder(stage, right, "192.168.2.1", router).await?;
    ensure!(!gets_reply(stage, left, RIGHT_CLIENT).await?, "the overlays are joined although the VM does not forward");

    router.sh(stage, "echo 1 >/proc/sys/net/ipv4/ip_forward").await?;
    let responder = wait_for_responder(stage, left, RIGHT_CLIENT, right).await?;
    table.row("responder behind the router VM", responder, &right.vm.name);
    let mtu = left.sh(stage, "cat /sys/class/net/eth1/mtu").await?.trim().parse()?;
    let pings = left.ping_with_mtu(stage, RIGHT_CLIENT, mtu).await?;
    ensure!(field_value(&pings, "ttl") == Some("63"), "the replies have not passed exactly one router: {pings}");
    table.row(&format!("  TTL of replies with {mtu} bytes"), "63", "63");
    table.row("  control: without ip_forward", "no reply", "no reply");
    Ok(())
}

pub(crate) async fn check_managed_router(
    stage: &ScenarioContext,
    front: &NetworkGuest,
    back: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("two managed overlays with one router reach each other, with the routes from DHCP");
    let (front_ip, back_ip) = (configure_by_dhcp(stage, front).await?, configure_by_dhcp(stage, back).await?);
    for (client, ip, server) in [(front, &back_ip, back), (back, &front_ip, front)] {
        let responder = wait_for_responder(stage, client, ip, server).await?;
        client.ping(stage, ip).await?;
        table.row(&format!("--router: responder to {} at {ip}", client.vm.name), responder, &server.vm.name);
    }
    quorate(stage, "network set back --router none").await?;
    let is_isolated = async || Ok((!gets_reply(stage, front, &back_ip).await?).then_some(()));
    stage.wait_until("the networks are isolated again", TIMEOUT, is_isolated).await?;
    table.row("  control: with --router none", "no reply", "no reply");
    Ok(())
}

/// Returns the address of `eth2`.
async fn configure_by_dhcp(stage: &ScenarioContext, guest: &NetworkGuest) -> Result<String> {
    let script = "ip link set eth2 up && udhcpc -q -f -i eth2 -t 0 -T 2 -O staticroutes -s /lib/guest/dhcp >&2 \
                  && sed 's/.*address=//; s,/.*,,' /run/lease";
    Ok(guest.sh(stage, script).await?.trim().to_owned())
}

async fn gets_reply(stage: &ScenarioContext, client: &NetworkGuest, target: &str) -> Result<bool> {
    Ok(client.sh(stage, &format!("ping -c 3 -i 0.2 -W 3 {target} 2>&1; true")).await?.contains("bytes from"))
}
