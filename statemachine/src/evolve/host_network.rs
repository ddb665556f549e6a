//! Applies the events of the hosts' own networks.

use crate::event;
use crate::ids::{HostId, Seq};
use crate::network::{ChangeOutcome, ChangeStep, HostNetworkOptions, HostNetworking, HostOptionsRecord, PendingChange};
use crate::state::State;

pub(super) fn change_requested(state: &mut State, e: &event::HostNetworkChangeRequested, request_seq: Seq) {
    let pending = PendingChange { request_seq, change: e.change.clone(), step: ChangeStep::Trial };
    update(state, e.host, |record| record.pending = Some(pending));
}

pub(super) fn change_advanced(state: &mut State, e: &event::HostNetworkChangeAdvanced) {
    update(state, e.host, |record| record.pending.iter_mut().for_each(|pending| pending.step = e.step));
}

pub(super) fn change_ended(state: &mut State, e: &event::HostNetworkChangeEnded) {
    let outcome = ChangeOutcome { request_seq: e.order, failure: e.failure.clone() };
    update(state, e.host, |record| (record.pending, record.last) = (None, Some(outcome)));
    update_options(state, e.host, |record| record.pending = HostNetworkOptions::default());
}

pub(super) fn status_reported(state: &mut State, e: &event::HostNetworkReported) {
    update(state, e.host, |record| record.status = e.status.clone());
}

pub(super) fn options_requested(state: &mut State, e: &event::HostNetworkOptionsRequested) {
    update_options(state, e.host, |record| record.pending = e.options.clone());
}

pub(super) fn options_reported(state: &mut State, e: &event::HostNetworkOptionsReported) {
    update_options(state, e.host, |record| record.current = e.options.clone());
}

pub(super) fn role_changed(state: &mut State, e: &event::NetworkRoleChanged) {
    match e.subnet {
        Some(subnet) => state.network_roles.insert((e.cluster, e.role), subnet),
        None => drop(state.network_roles.remove(&(e.cluster, e.role))),
    }
}

fn update(state: &mut State, host: HostId, change: impl FnOnce(&mut HostNetworking)) {
    let mut networking = state.host_networks.get(&host).cloned().unwrap_or_default();
    change(&mut networking);
    state.host_networks.insert(host, networking);
}

/// A host without options has no entry, so that the state has the same digest as in a release without them.
fn update_options(state: &mut State, host: HostId, change: impl FnOnce(&mut HostOptionsRecord)) {
    let mut options = state.network_options(host);
    change(&mut options);
    match options == HostOptionsRecord::default() {
        true => drop(state.host_network_options.remove(&host)),
        false => state.host_network_options.insert(host, options),
    }
}
