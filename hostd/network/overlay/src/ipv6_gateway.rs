//! Outbound IPv6 (ADR 80): the IPv6 stack and the NAT in the namespace of a network, and what the host must provide.
//!
//! Before Linux 6.17, IPv6 forwarding is one setting for all interfaces, which also ends a host's own autoconfiguration.
//! hostd therefore never enables it on the host.

use std::fs;
use std::net::Ipv6Addr;

use ipnet::Ipv6Net;
use statemachine::network::{DenyList, Network, NetworkPath, PathResult, PathStatus};
use statemachine::reasons;

use crate::error::Result;
use crate::host::UPLINK_PREFIX;
use crate::links::Links;
use crate::namespace::{Namespace, is_sysctl_enabled, set_sysctl};
use crate::rules::{BRIDGE, CONNECTION_LIMIT, UPLINK, fill_set_commands};

/// The router address in the advertisements of `quorate-netd`, and the host's address on the uplink.
const ROUTER_ADDRESS: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1), 64);
const UPLINK_ADDRESS: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2), 64);
const GLOBAL_UNICAST: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3);
/// The highest bit of the subnet ID, which no network has.
const TRANSIT_BIT: u128 = 1 << 79;
/// Neighbor entries count against a limit that the host shares.
const NEIGHBOR_MESSAGES_PER_SECOND: u32 = 10;

/// Replaces the table `ip6 quorate`. Guests reach only global addresses, except for Teredo and 6to4, which embed IPv4.
/// The kernel responds to some packets before the forward hook, so `raw_in` drops those whose source the guest can choose.
pub(crate) fn render_table(subnet: Ipv6Net, denied: Option<&DenyList>, keep_counts: bool) -> String {
    let verb = if keep_counts && denied.is_some() { "flush" } else { "delete" };
    let reset_commands = format!("add table ip6 quorate\n{verb} table ip6 quorate\n");
    let Some(denied) = denied else { return reset_commands };
    let reject = "reject with icmpv6 type admin-prohibited";
    let ports = denied.ports.iter().filter(|it| it.is_ipv6()).map(|it| format!("{} . {}", it.ip(), it.port()));
    let elements = fill_set_commands("ip6 quorate denied", Ipv6Net::aggregate(&denied.ipv6.iter().copied().collect()))
        + &fill_set_commands("ip6 quorate denied_ports", ports);
    format!(
        r#"{reset_commands}table ip6 quorate {{
    set denied {{ type ipv6_addr; flags interval; }}
    set denied_ports {{ type ipv6_addr . inet_service; }}
    set connections {{ type ipv6_addr; flags dynamic; size 65536; }}
    set neighbors {{ type ether_addr; flags dynamic,timeout; timeout 10s; size 65536; }}
    chain raw_in {{
        type filter hook prerouting priority -450; policy accept;
        iifname != "{BRIDGE}" accept
        icmpv6 type 135-136 ip6 daddr fe80::1 notrack accept
        icmpv6 type 135 ip6 daddr ff02::1:ff00:1 notrack accept
        ip6 saddr != {subnet} drop
        ip6 daddr {subnet} drop
        ip6 daddr fe00::/7 drop
    }}
    chain input {{
        type filter hook input priority filter; policy drop;
        iifname "{BRIDGE}" icmpv6 type 135 update @neighbors {{ ether saddr limit rate over {NEIGHBOR_MESSAGES_PER_SECOND}/second }} drop
        icmpv6 type 135-136 accept
    }}
    chain outbound {{
        ip6 daddr != {GLOBAL_UNICAST} {reject}
        ip6 daddr {{ 2001::/32, 2002::/16 }} {reject}
        ip6 daddr @denied {reject}
        meta l4proto {{ tcp, udp }} ip6 daddr . th dport @denied_ports {reject}
        ct state invalid drop
        ct state new ct status ! confirmed add @connections {{ ip6 saddr ct count over {CONNECTION_LIMIT} }} {reject}
        accept
    }}
    chain forward {{
        type filter hook forward priority filter; policy drop;
        tcp flags & syn == syn tcp option maxseg size set rt mtu
        iifname "{UPLINK}" ct state established,related accept
        iifname "{BRIDGE}" oifname "{UPLINK}" ct state invalid meta l4proto tcp reject with tcp reset
        iifname "{BRIDGE}" oifname "{UPLINK}" goto outbound
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        oifname "{UPLINK}" meta l4proto {{ tcp, udp }} masquerade to :1024-65535
        oifname "{UPLINK}" masquerade
    }}
}}
{elements}"#
    )
}

