//! The leader task that proposes the background storage jobs that the state machine lists as due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::tasks;
use statemachine::codec;
use statemachine::command::{Actor, Command, Request, StorageCommand};
use statemachine::storage::{EndedJob, JobId, background_tasks};

use crate::cluster::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay after a rejection or a failed job.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// A merge is left over because its guest writes too fast or the domain is full. Neither ends soon.
const MERGE_RETRY_DELAY: Duration = Duration::from_secs(900);

/// When a command was last proposed, and the resulting job.
struct Proposed(Instant, Option<JobId>);

pub(super) async fn run(cluster: Arc<dyn Cluster>) {
    let (own, mut proposed) = (cluster.host(), BTreeMap::<Vec<u8>, Proposed>::new());
    let mut delay = POLL_INTERVAL;
    loop {
        tokio::time::sleep(delay).await;
        let (fold, started) = (cluster.fold(), Instant::now());
        if fold.state.domains.is_empty() || cluster.leadership().borrow().ready_session().is_none() {
            continue;
        }
        let (planned_on, now_ms) = (fold.clone(), cluster.platform().clock.wall_ms());
        let plan = move || tasks::run_blocking("storage-planner", || background_tasks::due(&planned_on.state, now_ms));
        let due = tokio::task::spawn_blocking(plan).await.unwrap_or_default();
        delay = POLL_INTERVAL.max(started.elapsed() * 50);
        proposed.retain(|_, Proposed(at, _)| at.elapsed() < MERGE_RETRY_DELAY);
        // Each update of a standby VM adds an overlay, which is not left over from the last merge.
        let is_standby_done =
            |job: &EndedJob| job.failure.is_none() && job.vm.is_some_and(|vm| !fold.state.may_run_here(vm));
        proposed.retain(|_, Proposed(_, job)| {
            !job.and_then(|id| fold.state.ended_jobs.get(&id)).is_some_and(is_standby_done)
        });
        for command in due {
            let key = codec::encode(&command);
            let is_merge = matches!(&command, Command::Storage(it) if matches!(**it, StorageCommand::DiskMerge { .. }));
            let has_failed = |job: Option<JobId>| {
                job.is_none_or(|job| fold.state.ended_jobs.get(&job).is_some_and(|it| it.failure.is_some()))
            };
            match proposed.get(&key) {
                // Delay a new merge, so that the user who left it over can issue their next command first.
                None if is_merge => drop(proposed.insert(key, Proposed(started, None))),
                Some(Proposed(at, job))
                    if is_merge && job.is_some() || has_failed(*job) && at.elapsed() < RETRY_DELAY => {}
                _ => {
                    let response = cluster
                        .propose(Request { actor: Actor::Duty(own), origin: own, idempotency: None, command })
                        .await;
                    let response =
                        response.inspect_err(|why| tracing::warn!("cannot start a background storage job: {why}"));
                    proposed.insert(key, Proposed(started, response.ok().map(|response| JobId(response.seq.0))));
                }
            }
        }
    }
}
