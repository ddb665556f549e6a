//! Maps a configuration and the host as it is to the next [`Generation`], or to the reason against it. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use distro::Package;
use serde::{Deserialize, Serialize};
use statemachine::network::{ConfiguredRoute, HostNetworkChange, HostNetworkConfig, HostNetworkOptions, InterfaceKind};

use crate::error::{Error, Result, format_list};
use crate::ifupdown::{self, InterfacesFile, Stanza};
use crate::kernel::{KernelNetworkState, Link, Route};
use crate::profile::{self, Profile};
use crate::{keyfiles, link_options, network_manager, networkd};

const DEFAULT_MTU: u32 = 1500;
/// Below the metrics that NetworkManager, networkd and netplan give to a lease.
const PREFERRED_DHCP_METRIC: u32 = 99;

/// A configuration with all that is needed to switch to it and away from it. The default manages nothing. It is
/// stored, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Generation {
    pub(crate) config: HostNetworkConfig,
    pub(crate) options: HostNetworkOptions,
    /// The NICs, and the bonds, bridges and VLANs of other network managers. They stay taken until the release, because
    /// the former configuration of one of them usually involves the others.
    #[serde(rename = "taken")]
    pub(crate) managed_nics: BTreeMap<String, ManagedNic>,
    pub(crate) files: BTreeMap<PathBuf, String>,
    pub(crate) boot_file: Option<String>,
    /// The disabled stanzas of ifupdown, and those of them that were up, in the order of the files.
    #[serde(rename = "stanzas")]
    pub(crate) disabled_stanzas: BTreeSet<String>,
    pub(crate) stanzas_up: Vec<String>,
    /// The UUIDs of NetworkManager's displaced connections.
    pub(crate) connections: BTreeSet<String>,
    /// Whether networkd ran before Quorate needed it.
    pub(crate) had_networkd: bool,
    pub(crate) backend: Backend,
    /// The NetworkManager profile that each interface inherits from.
    pub(crate) profiles: BTreeMap<String, Profile>,
    /// The interface that inherits the preferred default route, by IP version.
    pub(crate) default_routes: BTreeMap<u8, String>,
}

/// The network manager that applies a generation's files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Backend {
    /// Also that of the records of 0.3, which name none.
    #[default]
    Networkd,
    NetworkManager,
}

impl Backend {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Backend::Networkd => "systemd-networkd",
            Backend::NetworkManager => "NetworkManager",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ManagedNic {
    pub(crate) mac: String,
    /// Whether `mac` identifies the hardware.
    pub(crate) is_permanent: bool,
    /// At the takeover. A network manager without an MTU setting does not reset it.
    pub(crate) mtu: u32,
    /// The MAC address in use at the takeover, which a rule of udev can have set.
    pub(crate) former_mac: String,
}

/// The host as it is.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedHost {
    pub(crate) kernel: KernelNetworkState,
    pub(crate) interfaces_files: Vec<InterfacesFile>,
    /// The interfaces that ifupdown has brought up, or brings up at boot. Empty if it is not installed.
    pub(crate) ifupdown_interfaces: BTreeSet<String>,
    pub(crate) has_network_manager: bool,
    pub(crate) runs_network_manager: bool,
    pub(crate) lacks_networkd: bool,
    /// The active profiles of the devices that have addresses.
    pub(crate) profiles: BTreeMap<String, Profile>,
    /// The settings that a takeover would drop from the active profiles of other devices than Quorate's.
    pub(crate) link_settings: BTreeMap<String, Vec<String>>,
    /// By device.
    pub(crate) connection_uuids: BTreeMap<String, String>,
    /// The links of networkd. `None` if it does not run.
    pub(crate) networkd_links: Option<BTreeSet<String>>,
    pub(crate) foreign_networkd_files: Vec<PathBuf>,
    /// The files of the current generation that differ from it.
    pub(crate) edited_files: Vec<PathBuf>,
}

impl Generation {
    pub(crate) fn uses_backend(&self, backend: Backend) -> bool {
        self.backend == backend && !self.config.interfaces.is_empty()
    }

