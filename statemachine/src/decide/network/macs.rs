//! MAC pools, and the assignment of their addresses to new NICs.

use crate::decide::{Context, Decided, form};
use crate::event::{Event, MacAssigned, MacPoolChanged};
use crate::ids::{ClusterId, VmId};
use crate::network::{MacPool, MacRange, gateway_mac};
use crate::rejection::Rejection;
use crate::state::{Nic, VmSpec};

/// The first byte of the addresses of taps and veth pairs on the bridges of hosts.
const HOST_PORTS_BYTE: u8 = 0xfe;

pub(in crate::decide) fn set_pool(
    context: &Context<'_>,
    cluster: ClusterId,
    ranges: &[MacRange],
) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    let reject = |why: String| Err(form::invalid("MAC range", why));
    if ranges.len() > MacPool::MAX_RANGES {
        return reject(format!("a pool can have at most {} ranges", MacPool::MAX_RANGES));
    }
    let mut ranges = ranges.to_vec();
    ranges.sort();
    for range @ MacRange { first, last } in &ranges {
        if first > last {
            return reject(format!("{range} is reversed; write {last}-{first}"));
        }
        // The lowest bit of the first byte marks multicast, so a range across first bytes contains such addresses.
        if first.0 != last.0 || !first.is_unicast() {
            return reject(format!(
                "{range} contains addresses that no NIC can have; start both ends with the same even byte, such as 56"
            ));
        }
        if first.is_zero() || first.0 == HOST_PORTS_BYTE {
            return reject(format!(
                "{range} has the zero address, or starts with fe like the hosts' ports; choose another"
            ));
        }
        let reserved = MacRange { first: gateway_mac(0), last: gateway_mac(u16::MAX) };
        if *first <= reserved.last && reserved.first <= *last {
            return reject(format!("{range} overlaps {reserved}, which is reserved for gateways; choose another"));
        }
    }
    if let Some(pair) = ranges.windows(2).find(|pair| pair[1].first <= pair[0].last) {
        return reject(format!("{} overlaps {}; combine them", pair[0], pair[1]));
    }
    Ok(match context.state.mac_pools.get(&cluster).map_or(&[][..], |pool| &pool.ranges) == ranges {
        true => Decided::nothing(),
        false => Decided::one(MacPoolChanged { cluster, ranges }),
    })
}

/// Gives the NICs of `spec` that specify no MAC address one from the cluster's pool, if it has one. A NIC that is among
/// the VM's `previous` ones keeps its default address, or the one that it has from the pool.
pub(in crate::decide) fn assign(
    context: &Context<'_>,
    vm: VmId,
    cluster: ClusterId,
    previous: &[Nic],
    spec: &mut VmSpec,
) -> Result<Vec<Event>, Rejection> {
    // A definition with too many NICs is rejected later.
    let pool = context.state.mac_pools.get(&cluster).filter(|_| spec.nics.len() <= VmSpec::MAX_NICS);
    let Some(pool) = pool else { return Ok(Vec::new()) };
    let specified: Vec<_> = spec.nics.iter().filter_map(|nic| nic.mac).collect();
    let mut new = Vec::new();
    for nic in spec.nics.iter_mut().filter(|nic| nic.mac.is_none()) {
        match previous.iter().find(|old| old.id == nic.id).map(|old| old.mac) {
            Some(None) => {}
            Some(Some(mac)) if pool.contains(mac) && !specified.contains(&mac) => nic.mac = Some(mac),
            _ => new.push(nic),
        }
    }
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let used = pool.used(context.state);
    let mut free = pool.candidates().filter(|mac| !used.contains(mac) && !specified.contains(mac));
    let exhausted = || {
        let why = format!(
            "it has no mac=, and all {} addresses of the MAC pool are in use; add a range with `quorate mac-pool set`",
            pool.size()
        );
        form::invalid("NIC", why)
    };
    let assign = |nic: &mut Nic| {
        let mac = *nic.mac.insert(free.next().ok_or_else(exhausted)?);
        Ok(MacAssigned { vm, nic: nic.id.clone(), cluster, mac }.into())
    };
    new.into_iter().map(assign).collect()
}
