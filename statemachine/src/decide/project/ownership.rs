//! Records the owners of new and deleted objects, and moves objects between projects.

use std::collections::{BTreeMap, BTreeSet};

use super::{find_project_name, placement, state_error};
use crate::decide::context::or_not_found;
use crate::decide::{Context, Decided, validate};
use crate::event::{DiskClusterAssigned, Event, OwnerChanged};
use crate::ids::{DiskId, VmId};
use crate::project::{OwnedObject, ProjectId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{State, VmSpec};
use crate::storage::{DiskContent, DiskOwner, disks_of, exclusive_disks_of};

/// Keeps the batch below its size limit.
const MAX_MOVED_OBJECTS: usize = 5000;

/// Appends the owner of each object that the events create or delete.
pub(in crate::decide) fn append_owner_events(context: &Context<'_>, events: &mut Vec<Event>) {
    let state = context.state;
    let is_relevant = |event: &Event| {
        matches!(event, Event::VmSpecChanged(_))
            || OwnedObject::defined_by(event).or_else(|| OwnedObject::removed_by(event)).is_some()
    };
    if context.project.is_none() && state.owners.is_empty() || !events.iter().any(is_relevant) {
        return;
    }
    let after = context.state_after(events);
    let mut owners = BTreeMap::new();
    for event in events.iter() {
        if let Some(object) = OwnedObject::defined_by(event).filter(|it| !it.exists(state) && it.exists(&after)) {
            let project = context.project.or_else(|| inherited_owner(context, event));
            owners.extend(project.map(|project| (object, Some(project))));
        }
        let removed =
            OwnedObject::removed_by(event).filter(|it| !it.exists(&after) && !after.keeps_owner_while_lost(it));
        owners.extend(removed.map(|object| (object, None)));
        // A disk that nobody owns or uses joins the project of the first VM that attaches it.
        let (project, spec) = match event {
            Event::VmDefined(e) => (context.project, &e.spec),
            Event::VmSpecChanged(e) => (state.recorded_owner(&OwnedObject::Vm(e.vm)), &e.spec),
            _ => continue,
        };
        let is_unowned_disk = |disk: &DiskId| {
            project.is_some()
                && is_vm_disk(&after, *disk)
                && state.owner_of(&OwnedObject::Disk(*disk)).is_none()
                && (!state.disks.contains(disk) || state.vms_using_disk(*disk).next().is_none())
        };
        owners.extend(disks_of(spec).filter(is_unowned_disk).map(|disk| (OwnedObject::Disk(disk), project)));
    }
    events.extend(owners.into_iter().flat_map(|(object, project)| owner_change_events(state, &after, object, project)));
}

/// A job belongs to the owner of what it works on. Disks keep their owner while their domain is detached, so an imported
/// VM or template returns to its project.
fn inherited_owner(context: &Context<'_>, event: &Event) -> Option<ProjectId> {
    let state = context.state;
    let disk_owner = |disk: DiskId| state.recorded_owner(&OwnedObject::Disk(disk));
    let vm_owner = |vm: VmId| state.recorded_owner(&OwnedObject::Vm(vm));
    match event {
        Event::JobOrdered(e) => {
            e.definition.vm.map_or_else(|| e.definition.locks.iter().copied().find_map(disk_owner), vm_owner)
        }
        Event::BackupTaskOrdered(e) => e.definition.work.vm().and_then(vm_owner),
        Event::TemplateDefined(e) => owner_of_disks(state, &e.definition.spec),
        Event::VmDefined(e) if placement::is_import(context) => owner_of_disks(state, &e.spec),
        _ => None,
    }
}

pub(in crate::decide) fn owner_of_disks(state: &State, spec: &VmSpec) -> Option<ProjectId> {
    exclusive_disks_of(spec).find_map(|disk| state.recorded_owner(&OwnedObject::Disk(disk)))
}

fn is_vm_disk(state: &State, disk: DiskId) -> bool {
    state
        .disks
        .get(&disk)
        .is_some_and(|it| it.content != DiskContent::Iso && !matches!(it.owner, DiskOwner::Template(_)))
}

/// A built-in project owns VMs and their disks through its cluster, without an entry.
fn owner_change_events(before: &State, after: &State, object: OwnedObject, project: Option<ProjectId>) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    let to = match (&object, project.and_then(|project| after.built_in_cluster(project))) {
        (OwnedObject::Vm(_) | OwnedObject::Job(_), Some(_)) => None,
        (OwnedObject::Disk(disk), Some(cluster)) if is_vm_disk(after, *disk) => {
            if after.disk_clusters.get(disk) != Some(&cluster) {
                events.push(DiskClusterAssigned { disk: *disk, cluster }.into());
            }
            None
        }
        _ => project,
    };
    let from = before.recorded_owner(&object);
    if from != to {
        events.push(OwnerChanged { object, from, to }.into());
    }
    events
}

