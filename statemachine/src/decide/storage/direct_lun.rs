//! Rejects a result in which a direct LUN has a second user. It runs after every rule, so that no way of changing a VM
//! or a domain can miss it. Each host repeats the check for the names that only it can resolve.

use super::RuleResult;
use crate::command::{Actor, Command, StorageCommand};
use crate::decide::{Context, permission, validate};
use crate::event::Event;
use crate::ids::{DomainId, VmId};
use crate::reasons;
use crate::state::{State, VmSpec, Volume};
use crate::storage::direct_lun::{direct_lun_wwid, wwid_in_name};
use crate::storage::{Domain, DomainPlace};

pub(in crate::decide) fn check_events(context: &Context<'_>, events: &[Event]) -> RuleResult {
    events.iter().try_for_each(|event| match event {
        Event::DomainDefined(e) => check_domain(context.state, e.domain, &e.definition.location),
        _ if is_exempt_from_definition_check(context) => Ok(()),
        Event::DiskDefined(e) if context.state.luns.contains(&e.disk) && !context.state.disks.contains(&e.disk) => {
            Err(validate::invalid("id", reasons::LUN_ID_IN_USE))
        }
        Event::VmDefined(e) => check_spec(context, e.vm, &e.spec),
        Event::VmSpecChanged(e) => check_spec(context, e.vm, &e.spec),
        // The leader creates the VMs of a pool, so the LUN would outlast the admin's decision to attach it.
        Event::TemplateDefined(e) if e.definition.spec.disks.iter().any(|it| direct_lun_wwid(&it.path).is_some()) => {
            Err(validate::invalid("template", reasons::DIRECT_LUN_IN_TEMPLATE))
        }
        _ => Ok(()),
    })
}

/// A finished job or an imported domain must be recorded in any case. Of two VMs with one LUN, only one then starts.
pub(super) fn is_exempt_from_definition_check(context: &Context<'_>) -> bool {
    match &context.request.command {
        Command::Storage(command) if matches!(**command, StorageCommand::DomainImportRecords { .. }) => true,
        _ => matches!(context.request.actor, Actor::Host(_) | Actor::LeaderTask(_)),
    }
}

/// Checks only what `spec` adds, so that a VM with a conflict can still be changed.
pub(super) fn check_spec(context: &Context<'_>, id: VmId, spec: &VmSpec) -> RuleResult {
    let state = context.state;
    let is_new = |volume: &Volume<'_>| {
        let old_specs = state.vms.get(&id).into_iter().flat_map(|vm| state.lun_specs_of(id, vm));
        old_specs.flat_map(VmSpec::volumes).all(|old| old != *volume)
    };
    for volume in spec.volumes() {
        let Some(wwid) = wwid_in_name(volume.path).filter(|_| is_new(&volume)) else { continue };
        if direct_lun_wwid(volume.path).is_some() {
            // No `allowed_paths` limits which LUNs a WWID reaches.
            permission::require_site_admin(context, reasons::DIRECT_LUN_NEEDS_SITE_ADMIN)?;
            if let Some(domain) = domain_with_wwid(state, &wwid) {
                return Err(validate::invalid("disk path", reasons::lun_of_domain(&wwid, &domain.name)));
            }
        }
        let clashes = |spec: &VmSpec| spec.volumes().any(|other| is_conflicting_use(&volume, &wwid, &other));
        let mut other_vms = state.vms.iter().filter(|(other, _)| **other != id);
        if let Some((_, other)) = other_vms.find(|(other, vm)| state.lun_specs_of(**other, vm).any(clashes)) {
            return Err(validate::invalid(
                "disk path",
                reasons::lun_not_shared(&wwid, &context.visible_vm_name(other)),
            ));
        }
    }
    Ok(())
}

/// Another VM whose guest has the same direct LUN open. Unlike the index of open volumes, this compares WWIDs.
pub(in crate::decide) fn conflicting_vm(state: &State, vm: VmId, volume: &Volume<'_>) -> Option<VmId> {
    let wwid = wwid_in_name(volume.path)?;
    let mut held_specs =
        state.vms.iter().filter_map(|(id, other)| Some((*id, state.active_or_suspended_spec(id, other)?)));
    let clashes = |spec: &VmSpec| spec.volumes().any(|other| is_conflicting_use(volume, &wwid, &other));
    held_specs.find(|(id, spec)| *id != vm && clashes(spec)).map(|(id, _)| id)
}

/// Two definitions may have the same host path, as in earlier releases.
fn is_conflicting_use(volume: &Volume<'_>, wwid: &str, other: &Volume<'_>) -> bool {
    [volume, other].iter().any(|it| direct_lun_wwid(it.path).is_some())
        && wwid_in_name(other.path).as_deref() == Some(wwid)
        && volume.conflicts_with(&Volume { path: volume.path, ..*other })
}

fn lun_names(location: &DomainPlace) -> &[String] {
    if let DomainPlace::Block { luns, .. } = location { luns } else { &[] }
}

/// The domain that names this LUN by its WWID.
pub(super) fn domain_with_wwid<'a>(state: &'a State, wwid: &str) -> Option<&'a Domain> {
    let has_wwid = |name: &String| wwid_in_name(name).is_some_and(|other| other.eq_ignore_ascii_case(wwid));
    state.domains.values().find(|domain| lun_names(&domain.location).iter().any(has_wwid))
}

fn check_domain(state: &State, id: DomainId, location: &DomainPlace) -> RuleResult {
    let old_luns = state.domains.get(&id).map_or(&[][..], |domain| lun_names(&domain.location));
    for wwid in lun_names(location).iter().filter(|name| !old_luns.contains(name)).filter_map(|name| wwid_in_name(name))
    {
        if let Some((_, vm)) = state.direct_luns().find(|(other, _)| other.eq_ignore_ascii_case(&wwid)) {
            return Err(validate::invalid("lun", reasons::lun_of_vm(&wwid, &vm.name)));
        }
        if let Some((_, lun)) = state.lun_with_wwid(&wwid) {
            return Err(validate::invalid("lun", reasons::lun_registered(&wwid, &lun.name)));
        }
    }
    Ok(())
}
