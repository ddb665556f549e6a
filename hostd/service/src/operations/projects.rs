//! Projects, and moving objects between them.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::problem::Code;
use hostd_api::project::{ProjectAssign, ProjectBody, ProjectObjectKind, ProjectObjectView, ProjectQuery, ProjectView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::role::{RoleAssignment, ScopeKind};
use hostd_api::storage::find as find_stored;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{ProjectChange, ProjectCommand};
use statemachine::project::OwnedObject;
use statemachine::quota::{self, QuotaUsage};
use statemachine::rejection::EntityKind;
use statemachine::state::UserRole;
use statemachine::{ProjectId, Rejection, State, names};

use super::project_access::find_project;
use super::{FilteredReader, Writer};
use crate::auth::{Caller, Right};

/// The created projects that the caller has a role on.
pub async fn list(reader: &FilteredReader, query: &ProjectQuery) -> Result<List<ProjectView>, Problem> {
    let read = ReadQuery { min_seq: query.min_seq, consistency: query.consistency, at: query.at };
    let fold = reader.host.member.read(&read).await?;
    let mut ids: Vec<ProjectId> = fold.state.projects.iter().map(|(id, _)| *id).collect();
    if let Some(vm) = &query.vm {
        // An unknown VM gives the same result as one of another project.
        let owner = find::vm(&fold.state, vm).ok().and_then(|vm| fold.state.project_of_vm(vm));
        ids.retain(|id| Some(*id) == owner);
    }
    Ok(List { applied_seq: fold.head.seq, items: views(reader, &fold.state, ids, query.objects.unwrap_or(true)) })
}

pub async fn objects(
    reader: &FilteredReader,
    name: &str,
    query: &ReadQuery,
) -> Result<List<ProjectObjectView>, Problem> {
    let project = show(reader, name, query).await?;
    Ok(List { applied_seq: project.applied_seq, items: project.item.objects })
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<ProjectView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    // `views` checks the caller's current role, which a past state does not have.
    let id = find_project(Caller::Root, &fold.state, name)?;
    let item = views(reader, &fold.state, vec![id], true).pop();
    Ok(Item {
        applied_seq: fold.head.seq,
        item: item.ok_or_else(|| find_stored::not_found(EntityKind::Project, name))?,
    })
}

fn views(reader: &FilteredReader, state: &State, mut ids: Vec<ProjectId>, with_objects: bool) -> Vec<ProjectView> {
    let current_fold = reader.host.member.current_fold();
    let role_on = |id: ProjectId| {
        let caller = reader.caller.with_scope(&current_fold.state, state.project_scope(id));
        let roles = [
            (Right::Administer, UserRole::Admin),
            (Right::Operate, UserRole::Operator),
            (Right::Read, UserRole::Viewer),
        ];
        roles.into_iter().find(|(right, _)| caller.require(*right).is_ok()).map(|(_, role)| role)
    };
    ids.retain(|id| role_on(*id).is_some());
    if ids.is_empty() {
        return Vec::new();
    }
    let mut members: BTreeMap<String, Vec<RoleAssignment>> = BTreeMap::new();
    for assignment in RoleAssignment::all(state).into_iter().filter(|it| it.scope == ScopeKind::Project) {
        members.entry(assignment.object.clone().unwrap_or_default()).or_default().push(assignment);
    }
    let view = |(id, usage): (ProjectId, QuotaUsage)| {
        let (name, project) = (state.project_name(id)?, state.projects.get(&id).cloned().unwrap_or_default());
        let mut objects: Vec<ProjectObjectView> = Vec::new();
        if with_objects {
            objects.extend(state.objects_of(id).filter_map(|object| object_view(state, object)));
            objects.sort();
        }
        let clusters = state.project_clusters(id);
        Some(ProjectView {
            id: id.0,
            name: name.to_owned(),
            description: project.description,
            limits: state.project_quota(id),
            usage,
            clusters: clusters.iter().filter_map(|id| Some(state.clusters.get(id)?.name.clone())).collect(),
            domains: project.domains.iter().filter_map(|id| Some(state.domains.get(id)?.name.clone())).collect(),
            networks: project.networks.into_iter().collect(),
            repositories: project.repositories.into_iter().collect(),
            members: members.remove(name).unwrap_or_default(),
            role: role_on(id)?,
            objects,
        })
    };
    quota::project_usage(state, ids).into_iter().filter_map(view).collect()
}

fn object_view(state: &State, object: &OwnedObject) -> Option<ProjectObjectView> {
    let (kind, id) = match object {
        OwnedObject::Vm(id) => (ProjectObjectKind::Vm, Some(id.to_string())),
        OwnedObject::Disk(id) => (ProjectObjectKind::Disk, Some(id.to_string())),
        OwnedObject::Template(_) => (ProjectObjectKind::Template, None),
        OwnedObject::Pool(_) => (ProjectObjectKind::Pool, None),
        OwnedObject::Network(_) => (ProjectObjectKind::Network, None),
        OwnedObject::SecurityGroup(_) => (ProjectObjectKind::SecurityGroup, None),
        OwnedObject::FloatingIp(_) => (ProjectObjectKind::FloatingIp, None),
        OwnedObject::BackupSchedule(_) => (ProjectObjectKind::BackupSchedule, None),
        OwnedObject::Job(_) | OwnedObject::BackupTask(_) => return None,
    };
    let name = object.name(state)?;
    Some(ProjectObjectView { kind, id: id.unwrap_or_else(|| name.clone()), name })
}

fn find_all<T: Ord>(
    names: Option<&[String]>,
    find: impl Fn(&str) -> Result<T, Rejection>,
) -> Result<Option<BTreeSet<T>>, Rejection> {
    names.map(|names| names.iter().map(|name| find(name)).collect()).transpose()
}

fn resolve_change(state: &State, body: &ProjectBody) -> Result<ProjectChange, Rejection> {
    Ok(ProjectChange {
        description: body.description.clone(),
        quota: body.limits.unwrap_or_default().into(),
        clusters: find_all(body.clusters.as_deref(), |name| find::cluster(state, name))?,
        domains: find_all(body.domains.as_deref(), |name| find_stored::domain(state, name))?,
        networks: body.networks.clone().map(BTreeSet::from_iter),
        repositories: find_all(body.repositories.as_deref(), |name| Ok(names::to_nfc(name)))?,
    })
}

pub async fn create(writer: &Writer, body: ProjectBody) -> Result<WriteResponse, Problem> {
    let change = writer.resolve(|state| resolve_change(state, &body)).await?;
    let name = body.name.ok_or_else(|| Problem::new(Code::BadRequest, "a new project needs a name"))?;
    writer.write(ProjectCommand::Create { name, change }.into()).await
}

pub async fn change(writer: &Writer, name: &str, body: ProjectBody) -> Result<WriteResponse, Problem> {
    let project = writer.resolve(|state| find_project(writer.caller, state, name)).await?;
    let change = writer.resolve(|state| resolve_change(state, &body)).await?;
    writer.write(ProjectCommand::Change { project, name: body.name, change }.into()).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let project = writer.resolve(|state| find_project(writer.caller, state, name)).await?;
    writer.write(ProjectCommand::Remove { project }.into()).await
}

fn find_object(state: &State, kind: ProjectObjectKind, name: &str) -> Result<OwnedObject, Rejection> {
    let object = match kind {
        ProjectObjectKind::Vm => OwnedObject::Vm(find::vm(state, name)?),
        ProjectObjectKind::Disk => OwnedObject::Disk(find_stored::disk(state, name)?),
        ProjectObjectKind::Template => OwnedObject::template(&names::to_nfc(name)),
        ProjectObjectKind::Pool => OwnedObject::pool(&names::to_nfc(name)),
        ProjectObjectKind::Network => OwnedObject::network(name),
        ProjectObjectKind::SecurityGroup => OwnedObject::security_group(name),
        ProjectObjectKind::FloatingIp => {
            OwnedObject::FloatingIp(name.parse().map_err(|_| find_stored::not_found(EntityKind::FloatingIp, name))?)
        }
        ProjectObjectKind::BackupSchedule => OwnedObject::BackupSchedule(names::to_nfc(name)),
    };
    if object.exists(state) { Ok(object) } else { Err(find_stored::not_found(object.kind(), name)) }
}

fn find_objects(state: &State, body: &ProjectAssign) -> Result<Vec<OwnedObject>, Rejection> {
    let requested = [(body.kind, &body.name)].into_iter().chain(body.with.iter().map(|it| (it.kind, &it.name)));
    requested.map(|(kind, name)| find_object(state, kind, name)).collect()
}

pub async fn assign(writer: &Writer, name: &str, body: ProjectAssign) -> Result<WriteResponse, Problem> {
    let project = Some(writer.resolve(|state| find_project(writer.caller, state, name)).await?);
    let objects = writer.resolve(|state| find_objects(state, &body)).await?;
    writer.write(ProjectCommand::Assign { objects, project }.into()).await
}

/// Returns objects of the project to their cluster or to the site.
pub async fn release(writer: &Writer, name: &str, body: ProjectAssign) -> Result<WriteResponse, Problem> {
    let fold = writer.current_fold().await?;
    let state = &fold.state;
    let (project, objects) = (find_project(writer.caller, state, name)?, find_objects(state, &body)?);
    if let Some(foreign_object) =
        objects.iter().find(|it| state.recorded_owner(it).is_some_and(|owner| owner != project))
    {
        let why = format!("{} belongs to another project", foreign_object.name(state).unwrap_or_default());
        return Err(Problem::new(Code::BadRequest, why).action("see `quorate project show`"));
    }
    writer.write(ProjectCommand::Assign { objects, project: None }.into()).await
}
