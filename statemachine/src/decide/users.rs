//! Users, their roles and their directories.

use std::collections::BTreeSet;

use super::context::or_not_found;
use super::{Context, Decided, auth, session, site, validate};
use crate::codec;
use crate::command::{Actor, AuthProof, UserChange};
use crate::event::{
    DirectoryDefined, DirectoryFiltersChanged, DirectoryRemoved, Event, GroupMadeCaseSensitive, RoleGranted,
    RoleRevoked, TokenAssigned, TokenCreatorRecorded, TokenIssuerRecorded, TokenRevoked, UserDefined, UserRemoved,
};
use crate::ids::TokenId;
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{
    Account, Directory, DirectoryProtocol, LdapFilters, Principal, Roles, Scope, Sealed, SignedInBy, TOKEN_LIMIT_LEVEL,
    TokenPurpose, TokenStatus, User, UserRole,
};

/// Five role assignments for each VM of a full site.
const ROLES_MAX: usize = 100_000;

/// Creates or updates a user. A directory user may be configured before their first sign-in.
pub(super) fn user_set(context: &Context<'_>, name: &Account, change: &UserChange) -> Result<Decided, Rejection> {
    let UserChange { full_name, groups, disabled, password } = change.clone();
    let mut user = context.state.users.get(name).cloned().unwrap_or_default();
    if let Some(groups) = groups {
        if let Some(group) = groups.iter().find(|group| !group.is_local()) {
            return Err(validate::invalid("groups", reasons::group_managed_by_directory(&group)));
        }
        user.groups.retain(|group| !group.is_local());
        user.groups.extend(groups);
    }
    if password.is_some() && !name.is_local() {
        return Err(validate::invalid("password", reasons::password_managed_by_directory(&name)));
    }
    user.full_name = full_name.unwrap_or(user.full_name);
    user.disabled = disabled.unwrap_or(user.disabled);
    // A password change ends all browser sessions except the one that made the change.
    let is_other_session =
        |token| context.state.sessions.contains(&token) && context.request.actor.token() != Some(token);
    let must_revoke = |token: &TokenId| user.disabled || password.is_some() && is_other_session(*token);
    let mut revoked_tokens: BTreeSet<TokenId> = tokens_of(context, name).filter(must_revoke).collect();
    if user.disabled {
        revoked_tokens.extend(tokens_created_by(context, |creator| creator == name));
    }
    user.password = password.or(user.password);
    Ok(with_revocations(definition_event(context, name, user)?, revoked_tokens))
}

/// Unlike [`user_set`], this never changes an existing user.
pub(super) fn user_add(context: &Context<'_>, name: &Account, change: &UserChange) -> Result<Decided, Rejection> {
    if context.state.users.contains(name) {
        return Err(Rejection::NameTaken { noun: EntityKind::User, name: name.to_string() });
    }
    user_set(context, name, change)
}

pub(super) fn user_remove(context: &Context<'_>, name: &Account) -> Result<Decided, Rejection> {
    find_user(context, name)?;
    let created_tokens = tokens_created_by(context, |creator| creator == name);
    Ok(with_revocations(Some(UserRemoved { user: name.clone() }.into()), created_tokens))
}

/// Changes the password of the caller, who has presented the old one.
pub(super) fn password_change(context: &Context<'_>, old: &Sealed, new: &Sealed) -> Result<Decided, Rejection> {
    let name = calling_user(context)?;
    check_password(find_user(context, name)?, name, old)?;
    auth::require_no_totp(context, name)?;
    user_set(context, name, &UserChange { password: Some(new.clone()), ..UserChange::default() })
}

/// Signs a user in who has no second factor.
pub(super) fn sign_in(context: &Context<'_>, secret_hash: &[u8; 32], proof: &AuthProof) -> Result<Decided, Rejection> {
    auth::require_no_totp(context, calling_user(context)?)?;
    sign_in_with_method(context, SignedInBy::User, secret_hash, proof)
}

