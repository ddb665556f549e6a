//! The definition of a background task, and the loop that runs its passes.

use std::sync::Arc;
use std::time::Duration;

use consensus::decider::Leadership;
use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::trigger::{KeyTrigger, Trigger, pause};
use super::{Pass, PassResult, SharedStatus, TaskStatus, locked, scaled};
use crate::text;

/// A task keeps failing after this many consecutive failures that span this long. An election is shorter. The time
/// scale does not shorten elections, so it does not apply here.
const PERSISTENT_MIN_FAILURES: u32 = 3;
const PERSISTENT_MIN_DURATION: Duration = Duration::from_secs(30);

type PassFn<S> = for<'a> fn(&'a mut S) -> BoxFuture<'a, PassResult>;

/// Erases the type of a task's state, so that the loop is compiled once.
trait Work: Send {
    fn pass(&mut self) -> BoxFuture<'_, PassResult>;
    fn reset(&mut self);
}

struct StatefulWork<S> {
    state: S,
    pass: PassFn<S>,
    reset: fn(&mut S),
}

impl<S: Send> Work for StatefulWork<S> {
    fn pass(&mut self) -> BoxFuture<'_, PassResult> {
        (self.pass)(&mut self.state)
    }

    fn reset(&mut self) {
        (self.reset)(&mut self.state);
    }
}

/// Passes never overlap. The first starts at once, and each further one after the period or at a trigger.
#[must_use = "a task runs only after `TaskDriver::spawn`"]
pub struct Task {
    pub(super) name: &'static str,
    pub(super) status: Arc<SharedStatus>,
    work: Box<dyn Work>,
    period: Box<dyn Fn() -> Duration + Send>,
    options: Options,
}

#[derive(Default)]
struct Options {
    triggers: Vec<Box<dyn Trigger>>,
    leadership: Option<watch::Receiver<Leadership>>,
    min_gap: Duration,
    /// The first and the longest delay.
    backoff: Option<(Duration, Duration)>,
    is_fixed_rate: bool,
    delays_first_pass: bool,
    ignores_time_scale: bool,
}

impl Task {
    /// `state` is what the passes need and remember. The period counts from the end of a pass.
    pub fn new<S: Send + 'static>(name: &'static str, period: Duration, state: S, pass: PassFn<S>) -> Task {
        Task::with_reset(name, period, state, pass, |_| ())
    }

    /// For a [leader-only](Task::leader_only) task: the idempotent `reset` discards the state of an ended leadership.
    pub fn with_reset<S: Send + 'static>(
        name: &'static str,
        period: Duration,
        state: S,
        pass: PassFn<S>,
        reset: fn(&mut S),
    ) -> Task {
        Task::from_work(name, period, Box::new(StatefulWork { state, pass, reset }))
    }

    fn from_work(name: &'static str, period: Duration, work: Box<dyn Work>) -> Task {
        let status = Arc::new(SharedStatus::new(TaskStatus { name: name.to_owned(), ..TaskStatus::default() }));
        Task { name, status, work, period: Box::new(move || period), options: Options::default() }
    }

    /// Distinguishes tasks of one name, such as those of each repository.
    pub fn with_subject(self, subject: &str) -> Task {
        locked(&self.status).name = format!("{}/{subject}", self.name);
        self
    }

    /// Starts passes only on a leader that is ready to decide. An election is not a trigger by itself.
    pub fn leader_only(mut self, leadership: watch::Receiver<Leadership>) -> Task {
        self.options.leadership = Some(leadership);
        self
    }

    /// Triggers a pass at every change of the channel.
    pub fn on_change<T: Send + Sync + 'static>(mut self, receiver: watch::Receiver<T>) -> Task {
        self.options.triggers.push(Box::new(receiver));
        self
    }

    /// Triggers a pass when the key differs from that before the last pass.
    pub fn on_change_of<T: Clone + Send + Sync + 'static, K: PartialEq + Send + 'static>(
        self,
        receiver: watch::Receiver<T>,
        key: impl Fn(&T) -> K + Send + 'static,
    ) -> Task {
        self.on_transition(receiver, key, |before: &K, after: &K| before != after)
    }

    /// Triggers a pass when `is_due` holds for the key before the last pass and the current one.
    pub fn on_transition<T: Clone + Send + Sync + 'static, K: Send + 'static>(
        mut self,
        receiver: watch::Receiver<T>,
        key: impl Fn(&T) -> K + Send + 'static,
        is_due: fn(&K, &K) -> bool,
    ) -> Task {
        self.options.triggers.push(Box::new(KeyTrigger { receiver, key: Box::new(key), is_due, last_key: None }));
        self
    }

    /// Rate-limits the passes and the computation of keys. The period begins after the gap.
    pub fn min_gap(mut self, gap: Duration) -> Task {
        self.options.min_gap = gap;
        self
    }

    /// After a failure, replaces the period with a delay that doubles from `first` to `max`. Triggers wait for `first`.
    pub fn backoff(mut self, initial: Duration, max: Duration) -> Task {
        self.options.backoff = Some((initial, max));
        self
    }

    /// Computes the period before each wait.
    pub fn varying_period(mut self, period: impl Fn() -> Duration + Send + 'static) -> Task {
        self.period = Box::new(period);
        self
    }

    /// Keeps the rhythm of the period, regardless of triggers and of the duration and result of passes.
    pub fn fixed_rate(mut self) -> Task {
        self.options.is_fixed_rate = true;
        self
    }

    /// Waits for the period or a trigger before the first pass too.
    pub fn delay_first_pass(mut self) -> Task {
        self.options.delays_first_pass = true;
        self
    }

    /// Exempts the task from the time scale: for safety timers, configured periods, and where speed gains nothing.
    pub fn without_time_scale(mut self) -> Task {
        self.options.ignores_time_scale = true;
        self
    }

    /// Runs the passes in the calling task, without supervision or a visible status. Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        self.run_scaled(1)
    }

    pub(super) fn run_scaled(self, time_scale: u32) -> BoxFuture<'static, ()> {
        let time_scale = if self.options.ignores_time_scale { 1 } else { time_scale };
        TaskLoop { task: self, time_scale, ticker: None, leader_session: None, failures: None }.run().boxed()
    }
}

