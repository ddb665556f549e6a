//! The nftables rules in the namespace of a network, as text. No I/O.
//!
//! The `bridge` table has the anti-spoofing filter, and steers a migrated guest's connections to the host whose gateway
//! has their NAT state. The `ip` table protects the gateway and the infrastructure, and masquerades.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::{Ipv4Net, Ipv6Net};
use pnet_base::MacAddr;
use statemachine::network::{DenyList, Entry, HostPort, IpProtocol, floating_mac, gateway_mac};

use crate::floating::PORT_PREFIX;
use crate::health::guest::{DENY_EXEMPT_ADDRESSES, PORT as SYNTHETIC_PORT, SYNTHETIC_MAC_MATCH};
use crate::routing::LINK_PREFIX;
use crate::{ipv6_gateway, tap};

const IPV4_TCP_HEADER_BYTES: u16 = 40;
const IPV6_TCP_HEADER_BYTES: u16 = 60;

pub(crate) const BRIDGE: &str = "br0";
pub(crate) const VXLAN: &str = "qvxlan";
pub(crate) const UPLINK: &str = "quplink";
/// A next hop whose neighbor entry has [`FORMER_GATEWAYS_MAC`].
pub(crate) const FORMER_GATEWAYS_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 1);
/// The multicast address at which the VXLAN device sends a copy to each former gateway of the local guests.
pub(crate) const FORMER_GATEWAYS_MAC: MacAddr = MacAddr(0x0f, 0x71, 0, 0, 0, 0);
/// Like [`FORMER_GATEWAYS_HOP`] and [`FORMER_GATEWAYS_MAC`], for the gateways of all hosts on a network with port
/// forwards.
pub(crate) const ALL_GATEWAYS_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 2);
pub(crate) const ALL_GATEWAYS_MAC: MacAddr = MacAddr(0x0f, 0x71, 0, 0, 0, 1);
/// For each NIC's outbound connections, and for each forwarded port on a host. They take entries in the host's
/// connection tracking table, which the cluster's own traffic needs.
pub(crate) const CONNECTION_LIMIT: u32 = 8192;
/// Packets per second that one NIC may send to many receivers at once, and as ARP or DHCP.
const FLOOD_PACKETS_PER_SECOND: u32 = 1000;
/// The sets whose elements come from the plan.
const PLAN_SETS: [&str; 5] = ["senders", "ipv6_senders", "taps", "dhcp_clients", "departed"];
/// A set of the shared addresses with recent traffic, which rejects further ones. Each takes an entry in the kernel's
/// neighbor table, whose limit is shared with the host.
const SHARED_IN_USE: &str = "type ipv4_addr; flags dynamic,timeout; timeout 30s; size 256;";
const IS_ARP: &str = "arp htype 1 arp ptype ip arp hlen 6 arp plen 4";
pub(crate) const IS_MULTICAST: &str = "ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The host's index, for the MAC address of its gateway.
    pub(crate) host_index: u16,
    pub(crate) subnet: Ipv4Net,
    pub(crate) mtu: u16,
    pub(crate) denied: DenyList,
    pub(crate) allowed: Vec<Ipv4Net>,
    /// The UDP ports of plain VXLAN, which accepts every packet from a host's address.
    pub(crate) tunnel_ports: BTreeSet<u16>,
    pub(crate) port_forwards: BTreeMap<HostPort, SocketAddrV4>,
    pub(crate) ipv6_subnet: Option<Ipv6Net>,
    /// The outbound address on this host, if it is not the host's own.
    pub(crate) snat_source: Option<Ipv4Addr>,
    pub(crate) has_outbound_ipv6: bool,
    /// The further addresses of local and incoming NICs.
    pub(crate) allowed_address_pairs: Vec<(MacAddr, Ipv4Net)>,
    /// The further addresses within the subnet of all running guests.
    pub(crate) shared_ranges: Vec<Ipv4Net>,
    /// The subnets of the other networks of this one's router.
    pub(crate) routed_subnets: Vec<Ipv4Net>,
}

