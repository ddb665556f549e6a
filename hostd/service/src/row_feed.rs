//! The task that keeps [`SharedRowFeed`] up to date while the row stream has subscribers.
//!
//! [`Host`] owns the subscription and this task reads the whole host, so the task is outside [`crate::rows`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use hostd_api::rows::{AlarmRow, LocalRowInputs, Message, RowInputs, StatusChangeTimes, notice};
use statemachine::{Fold, HostId, Seq, VmId};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::alarms;
use crate::background::{Pass, PassResult, Task};
use crate::host::Host;
use crate::rows::{LatestRows, SharedRowFeed, batch_times, waits};

/// Changes within this interval are sent together. The first change after an idle period is sent immediately.
const COALESCE_INTERVAL: Duration = Duration::from_millis(100);
/// Each update is written to every subscriber, so many subscribers get fewer updates.
const COALESCE_INTERVAL_PER_SUBSCRIBER: Duration = Duration::from_millis(20);
const COALESCE_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Alarms are polled, because they depend on time and on host-local state.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A poll scans every VM.
const POLL_INTERVAL_PER_VM: Duration = Duration::from_micros(500);
/// How long the first subscriber waits for the times at which VMs entered their status. Times that arrive later make the
/// stream send every row again.
const BATCH_TIME_LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

impl SharedRowFeed {
    /// The first rows already have their times if the log yields them quickly.
    pub(crate) async fn subscribe(host: &Arc<Host>) -> watch::Receiver<LatestRows> {
        let mut times = StatusChangeTimes::default();
        let is_first = host.ui_row_feed.lock_feed_sender().is_none();
        if is_first {
            let fold = host.member.current_fold();
            let time_lookup =
                batch_times::look_up(host.member.node().events().clone(), times.seqs_without_time(&fold.state));
            times.fill_missing(
                &fold.state,
                &tokio::time::timeout(BATCH_TIME_LOOKUP_TIMEOUT, time_lookup).await.unwrap_or_default(),
            );
        }
        Self::subscribe_from(host, times)
    }

    fn subscribe_from(host: &Arc<Host>, times: StatusChangeTimes) -> watch::Receiver<LatestRows> {
        let mut feed_sender = host.ui_row_feed.lock_feed_sender();
        if let Some(latest) = feed_sender.as_ref() {
            return latest.subscribe();
        }
        let polled = PolledRowInputs::poll(host);
        let inputs = row_inputs(host, host.member.current_fold(), &polled, &BTreeMap::new(), times);
        let (latest, reader) = watch::channel(LatestRows::new(inputs));
        let latest = Arc::new(latest);
        *feed_sender = Some(latest.clone());
        RowFeed::start(host, latest, polled);
        reader
    }

    /// Returns true and clears the subscription if no subscriber is left, so that the next one starts a new task.
    fn close_if_unused(&self, latest: &watch::Sender<LatestRows>) -> bool {
        let mut feed_sender = self.lock_feed_sender();
        let is_unused = latest.receiver_count() == 0;
        if is_unused {
            *feed_sender = None;
        }
        is_unused
    }
}

/// The row inputs that are polled periodically.
#[derive(Default)]
struct PolledRowInputs {
    alarms: Vec<AlarmRow>,
    host_notices: BTreeMap<HostId, Message>,
}

impl PolledRowInputs {
    fn poll(host: &Host) -> PolledRowInputs {
        let fold = host.member.current_fold();
        PolledRowInputs {
            alarms: alarms::refresh(host).into_iter().map(AlarmRow::from).collect(),
            host_notices: notice::host_notices(&fold.state),
        }
    }
}

fn row_inputs(
    host: &Host,
    fold: Arc<Fold>,
    polled: &PolledRowInputs,
    waiting_vm_notices: &BTreeMap<VmId, Message>,
    status_change_times: StatusChangeTimes,
) -> RowInputs {
    let raft = host.member.raft_view();
    let local_inputs = LocalRowInputs {
        leader: raft.leader,
        can_write: host.member.node().metrics().has_leader,
        voters: raft.voters.into_iter().collect(),
        alarms: polled.alarms.clone(),
        status_change_times,
        vm_notices: waiting_vm_notices.clone(),
        host_notices: polled.host_notices.clone(),
    };
    RowInputs { fold, local: Arc::new(local_inputs) }
}