/// A directory may have thousands of unrelated users, so a user who is new to the site can sign in only with a role.
pub(super) fn sign_in_with_method(
    context: &Context<'_>,
    method: SignedInBy,
    secret_hash: &[u8; 32],
    proof: &AuthProof,
) -> Result<Decided, Rejection> {
    let name = calling_user(context)?;
    let before = context.state.users.get(name);
    let mut user = before.cloned().unwrap_or_default();
    check_enabled(&user, name)?;
    match proof {
        AuthProof::Password(hash) => check_password(&user, name, hash)?,
        AuthProof::Directory { subject, full_name, groups } => {
            if name.is_local() || groups.iter().any(|group| group.directory() != name.directory()) {
                return Err(denied(name, reasons::DIRECTORY_MISMATCH));
            }
            if user.subject.get_or_insert_with(|| subject.clone()) != subject {
                let quoted = name.shell_quoted();
                let why = reasons::directory_account_replaced(&quoted);
                return Err(denied(name, why));
            }
            user.full_name.clone_from(full_name);
            user.groups.retain(Account::is_local);
            user.groups.extend(groups.iter().cloned());
        }
    }
    if before.is_none() && Roles::for_user(context.state, name, &user).is_empty() {
        let quoted = name.shell_quoted();
        let why = reasons::user_without_role(&quoted);
        return Err(denied(name, why));
    }
    let mut decided = session::sign_in_user(context, name, method, secret_hash)?;
    decided.events.extend(definition_event(context, name, user)?);
    Ok(decided)
}

/// Creates an API token for scripts and the CLI. The token always has the current roles of its user.
pub(super) fn token_create(
    context: &Context<'_>,
    name: &Account,
    secret_hash: &[u8; 32],
    ttl_ms: u64,
    note: &str,
) -> Result<Decided, Rejection> {
    check_enabled(find_user(context, name)?, name)?;
    let mut decided = site::token_create(context, TokenPurpose::User, secret_hash, ttl_ms, note)?;
    decided.events.push(TokenAssigned { token: TokenId(context.seq.0), user: name.clone() }.into());
    Ok(decided)
}

/// Grants, replaces or revokes a role. A principal has at most one role on each scope.
pub(super) fn role_set(
    context: &Context<'_>,
    principal: &Principal,
    scope: Scope,
    role: Option<UserRole>,
) -> Result<Decided, Rejection> {
    check_assignment(context, principal, scope)?;
    let principal = principal.clone();
    match (context.state.roles.get(&(principal.clone(), scope)).copied(), role) {
        (None, None) => {
            let why = reasons::no_role_on_scope(&principal.account());
            Err(validate::invalid("role", why))
        }
        (current_role, _) if current_role == role => Ok(Decided::nothing()),
        (None, Some(role)) => {
            new_assignment(context, &principal.clone(), RoleGranted { principal, scope, role }.into())
        }
        (_, Some(role)) => Ok(Decided::one(RoleGranted { principal, scope, role })),
        (Some(role), None) => Ok(Decided::one(RoleRevoked { principal, scope, role })),
    }
}

/// Checks that both sides of a role assignment exist.
pub(super) fn check_assignment(context: &Context<'_>, principal: &Principal, scope: Scope) -> Result<(), Rejection> {
    check_principal(context, principal)?;
    match scope {
        Scope::Site => {}
        Scope::Pool(key) => {
            super::context::or_not_found(context.state.pool_name(key), crate::rejection::EntityKind::Pool, key.0)
                .map(drop)?
        }
        Scope::Cluster(cluster) => context.cluster(cluster).map(drop)?,
        Scope::DataCenter(id) => context.data_center(id).map(drop)?,
        Scope::Network(key) => or_not_found(context.state.network_name(key), EntityKind::Network, key.0).map(drop)?,
        Scope::Project(id) => or_not_found(context.state.projects.get(&id), EntityKind::Project, id).map(drop)?,
        Scope::Vm(vm) => context.vm(vm).map(drop)?,
        Scope::Domain(domain) => {
            or_not_found(context.state.domains.get(&domain), EntityKind::Domain, domain).map(drop)?
        }
        Scope::Template(key) => {
            or_not_found(context.state.has_template(key).then_some(()), EntityKind::Template, key.0)?
        }
    }
    // A misspelled name would grant the role to any user who is later created with that name.
    if let Principal::User(name) = principal
        && name.is_local()
    {
        find_user(context, name)?;
    }
    Ok(())
}

