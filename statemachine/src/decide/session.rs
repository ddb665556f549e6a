//! Browsers sign in and out.

use super::{Context, Decided, form, people, site};
use crate::command::Actor;
use crate::event::{Event, SignedIn, TokenAssigned, TokenRevoked};
use crate::ids::TokenId;
use crate::rejection::Rejection;
use crate::state::{Account, Created, Session, SignedInBy, State, TokenPurpose};

/// What a browser is let in with.
struct Admission<'a> {
    by: SignedInBy,
    purpose: TokenPurpose,
    user: Option<&'a Account>,
    /// When that itself ends.
    ends_ms: u64,
    note: String,
}

/// Whoever asks has a browser of theirs let in, with their own rights and no longer than they have them.
pub(super) fn sign_in(context: &Context<'_>, secret_hash: &[u8; 32]) -> Result<Decided, Rejection> {
    let actor = &context.request.actor;
    let admission = match (actor, actor.token()) {
        (Actor::Root(host), _) => {
            let note = format!("root on {}", context.host(*host)?.name);
            Admission { by: SignedInBy::Root(*host), purpose: TokenPurpose::Admin, user: None, ends_ms: u64::MAX, note }
        }
        (_, Some(id)) if !context.state.sessions.contains(&id) => {
            let (token, user) = (site::token(context, id)?, context.state.token_users.get(&id));
            let note = if token.note.is_empty() { format!("token {id}") } else { token.note.clone() };
            Admission { by: SignedInBy::Token(id), purpose: token.purpose, user, ends_ms: token.expires_ms, note }
        }
        // It would renew itself for ever.
        _ => return Err(form::invalid("sign-in", "it needs an API token, or a link of `quorate web`")),
    };
    admit(context, admission, secret_hash)
}

/// Of somebody who has proven to be this user.
pub(super) fn sign_in_user(
    context: &Context<'_>,
    name: &Account,
    secret_hash: &[u8; 32],
) -> Result<Decided, Rejection> {
    let (by, purpose) = (SignedInBy::User, TokenPurpose::User);
    admit(context, Admission { by, purpose, user: Some(name), ends_ms: u64::MAX, note: name.to_string() }, secret_hash)
}

fn admit(context: &Context<'_>, admission: Admission<'_>, secret_hash: &[u8; 32]) -> Result<Decided, Rejection> {
    let Admission { by, purpose, user, ends_ms, note } = admission;
    site::check_new_token(context, purpose, secret_hash)?;
    let live: Vec<TokenId> = match user {
        Some(user) => people::tokens_of(context, user).filter(|it| context.state.sessions.contains(it)).collect(),
        None => live_sessions(context.state, by, context.clock_ms()).collect(),
    };
    // Browsers are closed and forgotten: the oldest makes room, so that nobody is locked out by their own.
    let over = (live.len() + 1).saturating_sub(Session::MAX);
    let mut events: Vec<Event> = live[..over].iter().map(|token| TokenRevoked { token: *token }.into()).collect();
    let token = TokenId(context.seq.0);
    let expires_ms = context.clock_ms().saturating_add(Session::LASTS_MS).min(ends_ms);
    events.push(SignedIn { token, by, purpose, secret_hash: *secret_hash, expires_ms, note }.into());
    events.extend(user.map(|user| TokenAssigned { token, user: user.clone() }.into()));
    Ok(Decided::many(events).creating(Created::Token(token)))
}

pub(super) fn sign_out(context: &Context<'_>) -> Result<Decided, Rejection> {
    match context.request.actor.token() {
        Some(id) if context.state.sessions.contains(&id) => site::token_revoke(context, id),
        _ => Err(form::invalid("sign-out", "nobody is signed in here: only a browser's own sign-in can be ended so")),
    }
}

/// The end of what they let in.
pub(super) fn ends_with(context: &Context<'_>, by: SignedInBy) -> impl Iterator<Item = Event> {
    live_sessions(context.state, by, context.clock_ms()).map(|token| TokenRevoked { token }.into())
}

/// The oldest first.
fn live_sessions(state: &State, by: SignedInBy, now_ms: u64) -> impl Iterator<Item = TokenId> {
    let theirs = state.sessions.iter().filter(move |(_, session)| session.by == by).map(|(token, _)| *token);
    theirs.filter(move |token| state.tokens.get(token).is_some_and(|token| token.fault(now_ms).is_none()))
}
