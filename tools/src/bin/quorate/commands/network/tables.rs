//! Tables of networks and MAC pools.

use std::collections::BTreeMap;

use hostd_api::network::{
    AddressView, FurtherAddressesView, MacPoolView, NetworkCheck, NetworkDetails, NetworkKind, NetworkView, NicView,
    OverlayView, PathCheck, PhysicalView,
};
use hostd_api::read::{Item, List};
use statemachine::network::{DhcpOptions, NicProfile, PathStatus, ProfileOptions};

use crate::output::{Show, Table, or_dash, yes_no};

impl Show for List<NetworkView> {
    fn table(&self) -> String {
        let mut table =
            Table::with_header(&["NAME", "KIND", "SUBNET", "ADDRESSES", "UPLINK", "VLAN", "MTU", "PROBLEMS"]);
        for network in &self.items {
            let (overlay, physical) = match &network.kind {
                NetworkKind::Overlay(overlay) => (Some(overlay), None),
                NetworkKind::Physical(physical) | NetworkKind::Layer2(physical) => {
                    (None, network.layer2.is_none().then_some(physical))
                }
            };
            table.row(vec![
                network.name.clone(),
                kind_label(network).to_owned(),
                or_dash(overlay.map(|overlay| overlay.subnet)),
                or_dash(overlay.map(address_usage)),
                or_dash(physical.map(uplink_label)),
                or_dash(physical.map(vlan_label)),
                network.mtu.to_string(),
                or_dash((!network.problems.is_empty()).then_some(network.problems.len())),
            ]);
        }
        table.render()
    }
}

#[derive(serde::Serialize)]
#[serde(transparent)]
pub(crate) struct NetworkWithVfs {
    pub network: Item<NetworkDetails>,
    /// The device mapping of each profile whose NICs are VFs.
    #[serde(skip)]
    pub vf_mappings: BTreeMap<String, String>,
}

impl Show for NetworkWithVfs {
    fn table(&self) -> String {
        let NetworkDetails { network, addresses, nics, further_addresses, .. } = &self.network.item;
        let mut fields = Table::without_header();
        fields.field("name", &network.name);
        fields.field("kind", kind_label(network));
        fields.field("MTU", network.mtu);
        match &network.kind {
            NetworkKind::Overlay(overlay) => {
                overlay_fields(&mut fields, overlay);
                routing_fields(&mut fields, &self.network.item);
            }
            NetworkKind::Physical(physical) | NetworkKind::Layer2(physical) => {
                physical_fields(&mut fields, network, physical, &self.vf_mappings)
            }
        }
        for problem in &network.problems {
            fields.field("problem", format!("host {}: {}", problem.host_name, problem.message));
        }
        let addresses = (!addresses.is_empty()).then(|| address_table(addresses));
        let nics = (!nics.is_empty()).then(|| nic_table(nics));
        let further_table = (!further_addresses.is_empty()).then(|| further_address_table(further_addresses));
        [fields.render()].into_iter().chain(addresses).chain(nics).chain(further_table).collect::<Vec<_>>().join("\n")
    }
}

#[derive(serde::Serialize)]
#[serde(transparent)]
pub(crate) struct NetworkCheckTable {
    pub details: NetworkCheck,
    #[serde(skip)]
    pub lists_paths: bool,
}

impl Show for NetworkCheckTable {
    fn table(&self) -> String {
        let NetworkCheck { hosts, paths, .. } = &self.details;
        if !self.lists_paths {
            return self.details.table();
        }
        let mut table = Table::with_header(&["HOST", "PATH", "TARGET", "RESULT"]);
        for PathCheck { host_name, result } in paths {
            let outcome = match result.status {
                PathStatus::Ok => "ok".to_owned(),
                PathStatus::Failed => format!("failed: {}", result.problem()),
                PathStatus::Untested => format!("not tested: {}", result.detail),
            };
            let target = or_dash(Some(&result.target).filter(|target| !target.is_empty()));
            table.row(vec![host_name.clone(), result.path.as_str().to_owned(), target, outcome]);
        }
        for host in hosts.iter().filter(|host| paths.iter().all(|path| path.host_name != host.host_name)) {
            let why = host.problem.as_deref().unwrap_or("it has no path to measure");
            table.row(vec![host.host_name.clone(), "-".to_owned(), "-".to_owned(), format!("not tested: {why}")]);
        }
        table.render()
    }
}

impl Show for Item<DhcpOptions> {
    fn table(&self) -> String {
        let (options, mut fields) = (&self.item, Table::without_header());
        let uses_gateway_dns = options.dns_servers.is_empty();
        fields.field(
            "DNS servers",
            if uses_gateway_dns { "the gateway".to_owned() } else { join_or_dash(&options.dns_servers) },
        );
        fields.field("search domains", join_or_dash(&options.search_domains));
        fields.field("NTP servers", join_or_dash(&options.ntp_servers));
        fields.field("default route", yes_no(options.default_route));
        fields.field("routes", join_or_dash(&options.routes));
        fields.field("boot server", or_dash(options.boot_server));
        fields.field("boot file", or_dash(options.boot_file.as_ref()));
        fields.field("UEFI boot file", or_dash(options.uefi_boot_file.as_ref()));
        fields.render()
    }
}

impl Show for NetworkCheck {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["HOST", "REACHES", "RESULT"]);
        for host in &self.hosts {
            let reachable_peers = format!("{} of {}", host.peers, self.hosts.len() - 1);
            table.row(vec![
                host.host_name.clone(),
                reachable_peers,
                host.problem.clone().unwrap_or_else(|| "ok".to_owned()),
            ]);
        }
        table.render()
    }
}