/// The events for `granted`, which adds a built-in or custom role assignment.
pub(super) fn new_assignment(
    context: &Context<'_>,
    principal: &Principal,
    grant_event: Event,
) -> Result<Decided, Rejection> {
    if context.state.roles.len() + context.state.custom_grants.len() >= ROLES_MAX {
        let why = reasons::too_many_role_assignments(&ROLES_MAX);
        return Err(validate::invalid("role", why));
    }
    let case_event = becomes_case_sensitive(context, principal)
        .then(|| GroupMadeCaseSensitive { group: principal.account().clone() }.into());
    Ok(Decided::many(case_event.into_iter().chain([grant_event]).collect()))
}

/// Whether this is the first role of an OpenID Connect group. The marker distinguishes it from the grants of earlier
/// releases, which ignore case.
fn becomes_case_sensitive(context: &Context<'_>, principal: &Principal) -> bool {
    let Principal::Group(group) = principal else { return false };
    let state = context.state;
    state.is_oidc(group.directory()) && !state.exact_groups.contains(group) && !state.group_has_role(group)
}

/// The leader has checked the syntax. Filters outlast [`directory_set`], so that a client without them cannot drop them.
pub(super) fn directory_filters_set(
    context: &Context<'_>,
    name: &str,
    filters: &LdapFilters,
) -> Result<Decided, Rejection> {
    or_not_found(context.state.directories.get(name), EntityKind::Directory, name)?;
    if !context.state.is_ldap(name) {
        let why = reasons::filters_need_ldap(&name);
        return Err(validate::invalid("directory", why));
    }
    for (field, filter) in [("user filter", &filters.user_filter), ("group filter", &filters.group_filter)] {
        validate::text(field, filter.as_deref().unwrap_or_default(), LdapFilters::MAX_BYTES)?;
    }
    if context.state.directory_filters.get(name).cloned().unwrap_or_default() == *filters {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(DirectoryFiltersChanged { name: name.to_owned(), filters: filters.clone() }))
}

pub(super) fn directory_set(context: &Context<'_>, name: &str, directory: &Directory) -> Result<Decided, Rejection> {
    names::check_device(name).map_err(|why| validate::invalid("directory name", why))?;
    if name == Account::LOCAL {
        return Err(validate::invalid("directory name", reasons::DIRECTORY_NAME_RESERVED));
    }
    if codec::encode(directory).len() > Directory::MAX_BYTES {
        let why = reasons::directory_too_large(&(Directory::MAX_BYTES >> 10));
        return Err(validate::invalid("directory", why));
    }
    if matches!(directory.protocol, DirectoryProtocol::Oidc(_)) && context.state.directory_filters.get(name).is_some() {
        let why = reasons::directory_has_filters(&name);
        return Err(validate::invalid("directory", why));
    }
    match context.state.directories.get(name) {
        Some(stored_directory) if **stored_directory == *directory => Ok(Decided::nothing()),
        None if context.state.directories.len() >= Directory::MAX => {
            Err(validate::invalid("directory", reasons::too_many_directories(&Directory::MAX)))
        }
        _ => Ok(Decided::one(DirectoryDefined { name: name.to_owned(), directory: directory.clone().into() })),
    }
}

pub(super) fn directory_remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    or_not_found(context.state.directories.get(name), EntityKind::Directory, name)?;
    let created_tokens = tokens_created_by(context, |creator| creator.directory() == name);
    Ok(with_revocations(Some(DirectoryRemoved { name: name.to_owned() }.into()), created_tokens))
}

/// The user's unrevoked sessions and API tokens, oldest first. Includes expired ones, because the next leader's clock
/// may be behind.
pub(super) fn tokens_of(context: &Context<'_>, name: &Account) -> impl Iterator<Item = TokenId> {
    let user_tokens = context.state.token_users.iter().filter(move |(_, user)| *user == name).map(|(token, _)| *token);
    user_tokens.filter(|token| context.state.tokens.get(token).is_some_and(|it| it.status == TokenStatus::Valid))
}

