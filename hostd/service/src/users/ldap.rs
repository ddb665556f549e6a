//! LDAP and Active Directory: search for the user, bind as them, search for their groups. Always over TLS.

mod active_directory;
mod dn;
mod filter;
mod groups;
mod server;
mod standard;
mod status;

use std::time::Duration;

use hostd_api::SecretText;
use hostd_api::credentials::SignInBody;
use ldap3::{Scope, SearchEntry};
use rustls::ClientConfig;
use statemachine::reasons;
use statemachine::state::{LdapDirectory, LdapFilters, User};

pub(crate) use self::groups::GroupLookup;
use self::server::{ANY_ENTRY_FILTER, BindResult, Server, equality_filter, first_value, hidden_base_error, values};
pub(super) use self::status::StatusReader;
use super::{DIRECTORY_TIMEOUT, DirectoryUser, SignInError};

/// For the search for a user, if another server remains to be tried.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of names of one user. Each costs a search.
const MAX_NAMES: usize = 16;
/// The id that an entry keeps when it is renamed or moved: in OpenLDAP, Active Directory, FreeIPA and 389.
const ID_ATTRIBUTES: [&str; 4] = ["entryUUID", "objectGUID", "ipaUniqueID", "nsUniqueId"];
const FULL_NAME_ATTRIBUTES: [&str; 2] = ["displayName", "cn"];

/// Checks every server, because a wrong second one would otherwise show only when it is needed.
pub(super) async fn test_configuration(
    directory: &LdapDirectory,
    tls: ClientConfig,
    secret: Option<SecretText>,
) -> Result<(), String> {
    if directory.urls.is_empty() {
        return Err("it has no address; give one like ldaps://ldap.example.com".to_owned());
    }
    for url in &directory.urls {
        let mut server = Server::connect(url, directory, &tls, secret.as_ref()).await?;
        for base in std::iter::once(&directory.base_dn).chain(&directory.group_base_dn) {
            if server.search(base, Scope::Base, ANY_ENTRY_FILTER, &["objectClass"]).await?.is_empty() {
                return Err(hidden_base_error(base));
            }
        }
        if let Some(attribute) = &directory.user_attribute
            && !server.has_visible_attribute(&directory.base_dn, attribute).await?
        {
            return Err(reasons::ldap_attribute_unused(&url, &attribute, &directory.base_dn));
        }
    }
    Ok(())
}

/// A filter that matches nothing is rejected, because it would lock out every user or drop every group.
pub(super) async fn test_filters(
    directory: &LdapDirectory,
    filters: &LdapFilters,
    tls: &ClientConfig,
    secret: Option<&SecretText>,
) -> Result<(), String> {
    filters.user_filter.iter().chain(&filters.group_filter).try_for_each(|text| filter::check_syntax(text))?;
    let mut server = connect_any_server(directory, tls, secret).await?;
    if let Some(text) = &filters.user_filter {
        let user_query = format!("(&({}=*){text})", name_attribute(&server, directory));
        if !server.has_match(&directory.base_dn, &user_query).await? {
            return Err(reasons::ldap_no_user_matches(&directory.base_dn, &text));
        }
    }
    if let Some(text) = &filters.group_filter {
        let (base, group_query) = (groups::search_base(directory), groups::filter(&server, filters));
        if !server.has_match(base, &group_query).await? {
            return Err(reasons::ldap_no_group_matches(&base, &text));
        }
    }
    Ok(())
}

/// `typed` is a group's name or DN.
pub(super) async fn find_group(
    directory: &LdapDirectory,
    filters: &LdapFilters,
    tls: &ClientConfig,
    secret: Option<&SecretText>,
    entered_name: &str,
) -> Result<GroupLookup, String> {
    let mut server = connect_any_server(directory, tls, secret).await?;
    groups::find(&mut server, directory, filters, entered_name).await
}

/// Whether both texts are DNs, and name the same entry.
pub(crate) fn is_same_dn(one: &str, other: &str) -> bool {
    super::account::is_dn(one) && super::account::is_dn(other) && dn::is_same(one, other)
}

/// A DN without the spaces after its commas. Any other text is unchanged.
pub(crate) fn compact_dn(text: &str) -> String {
    if super::account::is_dn(text) { dn::compact(text) } else { text.to_owned() }
}

/// A user who was looked up without their password.
pub(super) struct UserLookup {
    pub user: DirectoryUser,
    pub dn: String,
    pub is_disabled: bool,
    pub matches_filter: bool,
}

