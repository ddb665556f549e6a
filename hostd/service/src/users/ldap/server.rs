//! One TLS connection to an LDAP server.

use std::sync::Arc;
use std::time::Duration;

use hostd_api::SecretText;
use ldap3::adapters::EntriesOnly;
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, SearchOptions, ldap_escape};
use reqwest::Url;
use rustls::ClientConfig;
use statemachine::reasons;
use statemachine::state::{LdapDirectory, User};
use tokio_util::task::AbortOnDropHandle;

use crate::trust;

const CONSTRAINT_VIOLATION: u32 = 19;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;
const INSUFFICIENT_ACCESS_RIGHTS: u32 = 50;
const UNWILLING_TO_PERFORM: u32 = 53;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// For the first requests: a server can complete the TLS handshake and then stay silent.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// `noSuchObject` and `insufficientAccessRights`: servers return either for an entry that the client may not see.
const HIDDEN_BASE_CODES: [u32; 2] = [NO_SUCH_OBJECT, INSUFFICIENT_ACCESS_RIGHTS];
/// `invalidCredentials`, and what 389 Directory Server returns for a locked and for an inactive account.
const BIND_REJECTED_CODES: [u32; 3] = [INVALID_CREDENTIALS, CONSTRAINT_VIOLATION, UNWILLING_TO_PERFORM];
/// `sizeLimitExceeded`.
const SIZE_LIMIT_EXCEEDED: u32 = 4;
pub(super) const ANY_ENTRY_FILTER: &str = "(objectClass=*)";

/// A connection that is bound as the search account.
pub(super) struct Server {
    ldap: Ldap,
    /// The root DSE. Active Directory shows it to everyone; other servers may hide it.
    pub root_dse: Option<SearchEntry>,
    _driver: AbortOnDropHandle<Result<(), LdapError>>,
}

pub(super) enum BindResult {
    Accepted,
    /// With the server's diagnostic message.
    Rejected(String),
}

impl Server {
    pub(crate) async fn connect(
        url: &str,
        directory: &LdapDirectory,
        tls: &ClientConfig,
        secret: Option<&SecretText>,
    ) -> Result<Server, String> {
        let is_ldap =
            |url: &Url| ["ldap", "ldaps"].contains(&url.scheme()) && url.has_host() && url.password().is_none();
        let url = Url::parse(url).ok().filter(is_ldap).ok_or("its address is not like ldaps://ldap.example.com")?;
        let settings = LdapConnSettings::new().set_conn_timeout(CONNECT_TIMEOUT).set_starttls(true);
        let connected = LdapConnAsync::from_url_with_settings(settings.set_config(Arc::new(tls.clone())), &url).await;
        let (connection, ldap) = connected.map_err(|error| match error {
            LdapError::LdapResult { .. } => format!("{url} rejects StartTLS, and passwords are sent only over TLS"),
            error => format!("cannot reach {url}: {}", trust::explain_connection_error(error.to_string())),
        })?;
        let mut server =
            Server { ldap, root_dse: None, _driver: AbortOnDropHandle::new(tokio::spawn(connection.drive())) };
        let first_requests = async {
            server.bind_search_account(directory, secret).await.map_err(|why| format!("{url}: {why}"))?;
            let root = server.search(
                "",
                Scope::Base,
                ANY_ENTRY_FILTER,
                &["supportedCapabilities", "configurationNamingContext"],
            );
            Ok::<_, String>(root.await.unwrap_or_default().pop())
        };
        let root = tokio::time::timeout(FIRST_RESPONSE_TIMEOUT, first_requests).await;
        server.root_dse = root.map_err(|_| format!("{url} accepts the connection but does not respond"))??;
        Ok(server)
    }

    /// Without a search account, the connection keeps its current identity.
    pub(crate) async fn bind_search_account(
        &mut self,
        directory: &LdapDirectory,
        secret: Option<&SecretText>,
    ) -> Result<(), String> {
        let Some(dn) = &directory.bind_dn else { return Ok(()) };
        let secret = secret.filter(|secret| !secret.expose().is_empty()).ok_or(reasons::LDAP_BIND_NEEDS_PASSWORD)?;
        match self.bind(dn, secret).await.map_err(|why| reasons::ldap_bind_failed(&dn, &why))? {
            BindResult::Accepted => Ok(()),
            BindResult::Rejected(_) => Err(reasons::LDAP_BIND_REJECTED.to_owned()),
        }
    }

    pub(crate) async fn bind(&mut self, dn: &str, password: &SecretText) -> Result<BindResult, String> {
        match self.ldap.simple_bind(dn, password.expose()).await.and_then(ldap3::LdapResult::success) {
            Ok(_) => Ok(BindResult::Accepted),
            Err(LdapError::LdapResult { result }) if BIND_REJECTED_CODES.contains(&result.rc) => {
                Ok(BindResult::Rejected(result.text))
            }
            Err(error) => Err(format!("a bind fails: {error}")),
        }
    }

    /// Whether any entry below `base` has the attribute.
    pub(crate) async fn has_visible_attribute(&mut self, base: &str, attribute: &str) -> Result<bool, String> {
        self.has_match(base, &format!("({attribute}=*)")).await
    }

    /// Whether any entry below `base` matches the filter.
    pub(crate) async fn has_match(&mut self, base: &str, filter: &str) -> Result<bool, String> {
        let search_error = |error: LdapError| format!("a search for {filter} below {base} fails: {error}");
        let attributes = vec!["objectClass".to_owned()];
        let ldap = self.ldap.with_search_options(SearchOptions::new().sizelimit(1));
        let ldap3::SearchResult(entries, status) =
            ldap.search(base, Scope::Subtree, filter, attributes).await.map_err(search_error)?;
        if !entries.is_empty() || status.rc == SIZE_LIMIT_EXCEEDED {
            return Ok(true);
        }
        status.success().map(|_| false).map_err(search_error)
    }

    pub(crate) async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<SearchEntry>, String> {
        let search_error = |error: LdapError| format!("a search below {base} fails: {error}");
        let attributes: Vec<String> = attributes.iter().map(|it| (*it).to_owned()).collect();
        let search = self.ldap.streaming_search_with(EntriesOnly::new(), base, scope, filter, attributes);
        let (mut stream, mut entries) = (search.await.map_err(search_error)?, Vec::new());
        while let Some(entry) = stream.next().await.map_err(search_error)? {
            if entries.len() == User::MAX_GROUPS {
                return Err(too_many_entries_error(base));
            }
            entries.push(SearchEntry::construct(entry));
        }
        match stream.finish().await {
            result if HIDDEN_BASE_CODES.contains(&result.rc) => Err(hidden_base_error(base)),
            result => result.success().map(|_| entries).map_err(search_error),
        }
    }
}

pub(super) fn too_many_entries_error(base: &str) -> String {
    format!("a search below {base} finds more than {}; narrow --group-base-dn", User::MAX_GROUPS)
}

pub(super) fn hidden_base_error(base: &str) -> String {
    reasons::ldap_base_hidden(&base)
}

pub(super) fn values<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    let matching_attribute = entry.attrs.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
    matching_attribute.map_or(&[], |(_, values)| values)
}

pub(super) fn first_value<'a>(entry: &'a SearchEntry, attribute: &str) -> Option<&'a str> {
    values(entry, attribute).first().map(String::as_str)
}

pub(super) fn equality_filter(attribute: &str, value: &str) -> String {
    format!("({attribute}={})", ldap_escape(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_in_filters() {
        assert_eq!(equality_filter("uid", "*)(uid=a\\"), r"(uid=\2a\29\28uid=a\5c)");
    }
}
