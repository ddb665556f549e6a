//! Custom roles, and the assignments of all roles on all objects.

use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::role::{CustomRoleBody, CustomRoleView, PermissionView, RoleAssignment, ScopeKind};
use hostd_api::users::RoleResponse;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Command, InventoryCommand};
use statemachine::rejection::EntityKind;
use statemachine::state::{NetworkKey, PoolKey, Scope, UserRole};
use statemachine::{Rejection, State};

use super::project_access::find_project;
use super::storage_roles::RoleObject;
use super::users::{find_pool, resolve_principal};
use super::{Reader, Writer};
use crate::auth::Caller;

pub async fn assignments(reader: &Reader, query: &ReadQuery) -> Result<List<RoleAssignment>, Problem> {
    reader.list(query, RoleAssignment::all).await
}

fn find_scope(state: &State, kind: ScopeKind, object: Option<&str>) -> Result<Scope, Rejection> {
    let invalid = |why: &str| Rejection::Invalid { field: "object".to_owned(), why: why.to_owned() };
    let name = || object.ok_or_else(|| invalid("this scope needs the name of an object"));
    match kind {
        ScopeKind::Site if object.is_some() => Err(invalid("the scope `site` has no object")),
        ScopeKind::Site => Ok(Scope::Site),
        ScopeKind::DataCenter => find::data_center(state, name()?).map(Scope::DataCenter),
        ScopeKind::Cluster => find::cluster(state, name()?).map(Scope::Cluster),
        ScopeKind::Project => find_project(Caller::Root, state, name()?).map(|id| state.project_scope(id)),
        ScopeKind::Vm => find::vm(state, name()?).map(Scope::Vm),
        ScopeKind::Pool => find_pool(state, name()?).map(|name| Scope::Pool(PoolKey::from_name(&name))),
        ScopeKind::Storage => RoleObject::Domain(name()?).scope(state),
        ScopeKind::Template => RoleObject::Template(name()?).scope(state),
        ScopeKind::Network => {
            let (name, key) = (name()?, NetworkKey::from_name(name()?));
            state
                .network_name(key)
                .map(|_| Scope::Network(key))
                .ok_or_else(|| hostd_api::storage::find::not_found(EntityKind::Network, name))
        }
    }
}

/// Granting a built-in role replaces the previous built-in role on that object.
pub async fn assign(writer: &Writer, body: RoleAssignment, is_granted: bool) -> Result<RoleResponse, Problem> {
    let (principal, warning) =
        resolve_principal(writer, body.user.as_deref(), body.group.as_deref(), is_granted).await?;
    let scope = writer.resolve(|state| find_scope(state, body.scope, body.object.as_deref())).await?;
    let is_named =
        |role: &UserRole| body.role.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(&role.to_string()));
    let built_in = [UserRole::Viewer, UserRole::Operator, UserRole::Admin].into_iter().find(is_named);
    let command = match (built_in, body.role) {
        (Some(role), _) if is_granted => Command::RoleSet { principal, scope, role: Some(role) },
        (Some(role), _) => {
            let fold = writer.current_fold().await?;
            if let Some(current_role) =
                fold.state.roles.get(&(principal.clone(), scope)).filter(|current_role| **current_role != role)
            {
                let why = format!("{} is {current_role} on {}, not {role}", principal.account(), scope.display_name());
                return Err(Rejection::Invalid { field: "role".to_owned(), why }.into());
            }
            Command::RoleSet { principal, scope, role: None }
        }
        (None, Some(role)) => InventoryCommand::CustomRoleGrant { role, principal, scope, is_granted }.into(),
        (None, None) if is_granted => return Err(Problem::new(Code::BadRequest, "specify the `role` to grant")),
        (None, None) => Command::RoleSet { principal, scope, role: None },
    };
    Ok(RoleResponse { write: writer.write(command).await?, warning })
}

pub async fn permissions(reader: &Reader) -> Result<List<PermissionView>, Problem> {
    reader.list(&ReadQuery::default(), |_| PermissionView::all()).await
}

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<CustomRoleView>, Problem> {
    reader.list(query, CustomRoleView::all).await
}

pub async fn set(writer: &Writer, name: String, is_new: bool, body: CustomRoleBody) -> Result<WriteResponse, Problem> {
    let CustomRoleBody { description, permissions } = body;
    writer.write(InventoryCommand::CustomRoleSet { name, is_new, description, permissions }.into()).await
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(InventoryCommand::CustomRoleRemove { name }.into()).await
}