/// One transaction that replaces all rules and empties the sets for [`elements`]. With `keep_flows`, it keeps what the
/// kernel has learned, and fails if another version has declared the sets differently.
pub(crate) fn render_tables(settings: &Settings, keep_flows: bool) -> String {
    let mut text = String::new();
    for family in ["bridge", "ip"] {
        let verb = if keep_flows { "flush" } else { "delete" };
        let _ = writeln!(text, "add table {family} quorate\n{verb} table {family} quorate");
    }
    text += &bridge_table(settings);
    text += &ip_table(settings);
    let ipv6_denied = settings.has_outbound_ipv6.then_some(&settings.denied);
    text.extend(settings.ipv6_subnet.map(|it| ipv6_gateway::render_table(it, ipv6_denied, keep_flows)));
    for set in PLAN_SETS {
        let _ = writeln!(text, "flush set bridge quorate {set}");
    }
    text += "flush map bridge quorate floating\nflush map ip quorate forwards\nflush set ip quorate running\n";
    for (HostPort { protocol, port }, target) in &settings.port_forwards {
        let (ip, target_port) = (target.ip(), target.port());
        let _ = writeln!(text, "add element ip quorate forwards {{ {protocol} . {port} : {ip} . {target_port} }}");
    }
    for (protocol, set) in
        [(IpProtocol::Udp, "bridge quorate udp_targets"), (IpProtocol::Tcp, "ip quorate tcp_targets")]
    {
        let targets = settings.port_forwards.iter().filter(|(port, _)| port.protocol == protocol);
        text += &fill_set_commands(
            set,
            targets.map(|(_, it)| format!("{} . {}", it.ip(), it.port())).collect::<BTreeSet<_>>(),
        );
    }
    for (set, is_in_subnet) in [("bridge quorate further", true), ("bridge quorate foreign", false)] {
        let ranges =
            settings.allowed_address_pairs.iter().filter(|(_, range)| settings.subnet.contains(range) == is_in_subnet);
        text += &fill_set_commands(set, address_pair_elements(ranges.copied()));
    }
    for family in ["bridge", "ip"] {
        text += &fill_set_commands(&format!("{family} quorate shared"), Ipv4Net::aggregate(&settings.shared_ranges));
        text += &fill_set_commands(&format!("{family} quorate routed"), Ipv4Net::aggregate(&settings.routed_subnets));
    }
    text += &fill_denied_sets(&settings.denied);
    text += &fill_set_commands("ip quorate allowed", &settings.allowed);
    text + &fill_set_commands("ip quorate tunnel_ports", &settings.tunnel_ports)
}

/// The commands that add or delete the set elements of plan entries. `verb` is `add` or `delete`.
///
/// A routed network lists its running guests, because each packet for an unused address would take a neighbor entry.
pub(crate) fn element_commands<'a>(verb: &str, is_routed: bool, entries: impl Iterator<Item = &'a Entry>) -> String {
    let mut text = String::new();
    for entry in entries {
        let mut command = |set, element| text += &format!("{verb} element bridge quorate {set} {{ {element} }}\n");
        match entry {
            Entry::SpoofFilter { mac, ip } => {
                let tap = tap::name(*mac);
                command("senders", format!("\"{tap}\" . {mac} . {ip}"));
                command("ipv6_senders", format!("\"{tap}\" . {:#x}", ip.to_bits()));
                command("taps", format!("\"{tap}\" . {mac}"));
                command("dhcp_clients", format!("\"{tap}\" . 0x{}", &tap[1..]));
            }
            Entry::DepartedGuest { mac } => command("departed", mac.to_string()),
            Entry::Floating { ip, mac, .. } => command("floating", format!("{mac} : {}", floating_mac(*ip))),
            Entry::Neighbor { ip, .. } if is_routed => {
                text += &format!("{verb} element ip quorate running {{ {ip} }}\n")
            }
            _ => {}
        }
    }
    text
}