pub(super) fn assign(
    context: &Context<'_>,
    objects: &[OwnedObject],
    project: Option<ProjectId>,
) -> Result<Decided, Rejection> {
    let state = context.state;
    project.map(|project| find_project_name(state, project)).transpose()?;
    let mut new_owners = BTreeMap::new();
    for object in objects.iter().collect::<BTreeSet<_>>() {
        let name = or_not_found(object.name(state), object.kind(), object.key_text())?;
        if object.is_task() {
            return Err(state_error(object.kind(), &name, reasons::TASK_NOT_ASSIGNABLE));
        }
        collect_new_owners(state, object.clone(), project, &mut new_owners)?;
        if new_owners.len() > MAX_MOVED_OBJECTS {
            return Err(validate::invalid("objects", reasons::too_many_items(&MAX_MOVED_OBJECTS)));
        }
    }
    // The former project's members could still read or cancel a task.
    let job_objects = state
        .jobs
        .values()
        .flat_map(|job| job.locks.iter().copied().map(OwnedObject::Disk).chain(job.vm.map(OwnedObject::Vm)));
    let members = state.pending_backup_groups().flat_map(|(_, group)| &group.members).map(|member| member.vm);
    let backup_vms = state.backup_tasks.values().filter_map(|task| task.work.vm()).chain(members).map(OwnedObject::Vm);
    let object_backups =
        state.backup_tasks.iter().filter_map(|(id, _)| state.object_of_task(*id)?.to_owned_object(state));
    if let Some(busy_object) =
        job_objects.chain(backup_vms).chain(object_backups).find(|object| new_owners.contains_key(object))
    {
        return Err(state_error(
            busy_object.kind(),
            &busy_object.name(state).unwrap_or_default(),
            reasons::ASSIGN_DURING_TASK,
        ));
    }
    Ok(Decided::many(
        new_owners.into_iter().flat_map(|(object, to)| owner_change_events(state, state, object, to)).collect(),
    ))
}

/// Adds the object, and those that move with it.
fn collect_new_owners(
    state: &State,
    object: OwnedObject,
    project: Option<ProjectId>,
    new_owners: &mut BTreeMap<OwnedObject, Option<ProjectId>>,
) -> Result<(), Rejection> {
    match &object {
        OwnedObject::Vm(id) => {
            let vm = or_not_found(state.vms.get(id), object.kind(), id)?;
            let owner = project.unwrap_or(vm.cluster.into());
            placement::check_cluster(state, owner, vm.cluster)?;
            let snapshot_disks = state.snapshots_of(*id).into_iter().flat_map(|(_, it)| it.volumes.keys().copied());
            let snapshot_disks =
                snapshot_disks.chain(state.spec_before_preview(*id).into_iter().flat_map(exclusive_disks_of));
            let disks =
                state.specs_of(id, vm).flat_map(disks_of).chain(snapshot_disks).filter(|disk| is_vm_disk(state, *disk));
            new_owners.extend(disks.map(|disk| (OwnedObject::Disk(disk), Some(owner))));
            let addresses = state.floating_ips_of(*id).map(|(ip, _)| OwnedObject::FloatingIp(ip));
            new_owners.extend(addresses.filter(|ip| state.owners.contains(ip)).map(|ip| (ip, project)));
        }
        OwnedObject::Template(_) => {
            for (_, template) in state.versions_of(&object.name(state).unwrap_or_default()) {
                new_owners.extend(exclusive_disks_of(&template.spec).map(|disk| (OwnedObject::Disk(disk), project)));
            }
        }
        OwnedObject::SecurityGroup(_) if project.is_some() => {
            // The project's members could change its rules.
            let name = object.name(state).unwrap_or_default();
            if let Some((network, _)) = state.required_groups.iter().find(|(_, group)| **group == name) {
                return Err(state_error(object.kind(), &name, reasons::group_still_required(network)));
            }
        }
        OwnedObject::Pool(key) => {
            let mut members = state.members_of(state.pool_name(*key).unwrap_or_default());
            members.try_for_each(|(vm, _)| collect_new_owners(state, OwnedObject::Vm(vm), project, new_owners))?;
        }
        _ => {}
    }
    new_owners.entry(object).or_insert(project);
    Ok(())
}