/// Records the users behind the request as the issuers of a new token. A token passes its issuers on to the tokens that
/// are created with it; otherwise one more `token create` would escape their limit and the revocation.
pub(super) fn with_creator(context: &Context<'_>, token: TokenId, mut decided: Decided) -> Decided {
    let (state, caller_token) = (context.state, context.request.actor.token());
    let creator = match &context.request.actor {
        Actor::User { name, .. } => Some(name),
        _ => caller_token.and_then(|caller_token| state.creator_of(caller_token)),
    };
    if let Some(user) = creator {
        decided.events.push(TokenCreatorRecorded { token, user: user.clone() }.into());
    }
    // Below its feature level, this event has the command rejected, because the token would escape these users' limit.
    let other_issuers = caller_token
        .into_iter()
        .flat_map(|caller_token| state.issuers_of(caller_token))
        .filter(|issuer| Some(*issuer) != creator);
    decided.events.extend(other_issuers.map(|user| Event::from(TokenIssuerRecorded { token, user: user.clone() })));
    decided
}

/// Adds the issuers that an earlier feature level did not record. The token is revoked if one of them has been deleted
/// or disabled since, as it would have been then.
pub(super) fn recover_issuers(
    context: &Context<'_>,
    token: TokenId,
    issuers: &[Account],
    was_issuer_removed: bool,
) -> Result<Decided, Rejection> {
    let state = context.state;
    if site::find_token(context, token)?.unusable_reason(context.clock_ms()).is_some()
        || state.sessions.contains(&token)
    {
        return Ok(Decided::nothing());
    }
    let (mut recorded_issuers, mut events) = (state.issuers_of(token).collect::<BTreeSet<_>>(), Vec::new());
    let mut has_former_issuer = was_issuer_removed;
    for issuer in issuers {
        let is_creator = recorded_issuers.is_empty();
        if recorded_issuers.insert(issuer) {
            has_former_issuer |= state.users.get(issuer).is_none_or(|user| user.disabled);
            events.push(match is_creator {
                true => Event::from(TokenCreatorRecorded { token, user: issuer.clone() }),
                false => Event::from(TokenIssuerRecorded { token, user: issuer.clone() }),
            });
        }
    }
    if has_former_issuer {
        let is_token_session =
            |id: &TokenId| state.sessions.get(id).is_some_and(|it| it.by == SignedInBy::Token(token));
        let valid_tokens = state.tokens.iter().filter(|(_, it)| it.status == TokenStatus::Valid).map(|(id, _)| *id);
        let revoked_tokens = valid_tokens.filter(|id| *id == token || is_token_session(id));
        events.extend(revoked_tokens.map(|token| Event::from(TokenRevoked { token })));
    }
    Ok(Decided::many(events))
}

/// The unrevoked tokens that these users created, directly or not, and the sessions that signed in with those tokens.
pub(super) fn tokens_created_by(context: &Context<'_>, is_creator: impl Fn(&Account) -> bool) -> BTreeSet<TokenId> {
    let state = context.state;
    let valid_tokens = state.tokens.iter().filter(|(_, token)| token.status == TokenStatus::Valid);
    valid_tokens.map(|(id, _)| *id).filter(|token| state.issuers_of(*token).any(&is_creator)).collect()
}

/// Hosts below [`TOKEN_LIMIT_LEVEL`] do not limit a token to its issuers' roles. While the site may have such hosts, a
/// change of roles revokes the tokens that exceed the limit.
pub(super) fn revoke_limited_tokens(context: &Context<'_>, events: &mut Vec<Event>) {
    let changes_roles = |event: &Event| {
        matches!(
            event,
            Event::RoleGranted(_)
                | Event::RoleRevoked(_)
                | Event::UserDefined(_)
                | Event::CustomRoleDefined(_)
                | Event::CustomRoleGranted(_)
                | Event::CustomRoleRevoked(_)
                | Event::DirectoryRemoved(_)
        )
    };
    if context.feature_level() >= TOKEN_LIMIT_LEVEL || !events.iter().any(changes_roles) {
        return;
    }
    let after = context.state_after(events);
    let valid_tokens = after.tokens.iter().filter(|(_, token)| token.unusable_reason(context.clock_ms()).is_none());
    let limited_tokens = valid_tokens.map(|(id, _)| *id).filter(|token| !after.limiting_issuers(*token).is_empty());
    events.extend(limited_tokens.map(|token| Event::from(TokenRevoked { token })));
}

