//! `/v1/session`: browser sign-in and sessions.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::{Account, DirectoryProtocol, TokenPurpose};
use utoipa::ToSchema;

use crate::secret::{Secret, SecretText};
use crate::token_text::strip_quotes_and_blanks;

/// Because of the `__Host-` prefix, a browser accepts this cookie only from the host itself over TLS, and sends it
/// nowhere else.
pub const SESSION_COOKIE: &str = "__Host-quorate";
/// Set by the portal from the start of a sign-out until a host confirms it, because a script cannot delete
/// [`SESSION_COOKIE`]. A request with both cookies can only sign out.
pub const SIGN_OUT_COOKIE: &str = "__Host-quorate-sign-out";
/// Prefix of the secret in a sign-in link. Browsers do not send the URL fragment, so the secret appears in no log.
pub const LINK_FRAGMENT: &str = "signin=";

/// `POST /v1/session`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// The text after `#signin=` in a link from `quorate web`, or an API token.
    #[schema(value_type = String)]
    pub secret: SecretText,
}

/// `GET /v1/session/ways`: the directories that users can sign in with.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = SignInWays)]
pub struct SignInMethods {
    /// Directories that accept a user name and password. The last is `local` if any local user has a password.
    pub password: Vec<String>,
    pub oidc: Vec<String>,
}

impl SignInMethods {
    pub fn of(state: &State) -> SignInMethods {
        let mut methods = SignInMethods::default();
        for (name, directory) in state.directories.iter() {
            match directory.protocol {
                DirectoryProtocol::Ldap(_) => methods.password.push(name.clone()),
                DirectoryProtocol::Oidc(_) => methods.oidc.push(name.clone()),
            }
        }
        if state.users.values().any(|user| user.password.is_some()) {
            methods.password.push(Account::LOCAL.to_owned());
        }
        methods
    }
}

/// `POST /v1/session/oidc/start`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcStart {
    pub directory: String,
    /// Where the provider redirects the browser. The URI must be registered with the provider.
    pub redirect_uri: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OidcStarted {
    /// The URL to send the browser to.
    pub url: String,
    /// The redirect must return this value; otherwise it is forged.
    pub state: String,
    /// The browser keeps this until the redirect.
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

/// The identity of the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionView {
    /// `root on n1`, `alice@corp`, or the description of the API token.
    pub name: String,
    /// The caller's role on the site. `user` means none: the caller sees only the VMs that they have a role on.
    pub purpose: TokenPurpose,
    /// Absent for the local root user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime, nullable = false)]
    pub expires: Option<Timestamp>,
    /// True for browser sessions. Other callers authenticate with each request.
    pub can_sign_out: bool,
    /// True for a local user with a password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_change_password: bool,
    /// True for a user who administers a cluster.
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
    /// Encodes the secret compactly, because links are copied from terminals that wrap lines.
    pub fn encode_secret(secret: &Secret) -> String {
        URL_SAFE_NO_PAD.encode(secret.expose())
    }

    /// Decodes the secret from the output of [`Self::encode_secret`] or from the whole link.
    pub fn parse_secret(text: &str) -> Option<Secret> {
        let text = strip_quotes_and_blanks(text);
        let text = text.split_once(LINK_FRAGMENT).map_or(text.as_str(), |(_, secret)| secret);
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        bytes.try_into().ok().map(Secret::from_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_secret_survives_line_wrapping_and_other_text_is_rejected() {
        let secret = Secret::from_bytes(std::array::from_fn(|at| at as u8 * 7));
        let text = SignInLink::encode_secret(&secret);
        assert_eq!(text.len(), 43);
        let (first, rest) = text.split_at(20);
        for text in [format!(" {first}\n{rest} "), format!("https://192.0.2.7:7443/#signin={text}")] {
            assert_eq!(SignInLink::parse_secret(&text).as_ref(), Some(&secret), "{text}");
        }
        for other in ["", &text[1..], "qra1.AAAA", &format!("{text}AA")] {
            assert_eq!(SignInLink::parse_secret(other), None, "{other}");
        }
    }
}
