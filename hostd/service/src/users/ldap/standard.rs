//! Users and groups in the schemas of RFC 4519 and RFC 2307: OpenLDAP, 389 Directory Server, FreeIPA.

use ldap3::{Scope, SearchEntry};
use statemachine::state::User;

use super::server::{Server, equality_filter, too_many_entries_error, values};

pub(super) const USER_NAME_ATTRIBUTE: &str = "uid";
pub(super) const GROUP_NAME_ATTRIBUTE: &str = "cn";
const GROUP_CLASSES: [&str; 6] =
    ["groupOfNames", "groupOfUniqueNames", "groupOfMembers", "groupOfURLs", "posixGroup", "group"];
/// Users may write their own entries, and can add an auxiliary group class there (RFC 2307bis).
const USER_CLASSES: [&str; 5] = ["person", "organizationalPerson", "inetOrgPerson", "account", "posixAccount"];
/// Keeps a filter well below the request size limits of servers.
const MEMBERS_PER_SEARCH: usize = 64;

/// The filter for all groups. Its results must also fail [`is_user`].
pub(super) fn any_group_filter() -> String {
    format!("(|{})", GROUP_CLASSES.iter().map(|class| equality_filter("objectClass", class)).collect::<String>())
}

/// Includes the groups that contain those groups. `memberUid` refers to one of the user's `names`.
pub(super) async fn groups(
    server: &mut Server,
    base: &str,
    group_filter: &str,
    user: &SearchEntry,
    names: &[&str],
) -> Result<Vec<SearchEntry>, String> {
    let mut member_filters: Vec<_> = names.iter().map(|name| equality_filter("memberUid", name)).collect();
    member_filters.push(member_filter(&user.dn));
    let mut groups: Vec<SearchEntry> = Vec::new();
    while !member_filters.is_empty() {
        let batch = member_filters.split_off(member_filters.len().saturating_sub(MEMBERS_PER_SEARCH)).concat();
        let filter = format!("(&{group_filter}(|{batch}))");
        for group in server.search(base, Scope::Subtree, &filter, &[GROUP_NAME_ATTRIBUTE, "objectClass"]).await? {
            if is_user(&group) || group.dn == user.dn || groups.iter().any(|visited| visited.dn == group.dn) {
                continue;
            }
            member_filters.push(member_filter(&group.dn));
            groups.push(group);
        }
        if groups.len() > User::MAX_GROUPS {
            return Err(too_many_entries_error(base));
        }
    }
    Ok(groups)
}

fn member_filter(dn: &str) -> String {
    equality_filter("member", dn) + &equality_filter("uniqueMember", dn)
}

pub(super) fn is_user(entry: &SearchEntry) -> bool {
    values(entry, "objectClass").iter().any(|class| USER_CLASSES.iter().any(|it| it.eq_ignore_ascii_case(class)))
}
