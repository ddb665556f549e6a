//! Roles and tokens that end with their user, directory or pool, so that the next user of the name inherits none.

use crate::event;
use crate::state::{Account, EntryOwner, LdapFilters, PoolKey, Principal, Scope, State, TokenStatus};

pub(super) fn user_removed(state: &mut State, e: &event::UserRemoved) {
    state.users.remove(&e.user);
    state.remove_owned_by(EntryOwner::User(&e.user));
    state.retain_roles(|principal, _| !matches!(principal, Principal::User(name) if *name == e.user));
    revoke_tokens(state, |name| *name == e.user);
}

pub(super) fn directory_removed(state: &mut State, e: &event::DirectoryRemoved) {
    let is_in_directory = |name: &Account| name.directory() == e.name;
    state.directories.remove(&e.name);
    state.remove_owned_by(EntryOwner::Directory(&e.name));
    state.retain_roles(|principal, _| !is_in_directory(principal.account()));
    revoke_tokens(state, is_in_directory);
}

pub(super) fn directory_filters_changed(state: &mut State, e: &event::DirectoryFiltersChanged) {
    if e.filters == LdapFilters::default() {
        state.directory_filters.remove(&e.name);
    } else {
        state.directory_filters.insert(e.name.clone(), e.filters.clone());
    }
}

pub(super) fn pool_removed(state: &mut State, e: &event::PoolRemoved) {
    let pool_scope = Scope::Pool(PoolKey::from_name(&e.name));
    state.retain_roles(|_, scope| scope != pool_scope);
}

pub(super) fn token_issuer_recorded(state: &mut State, e: &event::TokenIssuerRecorded) {
    let mut issuers = state.token_issuers.get(&e.token).cloned().unwrap_or_default();
    issuers.insert(e.user.clone());
    state.token_issuers.insert(e.token, issuers);
}

fn revoke_tokens(state: &mut State, is_removed: impl Fn(&Account) -> bool) {
    for (token, _) in state.token_users.iter().filter(|(_, name)| is_removed(name)) {
        state.tokens.update(token, |token| token.status = TokenStatus::Revoked);
    }
}
