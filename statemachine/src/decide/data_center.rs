//! Data centers. Each has its own clusters, storage domains and SPM, and its hosts connect only to its own domains.

use std::collections::BTreeSet;

use super::context::or_not_found;
use super::{Context, Decided, HOSTS_MAX, cluster, validate};
use crate::command::{Actor, Command, StorageCommand};
use crate::event::{DataCenterChanged, DataCenterCreated, DataCenterRemoved, DomainDefined, Event};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::{ClusterId, DataCenterId, DomainId, HostId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{State, VmSpec};
use crate::storage::{Domain, DomainPhase, disks_of};

pub(super) fn create(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    if context.state.data_centers.len() >= HOSTS_MAX {
        return Err(validate::invalid("data center", reasons::too_many_data_centers(&HOSTS_MAX)));
    }
    let data_center = DataCenterId(context.seq.0);
    let name = checked_name(context, data_center, name)?;
    // Older hosts assume one data center. The second event has the feature level that keeps them from getting another.
    let created = DataCenterCreated { data_center, name: name.clone() };
    Ok(Decided::many(vec![created.into(), DataCenterChanged { data_center, name }.into()]))
}

pub(super) fn rename(context: &Context<'_>, data_center: DataCenterId, name: &str) -> Result<Decided, Rejection> {
    let name = checked_name(context, data_center, name)?;
    match context.data_center(data_center)?.name == name {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(DataCenterChanged { data_center, name })),
    }
}

fn checked_name(context: &Context<'_>, data_center: DataCenterId, requested_name: &str) -> Result<String, Rejection> {
    let other_data_centers = context.state.data_centers.iter().filter(|(id, _)| **id != data_center);
    cluster::unique_name(EntityKind::DataCenter, requested_name, other_data_centers.map(|(_, other)| &other.name))
}

pub(super) fn remove(context: &Context<'_>, data_center: DataCenterId) -> Result<Decided, Rejection> {
    Ok(Decided::one(DataCenterRemoved { data_center, name: context.data_center(data_center)?.name.clone() }))
}

/// Detaching has ended all jobs and metadata writes, so the SPMs of the two data centers never both write the domain.
pub(super) fn move_domain(context: &Context<'_>, domain: DomainId, to: DataCenterId) -> Result<Decided, Rejection> {
    let stored_domain = or_not_found(context.state.domains.get(&domain), EntityKind::Domain, domain)?;
    context.data_center(to)?;
    let moved = Decided::one(DomainDefined { domain, definition: Domain { data_center: to, ..stored_domain.clone() } });
    let why = if stored_domain.data_center == to {
        return Ok(Decided::nothing());
    } else if stored_domain.location.local_host().is_some() {
        reasons::DATA_CENTER_CHANGE_LOCAL_DOMAIN.to_owned()
    } else if stored_domain.phase != DomainPhase::Detached {
        // Detaching stops guests, so first report what it would not resolve.
        let mut state_if_detached = context.state.clone();
        state_if_detached.domains.update(&domain, |it| it.phase = DomainPhase::Detached);
        super::references::check(&Context { state: &state_if_detached, ..*context }, &moved.events)?;
        reasons::data_center_change_domain_attached(&stored_domain.name)
    } else {
        return Ok(moved);
    };
    Err(Rejection::StorageState { noun: EntityKind::Domain, name: stored_domain.name.clone(), why })
}

/// The further events of a host that enters a cluster of `to`: its empty local domains follow it.
pub(super) fn move_host(context: &Context<'_>, host: HostId, to: DataCenterId) -> Result<Vec<Event>, Rejection> {
    let (state, name) = (context.state, context.host(host)?.name.clone());
    let local_domains = || state.domains.iter().filter(|(_, domain)| domain.location.local_host() == Some(host));
    let is_used = |id: &DomainId| {
        state.disks.values().any(|it| it.domain == *id) || state.volumes.values().any(|it| it.domain == *id)
    };
    let why = if !state.is_outside_data_center(host, to) {
        return Ok(Vec::new());
    } else if state.data_centers.values().any(|it| it.spm.is_some_and(|spm| spm.host == host)) {
        reasons::data_center_change_spm(&name)
    } else if state.attempts.values().any(|attempt| attempt.host == host) {
        reasons::DATA_CENTER_CHANGE_JOB_RUNNING.to_owned()
    } else if let Some((_, domain)) = local_domains().find(|(id, _)| is_used(id)) {
        reasons::data_center_change_local_disks(&domain.name)
    } else {
        let move_event = |(id, domain): (&DomainId, &Domain)| {
            DomainDefined { domain: *id, definition: Domain { data_center: to, ..domain.clone() } }.into()
        };
        return Ok(local_domains().map(move_event).collect());
    };
    Err(Rejection::HostState { name, why })
}

/// Rejects events that give a VM a disk of another data center, or that order a job across two. It looks at the result,
/// so it covers every command without a rule of its own.
pub(super) fn check(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let Context { state, request, .. } = context;
    // An import recovers what exists, and hosts only finish what was accepted before.
    let is_import =
        matches!(&request.command, Command::Storage(it) if matches!(**it, StorageCommand::DomainImportRecords { .. }));
    if state.data_centers.len() == 1 || is_import || matches!(request.actor, Actor::Host(_)) {
        return Ok(());
    }
    let mut after = (*state).clone();
    events
        .iter()
        .for_each(|event| evolve(&mut after, event, BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms }));
    for event in events {
        let (vm, before) = match event {
            Event::VmDefined(e) => (e.vm, None),
            Event::VmClusterChanged(e) => (e.vm, None),
            Event::VmSpecChanged(e) => (e.vm, state.vms.get(&e.vm).map(|vm| &*vm.spec)),
            Event::JobOrdered(e) => {
                check_job(&after, &e.definition.domains)?;
                continue;
            }
            _ => continue,
        };
        after.vms.get(&vm).map_or(Ok(()), |vm| check_disks(&after, vm.cluster, before, &vm.spec))?;
    }
    Ok(())
}

/// Disks that `before` has are accepted, so that a VM whose domain has moved can still be changed.
pub(super) fn check_disks(
    state: &State,
    cluster: ClusterId,
    before: Option<&VmSpec>,
    spec: &VmSpec,
) -> Result<(), Rejection> {
    let added = disks_of(spec).filter(|disk| before.is_none_or(|before| disks_of(before).all(|old| old != *disk)));
    let mut added_with_domain =
        added.filter_map(|id| state.disks.get(&id)).filter_map(|disk| Some((disk, state.domains.get(&disk.domain)?)));
    match added_with_domain.find(|(_, domain)| Some(domain.data_center) != state.data_center_of(cluster)) {
        Some((disk, domain)) => {
            let why = reasons::disk_in_other_data_center(&domain.name);
            Err(Rejection::StorageState { noun: EntityKind::Disk, name: disk.name.clone(), why })
        }
        None => Ok(()),
    }
}

fn check_job(state: &State, domains: &BTreeSet<DomainId>) -> Result<(), Rejection> {
    let mut domains = domains.iter().filter_map(|id| state.domains.get(id));
    let Some(first) = domains.next() else { return Ok(()) };
    let Some(other) = domains.find(|other| other.data_center != first.data_center) else { return Ok(()) };
    let why = reasons::copy_between_data_centers(&first.name);
    Err(Rejection::StorageState { noun: EntityKind::Domain, name: other.name.clone(), why })
}
