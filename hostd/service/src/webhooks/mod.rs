//! Webhooks: the leader sends events to each receiver, with a separate cursor for each, and retries until they are
//! accepted.
//!
//! A receiver gets every event at least once, in order. After a leader change some are repeated, which `(seq,
//! position)` reveals. A failing receiver does not delay the others. Each cursor is periodically checkpointed in the
//! log, and those events are never delivered.

mod mail;
mod notification;
pub mod receiver;
mod trap;
mod web;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use futures::FutureExt;
use hostd_api::describe::NameHistory;
use hostd_api::event::EventView;
use statemachine::Seq;
use statemachine::command::{Actor, Command};
use statemachine::state::Webhook;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::power::secrets;
use crate::stream::log::LogSource;
use crate::stream::rendered::RenderedLog;
use crate::stream::source::SourceError;
use notification::Notification;
use receiver::Receiver;

const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);
/// The cursor is checkpointed in the log after this many events, or after [`CHECKPOINT_INTERVAL`].
const CHECKPOINT_EVENTS: u64 = 100;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// The cursor is also checkpointed when it lags this many batches, even if no event matched.
const CHECKPOINT_LAG_BATCHES: u64 = 10_000;
const BATCHES_PER_READ: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The checkpoint event. It is never delivered, because each delivery would cause another one.
const CHECKPOINT_KIND: &str = "WebhookDelivered";

/// The status of a failing delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryFailure {
    pub since_ms: u64,
    pub attempts: u32,
    pub error: String,
}

/// Failing deliveries by webhook name, while this host is the leader.
#[derive(Default)]
pub struct WebhookStatus {
    failures: Mutex<BTreeMap<String, DeliveryFailure>>,
}

impl WebhookStatus {
    pub fn delivery_failure(&self, name: &str) -> Option<DeliveryFailure> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    fn set_delivery_failure(&self, name: &str, failure: Option<DeliveryFailure>) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            Some(failure) => drop(failures.insert(name.to_owned(), failure)),
            None => drop(failures.remove(name)),
        }
    }

    /// Runs deliveries whenever this host is the leader. A failing receiver has its own alarm.
    pub(crate) fn task(self: Arc<Self>, member: Arc<Member>, events: Arc<RenderedLog<LogSource>>) -> Task {
        let leadership = member.node().leadership();
        let dispatcher = Dispatcher { status: self, member, events, deliveries: BTreeMap::new() };
        Task::with_reset("webhooks", POLL_INTERVAL, dispatcher, |it| it.run_pass().boxed(), Dispatcher::stop_all)
            .leader_only(leadership)
    }
}

struct Dispatcher {
    status: Arc<WebhookStatus>,
    member: Arc<Member>,
    events: Arc<RenderedLog<LogSource>>,
    deliveries: BTreeMap<String, (Webhook, Arc<AtomicU64>, AbortOnDropHandle<()>)>,
}

impl Dispatcher {
    fn stop_all(&mut self) {
        self.deliveries.clear();
        self.status.failures.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    async fn run_pass(&mut self) -> PassResult {
        let state = &self.member.current_fold().state;
        if state.is_paused_after_restore() {
            self.stop_all();
            return Ok(Pass::Done);
        }
        let mut outcome = Ok(Pass::Done);
        self.deliveries.retain(|name, (webhook, checkpoint, task)| {
            // If the webhook or its cursor was changed externally, the delivery restarts from there.
            let is_current = state.webhooks.get(name) == Some(&*webhook)
                && state.webhook_cursors.get(name) == Some(&Seq(checkpoint.load(Ordering::SeqCst)));
            if task.is_finished() {
                outcome = Err(format!("the delivery to webhook {name} ended unexpectedly"));
            } else if is_current {
                return true;
            }
            task.abort();
            self.status.set_delivery_failure(name, None);
            false
        });
        for (name, webhook) in state.webhooks.iter() {
            let Some(processed_seq) = state.webhook_cursors.get(name).copied() else { continue };
            if !self.deliveries.contains_key(name) {
                let checkpoint = Arc::new(AtomicU64::new(processed_seq.0));
                let delivery = Delivery {
                    name: name.clone(),
                    webhook: webhook.clone(),
                    processed_seq,
                    checkpoint: checkpoint.clone(),
                    status: self.status.clone(),
                    member: self.member.clone(),
                    events: self.events.clone(),
                };
                let task = AbortOnDropHandle::new(tokio::spawn(delivery.run()));
                self.deliveries.insert(name.clone(), (webhook.clone(), checkpoint, task));
            }
        }
        outcome
    }
}

struct Delivery {
    name: String,
    webhook: Webhook,
    /// All events up to this seq were delivered.
    processed_seq: Seq,
    /// The last known checkpoint in the log.
    checkpoint: Arc<AtomicU64>,
    status: Arc<WebhookStatus>,
    member: Arc<Member>,
    events: Arc<RenderedLog<LogSource>>,
}

impl Delivery {
    async fn run(mut self) {
        let client = match web::client() {
            Ok(client) => client,
            Err(why) => return tracing::error!("webhooks cannot be sent: {why}"),
        };
        let mut names = self.events.names.read(&self.member).await;
        let mut head = self.events.watch_head();
        let (mut sent_count, mut checkpointed_at) = (0, Instant::now());
        loop {
            head.mark_unchanged();
            let batches = match self.events.read(self.processed_seq, BATCHES_PER_READ).await {
                Ok(batches) => batches,
                Err(SourceError::Trimmed { oldest }) => {
                    tracing::warn!(
                        webhook = self.name,
                        "events before seq {oldest} were trimmed before all of them were delivered"
                    );
                    self.processed_seq = Seq(oldest.0.saturating_sub(1));
                    names = self.events.names.read(&self.member).await;
                    continue;
                }
                Err(SourceError::ReadFailed(why)) => {
                    tracing::error!(webhook = self.name, why, "the event store cannot be read; nothing is sent");
                    tokio::time::sleep(CHECKPOINT_INTERVAL).await;
                    continue;
                }
            };
            for batch in &batches {
                batch.events.iter().for_each(|event| names.record(&event.view));
                for event in &batch.events {
                    let is_subscribed = self.webhook.kinds.is_empty() || self.webhook.kinds.contains(&event.view.kind);
                    if is_subscribed && event.view.kind != CHECKPOINT_KIND {
                        self.deliver(&client, &event.view, &names).await;
                        sent_count += 1;
                    }
                }
                self.processed_seq = batch.seq;
            }
            let is_due =
                sent_count >= CHECKPOINT_EVENTS || sent_count > 0 && checkpointed_at.elapsed() >= CHECKPOINT_INTERVAL;
            if is_due || self.processed_seq.0 - self.checkpoint.load(Ordering::SeqCst) >= CHECKPOINT_LAG_BATCHES {
                self.commit_checkpoint().await;
                (sent_count, checkpointed_at) = (0, Instant::now());
            }
            if batches.is_empty() {
                let _ = tokio::time::timeout(CHECKPOINT_INTERVAL, head.changed()).await;
            }
        }
    }

