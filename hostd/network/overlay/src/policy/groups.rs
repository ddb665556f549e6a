//! The chains that match packets against the rules of security groups. No I/O.

use std::collections::BTreeSet;

use ipnet::IpNet;
use statemachine::State;
use statemachine::network::{FilterRule, HostPlan, IpProtocol, Rule, TrafficDirection};

use super::Scope;
use super::chains::TapDirection;
use super::ruleset::{MEMBERS_PREFIX, Ruleset};
use crate::rules::comma_separated;

const PROTOCOL_ICMP: u8 = 1;
const PROTOCOL_TCP: u8 = 6;
const PROTOCOL_UDP: u8 = 17;
const PROTOCOL_ICMPV6: u8 = 58;
const HASH_HEX_DIGITS: usize = 24;

const IS_FLOODED: &str = "ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00";
/// In a flooded frame, these reach a member of a group without its MAC address.
const FLOODED_UNICAST: [&str; 2] = ["meta protocol ip ip daddr < 224.0.0.0", "meta protocol ip6 ip6 daddr != ff00::/8"];

/// Adds the chains that the NICs with these groups share, and returns the prefix of their names. For each side:
///
/// - `request` and `response` return if the rules allow the packet as that, and otherwise drop it. The guest's
///   `response` instead accepts or returns, because its packet may still be a request.
/// - `denied` drops a packet of the guest if a deny rule matches it as a request.
/// - `peer` accepts the packet if the rules of either direction allow its peer something, and otherwise drops it.
pub(super) fn add_groups(table: &mut Ruleset, plan: &HostPlan, scope: Scope, groups: &BTreeSet<String>) -> String {
    let (prefix, state) = (format!("g{}", hash(&comma_separated(groups))), plan.state());
    // The order of `FilterRule` puts the deny rules of all groups before any allow rule.
    let rules: BTreeSet<FilterRule> = groups.iter().flat_map(|name| state.rules_of(name)).collect();
    for group in rules.iter().filter_map(|rule| rule.traffic.group.as_ref()) {
        let members = || Some(plan.group_members(scope.network_number, group).collect());
        table.members.entry(format!("{MEMBERS_PREFIX}{group}")).or_insert_with(members);
    }
    for side in [TapDirection::FromGuest, TapDirection::ToGuest] {
        let name = |kind: &str| format!("{prefix}_{}_{kind}", side.name());
        let rules: Vec<_> = rules.iter().map(|rule| (rule, peer_matches(table, state, rule, side))).collect();
        let (requests, responses): (Vec<_>, Vec<_>) =
            rules.iter().partition(|(rule, _)| rule.traffic.direction == side.direction());
        let drop_verdict = format!("goto drop_{}", side.name());
        let (response_allow_verdict, response_deny_verdict) =
            if side == TapDirection::FromGuest { ("accept", "return") } else { ("return", drop_verdict.as_str()) };
        let denials =
            requests.iter().copied().filter(|(rule, _)| rule.is_deny() && side == TapDirection::FromGuest).collect();
        for (kind, rules, port, allow_verdict, deny_verdict) in [
            ("denied", denials, "dport", "return", drop_verdict.as_str()),
            ("request", requests, "dport", "return", drop_verdict.as_str()),
            ("response", responses, "sport", response_allow_verdict, response_deny_verdict),
        ] {
            let mut chain = Vec::new();
            if rules.iter().any(|(rule, _)| rule.is_deny()) {
                chain.push(format!("jump {}", add_header_check(table, side)));
            }
            for (rule, peers) in rules {
                let verdict = if rule.is_deny() { deny_verdict } else { allow_verdict };
                for service in service_matches(&rule.traffic, port) {
                    chain.extend(peers.iter().map(|peer| format!("{peer}{service}{verdict}")));
                }
            }
            chain.push(if kind == "denied" { allow_verdict } else { deny_verdict }.to_owned());
            table.chains.insert(name(kind), chain);
        }
        for (kind, direction) in [("peer_in", TrafficDirection::In), ("peer_out", TrafficDirection::Out)] {
            // A deny rule for one protocol leaves the peer the others, which need ICMP errors and fragments.
            let decides_by_peer = |rule: &FilterRule| !rule.is_deny() || rule.traffic.protocol == IpProtocol::Any;
            let peer_rules =
                rules.iter().filter(|(rule, _)| rule.traffic.direction == direction && decides_by_peer(rule));
            let chain = peer_rules.flat_map(|(rule, peers)| {
                peers.iter().map(|peer| format!("{peer}{}", if rule.is_deny() { "return" } else { "accept" }))
            });
            table.chains.insert(name(kind), chain.chain(["return".to_owned()]).collect());
        }
        let jumps = ["peer_in", "peer_out"].map(|kind| format!("jump {}", name(kind)));
        table.chains.insert(name("peer"), jumps.into_iter().chain([drop_verdict]).collect());
    }
    prefix
}

