//! The chains and sets that enforce security groups (ADR 38). No I/O.
//!
//! Each NIC records which connections its guest has opened. Every packet is still checked against the current rules, as
//! a request or as a response, so a revoked rule or a new deny rule ends its connections. No rule has an anonymous set,
//! which a packet can miss while its chain is replaced.

use std::collections::BTreeMap;

use pnet_base::MacAddr;
use statemachine::network::{HostPlan, TrafficDirection, gateway_mac};
use statemachine::state::NicPolicy;

use super::connections::{ConnectionSet, DROP_SETS, SHORT_TIMEOUT_S};
use super::groups::add_groups;
use super::ruleset::Ruleset;
use super::{Scope, drop_log};
use crate::tap;

/// As for an established connection in the kernel's connection tracking.
const LONG_TIMEOUT: &str = "5d";
/// Where Linux and Windows take the source ports of their connections from.
const EPHEMERAL_PORTS: &str = "32768-65535";
const IS_SYN: &str = "tcp flags & (syn|ack) == syn";
const ICMP_ERRORS: [&str; 3] = ["icmp type destination-unreachable", "icmp type 11-12", "icmpv6 type 1-4"];
const ECHO_REPLIES: [&str; 2] = ["icmp type echo-reply", "icmpv6 type echo-reply"];
/// Fragments after the first, which have no ports.
const LATER_FRAGMENTS: [&str; 2] = ["ip frag-off & 0x1fff != 0", "meta protocol ip6 frag frag-off != 0"];

/// The direction of a packet, as seen from the guest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TapDirection {
    FromGuest,
    ToGuest,
}

impl TapDirection {
    pub(super) fn name(self) -> &'static str {
        if self == TapDirection::FromGuest { "from" } else { "to" }
    }

    /// The letters of the guest's and the peer's header fields, as in `saddr` and `dport`.
    pub(super) fn guest_and_peer_prefixes(self) -> (char, char) {
        if self == TapDirection::FromGuest { ('s', 'd') } else { ('d', 's') }
    }

    /// The direction of the rules that allow this packet as a request.
    pub(super) fn direction(self) -> TrafficDirection {
        if self == TapDirection::FromGuest { TrafficDirection::Out } else { TrafficDirection::In }
    }
}

/// The whole table. `tracked` are the NICs that have sets of connections, including those that have just left.
pub(super) fn ruleset(
    plan: &HostPlan,
    scope: Scope,
    policies: &BTreeMap<MacAddr, &NicPolicy>,
    tracked: impl Iterator<Item = MacAddr>,
) -> Ruleset {
    let mut table = Ruleset::default();
    let ipv6_flags: &[bool] = if scope.has_ipv6 { &[false, true] } else { &[false] };
    tracked.for_each(|mac| table.sets.extend(ConnectionSet::declarations(mac, ipv6_flags)));
    let mut prefix_by_groups = BTreeMap::new();
    for (mac, policy) in policies {
        if policy.mirror {
            let entries = [TapDirection::FromGuest, TapDirection::ToGuest]
                .map(|side| format!("{}_{}", side.name(), tap::name(*mac)));
            table.chains.extend(entries.map(|name| (name, vec!["drop".to_owned()])));
        } else if !policy.security_groups.is_empty() {
            let groups = &policy.security_groups;
            let prefix = prefix_by_groups.entry(groups).or_insert_with(|| add_groups(&mut table, plan, scope, groups));
            let nic = NicChains { mac: *mac, group_chain_prefix: prefix, ipv6_flags };
            table.chains.extend(nic.outgoing().into_iter().chain(nic.incoming()));
        }
    }
    if !table.chains.is_empty() || !table.sets.is_empty() {
        add_shared_chains(&mut table, scope);
    }
    table
}