/// `cause`, followed by the revocation of `tokens`.
pub(super) fn with_revocations(cause: Option<Event>, tokens: BTreeSet<TokenId>) -> Decided {
    let revoked = tokens.into_iter().map(|token| Event::from(TokenRevoked { token }));
    Decided::many(cause.into_iter().chain(revoked).collect())
}

/// The event that stores `user`, or `None` if the user is unchanged.
pub(super) fn definition_event(context: &Context<'_>, name: &Account, user: User) -> Result<Option<Event>, Rejection> {
    check_principal(context, &Principal::User(name.clone()))?;
    validate::text("full name", &user.full_name, User::MAX_TEXT)?;
    validate::text("subject", user.subject.as_deref().unwrap_or_default(), User::MAX_TEXT)?;
    if user.groups.len() > User::MAX_GROUPS {
        return Err(validate::invalid("groups", reasons::user_too_many_groups(&User::MAX_GROUPS)));
    }
    user.groups.iter().try_for_each(|group| check_principal(context, &Principal::Group(group.clone())))?;
    match context.state.users.get(name) {
        Some(before) if *before == user => Ok(None),
        None if context.state.users.len() >= User::MAX => {
            Err(validate::invalid("user", reasons::too_many_users(&User::MAX)))
        }
        _ => Ok(Some(UserDefined { user: name.clone(), definition: user }.into())),
    }
}

/// Checks that the name is normalized and that its directory exists.
fn check_principal(context: &Context<'_>, principal: &Principal) -> Result<(), Rejection> {
    let name = principal.account();
    let (field, normalized) = match principal {
        Principal::User(_) => ("user name", Account::user(name.as_str())),
        Principal::Group(_) if name.is_local() => ("group name", Account::group(name.as_str())),
        Principal::Group(_) => ("group name", Account::exact_group(name.as_str())),
    };
    let normalized = normalized.map_err(|why| validate::invalid(field, why))?;
    if normalized != *name {
        return Err(validate::invalid(field, reasons::account_not_normalized(&normalized)));
    }
    if name.is_local() || context.state.directories.get(name.directory()).is_some() {
        return Ok(());
    }
    let why = reasons::directory_not_found(&name.directory());
    Err(validate::invalid(field, why))
}

fn check_enabled(user: &User, name: &Account) -> Result<(), Rejection> {
    match user.disabled {
        true => Err(denied(name, reasons::user_disabled(&name.shell_quoted()))),
        false => Ok(()),
    }
}

/// The host that verified the password may have been behind the log, so compare the hash that it used.
pub(super) fn check_password(user: &User, name: &Account, verified_hash: &Sealed) -> Result<(), Rejection> {
    match user.password.as_ref() == Some(verified_hash) {
        true => Ok(()),
        false => Err(denied(name, reasons::PASSWORD_JUST_CHANGED)),
    }
}

pub(super) fn find_user<'a>(context: &Context<'a>, name: &Account) -> Result<&'a User, Rejection> {
    or_not_found(context.state.users.get(name), EntityKind::User, name)
}

pub(super) fn calling_user<'a>(context: &Context<'a>) -> Result<&'a Account, Rejection> {
    match &context.request.actor {
        Actor::User { name, .. } => Ok(name),
        _ => Err(validate::invalid("user", reasons::CALLER_NOT_USER)),
    }
}

pub(super) fn denied(name: &Account, why: impl Into<String>) -> Rejection {
    Rejection::Forbidden { who: format!("user {name}"), why: why.into() }
}