struct RowFeed {
    host: Weak<Host>,
    latest: Arc<watch::Sender<LatestRows>>,
    polled: PolledRowInputs,
    polled_at: Instant,
    next_update_at: Instant,
    waiting_vm_notices: watch::Receiver<BTreeMap<VmId, Message>>,
    last_fold: Arc<Fold>,
    status_change_times: StatusChangeTimes,
    /// The times of batches before the subscription, which arrive once.
    batch_timestamps: watch::Receiver<BTreeMap<Seq, u64>>,
    stop: CancellationToken,
}

impl RowFeed {
    fn start(host: &Arc<Host>, latest: Arc<watch::Sender<LatestRows>>, polled: PolledRowInputs) {
        let (node, stop) = (host.member.node(), host.member.cancel_token().child_token());
        let driver = host.member.tasks().with_shutdown(&stop);
        let (notices_tx, waiting_vm_notices) = watch::channel(BTreeMap::new());
        driver.spawn(waits::task(Arc::new(node.clone()), notices_tx));
        let initial_inputs = latest.borrow().inputs.clone();
        let (last_fold, status_change_times) = (initial_inputs.fold, initial_inputs.local.status_change_times.clone());
        let (past_times_tx, past_times) = watch::channel(BTreeMap::new());
        let lookup =
            batch_times::look_up(node.events().clone(), status_change_times.seqs_without_time(&last_fold.state));
        tokio::spawn(
            stop.clone()
                .run_until_cancelled_owned(lookup.map(move |batch_timestamps| past_times_tx.send(batch_timestamps))),
        );
        let feed = RowFeed {
            host: Arc::downgrade(host),
            latest,
            polled,
            polled_at: Instant::now(),
            next_update_at: Instant::now(),
            waiting_vm_notices: waiting_vm_notices.clone(),
            last_fold,
            status_change_times,
            batch_timestamps: past_times.clone(),
            stop,
        };
        let task = Task::new("rows", POLL_INTERVAL, feed, |feed| feed.run_pass().boxed())
            .on_change(node.watch_fold())
            .on_change(node.leadership())
            .on_change(waiting_vm_notices)
            .on_change(past_times);
        driver.spawn(task.min_gap(COALESCE_INTERVAL).without_time_scale());
    }

    async fn run_pass(&mut self) -> PassResult {
        let Some(host) = self.host.upgrade().filter(|host| !host.ui_row_feed.close_if_unused(&self.latest)) else {
            self.stop.cancel();
            return Ok(Pass::Done);
        };
        if Instant::now() < self.next_update_at {
            return Ok(Pass::RunAgainAfter(Duration::ZERO));
        }
        let poll_interval = POLL_INTERVAL.max(POLL_INTERVAL_PER_VM * self.last_fold.state.vms.len() as u32);
        if self.polled_at.elapsed() >= poll_interval {
            (self.polled, self.polled_at) = (PolledRowInputs::poll(&host), Instant::now());
        }
        let past_times = self.batch_timestamps.borrow_and_update();
        if past_times.has_changed() {
            self.status_change_times.fill_missing(&self.last_fold.state, &past_times);
        }
        drop(past_times);
        let current_fold = host.member.current_fold();
        self.status_change_times.advance(&self.last_fold, &current_fold);
        self.last_fold = current_fold.clone();
        let inputs = row_inputs(
            &host,
            current_fold,
            &self.polled,
            &self.waiting_vm_notices.borrow(),
            self.status_change_times.clone(),
        );
        if self.latest.send_if_modified(|latest| latest.update(inputs)) {
            host.member.metrics.rows_changes.inc();
            let interval = COALESCE_INTERVAL_PER_SUBSCRIBER * self.latest.receiver_count() as u32;
            self.next_update_at = Instant::now() + interval.min(COALESCE_INTERVAL_MAX);
        }
        Ok(Pass::RunAgainAfter(poll_interval.saturating_sub(self.polled_at.elapsed())))
    }
}