/// The elements of an interval set of `ether_addr . ipv4_addr`, which must not overlap. A NIC that is being unplugged can
/// share its MAC address with a new one.
pub(crate) fn address_pair_elements(ranges: impl Iterator<Item = (MacAddr, Ipv4Net)>) -> Vec<String> {
    let mut by_mac: BTreeMap<MacAddr, Vec<Ipv4Net>> = BTreeMap::new();
    ranges.for_each(|(mac, range)| by_mac.entry(mac).or_default().push(range));
    let elements = |(mac, ranges): (MacAddr, Vec<Ipv4Net>)| {
        Ipv4Net::aggregate(&ranges).into_iter().map(move |range| format!("{mac} . {range}"))
    };
    by_mac.into_iter().flat_map(elements).collect()
}

/// Replaces the elements of a set.
pub(crate) fn fill_set_commands(set: &str, elements: impl IntoIterator<Item = impl Display>) -> String {
    match comma_separated(elements) {
        elements if elements.is_empty() => format!("flush set {set}\n"),
        elements => format!("flush set {set}\nadd element {set} {{ {elements} }}\n"),
    }
}

/// Replaces the elements of the sets `denied` and `denied_ports` of the `ip` table.
pub(crate) fn fill_denied_sets(denied: &DenyList) -> String {
    let ports = denied.ports.iter().filter(|it| it.is_ipv4()).map(|it| format!("{} . {}", it.ip(), it.port()));
    fill_set_commands("ip quorate denied", &denied.ipv4) + &fill_set_commands("ip quorate denied_ports", ports)
}

pub(crate) fn comma_separated(elements: impl IntoIterator<Item = impl Display>) -> String {
    elements.into_iter().map(|element| element.to_string()).collect::<Vec<_>>().join(", ")
}

pub(crate) fn flood_limit() -> String {
    format!("limit rate over {FLOOD_PACKETS_PER_SECOND}/second burst {FLOOD_PACKETS_PER_SECOND} packets")
}