    /// All interfaces that other network managers must leave alone.
    pub(crate) fn interface_names(&self) -> BTreeSet<String> {
        self.config.names().into_iter().chain(self.managed_nics.keys()).cloned().collect()
    }

    /// The entry of a link, also if it was renamed since.
    pub(crate) fn managed_nics(&self, link: &Link) -> Option<&ManagedNic> {
        let is_same = |nic: &&ManagedNic| nic.is_permanent && link.permanent_mac.as_ref() == Some(&nic.mac);
        self.managed_nics.values().find(is_same).or_else(|| self.managed_nics.get(&link.name))
    }

    /// The metric for the learned routes of an interface, if it needs one. With the default of a bond or a bridge, the
    /// lease of another NIC would take the default route, and the trial would not notice.
    pub(crate) fn learned_route_metric(&self, name: &str, ip_version: u8) -> Option<u32> {
        let gateways = self.config.interfaces.get(name).into_iter().flat_map(|interface| &interface.gateways);
        // The interface's configured gateway takes precedence over its lease.
        let offset = gateways.filter(|gateway| gateway.is_ipv6() == (ip_version == 6)).count() as u32;
        let inherited = self.default_routes.get(&ip_version).filter(|it| *it == name).map(|_| PREFERRED_DHCP_METRIC);
        self.options.for_interface(name).metric.map(|metric| metric.saturating_add(offset)).or(inherited)
    }

    /// The gateways of an interface that are outside its subnets. Each gets a route of its own, so that the trial's
    /// pings and a bond's ARP monitor reach it through this interface.
    pub(crate) fn onlink_gateways(&self, name: &str) -> BTreeSet<IpAddr> {
        self.options.routes(&self.config, name).iter().filter(|it| it.is_onlink).map(|it| it.via).collect()
    }

    pub(crate) fn owns_link(&self, link: &Link) -> bool {
        self.managed_nics(link).is_some() || self.config.interfaces.contains_key(&link.name)
    }
}

/// The NIC whose MAC address an interface gets. DHCP reservations and port security would not know a generated one.
pub(crate) fn lowest_nic<'a>(
    config: &HostNetworkConfig,
    managed_nics: &'a BTreeMap<String, ManagedNic>,
    name: &str,
) -> Option<&'a ManagedNic> {
    match config.kind(name).lower_interfaces().first() {
        Some(lower) => lowest_nic(config, managed_nics, lower),
        None => managed_nics.get(name),
    }
}

pub(crate) fn plan(
    current: &Generation,
    host: &ObservedHost,
    change: &HostNetworkChange,
    options: &HostNetworkOptions,
    cluster_address: IpAddr,
) -> Result<Generation> {
    let (config, kernel) = (&change.config, &host.kernel);
    let mut dropped_settings: Vec<String> =
        host.edited_files.iter().map(|path| format!("the edits in {}", path.display())).collect();
    let mut next = Generation::default();
    if !config.interfaces.is_empty() {
        check_names(config, kernel)?;
        let owned_names = kernel.links.iter().filter(|link| current.owns_link(link)).map(|link| &link.name);
        let stack = kernel.stacked_link_names(config.names().into_iter().chain(owned_names).cloned().collect());
        check_cluster_address(config, kernel, &stack, cluster_address)?;
        if !change.skip_checks {
            check_unmanaged_conflicts(config, options, kernel, &stack)?;
        }
        let new_links: Vec<&Link> =
            kernel.links.iter().filter(|it| stack.contains(&it.name) && !current.owns_link(it)).collect();
        let backend = select_backend(current, host, &new_links, cluster_address)?;
        next = Generation { backend, options: options.clone(), ..take_over_links(current, host, config, &new_links)? };
        let mut stanzas = ifupdown::affected_stanzas(&host.interfaces_files, &next.interface_names());
        stanzas.retain(|stanza| !current.disabled_stanzas.contains(&stanza.name));
        new_links.iter().try_for_each(|link| check_address_is_managed(host, &stanzas, link))?;
        dropped_settings.extend(new_links.iter().flat_map(|link| dropped_link_settings(config, options, kernel, link)));
        dropped_settings
            .extend(stanzas.iter().flat_map(|stanza| dropped_stanza_settings(config, options, &stack, stanza)));
        for Stanza { name, .. } in stanzas {
            if next.disabled_stanzas.insert(name.clone()) && host.ifupdown_interfaces.contains(&name) {
                next.stanzas_up.push(name);
            }
        }
        next.default_routes = profile::default_route_interfaces(current, &next, host);
        match backend {
            Backend::NetworkManager => {
                keyfiles::check(config)?;
                next.profiles = profile::inherited_profiles(current, &next, host);
                next.files = keyfiles::config_files(&next);
                next.boot_file = Some(keyfiles::boot_file());
            }
            Backend::Networkd => {
                next.files = networkd::files(&next);
                if host.has_network_manager {
                    let macs = next.managed_nics.values().filter(|nic| nic.is_permanent).map(|nic| &nic.mac);
                    next.files.extend([network_manager::unmanaged_devices_file(&next.interface_names(), macs)]);
                }
                next.boot_file = Some(networkd::boot_file(config, cluster_address));
            }
        }
        dropped_settings.extend(profile::lost_zones(&next, host, &new_links));
        dropped_settings.extend(profile::lost_settings(host, &new_links));
    }
    match dropped_settings.is_empty() || change.discard_unlisted {
        true => Ok(next),
        false => Err(Error::Rejected(format!(
            "the change would drop {}; add what you need to the configuration, and accept the rest with --discard",
            format_list(dropped_settings)
        ))),
    }
}

