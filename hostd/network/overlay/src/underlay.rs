//! The tunnels between hosts. The WireGuard device is in a namespace of its own, where the VXLAN devices of encrypted
//! networks have their sockets, so nothing on the LAN or on the host can send to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use ipnet::Ipv4Net;
use pnet_base::MacAddr;
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVxlan, LinkWireguard};
use statemachine::{HostId, State};

use crate::error::Result;
use crate::forwarding::{self, ForwardingEntry};
use crate::links::Links;
use crate::namespace::{Namespace, reset_sysctls};
use crate::wireguard::{Key, Peer, WireGuard};

const DEFAULT_WIREGUARD_MTU: u16 = 1420;
const DEFAULT_ETHERNET_MTU: u16 = 1500;
const INNER_PREFIX_LEN: u8 = 16;

const TUNNEL_DEVICE: &str = "qwg";
/// A VXLAN device that only carries the probes of unencrypted networks.
const PROBE_DEVICE: &str = "qprobe";
const PROBE_VNI: u32 = 0xff_ffff;
/// The VXLAN port inside WireGuard.
const INNER_PORT: u16 = 4789;
/// The inner Ethernet header, and the VXLAN, UDP and IPv4 headers.
pub(crate) const VXLAN_OVERHEAD_BYTES: u16 = 50;
const VLAN_TAG_BYTES: u16 = 4;

/// A host's address for probes, which for WireGuard is also its address inside the tunnel.
pub(crate) fn inner_address(index: u16, encrypted: bool) -> Ipv4Addr {
    let [high, low] = index.to_be_bytes();
    Ipv4Addr::new(10, u8::from(!encrypted), high, low)
}

fn probe_mac(index: u16) -> MacAddr {
    let [high, low] = index.to_be_bytes();
    MacAddr(0x0e, 0x71, 0, 1, high, low)
}

/// Where a VXLAN device sends the frames for `host`.
pub(crate) fn remote_endpoint(state: &State, host: HostId, encrypted: bool) -> Option<SocketAddr> {
    let index = state.host_overlays.get(&host)?.index;
    match encrypted {
        true => Some((inner_address(index, true), INNER_PORT).into()),
        false => state.overlay_address(host, false),
    }
}

/// This host, as the devices need it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoint {
    pub(crate) host: HostId,
    pub(crate) host_index: u16,
    /// The local address and port of plain VXLAN. The address may be unspecified.
    pub(crate) unencrypted_address: SocketAddr,
}

impl Endpoint {
    pub(crate) fn local_address(&self, encrypted: bool) -> SocketAddr {
        if encrypted { (inner_address(self.host_index, true), INNER_PORT).into() } else { self.unencrypted_address }
    }

    /// Whether a device on this host can send to `remote`. Plain VXLAN has one address family.
    pub(crate) fn can_reach(&self, remote: SocketAddr, encrypted: bool) -> bool {
        remote.is_ipv4() == self.local_address(encrypted).is_ipv4()
    }
}

/// Creates a VXLAN device in `namespace`. Its socket stays in the namespace of `creator`.
pub(crate) fn create_vxlan(
    creating_links: &mut Links,
    namespace: &Namespace,
    name: &str,
    vni: u32,
    local: SocketAddr,
) -> Result {
    creating_links.create("vxlan", vxlan_builder(namespace, name, vni, local).learning(false).build())
}

/// The request for a VXLAN device in `namespace`.
pub(crate) fn vxlan_builder(
    namespace: &Namespace,
    name: &str,
    vni: u32,
    local: SocketAddr,
) -> LinkMessageBuilder<LinkVxlan> {
    let device = LinkVxlan::new(name, vni).port(local.port()).setns_by_fd(namespace.descriptor());
    match local.ip() {
        IpAddr::V4(ip) => device.local(ip),
        IpAddr::V6(ip) => device.local6(ip),
    }
}

pub(crate) struct Underlay {
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) links: Links,
    pub(crate) public_key: Option<Key>,
    /// The peers as last configured. WireGuard updates an endpoint behind NAT by itself, which must not be undone.
    peers: BTreeMap<Key, Peer>,
}

impl Underlay {
    pub(crate) fn open(path: &Path) -> Result<Underlay> {
        let namespace = Arc::new(Namespace::open_or_create(path)?);
        let links = namespace.run(|| reset_sysctls().and_then(|()| Links::open()))?;
        Ok(Underlay { namespace, links, public_key: None, peers: BTreeMap::new() })
    }

