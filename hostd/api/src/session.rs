//! `/v1/session`: a browser that is signed in.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::{Account, DirectoryProtocol, TokenPurpose};
use utoipa::ToSchema;

use crate::secret::{Secret, SecretText};
use crate::token_text::tidied;

/// A browser takes a cookie of this name only from the host itself, over TLS, and sends it nowhere else.
pub const SESSION_COOKIE: &str = "__Host-quorate";
/// What stands before the secret in a link. Browsers send nothing that is behind a `#`, so no log has it.
pub const LINK_FRAGMENT: &str = "signin=";

/// `POST /v1/session`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// What stands behind `#signin=` in a link of `quorate web`, or the text of an API token.
    #[schema(value_type = String)]
    pub secret: SecretText,
}

/// `GET /v1/session/ways`: by which directories people sign in here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SignInWays {
    /// With a name and a password; the last is `local`, where a user of the site's own has one.
    pub password: Vec<String>,
    pub oidc: Vec<String>,
}

impl SignInWays {
    pub fn of(state: &State) -> SignInWays {
        let mut ways = SignInWays::default();
        for (name, directory) in state.directories.iter() {
            match directory.protocol {
                DirectoryProtocol::Ldap(_) => ways.password.push(name.clone()),
                DirectoryProtocol::Oidc(_) => ways.oidc.push(name.clone()),
            }
        }
        if state.users.values().any(|user| user.password.is_some()) {
            ways.password.push(Account::LOCAL.to_owned());
        }
        ways
    }
}

/// `POST /v1/session/password`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordSignIn {
    #[schema(example = "local")]
    pub directory: String,
    /// As that directory knows them.
    pub user: String,
    #[schema(value_type = String)]
    pub password: SecretText,
}

/// `PUT /v1/session/password`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    #[schema(value_type = String)]
    pub old: SecretText,
    #[schema(value_type = String)]
    pub new: SecretText,
}

/// `POST /v1/session/oidc/start`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcStart {
    pub directory: String,
    /// Where the provider is to send the browser back; it has to know this address.
    pub redirect_uri: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OidcStarted {
    /// Where the browser goes.
    pub url: String,
    /// It comes back with this, or somebody else has sent it.
    pub state: String,
    /// It keeps this meanwhile.
    #[schema(value_type = String)]
    pub verifier: SecretText,
}

/// `POST /v1/session/oidc`: the provider's code, and what the sign-in started with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcSignIn {
    pub directory: String,
    pub redirect_uri: String,
    #[schema(value_type = String)]
    pub code: SecretText,
    #[schema(value_type = String)]
    pub verifier: SecretText,
}

/// Whom this host takes the caller for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionView {
    /// `root on n1`, `alice@corp`, or what the API token is for.
    pub name: String,
    /// Their role on the site; `user`: none, and they see the VMs that they have a role on.
    pub purpose: TokenPurpose,
    /// None of root on the host itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires: Option<Timestamp>,
    /// A browser that signed in can sign out. Others are let in by what they show with each request.
    pub can_sign_out: bool,
    /// A local user who has one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_change_password: bool,
    /// A user who administers the default cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_create_vms: bool,
}

/// `POST /v1/session/link`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLink {
    /// Signs one browser in, once.
    #[schema(value_type = String)]
    pub url: SecretText,
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
}

impl SignInLink {
    /// As short as may be: it is copied out of terminals that break lines.
    pub fn secret_text(secret: &Secret) -> String {
        URL_SAFE_NO_PAD.encode(secret.expose())
    }

    /// What [`Self::secret_text`] was made of, out of that or out of the whole link.
    pub fn secret_of(text: &str) -> Option<Secret> {
        let text = tidied(text);
        let text = text.split_once(LINK_FRAGMENT).map_or(text.as_str(), |(_, secret)| secret);
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        bytes.try_into().ok().map(Secret::from_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_of_a_link_survives_a_terminal_and_nothing_else_is_one() {
        let secret = Secret::from_bytes(std::array::from_fn(|at| at as u8 * 7));
        let text = SignInLink::secret_text(&secret);
        assert_eq!(text.len(), 43);
        let (first, rest) = text.split_at(20);
        for text in [format!(" {first}\n{rest} "), format!("https://192.0.2.7:7443/#signin={text}")] {
            assert_eq!(SignInLink::secret_of(&text).as_ref(), Some(&secret), "{text}");
        }
        for other in ["", &text[1..], "qra1.AAAA", &format!("{text}AA")] {
            assert_eq!(SignInLink::secret_of(other), None, "{other}");
        }
    }
}
