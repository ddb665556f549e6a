//! The further addresses of NICs.

use ipnet::Ipv4Net;

use super::{SPECIAL_RANGES, addresses, state_error};
use crate::decide::context::wrong_state;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, FurtherAddressesChanged};
use crate::ids::VmId;
use crate::network::{FurtherAddresses, Network};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, State};

const FIELD: &str = "further addresses";

pub(super) fn set(context: &Context<'_>, vm: VmId, id: &str, ranges: &[Ipv4Net]) -> Result<Decided, Rejection> {
    let (state, known) = (context.state, context.vm(vm)?);
    let nic = super::links::defined_nic(known, id)?;
    let ranges = normalized(state.networks.get(&nic.network), ranges).map_err(|why| validate::invalid(FIELD, why))?;
    let former = state.further_addresses.get(&(vm, nic.id.clone()));
    if former.map_or(ranges.is_empty(), |it| it.ranges == ranges && it.network == nic.network) {
        return Ok(Decided::nothing());
    }
    if !ranges.is_empty() && !state.has_network(&nic.network) {
        return Err(wrong_state(known, reasons::further_addresses_need_network(&id)));
    }
    if former.is_none() && state.further_addresses.len() >= FurtherAddresses::MAX_NICS {
        return Err(validate::invalid(FIELD, reasons::site_limit(&FurtherAddresses::MAX_NICS)));
    }
    check_unassigned(state, vm, nic, &ranges)?;
    Ok(Decided::one(FurtherAddressesChanged { vm, nic: nic.id.clone(), network: nic.network.clone(), ranges }))
}

/// Ranges are not merged, because the result could contain a subnet that its parts are within.
fn normalized(overlay: Option<&Network>, ranges: &[Ipv4Net]) -> Result<Vec<Ipv4Net>, String> {
    if ranges.len() > FurtherAddresses::MAX_RANGES {
        return Err(reasons::too_many_items(&FurtherAddresses::MAX_RANGES));
    }
    for range in ranges {
        if range.trunc() != *range {
            return Err(reasons::destination_has_host_bits(range, &range.addr(), &range.trunc()));
        }
        if let Some(special) = SPECIAL_RANGES.iter().find(|special| special.contains(range)) {
            return Err(reasons::subnet_reserved(range, special));
        }
    }
    let is_inside = |range: &Ipv4Net| overlay.is_some_and(|network| network.subnet.contains(range));
    let is_covered = |range: &Ipv4Net| {
        ranges.iter().any(|it| it != range && it.contains(range) && is_inside(it) == is_inside(range))
    };
    let mut kept: Vec<Ipv4Net> = ranges.iter().copied().filter(|range| !is_covered(range)).collect();
    kept.sort();
    kept.dedup();
    Ok(kept)
}

fn check_unassigned(state: &State, vm: VmId, nic: &Nic, ranges: &[Ipv4Net]) -> Result<(), Rejection> {
    let Some(network) = state.networks.get(&nic.network) else { return Ok(()) };
    for range in ranges.iter().filter(|range| network.subnet.contains(*range)) {
        let ends = [range.network(), range.broadcast()];
        if let Some(ip) = ends.into_iter().find(|ip| !network.pool().contains(&ip.to_bits())) {
            return Err(addresses::outside_pool(&nic.network, network, ip));
        }
        let next = state.addresses.iter_from((network.vni, range.network())).next();
        if let Some(((_, ip), other)) = next.filter(|((vni, ip), _)| *vni == network.vni && range.contains(ip)) {
            let why = match state.address_of(vm, nic).is_some_and(|own| own.ip == *ip) {
                true => reasons::further_address_is_own(ip),
                false => reasons::further_address_assigned(ip, &addresses::holder_text(state, vm, *other)),
            };
            return Err(state_error(&nic.network, why));
        }
    }
    Ok(())
}

/// Removes the addresses of NICs that are not among the VM's `nics` on the same network.
pub(super) fn orphans(state: &State, vm: VmId, nics: &[&Nic]) -> Vec<Event> {
    let all = state.further_addresses_by_nic(vm);
    all.filter(|(id, it)| !nics.iter().any(|nic| nic.id == **id && nic.network == it.network))
        .map(|(id, it)| FurtherAddressesChanged {
            vm,
            nic: id.clone(),
            network: it.network.clone(),
            ranges: Vec::new(),
        })
        .map(Event::from)
        .collect()
}
