//! The state has the creator of a token only from feature level 12, and its indirect issuers from level 14. The leader
//! copies the missing ones from the log, so that older tokens too are limited to the roles of the users behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::store::event_store::EventStoreError;
use futures::FutureExt;
use statemachine::command::{Actor, Command};
use statemachine::event::Event;
use statemachine::ids::{Seq, TokenId};
use statemachine::state::{Account, Created, TOKEN_LIMIT_LEVEL};

use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::member::Member;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
const BATCHES_PER_READ: usize = 256;
const MAX_READ_BYTES: usize = 1 << 20;

pub(crate) fn task(member: Arc<Member>) -> Task {
    let (leadership, folds) = (member.node().leadership(), member.node().watch_fold());
    Task::new("token-issuers", NO_PERIOD, member, |member| backfill_all_issuers(member).boxed())
        .leader_only(leadership.clone())
        .on_change(leadership)
        .on_change_of(folds, |fold| fold.state.feature_level())
        .backoff(RETRY_DELAY, RETRY_DELAY_MAX)
}

async fn backfill_all_issuers(member: &Arc<Member>) -> PassResult {
    let fold = member.current_fold();
    if fold.state.feature_level() < TOKEN_LIMIT_LEVEL {
        return Ok(Pass::Skipped);
    }
    let valid_tokens = fold.state.tokens.iter().filter(|(_, token)| token.unusable_reason(member.now_ms()).is_none());
    let tokens: Vec<_> = valid_tokens.map(|(id, _)| *id).filter(|id| !fold.state.sessions.contains(id)).collect();
    let (mut result, mut removals) = (Ok(Pass::Done), None);
    for token in tokens {
        if let Err(why) = backfill_issuers(member, token, &mut removals).await {
            result = Err(format!("cannot record the issuers of token {token}: {why}"));
        }
    }
    result
}

/// The last seq at which each user was deleted or disabled, and each directory was deleted.
#[derive(Default)]
struct Removals {
    users: BTreeMap<Account, Seq>,
    directories: BTreeMap<String, Seq>,
}

impl Removals {
    fn was_removed_since(&self, user: &Account, created: TokenId) -> bool {
        self.users.get(user).max(self.directories.get(user.directory())).is_some_and(|seq| seq.0 > created.0)
    }
}

/// `removals` is filled on first use, because that reads the whole log.
async fn backfill_issuers(member: &Member, token: TokenId, removals: &mut Option<Removals>) -> Result<(), String> {
    let chain = issuers_in_log(member, token).await?;
    let recorded_issuers: BTreeSet<_> = member.current_fold().state.issuers_of(token).cloned().collect();
    if chain.iter().all(|(issuer, _)| recorded_issuers.contains(issuer)) {
        return Ok(());
    }
    let removals = match removals {
        Some(removals) => removals,
        None => removals.insert(removals_in_log(member).await?),
    };
    let was_issuer_removed = chain.iter().any(|(issuer, created)| removals.was_removed_since(issuer, *created));
    let mut issuers: Vec<_> = chain.into_iter().map(|(issuer, _)| issuer).collect();
    issuers.dedup();
    let command = Command::TokenIssuersRecover { token, issuers, was_issuer_removed };
    member
        .propose(Actor::LeaderTask(member.local_host_id()), None, command)
        .await
        .map(drop)
        .map_err(|problem| problem.detail)
}

async fn removals_in_log(member: &Member) -> Result<Removals, String> {
    let (events, mut removals) = (member.node().events(), Removals::default());
    let (mut after, head) = (Seq(events.oldest().0.saturating_sub(1)), events.head());
    while after < head {
        for stored in events.read(after, BATCHES_PER_READ, MAX_READ_BYTES).await.map_err(|error| error.to_string())? {
            after = stored.seq;
            let batch = stored.encoded.decode().map_err(|error| error.to_string())?;
            for event in batch.events {
                match event {
                    Event::UserRemoved(it) => removals.users.insert(it.user, after),
                    Event::UserDefined(it) if it.definition.disabled => removals.users.insert(it.user, after),
                    Event::DirectoryRemoved(it) => removals.directories.insert(it.name, after),
                    _ => None,
                };
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(removals)
}

/// Follows the tokens with which `token` was created, also those that have ended, as far as the log has them.
/// Returns each issuer with the token that it created.
async fn issuers_in_log(member: &Member, mut token: TokenId) -> Result<Vec<(Account, TokenId)>, String> {
    let mut issuers = Vec::new();
    while let Some(actor) = creating_actor(member, token).await? {
        let parent = actor.token().filter(|parent| *parent < token);
        if let Actor::User { name, .. } = actor {
            issuers.push((name, token));
        }
        let Some(parent) = parent else { break };
        token = parent;
    }
    issuers.extend(member.current_fold().state.issuers_of(token).map(|issuer| (issuer.clone(), token)));
    Ok(issuers)
}

/// `None` if the log no longer has the batch. Its seq is the token's ID.
async fn creating_actor(member: &Member, token: TokenId) -> Result<Option<Actor>, String> {
    let stored = match member.node().events().read(Seq(token.0.saturating_sub(1)), 1, 1).await {
        Err(EventStoreError::Trimmed { .. }) => return Ok(None),
        stored => stored.map_err(|error| error.to_string())?,
    };
    let batch = stored.first().map(|it| it.encoded.decode()).transpose().map_err(|error| error.to_string())?;
    Ok(batch.filter(|it| it.created == Some(Created::Token(token))).map(|it| it.actor))
}