    /// Creates the WireGuard device and its key, which the host reports before it has an index. `fitting_mtu` is
    /// the largest MTU of a network that the host's interface carries.
    pub(crate) fn set_up_tunnel(
        &mut self,
        host: &mut Links,
        state: &State,
        local_host: HostId,
        port: u16,
        max_mtu: u16,
    ) -> Result {
        let index = state.host_overlays.get(&local_host).map(|overlay| overlay.index);
        // The key belongs to one membership, so a host that has left and joined again gets a new one.
        let settings = format!("host {local_host} of {}", state.site.as_ref().map(|site| site.id).unwrap_or_default());
        let adopted = self.links.adopt_or_delete(TUNNEL_DEVICE, &settings)?;
        if adopted.is_none() {
            // The UDP socket stays in the namespace that the request comes from.
            host.create(
                "wireguard",
                LinkWireguard::new(TUNNEL_DEVICE).setns_by_fd(self.namespace.descriptor()).build(),
            )?;
            self.peers.clear();
        }
        let (device, mut wireguard) =
            (self.links.index(TUNNEL_DEVICE)?, self.namespace.run(|| WireGuard::open(TUNNEL_DEVICE))?);
        if adopted.is_none() {
            wireguard.generate_key()?;
            self.links.set_alias(device, &settings)?;
        }
        let (public_key, current_peer_keys) = wireguard.keys()?;
        self.public_key = public_key;
        wireguard.listen(port)?;
        // WireGuard pads packets up to its MTU, so a larger one than necessary could exceed that of the LAN.
        // If the LAN has no room for the VLAN tag of a layer 2 overlay, the kernel fragments inside the tunnel.
        let mtus = state.tunneled_networks(true).map(|(name, mtu)| {
            let tag_bytes =
                if state.networks.contains(name) { 0 } else { VLAN_TAG_BYTES.min(max_mtu.saturating_sub(mtu)) };
            mtu + tag_bytes + VXLAN_OVERHEAD_BYTES
        });
        self.links
            .change(LinkUnspec::new_with_ifindex(device).mtu(mtus.max().unwrap_or(DEFAULT_WIREGUARD_MTU).into()))?;
        self.links.bring_up_tunnel(device, port)?;
        if let Some(index) = index {
            self.links.add_address(device, Ipv4Net::new_assert(inner_address(index, true), INNER_PREFIX_LEN))?;
        }
        let peer = |(host, overlay): (&HostId, &statemachine::network::HostOverlay)| {
            let (endpoint, address) = (state.overlay_address(*host, true)?, inner_address(overlay.index, true));
            Some((overlay.status.public_key?, Peer { endpoint, address }))
        };
        let desired_peers: BTreeMap<Key, Peer> =
            state.host_overlays.iter().filter(|it| *it.0 != local_host).filter_map(peer).collect();
        let current_peer_keys: BTreeSet<Key> = current_peer_keys.into_iter().collect();
        current_peer_keys
            .iter()
            .filter(|key| !desired_peers.contains_key(*key))
            .try_for_each(|key| wireguard.remove_peer(*key))?;
        let mut changed_peers = desired_peers.clone();
        changed_peers.retain(|key, peer| !current_peer_keys.contains(key) || self.peers.get(key) != Some(peer));
        wireguard.set_peers(&changed_peers)?;
        self.peers = desired_peers;
        Ok(())
    }

    pub(crate) fn remove_tunnel(&mut self) -> Result {
        self.public_key = None;
        self.links.delete(TUNNEL_DEVICE)
    }

    pub(crate) fn set_up_probe(&mut self, host: &mut Links, state: &State, endpoint: Endpoint) -> Result {
        let settings = format!("host {} at {}", endpoint.host_index, endpoint.unencrypted_address);
        if self.links.adopt_or_delete(PROBE_DEVICE, &settings)?.is_none() {
            create_vxlan(host, &self.namespace, PROBE_DEVICE, PROBE_VNI, endpoint.unencrypted_address)?;
            let device = self.links.index(PROBE_DEVICE)?;
            self.links.change(
                LinkUnspec::new_with_ifindex(device).address(probe_mac(endpoint.host_index).octets().to_vec()),
            )?;
            self.links.set_alias(device, &settings)?;
        }
        let device = self.links.index(PROBE_DEVICE)?;
        // With a smaller MTU, a probe would be fragmented, and pass where the frames of guests do not.
        let mtus = state.tunneled_networks(false).map(|(_, mtu)| mtu);
        self.links
            .change(LinkUnspec::new_with_ifindex(device).mtu(mtus.max().unwrap_or(DEFAULT_ETHERNET_MTU).into()))?;
        self.links.bring_up_tunnel(device, endpoint.unencrypted_address.port())?;
        self.links
            .add_address(device, Ipv4Net::new_assert(inner_address(endpoint.host_index, false), INNER_PREFIX_LEN))?;
        let mut desired_entries = BTreeSet::new();
        for (peer, overlay) in state.host_overlays.iter().filter(|(peer, _)| **peer != endpoint.host) {
            let (ip, mac) = (inner_address(overlay.index, false), probe_mac(overlay.index));
            let remote = remote_endpoint(state, *peer, false).filter(|remote| endpoint.can_reach(*remote, false));
            desired_entries.extend(remote.map(|remote| ForwardingEntry::Tunnel { device, mac, remote }));
            desired_entries.insert(ForwardingEntry::Neighbor { device, ip, mac });
        }
        forwarding::synchronize(
            &mut self.links,
            &desired_entries,
            &[(device, endpoint.unencrypted_address.port())].into(),
        )
    }

    pub(crate) fn remove_probe(&mut self) -> Result {
        self.links.delete(PROBE_DEVICE)
    }
}
