//! Keeps this host's [`NameHistory`] up to date, on demand.

use consensus::store::event_store::EventStore;
use consensus::store::history::HistoryError;
use hostd_api::describe::NameHistory;
use statemachine::Seq;
use tokio::sync::Mutex;

use super::log::LogSource;
use super::source::Source;
use crate::member::Member;

const BATCHES_PER_READ: usize = 256;

#[derive(Default)]
pub(crate) struct NameCache(Mutex<Option<NameHistory>>);

impl NameCache {
    /// The names up to the head of the log. If the past cannot be read now, it has only the current names.
    pub(crate) async fn read(&self, member: &Member) -> NameHistory {
        let mut cached = self.0.lock().await;
        // Boxed, because the future would enlarge that of every request.
        Box::pin(advance(&mut cached, member)).await.unwrap_or_else(|why| {
            tracing::debug!("cannot read the former names of objects: {why}");
            let fold = member.current_fold();
            NameHistory::starting_at(&fold.state, fold.head.seq)
        })
    }
}

async fn advance(cached: &mut Option<NameHistory>, member: &Member) -> Result<NameHistory, String> {
    let source = LogSource(EventStore::clone(member.node().events()));
    let head = source.head();
    let start = Seq(head.0.saturating_sub(NameHistory::WINDOW_BATCHES).max(source.oldest().0.saturating_sub(1)));
    let names = match cached.take().filter(|names| names.head() >= start) {
        Some(names) => names,
        None => load(member, start).await.map_err(|error| error.to_string())?,
    };
    // A canceled request leaves its progress to the next one.
    let names = cached.insert(names);
    while names.head() < head {
        let batches = source.read(names.head(), BATCHES_PER_READ).await.map_err(|error| error.to_string())?;
        if batches.is_empty() {
            return Err("the event store is being updated".to_owned());
        }
        batches.iter().for_each(|batch| names.record_batch(batch));
        tokio::task::yield_now().await;
    }
    Ok(names.clone())
}

async fn load(member: &Member, start: Seq) -> Result<NameHistory, HistoryError> {
    let history = member.node().history();
    let fold = match history.fold_at(start).await {
        Err(HistoryError::TooOld { first }) => history.fold_at(first).await?,
        other => other?,
    };
    Ok(NameHistory::starting_at(&fold.state, fold.head.seq))
}
