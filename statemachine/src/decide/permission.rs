//! Authorization. The leader checks every command here, and the API every caller; no other module decides permissions.
//!
//! A host acts only for itself, and leader tasks belong to the leader's planner. A token is authorized by its purpose,
//! and a user by their role on the object of the command. The command's row in [`super::commands`] names both.
//! `tests/rights.txt` lists the resulting permissions of every actor for every command.

mod disks;
mod isolation;
mod nics;
mod scope;
mod storage;
mod witness;

pub(super) use self::isolation::Isolation;
pub(super) use self::scope::ScopeRules;
pub(super) use self::storage::{ScopedRoles, StorageRoles};
use super::Context;
use super::project::selection;
use crate::command::{Actor, Command, Request};
use crate::ids::{DataCenterId, HostId, TokenId, VmId};
use crate::mutant::SiteMutant;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Account, Scope, State, TokenPurpose, UserRole};

/// The role of an authenticated actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// root on a host, or the bearer of an admin token.
    Administrator,
    /// The bearer of an operator token, which can run VMs but not define them.
    Operator,
    /// The bearer of a read-only token.
    Viewer,
    Host(HostId),
    /// A leader task.
    LeaderTask,
    /// A machine that has not joined yet, or any other anonymous caller.
    Unauthenticated,
}

/// The permission that the API requires of a caller before it processes a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Read everything except secrets.
    Read,
    /// Start, stop and migrate VMs, and use their serial and graphical consoles.
    Operate,
    /// Change everything.
    Administer,
}

/// Who may submit a command: the `role` column of the command tables.
#[derive(Clone, Copy)]
pub(super) enum RequiredRole {
    Admin,
    /// An operator or an admin.
    Operator,
    /// A leader task.
    Leader,
    AdminOrLeader,
    OperatorOrLeader,
    Host(HostId),
    /// The host that holds the VM's permit, or any host if there is no permit.
    HostOfVm(VmId),
    /// The SPM of the data center. Without an SPM, a release is a no-op that any host may submit.
    Spm(DataCenterId),
    /// A machine that has not joined yet.
    Joiner,
    /// root, the bearer of an API token, or a signed-in user regardless of their roles.
    Authenticated,
    /// A user who acts on their own account, regardless of their roles.
    SignedInUser,
    /// A user who presents credentials and no token.
    SignedOutUser,
    /// A user who presents credentials, with or without a token.
    AnyUser,
}

impl From<TokenPurpose> for Role {
    fn from(purpose: TokenPurpose) -> Role {
        match purpose {
            TokenPurpose::Admin => Role::Administrator,
            TokenPurpose::Operator => Role::Operator,
            TokenPurpose::Viewer => Role::Viewer,
            // A user token grants nothing by itself; the user's roles apply.
            TokenPurpose::Join | TokenPurpose::User => Role::Unauthenticated,
        }
    }
}

impl From<UserRole> for Role {
    fn from(role: UserRole) -> Role {
        TokenPurpose::from(role).into()
    }
}

impl Role {
    pub fn has_right(self, right: Right) -> bool {
        match right {
            Right::Read => self != Role::Unauthenticated,
            Right::Operate => matches!(self, Role::Operator | Role::Administrator),
            Right::Administer => self == Role::Administrator,
        }
    }

    fn satisfies(self, required: RequiredRole, state: &State) -> bool {
        match required {
            RequiredRole::Admin => self == Role::Administrator,
            RequiredRole::Operator => self.has_right(Right::Operate),
            RequiredRole::Leader => self == Role::LeaderTask,
            RequiredRole::AdminOrLeader => matches!(self, Role::LeaderTask | Role::Administrator),
            RequiredRole::OperatorOrLeader => self == Role::LeaderTask || self.has_right(Right::Operate),
            RequiredRole::Host(host) => self == Role::Host(host),
            RequiredRole::HostOfVm(vm) => {
                let permit = state.vms.get(&vm).and_then(|vm| vm.permit);
                matches!(self, Role::Host(host) if permit.is_none_or(|permit| permit.host == host))
            }
            RequiredRole::Spm(data_center) => {
                let spm = state.data_centers.get(&data_center).and_then(|data_center| data_center.spm);
                matches!(self, Role::Host(host) if spm.is_none_or(|spm| spm.host == host))
            }
            RequiredRole::Joiner => self == Role::Unauthenticated,
            RequiredRole::Authenticated => matches!(self, Role::Viewer | Role::Operator | Role::Administrator),
            // No role allows acting as a user (see `check_user`).
            RequiredRole::SignedInUser | RequiredRole::SignedOutUser | RequiredRole::AnyUser => false,
        }
    }
}

