//! No router or subnet joins the networks of two owners, and no address is both assigned and shared.

use statemachine::State;
use statemachine::network::Network;
use statemachine::project::OwnedObject;

use super::{Check, Checked};

pub(crate) fn check(state: &State) -> Checked {
    let owner = |name: &str| state.owner_of(&OwnedObject::network(name));
    let router = |network: &Network| state.overlay_options.get(&network.vni).and_then(|it| it.router.as_ref());
    for (name, network) in state.networks.iter() {
        for (other, it) in state.networks.iter().filter(|(other, _)| *other > name) {
            if router(network).is_some() && router(network) == router(it) && owner(name) != owner(other) {
                return Check::Topology.fail(format!("a router connects {name} and {other}, which have two owners"));
            }
            let overlaps = network.subnet.contains(&it.subnet) || it.subnet.contains(&network.subnet);
            if overlaps && owner(name).zip(owner(other)).is_none_or(|(first, second)| first == second) {
                return Check::Topology.fail(format!("{name} and {other} overlap, and one project can use both"));
            }
        }
    }
    for further in state.further_addresses.values() {
        let Some(network) = state.networks.get(&further.network) else { continue };
        let is_shared = |ip| further.ranges.iter().any(|range| network.subnet.contains(range) && range.contains(&ip));
        let mut assigned = state.vm_addresses.values().flatten().filter(|it| it.network == further.network);
        if let Some(address) = assigned.find(|it| is_shared(it.ip)) {
            return Check::Topology.fail(format!("{} on {} is both assigned and shared", address.ip, address.network));
        }
    }
    Ok(())
}
