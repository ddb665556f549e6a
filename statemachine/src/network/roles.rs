//! The subnets that carry a cluster's migrations, consoles and storage traffic. Each host takes part with the address
//! that it has there, whichever program has configured it.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::digest::KeyPrefix;
use crate::ids::HostId;
use crate::state::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NetworkRole {
    /// The memory and the local disks of migrating guests.
    Migration,
    /// Consoles, between the host that the client is connected to and that of the guest.
    Display,
    /// A host without an address in this subnet gets no guests.
    Storage,
}

impl KeyPrefix for NetworkRole {}

impl NetworkRole {
    pub const ALL: [NetworkRole; 3] = [NetworkRole::Migration, NetworkRole::Display, NetworkRole::Storage];

    pub fn as_str(self) -> &'static str {
        match self {
            NetworkRole::Migration => "migration",
            NetworkRole::Display => "display",
            NetworkRole::Storage => "storage",
        }
    }
}

impl fmt::Display for NetworkRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl State {
    /// The subnet of a role in the host's cluster. A witness has no roles.
    pub fn role_subnet(&self, host: HostId, role: NetworkRole) -> Option<IpNet> {
        let cluster = self.hosts.get(&host).filter(|host| !host.is_witness())?.cluster;
        self.network_roles.get(&(cluster, role)).copied()
    }

    pub fn role_address(&self, host: HostId, role: NetworkRole) -> Option<IpAddr> {
        self.address_in(host, self.role_subnet(host, role)?)
    }

    /// The subnet of a role, if the host has no address in it.
    pub fn missing_role_subnet(&self, host: HostId, role: NetworkRole) -> Option<IpNet> {
        self.role_subnet(host, role).filter(|subnet| self.address_in(host, *subnet).is_none())
    }

    /// The addresses of the host's inventory.
    pub(crate) fn host_addresses(&self, host: HostId) -> impl Iterator<Item = IpAddr> {
        let nics = self.host_inventories.get(&host).into_iter().flat_map(|machine| &machine.nics);
        nics.flat_map(|nic| &nic.addresses).map(IpNet::addr)
    }

    pub(crate) fn address_in(&self, host: HostId, subnet: IpNet) -> Option<IpAddr> {
        self.host_addresses(host).find(|address| subnet.contains(address))
    }
}
