//! Applies the events of the hosts' own networks.

use crate::event;
use crate::ids::{HostId, Seq};
use crate::network::{ChangeOutcome, ChangeStep, HostNetworking, PendingChange};
use crate::state::State;

pub(super) fn requested(state: &mut State, e: &event::HostNetworkChangeRequested, order: Seq) {
    let pending = PendingChange { order, change: e.change.clone(), step: ChangeStep::Trial };
    update(state, e.host, |known| known.pending = Some(pending));
}

pub(super) fn advanced(state: &mut State, e: &event::HostNetworkChangeAdvanced) {
    update(state, e.host, |known| known.pending.iter_mut().for_each(|pending| pending.step = e.step));
}

pub(super) fn ended(state: &mut State, e: &event::HostNetworkChangeEnded) {
    let outcome = ChangeOutcome { order: e.order, failure: e.failure.clone() };
    update(state, e.host, |known| (known.pending, known.last) = (None, Some(outcome)));
}

pub(super) fn reported(state: &mut State, e: &event::HostNetworkReported) {
    update(state, e.host, |known| known.status = e.status.clone());
}

pub(super) fn role_changed(state: &mut State, e: &event::NetworkRoleChanged) {
    match e.subnet {
        Some(subnet) => state.network_roles.insert((e.cluster, e.role), subnet),
        None => drop(state.network_roles.remove(&(e.cluster, e.role))),
    }
}

fn update(state: &mut State, host: HostId, change: impl FnOnce(&mut HostNetworking)) {
    let mut known = state.host_networks.get(&host).cloned().unwrap_or_default();
    change(&mut known);
    state.host_networks.insert(host, known);
}
