//! Users and directories that go. Nothing of theirs stays behind for whoever gets the name next.

use crate::event;
use crate::state::{Account, Principal, State, TokenStatus};

pub(super) fn user_removed(state: &mut State, e: &event::UserRemoved) {
    state.users.remove(&e.user);
    state.roles.retain(|(principal, _), _| !matches!(principal, Principal::User(name) if *name == e.user));
    revoke_tokens(state, |name| *name == e.user);
}

pub(super) fn directory_removed(state: &mut State, e: &event::DirectoryRemoved) {
    let is_its = |name: &Account| name.directory() == e.name;
    state.directories.remove(&e.name);
    state.users.retain(|name, _| !is_its(name));
    state.roles.retain(|(principal, _), _| !is_its(principal.account()));
    revoke_tokens(state, is_its);
}

fn revoke_tokens(state: &mut State, is_gone: impl Fn(&Account) -> bool) {
    for (token, _) in state.token_users.iter().filter(|(_, name)| is_gone(name)) {
        state.tokens.update(token, |token| token.status = TokenStatus::Revoked);
    }
}
