//! Finds what firewalld blocks, by following a new connection through its nftables rules. Unlike a query for the
//! service `quorate`, this also covers single ports, rich rules, policies and the targets of zones.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::error::{Error, Result};
use crate::host::{UPLINK_PREFIX, interface_and_prefix};
use crate::network::TRANSIT_SUBNET;
use crate::nft;

/// The chain of a [`Warning::Firewall`](crate::Warning::Firewall) that firewalld causes.
pub const FORWARD_CHAIN: &str = "inet firewalld filter_FORWARD";
pub const FORWARD_PROBLEM: &str = "firewalld rejects the outbound connections of guests; run `firewall-cmd --reload` \
    to load the zone `quorate` and the policy `quorate-outbound` from Quorate's package";
/// The same for a firewalld that accepts only its own port forwards.
pub const DNAT_CHAIN: &str = "inet firewalld filter_FORWARD_dnat";
pub const DNAT_PROBLEM: &str = "firewalld rejects port forwards to guests; set `StrictForwardPorts=no` in \
    /etc/firewalld/firewalld.conf, and run `firewall-cmd --reload`";
const TABLE: &str = "table inet firewalld {";
/// The cluster port in `hostd/packaging/firewalld/services/quorate.xml`.
const SERVICE_PORT: u16 = 7443;

/// What firewalld blocks on the host with this cluster address, as sentences with the remedy. `None` if it has no
/// nftables rules: it does not run, or uses its iptables backend. A port counts as open if some address of the host's
/// subnet reaches it. Needs `CAP_NET_ADMIN`.
pub fn problems(cluster_address: SocketAddr) -> Result<Option<Vec<String>>> {
    let ruleset = nft::ruleset()?;
    let Some(rules) = Rules::parse(&ruleset) else { return Ok(None) };
    let ip = cluster_address.ip();
    let (interface, source) = interface_and_prefix(ip).ok_or_else(|| {
        Error::NotReady(format!("no interface has the address {ip}, so its firewalld zone is unknown"))
    })?;
    let forwarding = rules.blocks_guests().then(|| FORWARD_PROBLEM.to_owned());
    let dnat = rules.blocks_port_forwards().then(|| DNAT_PROBLEM.to_owned());
    let ports = rules.port_problem(&interface, source, cluster_address.port());
    Ok(Some([ports, forwarding, dnat].into_iter().flatten().collect()))
}

/// The first packet of a connection.
struct Packet<'a> {
    interface: &'a str,
    /// The senders' subnet. Its address stands for a typical sender.
    source: IpNet,
    protocol: &'a str,
    port: u16,
}

/// The most permissive result that a chain can have for a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Reject,
    Return,
    Accept,
}

/// The rules of firewalld's table, by chain. A set is one word, with commas.
pub(crate) struct Rules<'a> {
    by_chain: BTreeMap<&'a str, Vec<String>>,
}

