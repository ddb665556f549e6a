//! Address management (invariant N1). It runs after every rule, so that no way of creating or changing a VM can miss it.
//!
//! A VM holds one address for each NIC on an overlay network, both in its definition and in its running or suspended
//! guest. During a snapshot preview, its former NICs keep their addresses of all kinds and their port forwards for the
//! undo. The same pass checks that the networks, profiles and security groups of all NICs exist.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::{further_addresses, inbound, macs, profiles, state_error, topology};
use crate::collect::CollectMap;
use crate::command::{Actor, Command, StorageCommand, TrafficCommand};
use crate::decide::{Context, validate};
use crate::event::{AddressAssigned, AddressReleased, Event};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::VmId;
use crate::mutant::{self, Mutant, SiteMutant};
use crate::network::Network;
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Nic, State, VmSpec};

/// Appends the releases and assignments that follow from `events`.
pub(in crate::decide) fn reconcile(context: &Context<'_>, events: &mut Vec<Event>) -> Result<(), Rejection> {
    let vms: BTreeSet<VmId> = events.iter().flat_map(|event| affected_vms(context.state, event)).collect();
    if vms.is_empty() {
        return Ok(());
    }
    let (mut state, at) = (context.state.clone(), BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms });
    events.iter().for_each(|event| evolve(&mut state, event, at));
    let mut emit = |state: &mut State, event: Event| {
        evolve(state, &event, at);
        events.push(event);
    };
    for vm in vms {
        let nics = nics_of(&state, vm);
        let pre_preview_nics = state.spec_before_preview(vm).filter(|_| !SiteMutant::PreviewReleasesAddresses.is_on());
        let pre_preview_nics = pre_preview_nics.map(|spec| spec.nics.clone()).unwrap_or_default();
        let kept_nics: Vec<&Nic> = nics.iter().chain(&pre_preview_nics).collect();
        let used_addresses: Vec<_> = kept_nics.iter().filter_map(|nic| state.address_of(vm, nic)).cloned().collect();
        let assigned_addresses = state.vm_addresses.get(&vm).cloned().unwrap_or_default();
        for address in assigned_addresses.into_iter().filter(|address| !used_addresses.contains(address)) {
            emit(&mut state, AddressReleased { vm, nic: address.nic, network: address.network, ip: address.ip }.into());
        }
        for event in inbound::orphan_removal_events(&state, vm, &kept_nics)
            .into_iter()
            .chain(further_addresses::orphan_removal_events(&state, vm, &kept_nics))
        {
            emit(&mut state, event);
        }
        for nic in nics {
            let is_required = is_address_required(context, &state, vm, &nic);
            if is_required {
                macs::check_allowed(&state, vm, &nic)?;
                profiles::check_nic(&state, &nic)?;
                topology::check_nics(&state, vm)?;
            }
            if state.address_of(vm, &nic).is_some() || state.is_on_physical_network(&nic) {
                continue;
            }
            match choose_address(&state, vm, &nic) {
                Ok(ip) => {
                    let is_fixed = nic.ip.is_some();
                    emit(&mut state, AddressAssigned { vm, nic: nic.id, network: nic.network, ip, is_fixed }.into());
                }
                Err(rejection) if is_required => return Err(rejection),
                Err(_) => {}
            }
        }
    }
    Ok(())
}

/// The VMs whose NICs on networks may differ after the event.
fn affected_vms(state: &State, event: &Event) -> Vec<VmId> {
    let has_network_nic = |spec: &VmSpec| spec.nics.iter().any(Nic::is_on_network);
    let has_addresses =
        |vm: &VmId| state.vm_addresses.contains(vm) || state.additional_addresses_by_nic(*vm).next().is_some();
    let (vm, spec) = match event {
        Event::VmDefined(e) => (e.vm, Some(&e.spec)),
        Event::VmSpecChanged(e) => (e.vm, Some(&e.spec)),
        Event::SnapshotRestored(e) => (e.vm, state.snapshots.get(&(e.vm, e.snapshot)).map(|snapshot| &snapshot.spec)),
        Event::SnapshotRemoved(e) if state.spec_before_preview(e.vm).is_some() && has_addresses(&e.vm) => {
            return vec![e.vm];
        }
        Event::VmDeleted(e) => (e.vm, None),
        Event::VmPermitGranted(e) => (e.vm, None),
        Event::VmPermitReleased(e) => (e.vm, None),
        Event::VmObservedDevice(e) => (e.vm, None),
        Event::NicNetworkChanged(e) => (e.vm, None),
        Event::SuspensionDiscarded(e) => (e.vm, None),
        Event::HostRemoved(e) => {
            let lost_suspensions = state.suspensions.iter().filter(|(_, suspension)| suspension.host == e.host);
            return lost_suspensions.map(|(vm, _)| *vm).filter(has_addresses).collect();
        }
        _ => return Vec::new(),
    };
    let had_nic = state.vms.get(&vm).is_some_and(|stored_vm| state.specs_of(&vm, stored_vm).any(has_network_nic));
    if had_nic || spec.is_some_and(|spec| has_network_nic(spec)) { vec![vm] } else { Vec::new() }
}

/// The NICs on networks: the guest's first, and fixed addresses before those that could take them away.
fn nics_of(state: &State, id: VmId) -> Vec<Nic> {
    let Some(vm) = state.vms.get(&id) else { return Vec::new() };
    let held_spec =
        state.active_or_suspended_spec(&id, vm).filter(|_| !mutant::is_on(Mutant::AddressReleasedUnderGuest));
    let all_nics = held_spec.into_iter().chain([&vm.spec]).flat_map(|spec| &spec.nics);
    let mut nics: Vec<Nic> = all_nics.filter(|nic| nic.is_on_network()).cloned().collect();
    nics.sort_by_key(|nic| nic.ip.is_none());
    nics
}

