//! `/v1/role-assignments`, `/v1/custom-roles` and `/v1/permissions`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::{NetworkKey, Permission, PoolKey, Principal, Scope, TemplateKey};
use utoipa::ToSchema;

/// The type of object that a role applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScopeKind {
    #[default]
    Site,
    DataCenter,
    Cluster,
    Vm,
    Pool,
    Storage,
    Template,
    Network,
    Project,
}

/// A built-in or custom role of a `user` or a `group`, on any object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleAssignment {
    /// `viewer`, `operator`, `admin` or the name of a custom role. A revocation without it revokes the built-in role.
    pub role: Option<String>,
    pub user: Option<String>,
    pub group: Option<String>,
    pub scope: ScopeKind,
    /// The name of the object. The site has none.
    pub object: Option<String>,
}

impl RoleAssignment {
    pub fn all(state: &State) -> Vec<RoleAssignment> {
        let templates =
            state.templates.values().map(|it| (Scope::Template(TemplateKey::from_name(&it.name)), &it.name));
        let pools = state.pools.iter().map(|(name, _)| (Scope::Pool(PoolKey::from_name(name)), name));
        let networks =
            state.networks.iter().map(|(name, _)| name).chain(state.physical_networks.iter().map(|(name, _)| name));
        let networks = networks.map(|name| (Scope::Network(NetworkKey::from_name(name)), name));
        let names_by_scope: BTreeMap<Scope, &String> = templates.chain(pools).chain(networks).collect();

        let built_in = state.roles.iter().map(|((principal, scope), role)| (principal, scope, role.to_string()));
        let custom = state.custom_grants.iter().map(|((principal, scope, role), ())| (principal, scope, role.clone()));
        let mut assignments: Vec<_> = built_in.chain(custom).collect();
        assignments.sort();
        let view = |(principal, scope, role): (&Principal, &Scope, String)| {
            let (kind, object) = match scope {
                Scope::Site => (ScopeKind::Site, None),
                Scope::DataCenter(id) => (ScopeKind::DataCenter, Some(&state.data_centers.get(id)?.name)),
                Scope::Cluster(id) => (ScopeKind::Cluster, Some(&state.clusters.get(id)?.name)),
                Scope::Project(id) => (ScopeKind::Project, Some(&state.projects.get(id)?.name)),
                Scope::Vm(id) => (ScopeKind::Vm, Some(&state.vms.get(id)?.name)),
                Scope::Domain(id) => (ScopeKind::Storage, Some(&state.domains.get(id)?.name)),
                Scope::Pool(_) => (ScopeKind::Pool, Some(*names_by_scope.get(scope)?)),
                Scope::Template(_) => (ScopeKind::Template, Some(*names_by_scope.get(scope)?)),
                Scope::Network(_) => (ScopeKind::Network, Some(*names_by_scope.get(scope)?)),
            };
            let (user, group) = match principal {
                Principal::User(name) => (Some(name.to_string()), None),
                Principal::Group(name) => (None, Some(name.to_string())),
            };
            Some(RoleAssignment { role: Some(role), user, group, scope: kind, object: object.cloned() })
        };
        assignments.into_iter().filter_map(view).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CustomRoleView {
    pub name: String,
    pub description: String,
    pub permissions: BTreeSet<Permission>,
}

impl CustomRoleView {
    pub fn all(state: &State) -> Vec<CustomRoleView> {
        let views = state.custom_roles.iter().map(|(name, role)| CustomRoleView {
            name: name.clone(),
            description: role.description.clone(),
            permissions: role.permissions.clone(),
        });
        views.collect()
    }
}

/// `POST` and `PATCH /v1/custom-roles/{name}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CustomRoleBody {
    pub description: Option<String>,
    /// Replaces all permissions. A role has at least one.
    pub permissions: Option<BTreeSet<Permission>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PermissionView {
    pub name: Permission,
    pub description: String,
}

impl PermissionView {
    pub fn all() -> Vec<PermissionView> {
        Permission::ALL
            .map(|(name, _, description)| PermissionView { name, description: description.to_owned() })
            .into()
    }
}