/// The first change selects the backend, which stays until the release.
fn select_backend(
    current: &Generation,
    host: &ObservedHost,
    new_links: &[&Link],
    cluster_address: IpAddr,
) -> Result<Backend> {
    let networkd_link =
        new_links.iter().find(|link| host.networkd_links.as_ref().is_some_and(|it| it.contains(&link.name)));
    let has_profile = host
        .kernel
        .link_with_address(cluster_address)
        .is_some_and(|link| host.connection_uuids.contains_key(&link.name));
    let is_first_change = current.config.interfaces.is_empty();
    let backend = match host.lacks_networkd || has_profile && networkd_link.is_none() {
        _ if !is_first_change => current.backend,
        true => Backend::NetworkManager,
        false => Backend::Networkd,
    };
    Err(Error::Rejected(match (backend, networkd_link) {
        (Backend::NetworkManager, _) if is_first_change && !host.has_network_manager => {
            let hint = Package::NetworkManager.install_hint();
            format!("the host has neither systemd-networkd nor NetworkManager; {hint}")
        }
        (Backend::NetworkManager, _) if !host.runs_network_manager => {
            "NetworkManager does not run; run `systemctl enable --now NetworkManager`".to_owned()
        }
        (Backend::NetworkManager, Some(link)) => format!(
            "systemd-networkd configures {}, but Quorate uses NetworkManager on this host; remove its .network file",
            link.name
        ),
        (Backend::Networkd, _) if host.networkd_links.is_none() && !host.foreign_networkd_files.is_empty() => format!(
            "systemd-networkd does not run, and starting it would also apply {}; move these files away",
            format_list(host.foreign_networkd_files.iter().map(|path| path.display()))
        ),
        _ => return Ok(backend),
    }))
}

fn check_names(config: &HostNetworkConfig, kernel: &KernelNetworkState) -> Result {
    for name in config.names() {
        let (is_nic, link) = (*config.kind(name) == InterfaceKind::Nic, kernel.link(name));
        let why = match link {
            None if is_nic => {
                let nics = kernel.links.iter().filter(|link| link.is_nic()).map(|link| &link.name);
                format!("the host has no NIC {name}; its NICs are {}", format_list(nics))
            }
            Some(link) if is_nic && link.is_virtual() => {
                let kind = link.info.kind.as_deref().unwrap_or_default();
                format!("{name} is a {kind}, which Quorate takes over only as a whole; define it too, with `{kind}=`")
            }
            Some(link) if is_nic && !link.is_nic() => format!("{name} is not an Ethernet NIC"),
            Some(link) if !is_nic && !link.is_virtual() => format!("{name} already exists; choose another name"),
            _ if name.starts_with("qlan") || name.starts_with("qnat") || name.starts_with("qtap") => {
                format!("the name {name} is reserved for the ports of guests; choose another")
            }
            _ => continue,
        };
        return Err(Error::Rejected(why));
    }
    Ok(())
}

