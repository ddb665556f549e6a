//! Keeps the grants and the objects that a project lost after the restore point from returning to it.

use crate::event::{DeviceMappingDefined, Event, OwnerChanged, ProjectDefined, RequiredGroupChanged};
use crate::project::{OwnedObject, Project};
use crate::state::State;

pub(super) fn restrict_grants(state: &State, newest: &State) -> Vec<Event> {
    let events = state.projects.iter().filter_map(|(&project, restored_project)| {
        let newest_project = newest.projects.get(&project)?;
        let definition = Project {
            clusters: &restored_project.clusters & &newest_project.clusters,
            domains: &restored_project.domains & &newest_project.domains,
            networks: &restored_project.networks & &newest_project.networks,
            repositories: &restored_project.repositories & &newest_project.repositories,
            ..restored_project.clone()
        };
        (definition != *restored_project).then(|| ProjectDefined { project, definition }.into())
    });
    events.collect()
}

pub(super) fn restrict_device_grants(state: &State, newest: &State) -> Vec<Event> {
    let events = state.device_mappings.iter().filter_map(|(name, restored_mapping)| {
        let (mut definition, newest_mapping) = (restored_mapping.clone(), newest.device_mappings.get(name));
        definition.projects.retain(|project| newest_mapping.is_some_and(|it| it.projects.contains(project)));
        (definition != *restored_mapping).then(|| DeviceMappingDefined { name: name.clone(), definition }.into())
    });
    events.collect()
}

/// An object that moved to a project newer than the restore point returns to its cluster or to the site. That project
/// cannot be restored, because the log will use its id again.
pub(super) fn sync_owners(state: &State, newest: &State) -> Vec<Event> {
    // The restore has removed all disks, which return with their domains or from backups.
    let is_in_both = |it: &&OwnedObject| {
        !it.is_task() && it.exists(newest) && (matches!(it, OwnedObject::Disk(_)) || it.exists(state))
    };
    let moves = state.owners.changed(&newest.owners).filter(is_in_both).filter_map(|object| {
        let from = state.recorded_owner(object);
        let to = newest.recorded_owner(object).filter(|project| state.project_name(*project).is_some());
        (from != to).then(|| OwnerChanged { object: object.clone(), from, to }.into())
    });
    moves.collect()
}

pub(super) fn sync_required_groups(state: &State, newest: &State) -> Vec<Event> {
    let added = newest.required_groups.iter().filter(|(network, group)| {
        state.required_groups.get(*network) != Some(*group)
            && state.security_groups.contains(group)
            && OwnedObject::network(network).exists(state)
    });
    added
        .map(|(network, group)| RequiredGroupChanged { network: network.clone(), group: Some(group.clone()) }.into())
        .collect()
}
