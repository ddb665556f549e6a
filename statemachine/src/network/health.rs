//! What hosts report about their networks, and what follows from it for placement.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::NetworkRole;
use crate::ids::HostId;
use crate::reasons;
use crate::state::{AdministrativeState, Host, Liveness, State, VmSpec};

/// A host's overlay endpoint. A host has one from its first report on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostOverlay {
    /// From 1. It determines the host's address inside the tunnel and the MAC address of its gateways.
    pub index: u16,
    pub status: OverlayStatus,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OverlayStatus {
    /// The WireGuard public key. The private key exists only in the host's kernel, so each boot has a new one.
    #[schema(value_type = Option<Vec<u8>>)]
    pub public_key: Option<[u8; 32]>,
    /// Why networks cannot be set up on the host, by name.
    pub errors: BTreeMap<String, String>,
    /// The hosts that do not respond to probes through WireGuard.
    pub unreachable_encrypted: BTreeSet<HostId>,
    /// The hosts that do not respond to probes through plain VXLAN.
    pub unreachable_plain: BTreeSet<HostId>,
    /// The physical networks whose uplink has no link.
    #[serde(rename = "no_link")]
    pub networks_without_link: BTreeSet<String>,
    /// Why the host does not serve a forwarded port, such as `tcp/80`, or a floating IP address.
    #[serde(default)]
    pub inbound_errors: BTreeMap<String, String>,
}

impl OverlayStatus {
    pub const MAX_ERRORS: usize = 32;
    pub const MAX_ERROR_BYTES: usize = 256;

    pub fn unreachable(&self, encrypted: bool) -> &BTreeSet<HostId> {
        if encrypted { &self.unreachable_encrypted } else { &self.unreachable_plain }
    }
}

impl State {
    /// The hosts that are up, but that `host` does not reach over this type of overlay. Empty while `host` is down.
    pub fn unreachable_peers(&self, host: HostId, encrypted: bool) -> Vec<HostId> {
        let overlay = self.host_overlays.get(&host).filter(|_| self.is_alive(host));
        let reported = overlay.into_iter().flat_map(|overlay| overlay.status.unreachable(encrypted));
        reported.copied().filter(|peer| self.is_alive(*peer)).collect()
    }

    pub(super) fn is_alive(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.liveness == Liveness::Alive)
    }

    /// Why a guest with `spec` could start on `host`, but would be cut off there.
    pub(crate) fn isolation_reason(&self, host: HostId, spec: &VmSpec) -> Option<String> {
        spec.nics.iter().find_map(|nic| {
            if self.host_overlays.get(&host)?.status.networks_without_link.contains(&nic.network) {
                return Some(reasons::network_uplink_down(&nic.network));
            }
            // A blocked port appears in the reports of both ends. The host that blocks it reaches the fewest peers.
            let unreachable_count = self.unreachable_peers(host, self.tunnel_encryption(&nic.network)?).len();
            let peer_count = || self.host_overlays.iter().filter(|(id, _)| **id != host && self.is_alive(**id)).count();
            (unreachable_count > 0 && 2 * unreachable_count > peer_count())
                .then(|| reasons::OVERLAY_UNREACHABLE.to_owned())
        })
    }

    /// Why a host is `NonOperational`: it lacks a required network, and another host of its cluster has them all.
    /// Otherwise every host could be out of service, also for the guests that use none of these networks.
    pub fn required_network_problem(&self, host: HostId) -> Option<String> {
        let missing_network_reason = |host: HostId| {
            let is_required = |name: &&String| self.physical_networks.get(*name).is_some_and(|it| it.required);
            let status = self.host_overlays.get(&host).map(|overlay| &overlay.status);
            let name =
                status.and_then(|status| status.errors.keys().chain(&status.networks_without_link).find(is_required));
            name.map(|name| reasons::required_network_missing(&name)).or_else(|| {
                let subnet = self.missing_role_subnet(host, NetworkRole::Storage)?;
                Some(reasons::no_storage_network_address(&subnet))
            })
        };
        let why = missing_network_reason(host)?;
        let cluster = self.hosts.get(&host)?.cluster;
        let has_required_networks = |(id, other): (&HostId, &Host)| {
            let has_reported = self.host_overlays.contains(id) || self.physical_networks.is_empty();
            let is_active = other.administrative == AdministrativeState::Active && !other.is_witness();
            other.cluster == cluster
                && has_reported
                && is_active
                && self.is_alive(*id)
                && missing_network_reason(*id).is_none()
        };
        self.hosts.iter().any(has_required_networks).then_some(why)
    }

    /// Why `host` cannot attach the NICs of `spec` to their networks.
    pub(crate) fn network_problem(&self, host: HostId, spec: &VmSpec) -> Option<String> {
        spec.nics.iter().filter(|nic| self.has_network(&nic.network)).find_map(|nic| {
            let Some(overlay) = self.host_overlays.get(&host) else {
                return Some(reasons::NETWORKS_NOT_REPORTED.to_owned());
            };
            let network = self.networks.get(&nic.network).filter(|it| it.nat);
            let range = network.and_then(|it| self.overlay_options.get(&it.vni)?.outbound_addresses);
            let lacks_address = range.is_some_and(|range| range.address_for_host_index(overlay.index).is_none());
            let why = overlay.status.errors.get(&nic.network).map(String::as_str);
            let why = why.or(lacks_address.then_some(reasons::HOST_WITHOUT_OUTBOUND_ADDRESS));
            why.map(|why| reasons::network_failed(&nic.network, &why))
        })
    }
}