fn check_cluster_address(
    config: &HostNetworkConfig,
    kernel: &KernelNetworkState,
    stack: &BTreeSet<String>,
    address: IpAddr,
) -> Result {
    let Some(holder) = kernel.link_with_address(address).filter(|link| stack.contains(&link.name)) else {
        return Ok(());
    };
    if config.addresses().any(|configured_address| configured_address.addr() == address)
        || has_dynamic_addressing(config, address.is_ipv6())
    {
        return Ok(());
    }
    Err(Error::Rejected(format!(
        "the configuration lacks the host's cluster address {address}, which is on {} now; add it to an interface",
        holder.name
    )))
}

/// A second interface in a subnet, or a second default route without its own metric, would pass the checks and get only some of the traffic.
fn check_unmanaged_conflicts(
    config: &HostNetworkConfig,
    options: &HostNetworkOptions,
    kernel: &KernelNetworkState,
    stack: &BTreeSet<String>,
) -> Result {
    for link in kernel.links.iter().filter(|link| !stack.contains(&link.name)) {
        let competes = |route: &Route| {
            let own = options.all_routes(config).into_iter().filter(|it| it.to.is_none());
            own.filter(|it| it.via.is_ipv6() == route.is_ipv6).any(|it| it.metric.is_none_or(|own| own == route.metric))
        };
        let mut default_routes =
            kernel.routes.iter().filter(|it| it.dev == link.name && it.table.is_none() && it.destination().is_none());
        let conflict = match link
            .usable_addresses()
            .find(|link_address| config.addresses().any(|own| own.trunc() == link_address.trunc()))
        {
            Some(address) => format!("an address in {}", address.trunc()),
            None if default_routes.any(competes) => "the default route".to_owned(),
            None => continue,
        };
        let name = &link.name;
        return Err(Error::Rejected(format!(
            "{name} already has {conflict}; to move it, define {name} too, with only its name"
        )));
    }
    Ok(())
}

/// hostd would give the VLAN of the cluster address to a physical network during the trial, in a namespace where the
/// rollback cannot take it back.
pub(crate) fn check_freed_vlans(
    next: &Generation,
    kernel: &KernelNetworkState,
    address: IpAddr,
    guest_vlans: &[u16],
) -> Result {
    let Some(cluster_link) = kernel.link_with_address(address).filter(|link| next.owns_link(link)) else {
        return Ok(());
    };
    let is_kept = |id: u16| {
        next.config.interfaces.values().any(|it| matches!(it.kind, InterfaceKind::Vlan { id: kept, .. } if kept == id))
    };
    let cluster_links =
        kernel.links.iter().filter(|it| it.name == cluster_link.name || it.master.as_ref() == Some(&cluster_link.name));
    let mut vlans = cluster_links.filter_map(|link| u16::try_from(link.info.data["id"].as_u64()?).ok());
    match vlans.find(|id| guest_vlans.contains(id) && !is_kept(*id)) {
        None => Ok(()),
        Some(id) => Err(Error::Rejected(format!(
            "the cluster address is in VLAN {id}, which a physical network would take during the trial; give that \
             network another VLAN until the change is done"
        ))),
    }
}

