//! Looks up an account's status and groups without its password.

use hostd_api::SecretText;
use ldap3::{Scope, SearchEntry};
use rustls::ClientConfig;
use statemachine::State;
use statemachine::command::DirectoryStatus;
use statemachine::state::{Account, DirectoryEntry, LdapDirectory};

use super::server::{Server, equality_filter, first_value, values};
use super::{
    ID_ATTRIBUTES, MAX_NAMES, active_directory, filter, groups, id_attributes, id_filter, matches_no_other,
    name_attribute, user_name,
};
use crate::users::account::{directory_entry, group_accounts, subject_hash};

const ACCOUNT_CONTROL: &str = "userAccountControl";
/// ADS_UF_ACCOUNTDISABLE.
const ACCOUNT_DISABLED: i64 = 2;
/// In Active Directory: 100 ns intervals since 1601, or 0 for never.
const ACCOUNT_EXPIRES: &str = "accountExpires";
const MS_FROM_1601_TO_1970: u64 = 11_644_473_600_000;
/// In 389 Directory Server and FreeIPA.
const ACCOUNT_LOCK: &str = "nsAccountLock";
/// In OpenLDAP's password policy.
const LOCKED_TIME: &str = "pwdAccountLockedTime";
const LOCKED_BY_ADMINISTRATOR: &str = "000001010000Z";
/// What [`is_disabled`] reads.
pub(super) const STATUS_ATTRIBUTES: [&str; 4] = [ACCOUNT_CONTROL, ACCOUNT_EXPIRES, ACCOUNT_LOCK, LOCKED_TIME];
const FILETIME_TICKS_PER_MS: u64 = 10_000;

/// A connection to one server of a directory.
pub(crate) struct StatusReader<'a> {
    server: Server,
    directory: &'a LdapDirectory,
}

impl<'a> StatusReader<'a> {
    pub(crate) async fn connect(
        url: &str,
        directory: &'a LdapDirectory,
        tls: &ClientConfig,
        secret: Option<&SecretText>,
    ) -> Result<StatusReader<'a>, String> {
        Ok(StatusReader { server: Server::connect(url, directory, tls, secret).await?, directory })
    }

    /// `known` is the entry as it was last seen. An error means that the status is unknown.
    pub(crate) async fn status(
        &mut self,
        state: &State,
        account: &Account,
        subject: Option<&str>,
        stored_entry: &DirectoryEntry,
        now_ms: u64,
    ) -> Result<DirectoryStatus, String> {
        let directory = self.directory;
        let Some(user) = self.find(subject, stored_entry).await? else { return Ok(DirectoryStatus::Missing) };
        if is_disabled(&user, now_ms) {
            return Ok(DirectoryStatus::Disabled);
        }
        let server = &mut self.server;
        let filters = state.directory_filters.get(account.directory()).cloned().unwrap_or_default();
        if !filter::matches_user_filter(server, &filters, &user).await? {
            return Ok(DirectoryStatus::Missing);
        }
        if active_directory::is_served_by(server) {
            check_account_control(&user)?;
        }
        let attribute = name_attribute(server, directory);
        // The entry was not found by name, so even a single name may be a copy of another user's.
        let mut names: Vec<&str> = Vec::new();
        for name in values(&user, attribute).iter().take(MAX_NAMES) {
            if matches_no_other(server, &directory.base_dn, &equality_filter(attribute, name), &user).await? {
                names.push(name.as_str());
            }
        }
        let groups = if directory.bind_dn.is_none() {
            // A sign-in reads the groups as the user. An anonymous search may see fewer.
            None
        } else {
            Some(groups::find_user_groups(server, directory, &filters, &user, &names).await?)
        };
        let name = user_name(&user, attribute, &names, &stored_entry.name).unwrap_or(stored_entry.name.as_str());
        Ok(DirectoryStatus::Active {
            entry: directory_entry(name, id_filter(&user)),
            groups: groups.map(|groups| group_accounts(state, &groups, account.directory())),
        })
    }

    /// Searches by id, which survives a rename, and then by name.
    async fn find(
        &mut self,
        subject: Option<&str>,
        stored_entry: &DirectoryEntry,
    ) -> Result<Option<SearchEntry>, String> {
        let directory = self.directory;
        let (base, attribute) = (directory.base_dn.as_str(), name_attribute(&self.server, directory));
        let attributes = [&[attribute][..], &STATUS_ATTRIBUTES, &ID_ATTRIBUTES].concat();
        let mut filters: Vec<String> = stored_entry.id_filter.iter().cloned().collect();
        filters.push(equality_filter(attribute, &stored_entry.name));
        for filter in &filters {
            for entry in self.server.search(base, Scope::Subtree, filter, &attributes).await? {
                if has_subject(&entry, subject)? {
                    return Ok(Some(entry));
                }
            }
        }
        // A search account that has lost its read permission must not look like the deletion of every user.
        match self.server.has_visible_attribute(base, attribute).await? {
            true => Ok(None),
            false => Err(format!("the server shows no entry with {attribute} below {base}")),
        }
    }
}

