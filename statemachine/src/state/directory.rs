//! Who vouches for people: LDAP servers, Active Directory among them, and providers of OpenID Connect.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Sealed;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Directory {
    pub protocol: DirectoryProtocol,
    /// The authorities of its certificates, as PEM; empty: those that the hosts trust.
    pub ca: String,
    /// The password of `bind_dn`, or the secret of `client_id`.
    pub secret: Option<Sealed>,
}

impl Directory {
    /// Of one site.
    pub const MAX: usize = 16;
    /// All that is said of one, as it is stored.
    pub const MAX_BYTES: usize = 32 << 10;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryProtocol {
    Ldap(LdapDirectory),
    Oidc(OidcProvider),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LdapDirectory {
    /// Asked in this order until one answers: `ldaps://`, or `ldap://` with StartTLS.
    pub urls: Vec<String>,
    /// Users are looked for below it.
    pub base_dn: String,
    /// Groups below this; without it, below `base_dn`.
    pub group_base_dn: Option<String>,
    /// Who searches; without it, nobody in particular.
    pub bind_dn: Option<String>,
    /// Has a user's name; without it `uid`, or `sAMAccountName` in Active Directory.
    pub user_attribute: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcProvider {
    pub issuer: String,
    pub client_id: String,
    /// Divided by blanks; without them `openid profile email`.
    pub scopes: Option<String>,
    /// Has a user's name; without it `preferred_username`.
    pub user_claim: Option<String>,
    /// Has the names of a user's groups; without it `groups`.
    pub groups_claim: Option<String>,
    /// Where browsers are sent, as the issuer said when this was set.
    #[serde(default)]
    pub authorization_endpoint: String,
}

/// A user's entry in their directory, as it was last seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryEntry {
    /// The user's current name there. Their name in the site does not follow a rename.
    pub name: String,
    /// The LDAP filter that finds the entry by its stable id, if it has one.
    pub id_filter: Option<String>,
}

impl DirectoryEntry {
    pub const FEATURE_LEVEL: u32 = 12;
}
