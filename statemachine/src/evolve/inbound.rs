//! Applies the events of port forwards, floating IP addresses and the API address.

use crate::event;
use crate::ids::{HostId, Seq};
use crate::network::{ApiAddress, ApiPhase, FloatingIp, ForwardTarget, HostPort};
use crate::state::State;

pub(super) fn forward_created(state: &mut State, e: &event::PortForwardCreated) {
    let target = ForwardTarget { nic: e.nic.clone(), port: e.target_port };
    state.port_forwards.insert((e.vm, HostPort { protocol: e.protocol, port: e.port }), target);
}

pub(super) fn forward_removed(state: &mut State, e: &event::PortForwardRemoved) {
    state.port_forwards.remove(&(e.vm, HostPort { protocol: e.protocol, port: e.port }));
}

pub(super) fn range_changed(state: &mut State, e: &event::FloatingRangeChanged) {
    match e.range {
        Some(range) => state.floating_ranges.insert(e.network.clone(), range),
        None => drop(state.floating_ranges.remove(&e.network)),
    }
}

pub(super) fn floating_created(state: &mut State, e: &event::FloatingIpCreated, created_seq: Seq) {
    state.floating_ips.insert(e.ip, FloatingIp { network: e.network.clone(), created_seq, vm: None });
}

pub(super) fn floating_attached(state: &mut State, e: &event::FloatingIpAttached) {
    state.floating_ips.update(&e.ip, |floating| floating.vm = Some(e.vm));
    state.floating_attachments.insert((e.vm, e.ip), e.nic.clone());
}

pub(super) fn floating_detached(state: &mut State, e: &event::FloatingIpDetached) {
    state.floating_ips.update(&e.ip, |floating| floating.vm = None);
    state.floating_attachments.remove(&(e.vm, e.ip));
}

/// A change of only the port keeps the holder. Of any other address, it is unknown which host may still have it.
pub(super) fn api_address_changed(state: &mut State, e: &event::ApiAddressChanged, since: Seq) {
    let previous = state.api_addresses.remove(&e.site);
    let Some(address) = e.address else { return };
    let api_address = match previous.filter(|previous| previous.address.ip() == address.ip()) {
        Some(previous) if previous.phase == ApiPhase::Active => {
            ApiAddress { address, since, phase: ApiPhase::Released, ..previous }
        }
        _ => ApiAddress {
            address,
            holder: None,
            since,
            phase: ApiPhase::Waiting { former: None },
            failed_hosts: [].into(),
        },
    };
    state.api_addresses.insert(e.site, api_address);
}

pub(super) fn api_address_assigned(state: &mut State, holder: Option<HostId>, since: Seq) {
    update_api_address(state, |api| {
        // While the holder waits, an earlier one may have the address.
        let former_holder = api.holder.filter(|_| !matches!(api.phase, ApiPhase::Waiting { .. }));
        (api.holder, api.since, api.phase) = (holder, since, ApiPhase::Waiting { former: former_holder });
    });
}

pub(super) fn set_api_phase(state: &mut State, phase: ApiPhase) {
    update_api_address(state, |api| {
        match phase {
            ApiPhase::Active => api.failed_hosts.clear(),
            ApiPhase::Failed(_) => api.failed_hosts.extend(api.holder),
            ApiPhase::Waiting { .. } | ApiPhase::Released => {}
        }
        api.phase = phase;
    });
}

pub(super) fn remove_host(state: &mut State, host: HostId) {
    if let Some(since) = state.api_address().filter(|api| api.holder == Some(host)).map(|api| api.since) {
        api_address_assigned(state, None, since);
    }
}

fn update_api_address(state: &mut State, change: impl FnOnce(&mut ApiAddress)) {
    let site = state.api_addresses.iter().next().map(|(site, _)| *site);
    if let Some(site) = site {
        state.api_addresses.update(&site, change);
    }
}
