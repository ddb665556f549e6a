//! Projects (ADR 63). [`selection`] determines the project of a request, [`ownership`] records and moves owners, and
//! [`placement`] checks the resulting state.

pub(super) mod ownership;
pub(super) mod placement;
pub(super) mod selection;

use super::context::or_not_found;
use super::table::command_table;
use super::{Context, Decided, cluster, composite, metadata, quota, validate};
use crate::command::{CreatingCommand, ProjectChange, ProjectCommand};
use crate::event::{ProjectDefined, ProjectRemoved};
use crate::project::{OwnedObject, Project, ProjectId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::State;

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &ProjectCommand) -> Result<Decided, Rejection>;

    Create { name, change }: level 13, role Admin => create(context, name, change);
    Change { project, name, change }: level 13, role Admin => set(context, *project, name.as_deref(), change);
    Remove { project }: level 13, role Admin => remove(context, *project);
    Assign { objects, project }: level 13, role Admin => ownership::assign(context, objects, *project);
}

pub(super) fn decide_in_project(
    context: &Context<'_>,
    project: ProjectId,
    command: &CreatingCommand,
) -> Result<Decided, Rejection> {
    find_project_name(context.state, project)?;
    composite::decide_part(&Context { project: Some(project), ..*context }, command.clone().into())
}

fn create(context: &Context<'_>, name: &str, change: &ProjectChange) -> Result<Decided, Rejection> {
    if context.state.projects.len() >= Project::MAX {
        return Err(validate::invalid("project", reasons::site_limit(&Project::MAX)));
    }
    define(context, ProjectId(context.seq.0), &Project::default(), name, change)
}

fn set(
    context: &Context<'_>,
    project: ProjectId,
    name: Option<&str>,
    change: &ProjectChange,
) -> Result<Decided, Rejection> {
    let is_quota_only = name.is_none() && *change == ProjectChange { quota: change.quota, ..ProjectChange::default() };
    if let Some(cluster) = context.state.built_in_cluster(project).filter(|_| is_quota_only) {
        return quota::set(context, cluster, change.quota.applied_to(context.state.project_quota(project)));
    }
    let stored_project = find_stored_project(context.state, project)?;
    define(context, project, stored_project, name.unwrap_or(&stored_project.name), change)
}

fn define(
    context: &Context<'_>,
    project: ProjectId,
    before: &Project,
    name: &str,
    change: &ProjectChange,
) -> Result<Decided, Rejection> {
    let state = context.state;
    cluster::unique_name(EntityKind::Project, name, state.clusters.values().map(|it| &it.name))?;
    let other_names = state.projects.iter().filter(|(id, _)| **id != project).map(|(_, it)| &it.name);
    let definition = Project {
        name: cluster::unique_name(EntityKind::Project, name, other_names)?,
        description: change.description.as_ref().unwrap_or(&before.description).clone(),
        quota: change.quota.applied_to(before.quota),
        clusters: change.clusters.as_ref().unwrap_or(&before.clusters).clone(),
        domains: change.domains.as_ref().unwrap_or(&before.domains).clone(),
        networks: change.networks.as_ref().unwrap_or(&before.networks).clone(),
        repositories: change.repositories.as_ref().unwrap_or(&before.repositories).clone(),
    };
    validate::text("description", &definition.description, metadata::DESCRIPTION_MAX)?;
    definition.clusters.iter().try_for_each(|id| context.cluster(*id).map(drop))?;
    definition
        .domains
        .iter()
        .try_for_each(|id| or_not_found(state.domains.get(id), EntityKind::Domain, id).map(drop))?;
    for name in definition.networks.difference(&before.networks) {
        validate::text("network name", name, validate::NOTE_MAX)?;
        let network = OwnedObject::network(name);
        or_not_found(network.name(state), EntityKind::Network, name)?;
        if state.owner_of(&network).is_some_and(|owner| owner != project) {
            return Err(state_error(EntityKind::Network, name, reasons::NETWORK_OF_OTHER_PROJECT));
        }
    }
    for name in &definition.repositories {
        validate::text("repository name", name, validate::NOTE_MAX)?;
        or_not_found(state.repositories.get(name), EntityKind::Repository, name)?;
    }
    Ok(if definition == *before { Decided::nothing() } else { Decided::one(ProjectDefined { project, definition }) })
}

fn remove(context: &Context<'_>, project: ProjectId) -> Result<Decided, Rejection> {
    let name = find_stored_project(context.state, project)?.name.clone();
    Ok(Decided::one(ProjectRemoved { project, name }))
}

fn describe(state: &State, object: &OwnedObject) -> Option<String> {
    Some(format!("{} {}", object.kind().label(), object.name(state)?))
}

fn find_project_name(state: &State, project: ProjectId) -> Result<&str, Rejection> {
    or_not_found(state.project_name(project), EntityKind::Project, project)
}

fn find_stored_project(state: &State, project: ProjectId) -> Result<&Project, Rejection> {
    let name = find_project_name(state, project)?;
    state.projects.get(&project).ok_or_else(|| state_error(EntityKind::Project, name, reasons::PROJECT_BUILT_IN))
}

fn state_error(noun: EntityKind, name: &str, why: impl Into<String>) -> Rejection {
    Rejection::StorageState { noun, name: name.to_owned(), why: why.into() }
}
