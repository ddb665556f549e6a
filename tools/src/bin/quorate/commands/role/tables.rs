//! The tables of role assignments, custom roles and permissions.

use hostd_api::read::List;
use hostd_api::role::{CustomRoleView, PermissionView, RoleAssignment, ScopeKind};
use hostd_api::storage::StorageRoleView;
use hostd_api::users::{PoolRoleView, RoleBinding};

use crate::output::{Show, Table, Tabular, or_dash};

/// `user alice@corp`, `vm web1`.
pub(crate) fn principal_and_object(assignment: &RoleAssignment) -> [String; 2] {
    let RoleAssignment { user, group, scope, object, .. } = assignment;
    let user = user.as_ref().map(|name| format!("user {name}"));
    let holder = user.or_else(|| group.as_ref().map(|name| format!("group {name}"))).unwrap_or_default();
    let noun = match scope {
        ScopeKind::Site => return [holder, "the site".to_owned()],
        ScopeKind::DataCenter => "data center",
        ScopeKind::Cluster => "cluster",
        ScopeKind::Vm => "vm",
        ScopeKind::Pool => "pool",
        ScopeKind::Storage => "storage domain",
        ScopeKind::Template => "template",
        ScopeKind::Network => "network",
        ScopeKind::Project => "project",
    };
    [holder, format!("{noun} {}", object.as_deref().unwrap_or_default())]
}

impl Show for List<RoleAssignment> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for assignment in &self.items {
            let [holder, object] = principal_and_object(assignment);
            table.row(vec![holder, or_dash(assignment.role.as_ref()), object]);
        }
        table.render()
    }
}

impl Tabular for List<CustomRoleView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "PERMISSIONS", "DESCRIPTION"]);
        for CustomRoleView { name, description, permissions } in &self.items {
            let permissions: Vec<String> = permissions.iter().map(ToString::to_string).collect();
            table.row(vec![
                name.clone(),
                permissions.join(", "),
                or_dash(Some(description).filter(|it| !it.is_empty())),
            ]);
        }
        table.sorted()
    }
}

impl Show for List<PermissionView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["PERMISSION", "ALLOWS"]);
        for PermissionView { name, description } in &self.items {
            table.row(vec![name.to_string(), description.clone()]);
        }
        table.render()
    }
}

impl Show for List<RoleBinding> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for binding in &self.items {
            let [principal, scope_text] = principal_and_scope(binding);
            table.row(vec![principal, or_dash(binding.role), scope_text]);
        }
        table.render()
    }
}

impl Show for List<PoolRoleView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for PoolRoleView { pool, role, user, group } in &self.items {
            let principal = labeled_name("user", user.as_deref()).or_else(|| labeled_name("group", group.as_deref()));
            table.row(vec![principal.unwrap_or_default(), role.to_string(), format!("pool {pool}")]);
        }
        table.render()
    }
}

impl Show for List<StorageRoleView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for StorageRoleView { role, user, group, storage, template, pool } in &self.items {
            let principal = labeled_name("user", user.as_deref()).or_else(|| labeled_name("group", group.as_deref()));
            let objects = [("storage domain", storage), ("template", template), ("pool", pool)];
            let scope_text = objects.into_iter().find_map(|(noun, name)| labeled_name(noun, name.as_deref()));
            table.row(vec![principal.unwrap_or_default(), role.to_string(), scope_text.unwrap_or_default()]);
        }
        table.render()
    }
}

fn labeled_name(noun: &str, name: Option<&str>) -> Option<String> {
    name.map(|name| format!("{noun} {name}"))
}

/// `user alice@corp`, `vm web1`.
fn principal_and_scope(binding: &RoleBinding) -> [String; 2] {
    let principal =
        labeled_name("user", binding.user.as_deref()).or_else(|| labeled_name("group", binding.group.as_deref()));
    let scope_text =
        labeled_name("vm", binding.vm.as_deref()).or_else(|| labeled_name("cluster", binding.cluster.as_deref()));
    [principal.unwrap_or_default(), scope_text.unwrap_or_else(|| "the site".to_owned())]
}