/// Runs the searches of [`authenticate`]. `None` if no entry has the name.
pub(super) async fn find_user(
    directory: &LdapDirectory,
    filters: &LdapFilters,
    tls: &ClientConfig,
    secret: Option<&SecretText>,
    entered_name: &str,
    now_ms: u64,
) -> Result<Option<UserLookup>, String> {
    let (mut server, entries) = search_any_server(directory, tls, secret, entered_name).await?;
    let Some(user) = single_user(&entries)? else { return Ok(None) };
    let matches_filter = filter::matches_user_filter(&mut server, filters, user).await?;
    let directory_user = read_directory_user(&mut server, directory, filters, user, entered_name).await?;
    Ok(Some(UserLookup {
        user: directory_user,
        dn: user.dn.clone(),
        is_disabled: status::is_disabled(user, now_ms),
        matches_filter,
    }))
}

pub(super) async fn authenticate(
    directory: &LdapDirectory,
    filters: &LdapFilters,
    tls: ClientConfig,
    secret: Option<SecretText>,
    credentials: &SignInBody,
) -> Result<DirectoryUser, SignInError> {
    let entered_name = credentials.user.trim();
    // A bind without a password is anonymous, and succeeds (RFC 4513, 5.1.2).
    if credentials.password.expose().is_empty() || !(1..=User::MAX_TEXT).contains(&entered_name.len()) {
        return Err(SignInError::WrongPassword);
    }
    // Only one server gets the password: lockout counters are often per replica, and a bind may wait for a second factor.
    let (mut server, entries) = search_any_server(directory, &tls, secret.as_ref(), entered_name).await?;
    let Some(user) = single_user(&entries)? else {
        // The typed name stays out of the log, because it is sometimes a password.
        let (base, attribute) = (&directory.base_dn, name_attribute(&server, directory));
        tracing::info!(base, attribute, "no LDAP entry has the name that was typed");
        return Err(SignInError::WrongPassword);
    };
    if !filter::matches_user_filter(&mut server, filters, user).await? {
        tracing::info!(dn = user.dn, "an LDAP user does not match the user filter");
        return Err(SignInError::WrongPassword);
    }
    if let BindResult::Rejected(diagnostic) = server.bind(&user.dn, &credentials.password).await? {
        tracing::info!(dn = user.dn, diagnostic, "an LDAP server rejected a user's bind");
        return Err(active_directory::account_problem(&diagnostic)
            .map_or(SignInError::WrongPassword, SignInError::AccountUnusable));
    }
    server.bind_search_account(directory, secret.as_ref()).await?;
    Ok(read_directory_user(&mut server, directory, filters, user, entered_name).await?)
}

fn single_user(entries: &[SearchEntry]) -> Result<Option<&SearchEntry>, String> {
    match entries {
        [] | [_] => Ok(entries.first()),
        _ => Err("several users have this name; an administrator must narrow --base-dn".to_owned()),
    }
}

async fn read_directory_user(
    server: &mut Server,
    directory: &LdapDirectory,
    filters: &LdapFilters,
    user: &SearchEntry,
    entered_name: &str,
) -> Result<DirectoryUser, String> {
    let attribute = name_attribute(server, directory);
    let names = unique_names(server, &directory.base_dn, attribute, user).await?;
    let name = user_name(user, attribute, &names, entered_name)
        .ok_or_else(|| format!("it does not show the {attribute} of users"))?;
    let groups = groups::find_user_groups(server, directory, filters, user, &names).await?;
    Ok(DirectoryUser {
        name: name.to_owned(),
        subject: unique_subject(server, &directory.base_dn, user).await?,
        id_filter: id_filter(user),
        full_name: FULL_NAME_ATTRIBUTES
            .iter()
            .find_map(|attribute| first_value(user, attribute))
            .unwrap_or_default()
            .to_owned(),
        groups: Ok(groups),
    })
}

async fn connect_any_server(
    directory: &LdapDirectory,
    tls: &ClientConfig,
    secret: Option<&SecretText>,
) -> Result<Server, String> {
    let mut errors: Vec<String> = Vec::new();
    for url in &directory.urls {
        match Server::connect(url, directory, tls, secret).await {
            Ok(server) => return Ok(server),
            Err(why) => errors.push(why),
        }
    }
    Err(errors.join("; "))
}

/// Returns the first server that responds, and its entries for the typed name.
async fn search_any_server(
    directory: &LdapDirectory,
    tls: &ClientConfig,
    secret: Option<&SecretText>,
    entered_name: &str,
) -> Result<(Server, Vec<SearchEntry>), String> {
    let mut errors: Vec<String> = Vec::new();
    for url in &directory.urls {
        let attempt = async {
            let mut server = Server::connect(url, directory, tls, secret).await?;
            let timeout = if Some(url) == directory.urls.last() { DIRECTORY_TIMEOUT } else { SEARCH_TIMEOUT };
            let search_result = tokio::time::timeout(timeout, find_users(&mut server, directory, entered_name)).await;
            Ok((server, search_result.map_err(|_| format!("{url} does not respond to a search"))??))
        };
        match attempt.await {
            Ok(search_result) => {
                errors.iter().for_each(|why| tracing::warn!(why, "an LDAP server failed, and the next one was used"));
                return Ok(search_result);
            }
            Err(why) => errors.push(why),
        }
    }
    errors.dedup();
    Err(errors.join("; "))
}

