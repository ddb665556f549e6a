//! `/v1/storage-roles`, `/v1/storage/{domain}/roles`, `/v1/templates/{template}/roles`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::{PoolKey, Principal, Scope, TemplateKey, UserRole};
use utoipa::ToSchema;

/// The role of a `user` or a `group` on exactly one of `storage`, `template` and `pool`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageRoleView {
    pub role: UserRole,
    pub user: Option<String>,
    pub group: Option<String>,
    /// The name of a storage domain.
    pub storage: Option<String>,
    /// The name of a template. The role applies to all its versions.
    pub template: Option<String>,
    pub pool: Option<String>,
}

impl StorageRoleView {
    /// The roles on `only`, or on all storage domains, templates and pools.
    pub fn all(state: &State, scope_filter: Option<Scope>) -> Vec<StorageRoleView> {
        let templates: BTreeMap<_, _> =
            state.templates.values().map(|it| (TemplateKey::from_name(&it.name), it.name.as_str())).collect();
        let pools: BTreeMap<_, _> =
            state.pools.iter().map(|(name, _)| (PoolKey::from_name(name), name.as_str())).collect();
        let matching_roles =
            state.roles.iter().filter(|((_, scope), _)| scope_filter.is_none_or(|scope_filter| scope_filter == *scope));
        let views = matching_roles.filter_map(|((principal, scope), role)| {
            let mut view =
                StorageRoleView { role: *role, user: None, group: None, storage: None, template: None, pool: None };
            match scope {
                Scope::Site
                | Scope::Cluster(_)
                | Scope::Vm(_)
                | Scope::DataCenter(_)
                | Scope::Network(_)
                | Scope::Project(_) => {
                    return None;
                }
                Scope::Domain(id) => view.storage = Some(state.domains.get(id)?.name.clone()),
                Scope::Template(key) => view.template = Some((*templates.get(key)?).to_owned()),
                Scope::Pool(key) => view.pool = Some((*pools.get(key)?).to_owned()),
            }
            match principal {
                Principal::User(name) => view.user = Some(name.to_string()),
                Principal::Group(name) => view.group = Some(name.to_string()),
            }
            Some(view)
        });
        views.collect()
    }
}
