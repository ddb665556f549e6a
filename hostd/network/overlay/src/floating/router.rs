//! The router of one floating IP address: a namespace with a veth pair to the guest's overlay and one to the physical
//! network. Its connection tracking ends with it, so no entry survives the guest's absence.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use ipnet::Ipv4Net;
use pnet_base::MacAddr;
use rtnetlink::{LinkUnspec, LinkVeth};
use statemachine::network::{FloatingRange, floating_mac};

use super::port_name;
use super::rules::{INSIDE, OUTSIDE};
use crate::claim::{AddressClaim, AddressLocation, ClaimStatus, Lifetime};
use crate::error::Result;
use crate::forwarding::{self, ForwardingEntry};
use crate::links::Links;
use crate::namespace::{Namespace, reset_sysctls, set_sysctl};
use crate::nft;
use crate::rules::BRIDGE;

/// What a router cannot change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RouterIdentity {
    pub(super) ip: Ipv4Addr,
    pub(super) vni: u32,
    pub(super) guest_mac: MacAddr,
    pub(super) guest_ip: Ipv4Addr,
    pub(super) subnet: Ipv4Net,
    pub(super) gateway: Option<Ipv4Addr>,
}

impl RouterIdentity {
    pub(super) fn new(
        vni: u32,
        (ip, guest_mac, guest_ip): (Ipv4Addr, MacAddr, Ipv4Addr),
        range: &FloatingRange,
    ) -> Self {
        RouterIdentity { ip, vni, guest_mac, guest_ip, subnet: range.subnet, gateway: range.gateway }
    }

    fn label(&self) -> String {
        let RouterIdentity { vni, guest_mac, guest_ip, subnet, gateway, .. } = self;
        format!("{guest_ip} at {guest_mac} in {vni}; {subnet} via {}", gateway.unwrap_or(Ipv4Addr::UNSPECIFIED))
    }
}

/// The namespace of a network of either kind.
pub(crate) struct AttachedNetwork<'a> {
    pub(crate) namespace: &'a Namespace,
    pub(crate) links: &'a mut Links,
    pub(crate) mtu: u16,
}

pub(super) struct Router {
    pub(super) identity: RouterIdentity,
    namespace: Arc<Namespace>,
    links: Links,
    monitor: nft::Monitor,
    rules: Option<String>,
    /// `None` until both sides are connected.
    pub(super) claim: Option<AddressClaim>,
    has_route: bool,
}

impl Router {
    /// Adopts or creates the namespace.
    pub(super) fn open(namespace_file: &Path, identity: RouterIdentity) -> Result<Router> {
        if let Some(namespace) = Namespace::open(namespace_file)
            && namespace.run(Links::open)?.require("lo")?.alias != identity.label()
        {
            remove(namespace_file)?;
        }
        let namespace = Arc::new(Namespace::open_or_create(namespace_file)?);
        let (mut links, monitor) = namespace.run(|| {
            set_sysctl("ipv4/ip_forward", true).and_then(|()| reset_sysctls())?;
            Ok((Links::open()?, nft::Monitor::open()?))
        })?;
        let loopback = links.index("lo")?;
        links.set_alias(loopback, &identity.label())?;
        Ok(Router { identity, namespace, links, monitor, rules: None, claim: None, has_route: false })
    }

    /// Sets up everything but the address. Returns whether the overlay has a new port.
    pub(super) fn synchronize(
        &mut self,
        rules: String,
        mut overlay: AttachedNetwork<'_>,
        mut lan: AttachedNetwork<'_>,
    ) -> Result<bool> {
        let RouterIdentity { ip, guest_mac, guest_ip, subnet, .. } = self.identity;
        if self.monitor.take_changed() || self.rules.as_ref() != Some(&rules) {
            self.rules = None;
            self.namespace.run(|| nft::load(&rules))?;
            self.monitor.take_changed();
            self.rules = Some(rules);
        }
        let (mac, has_new_port) = (floating_mac(ip), overlay.links.find(&port_name(ip))?.is_none());
        let (inside_device, port) = self.connect(INSIDE, &mut overlay)?;
        forwarding::apply(overlay.links, &[ForwardingEntry::Port { device: port, mac }].into(), &[].into())?;
        let guest_neighbor = ForwardingEntry::Neighbor { device: inside_device, ip: guest_ip, mac: guest_mac };
        forwarding::apply(&mut self.links, &[guest_neighbor].into(), &[].into())?;
        self.links.set_link_route(inside_device, guest_ip)?;
        let (device, _) = self.connect(OUTSIDE, &mut lan)?;
        if self.claim.as_ref().is_none_or(|claim| claim.location.device != device) {
            let (namespace, address) = (Some(self.namespace.clone()), Ipv4Net::new_assert(ip, subnet.prefix_len()));
            let probe_mac = MacAddr(mac.0, mac.1 + 1, mac.2, mac.3, mac.4, mac.5);
            self.claim =
                Some(AddressClaim::new(AddressLocation { namespace, device, address: address.into(), mac, probe_mac }));
        }
        self.has_route = false;
        Ok(has_new_port)
    }

    /// Keeps the address for `lifetime`, or removes it.
    pub(super) fn renew_claim(&mut self, lifetime: Option<Lifetime>) -> Result {
        let Some(claim) = &mut self.claim else { return Ok(()) };
        let Some(lifetime) = lifetime else { return claim.release(&mut self.links) };
        let claim_status = claim.claim_or_renew(&mut self.links, lifetime)?;
        // The kernel deletes the route with the address.
        self.has_route &= claim_status == ClaimStatus::AlreadyPresent;
        if claim_status != ClaimStatus::Pending && !self.has_route {
            self.identity.gateway.map_or(Ok(()), |gateway| self.links.set_default_route(gateway))?;
            self.has_route = true;
        }
        Ok(())
    }

    /// Returns the indexes of the router's end and of the port on the network's bridge.
    fn connect(&mut self, name: &str, side: &mut AttachedNetwork<'_>) -> Result<(u32, u32)> {
        let (port, mtu) = (port_name(self.identity.ip), side.mtu.into());
        if side.links.find(&port)?.is_none() || self.links.find(name)?.is_none() {
            self.links.delete(name).and_then(|()| side.links.delete(&port))?;
            self.links.create("veth", LinkVeth::new(&port, name).setns_by_fd(side.namespace.descriptor()).build())?;
        }
        let (router_link, mac) = (self.links.require(name)?, floating_mac(self.identity.ip));
        if router_link.mac != mac {
            self.links.change(LinkUnspec::new_with_ifindex(router_link.index).address(mac.octets().to_vec()))?;
        }
        let bridge = side.links.index(BRIDGE)?;
        Ok((self.links.ensure_up(name, mtu, None)?, side.links.ensure_up(&port, mtu, Some(bridge))?))
    }
}

/// The devices are deleted first, because the kernel frees a namespace only after a delay.
pub(super) fn remove(namespace_file: &Path) -> Result {
    if let Some(namespace) = Namespace::open(namespace_file) {
        let mut links = namespace.run(Links::open)?;
        [OUTSIDE, INSIDE].into_iter().try_for_each(|name| links.delete(name))?;
    }
    Namespace::remove(namespace_file)
}