/// Gives the bridge and the uplink their addresses if `is_on`, and otherwise disables IPv6 on them. The rules must be
/// loaded.
pub(crate) fn set_up(
    (namespace, links): (&Namespace, &mut Links),
    host: &mut Links,
    network: &Network,
    is_on: bool,
) -> Result {
    let subnet = network.ipv6_subnet.filter(|_| is_on);
    let set_ipv6_enabled = |name: &str| set_sysctl(&format!("ipv6/conf/{name}/disable_ipv6"), subnet.is_none());
    namespace.run(|| {
        for name in [BRIDGE, UPLINK] {
            // Every host's bridge has the same MAC address, so it must derive no address from that.
            set_sysctl(&format!("ipv6/conf/{name}/addr_gen_mode"), true).and_then(|()| set_ipv6_enabled(name))?;
        }
        set_sysctl("ipv6/conf/all/forwarding", subnet.is_some())
    })?;
    let Some(subnet) = subnet else { return Ok(()) };
    let name = format!("{UPLINK_PREFIX}{}", network.vni);
    set_ipv6_enabled(&name)?;
    let transit =
        |host_bits| Ipv6Net::new_assert(Ipv6Addr::from_bits(subnet.network().to_bits() | TRANSIT_BIT | host_bits), 64);
    let (host_device, uplink_device, bridge) = (host.index(&name)?, links.index(UPLINK)?, links.index(BRIDGE)?);
    [ROUTER_ADDRESS, transit(1)].into_iter().try_for_each(|address| host.add_ipv6_address(host_device, address))?;
    [UPLINK_ADDRESS, transit(2)].into_iter().try_for_each(|address| links.add_ipv6_address(uplink_device, address))?;
    links.add_ipv6_address(bridge, ROUTER_ADDRESS)?;
    links.set_ipv6_route(bridge, subnet, None)?;
    links.set_ipv6_route(uplink_device, Ipv6Net::default(), Some(ROUTER_ADDRESS.addr()))
}

/// The routes of the calling thread's namespace that lead anywhere, each with whether it has a next hop.
fn host_routes() -> Vec<(Ipv6Net, bool)> {
    let parse = |line: &str| {
        let [network, length, _, _, hop, _, _, _, flags, _] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let [network, length, hop, flags] = [network, length, hop, flags].map(|it| u128::from_str_radix(it, 16).ok());
        let subnet = Ipv6Net::new(Ipv6Addr::from_bits(network?), u8::try_from(length?).ok()?).ok()?;
        (flags? & u128::from(libc::RTF_REJECT) == 0).then_some((subnet, hop? != 0))
    };
    fs::read_to_string("/proc/thread-self/net/ipv6_route").unwrap_or_default().lines().filter_map(parse).collect()
}

/// The global subnets that this host is attached to, which include its own addresses.
pub(crate) fn host_subnets() -> impl Iterator<Item = Ipv6Net> {
    let on_link_routes = host_routes().into_iter().filter(|(subnet, has_hop)| {
        !has_hop && subnet.prefix_len() > GLOBAL_UNICAST.prefix_len() && GLOBAL_UNICAST.contains(subnet)
    });
    on_link_routes.map(|(subnet, _)| Ipv6Net::new_assert(subnet.addr(), subnet.prefix_len().min(64)).trunc())
}

/// No probe takes this path, so the result is at best untested.
pub(crate) fn path_result() -> PathResult {
    let has_route = host_routes().iter().any(|(subnet, _)| subnet.prefix_len() <= GLOBAL_UNICAST.prefix_len());
    let (status, detail) = match (is_sysctl_enabled("ipv6/conf/all/forwarding"), has_route) {
        (false, _) => (PathStatus::Failed, reasons::IPV6_FORWARDING_OFF),
        (true, false) => (PathStatus::Failed, reasons::IPV6_WITHOUT_ROUTE),
        (true, true) => (PathStatus::Untested, reasons::PROBES_ONLY_IPV4),
    };
    let target = PathResult::IPV6_TARGET.to_owned();
    PathResult { path: NetworkPath::Outbound, target, status, detail: detail.to_owned() }
}