/// The next generation, with the links that are new to Quorate.
fn take_over_links(
    current: &Generation,
    host: &ObservedHost,
    config: &HostNetworkConfig,
    new_links: &[&Link],
) -> Result<Generation> {
    let had_networkd = if current.files.is_empty() { host.networkd_links.is_some() } else { current.had_networkd };
    if let Some(link) = new_links.iter().find(|link| !link.is_nic() && !link.is_virtual()) {
        let (name, kind) = (&link.name, link.info.kind.as_deref().unwrap_or("non-Ethernet"));
        return Err(Error::Rejected(format!(
            "{name} is stacked with these interfaces, and Quorate cannot restore a {kind} interface; remove it first"
        )));
    }
    let mut next = Generation { config: config.clone(), had_networkd, ..current.clone() };
    // A known NIC can have been renamed or replaced.
    let nics = host.kernel.links.iter().filter(|link| link.is_nic() && config.names().contains(&link.name));
    for link in nics.chain(new_links.iter().copied()) {
        let managed_nic = current.managed_nics(link);
        let mac = link
            .permanent_mac
            .clone()
            .or(managed_nic.map(|managed_nic| managed_nic.mac.clone()))
            .unwrap_or_else(|| link.mac.clone());
        let is_permanent = link.permanent_mac.is_some();
        next.managed_nics.retain(|_, other| !(is_permanent && other.is_permanent && other.mac == mac));
        // A bond gives its own address to its members.
        let is_member = link.master.as_ref().and_then(|it| host.kernel.link(it)?.info.kind.as_deref()) == Some("bond");
        let (mtu, former_mac) = match managed_nic.filter(|managed_nic| managed_nic.mac == mac) {
            Some(managed_nic) => (managed_nic.mtu, managed_nic.former_mac.clone()),
            None => (link.mtu, if is_member { mac.clone() } else { link.mac.clone() }),
        };
        next.managed_nics.insert(link.name.clone(), ManagedNic { mac, is_permanent, mtu, former_mac });
    }
    next.connections.extend(new_links.iter().filter_map(|link| host.connection_uuids.get(&link.name).cloned()));
    Ok(next)
}

/// A rollback restores an interface by giving it back to its network manager, so it needs one.
fn check_address_is_managed(host: &ObservedHost, stanzas: &[Stanza], link: &Link) -> Result {
    let is_for_link = |stanza: &Stanza| stanza.name.split(':').next() == Some(&link.name);
    let is_managed =
        stanzas.iter().any(|it| is_for_link(it) && !it.is_manual && host.ifupdown_interfaces.contains(&it.name))
            || host.connection_uuids.contains_key(&link.name)
            || host.networkd_links.as_ref().is_some_and(|links| links.contains(&link.name));
    match link.usable_addresses().next().filter(|_| !is_managed) {
        None => Ok(()),
        Some(address) => Err(Error::Rejected(format!(
            "{} has the address {address}, but not from ifupdown, NetworkManager or systemd-networkd, so a rollback \
             could not restore it; configure it with one of them, or remove the address",
            link.name
        ))),
    }
}

fn has_dynamic_addressing(config: &HostNetworkConfig, is_ipv6: bool) -> bool {
    config.interfaces.values().any(|interface| if is_ipv6 { interface.autoconf } else { interface.dhcp })
}

/// What a link has now, and the configuration lacks.
fn dropped_link_settings(
    config: &HostNetworkConfig,
    options: &HostNetworkOptions,
    kernel: &KernelNetworkState,
    link: &Link,
) -> Vec<String> {
    let (name, mut dropped_settings) = (&link.name, Vec::new());
    if !config.names().contains(name) {
        dropped_settings.push(format!("the interface {name}"));
    } else if link.mtu != DEFAULT_MTU && u32::from(config.mtu(name)) == DEFAULT_MTU {
        dropped_settings.push(format!("the MTU {} of {name}", link.mtu));
    }
    dropped_settings.extend(link_options::dropped_options(link, config.kind(name), &options.for_interface(name).bond));
    for address in &link.addresses {
        let is_kept = |global: &ipnet::IpNet| {
            config.addresses().any(|configured_address| configured_address == *global)
                || address.dynamic && has_dynamic_addressing(config, global.addr().is_ipv6())
        };
        dropped_settings
            .extend(address.global_address().filter(|it| !is_kept(it)).map(|it| format!("the address {it} of {name}")));
    }
    let configured_routes = options.all_routes(config);
    dropped_settings.extend(kernel.routes.iter().filter(|route| route.dev == *name).filter_map(|route| {
        let via = route.gateway.map(|gateway| format!(" via {gateway}")).unwrap_or_default();
        let table = route.table.as_ref().map(|table| format!(" in table {table}")).unwrap_or_default();
        let text = match route.destination() {
            None => format!("the default route{via}{table}"),
            Some(to) => format!("the route to {to}{via}{table}"),
        };
        match keeps_route(config, &configured_routes, kernel, link, route) {
            true => loses_metric(&configured_routes, kernel, route)
                .then(|| format!("the metric {} of {text}", route.metric)),
            false => Some(text),
        }
    }));
    dropped_settings
}

