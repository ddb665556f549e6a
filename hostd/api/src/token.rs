//! `/v1/tokens`: join tokens and API tokens. A token's text is returned only once, when it is created.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::state::{Account, SignedInBy, Token, TokenPurpose, TokenStatus};
use statemachine::{HostId, Seq, State, TokenId};
use utoipa::ToSchema;

use crate::secret::SecretText;
use crate::time;

/// `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenCreate {
    /// `join`: a single-use token that admits one host. `admin`, `viewer`: an API bearer token.
    #[schema(value_type = String, example = "join")]
    pub purpose: TokenPurpose,
    #[schema(example = 10_800_000)]
    pub ttl_ms: u64,
    #[serde(default)]
    pub note: String,
}

/// The only response that contains the token's text. The text is not stored, so a retry with the same key does not
/// return it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    #[schema(value_type = u64)]
    pub seq: Seq,
    #[schema(value_type = u64)]
    pub id: TokenId,
    #[schema(value_type = String)]
    pub token: SecretText,
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
}

/// A token's metadata, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    #[schema(value_type = u64)]
    pub id: TokenId,
    #[schema(value_type = String)]
    pub purpose: TokenPurpose,
    pub status: TokenState,
    /// The host that joined with it.
    #[schema(value_type = Option<u64>)]
    pub used_by: Option<HostId>,
    #[schema(value_type = String, format = DateTime)]
    pub created: Timestamp,
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
    pub note: String,
    /// For a browser session: how it signed in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_in_by: Option<SignedInBy>,
    /// The user whose roles the token has, if its purpose is `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Account>,
}

/// An item of `GET /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenDetails {
    #[serde(flatten)]
    pub token: TokenView,
    /// The user who created it, directly or with another token. It is revoked when that user is disabled or removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<Account>,
    /// Set for a valid token that has fewer rights than its purpose or its user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited: Option<TokenLimit>,
}

/// A token never exceeds the current roles of the users who created it, directly or with another token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenLimit {
    /// The users who lack some of the token's rights.
    pub by: Vec<Account>,
    /// The purpose with which the token acts. `null` if it is rejected. With `user`, it has the roles that its user and
    /// those users have in common.
    #[schema(value_type = Option<String>)]
    pub to: Option<TokenPurpose>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    Valid,
    Expired,
    Used,
    Revoked,
}

impl TokenView {
    /// `now_ms` is the clock of the responding host. When a token is presented, the leader's clock decides.
    pub fn all(state: &State, now_ms: u64) -> Vec<TokenView> {
        state.tokens.iter().map(|(id, token)| TokenView::of(state, *id, token, now_ms)).collect()
    }

    fn of(state: &State, id: TokenId, token: &Token, now_ms: u64) -> TokenView {
        let (status, used_by) = match token.status {
            TokenStatus::UsedBy(host) => (TokenState::Used, Some(host)),
            TokenStatus::Revoked => (TokenState::Revoked, None),
            TokenStatus::Valid if token.expires_ms <= now_ms => (TokenState::Expired, None),
            TokenStatus::Valid => (TokenState::Valid, None),
        };
        TokenView {
            id,
            purpose: token.purpose,
            status,
            used_by,
            created: time::of_ms(token.created_ms),
            expires: time::of_ms(token.expires_ms),
            note: token.note.clone(),
            // Clients of earlier releases cannot parse `login`.
            signed_in_by: state.sessions.get(&id).map(|session| match session.by {
                SignedInBy::Login => SignedInBy::User,
                by => by,
            }),
            user: state.token_users.get(&id).cloned(),
        }
    }
}

impl TokenLimit {
    fn of(state: &State, id: TokenId) -> Option<TokenLimit> {
        let by: Vec<Account> = state.limiting_issuers(id).into_iter().cloned().collect();
        (!by.is_empty()).then(|| TokenLimit { by, to: state.effective_purpose(id) })
    }
}

impl TokenDetails {
    /// `now_ms` is as for [`TokenView::all`].
    pub fn all(state: &State, now_ms: u64) -> Vec<TokenDetails> {
        let details = |token: TokenView| TokenDetails {
            created_by: state.token_creators.get(&token.id).cloned(),
            limited: if token.status == TokenState::Valid { TokenLimit::of(state, token.id) } else { None },
            token,
        };
        TokenView::all(state, now_ms).into_iter().map(details).collect()
    }
}
