//! No router or subnet joins the networks of two owners, and no address is both assigned and shared.

use statemachine::State;
use statemachine::network::Network;
use statemachine::project::OwnedObject;

use super::{Check, CheckResult};

pub(crate) fn check(state: &State) -> CheckResult {
    let owner = |name: &str| state.owner_of(&OwnedObject::network(name));
    let router = |network: &Network| state.overlay_options.get(&network.vni).and_then(|it| it.router.as_ref());
    for (name, network) in state.networks.iter() {
        for (other_name, it) in state.networks.iter().filter(|(other_name, _)| *other_name > name) {
            if router(network).is_some() && router(network) == router(it) && owner(name) != owner(other_name) {
                return Check::Topology
                    .fail(format!("a router connects {name} and {other_name}, which have two owners"));
            }
            let overlaps = network.subnet.contains(&it.subnet) || it.subnet.contains(&network.subnet);
            if overlaps && owner(name).zip(owner(other_name)).is_none_or(|(first, second)| first == second) {
                return Check::Topology.fail(format!("{name} and {other_name} overlap, and one project can use both"));
            }
        }
    }
    for extra_addresses in state.further_addresses.values() {
        let Some(network) = state.networks.get(&extra_addresses.network) else { continue };
        let is_shared =
            |ip| extra_addresses.ranges.iter().any(|range| network.subnet.contains(range) && range.contains(&ip));
        let mut assigned = state.vm_addresses.values().flatten().filter(|it| it.network == extra_addresses.network);
        if let Some(address) = assigned.find(|it| is_shared(it.ip)) {
            return Check::Topology.fail(format!("{} on {} is both assigned and shared", address.ip, address.network));
        }
    }
    Ok(())
}
