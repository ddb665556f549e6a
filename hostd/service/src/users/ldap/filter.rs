//! The search filters that an administrator sets (RFC 4515).

use ldap3::{Scope, SearchEntry};
use statemachine::state::LdapFilters;

use super::server::Server;

/// The parser recurses for each parenthesis.
const MAX_TERMS: usize = 64;

/// A filter is embedded in larger ones, so it must be exactly one term in parentheses.
pub(super) fn check_syntax(filter: &str) -> Result<(), String> {
    if filter.matches('(').count() > MAX_TERMS {
        return Err(format!("a filter has more than {MAX_TERMS} terms; shorten it"));
    }
    match filter.starts_with('(') && ldap3::parse_filter(filter).is_ok() {
        true => Ok(()),
        false => Err(format!("{filter:?} is not an LDAP filter; write one like (&(objectClass=person)(ou=IT))")),
    }
}

/// Whether the user matches the user filter, if there is one.
pub(super) async fn matches_user_filter(
    server: &mut Server,
    filters: &LdapFilters,
    user: &SearchEntry,
) -> Result<bool, String> {
    let Some(filter) = &filters.user_filter else { return Ok(true) };
    Ok(!server.search(&user.dn, Scope::Base, filter, &["objectClass"]).await?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_one_term_in_parentheses() {
        assert_eq!(check_syntax("(&(objectClass=person)(!(ou=guests)))"), Ok(()));
        let deep = format!("{}(a=b){}", "(!".repeat(MAX_TERMS), ")".repeat(MAX_TERMS));
        for filter in ["", "ou=IT", "(ou=IT", "(a=b))(|(c=*)", "(a=b)(c=d)", deep.as_str()] {
            assert!(check_syntax(filter).is_err(), "{filter}");
        }
    }
}