/// The policy of `prerouting` is `drop`, so a tap without set elements can send nothing (N2). `ether type` sees a VLAN
/// tag, which `meta protocol` would skip. `@th,288,48` is the client hardware address of a DHCP message. The flow maps
/// time out like UDP in connection tracking; an idle TCP connection finds its gateway again through the `ip` table.
///
/// A guest can ignore the network's MTU, and the bridge drops its larger packets silently. `forward` therefore clamps
/// the MSS, which the kernel never raises. `from_guest` diverts other oversized packets with DF set to the gateway,
/// which responds with "fragmentation needed" and forwards nothing between guests. TCP is exempt, because with TSO its
/// packets are larger than its segments; the VMM offers no such offload for UDP.
///
/// No host knows which guest uses a shared address, so its ARP frames cross the overlay. The bridge would answer them
/// from the gateway's cache, and would not flood the gratuitous ones. `resolve` hides them from that code with the
/// opcodes of RARP, which `forward` and `input` restore. A reply to the gateway becomes a broadcast, because the request
/// may have come from any host. Further addresses outside the subnet are `foreign`, and only reach other guests.
fn bridge_table(settings: &Settings) -> String {
    let (shared_gateway_mac, local_gateway_mac, subnet) =
        (gateway_mac(0), gateway_mac(settings.host_index), settings.subnet);
    let (flood_limit, mtu) = (flood_limit(), settings.mtu);
    let gateway = Ipv4Addr::from_bits(subnet.network().to_bits() | 1);
    let [ipv4_mss, ipv6_mss] =
        [IPV4_TCP_HEADER_BYTES, IPV6_TCP_HEADER_BYTES].map(|header_bytes| mtu.saturating_sub(header_bytes));
    let is_gateway = format!("& ff:ff:ff:ff:00:00 == {shared_gateway_mac}");
    let has_ipv6_gateway = settings.has_outbound_ipv6;
    let ipv6 = settings.ipv6_subnet.map(|subnet| ipv6_chains(subnet, has_ipv6_gateway));
    let ipv6 = ipv6.unwrap_or_else(|| "chain from_ipv6 { drop; }".to_owned());
    let to_ipv6_gateway = if has_ipv6_gateway { format!("iifname != \"{VXLAN}\" accept") } else { String::new() };
    let (gateway_change, is_copy) = (gateway_change_rules(), format!("& ff:ff:ff:ff:ff:fe == {FORMER_GATEWAYS_MAC}"));
    let flow_map_type = "type ipv4_addr . inet_service . ipv4_addr . inet_service : ether_addr; flags dynamic,timeout; timeout 2m; size 262144";
    format!(
        r#"table bridge quorate {{
    set senders {{ type ifname . ether_addr . ipv4_addr; }}
    set ipv6_senders {{ typeof iifname . @nh,160,32; }}
    set taps {{ type ifname . ether_addr; }}
    set dhcp_clients {{ typeof iifname . @th,288,48; }}
    set departed {{ type ether_addr; }}
    set further {{ type ether_addr . ipv4_addr; flags interval; }}
    set foreign {{ type ether_addr . ipv4_addr; flags interval; }}
    set shared {{ type ipv4_addr; flags interval; }}
    set in_use {{ {SHARED_IN_USE} }}
    set routed {{ type ipv4_addr; flags interval; }}
    set flooding_nics {{ type ether_addr; flags dynamic,timeout; timeout 10s; size 65536; }}
    set configurers {{ type ether_addr; flags dynamic,timeout; timeout 10s; size 65536; }}
    set udp_targets {{ type ipv4_addr . inet_service; }}
    set udp_gateways {{ type ipv4_addr . inet_service . ipv4_addr . inet_service . ether_addr; flags dynamic,timeout; timeout 2s; size 262144; }}
    map floating {{ type ether_addr : ether_addr; }}
    map tcp_flows {{ {flow_map_type}; }}
    map udp_flows {{ {flow_map_type}; }}
    {ipv6}
    chain dhcp {{
        update @configurers {{ ether saddr {flood_limit} }} drop
        iifname . @th,288,48 @dhcp_clients accept
        drop
    }}
    chain to_gateway {{
        ether daddr != {shared_gateway_mac} drop
        ip daddr @routed accept
        ip daddr != {subnet} ip saddr != @shared ether daddr set ether saddr map @floating accept
        ether daddr set ip saddr . tcp sport . ip daddr . tcp dport map @tcp_flows
        ether daddr set ip saddr . udp sport . ip daddr . udp dport map @udp_flows
        ether daddr {local_gateway_mac} ether daddr set {shared_gateway_mac}
        accept
    }}
    chain from_guest {{
        udp dport 67 goto dhcp
        udp dport 68 drop
        ether daddr {is_gateway} goto to_gateway
        ether daddr {is_copy} drop
        {IS_MULTICAST} update @flooding_nics {{ ether saddr {flood_limit} }} drop
        ip length > {mtu} ip protocol != tcp ip frag-off & 0x4000 != 0 ip daddr {subnet} goto oversized
        accept
    }}
    chain from_foreign {{
        ip saddr {subnet} drop
        ip saddr 169.254.0.0/16 drop
        ip saddr @routed drop
        udp dport 67-68 drop
        ether daddr & ff:ff:00:00:00:00 == {{ 0e:71:00:00:00:00, 0e:72:00:00:00:00, 0f:71:00:00:00:00 }} drop
        {IS_MULTICAST} update @configurers {{ ether saddr {flood_limit} }} drop
        accept
    }}
    chain oversized {{
        {IS_MULTICAST} drop
        ether daddr set {shared_gateway_mac} meta pkttype set host accept
    }}
    chain from_gateway {{
        ip saddr @routed accept
        {gateway_change}
        update @tcp_flows {{ ip daddr . tcp dport . ip saddr . tcp sport : ether saddr }}
        update @udp_flows {{ ip daddr . udp dport . ip saddr . udp sport : ether saddr }}
        accept
    }}
    chain from_overlay {{
        ether daddr {{ {local_gateway_mac}, {FORMER_GATEWAYS_MAC}, {ALL_GATEWAYS_MAC} }} ether daddr set {shared_gateway_mac} meta pkttype set host meta mark set 1 accept
        ether saddr {is_gateway} goto from_gateway
        arp operation reply arp saddr ip @shared meta pkttype set host
        accept
    }}
    chain from_arp {{
        iifname . ether saddr != @taps drop
        update @configurers {{ ether saddr {flood_limit} }} drop
        {IS_ARP} iifname . arp saddr ether . arp saddr ip @senders goto resolve
        {IS_ARP} iifname . arp saddr ether @taps arp saddr ether . arp saddr ip @further update @in_use {{ arp saddr ip }} goto resolve
        {IS_ARP} iifname . arp saddr ether @taps arp saddr ether . arp saddr ip @foreign goto foreign_arp
        {IS_ARP} arp saddr ip 0.0.0.0 iifname . arp saddr ether @taps goto resolve
        drop
    }}
    chain foreign_arp {{
        arp saddr ip {subnet} drop
        arp saddr ip 169.254.0.0/16 drop
        arp operation request arp daddr ip {subnet} arp daddr ip != {gateway} goto resolve
        drop
    }}
    chain resolve {{
        ether daddr {is_copy} drop
        arp operation reply arp saddr ip @shared ether daddr {shared_gateway_mac} ether daddr set ff:ff:ff:ff:ff:ff
        arp operation reply arp saddr ip @shared arp operation set rreply accept
        arp operation reply arp daddr ip @shared arp operation set rreply accept
        arp operation request arp daddr ip @shared arp operation set rrequest accept
        arp operation request accept
        arp operation reply accept
        drop
    }}
    chain prerouting {{
        type filter hook prerouting priority filter; policy drop;
        iifname "{VXLAN}" goto from_overlay
        ether type ip iifname . ether saddr . ip saddr @senders goto from_guest
        ether type arp goto from_arp
        ether type ip ip saddr 0.0.0.0 udp dport 67 iifname . ether saddr @taps goto dhcp
        ether type ip6 iifname . ether saddr @taps goto from_ipv6
        ether type ip iifname . ether saddr @taps ether saddr . ip saddr @further update @in_use {{ ip saddr }} goto from_guest
        ether type ip iifname . ether saddr @taps ether saddr . ip saddr @foreign goto from_foreign
        iifname "{PORT_PREFIX}*" ether type ip ip saddr != @routed accept
        iifname "{SYNTHETIC_PORT}" ether type ip goto from_guest
    }}
    chain input {{
        type filter hook input priority filter; policy accept;
        arp operation rrequest arp operation set request
        arp operation rreply arp operation set reply
        meta protocol != ip6 accept
        ip6 nexthdr != 58 ip6 nexthdr != 17 ip6 saddr fe80::/10 drop
        icmpv6 type nd-router-solicit accept
        udp dport 547 accept
        {to_ipv6_gateway}
        drop
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        iifname "{VXLAN}" oifname "{VXLAN}" ether daddr != @departed drop
        arp operation rrequest oifname != "{SYNTHETIC_PORT}" arp operation set request accept
        arp operation rreply oifname != "{SYNTHETIC_PORT}" arp operation set reply accept
        ether type arp oifname "{VXLAN}" drop
        oifname "{SYNTHETIC_PORT}" ether saddr {SYNTHETIC_MAC_MATCH} accept
        oifname "{SYNTHETIC_PORT}" drop
        udp dport 67 drop
        meta protocol ip6 udp dport 547 drop
        meta protocol ip6 icmpv6 type nd-router-solicit drop
        meta protocol ip tcp flags & syn == syn ip frag-off & 0x1fff == 0 tcp option maxseg size set {ipv4_mss}
        meta protocol ip6 tcp flags & syn == syn exthdr frag missing tcp option maxseg size set {ipv6_mss}
    }}
    chain output {{
        type filter hook output priority filter; policy accept;
        oifname "{VXLAN}" arp daddr ip @shared ether saddr set {local_gateway_mac} accept
        oifname "{VXLAN}" ether daddr ff:ff:ff:ff:ff:ff drop
        oifname "{VXLAN}" ether type ip6 drop
        oifname "{VXLAN}" ether saddr set {local_gateway_mac} accept
        ether daddr {is_copy} drop
        ip saddr @routed accept
        {gateway_change}
        ip saddr != {subnet} update @udp_flows {{ ip daddr . udp dport . ip saddr . udp sport : {local_gateway_mac} }}
    }}
}}
"#
    )
}

