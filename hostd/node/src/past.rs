//! Reads of past state: the `?at=` parameter of every read, and the two states of a diff.

use std::sync::Arc;

use consensus::node::Node;
use consensus::store::event_store::EventStoreError;
use consensus::store::history::HistoryError;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::read::At;
use statemachine::{Fold, Seq};

pub async fn fold_at(node: &Node, at: At) -> Result<Arc<Fold>, Problem> {
    let seq = resolve_seq(node, at).await?;
    node.history().fold_at(seq).await.map_err(history_problem)
}

/// Returns two states. The second must not be older than the first.
pub async fn folds_at(node: &Node, first: At, second: Option<At>) -> Result<(Arc<Fold>, Arc<Fold>), Problem> {
    let first = resolve_seq(node, first).await?;
    let second = match second {
        Some(second) => resolve_seq(node, second).await?,
        None => node.events().head(),
    };
    if first > second {
        let message = format!("the first point in time, seq {first}, is after the second, seq {second}");
        return Err(Problem::new(Code::BadRequest, message).action("specify the older one first"));
    }
    node.history().folds_at(first, second).await.map_err(history_problem)
}

async fn resolve_seq(node: &Node, at: At) -> Result<Seq, Problem> {
    let time = match at {
        At::Seq(seq) => return Ok(seq),
        At::Time(time) => time,
    };
    let to_problem = |error: EventStoreError| history_problem(HistoryError::Events(error));
    let events = node.events();
    let at_ms = u64::try_from(time.as_millisecond()).unwrap_or_default();
    let last_seq = events.last_seq_at_time(at_ms).await.map_err(to_problem)?;
    let oldest = events.oldest();
    if last_seq < oldest {
        let first_ms = events.stamp_ms(oldest).await.map_err(to_problem)?;
        let message = format!("the retained history starts at seq {oldest} ({})", hostd_api::time::of_ms(first_ms));
        return Err(Problem::new(Code::StateGone, message));
    }
    Ok(last_seq)
}

fn history_problem(error: HistoryError) -> Problem {
    let message = error.to_string();
    match error {
        HistoryError::TooOld { .. } => Problem::new(Code::StateGone, message)
            .action("query a host that joined the site earlier with `quorate --server`"),
        HistoryError::Ahead { .. } => Problem::new(Code::BadRequest, message),
        HistoryError::Busy => Problem::new(Code::Busy, message),
        HistoryError::ShuttingDown => Problem::new(Code::ShuttingDown, message),
        _ => Problem::new(Code::Internal, message).action("run `quorate host store check` to verify this host's files"),
    }
}