impl Show for List<MacPoolView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["CLUSTER", "RANGES", "ADDRESSES"]);
        for pool in &self.items {
            let usage =
                (!pool.ranges.is_empty()).then(|| format!("{} of {}", pool.used_addresses, pool.total_addresses));
            table.row(vec![pool.cluster_name.clone(), join_or_dash(&pool.ranges), or_dash(usage)]);
        }
        table.sorted().render()
    }
}

fn describe_profile(name: &str, profile: &NicProfile, options: ProfileOptions, vf_mapping: Option<&String>) -> String {
    let trunk =
        if profile.trunk.is_empty() { String::new() } else { format!(", trunk {}", join_or_dash(&profile.trunk)) };
    let vfs = vf_mapping.map(|mapping| format!(", SR-IOV VFs of mapping {mapping}")).unwrap_or_default();
    let addresses = if options.address_filter { ", address filter" } else { "" };
    let isolated = if options.isolated { ", isolated" } else { "" };
    format!("{name}: filter {}{trunk}{addresses}{isolated}{vfs}", profile.filter.as_str())
}

fn overlay_fields(fields: &mut Table, overlay: &OverlayView) {
    fields.field("subnet", overlay.subnet);
    fields.field("gateway and DNS", overlay.gateway);
    fields.field("IPv6 subnet", or_dash(overlay.ipv6_subnet));
    fields.field("domain", &overlay.domain);
    fields.field("addresses", address_usage(overlay));
    fields.field("NAT", yes_no(overlay.nat));
    fields.field("allowed", join_or_dash(&overlay.allow));
    fields.field("encrypted", yes_no(overlay.encrypted));
    fields.field("VNI", overlay.vni);
}

fn routing_fields(fields: &mut Table, details: &NetworkDetails) {
    let Some(options) = &details.network.options else { return };
    if let Some(router) = &options.router {
        fields.field("router", router);
        fields.field("routed to", join_or_dash(&details.routed_networks));
    }
    options.outbound_addresses.iter().for_each(|range| fields.field("outbound addresses", range));
    for (host, ip) in &details.host_outbound_addresses {
        let ip = ip.map_or_else(|| "none".to_owned(), |ip| ip.to_string());
        fields.field("outbound address", format!("{ip} on host {host}"));
    }
    if options.outbound_ipv6 {
        fields.field("outbound IPv6", "yes");
    }
}

fn physical_fields(
    fields: &mut Table,
    network: &NetworkView,
    physical: &PhysicalView,
    vf_mappings: &BTreeMap<String, String>,
) {
    if let Some(layer2) = network.layer2 {
        fields.field("encrypted", yes_no(layer2.encrypted));
    } else {
        fields.field("VLAN", vlan_label(physical));
        fields.field("uplink", uplink_label(physical));
    }
    for (host, uplink) in &physical.host_uplinks {
        fields.field("uplink", format!("{uplink} on host {host}"));
    }
    fields.field("required", yes_no(physical.required));
    for (name, it) in &physical.profiles {
        let options = network.profile_options.get(name).copied().unwrap_or_default();
        fields.field("profile", describe_profile(name, it, options, vf_mappings.get(name)));
    }
}

fn further_address_table(nics: &[FurtherAddressesView]) -> String {
    let mut table = Table::with_header(&["VM", "NIC", "FURTHER ADDRESSES"]);
    nics.iter().for_each(|it| table.row(vec![it.vm_name.clone(), it.nic.clone(), join_or_dash(&it.addresses)]));
    table.render()
}

fn address_table(addresses: &[AddressView]) -> String {
    let mut table = Table::with_header(&["ADDRESS", "MAC", "VM", "NIC", "DNS NAME", "HOST"]);
    for address in addresses {
        table.row(vec![
            address.ip.to_string() + &address.ipv6.map(|ip| format!(", {ip}")).unwrap_or_default(),
            address.mac.clone(),
            address.vm_name.clone(),
            address.nic.clone(),
            or_dash(address.dns_name.as_ref()),
            or_dash(address.host_name.as_ref()),
        ]);
    }
    table.render()
}

fn nic_table(nics: &[NicView]) -> String {
    let mut table = Table::with_header(&["VM", "NIC", "MAC", "PROFILE", "LINK", "HOST"]);
    for nic in nics {
        let (link, host) = (if nic.link_up { "up" } else { "down" }.to_owned(), or_dash(nic.host_name.as_ref()));
        table.row(vec![nic.vm_name.clone(), nic.nic.clone(), nic.mac.clone(), nic.profile.clone(), link, host]);
    }
    table.render()
}

fn kind_label(network: &NetworkView) -> &'static str {
    match network.kind {
        NetworkKind::Overlay(_) => "overlay",
        NetworkKind::Layer2(_) => "layer 2 overlay",
        // As a host of 0.4 reports it.
        NetworkKind::Physical(_) if network.layer2.is_some() => "layer 2 overlay",
        NetworkKind::Physical(_) => "physical",
    }
}

fn address_usage(network: &OverlayView) -> String {
    format!("{} of {}", network.used_addresses, network.total_addresses)
}

fn uplink_label(network: &PhysicalView) -> &str {
    network.uplink.as_deref().unwrap_or("cluster interface")
}

fn vlan_label(network: &PhysicalView) -> String {
    network.vlan.map_or_else(|| "untagged".to_owned(), |vlan| vlan.to_string())
}

pub(crate) fn join_or_dash(items: &[impl ToString]) -> String {
    or_dash((!items.is_empty()).then(|| items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")))
}
