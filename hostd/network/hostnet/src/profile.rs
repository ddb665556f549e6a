//! The settings that an interface inherits from the NetworkManager profile that it replaces: the firewalld zone, and
//! those from which NetworkManager writes `resolv.conf`. With any backend, it also inherits the default route. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::network::HostInterface;

use crate::kernel::Link;
use crate::plan::{Generation, ObservedHost};

/// For `nmcli connection show`. Those in capitals have the values in effect, including those from DHCP.
pub(crate) const FIELDS: &str = "connection.zone,ipv4.dns,ipv4.dns-search,ipv4.dns-options,ipv4.ignore-auto-dns,\
    ipv6.dns,ipv6.dns-search,ipv6.dns-options,ipv6.ignore-auto-dns,IP4,IP6";

/// Settings that no interface inherits. The NIC keeps their effect until a reboot, so a trial would not miss them.
pub(crate) const LINK_FIELDS: &str = "802-3-ethernet.speed,ethtool,sriov.total-vfs,802-1x.eap,tc";

/// The values of [`FIELDS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile(BTreeMap<String, Vec<String>>);

impl Profile {
    /// Parses lines such as `ipv4.dns:192.0.2.1,192.0.2.2` and `IP4.DNS[1]:192.0.2.1`.
    pub(crate) fn parse(output: &str) -> Profile {
        let mut fields = BTreeMap::<String, Vec<String>>::new();
        for (field, values) in output.lines().filter_map(|line| line.split_once(':')) {
            let field = field.split('[').next().unwrap_or(field);
            if ![".ADDRESS", ".GATEWAY", ".ROUTE"].iter().any(|suffix| field.ends_with(suffix)) {
                let values = values.split(',').map(|it| it.trim_matches([' ', '"'])).filter(|it| !it.is_empty());
                fields.entry(field.to_owned()).or_default().extend(values.map(str::to_owned));
            }
        }
        Profile(fields)
    }

    pub(crate) fn zone(&self) -> Option<&String> {
        self.0.get("connection.zone")?.first()
    }

    /// Those of a lease become static together with the address. `version` is 4 or 6.
    pub(crate) fn name_servers(&self, ip_version: u8, is_automatic: bool) -> Vec<String> {
        let fields = [format!("ipv{ip_version}.dns"), format!("IP{ip_version}.DNS")];
        self.values(if is_automatic { &fields[..1] } else { &fields[..] })
    }

    pub(crate) fn search_domains(&self, ip_version: u8, is_automatic: bool) -> Vec<String> {
        let fields = [
            format!("ipv{ip_version}.dns-search"),
            format!("IP{ip_version}.SEARCHES"),
            format!("IP{ip_version}.DOMAIN"),
        ];
        self.values(if is_automatic { &fields[..1] } else { &fields[..] })
    }

    pub(crate) fn dns_options(&self, ip_version: u8) -> Vec<String> {
        self.values(&[format!("ipv{ip_version}.dns-options")])
    }

    pub(crate) fn ignores_learned_dns(&self, ip_version: u8) -> bool {
        self.values(&[format!("ipv{ip_version}.ignore-auto-dns")]) == ["yes"]
    }

    /// In their order, without duplicates.
    fn values(&self, fields: &[String]) -> Vec<String> {
        let mut values: Vec<String> = Vec::new();
        for value in fields.iter().filter_map(|field| self.0.get(field)).flatten() {
            if !values.contains(value) {
                values.push(value.clone());
            }
        }
        values
    }
}

/// The names of the [`LINK_FIELDS`] that are set in this output of `nmcli`.
pub(crate) fn link_settings(output: &str) -> Vec<String> {
    let is_set = |values: &[String]| values.iter().any(|value| !["0", "-1", "ignore"].contains(&value.as_str()));
    let fields = Profile::parse(output).0.into_iter().filter(|(_, values)| is_set(values));
    fields.map(|(field, _)| field).collect()
}

/// For each interface with addresses, the links that it may replace, best first: by subnet, then by name. An interface
/// with DHCP has no known subnet, and replaces a link that has no other successor.
fn former_links_by_interface<'a>(
    current: &Generation,
    next: &'a Generation,
    host: &'a ObservedHost,
) -> Vec<(&'a String, Vec<&'a String>)> {
    let links = || host.kernel.links.iter().filter(|link| next.owns_link(link) || current.owns_link(link));
    let interfaces = || next.config.interfaces.iter().filter(|(_, interface)| interface.has_addresses());
    let shares_subnet = |link: &Link, interface: &HostInterface| {
        link.usable_addresses()
            .any(|old_address| interface.addresses.iter().any(|new_address| new_address.contains(&old_address.addr())))
    };
    let has_successor = |link: &Link| interfaces().any(|(name, it)| *name == link.name || shares_subnet(link, it));
    let mut links_by_interface = Vec::new();
    for (name, interface) in interfaces() {
        let by_subnet = links().filter(|link| shares_subnet(link, interface)).map(|link| &link.name);
        let links_without_successor =
            links().filter(|link| (interface.dhcp || interface.autoconf) && !has_successor(link));
        links_by_interface
            .push((name, by_subnet.chain([name]).chain(links_without_successor.map(|link| &link.name)).collect()));
    }
    links_by_interface
}

/// The replaced profile of each interface with addresses.
pub(crate) fn inherited_profiles(
    current: &Generation,
    next: &Generation,
    host: &ObservedHost,
) -> BTreeMap<String, Profile> {
    let profiles_by_interface =
        former_links_by_interface(current, next, host).into_iter().filter_map(|(name, links)| {
            // An interface that waits for its lease has no observed profile.
            let profile = links.into_iter().find_map(|link| host.profiles.get(link).or(current.profiles.get(link)))?;
            Some((name.clone(), profile.clone()))
        });
    profiles_by_interface.collect()
}

/// The successor of the link that has the preferred default route, by IP version.
pub(crate) fn default_route_interfaces(
    current: &Generation,
    next: &Generation,
    host: &ObservedHost,
) -> BTreeMap<u8, String> {
    let candidates = former_links_by_interface(current, next, host);
    let successor = |ip_version: u8| {
        // The kernel lists the routes to one destination in the order of their metrics.
        let mut routes = host.kernel.routes.iter().filter(|it| it.is_ipv6 == (ip_version == 6) && it.table.is_none());
        let default_route = routes.find(|it| it.destination().is_none())?;
        let ranked = candidates
            .iter()
            .filter_map(|(name, links)| Some((links.iter().position(|link| **link == default_route.dev)?, *name)));
        ranked.min().map(|(_, name)| (ip_version, name.clone()))
    };
    [4, 6].into_iter().filter_map(successor).collect()
}

/// The [`link_settings`] of these links, for the list of losses.
pub(crate) fn lost_settings(host: &ObservedHost, links: &[&Link]) -> Vec<String> {
    let mut dropped_settings = Vec::new();
    for Link { name, .. } in links {
        let settings = host.link_settings.get(name).into_iter().flatten();
        dropped_settings.extend(settings.map(|setting| format!("the setting {setting} of {name}")));
    }
    dropped_settings
}

/// The zones of these links that no interface inherits, for the list of losses.
pub(crate) fn lost_zones(next: &Generation, host: &ObservedHost, links: &[&Link]) -> Vec<String> {
    let zones = links.iter().filter_map(|link| Some((&link.name, host.profiles.get(&link.name)?.zone()?)));
    let lost = zones.filter(|(_, zone)| next.profiles.values().all(|profile| profile.zone() != Some(*zone)));
    lost.map(|(name, zone)| format!("the firewalld zone {zone} of {name}")).collect()
}
