//! `/v1/users`, `/v1/roles`, `/v1/directories`: users, directories and role-based access control.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::{Account, DirectoryProtocol, PoolKey, Principal, Scope, UserRole};
use utoipa::{IntoParams, ToSchema};

use crate::secret::SecretText;
use crate::write::WriteResponse;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    pub name: Account,
    pub full_name: String,
    pub groups: BTreeSet<Account>,
    pub disabled: bool,
    /// Local users without a password can authenticate only with tokens.
    pub has_password: bool,
}

/// An item of `GET /v1/users`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserDetails {
    #[serde(flatten)]
    pub user: UserView,
    /// The user's current name in their directory, if they were renamed there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_to: Option<String>,
    /// The user has enabled two-factor authentication.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_totp: bool,
}

impl UserView {
    pub fn all(state: &State) -> Vec<UserView> {
        let views = state.users.iter().map(|(name, user)| UserView {
            name: name.clone(),
            full_name: user.full_name.clone(),
            groups: user.groups.clone(),
            disabled: user.disabled,
            has_password: user.password.is_some(),
        });
        views.collect()
    }
}

impl UserDetails {
    pub fn all(state: &State) -> Vec<UserDetails> {
        let details = |user: UserView| UserDetails {
            renamed_to: renamed_to(state, &user.name),
            has_totp: state.totp.contains(&user.name),
            user,
        };
        UserView::all(state).into_iter().map(details).collect()
    }
}

fn renamed_to(state: &State, user: &Account) -> Option<String> {
    let current_name = &state.directory_entries.get(user)?.name;
    let is_unchanged = Account::user(&format!("{current_name}@{}", user.directory())).is_ok_and(|name| name == *user);
    (!is_unchanged).then(|| current_name.clone())
}

/// `PATCH /v1/users/{user}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct UserPatch {
    pub full_name: Option<String>,
    /// Replaces all of the user's local groups.
    pub groups: Option<Vec<String>>,
    /// `true` also revokes all of the user's sessions and tokens.
    pub disabled: Option<bool>,
    /// For local users; at least 12 characters.
    #[schema(value_type = Option<String>)]
    pub password: Option<SecretText>,
}

/// `POST /v1/users/{user}/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserTokenCreate {
    #[schema(example = 10_800_000)]
    pub ttl_ms: u64,
    #[serde(default)]
    pub note: String,
}

/// A role binding, as listed and as accepted by `PUT /v1/roles`. It gives a user or group a role on a VM, on a cluster
/// or, if neither is set, on the site.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RoleBinding {
    /// `null` revokes the role on that scope.
    pub role: Option<UserRole>,
    pub user: Option<String>,
    pub group: Option<String>,
    pub cluster: Option<String>,
    pub vm: Option<String>,
}

impl RoleBinding {
    /// The bindings on the wanted scopes. Roles on other objects and custom roles are left out, because a client
    /// would read them as roles on the site.
    pub fn all(state: &State, includes_scope: impl Fn(Scope) -> bool) -> Vec<RoleBinding> {
        let selected = state.roles.iter().filter(|((_, scope), _)| includes_scope(*scope));
        let bindings = selected.filter_map(|((principal, scope), role)| {
            let mut binding = RoleBinding { role: Some(*role), ..RoleBinding::default() };
            match principal {
                Principal::User(name) => binding.user = Some(name.to_string()),
                Principal::Group(name) => binding.group = Some(name.to_string()),
            }
            match scope {
                Scope::Site => {}
                Scope::Pool(_)
                | Scope::Domain(_)
                | Scope::Template(_)
                | Scope::DataCenter(_)
                | Scope::Network(_)
                | Scope::Project(_) => {
                    return None;
                }
                Scope::Cluster(id) => binding.cluster = state.clusters.get(id).map(|cluster| cluster.name.clone()),
                Scope::Vm(id) => binding.vm = state.vms.get(id).map(|vm| vm.name.clone()),
            }
            Some(binding)
        });
        bindings.collect()
    }
}

