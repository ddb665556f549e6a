//! The task that keeps [`Live`] up to date while the row stream has subscribers.
//!
//! [`Host`] owns the subscription and this task reads the whole host, so the task is outside [`crate::rows`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use consensus::tasks;
use hostd_api::rows::{AlarmRow, Beside, Message, Scene, Times, notice};
use statemachine::{Fold, HostId, VmId};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;

use crate::alarms;
use crate::host::Host;
use crate::rows::{Latest, Live, passed, waits};

/// Changes within this interval are sent together. The first change after an idle period is sent immediately.
const COALESCE_INTERVAL: Duration = Duration::from_millis(100);
/// Alarms are polled, because they depend on time and on host-local state.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the first subscriber waits for the times at which VMs entered their status. Times that arrive later make the
/// stream send every row again.
const TIMES_TIMEOUT: Duration = Duration::from_millis(200);

impl Live {
    pub fn subscribe(host: &Arc<Host>) -> watch::Receiver<Latest> {
        Self::subscribe_from(host, Times::default())
    }

    /// Like [`subscribe`](Self::subscribe), but the first rows already have their times if the log yields them quickly.
    pub(crate) async fn subscribe_with_times(host: &Arc<Host>) -> watch::Receiver<Latest> {
        let mut times = Times::default();
        let is_first = host.rows.following().is_none();
        if is_first {
            let fold = host.member.fold();
            let found = passed::look_up(host.member.node().events().clone(), times.missing(&fold.state));
            times.learn(&fold.state, &tokio::time::timeout(TIMES_TIMEOUT, found).await.unwrap_or_default());
        }
        Self::subscribe_from(host, times)
    }

    fn subscribe_from(host: &Arc<Host>, times: Times) -> watch::Receiver<Latest> {
        let mut following = host.rows.following();
        if let Some(latest) = following.as_ref() {
            return latest.subscribe();
        }
        let polled = Polled::at(host);
        let scene = scene(host, host.member.fold(), &polled, &BTreeMap::new(), times);
        let (latest, reader) = watch::channel(Latest::of(scene));
        let latest = Arc::new(latest);
        *following = Some(latest.clone());
        let updates =
            host.member.cancel().clone().run_until_cancelled_owned(follow(Arc::downgrade(host), latest, polled));
        tasks::spawn_job("rows", async move { updates.await.unwrap_or_default() });
        reader
    }

    /// Returns true and clears the subscription if no subscriber is left, so that the next one starts a new task.
    fn close_if_unused(&self, latest: &watch::Sender<Latest>) -> bool {
        let mut following = self.following();
        let close_if_unused = latest.receiver_count() == 0;
        if close_if_unused {
            *following = None;
        }
        close_if_unused
    }
}

/// The row inputs that are polled periodically.
#[derive(Default)]
struct Polled {
    alarms: Vec<AlarmRow>,
    hosts: BTreeMap<HostId, Message>,
}

impl Polled {
    fn at(host: &Host) -> Polled {
        let fold = host.member.fold();
        Polled {
            alarms: alarms::messages(host).into_iter().map(AlarmRow::from).collect(),
            hosts: notice::of_hosts(&fold.state),
        }
    }
}

fn scene(host: &Host, fold: Arc<Fold>, polled: &Polled, waits: &BTreeMap<VmId, Message>, times: Times) -> Scene {
    let raft = host.member.raft();
    let beside = Beside {
        leader: raft.leader,
        can_write: host.member.node().metrics().has_leader,
        voters: raft.voters.into_iter().collect(),
        alarms: polled.alarms.clone(),
        times,
        vm_notices: waits.clone(),
        host_notices: polled.hosts.clone(),
    };
    Scene { fold, beside: Arc::new(beside) }
}

async fn follow(host: Weak<Host>, latest: Arc<watch::Sender<Latest>>, mut polled: Polled) {
    let Some(member) = host.upgrade().map(|host| host.member.clone()) else { return };
    let (mut fold, mut leadership) = (member.node().watch_fold(), member.node().leadership());
    let (waits_tx, mut waits) = watch::channel(BTreeMap::new());
    let _waits = AbortOnDropHandle::new(tasks::spawn_job(
        "rows-waiting-vms",
        waits::keep(Arc::new(member.node().clone()), waits_tx),
    ));
    let first = latest.borrow().scene.clone();
    let (mut known, mut times) = (first.fold, first.beside.times.clone());
    let passed = passed::look_up(member.node().events().clone(), times.missing(&known.state));
    let (mut passed, mut is_looked_up) = (AbortOnDropHandle::new(tokio::spawn(passed)), false);
    let mut poll = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut is_poll_due = false;
        tokio::select! {
            changed = fold.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
            changed = waits.changed() => if changed.is_err() { return },
            found = &mut passed, if !is_looked_up => {
                is_looked_up = true;
                times.learn(&known.state, &found.unwrap_or_default());
            }
            _ = poll.tick() => is_poll_due = true,
        }
        let Some(host) = host.upgrade() else { return };
        if host.rows.close_if_unused(&latest) {
            return;
        }
        if is_poll_due {
            polled = Polled::at(&host);
        }
        let started = Instant::now();
        let now = fold.borrow_and_update().clone();
        times.go_on(&known, &now);
        known = now.clone();
        let scene = scene(&host, now, &polled, &waits.borrow_and_update(), times.clone());
        drop(host);
        if latest.send_if_modified(|latest| latest.go_on(scene)) {
            member.metrics.rows_changes.inc();
        }
        tokio::time::sleep_until(started + COALESCE_INTERVAL).await;
    }
}
