//! Browser sessions: sign-in and sign-out.

use super::{Context, Decided, site, users, validate};
use crate::command::Actor;
use crate::event::{Event, SignedIn, TokenAssigned, TokenRevoked};
use crate::ids::TokenId;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Account, Created, Session, SignedInBy, State, TokenPurpose};

/// The credential from which a browser session is created.
struct SessionParams<'a> {
    signed_in_by: SignedInBy,
    purpose: TokenPurpose,
    user: Option<&'a Account>,
    /// When the credential expires.
    credential_expires_ms: u64,
    note: String,
}

/// Creates a browser session with the caller's permissions, which expires no later than the caller's credential.
pub(super) fn sign_in(context: &Context<'_>, secret_hash: &[u8; 32]) -> Result<Decided, Rejection> {
    let actor = &context.request.actor;
    let params = match (actor, actor.token()) {
        (Actor::Root(host), _) => {
            let note = format!("root on {}", context.host(*host)?.name);
            SessionParams {
                signed_in_by: SignedInBy::Root(*host),
                purpose: TokenPurpose::Admin,
                user: None,
                credential_expires_ms: u64::MAX,
                note,
            }
        }
        (_, Some(id)) if !context.state.sessions.contains(&id) => {
            let (token, user) = (site::find_token(context, id)?, context.state.token_users.get(&id));
            let note = if token.note.is_empty() { format!("token {id}") } else { token.note.clone() };
            SessionParams {
                signed_in_by: SignedInBy::Token(id),
                purpose: token.purpose,
                user,
                credential_expires_ms: token.expires_ms,
                note,
            }
        }
        // A session that could create sessions would renew itself forever.
        _ => return Err(validate::invalid("sign-in", reasons::SIGN_IN_NEEDS_TOKEN)),
    };
    create_session(context, params, secret_hash)
}

/// Creates a session for an authenticated user.
pub(super) fn sign_in_user(
    context: &Context<'_>,
    name: &Account,
    signed_in_by: SignedInBy,
    secret_hash: &[u8; 32],
) -> Result<Decided, Rejection> {
    let purpose = TokenPurpose::User;
    create_session(
        context,
        SessionParams {
            signed_in_by,
            purpose,
            user: Some(name),
            credential_expires_ms: u64::MAX,
            note: name.to_string(),
        },
        secret_hash,
    )
}

fn create_session(
    context: &Context<'_>,
    params: SessionParams<'_>,
    secret_hash: &[u8; 32],
) -> Result<Decided, Rejection> {
    let SessionParams { signed_in_by, purpose, user, credential_expires_ms, note } = params;
    site::check_new_token(context, purpose, secret_hash)?;
    let session_tokens: Vec<TokenId> = match user {
        Some(user) => users::tokens_of(context, user).filter(|it| context.state.sessions.contains(it)).collect(),
        None => live_sessions(context.state, signed_in_by, context.clock_ms()).collect(),
    };
    // Sessions are often abandoned. Evict the oldest, so that users are not locked out by their own sessions.
    let excess_count = (session_tokens.len() + 1).saturating_sub(Session::MAX);
    let mut events: Vec<Event> =
        session_tokens[..excess_count].iter().map(|token| TokenRevoked { token: *token }.into()).collect();
    let token = TokenId(context.seq.0);
    let expires_ms = context.clock_ms().saturating_add(Session::LIFETIME_MS).min(credential_expires_ms);
    events.push(SignedIn { token, by: signed_in_by, purpose, secret_hash: *secret_hash, expires_ms, note }.into());
    events.extend(user.map(|user| TokenAssigned { token, user: user.clone() }.into()));
    Ok(Decided::many(events).with_created(Created::Token(token)))
}

pub(super) fn sign_out(context: &Context<'_>) -> Result<Decided, Rejection> {
    match context.request.actor.token() {
        Some(id) if context.state.sessions.contains(&id) => site::token_revoke(context, id),
        _ => Err(validate::invalid("sign-out", reasons::SIGN_OUT_NEEDS_SESSION)),
    }
}

/// Revokes the sessions that were created with the credential `by`.
pub(super) fn revoke_sessions_of(context: &Context<'_>, by: SignedInBy) -> impl Iterator<Item = Event> {
    live_sessions(context.state, by, context.clock_ms()).map(|token| TokenRevoked { token }.into())
}

/// The valid sessions of `by`, oldest first.
fn live_sessions(state: &State, by: SignedInBy, now_ms: u64) -> impl Iterator<Item = TokenId> {
    let session_tokens = state.sessions.iter().filter(move |(_, session)| session.by == by).map(|(token, _)| *token);
    session_tokens
        .filter(move |token| state.tokens.get(token).is_some_and(|token| token.unusable_reason(now_ms).is_none()))
}