impl Request {
    /// Whether a peer authenticated as `host` may have sent this request. A host forwards only the requests of its own
    /// API, agent and leader tasks.
    pub fn may_come_from(&self, host: HostId) -> bool {
        // The recovering host is the site's only member, so no peer may submit the command that removes the other
        // hosts.
        may_act_through(&self.actor, host) && !matches!(self.command, Command::SiteRecover { .. })
    }
}

/// A host never acts for another host. Token bearers and joining machines have no host, so the host that received their
/// request vouches for them.
fn may_act_through(actor: &Actor, host: HostId) -> bool {
    match actor {
        Actor::Root(actor_host) | Actor::Host(actor_host) | Actor::LeaderTask(actor_host) => *actor_host == host,
        Actor::Token(_) | Actor::TokenFrom(..) | Actor::User { .. } | Actor::JoiningHost => true,
    }
}

pub(super) fn check(context: &Context<'_>) -> Result<(), Rejection> {
    let Request { actor, origin, command, .. } = context.request;
    match context.host(*origin) {
        // The first command of a log creates its first host.
        Ok(_) => {}
        Err(_) if context.state.site.is_none() => {}
        Err(Rejection::NotFound { .. }) => return Err(forbidden(actor, reasons::ACTOR_HOST_UNKNOWN)),
        Err(rejection) => return Err(rejection),
    }
    if context.state.is_restricted_witness(*origin) && !witness::may_submit(context.request) {
        return Err(forbidden(actor, reasons::WITNESS_ONLY_VOTES));
    }
    let role = match *actor {
        _ if !may_act_through(actor, *origin) => {
            return Err(forbidden(actor, reasons::ACTOR_HOST_MISMATCH));
        }
        Actor::User { .. }
            if SiteMutant::AnyUserStopsVm.is_on() && matches!(command, crate::Command::VmStop { .. }) =>
        {
            Role::Administrator
        }
        Actor::User { ref name, token, .. } => return check_user(context, name, token),
        Actor::Root(_) => Role::Administrator,
        Actor::Host(host) => Role::Host(host),
        Actor::LeaderTask(_) => Role::LeaderTask,
        Actor::JoiningHost => Role::Unauthenticated,
        Actor::Token(id) | Actor::TokenFrom(id, _) => checked_token_purpose(context, id, None)?.into(),
    };
    match role {
        role if role.satisfies(command.required_role(), context.state) => Ok(()),
        _ if actor.token().is_some_and(|token| !context.state.limiting_issuers(token).is_empty()) => {
            Err(forbidden(actor, reasons::TOKEN_EXCEEDS_CREATOR))
        }
        Role::Viewer => Err(forbidden(actor, reasons::TOKEN_READ_ONLY)),
        Role::Operator => Err(forbidden(actor, reasons::TOKEN_OPERATOR_ONLY)),
        _ => Err(forbidden(actor, reasons::PERMISSION_MISSING)),
    }
}

/// The effective purpose of a token, which must be valid and belong to `user` (to no user, if `None`).
fn checked_token_purpose(
    context: &Context<'_>,
    id: TokenId,
    user: Option<&Account>,
) -> Result<TokenPurpose, Rejection> {
    let deny = |why| Err(forbidden(&context.request.actor, why));
    match context.state.tokens.get(&id) {
        None => deny(reasons::TOKEN_UNKNOWN),
        Some(token) if token.unusable_reason(context.clock_ms()).is_some() => deny(reasons::TOKEN_EXPIRED),
        Some(_) if context.state.is_witness_session(id) => deny(reasons::TOKEN_EXPIRED),
        Some(token) if token.purpose == TokenPurpose::Join => deny(reasons::TOKEN_JOIN_ONLY),
        Some(_) if context.state.token_users.get(&id) != user => deny(reasons::TOKEN_OF_OTHER_USER),
        Some(_) => context.state.effective_purpose(id).map_or_else(|| deny(reasons::TOKEN_EXCEEDS_CREATOR), Ok),
    }
}

