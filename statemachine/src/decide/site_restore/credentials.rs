//! Keeps the credentials, roles and trusted services that were revoked after the restore point from returning.

use crate::event::{
    CustomRoleDefined, CustomRoleRevoked, DirectoryDefined, DirectoryEntryChanged, DirectoryFiltersChanged,
    DirectoryRemoved, Event, GroupMadeCaseSensitive, RepositoryDefined, RepositoryRemoved, RoleGranted, RoleRevoked,
    SiteCertificateChanged, SiteCertificateRemoved, TokenRevoked, TotpDisabled, TotpEnabled, UserDefined, UserRemoved,
    WebhookDefined, WebhookRemoved,
};
use crate::state::{State, TokenPurpose, TokenStatus, User};

/// Tokens are compared by their hashes, because a recovery in between may have reused their ids.
pub(super) fn revoked_tokens(state: &State, newest: &State) -> Vec<Event> {
    let revoked = state.tokens.iter().filter(|(id, token)| {
        let newest_token = newest.tokens.get(*id).filter(|it| it.secret_hash == token.secret_hash);
        let survives = newest_token.is_some_and(|it| it.status == TokenStatus::Valid);
        token.status == TokenStatus::Valid
            && (!survives || token.purpose == TokenPurpose::Join || state.sessions.contains(*id))
    });
    revoked.map(|(token, _)| TokenRevoked { token: *token }.into()).collect()
}

pub(super) fn revoked_roles(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (key, role) in state.roles.iter() {
        let (principal, scope) = key.clone();
        match newest.roles.get(key) {
            None => events.push(RoleRevoked { principal, scope, role: *role }.into()),
            Some(lower_role) if lower_role < role => {
                events.push(RoleGranted { principal, scope, role: *lower_role }.into())
            }
            Some(_) => {}
        }
    }
    for (key, ()) in state.custom_grants.iter().filter(|(key, _)| !newest.custom_grants.contains(*key)) {
        let (principal, scope, role) = key.clone();
        events.push(CustomRoleRevoked { principal, scope, role }.into());
    }
    for (name, role) in state.custom_roles.iter() {
        if let Some(newest_role) =
            newest.custom_roles.get(name).filter(|it| !role.permissions.is_subset(&it.permissions))
        {
            let mut definition = role.clone();
            definition.permissions.retain(|permission| newest_role.permissions.contains(permission));
            events.push(CustomRoleDefined { name: name.clone(), definition }.into());
        }
    }
    events
}

/// A password or a second factor that was replaced counts as revoked, so users keep their newest ones.
pub(super) fn revoked_users(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, restored_user) in state.users.iter() {
        let user = name.clone();
        let Some(newest_user) = newest.users.get(name) else {
            events.push(UserRemoved { user }.into());
            continue;
        };
        let definition = User {
            groups: &restored_user.groups & &newest_user.groups,
            disabled: restored_user.disabled || newest_user.disabled,
            password: newest_user.password.clone(),
            // The name may have passed to another account of the directory.
            subject: newest_user.subject.clone(),
            full_name: restored_user.full_name.clone(),
        };
        if definition != *restored_user {
            events.push(UserDefined { user: name.clone(), definition }.into());
        }
        match newest.totp.get(name).cloned() {
            same if same.as_ref() == state.totp.get(name) => {}
            Some(it) => {
                let (secret, step, recovery_codes) = (it.secret, it.last_step, it.recovery_codes);
                events.push(TotpEnabled { user, secret, step, recovery_codes }.into());
            }
            None => events.push(TotpDisabled { user }.into()),
        }
    }
    events
}

/// Directories, webhooks and repositories get their newest definitions, because a former one may not be trusted.
pub(super) fn sync_external_services(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for name in
        state.directory_filters.changed(&newest.directory_filters).filter(|name| state.directories.contains(name))
    {
        let filters = newest.directory_filters.get(name).cloned().unwrap_or_default();
        events.push(DirectoryFiltersChanged { name: name.clone(), filters }.into());
    }
    for name in state.directories.changed(&newest.directories).filter(|name| state.directories.contains(name)).cloned()
    {
        events.push(match newest.directories.get(&name).cloned() {
            Some(directory) => DirectoryDefined { name, directory }.into(),
            None => DirectoryRemoved { name }.into(),
        });
    }
    for name in state.webhooks.changed(&newest.webhooks).filter(|name| state.webhooks.contains(name)).cloned() {
        events.push(match newest.webhooks.get(&name).cloned() {
            Some(webhook) => WebhookDefined { name, webhook }.into(),
            None => WebhookRemoved { name }.into(),
        });
    }
    for name in state.repositories.changed(&newest.repositories).cloned() {
        events.push(match newest.repositories.get(&name).cloned() {
            Some(definition) => RepositoryDefined { name, definition }.into(),
            None => RepositoryRemoved { name }.into(),
        });
    }
    events
}

/// A name must not match an account or a group of the directory that it no longer matches in the newest state.
pub(super) fn sync_directory_identities(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (user, entry) in newest.directory_entries.iter() {
        if state.users.contains(user) && state.directory_entries.get(user) != Some(entry) {
            events.push(DirectoryEntryChanged { user: user.clone(), entry: entry.clone() }.into());
        }
    }
    for (group, ()) in newest.exact_groups.iter() {
        if state.directories.get(group.directory()).is_some() && !state.exact_groups.contains(group) {
            events.push(GroupMadeCaseSensitive { group: group.clone() }.into());
        }
    }
    events
}

/// The key of a certificate that was replaced or removed may be compromised.
pub(super) fn sync_site_certificate(state: &State, newest: &State) -> Vec<Event> {
    let Some((&site, restored_certificate)) = state.site_certificates.iter().next() else { return Vec::new() };
    match newest.site_certificate() {
        Some(newest_certificate) if newest_certificate == restored_certificate => Vec::new(),
        Some(newest_certificate) => {
            vec![SiteCertificateChanged { site, certificate: newest_certificate.clone() }.into()]
        }
        None => vec![SiteCertificateRemoved { site }.into()],
    }
}
