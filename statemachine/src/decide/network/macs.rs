//! MAC pools, and the MAC addresses of new NICs.

use crate::decide::{Context, Decided, validate};
use crate::event::{Event, MacAssigned, MacPoolChanged};
use crate::ids::{ClusterId, VmId};
use crate::network::{MacPool, MacRange, RESERVED_MACS, is_forbidden_mac, substitute_mac};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, State, VmSpec};

pub(in crate::decide) fn set_pool(
    context: &Context<'_>,
    cluster: ClusterId,
    ranges: &[MacRange],
) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    let reject = |why: String| Err(validate::invalid("MAC range", why));
    if ranges.len() > MacPool::MAX_RANGES {
        return reject(reasons::too_many_mac_ranges(&MacPool::MAX_RANGES));
    }
    let mut ranges = ranges.to_vec();
    ranges.sort();
    for range @ MacRange { first, last } in &ranges {
        if first > last {
            return reject(reasons::range_reversed(&range, &last, &first));
        }
        // The lowest bit of the first byte marks multicast, so a range across first bytes contains such addresses.
        if first.0 != last.0 || !first.is_unicast() {
            return reject(reasons::mac_range_not_unicast(&range));
        }
        if first.is_zero() {
            return reject(reasons::mac_range_has_zero(&range));
        }
        if let Some(reservation) = RESERVED_MACS.iter().find(|it| *first <= it.range.last && it.range.first <= *last) {
            let (reserved, purpose) = (reservation.range, reservation.purpose);
            return reject(reasons::mac_range_reserved(&range, &reserved, &purpose));
        }
    }
    if let Some(pair) = ranges.windows(2).find(|pair| pair[1].first <= pair[0].last) {
        return reject(reasons::mac_ranges_overlap(&pair[0], &pair[1]));
    }
    Ok(match context.state.mac_pools.get(&cluster).map_or(&[][..], |pool| &pool.ranges) == ranges {
        true => Decided::nothing(),
        false => Decided::one(MacPoolChanged { cluster, ranges }),
    })
}

/// Rejects a NIC on a network that would receive the frames of a gateway or of a floating address.
pub(super) fn check_allowed(state: &State, vm: VmId, nic: &Nic) -> Result<(), Rejection> {
    let mac = nic.effective_mac(vm);
    let Some(stored_vm) = state.vms.get(&vm).filter(|_| is_forbidden_mac(mac)) else { return Ok(()) };
    let is_from_pool = state.mac_pools.get(&stored_vm.cluster).is_some_and(|pool| pool.contains(mac));
    let alternative = if is_from_pool { reasons::REPLACE_MAC_RANGE } else { "" };
    let why = reasons::mac_reserved(&mac, &nic.id, &stored_vm.name, &alternative);
    Err(validate::invalid("MAC address", why))
}

/// Gives the NICs of `spec` that specify no MAC address one from the cluster's pool, or, without a pool, a substitute
/// for a forbidden default address. A NIC that is among the VM's `previous` ones keeps its address, unless another
/// NIC takes it.
pub(in crate::decide) fn assign(
    context: &Context<'_>,
    vm: VmId,
    cluster: ClusterId,
    previous_nics: &[Nic],
    spec: &mut VmSpec,
) -> Result<Vec<Event>, Rejection> {
    // A definition with too many NICs is rejected later.
    if spec.nics.len() > VmSpec::MAX_NICS {
        return Ok(Vec::new());
    }
    let pool = context.state.mac_pools.get(&cluster);
    let specified_macs: Vec<_> = spec.nics.iter().filter_map(|nic| nic.mac).collect();
    let mut nics_needing_mac = Vec::new();
    for nic in spec.nics.iter_mut().filter(|nic| nic.mac.is_none()) {
        let substitute = substitute_mac(vm, &nic.id);
        match previous_nics.iter().find(|old| old.id == nic.id).map(|old| old.mac) {
            Some(None) => {}
            // A restored NIC has its default address as an explicit one.
            Some(Some(mac)) if pool.is_none() && mac == nic.effective_mac(vm) => {}
            Some(Some(mac)) if !specified_macs.contains(&mac) => nic.mac = Some(mac),
            _ if pool.is_some() => nics_needing_mac.push(nic),
            _ => nic.mac = substitute,
        }
    }
    let Some(pool) = pool.filter(|_| !nics_needing_mac.is_empty()) else { return Ok(Vec::new()) };
    let used_macs = pool.used_macs(context.state);
    let mut free_macs = pool.candidates().filter(|mac| !used_macs.contains(mac) && !specified_macs.contains(mac));
    let exhausted = || {
        let why = reasons::mac_pool_exhausted(&pool.size());
        validate::invalid("NIC", why)
    };
    let assign = |nic: &mut Nic| {
        let mac = *nic.mac.insert(free_macs.next().ok_or_else(exhausted)?);
        Ok(MacAssigned { vm, nic: nic.id.clone(), cluster, mac }.into())
    };
    nics_needing_mac.into_iter().map(assign).collect()
}
