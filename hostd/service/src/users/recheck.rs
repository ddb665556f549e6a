//! The leader periodically looks up the LDAP users who have a valid session or token, or who created one. Without this,
//! an account that is disabled in the directory would keep its access until its tokens expire.
//!
//! Only a successful search changes anything, so a directory outage locks no user out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use hostd_api::SecretText;
use rustls::ClientConfig;
use statemachine::State;
use statemachine::command::{Actor, Command, DirectoryStatus, Request};
use statemachine::fold::Decision;
use statemachine::state::{Account, Directory, DirectoryEntry, DirectoryProtocol, LdapDirectory};
use tokio_util::task::AbortOnDropHandle;

use super::DIRECTORY_TIMEOUT;
use super::ldap::StatusReader;
use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::power::secrets;
use crate::trust;

const MISCONFIGURATION_MIN_USERS: usize = 2;

pub(crate) fn task(member: Arc<Member>, interval: Duration) -> Task {
    let leadership = member.node().leadership();
    let task = Task::new("ldap-recheck", interval, member, |member| check_all(member).boxed());
    task.leader_only(leadership).delay_first_pass().without_time_scale()
}

async fn check_all(member: &Arc<Member>) -> PassResult {
    let mut checks = Vec::new();
    for (name, directory) in member.current_fold().state.directories.iter() {
        checks.push(check_in_task(member.clone(), name.clone(), directory.clone()));
    }
    join_all(checks).await.into_iter().find(Result::is_err).unwrap_or(Ok(Pass::Done))
}

/// The LDAP library panics at some malformed responses, which must not end hostd.
async fn check_in_task(member: Arc<Member>, name: String, directory: Arc<Directory>) -> PassResult {
    let task = AbortOnDropHandle::new(tokio::spawn(check_directory(member, name.clone(), directory)));
    if let Err(why) = task.await.unwrap_or_else(|_| Err("its response is malformed".to_owned())) {
        // The cause names users and servers, so it stays out of the alarm, which every viewer can read.
        tracing::warn!(directory = name, why, "cannot re-check the users of a directory; they keep their access");
        return Err(format!("cannot re-check the users of directory {name}, who keep their access"));
    }
    Ok(Pass::Done)
}

async fn check_directory(member: Arc<Member>, name: String, directory: Arc<Directory>) -> Result<(), String> {
    let DirectoryProtocol::Ldap(ldap) = &directory.protocol else { return Ok(()) };
    let mut users = users_with_access(&member.current_fold().state, &name, member.now_ms());
    if users.is_empty() {
        return Ok(());
    }
    let tls = trust::tls_config(&directory.ca)?;
    let secret = match &directory.secret {
        Some(sealed) => Some(SecretText::new(secrets::decrypt_named(&member, secrets::DIRECTORY, &name, sealed)?)),
        None => None,
    };
    let (mut results, mut errors) = (Vec::new(), Vec::new());
    for url in &ldap.urls {
        if users.is_empty() {
            break;
        }
        let server = ServerSettings { url, ldap, tls: &tls, secret: secret.as_ref() };
        if let Err(why) = look_up_users(&member, &server, &mut users, &mut results).await {
            errors.push(why);
        }
    }
    if is_likely_misconfigured(results.iter().map(|result| &result.status)) {
        tracing::warn!(
            directory = name,
            missing = results.len(),
            "a directory shows none of the checked users, so they keep their access; check its base DN and the \
             permissions of its search account, or disable deleted users with `quorate user set NAME --enabled false`"
        );
        return Err("it shows none of the checked users".to_owned());
    }
    for LookupResult { user, subject, status } in results {
        record_status(&member, user, subject, status).await;
    }
    match users.len() {
        0 => Ok(()),
        count => Err(format!("unchecked users: {count}; {}", errors.join("; "))),
    }
}

struct ServerSettings<'a> {
    url: &'a str,
    ldap: &'a LdapDirectory,
    tls: &'a ClientConfig,
    secret: Option<&'a SecretText>,
}