fn check_user(context: &Context<'_>, name: &Account, token: Option<TokenId>) -> Result<(), Rejection> {
    let (Request { actor, command, .. }, state) = (context.request, context.state);
    let required = command.required_role();
    let token = match (token, required) {
        (Some(token), _) => token,
        (None, RequiredRole::SignedOutUser | RequiredRole::AnyUser) => return Ok(()),
        (None, _) => return Err(forbidden(actor, reasons::USER_NOT_SIGNED_IN)),
    };
    checked_token_purpose(context, token, Some(name))?;
    if matches!(required, RequiredRole::Authenticated | RequiredRole::SignedInUser | RequiredRole::AnyUser) {
        return Ok(());
    }
    let needed_role =
        [UserRole::Operator, UserRole::Admin].into_iter().find(|role| Role::from(*role).satisfies(required, state));
    let needed_role = needed_role.ok_or_else(|| forbidden(actor, reasons::PERMISSION_MISSING))?;
    let roles = context.roles_of(token);
    if roles.role_on(state, Scope::Site) >= Some(needed_role) {
        return Ok(());
    }
    let scope = scope::required_scope(context, &roles);
    let check_isolation = || isolation::check(context, &roles).map_err(|why| forbidden(actor, &why));
    if roles.role_on(state, scope) >= Some(needed_role) {
        return check_isolation();
    }
    // A role on a domain or a template must not create objects in the project of others.
    let creates_object = selection::creates_object(context);
    let storage_roles =
        command.storage_roles(&StorageRoles { state }).filter(|_| !creates_object || context.project.is_none());
    let (scope, needed_role) = match storage_roles {
        // A user who has none of these roles is pointed to the general one.
        Some(required) if required.iter().any(|(scope, _)| roles.role_on(state, *scope).is_some()) => {
            match required.into_iter().find(|(scope, role)| roles.role_on(state, *scope) < Some(*role)) {
                Some(missing) => missing,
                None => return check_isolation(),
            }
        }
        _ if creates_object && context.project.is_none() && roles.highest_project_role() == Some(UserRole::Admin) => {
            return Err(forbidden(actor, reasons::PROJECT_REQUIRED));
        }
        _ => (scope, needed_role),
    };
    if state.is_limited_by_issuers(token, command.permission(state).as_slice(), scope, needed_role) {
        return Err(forbidden(actor, reasons::TOKEN_EXCEEDS_CREATOR));
    }
    Err(forbidden(actor, &reasons::role_required(&needed_role, &scope.display_name())))
}

/// For a rule whose result needs more than the role that has admitted its command.
pub(super) fn require_site_admin(context: &Context<'_>, why: &str) -> Result<(), Rejection> {
    let actor = &context.request.actor;
    let is_admin = match *actor {
        Actor::Root(_) => true,
        Actor::Token(id) | Actor::TokenFrom(id, _) => checked_token_purpose(context, id, None)? == TokenPurpose::Admin,
        Actor::User { token: Some(token), .. } => {
            context.roles_of(token).role_on(context.state, Scope::Site) >= Some(UserRole::Admin)
        }
        Actor::User { .. } | Actor::Host(_) | Actor::LeaderTask(_) | Actor::JoiningHost => false,
    };
    if is_admin { Ok(()) } else { Err(forbidden(actor, why)) }
}

fn forbidden(actor: &Actor, why: &str) -> Rejection {
    let who = match actor {
        Actor::Root(host) => format!("root on host {host}"),
        Actor::Token(token) | Actor::TokenFrom(token, _) => format!("token {token}"),
        Actor::User { name, .. } => format!("user {name}"),
        Actor::Host(host) => format!("host {host}"),
        Actor::LeaderTask(host) => format!("the leader task on host {host}"),
        Actor::JoiningHost => "a machine that is not a host".to_owned(),
    };
    Rejection::Forbidden { who, why: why.to_owned() }
}
