//! The hosts, storage servers and fence devices of the site. Outbound traffic of a guest has its host's address, which
//! these trust.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv6Net;

use crate::state::State;
use crate::storage::DomainPlace;

/// The fence agent options that locate a device.
const DEVICE_OPTIONS: [&str; 3] = ["ip", "ipaddr", "host"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Infrastructure {
    pub addresses: BTreeSet<Ipv4Addr>,
    /// Servers and devices that are configured by DNS name, which each host resolves.
    pub names: BTreeSet<String>,
}

impl Infrastructure {
    /// In the report of one host.
    pub const MAX_HOST_ADDRESSES: usize = 4096;

    pub fn of(state: &State) -> Infrastructure {
        let mut found = Infrastructure::servers(state);
        found.addresses.extend(state.host_subnets().map(|(_, address)| address.addr()));
        found.addresses.extend(state.host_addresses.values().flatten());
        found.addresses.extend(state.outbound_ranges().flat_map(|(_, range)| range.addresses()));
        if let Some(IpAddr::V4(ip)) = state.api_address().map(|api| api.address.ip()) {
            found.addresses.insert(ip);
        }
        found
    }

    /// Only the storage servers and the fence devices.
    pub fn servers(state: &State) -> Infrastructure {
        let mut found = Infrastructure::default();
        configured_servers(state).into_iter().for_each(|server| found.add(server));
        found
    }

    /// The /64 around each known IPv6 address of a host, a server or a fence device, because a machine takes further
    /// addresses from it by itself.
    pub fn ipv6_subnets(state: &State) -> BTreeSet<Ipv6Net> {
        let nics = state.machines.values().flat_map(|machine| &machine.nics);
        let of_nics = nics.flat_map(|nic| &nic.addresses).map(|address| address.addr().to_string());
        let of_hosts = state.hosts.values().map(|host| host.address.as_str()).chain(configured_servers(state));
        of_nics.filter_map(|it| Self::ipv6_subnet_of(&it)).chain(of_hosts.filter_map(Self::ipv6_subnet_of)).collect()
    }

    /// The /64 around an IPv6 address, which may have a port or be a URL.
    pub fn ipv6_subnet_of(server: &str) -> Option<Ipv6Net> {
        let authority = authority_of(server);
        let address = authority.strip_prefix('[').and_then(|it| it.split(']').next()).unwrap_or(authority);
        Some(Ipv6Net::new_assert(address.parse().ok()?, 64).trunc())
    }

    /// Whether the infrastructure or a host's overlay endpoint may differ between the states. Placements and reports
    /// also change a host's entry, and must not cost more on a larger site.
    pub fn has_changed(before: &State, after: &State) -> bool {
        let address = |state: &State, id| state.hosts.get(id).map(|host| host.address.clone());
        let endpoint = |state: &State, id| state.host_overlays.get(id).map(|it| (it.index, it.status.public_key));
        before.hosts.changed(&after.hosts).any(|id| address(before, id) != address(after, id))
            || before.host_overlays.changed(&after.host_overlays).any(|id| endpoint(before, id) != endpoint(after, id))
            || before.api_address().map(|api| api.address) != after.api_address().map(|api| api.address)
            || before.machines.digest() != after.machines.digest()
            || before.host_addresses.digest() != after.host_addresses.digest()
            || before.overlay_options.digest() != after.overlay_options.digest()
            || before.domains.digest() != after.domains.digest()
            || before.fence_devices.digest() != after.fence_devices.digest()
    }

    /// Adds a name or an IPv4 address, which may have a port or be a URL.
    pub fn add(&mut self, server: &str) {
        let authority = authority_of(server);
        if authority.starts_with('[') || matches!(authority.parse(), Ok(IpAddr::V6(_))) {
            return;
        }
        let host = authority.split(':').next().unwrap_or_default();
        match host.parse() {
            Ok(address) => drop(self.addresses.insert(address)),
            Err(_) => self.names.extend((!host.is_empty()).then(|| host.to_owned())),
        }
    }
}

fn authority_of(server: &str) -> &str {
    let server = server.trim();
    server.split_once("://").map_or(server, |(_, rest)| rest).split('/').next().unwrap_or_default()
}

/// The storage servers and the fence devices, as their settings name them.
fn configured_servers(state: &State) -> Vec<&str> {
    let mut servers = Vec::new();
    for domain in state.domains.values() {
        match &domain.place {
            DomainPlace::Nfs { export, .. } => {
                servers.push(export.split_once(":/").map_or(&**export, |(server, _)| server))
            }
            DomainPlace::Block { iscsi, .. } => servers.extend(iscsi.iter().flat_map(|iscsi| iscsi.portal.split(','))),
            DomainPlace::Cephfs { ceph, .. } | DomainPlace::Rbd { ceph, .. } => {
                servers.extend(ceph.monitors.iter().map(String::as_str))
            }
            DomainPlace::Local { .. } | DomainPlace::Shared { .. } => {}
        }
    }
    for device in state.fence_devices.values().flatten() {
        servers.extend(DEVICE_OPTIONS.iter().filter_map(|option| device.options.get(*option)).map(String::as_str));
    }
    servers
}
