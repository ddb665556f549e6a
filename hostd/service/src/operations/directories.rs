//! Operations that search an LDAP directory: its filters, the group of a grant, and the test of a user.

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::users::DirectoryUserReport;
use hostd_api::write::WriteResponse;
use statemachine::command::Command;
use statemachine::state::{Account, LdapFilters, Principal};
use statemachine::{Rejection, State};

use super::{Requester, Writer};
use crate::auth::Right;
use crate::users::{self, GroupLookup};

/// Replaces both filters. Removing them needs no server, so that it works during an outage.
pub async fn set_filters(writer: &Writer, name: String, filters: LdapFilters) -> Result<WriteResponse, Problem> {
    let member = &writer.host.member;
    let command = Command::DirectoryFiltersSet { name: name.clone(), filters: filters.clone() };
    if filters != LdapFilters::default() {
        // The dry run checks the permission and the size before any server is contacted.
        member.dry_run_command(writer.actor(), command.clone()).await?;
        users::try_filters(member, &name, filters).await?;
    }
    writer.write(command).await
}

/// For site admins only, because it reads the directory with the rights of the search account.
pub async fn test_user(requester: &Requester, name: &str, user: &str) -> Result<DirectoryUserReport, Problem> {
    requester.caller.require(Right::Administer)?;
    users::test_user(&requester.host.member, name, user.trim()).await
}

/// A group of the same directory that has a role, and whose name `is_same` accepts.
fn find_group_variant<'a>(state: &'a State, group: &Account, is_same: fn(&str, &str) -> bool) -> Option<&'a Account> {
    state.roles.iter().find_map(|((principal, _), _)| match principal {
        Principal::Group(other) if other.directory() == group.directory() && is_same(other.name(), group.name()) => {
            Some(other)
        }
        _ => None,
    })
}

/// A warning if a local group without members looks like a directory's group whose `@DIRECTORY` was forgotten.
fn missing_directory_warning(state: &State, group: &Account) -> Option<String> {
    if state.users.iter().any(|(_, user)| user.groups.contains(group)) {
        return None;
    }
    let directory_group = state.roles.iter().find_map(|((principal, _), _)| match principal {
        Principal::Group(other) if !other.is_local() && other.name().eq_ignore_ascii_case(group.name()) => Some(other),
        _ => None,
    });
    let suggestion = match directory_group {
        Some(other) => other.to_string(),
        None if group.name().contains('=') => format!("{}@DIRECTORY", group.name()),
        None => return None,
    };
    Some(format!(
        "{group} is a local group without members; if you meant {suggestion}, revoke this role and grant it again"
    ))
}

/// A warning if an LDAP directory can be searched and lacks the user of a grant. The entry may be created later, so
/// the grant is not rejected.
pub(super) async fn unknown_user_warning(writer: &Writer, user: &Account) -> Option<String> {
    let member = &writer.host.member;
    let fold = member.current_fold();
    if !fold.state.is_ldap(user.directory()) || fold.state.users.get(user).is_some() {
        return None;
    }
    let problem = users::test_user(member, user.directory(), user.name()).await.err()?;
    (problem.status == 404).then(|| format!("{}; if the name is mistyped, revoke this role", problem.detail))
}

/// The stored name of the group whose role is set, and a warning for the caller. Every grant to an LDAP group
/// checks that the group exists. An outage of the directory does not prevent a grant.
pub(super) async fn resolve_role_group(
    writer: &Writer,
    group_text: &str,
    is_grant: bool,
) -> Result<(Account, Option<String>), Problem> {
    let member = &writer.host.member;
    let fold = writer.current_fold().await?;
    let invalid = |why: String| Problem::from(&Rejection::Invalid { field: "group name".to_owned(), why });
    let group = fold.state.resolve_group(group_text).map_err(invalid)?;
    let directory = group.directory().to_owned();
    if is_grant && group.is_local() && !group_text.contains('@') {
        let warning = missing_directory_warning(&fold.state, &group);
        return Ok((group, warning));
    }
    if fold.state.group_has_role(&group) && !(is_grant && fold.state.is_ldap(&directory)) {
        return Ok((group, None));
    }
    if !fold.state.is_ldap(&directory) {
        let other = find_group_variant(&fold.state, &group, |one, other| one.to_lowercase() == other.to_lowercase());
        let warning =
            other.map(|other| format!("group names are case-sensitive: the roles of group {other} are unchanged"));
        return Ok((group, warning));
    }
    if !is_grant {
        // A grant stores the server's spelling of a DN, which may differ from the typed one in spaces and escapes.
        return Ok((find_group_variant(&fold.state, &group, users::is_same_dn).cloned().unwrap_or(group), None));
    }
    let name = group_text.trim().rsplit_once('@').map_or(group_text, |(name, _)| name);
    match users::find_group(member, &directory, name).await {
        Ok(GroupLookup::Found(directory_group)) => {
            let directory_group =
                fold.state.resolve_group(&format!("{directory_group}@{directory}")).map_err(invalid)?;
            let warning = (directory_group != group && fold.state.group_has_role(&group)).then(|| {
                format!(
                    "the directory spells this group {directory_group}; the roles of {group} apply to no user, so revoke them"
                )
            });
            Ok((directory_group, warning))
        }
        Ok(GroupLookup::Rejected(why)) => {
            let problem = Problem::new(Code::NotFound, format!("cannot grant a role to group {group}: {why}"));
            Err(problem.action(format!("`quorate directory test USER@{directory}` shows the groups of a user")))
        }
        Err(problem) => {
            // Members are matched by the text of the DN, which servers send without spaces after commas.
            let name = users::compact_dn(name);
            let group = fold.state.resolve_group(&format!("{name}@{directory}")).map_err(invalid)?;
            tracing::warn!(%group, why = problem.detail, "cannot look up an LDAP group; its role is granted unchecked");
            let warning = format!(
                "cannot check that group {group} exists: {}; check its spelling later with `quorate directory test \
                 USER@{directory}`",
                problem.detail
            );
            Ok((group, Some(warning)))
        }
    }
}
