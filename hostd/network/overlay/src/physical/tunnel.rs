//! The uplink of a layer 2 overlay: a VXLAN device that learns where MAC addresses are, and floods the other frames to
//! the hosts with guests. A bridge never returns a frame to the port that it came from, so the hosts form no loop.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use pnet_base::MacAddr;
use rtnetlink::LinkUnspec;
use statemachine::HostId;
use statemachine::network::{Entry, HostPlan, PhysicalNetwork};

use super::Environment;
use crate::error::Result;
use crate::forwarding::{self, ForwardingEntry};
use crate::links::Links;
use crate::namespace::Namespace;
use crate::rules::UPLINK;
use crate::setup::ReconcileDepth;
use crate::underlay::{self, Endpoint};

/// A guest can send from any number of MAC addresses. Frames for those beyond the limit are flooded.
const MAX_LEARNED_ADDRESSES: u32 = 16384;
/// The start of the device's alias.
const UNENCRYPTED_LABEL: &str = "unencrypted";
const ENCRYPTED_LABEL: &str = "in WireGuard";

/// The flood list as it was last programmed.
pub(super) struct FloodList {
    entries: BTreeSet<ForwardingEntry>,
    has_guests: bool,
}

/// One layer 2 overlay on this host.
pub(super) struct Tunnel<'a> {
    pub(super) environment: Environment<'a>,
    pub(super) name: &'a str,
    pub(super) network: &'a PhysicalNetwork,
    pub(super) local_endpoint: Endpoint,
    pub(super) encrypted: bool,
}

impl Tunnel<'_> {
    /// Makes [`UPLINK`] a port of the network's `bridge`.
    pub(super) fn connect(
        &self,
        namespace: &Namespace,
        links: &mut Links,
        bridge: u32,
        flood_list: &mut Option<FloodList>,
    ) -> Result {
        let (local, mtu) = (self.local_endpoint.local_address(self.encrypted), u32::from(self.network.mtu));
        let learns_addresses = self.can_learn(local);
        let settings = format!(
            "{}, {local}, learning {learns_addresses}",
            if self.encrypted { ENCRYPTED_LABEL } else { UNENCRYPTED_LABEL }
        );
        // The error may be that of the source filter, without which plain VXLAN must not begin to listen.
        let has_error = self.environment.errors.contains_key(self.name);
        if links.adopt_or_delete(UPLINK, &settings)?.is_none() {
            *flood_list = None;
            let Some(underlay) = self.environment.underlay.filter(|_| !has_error) else { return Ok(()) };
            let mut creating_links = if self.encrypted { underlay.namespace.run(Links::open)? } else { Links::open()? };
            let device = underlay::vxlan_builder(namespace, UPLINK, self.network.vni, local);
            creating_links.create("vxlan", device.learning(learns_addresses).limit(MAX_LEARNED_ADDRESSES).build())?;
            let device = links.index(UPLINK)?;
            links.set_alias(device, &settings)?;
        }
        let link = links.require(UPLINK)?;
        if (link.mtu, link.controller) != (mtu, Some(bridge)) {
            links.change(LinkUnspec::new_with_ifindex(link.index).mtu(mtu).controller(bridge))?;
        }
        if !link.is_up && !has_error {
            links.bring_up_tunnel(link.index, local.port())?;
        }
        self.set_flood_list(links, link.index, flood_list)
    }

    /// The kernel sends to a learned host on the device's own UDP port. If a host has another, all frames are flooded.
    fn can_learn(&self, local: SocketAddr) -> bool {
        let hosts = self.environment.plan.state().host_overlays.iter();
        hosts.filter_map(|(host, _)| self.remote(*host)).all(|remote| remote.port() == local.port())
    }

    fn remote(&self, host: HostId) -> Option<SocketAddr> {
        let remote = underlay::remote_endpoint(self.environment.plan.state(), host, self.encrypted);
        remote
            .filter(|remote| host != self.local_endpoint.host && self.local_endpoint.can_reach(*remote, self.encrypted))
    }

    fn set_flood_list(&self, links: &mut Links, device: u32, flood_list: &mut Option<FloodList>) -> Result {
        let (Environment { plan, checks, depth, .. }, number) = (self.environment, self.network.vni);
        let mut hosts = layer2_guest_hosts(plan, number, self.local_endpoint.host);
        let has_guests = hosts.contains(&self.local_endpoint.host);
        hosts.extend(checks.hosts(number).into_iter().flatten());
        let remotes = hosts.into_iter().filter_map(|host| self.remote(host));
        let entries = remotes.map(|remote| ForwardingEntry::Tunnel { device, mac: MacAddr::zero(), remote }).collect();
        // Learned entries are outdated if their host has left, or if this host had no guest and so got no announcements.
        match flood_list
            .take()
            .filter(|previous| previous.entries.is_subset(&entries) && (previous.has_guests || !has_guests))
        {
            Some(_) if depth == ReconcileDepth::Full => forwarding::apply(links, &entries, &BTreeSet::new())?,
            Some(previous) => forwarding::apply(links, &entries, &previous.entries)?,
            None => forwarding::synchronize(
                links,
                &entries,
                &[(device, self.local_endpoint.local_address(self.encrypted).port())].into(),
            )?,
        }
        *flood_list = Some(FloodList { entries, has_guests });
        Ok(())
    }
}

/// The hosts that have or expect a guest on a layer 2 overlay.
pub(crate) fn layer2_guest_hosts(plan: &HostPlan, number: u32, local_host: HostId) -> BTreeSet<HostId> {
    let mut hosts = plan.guest_hosts(number);
    hosts.extend(plan.entries(number).any(|entry| matches!(entry, Entry::Port { .. })).then_some(local_host));
    hosts
}

/// Deletes the uplink of the network that is pinned at `pin`, if it is plain VXLAN.
pub(super) fn remove_unencrypted_uplink(namespace_file: &Path) -> Result {
    let Some(namespace) = Namespace::open(namespace_file) else { return Ok(()) };
    let mut links = namespace.run(Links::open)?;
    links
        .find(UPLINK)?
        .filter(|link| link.alias.starts_with(UNENCRYPTED_LABEL))
        .map_or(Ok(()), |_| links.delete(UPLINK))
}
