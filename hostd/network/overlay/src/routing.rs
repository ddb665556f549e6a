//! Connects the namespaces of the networks of one router, with a veth pair for each two of them (ADR 80).
//!
//! A packet is routed on the host of its sender, so its response takes another path, and no host tracks the connection.

use std::collections::BTreeMap;

use rtnetlink::{LinkUnspec, LinkVeth};
use statemachine::State;

use crate::error::Result;
use crate::network::LocalNetwork;

/// A link is named this plus the VNI of the network that it leads to.
pub(crate) const LINK_PREFIX: &str = "qrt";
/// Of both ends. Without ARP, a link addresses its frames to its own address.
const LINK_MAC: [u8; 6] = [0x0e, 0x71, 0, 0, 0, 0];

fn link_name(vni: u32) -> String {
    format!("{LINK_PREFIX}{vni}")
}

/// Makes the links of the network `vni` lead to exactly those of its routed peers that are set up on this host.
pub(crate) fn reconcile(networks: &mut BTreeMap<u32, LocalNetwork>, state: &State, vni: u32) -> Result {
    let Some(mut network) = networks.remove(&vni) else { return Ok(()) };
    let peers = state.routed_peers(&network.name).into_iter().map(|(_, it)| it.vni);
    let peers: Vec<u32> = peers.filter(|peer| networks.get(peer).is_some_and(LocalNetwork::has_rules)).collect();
    let result = delete_stale_links(&mut network, &peers).and_then(|()| {
        peers.iter().try_for_each(|peer| networks.get_mut(peer).map_or(Ok(()), |peer| connect(&mut network, peer)))
    });
    networks.insert(vni, network);
    result
}

fn delete_stale_links(network: &mut LocalNetwork, peers: &[u32]) -> Result {
    let is_stale = |name: &String| name.starts_with(LINK_PREFIX) && !peers.iter().any(|it| link_name(*it) == *name);
    let names = network.links.all()?.into_iter().map(|link| link.name);
    names.filter(is_stale).try_for_each(|name| network.links.delete(&name))
}

fn connect(local: &mut LocalNetwork, peer: &mut LocalNetwork) -> Result {
    let (mtu, subnets) =
        (local.definition.mtu.min(peer.definition.mtu), [&peer, &local].map(|it| it.definition.subnet));
    let names = [&peer, &local].map(|it| link_name(it.definition.vni));
    let settings = subnets.map(|subnet| format!("{subnet}, MTU {mtu}"));
    let is_complete = local.links.adopt_or_delete(&names[0], &settings[0])?.is_some();
    if peer.links.adopt_or_delete(&names[1], &settings[1])?.is_none() || !is_complete {
        local.links.delete(&names[0]).and_then(|()| peer.links.delete(&names[1]))?;
        local
            .links
            .create("veth", LinkVeth::new(&names[1], &names[0]).setns_by_fd(peer.namespace.descriptor()).build())?;
    }
    for (side, network) in [local, peer].into_iter().enumerate() {
        let link = network.links.require(&names[side])?;
        if link.alias != settings[side] || !link.is_up {
            let change = LinkUnspec::new_with_ifindex(link.index).address(LINK_MAC.to_vec()).arp(false);
            network.links.change(change.mtu(mtu.into()).up())?;
            network.links.set_alias(link.index, &settings[side])?;
        }
        network.links.set_subnet_route(link.index, subnets[side])?;
    }
    Ok(())
}