/// Whether the entry is that of the user with `subject`. Any of its ids counts, because a server may start to show
/// another one. Without an id, another DN can be a moved entry as well as another person.
fn has_subject(entry: &SearchEntry, subject: Option<&str>) -> Result<bool, String> {
    let Some(subject) = subject else { return Ok(true) };
    let ids = id_attributes(entry);
    if ids.iter().any(|(_, id)| subject_hash(id) == subject) || subject_hash(&entry.dn.to_lowercase()) == subject {
        return Ok(true);
    }
    if ids.is_empty() {
        return Err(format!("the server shows no id of {}; let the search account read it", entry.dn));
    }
    Ok(false)
}

/// Every Active Directory account has these flags. If they are hidden, a disabled account looks active.
fn check_account_control(user: &SearchEntry) -> Result<(), String> {
    match account_control(user) {
        Some(_) => Ok(()),
        None => Err(format!("the server shows no {ACCOUNT_CONTROL} of {}; let the search account read it", user.dn)),
    }
}

fn account_control(user: &SearchEntry) -> Option<i64> {
    first_value(user, ACCOUNT_CONTROL)?.parse().ok()
}

/// A lockout after wrong passwords does not count, because any client can cause one.
pub(super) fn is_disabled(user: &SearchEntry, now_ms: u64) -> bool {
    let expires = first_value(user, ACCOUNT_EXPIRES).and_then(|text| text.parse::<u64>().ok());
    account_control(user).is_some_and(|flags| flags & ACCOUNT_DISABLED != 0)
        || expires.is_some_and(|ticks| ticks != 0 && ticks / FILETIME_TICKS_PER_MS <= now_ms + MS_FROM_1601_TO_1970)
        || first_value(user, ACCOUNT_LOCK).is_some_and(|text| text.eq_ignore_ascii_case("true"))
        || first_value(user, LOCKED_TIME) == Some(LOCKED_BY_ADMINISTRATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(attributes: &[(&str, &str)]) -> SearchEntry {
        let attrs = attributes.iter().map(|&(name, value)| (name.to_owned(), vec![value.to_owned()])).collect();
        SearchEntry { dn: "uid=Ann,dc=corp".to_owned(), attrs, bin_attrs: Default::default() }
    }

    #[test]
    fn any_id_identifies_an_entry_and_a_hidden_id_is_an_error() {
        let check = |entry: &SearchEntry, id: &str| has_subject(entry, Some(subject_hash(id).as_str()));
        let with_ids = entry(&[("entryUUID", "new"), ("nsUniqueId", "old")]);
        assert_eq!(check(&with_ids, "old"), Ok(true));
        assert_eq!(check(&with_ids, "other"), Ok(false));
        assert_eq!(check(&entry(&[]), "uid=ann,dc=corp"), Ok(true));
        assert!(check(&entry(&[]), "old").is_err());
    }

    #[test]
    fn hidden_account_flags_are_an_error() {
        assert_eq!(check_account_control(&entry(&[(ACCOUNT_CONTROL, "512")])), Ok(()));
        assert!(check_account_control(&entry(&[])).is_err());
    }

    #[test]
    fn disabled_and_expired_accounts_are_distinguished_from_locked_out_ones() {
        // 2021-01-01T00:00:00Z, which is 132539328000000000 in Active Directory.
        let now_ms = 1_609_459_200_000;
        for (attribute, value, expected) in [
            ("userAccountControl", "512", false),
            ("userAccountControl", "514", true),
            ("accountExpires", "0", false),
            ("accountExpires", "9223372036854775807", false),
            ("accountExpires", "132539328010000000", false),
            ("accountExpires", "132539327990000000", true),
            ("nsaccountlock", "TRUE", true),
            ("nsAccountLock", "false", false),
            ("pwdAccountLockedTime", "000001010000Z", true),
            ("pwdAccountLockedTime", "20201231235900Z", false),
        ] {
            let user = entry(&[(attribute, value)]);
            assert_eq!(is_disabled(&user, now_ms), expected, "{attribute}: {value}");
        }
    }
}