/// The rules for a packet from a gateway to a guest. An update never changes the value of a flow map, so they delete the
/// entry if the client may have changed to another host's forwarded port: at a SYN, and for UDP every two seconds.
fn gateway_change_rules() -> String {
    let [tcp, udp] = ["tcp", "udp"].map(|name| format!("ip daddr . {name} dport . ip saddr . {name} sport"));
    let flow_and_gateway = format!("{udp} . ether saddr");
    format!(
        "tcp flags & (syn|ack) == syn delete @tcp_flows {{ {tcp} : ether saddr }}
        ip daddr . udp dport @udp_targets {flow_and_gateway} != @udp_gateways add @udp_gateways {{ {flow_and_gateway} }} delete @udp_flows {{ {udp} : ether saddr }}"
    )
}

/// A NIC's IPv6 address ends with its IPv4 address, which is at bit 160 both in the source address and in the target of
/// a neighbor message. Link-local addresses are the guests' choice, except that of the gateway. Their duplicate
/// address detection is dropped, because any guest could make it fail. A fragment could hide a neighbor message, which
/// has the hop limit 255. A multicast listener query would make all other guests send.
fn ipv6_chains(subnet: Ipv6Net, has_gateway: bool) -> String {
    let (network, flood_limit, shared_gateway_mac) = (subnet.network(), flood_limit(), gateway_mac(0));
    let prefix = network.to_bits() >> 32;
    let except_local_gateway = if has_gateway { format!("ether daddr != {shared_gateway_mac}") } else { String::new() };
    format!(
        r#"set ipv6_flooders {{ type ether_addr; flags dynamic,timeout; timeout 10s; size 65536; }}
    chain own_target {{
        @th,64,96 {prefix:#x} iifname . @th,160,32 @ipv6_senders return
        ip6 daddr != ff00::/8 @th,64,64 0xfe80000000000000 @th,128,64 != 1 return
        drop
    }}
    chain from_ipv6 {{
        ether daddr & ff:ff:ff:ff:00:00 == {shared_gateway_mac} {except_local_gateway} drop
        {IS_MULTICAST} ether daddr & ff:ff:00:00:00:00 != 33:33:00:00:00:00 drop
        {IS_MULTICAST} update @ipv6_flooders {{ ether saddr {flood_limit} }} drop
        ip6 hoplimit 255 exthdr frag exists drop
        icmpv6 type mld-listener-query drop
        icmpv6 type nd-router-advert drop
        icmpv6 type nd-redirect drop
        udp dport 546 drop
        icmpv6 type nd-neighbor-advert jump own_target
        ip6 saddr {network}/96 iifname . @nh,160,32 @ipv6_senders accept
        ip6 saddr fe80::/64 ip6 saddr != fe80::1 accept
        ip6 saddr :: icmpv6 type {{ 131, 133, 143 }} accept
        drop
    }}"#
    )
}

/// A TCP segment that belongs to no connection here may belong to one that began before a migration, so `prerouting`
/// copies it to the former gateways, or from a forwarded port to all. The one that knows it forwards it, and the response fills the flow map. The mark
/// identifies packets from other hosts, which are not copied again.
///
/// Frames to link-local MAC addresses bypass the bridge with its filter, and arrive on the tap; `raw_in` drops them
/// before reassembly. `admit` counts only the first packet, because older kernels would count each of a one-way flow.
/// Source ports below 1024 are remapped, because NFS servers trust them.
fn ip_table(settings: &Settings) -> String {
    let (subnet, flood_limit) = (settings.subnet, flood_limit());
    let reject = "reject with icmp type admin-prohibited";
    format!(
        r#"table ip quorate {{
    set denied {{ type ipv4_addr; flags interval; auto-merge; }}
    set denied_ports {{ type ipv4_addr . inet_service; }}
    set allowed {{ type ipv4_addr; flags interval; auto-merge; }}
    set routed {{ type ipv4_addr; flags interval; }}
    set shared {{ type ipv4_addr; flags interval; }}
    set in_use {{ {SHARED_IN_USE} }}
    set running {{ type ipv4_addr; }}
    set tcp_targets {{ type ipv4_addr . inet_service; }}
    set tunnel_ports {{ type inet_service; }}
    set nic_connections {{ type ether_addr; flags dynamic; size 65536; }}
    set flooding_nics {{ type ether_addr; flags dynamic,timeout; timeout 10s; size 65536; }}
    map forwards {{ type inet_proto . inet_service : ipv4_addr . inet_service; }}
    chain unknown_connection {{
        meta mark != 0 drop
        update @flooding_nics {{ ether saddr {flood_limit} }} drop
        ip saddr . tcp sport @tcp_targets dup to {ALL_GATEWAYS_HOP} device "{BRIDGE}" drop
        dup to {FORMER_GATEWAYS_HOP} device "{BRIDGE}"
        drop
    }}
    chain raw_in {{
        type filter hook prerouting priority -450; policy accept;
        iifname "{LINK_PREFIX}*" ip saddr @routed notrack accept
        iifname != {{ "{BRIDGE}", "{UPLINK}", "lo" }} drop
        iifname "{BRIDGE}" ip saddr != {subnet} ip saddr != 0.0.0.0 ip saddr != 169.254.0.0/16 drop
        iifname "{BRIDGE}" ip daddr @routed notrack
        ip daddr {subnet} udp dport {{ 53, 67 }} notrack
        ip daddr 255.255.255.255 notrack
    }}
    chain raw_out {{
        type filter hook output priority raw; policy accept;
        udp sport {{ 53, 67 }} notrack
    }}
    chain prerouting {{
        type filter hook prerouting priority mangle; policy accept;
        ct state invalid iifname "{BRIDGE}" ip protocol tcp goto unknown_connection
        ct state invalid drop
    }}
    chain forward_port {{
        type nat hook prerouting priority dstnat; policy accept;
        iifname "{UPLINK}" meta l4proto {{ tcp, udp }} dnat ip to meta l4proto . th dport map @forwards
    }}
    chain admit {{
        ct state new ct status ! confirmed add @nic_connections {{ ether saddr ct count over {CONNECTION_LIMIT} }} {reject}
        accept
    }}
    chain input {{
        type filter hook input priority filter; policy drop;
        ct state established,related accept
        iifname "{LINK_PREFIX}*" icmp type echo-request accept
        iifname != "{BRIDGE}" drop
        udp dport 67 accept
        ip daddr != {subnet} drop
        meta l4proto {{ tcp, udp }} th dport 53 goto admit
        icmp type echo-request goto admit
        {reject}
    }}
    chain outbound {{
        ip daddr @routed drop
        ip daddr @denied udp dport @tunnel_ports {reject}
        ct status dnat accept
        ip saddr {DENY_EXEMPT_ADDRESSES} accept
        ip daddr @allowed goto admit
        ip daddr @denied {reject}
        meta l4proto {{ tcp, udp }} ip daddr . th dport @denied_ports {reject}
        goto admit
    }}
    chain forward {{
        type filter hook forward priority filter; policy drop;
        tcp flags & syn == syn tcp option maxseg size set rt mtu
        iifname "{UPLINK}" ct state established,related accept
        iifname "{UPLINK}" ct status dnat ip saddr != {subnet} ip saddr != @routed accept
        iifname "{LINK_PREFIX}*" oifname "{BRIDGE}" ip daddr @running accept
        iifname "{LINK_PREFIX}*" oifname "{BRIDGE}" ip daddr @shared update @in_use {{ ip daddr }} accept
        iifname "{BRIDGE}" oifname "{LINK_PREFIX}*" ip daddr @routed accept
        iifname "{BRIDGE}" oifname "{UPLINK}" goto outbound
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        oifname "{UPLINK}" meta l4proto {{ tcp, udp }} masquerade to :1024-65535
        oifname "{UPLINK}" masquerade
    }}
}}
"#
    )
}
