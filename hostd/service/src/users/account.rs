//! Maps an identity from a directory to a user of the site.

use std::collections::BTreeSet;

use hostd_api::display::printable;
use statemachine::State;
use statemachine::command::AuthProof;
use statemachine::state::{Account, DirectoryEntry, Roles, User};

/// A person as a directory describes them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DirectoryUser {
    pub name: String,
    /// The id that survives a rename.
    pub subject: String,
    /// The LDAP filter that finds the person by that id.
    pub id_filter: Option<String>,
    pub full_name: String,
    /// LDAP lists each group by its name and by its DN. The error has the reason why the directory did not list the
    /// groups.
    pub groups: Result<Vec<String>, String>,
}

impl DirectoryUser {
    /// Groups whose names the site cannot store have no roles either, and are left out.
    pub(crate) fn resolve(self, state: &State, directory: &str) -> Result<(Account, AuthProof), String> {
        let DirectoryUser { name, subject, full_name, groups, .. } = self;
        let subject = subject_hash(&subject);
        let account_by_name = match is_trimmed(&name) {
            true => Account::user(&format!("{name}@{directory}")),
            false => Err("it begins or ends with a space".to_owned()),
        };
        let user = match user_with_subject(state, directory, &subject, account_by_name.as_ref().ok()) {
            Some(user) => user.clone(),
            None => account_by_name.map_err(|why| format!("it calls this user {name:?}: {why}"))?,
        };
        // The rules would advise enabling or removing that user, and either lets the other person back in.
        let has_other_subject = |stored: &User| stored.subject.as_ref().is_some_and(|stored| *stored != subject);
        if state.users.get(&user).is_some_and(|stored| stored.disabled && has_other_subject(stored)) {
            return Err(format!(
                "the name {user} belongs to another person, who is disabled here; disable that person in the \
                 directory too, and only then run `quorate user delete {}`",
                user.shell_quoted()
            ));
        }
        let groups = match groups {
            Ok(groups) => groups,
            Err(why) if !has_role_without_directory_groups(state, &user) => return Err(why),
            Err(why) => {
                tracing::warn!(%user, why, "a user signs in without the directory's groups");
                Vec::new()
            }
        };
        let groups = group_accounts(state, &groups, directory);
        Ok((user, AuthProof::Directory { subject, full_name: truncate_printable(&full_name, User::MAX_TEXT), groups }))
    }
}

/// The form in which a subject is stored. It is only ever compared.
pub(super) fn subject_hash(subject: &str) -> String {
    blake3::hash(subject.as_bytes()).to_hex().to_string()
}

/// Parsing trims a name, but " admin" is not the user "admin", and the same holds for groups.
fn is_trimmed(name: &str) -> bool {
    name.trim() == name
}

/// `None` if the site cannot store the name.
pub(super) fn group_account(state: &State, group: &str, directory: &str) -> Option<Account> {
    state.resolve_group(&format!("{group}@{directory}")).ok().filter(|_| is_trimmed(group))
}

/// The DN of an LDAP group is stored only if it has a role, because the DNs would double every user's groups.
pub(super) fn group_accounts(state: &State, groups: &[String], directory: &str) -> BTreeSet<Account> {
    let is_ldap = state.is_ldap(directory);
    let accounts = groups.iter().filter_map(|group| group_account(state, group, directory));
    accounts.filter(|group| !is_ldap || !is_dn(group.name()) || state.group_has_role(group)).collect()
}

/// Whether the text is read as a DN where a group's name or DN may be given.
pub(super) fn is_dn(text: &str) -> bool {
    text.split_once(',').is_some_and(|(first, rest)| first.contains('=') && rest.contains('='))
}

/// Within the limits of the state machine.
pub(super) fn directory_entry(name: &str, id_filter: Option<String>) -> DirectoryEntry {
    let id_filter = id_filter.filter(|filter| filter.len() <= User::MAX_TEXT);
    DirectoryEntry { name: truncate_printable(name, User::MAX_TEXT), id_filter }
}

/// Earlier releases made a new user at each rename, so several users can have one subject. A disabled one wins, also
/// if an administrator created it under the person's current name only to disable it.
fn user_with_subject<'a>(
    state: &'a State,
    directory: &str,
    subject: &str,
    account_by_name: Option<&Account>,
) -> Option<&'a Account> {
    let users = state.users.iter().filter(|(name, user)| match &user.subject {
        Some(stored_subject) => name.directory() == directory && stored_subject == subject,
        None => user.disabled && Some(*name) == account_by_name,
    });
    users.min_by_key(|(name, user)| (!user.disabled, Some(*name) != account_by_name)).map(|(name, _)| name)
}

fn has_role_without_directory_groups(state: &State, name: &Account) -> bool {
    let mut user = state.users.get(name).cloned().unwrap_or_default();
    user.groups.retain(Account::is_local);
    !Roles::for_user(state, name, &user).is_empty()
}

pub(super) fn truncate_printable(text: &str, max_bytes: usize) -> String {
    printable(&text[..text.floor_char_boundary(max_bytes)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_names_only_its_own_users_and_groups() {
        let groups = Ok(["Domain Admins", "ops@local", "a\u{202e}b", " admins"].map(str::to_owned).into());
        let person = DirectoryUser {
            name: "Root@local".to_owned(),
            subject: "1".to_owned(),
            id_filter: None,
            full_name: "김\n".repeat(99),
            groups,
        };
        let (user, AuthProof::Directory { full_name, groups, .. }) = person.resolve(&State::default(), "corp").unwrap()
        else {
            panic!("a password")
        };
        assert_eq!((user.as_str(), user.directory()), ("root@local@corp", "corp"));
        assert_eq!(groups.iter().map(Account::as_str).collect::<Vec<_>>(), ["domain admins@corp", "ops@local@corp"]);
        assert_eq!(full_name, "김 ".repeat(64));
    }
}