struct TaskLoop {
    task: Task,
    time_scale: u32,
    ticker: Option<Interval>,
    /// The leadership in which the last pass ran.
    leader_session: Option<u64>,
    /// The number of consecutive failures, and the time of the first.
    failures: Option<(u32, Instant)>,
}

impl TaskLoop {
    async fn run(mut self) {
        if self.task.options.is_fixed_rate {
            let period = scaled((self.task.period)(), self.time_scale);
            let mut ticker = tokio::time::interval_at(Instant::now() + period, period);
            ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
            self.ticker = Some(ticker);
        }
        let mut waits_first = self.task.options.delays_first_pass;
        loop {
            self.task.options.triggers.iter_mut().for_each(|trigger| trigger.mark_seen());
            let is_due = !std::mem::take(&mut waits_first) && self.may_run_on_this_host();
            let result = if is_due { self.pass().await } else { Ok(Pass::Skipped) };
            let (gap, delay) = self.delays_after(&result);
            pause(gap).await;
            self.wait(delay).await;
        }
    }

    /// Returns whether a pass may run. The state and the failures of a leader-only task end with the leadership.
    fn may_run_on_this_host(&mut self) -> bool {
        let Some(leadership) = &self.task.options.leadership else { return true };
        let session = leadership.borrow().ready_session();
        let previous = std::mem::replace(&mut self.leader_session, session);
        if session.is_none() || (previous.is_some() && previous != session) {
            self.task.work.reset();
            self.failures = None;
            locked(&self.task.status).persistent_error = None;
        }
        session.is_some()
    }

    async fn pass(&mut self) -> PassResult {
        let started = Instant::now();
        locked(&self.task.status).running_since = Some(started);
        let result = self.task.work.pass().await;
        self.record(&result, started.elapsed());
        result
    }

    fn record(&mut self, result: &PassResult, duration: Duration) {
        let mut status = locked(&self.task.status);
        status.running_since = None;
        status.busy_time += duration;
        match result {
            Ok(Pass::Skipped) => {}
            Ok(Pass::Done | Pass::RunAgainAfter(_)) => {
                status.successes += 1;
                status.persistent_error = None;
                if self.failures.take().is_some() {
                    tracing::info!("background task {} has recovered", status.name);
                }
            }
            Err(why) => {
                let (count, since) = self.failures.get_or_insert((0, Instant::now()));
                *count = count.saturating_add(1);
                status.failures += 1;
                if *count == 1 {
                    tracing::warn!("background task {} failed and will be retried: {why}", status.name);
                } else {
                    tracing::debug!("background task {} failed again: {why}", status.name);
                }
                if *count >= PERSISTENT_MIN_FAILURES && since.elapsed() >= PERSISTENT_MIN_DURATION {
                    status.persistent_error = Some(text::detail(why));
                }
            }
        }
    }

    /// The time in which no pass starts, and the time after that in which only a trigger starts one.
    fn delays_after(&self, result: &PassResult) -> (Duration, Duration) {
        let min_gap = self.task.options.min_gap;
        match (result, self.task.options.backoff, self.failures) {
            (Ok(Pass::RunAgainAfter(delay)), ..) => (min_gap, scaled(*delay, self.time_scale)),
            (Err(_), Some((initial, max)), Some((count, _))) => {
                let gap = min_gap.max(scaled(initial, self.time_scale));
                let delay = initial.saturating_mul(2_u32.saturating_pow(count - 1)).min(max);
                (gap, scaled(delay, self.time_scale).saturating_sub(gap))
            }
            _ => (min_gap, scaled((self.task.period)(), self.time_scale)),
        }
    }

    async fn wait(&mut self, delay: Duration) {
        let mut wakeups = Vec::new();
        for trigger in &mut self.task.options.triggers {
            wakeups.push(trigger.fired(self.task.options.min_gap));
        }
        wakeups.push(match &mut self.ticker {
            Some(ticker) => ticker.tick().map(drop).boxed(),
            None => tokio::time::sleep(delay).boxed(),
        });
        drop(select_all(wakeups).await);
    }
}
