//! Users and groups in the schemas of RFC 4519 and RFC 2307: OpenLDAP, 389 Directory Server, FreeIPA.

use std::collections::BTreeMap;

use ldap3::{Scope, SearchEntry};
use statemachine::state::User;

use super::dn;
use super::server::{Server, equals, first_value, too_many, values};

pub(super) const USER_NAME: &str = "uid";
const GROUP_CLASSES: [&str; 6] =
    ["groupOfNames", "groupOfUniqueNames", "groupOfMembers", "groupOfURLs", "posixGroup", "group"];
/// Users may write their own entries, and can add an auxiliary group class there (RFC 2307bis).
const USER_CLASSES: [&str; 5] = ["person", "organizationalPerson", "inetOrgPerson", "account", "posixAccount"];
/// Keeps a filter well below the request size limits of servers.
const MEMBERS_PER_SEARCH: usize = 64;

/// Includes the groups that contain those groups. `memberUid` refers to one of the user's `names`.
pub(super) async fn groups(
    server: &mut Server,
    base: &str,
    user: &SearchEntry,
    names: &[&str],
) -> Result<Vec<String>, String> {
    let mut members: Vec<_> = names.iter().map(|name| equals("memberUid", name)).collect();
    members.push(has_member(&user.dn));
    let classes: String = GROUP_CLASSES.iter().map(|class| equals("objectClass", class)).collect();
    let mut names_by_dn = BTreeMap::new();
    while !members.is_empty() {
        let batch = members.split_off(members.len().saturating_sub(MEMBERS_PER_SEARCH)).concat();
        let filter = format!("(&(|{classes})(|{batch}))");
        for group in server.search(base, Scope::Subtree, &filter, &["cn", "objectClass"]).await? {
            if is_user(&group) || group.dn == user.dn || names_by_dn.contains_key(&group.dn) {
                continue;
            }
            members.push(has_member(&group.dn));
            let name = dn::naming_value(&group.dn, "cn").or_else(|| first_value(&group, "cn").map(str::to_owned));
            names_by_dn.insert(group.dn, name);
        }
        if names_by_dn.len() > User::MAX_GROUPS {
            return Err(too_many(base));
        }
    }
    Ok(names_by_dn.into_values().flatten().collect())
}

fn has_member(dn: &str) -> String {
    equals("member", dn) + &equals("uniqueMember", dn)
}

fn is_user(entry: &SearchEntry) -> bool {
    values(entry, "objectClass").iter().any(|class| USER_CLASSES.iter().any(|it| it.eq_ignore_ascii_case(class)))
}