/// The hooks, the counters of dropped packets, and the traffic that needs no rule: address resolution, the RARP with
/// which the VMM announces a migration, DHCP, multicast membership, and the gateway of an overlay.
fn add_shared_chains(table: &mut Ruleset, scope: Scope) {
    for (side, interface, counters) in
        [(TapDirection::FromGuest, "iifname", DROP_SETS[0]), (TapDirection::ToGuest, "oifname", DROP_SETS[1])]
    {
        let (name, (guest_field, peer_field)) = (side.name(), side.guest_and_peer_prefixes());
        let mut always_allowed = ["meta protocol arp", "meta protocol 0x8035", "ip protocol igmp ip daddr 224.0.0.0/4"]
            .map(str::to_owned)
            .to_vec();
        let dhcp = format!("meta protocol ip udp {guest_field}port 68 udp {peer_field}port 67");
        // A guest needs a rule to send router advertisements (134) and redirects (137).
        let ipv6: &[&str] = match side {
            TapDirection::FromGuest => &[
                "ip6 daddr ff02::1:2 udp sport 546 udp dport 547",
                "ip6 daddr ff00::/8 icmpv6 type 131-133",
                "ip6 daddr ff02::16 icmpv6 type 143",
                "ip6 hoplimit 255 icmpv6 type 135-136",
            ],
            TapDirection::ToGuest => &[
                "ip6 saddr fe80::/10 udp sport 547 udp dport 546",
                "ip6 daddr ff00::/8 icmpv6 type 130-132",
                "ip6 hoplimit 255 icmpv6 type 133-137",
            ],
        };
        match scope.gateway {
            Some(gateway) => always_allowed.extend([
                format!(
                    "ether {peer_field}addr & ff:ff:ff:ff:00:00 == {} ip {peer_field}addr {gateway}",
                    gateway_mac(0)
                ),
                format!("{dhcp} ip daddr 255.255.255.255"),
            ]),
            None => always_allowed.push(dhcp),
        }
        always_allowed
            .extend(ipv6.iter().filter(|_| scope.has_ipv6).map(|packets| format!("meta protocol ip6 {packets}")));
        let mut rules: Vec<String> = always_allowed.into_iter().map(|packets| packets + " accept").collect();
        rules.push(format!("meta protocol != ip meta protocol != ip6 goto drop_{name}"));
        let log = drop_log::add_chain(table, side, interface, scope.has_ipv6);
        let drop_rules =
            [format!("update @{counters} {{ {interface} counter }}"), format!("jump {log}"), "drop".to_owned()];
        table.chains.extend([
            (format!("{name}_hook"), vec![format!("{interface} vmap @{name}_taps")]),
            (format!("always_{name}"), rules),
            (format!("drop_{name}"), drop_rules.to_vec()),
        ]);
        table
            .sets
            .insert(counters.to_owned(), "type ifname; flags dynamic,timeout; timeout 30d; size 65536;".to_owned());
    }
}

struct NicChains<'a> {
    mac: MacAddr,
    /// The prefix of the chains of its groups.
    group_chain_prefix: &'a str,
    /// Whether each IP version of the network is IPv6.
    ipv6_flags: &'a [bool],
}

