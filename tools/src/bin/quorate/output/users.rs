//! Users, roles and directories.

use hostd_api::read::List;
use hostd_api::storage::StorageRoleView;
use hostd_api::users::{DirectoryDetails, DirectoryUserReport};
use hostd_api::users::{DirectoryView, PoolRoleView, RoleBinding, UserDetails, UserView};
use statemachine::state::{Account, DirectoryProtocol};

use super::table::{Table, or_dash};
use super::{Show, Tabular};

impl Tabular for List<UserDetails> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "FULL NAME", "SIGN-IN", "GROUPS"]);
        for UserDetails { user, renamed_to, has_totp } in &self.items {
            let signs_in = match user {
                UserView { disabled: true, .. } => "disabled",
                _ if *has_totp => "by password and code",
                UserView { has_password: true, .. } => "by password",
                _ if user.name.is_local() => "by token",
                _ => "by directory",
            };
            let groups = user.groups.iter().map(Account::as_str).collect::<Vec<_>>().join(", ");
            let non_empty = |text: &str| or_dash(Some(text).filter(|text| !text.is_empty()));
            let name = match renamed_to {
                Some(current) => format!("{} (now {current})", user.name),
                None => user.name.to_string(),
            };
            table.row(vec![name, non_empty(&user.full_name), signs_in.to_owned(), non_empty(&groups)]);
        }
        table.sorted()
    }
}

impl Show for List<RoleBinding> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for binding in &self.items {
            let [who, what] = principal_and_scope(binding);
            table.row(vec![who, or_dash(binding.role), what]);
        }
        table.render()
    }
}

impl Show for List<PoolRoleView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for PoolRoleView { pool, role, user, group } in &self.items {
            let who = named("user", user.as_deref()).or_else(|| named("group", group.as_deref()));
            table.row(vec![who.unwrap_or_default(), role.to_string(), format!("pool {pool}")]);
        }
        table.render()
    }
}

impl Show for List<StorageRoleView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["WHO", "ROLE", "ON"]);
        for StorageRoleView { role, user, group, storage, template, pool } in &self.items {
            let who = named("user", user.as_deref()).or_else(|| named("group", group.as_deref()));
            let objects = [("storage domain", storage), ("template", template), ("pool", pool)];
            let what = objects.into_iter().find_map(|(noun, name)| named(noun, name.as_deref()));
            table.row(vec![who.unwrap_or_default(), role.to_string(), what.unwrap_or_default()]);
        }
        table.render()
    }
}

fn named(noun: &str, name: Option<&str>) -> Option<String> {
    name.map(|name| format!("{noun} {name}"))
}

/// `user alice@corp`, `vm web1`.
fn principal_and_scope(binding: &RoleBinding) -> [String; 2] {
    let who = named("user", binding.user.as_deref()).or_else(|| named("group", binding.group.as_deref()));
    let what = named("vm", binding.vm.as_deref()).or_else(|| named("cluster", binding.cluster.as_deref()));
    [who.unwrap_or_default(), what.unwrap_or_else(|| "the site".to_owned())]
}

impl Show for DirectoryUserReport {
    fn table(&self) -> String {
        let mut table = Table::bare();
        table.field("user", &self.user);
        table.field("dn", &self.dn);
        table.field("full name", &self.full_name);
        for group in &self.groups {
            table.field("group", format!("{}{}", group.name, if group.has_role { " (has a role)" } else { "" }));
        }
        table.field("role on the site", or_dash(self.site_role));
        for problem in &self.problems {
            table.field("problem", problem);
        }
        table.render()
    }
}

impl Tabular for List<DirectoryDetails> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "PROTOCOL", "ADDRESS", "USER FILTER", "GROUP FILTER"]);
        for DirectoryDetails { directory: DirectoryView { name, protocol }, filters, .. } in &self.items {
            let (protocol, address) = match protocol {
                DirectoryProtocol::Ldap(directory) => ("LDAP", directory.urls.join(", ")),
                DirectoryProtocol::Oidc(provider) => ("OpenID Connect", provider.issuer.clone()),
            };
            let filters = filters.clone().unwrap_or_default();
            let (users, groups) = (or_dash(filters.user_filter), or_dash(filters.group_filter));
            table.row(vec![name.clone(), protocol.to_owned(), address, users, groups]);
        }
        table.sorted()
    }
}
