//! The removal of a host that does not cooperate. Its hostd is stopped first, so it keeps its WireGuard key, its peers,
//! its sessions and its running guest, and only the other hosts can exclude it.

use anyhow::{Context, Result, ensure};

use super::quorate;
use crate::scenario::network::{NetworkGuest, TIMEOUT, WIREGUARD_PORT, install_tools};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const IN_UNDERLAY: &str = "nsenter -n/run/quorate/netns/underlay";
/// The number of packets that the removed host must send in each observation.
const SENT_PACKETS: u64 = 10;

/// Packet counts for the host that is removed.
#[derive(Debug, Clone, Copy)]
struct PacketCounts {
    /// WireGuard packets that it has sent to the target's host.
    sent: u64,
    /// Echo requests of its guest that the target has received.
    delivered: u64,
    /// Copies of the WireGuard packets between the other hosts that it has received.
    copies: u64,
    /// Packets that its WireGuard device has authenticated and decrypted.
    decrypted: u64,
}

/// `sender` runs on the host that is removed, and pings `target`, which pings `peer` on the third host.
pub(crate) async fn run(
    stage: &ScenarioContext,
    sender: &NetworkGuest,
    target: &NetworkGuest,
    peer: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    let host = sender.first_host;
    stage.log_step(&format!("hostd stops on {host}, whose guest keeps sending; the host is fenced but still a member"));
    install_tools(stage).await?;
    sender.ping(stage, &target.ip).await?;
    sender.spawn(stage, &format!("ping -i 0.5 {}", target.ip)).await?;
    stage.sh(host, "service hostd stop").await?;
    copy_traffic(stage, target.first_host, peer.first_host, host).await?;
    let fence = async || quorate(stage, &format!("host fence {host} --confirm-off")).await.map(Some);
    stage.wait_until(&format!("{host} is fenced"), TIMEOUT, fence).await?;
    quorate(stage, &format!("host maintenance {host} --no-wait")).await?;
    let counts_as_member = measure_traffic(stage, host, target, peer).await?;
    ensure!(
        counts_as_member.delivered > 0 && counts_as_member.decrypted > 0,
        "{host} is excluded before its removal: {counts_as_member:?}"
    );

    stage.log_step(&format!("remove {host}"));
    let key = stage.sh(host, &format!("{IN_UNDERLAY} wg show qwg public-key")).await?;
    quorate(stage, &format!("host delete {host}")).await?;
    for remaining_host in [target.first_host, peer.first_host] {
        let is_key_deleted = async || {
            let peers = stage.sh(remaining_host, &format!("{IN_UNDERLAY} wg show qwg peers")).await?;
            Ok((!peers.contains(key.trim())).then_some(()))
        };
        stage
            .wait_until(&format!("{remaining_host} has deleted the WireGuard key of {host}"), TIMEOUT, is_key_deleted)
            .await?;
    }
    let counts_after_removal = measure_traffic(stage, host, target, peer).await?;
    ensure!(
        counts_after_removal.copies > 0,
        "{host} has received no packet that it could decrypt: {counts_after_removal:?}"
    );
    ensure!(
        counts_after_removal.delivered == 0,
        "the removed {host} still sends to the overlay: {counts_after_removal:?}"
    );
    ensure!(counts_after_removal.decrypted == 0, "the removed {host} still decrypts packets: {counts_after_removal:?}");

    for (when, counts, expected) in
        [("control: as a member", counts_as_member, "> 0"), ("removed", counts_after_removal, "0")]
    {
        table.row(&format!("{host}, {when}: WireGuard packets sent"), counts.sent.to_string(), "> 0");
        table.row("  its guest's pings that arrive", counts.delivered.to_string(), expected);
        table.row("  copies of the other hosts' packets", counts.copies.to_string(), "> 0");
        table.row("  packets that it decrypts", counts.decrypted.to_string(), expected);
    }
    Ok(())
}

/// Delivers a copy of each WireGuard packet from `from` to `to` to the WireGuard socket of `host`, like a mirror port.
async fn copy_traffic(stage: &ScenarioContext, from: HostId, to: HostId, host: HostId) -> Result<()> {
    let (source, destination, host_address) = (from.address(), to.address(), host.address());
    let wireguard = format!("udp dport {WIREGUARD_PORT}");
    let receive_rules = format!(
        "table ip lab {{
            chain prerouting {{
                type filter hook prerouting priority raw;
                ip daddr {destination} {wireguard} ip daddr set {host_address} meta mark set 1
            }}
            chain input {{ type filter hook input priority 100; meta mark 1 {wireguard} counter; }}
            chain output {{ type filter hook output priority 0; ip daddr {source} {wireguard} counter; }}
        }}"
    );
    let send_rules = format!(
        "table ip lab {{
            chain output {{ type filter hook output priority 0; ip daddr {destination} {wireguard} dup to {host_address}; }}
        }}"
    );
    for (host, rules) in [(host, receive_rules), (from, send_rules)] {
        stage.sh(host, &format!("echo '{rules}' >/run/lab.nft && nft -f /run/lab.nft")).await?;
    }
    Ok(())
}

/// Returns what changes while the other guests exchange pings, and the target's host pings `host` inside the tunnel.
async fn measure_traffic(
    stage: &ScenarioContext,
    host: HostId,
    target: &NetworkGuest,
    peer: &NetworkGuest,
) -> Result<PacketCounts> {
    let tunnel_address =
        stage.sh(host, &format!("{IN_UNDERLAY} ip -o -4 address show qwg | sed 's/.*inet //; s,/.*,,'")).await?;
    let before = read_packet_counts(stage, host, target).await?;
    target.ping(stage, &peer.ip).await?;
    stage
        .sh(target.first_host, &format!("{IN_UNDERLAY} ping -c 3 -i 0.2 -W 1 {}; true", tunnel_address.trim()))
        .await?;
    let has_sent = async || {
        let after = read_packet_counts(stage, host, target).await?;
        Ok((after.sent >= before.sent + SENT_PACKETS).then_some(after))
    };
    let after = stage.wait_until(&format!("{host} has sent {SENT_PACKETS} packets"), TIMEOUT, has_sent).await?;
    Ok(PacketCounts {
        sent: after.sent - before.sent,
        delivered: after.delivered - before.delivered,
        copies: after.copies - before.copies,
        decrypted: after.decrypted - before.decrypted,
    })
}

async fn read_packet_counts(stage: &ScenarioContext, host: HostId, target: &NetworkGuest) -> Result<PacketCounts> {
    let script = format!(
        "nft list table ip lab | sed -n 's/.*packets //p' | cut -d' ' -f1
         {IN_UNDERLAY} awk '/qwg:/ {{ print $3 }}' /proc/net/dev"
    );
    // The tenth field is `InEchos`.
    let output =
        stage.sh(host, &script).await? + &target.sh(stage, "awk '/^Icmp: [0-9]/ { print $10 }' /proc/net/snmp").await?;
    let numbers: Vec<u64> = output.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [copies, sent, decrypted, delivered] =
        numbers.try_into().ok().with_context(|| format!("expected four packet counts, found {output:?}"))?;
    Ok(PacketCounts { sent, delivered, copies, decrypted })
}
