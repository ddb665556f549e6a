//! The groups of an LDAP directory: which entries count, what they are called, and which ones a user is in.

use ldap3::{Scope, SearchEntry};
use serde::{Deserialize, Serialize};
use statemachine::state::{Account, LdapDirectory, LdapFilters};

use super::server::{Server, equality_filter, first_value};
use super::{active_directory, dn, standard};
use crate::users::account::is_dn;

/// The result of looking up the group of a grant.
#[derive(Serialize, Deserialize)]
pub(crate) enum GroupLookup {
    /// The name or DN under which the role is stored.
    Found(String),
    /// Why a role of this group would never apply.
    Rejected(String),
}

pub(super) fn search_base(directory: &LdapDirectory) -> &str {
    directory.group_base_dn.as_deref().unwrap_or(&directory.base_dn)
}

/// The filter for the entries that count as groups.
pub(super) fn filter(server: &Server, filters: &LdapFilters) -> String {
    let any_group_filter = if active_directory::is_served_by(server) {
        active_directory::any_group_filter()
    } else {
        standard::any_group_filter()
    };
    format!("(&{any_group_filter}{})", filters.group_filter.as_deref().unwrap_or_default())
}

/// The names and the DNs of the user's groups. `names` are the user's own.
pub(super) async fn find_user_groups(
    server: &mut Server,
    directory: &LdapDirectory,
    filters: &LdapFilters,
    user: &SearchEntry,
    names: &[&str],
) -> Result<Vec<String>, String> {
    let group_filter = filter(server, filters);
    let entries = if active_directory::is_served_by(server) {
        let membership_filter = format!("(&{group_filter}{})", active_directory::member_filter(&user.dn));
        server
            .search(
                search_base(directory),
                Scope::Subtree,
                &membership_filter,
                &[active_directory::ACCOUNT_NAME_ATTRIBUTE],
            )
            .await?
    } else {
        standard::groups(server, search_base(directory), &group_filter, user, names).await?
    };
    let mut groups = Vec::new();
    for group in entries {
        groups.extend(group_name(server, &group));
        groups.push(group.dn);
    }
    Ok(groups)
}

/// A name that reads as a DN is ignored, because it would get the roles of the group that has this DN.
fn group_name(server: &Server, group: &SearchEntry) -> Option<String> {
    let value = |attribute: &str| first_value(group, attribute).map(str::to_owned);
    let name = match active_directory::is_served_by(server) {
        true => value(active_directory::ACCOUNT_NAME_ATTRIBUTE),
        false => dn::naming_value(&group.dn, standard::GROUP_NAME_ATTRIBUTE)
            .or_else(|| value(standard::GROUP_NAME_ATTRIBUTE)),
    };
    name.filter(|name| !is_dn(name))
}

/// `typed` is a name or a DN. An error means that it is unknown whether the group exists.
pub(super) async fn find(
    server: &mut Server,
    directory: &LdapDirectory,
    filters: &LdapFilters,
    entered_name: &str,
) -> Result<GroupLookup, String> {
    let (base, group_filter) = (search_base(directory), filter(server, filters));
    let is_active_directory = active_directory::is_served_by(server);
    let attribute =
        if is_active_directory { active_directory::ACCOUNT_NAME_ATTRIBUTE } else { standard::GROUP_NAME_ATTRIBUTE };
    let name_filter = match is_dn(entered_name) {
        true => dn::naming_value(entered_name, "cn").map(|cn| equality_filter("cn", &cn)).unwrap_or_default(),
        false => equality_filter(attribute, entered_name),
    };
    let attributes = [attribute, "objectClass", active_directory::GROUP_RID_ATTRIBUTE];
    let entries = server.search(base, Scope::Subtree, &format!("(&{group_filter}{name_filter})"), &attributes).await?;
    let normalize = |name: &str| Account::group(&format!("{name}@ldap")).ok();
    let is_match = |group: &SearchEntry| match is_dn(entered_name) {
        true => dn::is_same(&group.dn, entered_name),
        false => group_name(server, group).is_some_and(|name| normalize(&name) == normalize(entered_name)),
    };
    let group = entries.into_iter().find(|group| !standard::is_user(group) && is_match(group));
    match group {
        Some(group) if active_directory::is_domain_users(&group) => Ok(GroupLookup::Rejected(
            "it is a primary group, whose members the directory does not list; use a group with explicit members"
                .to_owned(),
        )),
        Some(group) => Ok(GroupLookup::Found(if is_dn(entered_name) { group.dn } else { entered_name.to_owned() })),
        None => {
            // A sign-in reads the groups as the user, who may see what an anonymous search does not.
            if directory.bind_dn.is_none() && !server.has_match(base, &group_filter).await? {
                return Err(format!("an anonymous search shows no group below {base}"));
            }
            let kind = if is_active_directory { "security group" } else { "group" };
            let filter_suffix =
                filters.group_filter.as_ref().map(|it| format!(" that matches {it}")).unwrap_or_default();
            Ok(GroupLookup::Rejected(format!("the directory has no such {kind} below {base}{filter_suffix}")))
        }
    }
}
