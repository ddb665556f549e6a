//! What a sign-in would make of an LDAP user, for `quorate directory test`.

use hostd_api::users::{DirectoryGroupReport, DirectoryUserReport};
use statemachine::State;
use statemachine::command::AuthProof;
use statemachine::state::{Account, Roles, Scope};

use super::account::group_account;
use super::ldap::UserLookup;

pub(super) fn user_report(state: &State, directory: &str, lookup: UserLookup) -> Result<DirectoryUserReport, String> {
    let UserLookup { user: directory_user, dn, is_disabled, matches_filter } = lookup;
    let group_report = |name: String| {
        let has_role = group_account(state, &name, directory).is_some_and(|group| state.group_has_role(&group));
        DirectoryGroupReport { name, has_role }
    };
    let group_reports = directory_user.groups.clone()?.into_iter().map(group_report).collect();
    let (name, AuthProof::Directory { subject, full_name, groups }) = directory_user.resolve(state, directory)? else {
        return Err("it returned no directory user".to_owned());
    };
    let mut user = state.users.get(&name).cloned().unwrap_or_default();
    user.groups.retain(Account::is_local);
    user.groups.extend(groups);
    let roles = Roles::for_user(state, &name, &user);
    let has_other_subject = user.subject.as_ref().is_some_and(|stored_subject| *stored_subject != subject);
    let checks = [
        (!matches_filter, "the entry does not match the user filter; see `quorate directory list`"),
        (is_disabled, "the account is disabled or expired in the directory"),
        (user.disabled, "the user is disabled in this site; see `quorate user set --enabled true`"),
        (has_other_subject, "another person signed in with this name before; see `quorate user delete`"),
        (roles.is_empty(), "neither the user nor any of their groups has a role; see `quorate role grant`"),
    ];
    let problems = checks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect();
    let site_role = roles.role_on(state, Scope::Site);
    Ok(DirectoryUserReport { user: name, dn, full_name, groups: group_reports, site_role, problems })
}
