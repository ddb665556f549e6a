//! The driver of hostd's background tasks (ADR 58).
//!
//! A feature defines a [`Task`]: a name, a period, triggers and one idempotent pass. The [`TaskDriver`] runs the passes
//! under supervision ([`consensus::tasks`]) and records their results for metrics and alarms.
//!
//! The simulation runs this code, so it uses only tokio's clock and polls in a fixed order.

mod task;
#[cfg(test)]
mod tests;
mod trigger;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use statemachine::command::{Actor, Command, Request};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::task::Task;
use crate::cluster::Cluster;

/// The period of a task that only its triggers start.
pub const NO_PERIOD: Duration = Duration::from_secs(365 * 24 * 3600);
/// The time scale shortens no delay below this, because tests run a dozen hosts on few CPUs.
const MIN_SCALED_DELAY: Duration = Duration::from_millis(250);

/// The outcome of a pass that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// The work is done, or none was due.
    Done,
    /// Like `Done`, with this delay in place of the next period.
    RunAgainAfter(Duration),
    /// The pass could not check its work yet, so an earlier failure stands.
    Skipped,
}

/// The error is shown to operators, and names the operation and the cause.
pub type PassResult = Result<Pass, String>;

#[derive(Debug, Clone, Default)]
pub struct TaskStatus {
    /// `NAME`, or `NAME/SUBJECT` for a task that runs once for each subject.
    pub name: String,
    pub successes: u64,
    pub failures: u64,
    /// The time spent in finished passes.
    pub busy_time: Duration,
    /// The start of the pass that is running now.
    pub running_since: Option<Instant>,
    /// The last error, if the task keeps failing.
    pub persistent_error: Option<String>,
}

/// Starts the tasks of one host, and knows the status of those that are running.
#[derive(Clone, Default)]
pub struct TaskDriver {
    statuses: Arc<Mutex<Vec<Weak<SharedStatus>>>>,
    shutdown: CancellationToken,
    time_scale: u32,
}

type SharedStatus = Mutex<TaskStatus>;

impl TaskDriver {
    /// In a debug build, `QUORATE_TEST_TIME_SCALE` divides the periods and backoffs of this driver's tasks.
    pub(crate) fn from_environment(shutdown: CancellationToken) -> TaskDriver {
        let setting = std::env::var("QUORATE_TEST_TIME_SCALE").ok().filter(|_| cfg!(debug_assertions));
        let time_scale = setting.and_then(|text| text.parse().ok()).unwrap_or(1);
        TaskDriver { statuses: Arc::default(), shutdown, time_scale }
    }

    /// The same driver, for tasks that end with another token.
    pub fn with_shutdown(&self, shutdown: &CancellationToken) -> TaskDriver {
        TaskDriver { shutdown: shutdown.clone(), ..self.clone() }
    }

    /// Runs the task until shutdown, which drops it even in the middle of a pass.
    pub fn spawn(&self, task: Task) {
        let mut statuses = locked(&self.statuses);
        statuses.retain(|status| status.strong_count() > 0);
        statuses.push(Arc::downgrade(&task.status));
        consensus::tasks::spawn(task.name, &self.shutdown, task.run_scaled(self.time_scale));
    }

    pub fn statuses(&self) -> Vec<TaskStatus> {
        locked(&self.statuses).iter().filter_map(Weak::upgrade).map(|status| locked(&status).clone()).collect()
    }

    /// Applies the time scale to a retry delay that a pass tracks itself.
    pub fn scaled(&self, delay: Duration) -> Duration {
        scaled(delay, self.time_scale)
    }
}

fn scaled(delay: Duration, time_scale: u32) -> Duration {
    (delay / time_scale.max(1)).max(delay.min(MIN_SCALED_DELAY))
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Proposes a command in the name of this host. `what` names its content in the error.
pub async fn report(cluster: &dyn Cluster, subject: &str, command: Command) -> PassResult {
    let host = cluster.host();
    let result = cluster.propose(Request { actor: Actor::Host(host), origin: host, idempotency: None, command }).await;
    result.map(|_| Pass::Done).map_err(|error| format!("cannot record {subject}: {error}"))
}
