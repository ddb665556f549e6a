//! The general form of a security group's rule, which can also deny connections or refer to an address set.
//!
//! [`SecurityGroup`] is encoded by position and has only allow rules without a set. The others are *extended rules*,
//! which the state keeps in a map of their own.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{IpProtocol, Rule, SecurityGroup, TrafficDirection};
use crate::reasons;
use crate::state::{Nic, State, VmSpec};

const ALL_ADDRESSES: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 0)),
];

/// A deny rule in any group of a NIC overrides the allow rules of all its groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RuleAction {
    Deny,
    Allow,
}

/// Allows or denies connections, with their responses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FilterRule {
    pub action: RuleAction,
    pub traffic: Rule,
    /// The peer has an address in this set. `traffic` must then have no `cidr` and no `group`.
    #[serde(default)]
    pub address_set: Option<String>,
}

impl From<Rule> for FilterRule {
    fn from(traffic: Rule) -> FilterRule {
        FilterRule { action: RuleAction::Allow, traffic, address_set: None }
    }
}

impl FilterRule {
    /// Whether a [`Rule`] alone cannot express it.
    pub fn is_extended(&self) -> bool {
        self.is_deny() || self.address_set.is_some()
    }

    pub fn is_deny(&self) -> bool {
        self.action == RuleAction::Deny
    }

    /// Parses the form that a rule is displayed in: that of [`Rule::parse`], with an optional `deny` before it, and
    /// with `set NAME` as a further kind of peer.
    pub fn parse(text: &str) -> Result<Vec<FilterRule>, String> {
        let text = text.to_lowercase().split(',').map(str::trim).collect::<Vec<_>>().join(",");
        let words: Vec<&str> = text.split_whitespace().collect();
        let (action, words) = match &words[..] {
            ["deny", rest @ ..] => (RuleAction::Deny, rest),
            all_words => (RuleAction::Allow, all_words),
        };
        let (traffic, sets): (String, Vec<Option<&str>>) = match words {
            [service @ .., keyword @ ("from" | "to"), "set", names] => {
                (format!("{} {keyword} any", service.join(" ")), names.split(',').map(Some).collect())
            }
            _ => (words.join(" "), vec![None]),
        };
        let traffic = Rule::parse(&traffic)?;
        if traffic.len() * sets.len() > SecurityGroup::MAX_RULES {
            return Err(reasons::security_group_full(&SecurityGroup::MAX_RULES));
        }
        let with_sets = |traffic: Rule| {
            let rule = move |set: &Option<&str>| FilterRule {
                action,
                traffic: traffic.clone(),
                address_set: set.map(str::to_owned),
            };
            sets.iter().map(rule)
        };
        Ok(traffic.into_iter().flat_map(with_sets).collect())
    }
}

impl fmt::Display for FilterRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_deny() { "deny " } else { "" }, self.traffic)?;
        let keyword = self.traffic.direction.peer_keyword();
        self.address_set.iter().try_for_each(|set| write!(f, " {keyword} set {set}"))
    }
}

impl State {
    /// All rules of a security group, with the deny rules first. Empty if it does not exist.
    pub fn rules_of(&self, group: &str) -> BTreeSet<FilterRule> {
        let basic_rules = self.security_groups.get(group).into_iter().flat_map(|it| &it.rules);
        basic_rules.cloned().map(FilterRule::from).chain(self.extended_rules_of(group).cloned()).collect()
    }

    pub(crate) fn extended_rules_of(&self, group: &str) -> impl Iterator<Item = &FilterRule> + use<'_> {
        self.extended_rules.get(group).into_iter().flatten()
    }

    /// Whether a NIC can gain access by leaving the group: it has a deny rule, or is the peer of one.
    pub(crate) fn is_restrictive_group(&self, group: &str) -> bool {
        let is_peer = |rule: &FilterRule| rule.is_deny() && rule.traffic.group.as_deref() == Some(group);
        self.extended_rules_of(group).any(FilterRule::is_deny) || self.extended_rules.values().flatten().any(is_peer)
    }

    /// The subnets in which the peer of a rule must be.
    pub(super) fn peer_ranges(&self, rule: &FilterRule) -> Vec<IpNet> {
        match (&rule.address_set, rule.traffic.cidr) {
            (Some(name), _) => self.address_sets.get(name).into_iter().flat_map(|it| &it.addresses).copied().collect(),
            (None, Some(cidr)) => vec![cidr],
            (None, None) => ALL_ADDRESSES.to_vec(),
        }
    }

    /// Whether no machine outside the overlays, such as a host with a health probe, can connect to this TCP port.
    pub fn is_closed_to_lan(&self, spec: &VmSpec, port: u16) -> bool {
        let applies = |FilterRule { traffic, .. }: &FilterRule| {
            traffic.direction == TrafficDirection::In
                && traffic.group.is_none()
                && traffic.has_service(IpProtocol::Tcp, port)
        };
        let is_closed = |nic: &Nic| {
            let rules = nic.security_groups.iter().flat_map(|name| self.rules_of(name)).filter(applies);
            let (denied, allowed): (Vec<_>, Vec<_>) = rules.partition(FilterRule::is_deny);
            let denied = IpNet::aggregate(&denied.iter().flat_map(|rule| self.peer_ranges(rule)).collect());
            let mut allowed = allowed.iter().flat_map(|rule| self.peer_ranges(rule));
            !nic.security_groups.is_empty() && allowed.all(|range| denied.iter().any(|it| it.contains(&range)))
        };
        let mut nics = spec.nics.iter().filter(|nic| !self.networks.contains(&nic.network) && !nic.mirror).peekable();
        nics.peek().is_some() && nics.all(is_closed)
    }
}