/// Whether the command fails if the NIC gets no address. A finished job or an imported domain must be recorded even if
/// a network is full or missing; that VM then gets its address, or the error, when it starts.
fn is_address_required(context: &Context<'_>, after: &State, id: VmId, nic: &Nic) -> bool {
    let before = context.state.vms.get(&id);
    let granted_spec = after.vms.get(&id).and_then(|vm| vm.granted_spec.as_ref());
    let is_starting =
        before.is_none_or(|vm| vm.permit.is_none()) && granted_spec.is_some_and(|spec| spec.nics.contains(nic));
    let is_same = |old: &Nic| {
        (&old.id, &old.network, &old.profile, old.ip, old.mac) == (&nic.id, &nic.network, &nic.profile, nic.ip, nic.mac)
            && old.security_groups == nic.security_groups
    };
    let is_new = before.is_none_or(|vm| !context.state.specs_of(&id, vm).flat_map(|spec| &spec.nics).any(is_same));
    let is_import = matches!(&context.request.command, Command::Storage(it) if matches!(**it, StorageCommand::DomainImportRecords { .. }));
    // A standby VM must not wait for its failover to find that a network is missing.
    let is_background =
        matches!(context.request.actor, Actor::Host(_) | Actor::LeaderTask(_)) && after.may_run_here(id);
    let is_nic_move = matches!(&context.request.command, Command::Traffic(it)
        if matches!(&**it, TrafficCommand::NicMove { nic: moved, to, .. } if *moved == nic.id && to.network == nic.network));
    is_starting || is_nic_move || is_new && !is_import && !is_background
}

/// Why a NIC would get no address, profile or security group at the next start.
pub fn address_problem(state: &State, vm: VmId, nic: &Nic) -> Option<Rejection> {
    let needs_address = nic.is_on_network() && !state.is_on_physical_network(nic);
    let lacks_address = needs_address && state.address_of(vm, nic).is_none();
    profiles::check_nic(state, nic).err().or_else(|| lacks_address.then(|| choose_address(state, vm, nic).err())?)
}

fn choose_address(state: &State, vm: VmId, nic: &Nic) -> Result<Ipv4Addr, Rejection> {
    let name = &nic.network;
    let Some(network) = state.networks.get(name) else {
        return Err(Rejection::NotFound { noun: EntityKind::Network, name: name.clone() });
    };
    let is_reserved = |range: &Ipv4Net| network.subnet.contains(range) && !SiteMutant::FurtherAddressAssigned.is_on();
    let further_ranges: BTreeMap<Ipv4Net, VmId> =
        state.additional_addresses_on(name).filter(|(it, _)| is_reserved(it)).collect_map();
    let further_range_holder = |ip: Ipv4Addr| {
        let mut ranges = std::iter::successors(Some(Ipv4Net::from(ip)), Ipv4Net::supernet);
        ranges.find_map(|range| further_ranges.get(&range))
    };
    let holder = |ip: Ipv4Addr| state.addresses.get(&(network.vni, ip)).or_else(|| further_range_holder(ip));
    let (first, last) = network.pool().into_inner();
    let Some(ip) = nic.ip else {
        // The search continues after the last assignment, so that a released address is reused as late as possible.
        let cursor = state.address_cursors.get(&network.vni).map(|ip| ip.to_bits());
        let cursor = cursor.filter(|ip| network.pool().contains(ip)).unwrap_or(last);
        let mut candidates = (cursor + 1..=last).chain(first..=cursor).map(Ipv4Addr::from_bits);
        return candidates.find(|ip| holder(*ip).is_none()).ok_or_else(|| {
            let (count, subnet) = (network.pool_size(), network.subnet);
            state_error(name, reasons::subnet_full(&count, &subnet))
        });
    };
    if !network.pool().contains(&ip.to_bits()) {
        return Err(outside_pool_error(name, network, ip));
    }
    let Some(holder_vm) = holder(ip) else { return Ok(ip) };
    Err(state_error(name, reasons::address_in_use(&ip, &describe_holder(state, vm, *holder_vm))))
}

pub(super) fn outside_pool_error(name: &str, network: &Network, ip: Ipv4Addr) -> Rejection {
    let [first, last] = [*network.pool().start(), *network.pool().end()].map(Ipv4Addr::from_bits);
    validate::invalid("IP address", reasons::address_unavailable(&ip, &name, &first, &last))
}

/// Names the VM `other`, as far as the users of `vm` may know it.
pub(super) fn describe_holder(state: &State, vm: VmId, other: VmId) -> String {
    let own_cluster = state.vms.get(&vm).map(|vm| vm.cluster);
    let is_hidden = |cluster| {
        own_cluster.is_some_and(|own_cluster| {
            own_cluster != cluster && (state.is_isolated(own_cluster) || state.is_isolated(cluster))
        })
    };
    let [own_project, other_project] = [vm, other].map(|id| state.recorded_owner(&OwnedObject::Vm(id)));
    match state.vms.get(&other).filter(|_| other != vm) {
        Some(other) if SiteMutant::AddressConflictNamesVm.is_on() => other.name.clone(),
        Some(_) if own_project != other_project => reasons::VM_OF_OTHER_PROJECT.to_owned(),
        Some(other) if is_hidden(other.cluster) => reasons::VM_OF_OTHER_CLUSTER.to_owned(),
        Some(other) => format!("VM {}", other.name),
        None => reasons::OTHER_NIC_OF_VM.to_owned(),
    }
}