/// Adds the chain that drops a packet whose protocol or ports cannot be read, and returns its name. Such a first
/// fragment would miss a deny rule, and then match a wider allow rule.
fn add_header_check(table: &mut Ruleset, side: TapDirection) -> String {
    let name = format!("header_{}", side.name());
    let header_rules = ["meta l4proto != 6 meta l4proto != 17 return", "th dport 0-65535 return"].map(str::to_owned);
    table.chains.insert(name.clone(), header_rules.into_iter().chain([format!("goto drop_{}", side.name())]).collect());
    name
}

/// The alternative matches for the peer of a rule, each with a trailing space. Members are known by their MAC
/// addresses, because the site assigns no IP addresses on physical networks.
fn peer_matches(table: &mut Ruleset, state: &State, rule: &FilterRule, side: TapDirection) -> Vec<String> {
    let (_, peer) = side.guest_and_peer_prefixes();
    let address = |range: &IpNet, value: String| {
        let ip = if range.addr().is_ipv6() { "ip6" } else { "ip" };
        format!("meta protocol {ip} {ip} {peer}addr {value} ")
    };
    match (&rule.address_set, rule.traffic.cidr, &rule.traffic.group) {
        (Some(name), ..) => {
            // nftables rejects intervals that overlap.
            let entries = state.address_sets.get(name).into_iter().flat_map(|set| &set.addresses);
            let (ipv6, ipv4): (Vec<_>, Vec<_>) =
                IpNet::aggregate(&entries.copied().collect()).into_iter().partition(|it| it.addr().is_ipv6());
            let families =
                [(ipv4, "ipv4_addr"), (ipv6, "ipv6_addr")].into_iter().filter(|(ranges, _)| !ranges.is_empty());
            families
                .map(|(ranges, kind)| address(&ranges[0], format!("@{}", add_addresses(table, kind, &ranges))))
                .collect()
        }
        (None, Some(cidr), _) => vec![address(&cidr, cidr.to_string())],
        (None, None, Some(group)) => {
            let flooded_matches = FLOODED_UNICAST.iter().filter(|_| rule.is_deny() && side == TapDirection::FromGuest);
            let flooded_matches = flooded_matches.map(|packets| format!("{IS_FLOODED} {packets} "));
            [format!("ether {peer}addr @{MEMBERS_PREFIX}{group} ")].into_iter().chain(flooded_matches).collect()
        }
        (None, None, None) => vec![String::new()],
    }
}

/// Adds a set and returns its name, which is a hash of its content. A change therefore switches the rules to a new set,
/// and no packet sees a set while it is refilled.
fn add_addresses(table: &mut Ruleset, kind: &str, ranges: &[IpNet]) -> String {
    let elements = comma_separated(ranges);
    let name = format!("addresses_{}", hash(&elements));
    table.sets.insert(name.clone(), format!("type {kind}; flags interval;"));
    table.constant_sets.insert(name.clone(), elements);
    name
}

fn hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..HASH_HEX_DIGITS].to_owned()
}

/// The matches for the protocol and the ports of a rule, each with a trailing space.
fn service_matches(rule: &Rule, port: &str) -> Vec<String> {
    let ports = rule.ports.map(|ports| format!("th {port} {ports} ")).unwrap_or_default();
    let numbers: &[u8] = match rule.protocol {
        IpProtocol::Any => return vec![String::new()],
        IpProtocol::Tcp => &[PROTOCOL_TCP],
        IpProtocol::Udp => &[PROTOCOL_UDP],
        IpProtocol::Icmp => &[PROTOCOL_ICMP, PROTOCOL_ICMPV6],
    };
    numbers.iter().map(|number| format!("meta l4proto {number} {ports}")).collect()
}
