//! The state has the creator of a token only from feature level 12, and its indirect issuers from level 14. The leader
//! copies the missing ones from the log, so that older tokens too are limited to the roles of the users behind them.

use std::sync::Arc;
use std::time::Duration;

use consensus::store::event_store::EventStoreError;
use futures::FutureExt;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Decision;
use statemachine::ids::{Seq, TokenId};
use statemachine::state::{Account, Created, TOKEN_LIMIT_LEVEL};

use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::member::Member;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

pub(crate) fn task(member: Arc<Member>) -> Task {
    let (leadership, folds) = (member.node().leadership(), member.node().watch_fold());
    Task::new("token-issuers", NO_PERIOD, member, |member| recover_all(member).boxed())
        .leader_only(leadership.clone())
        .on_change(leadership)
        .on_change_of(folds, |fold| fold.state.feature_level())
        .backoff(RETRY_DELAY, RETRY_DELAY_MAX)
}

async fn recover_all(member: &Arc<Member>) -> PassResult {
    let (fold, mut result) = (member.fold(), Ok(Pass::Done));
    if fold.state.feature_level() < TOKEN_LIMIT_LEVEL {
        return Ok(Pass::Skipped);
    }
    let usable = fold.state.tokens.iter().filter(|(_, token)| token.fault(member.now_ms()).is_none());
    let tokens: Vec<_> = usable.map(|(id, _)| *id).filter(|id| !fold.state.sessions.contains(id)).collect();
    for token in tokens {
        if let Err(why) = recover(member, token).await {
            result = Err(format!("cannot record the issuers of token {token}: {why}"));
        }
    }
    result
}

async fn recover(member: &Member, token: TokenId) -> Result<(), String> {
    let command = Command::TokenIssuersRecover { token, issuers: issuers_in_log(member, token).await? };
    let request = Request { actor: Actor::Duty(member.own()), origin: member.own(), idempotency: None, command };
    if matches!(member.fold().decide(&request, member.now_ms()), Decision::Batch { .. }) {
        member.propose(request.actor, None, request.command).await.map_err(|problem| problem.detail)?;
    }
    Ok(())
}

/// Follows the tokens with which `token` was created, also those that have ended, as far as the log has them.
async fn issuers_in_log(member: &Member, mut token: TokenId) -> Result<Vec<Account>, String> {
    let mut issuers = Vec::new();
    while let Some(actor) = creating_actor(member, token).await? {
        let parent = actor.token().filter(|parent| *parent < token);
        if let Actor::User { name, .. } = actor {
            issuers.push(name);
        }
        let Some(parent) = parent else { break };
        token = parent;
    }
    issuers.extend(member.fold().state.issuers_of(token).cloned());
    issuers.dedup();
    Ok(issuers)
}

/// `None` if the log no longer has the batch. Its seq is the token's ID.
async fn creating_actor(member: &Member, token: TokenId) -> Result<Option<Actor>, String> {
    let stored = match member.node().events().read(Seq(token.0.saturating_sub(1)), 1, 1).await {
        Err(EventStoreError::Trimmed { .. }) => return Ok(None),
        stored => stored.map_err(|error| error.to_string())?,
    };
    let batch = stored.first().map(|it| it.sealed.open()).transpose().map_err(|error| error.to_string())?;
    Ok(batch.filter(|it| it.created == Some(Created::Token(token))).map(|it| it.actor))
}