impl NicChains<'_> {
    /// One rule for each IP version. In `template`, `KEY` stands for the packet's connection, and `@opened`, `@closing`
    /// and `@accepted` for the NIC's sets.
    fn per_family(&self, side: TapDirection, template: &str) -> Vec<String> {
        let rule = |is_ipv6: &bool| {
            let ((guest_field, peer_field), ip) = (side.guest_and_peer_prefixes(), if *is_ipv6 { "ip6" } else { "ip" });
            let key = format!(
                "meta l4proto . {ip} {guest_field}addr . th {guest_field}port . {ip} {peer_field}addr . th {peer_field}port"
            );
            let with_set = |text: String, set: ConnectionSet| {
                text.replace(&format!("@{}", set.label()), &format!("@{}", set.name(self.mac, *is_ipv6)))
            };
            let text = format!("meta protocol {ip} {}", template.replace("KEY", &key));
            [ConnectionSet::Opened, ConnectionSet::Closing, ConnectionSet::Accepted].into_iter().fold(text, with_set)
        };
        self.ipv6_flags.iter().map(rule).collect()
    }

    /// The chains for packets from the guest.
    ///
    /// A TCP segment that is neither known nor a response starts to be tracked, so that connections survive the first
    /// group and a lost copy. That applies only to client ports that have served no request, because a server's
    /// segment would otherwise reopen a connection that no rule allows. TCP fragments could hide the SYN flag.
    fn outgoing(&self) -> Vec<(String, Vec<String>)> {
        let (tap, groups, short_timeout) =
            (tap::name(self.mac), self.group_chain_prefix, format!("timeout {SHORT_TIMEOUT_S}s"));
        let served_match = format!("meta l4proto . th sport @{}", ConnectionSet::Served.name(self.mac, false));
        let (for_each_family, single_rule) =
            (|template: &str| self.per_family(TapDirection::FromGuest, template), |rule: &str| vec![rule.to_owned()]);
        let (request, response) = (format!("jump {groups}_from_request"), format!("jump {groups}_from_response"));
        let portless_matches = LATER_FRAGMENTS.iter().chain(&ICMP_ERRORS);
        let entry = [
            single_rule("jump always_from"),
            portless_matches.map(|packets| format!("{packets} goto {groups}_from_peer")).collect(),
            single_rule(&format!("meta l4proto tcp goto {tap}_tcp")),
            for_each_family(&format!("KEY @accepted goto {tap}_udp_response")),
            // The port alone does not show that the packet is a response.
            single_rule(&format!("{served_match} jump {groups}_from_denied")),
            single_rule(&format!("{served_match} {response}")),
            ECHO_REPLIES.map(|packets| format!("{packets} {response}")).into(),
            single_rule(&request),
            for_each_family(&format!("meta l4proto udp update @opened {{ KEY {short_timeout} }}")),
            single_rule("accept"),
        ];
        let tcp = [
            single_rule("ip frag-off & 0x2000 != 0 goto drop_from"),
            single_rule("meta protocol ip6 frag more-fragments 1 goto drop_from"),
            single_rule(&format!("{IS_SYN} goto {tap}_connect")),
            for_each_family(&format!("KEY @opened goto {tap}_continue")),
            single_rule(&response),
            single_rule(&format!("{served_match} goto drop_from")),
            single_rule(&format!("tcp sport {EPHEMERAL_PORTS} goto {tap}_continue")),
            single_rule("goto drop_from"),
        ];
        let connect = [
            single_rule(&request),
            for_each_family("delete @closing { KEY }"),
            for_each_family(&format!("update @opened {{ KEY {short_timeout} }}")),
            single_rule("accept"),
        ];
        let established = [
            single_rule(&request),
            for_each_family(&format!("tcp flags & (fin|rst) != 0 update @closing {{ KEY {short_timeout} }}")),
            for_each_family(&format!(
                "KEY @closing update @closing {{ KEY {short_timeout} }} update @opened {{ KEY {short_timeout} }} accept"
            )),
            for_each_family(&format!("update @opened {{ KEY timeout {LONG_TIMEOUT} }}")),
            single_rule("accept"),
        ];
        vec![
            (format!("from_{tap}"), entry.concat()),
            (format!("{tap}_tcp"), tcp.concat()),
            (format!("{tap}_connect"), connect.concat()),
            (format!("{tap}_continue"), established.concat()),
            (format!("{tap}_udp_response"), vec![response.clone(), "goto drop_from".to_owned()]),
        ]
    }

    /// The chains for packets to the guest. An inbound TCP connection needs no entry, so a SYN flood fills no set. If a
    /// UDP flood fills the set of accepted flows, the guest's port is recorded in their place.
    fn incoming(&self) -> Vec<(String, Vec<String>)> {
        let (tap, groups, short_timeout) =
            (tap::name(self.mac), self.group_chain_prefix, format!("timeout {SHORT_TIMEOUT_S}s"));
        let update_served =
            format!("update @{} {{ meta l4proto . th dport", ConnectionSet::Served.name(self.mac, false));
        let (for_each_family, single_rule) =
            (|template: &str| self.per_family(TapDirection::ToGuest, template), |rule: &str| vec![rule.to_owned()]);
        let entry = [
            single_rule("jump always_to"),
            LATER_FRAGMENTS.map(|packets| format!("{packets} goto {groups}_to_peer")).into(),
            ICMP_ERRORS.map(|packets| format!("{packets} accept")).into(),
            single_rule(&format!("{IS_SYN} goto {tap}_request")),
            for_each_family(&format!("KEY @opened goto {tap}_response")),
            ECHO_REPLIES.map(|packets| format!("{packets} goto {tap}_response")).into(),
            single_rule(&format!("goto {tap}_request")),
        ];
        let response = [
            single_rule(&format!("jump {groups}_to_response")),
            for_each_family(&format!("meta l4proto udp update @opened {{ KEY {short_timeout} }}")),
            for_each_family(&format!("tcp flags & rst != 0 update @opened {{ KEY {short_timeout} }}")),
            single_rule("accept"),
        ];
        let request = [
            single_rule(&format!("jump {groups}_to_request")),
            for_each_family(&format!("meta l4proto udp update @accepted {{ KEY {short_timeout} }} accept")),
            single_rule(&format!("meta l4proto udp {update_served} {short_timeout} }}")),
            single_rule(&format!("tcp dport {EPHEMERAL_PORTS} {update_served} timeout {LONG_TIMEOUT} }}")),
            single_rule("accept"),
        ];
        vec![
            (format!("to_{tap}"), entry.concat()),
            (format!("{tap}_response"), response.concat()),
            (format!("{tap}_request"), request.concat()),
        ]
    }
}
