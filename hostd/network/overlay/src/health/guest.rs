//! The synthetic guest of a network on this host: a namespace whose only link is a port of the network's bridge. Its
//! kernel responds to the probes of other hosts. It ends with hostd.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use pnet_base::MacAddr;
use rtnetlink::{LinkUnspec, LinkVeth};
use statemachine::network::{floating_mac, gateway_mac};
use statemachine::{HostId, State};

use crate::error::Result;
use crate::forwarding::{self, ForwardingEntry};
use crate::links::Links;
use crate::namespace::{Namespace, reset_sysctls, set_sysctl};
use crate::rules::BRIDGE;

const RESERVED_IPV4_PREFIX: u32 = 0xf000_0000;

/// The bridge port.
pub(crate) const PORT: &str = "qcheck";
/// For nftables: the MAC address is that of a synthetic guest.
pub(crate) const SYNTHETIC_MAC_MATCH: &str = "& ff:ff:f0:00:00:00 == 0e:72:f0:00:00:00";
/// Link-local, so that a synthetic guest takes no address of the network.
const ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 128, 0), 18);
/// Each synthetic guest has a second address, which may reach the hosts. They are the site's only targets outside NAT.
pub(crate) const DENY_EXEMPT_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 192, 0), 18);
const NIC_NAME: &str = "eth0";
const HOST_INDEX_BITS: u32 = 12;

/// The addresses of the synthetic guest of one host on one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GuestAddresses {
    pub(crate) mac: MacAddr,
    pub(crate) ip: Ipv4Addr,
    pub(crate) deny_exempt_ip: Ipv4Addr,
}

impl GuestAddresses {
    pub(crate) fn for_host(state: &State, network: u32, host: HostId) -> Option<GuestAddresses> {
        Some(GuestAddresses::with_index(state, network, state.host_overlays.get(&host)?.index))
    }

    /// No host has the index 0.
    pub(super) fn unused(state: &State, network: u32) -> GuestAddresses {
        GuestAddresses::with_index(state, network, 0)
    }

    /// The MAC address is that of a floating address in 240.0.0.0/4, which neither a NIC nor a real floating address
    /// can have. It depends on the site, because two sites can share a LAN.
    fn with_index(state: &State, network: u32, index: u16) -> GuestAddresses {
        let site = state.site.as_ref().map(|site| site.id).unwrap_or_default();
        let hash = crc32c::crc32c(&[&site.0.as_bytes()[..], &network.to_be_bytes()].concat());
        let index = u32::from(index) % (1 << HOST_INDEX_BITS);
        let mac = floating_mac(Ipv4Addr::from_bits(RESERVED_IPV4_PREFIX | hash << HOST_INDEX_BITS | index));
        let [ip, deny_exempt_ip] =
            [ADDRESSES, DENY_EXEMPT_ADDRESSES].map(|it| Ipv4Addr::from_bits(it.network().to_bits() + index));
        GuestAddresses { mac, ip, deny_exempt_ip }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GuestSettings {
    pub(crate) addresses: GuestAddresses,
    pub(crate) mtu: u16,
    /// Of an overlay network.
    pub(crate) gateway: Option<Ipv4Addr>,
}

pub(crate) struct SyntheticGuest {
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) settings: GuestSettings,
    /// The interface index of [`PORT`].
    pub(crate) port: u32,
    neighbors: BTreeSet<ForwardingEntry>,
    nic: u32,
}

impl SyntheticGuest {
    /// Creates or replaces the guest in `slot` unless it is intact. `network` are the links of the network's namespace.
    pub(crate) fn ensure<'a>(
        slot: &'a mut Option<SyntheticGuest>,
        network: &mut Links,
        settings: GuestSettings,
        peers: impl Iterator<Item = GuestAddresses>,
    ) -> Result<&'a SyntheticGuest> {
        let bridge = network.index(BRIDGE)?;
        let port = network.find(PORT)?.filter(|port| port.is_up && port.controller == Some(bridge));
        let is_intact =
            |guest: &SyntheticGuest| guest.settings == settings && port.is_some_and(|it| it.index == guest.port);
        let guest = match slot.take().filter(is_intact) {
            Some(guest) => guest,
            None => SyntheticGuest::create(network, bridge, settings)?,
        };
        let guest = slot.insert(guest);
        guest.set_neighbors(peers)?;
        Ok(guest)
    }

    fn create(network: &mut Links, bridge: u32, settings: GuestSettings) -> Result<SyntheticGuest> {
        let GuestSettings { addresses, mtu, gateway } = settings;
        let namespace = Arc::new(Namespace::anonymous()?);
        let mut links = namespace.run(|| {
            // "Port unreachable" is the response to a UDP probe, and must not be rate-limited.
            reset_sysctls().and_then(|()| set_sysctl("ipv4/icmp_ratemask", false)).and_then(|()| Links::open())
        })?;
        network.delete(PORT)?;
        network.create("veth", LinkVeth::new(NIC_NAME, PORT).setns_by_fd(namespace.descriptor()).build())?;
        let (port, nic) = (network.ensure_up(PORT, mtu.into(), Some(bridge))?, links.index(NIC_NAME)?);
        links
            .change(LinkUnspec::new_with_ifindex(nic).address(addresses.mac.octets().to_vec()).mtu(mtu.into()).up())?;
        // With a subnet, any machine of a LAN could fill the neighbor table by sending from its addresses.
        links.add_address(nic, addresses.ip.into())?;
        if let Some(gateway) = gateway {
            links.add_address(nic, addresses.deny_exempt_ip.into())?;
            links.set_link_route(nic, gateway)?;
            links.set_default_route(gateway)?;
        }
        Ok(SyntheticGuest { namespace, settings, port, neighbors: BTreeSet::new(), nic })
    }

    /// The guest uses no ARP, so its link-local address cannot conflict with one on a LAN.
    fn set_neighbors(&mut self, peers: impl Iterator<Item = GuestAddresses>) -> Result {
        let gateway = self.settings.gateway.map(|ip| (ip, gateway_mac(0)));
        let neighbor_addresses = peers.map(|peer| (peer.ip, peer.mac)).chain(gateway);
        let neighbor_addresses: Vec<_> = neighbor_addresses.collect();
        let desired_neighbors = neighbor_addresses
            .iter()
            .map(|&(ip, mac)| ForwardingEntry::Neighbor { device: self.nic, ip, mac })
            .collect();
        if desired_neighbors != self.neighbors {
            let mut links = self.namespace.run(Links::open)?;
            forwarding::apply(&mut links, &desired_neighbors, &self.neighbors)?;
            neighbor_addresses.iter().try_for_each(|(ip, _)| links.set_link_route(self.nic, *ip))?;
            self.neighbors = desired_neighbors;
        }
        Ok(())
    }
}
