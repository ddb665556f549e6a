//! The further addresses of NICs.

use ipnet::Ipv4Net;

use super::{SPECIAL_RANGES, addresses, state_error};
use crate::decide::context::wrong_state;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, FurtherAddressesChanged};
use crate::ids::VmId;
use crate::network::{AdditionalAddresses, Network};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, State};

const FIELD: &str = "further addresses";

pub(super) fn set(context: &Context<'_>, vm: VmId, id: &str, ranges: &[Ipv4Net]) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.vm(vm)?);
    let nic = super::links::defined_nic(stored_vm, id)?;
    let ranges =
        normalized_ranges(state.networks.get(&nic.network), ranges).map_err(|why| validate::invalid(FIELD, why))?;
    let current = state.further_addresses.get(&(vm, nic.id.clone()));
    if current.map_or(ranges.is_empty(), |it| it.ranges == ranges && it.network == nic.network) {
        return Ok(Decided::nothing());
    }
    if !ranges.is_empty() && !state.has_network(&nic.network) {
        return Err(wrong_state(stored_vm, reasons::further_addresses_need_network(&id)));
    }
    if current.is_none() && state.further_addresses.len() >= AdditionalAddresses::MAX_NICS {
        return Err(validate::invalid(FIELD, reasons::site_limit(&AdditionalAddresses::MAX_NICS)));
    }
    check_unassigned(state, vm, nic, &ranges)?;
    Ok(Decided::one(FurtherAddressesChanged { vm, nic: nic.id.clone(), network: nic.network.clone(), ranges }))
}

/// Ranges are not merged, because the result could contain a subnet that its parts are within.
fn normalized_ranges(overlay: Option<&Network>, ranges: &[Ipv4Net]) -> Result<Vec<Ipv4Net>, String> {
    if ranges.len() > AdditionalAddresses::MAX_RANGES {
        return Err(reasons::too_many_items(&AdditionalAddresses::MAX_RANGES));
    }
    for range in ranges {
        if range.trunc() != *range {
            return Err(reasons::destination_has_host_bits(range, &range.addr(), &range.trunc()));
        }
        if let Some(special) = SPECIAL_RANGES.iter().find(|special| special.contains(range)) {
            return Err(reasons::subnet_reserved(range, special));
        }
    }
    let is_in_subnet = |range: &Ipv4Net| overlay.is_some_and(|network| network.subnet.contains(range));
    let is_covered = |range: &Ipv4Net| {
        ranges.iter().any(|it| it != range && it.contains(range) && is_in_subnet(it) == is_in_subnet(range))
    };
    let mut merged_ranges: Vec<Ipv4Net> = ranges.iter().copied().filter(|range| !is_covered(range)).collect();
    merged_ranges.sort();
    merged_ranges.dedup();
    Ok(merged_ranges)
}

fn check_unassigned(state: &State, vm: VmId, nic: &Nic, ranges: &[Ipv4Net]) -> Result<(), Rejection> {
    let Some(network) = state.networks.get(&nic.network) else { return Ok(()) };
    for range in ranges.iter().filter(|range| network.subnet.contains(*range)) {
        let ends = [range.network(), range.broadcast()];
        if let Some(ip) = ends.into_iter().find(|ip| !network.pool().contains(&ip.to_bits())) {
            return Err(addresses::outside_pool_error(&nic.network, network, ip));
        }
        let next_assignment = state.addresses.iter_from((network.vni, range.network())).next();
        if let Some(((_, ip), holder)) =
            next_assignment.filter(|((vni, ip), _)| *vni == network.vni && range.contains(ip))
        {
            let why = match state.address_of(vm, nic).is_some_and(|nic_address| nic_address.ip == *ip) {
                true => reasons::further_address_is_own(ip),
                false => reasons::further_address_assigned(ip, &addresses::describe_holder(state, vm, *holder)),
            };
            return Err(state_error(&nic.network, why));
        }
    }
    Ok(())
}

/// Removes the addresses of NICs that are not among the VM's `nics` on the same network.
pub(super) fn orphan_removal_events(state: &State, vm: VmId, nics: &[&Nic]) -> Vec<Event> {
    let by_nic = state.additional_addresses_by_nic(vm);
    by_nic
        .filter(|(id, it)| !nics.iter().any(|nic| nic.id == **id && nic.network == it.network))
        .map(|(id, it)| FurtherAddressesChanged {
            vm,
            nic: id.clone(),
            network: it.network.clone(),
            ranges: Vec::new(),
        })
        .map(Event::from)
        .collect()
}
