//! Applies the events of projects, and removes the owners and grants of objects that no longer exist.

use super::BatchPosition;
use crate::event::{Event, OwnerChanged};
use crate::ids::{JobId, ProjectId};
use crate::project::{OwnedObject, Ownership, Project};
use crate::state::{Scope, State};

pub(super) fn removed(state: &mut State, project: ProjectId) {
    state.projects.remove(&project);
    state.retain_roles(|_, scope| scope != Scope::Project(project));
    release_project_objects(state, project);
}

pub(super) fn owner_changed(state: &mut State, e: &OwnerChanged, at: BatchPosition) {
    remove_ownership(state, &e.object);
    // A backup records the owner, and only that one can read it.
    if let OwnedObject::Disk(disk) = &e.object {
        state.mark_disk_changed(*disk);
    }
    if let Some(project) = e.to {
        state.owners.insert(e.object.clone(), Ownership { project, since: at.seq });
        state.project_objects.insert((project, e.object.clone()), ());
        if let OwnedObject::Disk(disk) = &e.object {
            state.disk_clusters.remove(disk);
        }
    }
}

/// Runs after every event, so that a later object with the same name inherits nothing.
pub(super) fn cascade(state: &mut State, event: &Event) {
    if let Event::NetworkRemoved(e) = event {
        state.required_groups.remove(&e.name);
    }
    if !state.has_projects() {
        return;
    }
    let mut candidates: Vec<_> = OwnedObject::removed_by(event).into_iter().collect();
    match event {
        Event::ClusterRemoved(e) => {
            revoke_grants(state, |project| project.clusters.remove(&e.cluster));
            release_project_objects(state, e.cluster.into());
        }
        Event::NetworkRemoved(e) => revoke_grants(state, |project| project.networks.remove(&e.name)),
        Event::RepositoryRemoved(e) => revoke_grants(state, |project| project.repositories.remove(&e.name)),
        // Its disks keep their owners, or an import would open them to other tenants.
        Event::DomainRemoved(e) => revoke_grants(state, |project| project.domains.remove(&e.domain)),
        // The end of a task evicts the oldest ended one.
        Event::JobEnded(_)
        | Event::BackupCompleted(_)
        | Event::BackupFailed(_)
        | Event::RepositoryMaintained(_)
        | Event::ObjectBackupCompleted(_)
        | Event::ObjectBackupFailed(_) => {
            candidates.extend(state.owners.iter_from(OwnedObject::Job(JobId(0))).map(|(object, _)| object.clone()));
        }
        _ => {}
    }
    candidates.retain(|object| !object.exists(state) && !state.keeps_owner_while_lost(object));
    candidates.iter().for_each(|object| remove_ownership(state, object));
}

fn remove_ownership(state: &mut State, object: &OwnedObject) {
    if let Some(ownership) = state.owners.remove(object) {
        state.project_objects.remove(&(ownership.project, object.clone()));
    }
}

fn release_project_objects(state: &mut State, project: ProjectId) {
    let objects: Vec<_> = state.objects_of(project).cloned().collect();
    objects.iter().for_each(|object| remove_ownership(state, object));
}

/// `remove` returns whether the project had the grant.
fn revoke_grants(state: &mut State, remove: impl Fn(&mut Project) -> bool) {
    for (id, mut project) in state.projects.to_entries() {
        if remove(&mut project) {
            state.projects.insert(id, project);
        }
    }
}
