//! `/v1/hosts/{host}/network` and `/v1/network-roles`: the networks of the hosts themselves.

use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use statemachine::command::HostNetworkCommand;
use statemachine::network::{
    ChangeOutcome, HostNetworkChange, HostNetworkConfig, HostNetworkOptions, NetworkRole, PendingChange,
};
use statemachine::state::HostNic;
use statemachine::{ClusterId, HostId, State};
use utoipa::ToSchema;

use super::host_name;

/// `PUT /v1/hosts/{host}/network`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostNetworkBody {
    /// All interfaces that Quorate is to manage. Without any, the former network manager gets them back.
    pub config: HostNetworkConfig,
    /// The request fails if the host has another configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<HostNetworkConfig>,
    /// All bond and route options of `config`. A host that has some requires this or `expected_options`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<HostNetworkOptions>,
    /// The request fails if the host has other options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_options: Option<HostNetworkOptions>,
    /// The host rolls back unless the change works within this time: 10 to 600 seconds, by default 90.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<u16>,
    /// Accepts the loss of existing settings that the configuration lacks.
    #[serde(default)]
    pub discard: bool,
    /// Checks only the addresses and the connection to the cluster.
    #[serde(default)]
    pub skip_checks: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNetworkView {
    pub host_name: String,
    pub config: HostNetworkConfig,
    /// All interfaces, as the host last reported them.
    pub nics: Vec<HostNicView>,
    #[schema(required = true)]
    pub pending: Option<PendingChange>,
    #[schema(required = true)]
    pub last: Option<ChangeOutcome>,
    /// The files of the configuration that were edited on the host.
    pub edited: Vec<String>,
    /// Whether the last change failed after a reboot, so that the host restored this configuration.
    pub is_restored: bool,
    /// The bond and route options of `config`.
    #[serde(default)]
    #[schema(required = true)]
    pub options: HostNetworkOptions,
    /// The bond and route options of the pending change.
    #[serde(default)]
    #[schema(required = true)]
    pub pending_options: HostNetworkOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNicView {
    #[serde(flatten)]
    pub nic: HostNic,
    /// `management`, `migration`, `display` and `storage`.
    pub roles: Vec<String>,
}

/// `PUT /v1/clusters/{cluster}/network-roles/{role}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkRoleBody {
    #[schema(value_type = String, example = "198.51.100.0/24")]
    pub subnet: IpNet,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkRoleView {
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub role: NetworkRole,
    #[schema(value_type = String)]
    pub subnet: IpNet,
    pub hosts_without_address: Vec<String>,
}

impl HostNetworkBody {
    pub fn change(&self) -> HostNetworkChange {
        let timeout_s = self.timeout_s.unwrap_or(HostNetworkChange::DEFAULT_TIMEOUT_S);
        HostNetworkChange {
            config: self.config.clone(),
            timeout_s,
            discard_unlisted: self.discard,
            skip_checks: self.skip_checks,
        }
    }

    pub fn command(self, host: HostId) -> HostNetworkCommand {
        let (change, expected) = (self.change(), self.expected);
        let [options, expected_options] = [self.options, self.expected_options].map(|it| Some(it?.normalized()));
        match options {
            None if expected_options.is_none() => HostNetworkCommand::Change { host, change, expected },
            // A sender of `expected_options` knows the options, and so omits them on purpose.
            _ => {
                let options = options.unwrap_or_default();
                HostNetworkCommand::ChangeWithOptions { host, change, options, expected, expected_options }
            }
        }
    }
}

impl HostNetworkView {
    pub fn of(state: &State, host: HostId) -> HostNetworkView {
        let host_network = state.host_networks.get(&host).cloned().unwrap_or_default();
        let management_address = state.hosts.get(&host).and_then(|host| host.address.parse::<SocketAddr>().ok());
        let roles = NetworkRole::ALL.map(|role| (role.as_str(), state.role_address(host, role)));
        let roles = [("management", management_address.map(|address| address.ip()))].into_iter().chain(roles);
        let nics = state.host_inventories.get(&host).into_iter().flat_map(|machine| &machine.nics).map(|nic| {
            let nic_roles =
                roles.clone().filter(|(_, address)| nic.addresses.iter().any(|it| Some(it.addr()) == *address));
            HostNicView { nic: nic.clone(), roles: nic_roles.map(|(role, _)| role.to_owned()).collect() }
        });
        let options = state.network_options(host);
        HostNetworkView {
            host_name: host_name(state, host),
            config: host_network.status.config,
            nics: nics.collect(),
            pending: host_network.pending,
            last: host_network.last,
            edited: host_network.status.edited_files,
            is_restored: host_network.status.is_restored,
            options: options.current,
            pending_options: options.pending,
        }
    }
}

impl NetworkRoleView {
    pub fn all(state: &State) -> Vec<NetworkRoleView> {
        let views = state.network_roles.iter().map(|(&(cluster, role), &subnet)| {
            let hosts_missing_role = state
                .hosts
                .iter()
                .filter(|(id, it)| it.cluster == cluster && state.missing_role_subnet(**id, role).is_some());
            let cluster_name = state.clusters.get(&cluster).map(|it| it.name.clone()).unwrap_or_default();
            let hosts_without_address = hosts_missing_role.map(|(_, host)| host.name.clone()).collect();
            NetworkRoleView { cluster, cluster_name, role, subnet, hosts_without_address }
        });
        views.collect()
    }
}
