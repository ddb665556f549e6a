//! The project that a request selects, and what membership in a project adds to a caller's access.
//!
//! Only members of created projects gain access here. Roles on clusters allow what they always did.

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::find;
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::{Roles, Scope, UserRole};
use statemachine::{ProjectId, Rejection, State, VmId, reasons};

use super::{FilteredReader, Requester, Writer};
use crate::auth::{AuthError, Caller, Right};

/// Resolves the project that a request names.
pub async fn resolve(requester: Requester, name: &str) -> Result<ProjectId, Problem> {
    let FilteredReader { host, caller, .. } = requester.clone().into_filtered_reader()?;
    if let Ok(project) = find_project(caller, &host.member.current_fold().state, name) {
        return Ok(project);
    }
    let fold = requester.current_fold().await?;
    Ok(find_project(caller, &fold.state, name)?)
}

/// A project that the caller cannot see gets the same error as one that does not exist.
pub(super) fn find_project(caller: Caller, state: &State, name: &str) -> Result<ProjectId, Rejection> {
    let by_id = || name.parse::<ProjectId>().ok().filter(|id| state.project_name(*id).is_some());
    let is_visible = |id: &ProjectId| caller.with_scope(state, state.project_scope(*id)).require(Right::Read).is_ok();
    state
        .project_by_name(name)
        .or_else(by_id)
        .filter(is_visible)
        .ok_or_else(|| find::not_found(EntityKind::Project, name))
}

/// The created projects on which the caller has at least `role` as a member.
pub(super) fn memberships(caller: Caller, state: &State, role: UserRole) -> Vec<ProjectId> {
    let Caller::User { token, permissions, .. } = caller else { return Vec::new() };
    let roles = state.roles_for(token, permissions);
    roles.memberships().filter(|(_, member_role)| *member_role >= role).map(|(project, _)| project).collect()
}

/// Like [`Caller::require`], but never advises a tenant to get a role on the site.
pub(super) fn require(caller: Caller, state: &State, right: Right) -> Result<(), Problem> {
    let Err(error) = caller.require(right) else { return Ok(()) };
    let is_limited = match (caller, &error) {
        (Caller::Token { id, .. }, _) => !state.limiting_issuers(id).is_empty(),
        (Caller::User { token, permissions, .. }, AuthError::MissingRole { needed: required_role, scope }) => {
            state.is_limited_by_issuers(token, permissions, *scope, *required_role)
        }
        _ => false,
    };
    if is_limited {
        return Err(permission_denied(reasons::TOKEN_EXCEEDS_CREATOR));
    }
    let tenant = caller.scoped_roles(state).filter(|roles| roles.is_tenant(state));
    let (AuthError::MissingRole { needed: required_role, scope: Scope::Site }, Some(roles)) = (&error, tenant) else {
        return Err(error.into());
    };
    let why = format!("permission denied: this needs the role {required_role} on the site, which covers all projects");
    Err(Problem::new(Code::Forbidden, why).action(match roles.highest_project_role() {
        Some(_) => "ask a site admin to do it",
        None => {
            "ask an administrator to do it, or for a project in which you manage your own images, rules and backups"
        }
    }))
}

/// Requires `right`, or the equal role on any project. The operation must then check the owner of each object.
pub(super) fn require_or_membership(caller: Caller, state: &State, right: Right) -> Result<(), Problem> {
    let role = if right == Right::Read { UserRole::Viewer } else { UserRole::Admin };
    if !memberships(caller, state, role).is_empty() {
        return Ok(());
    }
    require(caller, state, right).map_err(|problem| match memberships(caller, state, UserRole::Viewer).is_empty() {
        true => problem,
        false => permission_denied(reasons::PROJECT_ADMIN_REQUIRED),
    })
}

pub(super) fn permission_denied(why: &str) -> Problem {
    Problem { params: reasons::params(why), ..Problem::new(Code::Forbidden, format!("permission denied: {why}")) }
}

/// Filters a read by the caller's roles on the owners of objects, and by the selected project.
pub(super) struct OwnerFilter<'a> {
    state: &'a State,
    selected_project: Option<ProjectId>,
    /// `None` for a caller who sees everything.
    pub(super) roles: Option<Roles>,
}

impl<'a> OwnerFilter<'a> {
    pub(super) fn new(caller: Caller, selected_project: Option<ProjectId>, state: &'a State) -> OwnerFilter<'a> {
        OwnerFilter { state, selected_project, roles: caller.scoped_roles(state) }
    }

    pub(super) fn is_visible(&self, object: &OwnedObject) -> bool {
        is_selected(self.selected_project, self.state, object)
            && self.roles.as_ref().is_none_or(|it| it.role_on_owner(self.state, object).is_some())
    }

    pub(super) fn retain<T>(&self, mut items: Vec<T>, object: impl Fn(&T) -> OwnedObject) -> Vec<T> {
        items.retain(|item| self.is_visible(&object(item)));
        items
    }

    pub(super) fn is_network_visible(&self, name: &str) -> bool {
        self.selected_project.is_none_or(|project| self.state.project_may_use_network(project, name))
            && self.roles.as_ref().is_none_or(|roles| roles.can_view_network(self.state, name))
    }

    /// A site admin may back up a project's VM to any repository, so the selection does not apply to them.
    pub(super) fn is_repository_visible(&self, name: &str) -> bool {
        self.roles.as_ref().is_none_or(|roles| {
            roles.can_view_repository(self.state, name)
                && self.selected_project.is_none_or(|project| self.state.project_may_use_repository(project, name))
        })
    }
}

/// True for every object if the request selects no project.
pub(super) fn is_selected(selected: Option<ProjectId>, state: &State, object: &OwnedObject) -> bool {
    selected.is_none_or(|project| state.owner_of(object) == Some(project))
}

/// A job or backup has no recorded owner in a built-in project, or once it has left the state. Its VM decides then.
pub(super) fn is_task_selected(
    selected: Option<ProjectId>,
    state: &State,
    task: Option<OwnedObject>,
    vm: Option<VmId>,
) -> bool {
    let object = task.filter(|task| state.recorded_owner(task).is_some()).or(vm.map(OwnedObject::Vm));
    selected.is_none() || object.is_some_and(|object| is_selected(selected, state, &object))
}

/// For the lists that also offer the objects of the site.
pub(super) fn is_selected_or_shared(selected: Option<ProjectId>, state: &State, object: &OwnedObject) -> bool {
    is_selected(selected, state, object) || state.owner_of(object).is_none()
}

impl Writer {
    /// For operations whose command the state machine authorizes for the admin of the object's project.
    pub(super) fn require_site_or_project_admin(&self) -> Result<(), Problem> {
        let state = &self.host.member.current_fold().state;
        require_or_membership(
            self.caller.for_permissions(state, &[]).with_scope(state, Scope::Site),
            state,
            Right::Administer,
        )
    }

    /// To a member, the object of another project is missing. The denial of the command would confirm its name.
    pub(super) async fn reject_other_projects_object(&self, object: OwnedObject, name: &str) -> Result<(), Problem> {
        let check = |state: &State| {
            let member_roles = self.tenant_roles(state).filter(|roles| roles.highest_project_role().is_some());
            let has_own_role = |roles: &Roles| matches!(&object, OwnedObject::Pool(key) if roles.role_on(state, Scope::Pool(*key)).is_some());
            match member_roles
                .is_some_and(|roles| roles.is_foreign(state, &object) && !has_own_role(&roles) || !object.exists(state))
            {
                true => Err(find::not_found(object.kind(), name)),
                false => Ok(()),
            }
        };
        self.resolve(check).await
    }
}