/// The role of a user or of a group on the pool, storage domain or template that the path names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RoleBody {
    /// `null` revokes their role there.
    pub role: Option<UserRole>,
    pub user: Option<String>,
    pub group: Option<String>,
}

/// An item of `GET /v1/pools/{pool}/roles`. It has either `user` or `group`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolRoleView {
    pub pool: String,
    pub role: UserRole,
    pub user: Option<String>,
    pub group: Option<String>,
}

impl PoolRoleView {
    /// `pool` is the pool's name as it is stored.
    pub fn all(state: &State, pool: &str) -> Vec<PoolRoleView> {
        let selected = Scope::Pool(PoolKey::from_name(pool));
        let views = state.roles.iter().filter(|((_, scope), _)| *scope == selected).map(|((principal, _), role)| {
            let (user, group) = match principal {
                Principal::User(name) => (Some(name.to_string()), None),
                Principal::Group(name) => (None, Some(name.to_string())),
            };
            PoolRoleView { pool: pool.to_owned(), role: *role, user, group }
        });
        views.collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct RolesQuery {
    /// Only the bindings that apply to this VM: on the VM, its cluster and the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    /// Read the state as of this seq or time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub at: Option<crate::read::At>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryView {
    pub name: String,
    pub protocol: DirectoryProtocol,
}

impl DirectoryView {
    pub fn all(state: &State) -> Vec<DirectoryView> {
        let directories = state.directories.iter();
        directories.map(|(name, it)| DirectoryView { name: name.clone(), protocol: it.protocol.clone() }).collect()
    }
}

/// `PUT /v1/directories/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectoryBody {
    pub protocol: DirectoryProtocol,
    /// CA certificates in PEM form. Default: the CAs that the hosts trust.
    #[serde(default)]
    pub ca: String,
    /// The password of `bind_dn`, or the secret of `client_id`.
    #[schema(value_type = Option<String>)]
    pub secret: Option<SecretText>,
}

/// The response to a grant or a revocation of a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleResponse {
    #[serde(flatten)]
    pub write: WriteResponse,
    /// Why the request may not have the intended effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// An item of `GET /v1/directories`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryDetails {
    #[serde(flatten)]
    pub directory: DirectoryView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filters: Option<statemachine::state::LdapFilters>,
    /// OpenID Connect groups whose roles were granted before feature level 12. They match in any case.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub case_insensitive_groups: BTreeSet<Account>,
}

impl DirectoryDetails {
    pub fn all(state: &State) -> Vec<DirectoryDetails> {
        let principals = state.roles.iter().map(|((principal, _), _)| principal);
        let groups = principals.filter(|principal| matches!(principal, Principal::Group(_))).map(Principal::account);
        let legacy_groups: BTreeSet<&Account> = groups.filter(|group| state.is_legacy_group(group)).collect();
        let details = |directory: DirectoryView| {
            let directory_groups = legacy_groups.iter().copied().filter(|group| group.directory() == directory.name);
            let case_insensitive_groups = directory_groups.cloned().collect();
            let filters = state.directory_filters.get(directory.name.as_str()).cloned();
            DirectoryDetails { directory, filters, case_insensitive_groups }
        };
        DirectoryView::all(state).into_iter().map(details).collect()
    }
}

/// `GET /v1/directories/{name}/users/{user}`: what a sign-in with the right password would find.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryUserReport {
    /// The user's name in the site.
    pub user: Account,
    /// The DN of the user's LDAP entry.
    pub dn: String,
    pub full_name: String,
    /// Each group by its name and by its DN, either of which can have roles.
    pub groups: Vec<DirectoryGroupReport>,
    /// The user's highest role on the site, by name or through any group.
    pub site_role: Option<UserRole>,
    /// Why the user could not sign in, or would have no role. Empty if nothing was found.
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryGroupReport {
    /// As the directory spells it.
    pub name: String,
    pub has_role: bool,
}