/// The kernel's routes to the destination of `route`, including itself.
fn routes_to_same_destination<'a>(kernel: &'a KernelNetworkState, route: &'a Route) -> impl Iterator<Item = &'a Route> {
    kernel.routes.iter().filter(|it| (&it.dst, it.is_ipv6, &it.table) == (&route.dst, route.is_ipv6, &route.table))
}

/// NetworkManager gives every route a metric, which matters only if it orders several configured routes.
fn loses_metric(configured: &[ConfiguredRoute], kernel: &KernelNetworkState, route: &Route) -> bool {
    let is_same = |configured_route: &&ConfiguredRoute| {
        configured_route.to == route.destination() && Some(configured_route.via) == route.gateway
    };
    let to_destination = configured
        .iter()
        .filter(|configured_route| configured_route.to.is_some() && configured_route.to == route.destination());
    to_destination.count() > 1
        && configured.iter().find(is_same).is_some_and(|configured_route| configured_route.metric.is_none())
        && routes_to_same_destination(kernel, route).any(|other| other.metric < route.metric)
}

fn keeps_route(
    config: &HostNetworkConfig,
    configured: &[ConfiguredRoute],
    kernel: &KernelNetworkState,
    link: &Link,
    route: &Route,
) -> bool {
    let is_learned = route.is_learned();
    // dhclient does not mark its routes.
    let has_lease = link.addresses.iter().any(|address| address.dynamic) && route.protocol.is_empty();
    // A new gateway replaces this one, but one that the host already has next to it does not.
    let is_replaced = configured.iter().filter(|entry| entry.to == route.destination()).any(|entry| {
        let is_new = entry.via.is_ipv6() == route.is_ipv6
            && routes_to_same_destination(kernel, route).all(|it| it.gateway != Some(entry.via));
        is_new || Some(entry.via) == route.gateway
    });
    match route.destination() {
        _ if route.table.is_some() => false,
        _ if (is_learned || has_lease) && has_dynamic_addressing(config, route.is_ipv6) => true,
        None => is_replaced,
        // DHCP clients add routes to the subnet, the gateway and the name servers.
        Some(to) if is_learned && (route.gateway.is_none() || to.prefix_len() == to.max_prefix_len()) => true,
        Some(to) if route.gateway.is_none() => {
            configured.iter().any(|entry| entry.is_onlink && to == entry.via.into())
                || config.addresses().any(|entry| entry.contains(&to))
                || ["169.254.0.0/16", "fe80::/64"].contains(&&*route.dst)
        }
        Some(_) => is_replaced,
    }
}

fn dropped_stanza_settings(
    config: &HostNetworkConfig,
    options: &HostNetworkOptions,
    stack: &BTreeSet<String>,
    stanza: &Stanza,
) -> Vec<String> {
    let Stanza { name, location, unknown_options, name_servers, metric, peer, .. } = stanza;
    if !stack.contains(name.split(':').next().unwrap_or(name)) {
        return vec![format!("the stanza of {name} ({location})")];
    }
    let is_kept =
        |server: &str| server.parse().is_ok_and(|ip| config.interfaces.values().any(|it| it.dns.contains(&ip)));
    let servers = name_servers.iter().filter(|it| !is_kept(it)).map(|server| format!("the name server {server}"));
    let has_metric = |text: &str| {
        text.parse().is_ok_and(|it| options.interfaces.values().any(|interface| interface.metric == Some(it)))
    };
    let is_gateway =
        |text: &str| text.parse().is_ok_and(|ip: IpAddr| options.all_routes(config).iter().any(|it| it.via == ip));
    let metric = metric.iter().filter(|it| !has_metric(it)).map(|metric| format!("the metric {metric}"));
    let peer = peer.iter().filter(|it| !is_gateway(it)).map(|peer| format!("the point-to-point peer {peer}"));
    let lost_options = unknown_options.iter().map(|option| format!("the option `{option}`"));
    metric.chain(peer).chain(lost_options).chain(servers).map(|loss| format!("{loss} of {name} ({location})")).collect()
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "options_tests.rs"]
mod options_tests;
