//! The nftables rules in the namespace of a floating IP address, as text. No I/O.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use statemachine::network::DenyList;

use crate::rules::{fill_denied_sets, fill_set_commands};

pub(super) const INSIDE: &str = "inside";
pub(super) const OUTSIDE: &str = "outside";

pub(super) struct Settings<'a> {
    pub(super) ip: Ipv4Addr,
    pub(super) guest: Ipv4Addr,
    /// Of the guest's overlay.
    pub(super) subnet: Ipv4Net,
    pub(super) denied: &'a DenyList,
    pub(super) allowed: &'a [Ipv4Net],
}

/// One transaction that replaces all rules.
///
/// The translation keeps the ports, so a new host arrives at the same result for a connection that it picks up midway.
/// Connection tracking picks up no FIN, RST or SYN-ACK, and the chains `untracked_*` translate those. They cannot do it
/// all, because only connection tracking translates the packet inside an ICMP error.
///
/// A picked-up connection has no known direction, so `to_denied` denies TCP by its SYN.
pub(super) fn render_table(settings: &Settings<'_>) -> String {
    let Settings { ip, guest, subnet, denied, allowed } = *settings;
    let reject = "reject with icmp type admin-prohibited";
    let sets = fill_denied_sets(denied) + &fill_set_commands("ip quorate allowed", allowed);
    format!(
        r#"add table ip quorate
flush table ip quorate
table ip quorate {{
    set denied {{ type ipv4_addr; flags interval; auto-merge; }}
    set denied_ports {{ type ipv4_addr . inet_service; }}
    set allowed {{ type ipv4_addr; flags interval; auto-merge; }}
    chain raw_in {{
        type filter hook prerouting priority raw; policy drop;
        iifname "{INSIDE}" ip saddr {guest} accept
        iifname "{OUTSIDE}" ip saddr != {subnet} ip daddr {ip} accept
    }}
    chain to_guest {{
        type nat hook prerouting priority dstnat; policy accept;
        ip daddr {ip} dnat to {guest}
    }}
    chain untracked_to_guest {{
        type filter hook prerouting priority filter; policy accept;
        ct state invalid meta l4proto != tcp drop
        ct state invalid ip daddr {ip} ip daddr set {guest}
    }}
    chain input {{
        type filter hook input priority filter; policy drop;
    }}
    chain to_denied {{
        tcp flags & (syn|ack) == syn {reject}
        meta l4proto tcp accept
        ct direction reply accept
        {reject}
    }}
    chain outbound {{
        ip daddr @allowed accept
        ip daddr @denied goto to_denied
        meta l4proto {{ tcp, udp }} ip daddr . th dport @denied_ports goto to_denied
        accept
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        tcp flags & syn == syn tcp option maxseg size set rt mtu
        oifname "{OUTSIDE}" goto outbound
    }}
    chain untracked_from_guest {{
        type filter hook postrouting priority filter; policy accept;
        ct state invalid ip saddr {guest} ip saddr set {ip}
    }}
    chain from_guest {{
        type nat hook postrouting priority srcnat; policy accept;
        ip saddr {guest} snat to {ip}
    }}
}}
{sets}"#
    )
}