impl<'a> Rules<'a> {
    pub(crate) fn parse(ruleset: &'a str) -> Option<Rules<'a>> {
        let table = ruleset.split_once(TABLE)?.1.split("\n}").next()?;
        let chains = table.split("\tchain ").skip(1).filter_map(|chain| chain.split_once(" {"));
        let rules = |body: &str| -> Vec<String> {
            let lines = body.lines().filter(|line| !line.contains(" hook "));
            lines.map(|line| line.replace(", ", ",").replace(['{', '}', '"'], "")).collect()
        };
        Some(Rules { by_chain: chains.map(|(name, body)| (name, rules(body))).collect() })
    }

    /// The chains that reject traffic which the host needs.
    pub(crate) fn blocking_chains(&self, has_port_forwards: bool) -> Vec<String> {
        let dnat = (has_port_forwards && self.blocks_port_forwards()).then_some(DNAT_CHAIN);
        self.blocks_guests().then_some(FORWARD_CHAIN).into_iter().chain(dnat).map(str::to_owned).collect()
    }

    /// With `StrictForwardPorts=yes`, this jump precedes all zones and policies, and its target ends in a reject.
    fn blocks_port_forwards(&self) -> bool {
        self.by_chain.get("filter_FORWARD").into_iter().flatten().any(|rule| rule.contains("jump filter_FORWARD_dnat"))
    }

    fn blocks_guests(&self) -> bool {
        let interface = format!("{UPLINK_PREFIX}1");
        let packet = Packet { interface: &interface, source: TRANSIT_SUBNET.into(), protocol: "tcp", port: 443 };
        self.verdict("filter_FORWARD", &packet) == Verdict::Reject
    }

    fn port_problem(&self, interface: &str, source: IpNet, port: u16) -> Option<String> {
        let ports = [("tcp", port), ("udp", port), ("udp", port.saturating_add(1)), ("udp", port.saturating_add(2))];
        let closed_ports: Vec<String> = ports
            .into_iter()
            .map(|(protocol, port)| Packet { interface, source, protocol, port })
            .filter(|packet| self.verdict("filter_INPUT", packet) == Verdict::Reject)
            .map(|packet| format!("{}/{}", packet.port, packet.protocol))
            .collect();
        let options = match port {
            _ if closed_ports.is_empty() => return None,
            SERVICE_PORT => "--add-service=quorate".to_owned(),
            _ => format!("--add-port={}", closed_ports.join(" --add-port=")),
        };
        Some(format!(
            "firewalld blocks {} from {} on {interface}; run `firewall-cmd --permanent {options} && firewall-cmd \
             --reload`, with --zone for a zone that has this source, or else for that of {interface}",
            closed_ports.join(", "),
            source.trunc()
        ))
    }

    /// The recursion ends, because the kernel rejects loops between chains.
    fn verdict(&self, chain: &str, packet: &Packet<'_>) -> Verdict {
        let mut most_permissive = Verdict::Reject;
        for rule in self.by_chain.get(chain).into_iter().flatten() {
            let words: Vec<&str> = rule.split_whitespace().collect();
            let is_action = |word: &&str| matches!(*word, "accept" | "drop" | "reject" | "return" | "jump" | "goto");
            let Some(position) = words.iter().position(is_action) else { continue };
            let (conditions, action) = words.split_at(position);
            let is_match = packet.matches(conditions);
            most_permissive = most_permissive.max(match action {
                _ if is_match == Some(false) => continue,
                ["accept", ..] => Verdict::Accept,
                ["return", ..] => Verdict::Return,
                ["goto", target, ..] => self.verdict(target, packet),
                ["jump", target, ..] => match self.verdict(target, packet) {
                    Verdict::Return => continue,
                    verdict => verdict,
                },
                _ => Verdict::Reject,
            });
            if is_match == Some(true) {
                return most_permissive;
            }
        }
        most_permissive.max(Verdict::Return)
    }
}

impl Packet<'_> {
    /// `None` if it depends on something else, such as an ipset.
    fn matches(&self, conditions: &[&str]) -> Option<bool> {
        let is_interface =
            |name: &str| name.strip_suffix('*').map_or(name == self.interface, |it| self.interface.starts_with(it));
        let has_port = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            first.parse::<u16>().is_ok_and(|it| it <= self.port) && last.parse::<u16>().is_ok_and(|it| self.port <= it)
        };
        let (is_match, rest) = match conditions {
            [] => return Some(true),
            ["iifname", names, rest @ ..] => (names.split(',').any(is_interface), rest),
            ["ip" | "ip6", "saddr", sources, rest @ ..] => match self.matches_source(sources) {
                Some(is_match) => (is_match, rest),
                None => return self.matches(rest).filter(|is_match| !is_match),
            },
            [protocol, "dport", ports, rest @ ..] => {
                (*protocol == self.protocol && ports.split(',').any(has_port), rest)
            }
            ["meta", "l4proto", names, rest @ ..] => (names.split(',').any(|name| name == self.protocol), rest),
            ["ct", "state", names, rest @ ..] => (names.split(',').any(|name| name == "new"), rest),
            ["ct", "status", "dnat", ..] | ["icmp" | "icmpv6", ..] => return Some(false),
            [_, rest @ ..] => return self.matches(rest).filter(|is_match| !is_match),
        };
        if is_match { self.matches(rest) } else { Some(false) }
    }

    /// `None` if only some senders match, or if `sources` is no list of addresses and subnets.
    fn matches_source(&self, sources: &str) -> Option<bool> {
        let parse = |text: &str| text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        let nets: Vec<IpNet> = sources.split(',').map(parse).collect::<Option<_>>()?;
        if nets.iter().any(|net| net.contains(&self.source.addr())) {
            return Some(true);
        }
        nets.iter().all(|net| !self.source.contains(net)).then_some(false)
    }
}

#[cfg(test)]
#[path = "firewalld_tests.rs"]
mod tests;
