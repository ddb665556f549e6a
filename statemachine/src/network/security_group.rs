//! Security groups: named lists of the connections that a NIC may accept and open.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::reasons;

/// NICs and rules refer to it by name, so it cannot be renamed. These rules allow, and their order has no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroup {
    pub rules: BTreeSet<Rule>,
}

impl SecurityGroup {
    pub(crate) const MAX: usize = 1000;
    pub(crate) const MAX_RULES: usize = 128;
}

/// Allows connections, with their responses. Without `cidr` and `group`, the peer can be any address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SecurityRule)]
pub struct Rule {
    pub direction: TrafficDirection,
    pub protocol: IpProtocol,
    /// The destination ports, for TCP and UDP. Null: all.
    #[serde(default)]
    pub ports: Option<PortRange>,
    /// The addresses of the peer.
    #[serde(default)]
    #[schema(value_type = Option<String>, example = "192.0.2.0/24")]
    pub cidr: Option<IpNet>,
    /// The peer is a NIC on the same network that has this security group.
    #[serde(default)]
    pub group: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrafficDirection {
    /// The peer opens the connection.
    In,
    /// The guest opens the connection.
    Out,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IpProtocol {
    Any,
    Tcp,
    Udp,
    /// Also ICMPv6.
    Icmp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl Rule {
    /// The rule that a new group has by default.
    pub const ALL_OUTBOUND: Rule =
        Rule { direction: TrafficDirection::Out, protocol: IpProtocol::Any, ports: None, cidr: None, group: None };

    pub(crate) fn has_service(&self, protocol: IpProtocol, port: u16) -> bool {
        [IpProtocol::Any, protocol].contains(&self.protocol)
            && self.ports.is_none_or(|ports| (ports.first..=ports.last).contains(&port))
    }

    /// Parses `in|out PROTOCOL [PORTS] [from|to PEER]`, the form that a rule is displayed in. Lists of ports and of
    /// peers give one rule for each combination.
    pub fn parse(text: &str) -> Result<Vec<Rule>, String> {
        let text = text.to_lowercase().split(',').map(str::trim).collect::<Vec<_>>().join(",");
        let mut words = text.split_whitespace().peekable();
        let direction = match words.next() {
            Some("in" | "ingress" | "inbound") => TrafficDirection::In,
            Some("out" | "egress" | "outbound") => TrafficDirection::Out,
            _ => return Err(reasons::RULE_DIRECTION_INVALID.to_owned()),
        };
        let protocol = words.next().unwrap_or_default().parse::<IpProtocol>()?;
        words.next_if_eq(&"port");
        let ports: Vec<Option<PortRange>> = match words.next_if(|word| !["from", "to"].contains(word)) {
            Some(list) => list.split(',').map(|range| parse_ports(range).map(Some)).collect::<Result<_, _>>()?,
            None => vec![None],
        };
        let keyword = direction.peer_keyword();
        let peers: Vec<_> = match words.collect::<Vec<_>>()[..] {
            [] => vec![(None, None)],
            [word, "group", names] if word == keyword => {
                names.split(',').map(|name| (None, Some(name.to_owned()))).collect()
            }
            [word, list] if word == keyword => {
                list.split(',').map(|peer| Ok((parse_cidr(peer)?, None))).collect::<Result<_, String>>()?
            }
            _ => return Err(reasons::rule_peer_invalid(&keyword)),
        };
        if ports.len() * peers.len() > SecurityGroup::MAX_RULES {
            return Err(reasons::security_group_full(&SecurityGroup::MAX_RULES));
        }
        let with_ports =
            |ports| peers.iter().cloned().map(move |(cidr, group)| Rule { direction, protocol, ports, cidr, group });
        Ok(ports.into_iter().flat_map(with_ports).collect())
    }
}

fn parse_ports(text: &str) -> Result<PortRange, String> {
    let (first, last) = text.split_once(['-', ':']).unwrap_or((text, text));
    let range = first.parse().ok().zip(last.parse().ok()).map(|(first, last)| PortRange { first, last });
    range.ok_or_else(|| reasons::rule_ports_invalid(&format!("{text:?}")))
}

fn parse_cidr(text: &str) -> Result<Option<IpNet>, String> {
    if text == "any" {
        return Ok(None);
    }
    let cidr = text.parse::<std::net::IpAddr>().map(IpNet::from).or_else(|_| text.parse());
    cidr.map(Some).map_err(|_| reasons::rule_range_invalid(&format!("{text:?}")))
}

impl TrafficDirection {
    pub(super) fn peer_keyword(self) -> &'static str {
        if self == TrafficDirection::In { "from" } else { "to" }
    }
}

impl IpProtocol {
    pub fn has_ports(self) -> bool {
        matches!(self, IpProtocol::Tcp | IpProtocol::Udp)
    }
}

impl std::str::FromStr for IpProtocol {
    type Err = String;

    fn from_str(text: &str) -> Result<IpProtocol, String> {
        match text.to_lowercase().as_str() {
            "any" | "all" => Ok(IpProtocol::Any),
            "tcp" => Ok(IpProtocol::Tcp),
            "udp" => Ok(IpProtocol::Udp),
            "icmp" => Ok(IpProtocol::Icmp),
            _ => Err(reasons::rule_protocol_invalid(&format!("{text:?}"))),
        }
    }
}

impl fmt::Display for IpProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IpProtocol::Any => "any",
            IpProtocol::Tcp => "tcp",
            IpProtocol::Udp => "udp",
            IpProtocol::Icmp => "icmp",
        })
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyword = self.direction.peer_keyword();
        write!(f, "{} {}", if self.direction == TrafficDirection::In { "in" } else { "out" }, self.protocol)?;
        self.ports.iter().try_for_each(|ports| write!(f, " {ports}"))?;
        self.cidr.iter().try_for_each(|cidr| write!(f, " {keyword} {cidr}"))?;
        self.group.iter().try_for_each(|group| write!(f, " {keyword} group {group}"))
    }
}