fn name_attribute<'a>(server: &Server, directory: &'a LdapDirectory) -> &'a str {
    let is_active_directory = active_directory::is_served_by(server);
    let default =
        if is_active_directory { active_directory::ACCOUNT_NAME_ATTRIBUTE } else { standard::USER_NAME_ATTRIBUTE };
    directory.user_attribute.as_deref().unwrap_or(default)
}

async fn find_users(
    server: &mut Server,
    directory: &LdapDirectory,
    entered_name: &str,
) -> Result<Vec<SearchEntry>, String> {
    let attribute = name_attribute(server, directory);
    let (base, attributes) = (
        &directory.base_dn,
        [&[attribute][..], &ID_ATTRIBUTES, &FULL_NAME_ATTRIBUTES, &status::STATUS_ATTRIBUTES].concat(),
    );
    match active_directory::is_served_by(server) {
        true => active_directory::find_users(server, base, attribute, entered_name, &attributes).await,
        false => server.search(base, Scope::Subtree, &equality_filter(attribute, entered_name), &attributes).await,
    }
}

async fn matches_no_other(server: &mut Server, base: &str, filter: &str, user: &SearchEntry) -> Result<bool, String> {
    Ok(server.search(base, Scope::Subtree, filter, &["objectClass"]).await?.iter().all(|entry| entry.dn == user.dn))
}

/// The user's names that no other entry has. A user who adds another user's name must not get their roles or groups.
async fn unique_names<'a>(
    server: &mut Server,
    base: &str,
    attribute: &str,
    user: &'a SearchEntry,
) -> Result<Vec<&'a str>, String> {
    let names = values(user, attribute);
    if names.len() > MAX_NAMES {
        return Err(format!("the user has more than {MAX_NAMES} values of {attribute}"));
    }
    let mut unique = Vec::new();
    for name in names {
        // A single name is the one that the search for the user has shown to be unique.
        if names.len() == 1 || matches_no_other(server, base, &equality_filter(attribute, name), user).await? {
            unique.push(name.as_str());
        }
    }
    Ok(unique)
}

/// Values have no order, so of several names the one in the RDN counts, or else the one that was typed.
fn user_name<'a>(user: &SearchEntry, attribute: &str, names: &[&'a str], entered_name: &str) -> Option<&'a str> {
    let find_spelling = |candidate: &str| names.iter().find(|name| name.to_lowercase() == candidate.to_lowercase());
    let in_rdn = dn::naming_value(&user.dn, attribute).and_then(|name| find_spelling(&name));
    in_rdn.or_else(|| find_spelling(entered_name)).or(names.first()).copied()
}

/// The first of [`ID_ATTRIBUTES`] that the entry has, or else its DN. The subject selects the account, and users may be able to
/// write an id attribute that their server does not generate, so it must not equal another entry's id or DN.
async fn unique_subject(server: &mut Server, base: &str, user: &SearchEntry) -> Result<String, String> {
    let ids = id_attributes(user);
    let Some((attribute, subject)) = ids.first() else { return Ok(user.dn.to_lowercase()) };
    let is_dn = first_value(user, attribute).is_some() && subject.contains('=') && subject.contains(',');
    let filter =
        format!("(|{})", ids.iter().map(|(attribute, _)| equality_filter(attribute, subject)).collect::<String>());
    let is_unique = active_directory::is_served_by(server)
        || !is_dn && (ids.len() == 1 || matches_no_other(server, base, &filter, user).await?);
    match is_unique {
        true => Ok(subject.clone()),
        false => Err(format!("the {attribute} of {} could identify another entry; correct it there", user.dn)),
    }
}

/// Those of [`ID_ATTRIBUTES`] that the entry has, with their values as text.
fn id_attributes(user: &SearchEntry) -> Vec<(&'static str, String)> {
    let id = |attribute: &'static str| {
        let binary = || user.bin_attrs.get(attribute)?.first().map(|bytes| bytes.escape_ascii().to_string());
        Some((attribute, first_value(user, attribute).map(str::to_owned).or_else(binary)?))
    };
    ID_ATTRIBUTES.into_iter().filter_map(id).collect()
}

/// The filter for the entry's first id. It is escaped by bytes, because an `objectGUID` is binary (RFC 4515, 3).
fn id_filter(user: &SearchEntry) -> Option<String> {
    ID_ATTRIBUTES.into_iter().find_map(|attribute| {
        let binary = user.bin_attrs.get(attribute).and_then(|values| values.first()).map(Vec::as_slice);
        let mut value = String::new();
        for &byte in first_value(user, attribute).map(str::as_bytes).or(binary)? {
            match byte.is_ascii_alphanumeric() || byte == b'-' {
                true => value.push(char::from(byte)),
                false => value.push_str(&format!("\\{byte:02x}")),
            }
        }
        Some(format!("({attribute}={value})"))
    })
}
