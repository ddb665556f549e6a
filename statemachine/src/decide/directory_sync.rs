//! Applies what a directory reports about one of its users between sign-ins.

use std::collections::BTreeSet;

use super::{Context, Decided, users, validate};
use crate::command::DirectoryStatus;
use crate::event::{DirectoryEntryChanged, Event, UserAccessRevoked};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Account, DirectoryEntry, User};

/// `subject` is the one that the user had when the directory was queried. If it differs now, the name belongs to
/// another person and the status is discarded.
pub(super) fn sync(
    context: &Context<'_>,
    name: &Account,
    subject: Option<&str>,
    status: &DirectoryStatus,
) -> Result<Decided, Rejection> {
    let user = context.state.users.get(name).filter(|user| !name.is_local() && user.subject.as_deref() == subject);
    let Some(user) = user else { return Ok(Decided::nothing()) };
    match status {
        // Only a sign-in ties a name to a person. Until then an entry of that name gives no groups.
        DirectoryStatus::Active { .. } if subject.is_none() => Ok(Decided::nothing()),
        DirectoryStatus::Active { entry, groups } => update(context, name, user, entry, groups.as_ref()),
        DirectoryStatus::Disabled => Ok(revoke(context, name, reasons::DIRECTORY_ACCOUNT_DISABLED)),
        DirectoryStatus::Missing => Ok(revoke(context, name, reasons::DIRECTORY_ACCOUNT_MISSING)),
    }
}

fn update(
    context: &Context<'_>,
    name: &Account,
    user: &User,
    entry: &DirectoryEntry,
    groups: Option<&BTreeSet<Account>>,
) -> Result<Decided, Rejection> {
    validate::text("name in the directory", &entry.name, User::MAX_TEXT)?;
    validate::text("id in the directory", entry.id_filter.as_deref().unwrap_or(""), User::MAX_TEXT)?;
    let mut events: Vec<Event> = Vec::new();
    if context.state.directory_entries.get(name) != Some(entry) {
        events.push(DirectoryEntryChanged { user: name.clone(), entry: entry.clone() }.into());
    }
    if let Some(groups) = groups {
        if let Some(group) = groups.iter().find(|group| group.directory() != name.directory()) {
            return Err(validate::invalid("groups", reasons::group_in_other_directory(&group, &name)));
        }
        let mut user = user.clone();
        user.groups.retain(Account::is_local);
        user.groups.extend(groups.iter().cloned());
        events.extend(users::definition_event(context, name, user)?);
    }
    Ok(Decided::many(events))
}

/// The user is not disabled here, so they can sign in again once the directory accepts them.
fn revoke(context: &Context<'_>, name: &Account, reason: &str) -> Decided {
    let mut tokens = users::tokens_created_by(context, |creator| creator == name);
    tokens.extend(users::tokens_of(context, name));
    if tokens.is_empty() {
        return Decided::nothing();
    }
    users::with_revocations(Some(UserAccessRevoked { user: name.clone(), reason: reason.to_owned() }.into()), tokens)
}
