//! The hosts of the site and the servers that they use. Outbound traffic of a guest has its host's address, which these
//! trust.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv6Net;

use super::server_address::{ServerAddress, ServerHost};
use super::servers::Server;
use crate::digest::Digest;
use crate::state::State;

const IPV6_SUBNET_PREFIX_LEN: u8 = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Infrastructure {
    pub addresses: BTreeSet<Ipv4Addr>,
    /// Storage servers and fence devices that are configured by DNS name, which each host resolves.
    pub names: BTreeSet<String>,
    /// Of the servers and devices that are configured by IPv6 address.
    pub(super) ipv6_subnets: BTreeSet<Ipv6Net>,
    pub(super) services: BTreeSet<Service>,
}

/// A server that guests may share with the hosts. [`super::DenyList`] decides that by its addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Service {
    pub(super) host: ServerHost,
    pub(super) port: u16,
    pub(super) denies_all_ports: bool,
}

impl Infrastructure {
    /// In the report of one host.
    pub const MAX_HOST_ADDRESSES: usize = 4096;

    pub fn from_state(state: &State) -> Infrastructure {
        let mut infrastructure = Infrastructure::from_servers(state);
        infrastructure.addresses.extend(state.host_subnets().map(|(_, address)| address.addr()));
        infrastructure.addresses.extend(state.host_addresses.values().flatten());
        infrastructure.addresses.extend(state.outbound_ranges().flat_map(|(_, range)| range.addresses()));
        if let Some(IpAddr::V4(ip)) = state.api_address().map(|api| api.address.ip()) {
            infrastructure.addresses.insert(ip);
        }
        infrastructure
    }

    /// Without the hosts.
    pub fn from_servers(state: &State) -> Infrastructure {
        let mut infrastructure = Infrastructure::default();
        for server in state.server_maps().into_iter().flat_map(|map| map.servers()) {
            match server {
                Server::Dedicated(server) => infrastructure.add_server(server),
                Server::ObjectStore(url) => infrastructure.add_object_store(url),
                Server::Service(url) => infrastructure.add_service(url),
            }
        }
        infrastructure
    }

    /// Differs between two states whose [`Infrastructure::from_servers`] differ, and takes constant time.
    pub fn servers_digest(state: &State) -> Digest {
        let mut total = Digest::default();
        state.server_maps().into_iter().for_each(|map| total.add(map.digest()));
        total
    }

    /// The DNS names of all servers, including those that guests may share.
    pub fn all_names(&self) -> BTreeSet<String> {
        let service_names = self.services.iter().filter_map(|service| match &service.host {
            ServerHost::Name(name) => Some(name),
            ServerHost::Address(_) => None,
        });
        self.names.iter().chain(service_names).cloned().collect()
    }

    /// Whether the infrastructure or a host's overlay endpoint may differ between the states. Placements and reports
    /// also change a host's entry, and must not cost more on a larger site.
    pub fn has_changed(before: &State, after: &State) -> bool {
        let address = |state: &State, id| state.hosts.get(id).map(|host| host.address.clone());
        let endpoint = |state: &State, id| state.host_overlays.get(id).map(|it| (it.index, it.status.public_key));
        before.hosts.changed(&after.hosts).any(|id| address(before, id) != address(after, id))
            || before.host_overlays.changed(&after.host_overlays).any(|id| endpoint(before, id) != endpoint(after, id))
            || before.api_address().map(|api| api.address) != after.api_address().map(|api| api.address)
            || before.host_inventories.digest() != after.host_inventories.digest()
            || before.host_addresses.digest() != after.host_addresses.digest()
            || before.overlay_options.digest() != after.overlay_options.digest()
            || Self::servers_digest(before) != Self::servers_digest(after)
                && Self::from_servers(before) != Self::from_servers(after)
    }

    /// Adds a server with all its ports. It is a name or an IP address, which may have a port or be a URL.
    pub fn add_server(&mut self, server: &str) {
        match ServerAddress::parse(server).map(|address| address.host) {
            Some(ServerHost::Address(IpAddr::V4(ip))) => self.addresses.insert(ip),
            Some(ServerHost::Address(IpAddr::V6(ip))) => self.ipv6_subnets.insert(enclosing_subnet(ip)),
            Some(ServerHost::Name(name)) => self.names.insert(name),
            None => false,
        };
    }

    /// Adds only the port of a URL.
    pub fn add_service(&mut self, url: &str) {
        ServerAddress::parse(url).into_iter().for_each(|address| self.insert_service(address, false));
    }

    fn add_object_store(&mut self, url: &str) {
        match ServerAddress::parse(url) {
            Some(address) if matches!(address.host, ServerHost::Name(_)) => self.insert_service(address, true),
            _ => self.add_server(url),
        }
    }

    fn insert_service(&mut self, ServerAddress { host, ports }: ServerAddress, denies_all_ports: bool) {
        self.services.extend(ports.into_iter().map(|port| Service { host: host.clone(), port, denies_all_ports }));
    }
}

/// The /64 of an address, from which a machine takes further addresses by itself.
pub(super) fn enclosing_subnet(ip: Ipv6Addr) -> Ipv6Net {
    Ipv6Net::new_assert(ip, IPV6_SUBNET_PREFIX_LEN).trunc()
}