struct LookupResult {
    user: Account,
    subject: Option<String>,
    status: DirectoryStatus,
}

/// Moves the users whose status was read to `results`, so that the next server gets only the others. Returns the last
/// error.
async fn look_up_users(
    member: &Member,
    server: &ServerSettings<'_>,
    users: &mut BTreeSet<Account>,
    results: &mut Vec<LookupResult>,
) -> Result<(), String> {
    let ServerSettings { url, ldap, tls, secret } = *server;
    let mut reader = StatusReader::connect(url, ldap, tls, secret).await?;
    let mut outcome = Ok(());
    for user in users.clone() {
        let fold = member.current_fold();
        let (subject, stored_entry) = stored_subject_and_entry(&fold.state, &user);
        let lookup = reader.status(&fold.state, &user, subject.as_deref(), &stored_entry, member.now_ms());
        let response = tokio::time::timeout(DIRECTORY_TIMEOUT, lookup).await;
        match response {
            Ok(Ok(status)) => {
                users.remove(&user);
                results.push(LookupResult { user, subject, status });
            }
            Ok(Err(why)) => outcome = Err(format!("{url}: {user}: {why}")),
            Err(_) => {
                outcome = Err(format!("{url}: the search for {user} timed out"));
                // The abandoned search may still block the old connection.
                reader = StatusReader::connect(url, ldap, tls, secret).await?;
            }
        }
    }
    outcome
}

/// A wrong ACL, a wrong base DN or new ids make every user look deleted, and a revocation cannot be undone.
fn is_likely_misconfigured<'a>(mut statuses: impl ExactSizeIterator<Item = &'a DirectoryStatus>) -> bool {
    statuses.len() >= MISCONFIGURATION_MIN_USERS && statuses.all(|status| *status == DirectoryStatus::Missing)
}

fn users_with_access(state: &State, directory: &str, now_ms: u64) -> BTreeSet<Account> {
    let valid_tokens = state.tokens.iter().filter(|(_, token)| token.unusable_reason(now_ms).is_none());
    let users = valid_tokens.flat_map(|(id, _)| state.token_users.get(id).into_iter().chain(state.issuers_of(*id)));
    users.filter(|user| user.directory() == directory).cloned().collect()
}

/// The user's subject and entry. Until an entry is recorded, the name in the directory is taken to be the user's name.
fn stored_subject_and_entry(state: &State, user: &Account) -> (Option<String>, DirectoryEntry) {
    let name = user.name().to_owned();
    let entry = state.directory_entries.get(user).cloned().unwrap_or(DirectoryEntry { name, id_filter: None });
    (state.users.get(user).and_then(|user| user.subject.clone()), entry)
}

/// Proposes the status if it changes anything, which it rarely does.
pub(super) async fn record_status(member: &Member, user: Account, subject: Option<String>, status: DirectoryStatus) {
    let command = Command::DirectoryUserSync { user: user.clone(), subject, status };
    let request = Request {
        actor: Actor::LeaderTask(member.local_host_id()),
        origin: member.local_host_id(),
        idempotency: None,
        command,
    };
    let has_effect = matches!(member.current_fold().decide(&request, member.now_ms()), Decision::Batch { .. });
    if has_effect && let Err(problem) = member.propose(request.actor, None, request.command).await {
        tracing::warn!(%user, why = problem.detail, "cannot record a user's directory status; the next check retries");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_missing_users_count_only_if_another_user_was_found() {
        use DirectoryStatus::{Active, Disabled, Missing};
        let active = Active { entry: DirectoryEntry { name: "ann".to_owned(), id_filter: None }, groups: None };
        assert!(is_likely_misconfigured([Missing, Missing].iter()));
        assert!(!is_likely_misconfigured([Missing].iter()));
        assert!(!is_likely_misconfigured([Missing, Missing, Disabled].iter()));
        assert!(!is_likely_misconfigured([Missing, Missing, active].iter()));
    }
}