    async fn commit_checkpoint(&self) {
        let (name, from, upto) = (self.name.clone(), Seq(self.checkpoint.load(Ordering::SeqCst)), self.processed_seq);
        let command = Command::WebhookAdvance { name, from, upto };
        match self.member.propose(Actor::LeaderTask(self.member.local_host_id()), None, command).await {
            Ok(_) => self.checkpoint.store(upto.0, Ordering::SeqCst),
            // The leader changed or a resend was requested. The dispatcher then ends this task.
            Err(problem) => {
                tracing::debug!(
                    webhook = self.name,
                    "cannot checkpoint the webhook's cursor: {}",
                    problem.detail_with_action()
                )
            }
        }
    }

    /// Retries until the receiver accepts the event.
    async fn deliver(&self, client: &reqwest::Client, event: &EventView, names: &NameHistory) {
        let mut retry_delays = ExponentialBuilder::default()
            .with_min_delay(Duration::from_secs(1))
            .with_max_delay(RETRY_DELAY_MAX)
            .with_jitter()
            .without_max_times()
            .build();
        let mut failure: Option<DeliveryFailure> = None;
        loop {
            let Err(why) = self.send(client, event, names).await else {
                if failure.is_some() {
                    tracing::info!(webhook = self.name, "the webhook's receiver accepts events again");
                    self.status.set_delivery_failure(&self.name, None);
                }
                return;
            };
            let current_failure = failure.get_or_insert_with(|| {
                tracing::warn!(webhook = self.name, "cannot deliver event {}.{}: {why}", event.seq, event.position);
                DeliveryFailure { since_ms: self.member.now_ms(), attempts: 0, error: String::new() }
            });
            (current_failure.attempts, current_failure.error) = (current_failure.attempts + 1, why);
            self.status.set_delivery_failure(&self.name, Some(current_failure.clone()));
            tokio::time::sleep(retry_delays.next().unwrap_or(RETRY_DELAY_MAX)).await;
        }
    }

    async fn send(&self, client: &reqwest::Client, event: &EventView, names: &NameHistory) -> Result<(), String> {
        let plaintext = secrets::decrypt_named(&self.member, secrets::WEBHOOK, &self.name, &self.webhook.secret)?;
        let (url, secret) = plaintext.split_once('\n').ok_or("its address is damaged; set it again")?;
        let url = url.parse().map_err(|_| "its address is damaged; set it again")?;
        let receiver = Receiver::from_url(&url, secret, self.webhook.cloud_events)?;
        let notification =
            Notification::new(event, &self.member.current_fold().state, names, self.member.now_ms() / 1000);
        receiver.send(client, &notification).await
    }
}

#[cfg(test)]
mod tests {
    use statemachine::batch::Head;
    use statemachine::command::Actor;
    use statemachine::event::VmObservedExit;
    use statemachine::state::{ExitReason, ReleaseClass};
    use statemachine::{Batch, Epoch, State};

    use super::*;
    use crate::test_site::{self, Site};

    pub(crate) fn notification_of<'a>(event: &'a EventView, state: &State) -> Notification<'a> {
        Notification::new(event, state, &NameHistory::starting_at(state, event.seq), 1_700_000_000)
    }

    /// The exit event of a guest that faults on host `h1` of site `lab`.
    pub(crate) fn exit_of_a_guest(name: &str) -> (State, EventView) {
        let site = Site::with_hosts(1);
        let (vm, host) = (site.define(name, test_site::spec(ReleaseClass::Lease)), site.hosts[0]);
        let (reason, detail) = (ExitReason::GuestFault, "triple fault\r\nBcc: x@example.com".to_owned());
        let batch = Batch {
            previous: Head { seq: Seq(40), ..Head::default() },
            stamp: statemachine::Stamp::default(),
            actor: Actor::Host(host),
            origin: host,
            idempotency: None,
            created: None,
            events: vec![VmObservedExit { vm, epoch: Epoch::default(), host, counter: 1, reason, detail }.into()],
        };
        let state = site.current_fold().state;
        let id = state.site.as_ref().expect("the site is initialized").id;
        (state, EventView::of_batch(id, &batch).remove(0))
    }
}
