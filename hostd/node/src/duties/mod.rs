//! Background tasks of the leader and of the SPM.
//!
//! - On the leader: the commands of [`statemachine::planner`], each with a [`backoff`]; a membership check every
//!   second; load balancing every minute; and trimming of the event stream ([`retention`]).
//! - On every host: an SPM that enters maintenance releases that role.
//!
//! `decide` validates every command again, so a command that was planned on stale state has no effect. Failure
//! detection and grants are in [`crate::grants`].

pub mod backoff;
pub mod retention;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use consensus::decider::{Leadership, ProposeError};
use consensus::tasks;
use statemachine::command::{Actor, Command, Placing, Request};
use statemachine::fold::{Answer, Fold};
use statemachine::ids::{HostId, VmId};
use statemachine::planner;
use statemachine::state::{Administrative, HostUsage, Liveness, Migration};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use self::backoff::Backoff;
use self::retention::Retention;
use crate::cluster::Cluster;
use crate::grants::Grants;
use crate::placing::{self, Silent};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay between planner passes, however fast the state changes, because each pass visits every VM.
const MIN_PLAN_DELAY: Duration = Duration::from_millis(50);
/// Interval of load balancing, and the time before the same guest may be migrated for balancing again.
const BALANCE_INTERVAL: Duration = Duration::from_secs(60);
const BALANCE_COOLDOWN: Duration = Duration::from_secs(600);
/// A leader that has just booted may be the first host up after a site-wide power failure. Hosts that have not sent a
/// heartbeat yet may still be booting, so they are not powered off during this period. Lease expiry still applies.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Maximum number of commands proposed in one pass. The others follow in the next.
const COMMANDS_PER_PASS: usize = 64;

#[derive(Debug, Default)]
pub struct DutyCounters {
    pub issued: AtomicU64,
    pub accepted: AtomicU64,
    pub membership_steps: AtomicU64,
}

#[derive(Debug)]
pub struct DutiesHandle {
    counters: Arc<DutyCounters>,
    placement_errors: Arc<PlacementErrors>,
    shutdown: CancellationToken,
}

impl DutiesHandle {
    pub fn counters(&self) -> &DutyCounters {
        &self.counters
    }

    /// On the leader: the names of VMs that wait for placement, and why no host can run them.
    pub fn waiting(&self, fold: &Fold) -> Vec<(String, String)> {
        let placement_errors = self.placement_errors.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waits = |id: &VmId| fold.state.vms.get(id).filter(|vm| vm.waits());
        placement_errors.iter().filter_map(|(id, why)| Some((waits(id)?.name.clone(), why.clone()))).collect()
    }

    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }
}

/// The rejection of each VM's last placement attempt.
#[derive(Debug, Default)]
struct PlacementErrors(Mutex<BTreeMap<VmId, String>>);

impl PlacementErrors {
    fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn record(&self, placing: Option<Placing>, outcome: &Result<Answer, ProposeError>) {
        let Some(Placing::Place { vm }) = placing else { return };
        let mut placement_errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Err(ProposeError::Rejected(why)) => drop(placement_errors.insert(vm, why.to_string())),
            _ => drop(placement_errors.remove(&vm)),
        }
    }
}

pub fn spawn(cluster: Arc<dyn Cluster>, grants: Arc<Grants>, retention: Retention) -> DutiesHandle {
    let counters = Arc::new(DutyCounters::default());
    let shutdown = CancellationToken::new();
    let placement_errors = Arc::new(PlacementErrors::default());
    let planning = plan(cluster.clone(), grants, counters.clone(), placement_errors.clone());
    let membership = membership_loop(cluster.clone(), counters.clone());
    let trim = trim_events(cluster.clone(), counters.clone(), retention);
    let balance = balance(cluster.clone(), counters.clone());
    let storage = release_spm(cluster);
    tasks::spawn("planner", &shutdown, planning);
    tasks::spawn("membership", &shutdown, membership);
    tasks::spawn("spm-release", &shutdown, storage);
    tasks::spawn("balancer", &shutdown, balance);
    tasks::spawn("event-retention", &shutdown, trim);
    DutiesHandle { counters, placement_errors, shutdown }
}

/// Waits for a change of the state or the leadership, for at most a second. Returns false if a channel has closed.
async fn wait(fold: &mut watch::Receiver<Arc<Fold>>, leadership: &mut watch::Receiver<Leadership>) -> bool {
    tokio::select! {
        biased;
        changed = fold.changed() => changed.is_ok(),
        changed = leadership.changed() => changed.is_ok(),
        () = tokio::time::sleep(POLL_INTERVAL) => true,
    }
}

async fn plan(
    cluster: Arc<dyn Cluster>,
    grants: Arc<Grants>,
    counters: Arc<DutyCounters>,
    placement_errors: Arc<PlacementErrors>,
) {
    let own = cluster.host();
    let (mut fold, mut leadership) = (cluster.watch_fold(), cluster.leadership());
    let started = Instant::now();
    let (mut backoff, mut evacuation) = (Backoff::default(), Backoff::default());
    let mut session = None;
    let mut resources = Vec::new();
    loop {
        let applied = fold.borrow_and_update().clone();
        let leads = leadership.borrow_and_update().ready_session();
        if leads != session {
            backoff.reset();
            evacuation.reset();
            placement_errors.clear();
            session = leads;
        }
        if session.is_some() {
            let current = resources_of(&applied);
            if current != resources {
                // A VM that fit on no host may fit now.
                backoff.reset();
                resources = current;
            }
            let uptime = Duration::from_nanos(cluster.platform().clock.boottime_ns());
            let in_grace_period = uptime < BOOT_GRACE_PERIOD;
            let due = planner::due(&applied.state, own).into_iter();
            let may_be_booting =
                |task: &Command| matches!(task, Command::HostPower { host, .. } if !grants.has_heard(*host));
            let due = due.filter(|task| !in_grace_period || !may_be_booting(task));
            let due = due.map(|task| (Duration::from_millis(planner::wait_ms(&applied.state, &task)), task)).collect();
            let mut ready = backoff.take(due, started.elapsed(), COMMANDS_PER_PASS);
            // Migrations themselves change resource usage, so they have a separate backoff that such changes do not
            // reset.
            let migrations = planner::evacuations(&applied.state).chain(planner::returns(&applied.state));
            let migrations = migrations.map(|task| (Duration::ZERO, task)).collect();
            ready.extend(evacuation.take(migrations, started.elapsed(), Migration::MAX_IN_CLUSTER));
            let mut silent = Silent::new();
            for command in ready {
                let placing = Placing::of(&command);
                let command = placing::considered(cluster.as_ref(), command, &mut silent).await;
                placement_errors.record(placing, &issue(&cluster, &counters, command).await);
            }
        }
        tokio::time::sleep(MIN_PLAN_DELAY).await;
        if !wait(&mut fold, &mut leadership).await {
            return;
        }
    }
}

/// Load balancing. Each pass migrates a few guests in sequence, because each migration changes the best choice for the
/// next.
async fn balance(cluster: Arc<dyn Cluster>, counters: Arc<DutyCounters>) {
    let (fold, leadership) = (cluster.watch_fold(), cluster.leadership());
    let mut ticker = tokio::time::interval(BALANCE_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut cooldowns: BTreeMap<VmId, Instant> = BTreeMap::new();
    loop {
        ticker.tick().await;
        cooldowns.retain(|_, since| since.elapsed() < BALANCE_COOLDOWN);
        for _ in 0..Migration::MAX_IN_CLUSTER {
            if leadership.borrow().ready_session().is_none() {
                break;
            }
            let applied = fold.borrow().clone();
            let may = |vm| !cooldowns.contains_key(&vm);
            let migrations: Vec<Command> = planner::improvements(&applied.state, applied.head.seq, may).collect();
            if migrations.is_empty() {
                break;
            }
            for command in migrations {
                let Some(placing) = Placing::of(&command) else { continue };
                cooldowns.insert(placing.vm(), Instant::now());
                let command = placing::considered(cluster.as_ref(), command, &mut Silent::new()).await;
                let _ = issue(&cluster, &counters, command).await;
            }
        }
    }
}

async fn issue(cluster: &Arc<dyn Cluster>, counters: &DutyCounters, command: Command) -> Result<Answer, ProposeError> {
    let own = cluster.host();
    counters.issued.fetch_add(1, Ordering::Relaxed);
    let request = Request { actor: Actor::Duty(own), origin: own, idempotency: None, command: command.clone() };
    let outcome = cluster.propose(request).await;
    match &outcome {
        Ok(answer) => {
            counters.accepted.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(seq = %answer.seq, ?command, "leader task succeeded");
        }
        Err(error) => tracing::info!(?command, "leader task failed: {error}"),
    }
    outcome
}

/// The host properties that placement depends on.
fn resources_of(fold: &Fold) -> Vec<(HostId, Liveness, Administrative, HostUsage)> {
    let hosts = fold.state.hosts.iter();
    hosts.map(|(id, host)| (*id, host.liveness, host.administrative, host.usage)).collect()
}

fn host_ids(fold: &Fold) -> Vec<HostId> {
    fold.state.hosts.iter().map(|(id, _)| *id).collect()
}

async fn membership_loop(cluster: Arc<dyn Cluster>, counters: Arc<DutyCounters>) {
    let leadership = cluster.leadership();
    let mut fold = cluster.watch_fold();
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known = Vec::new();
    loop {
        tokio::select! {
            biased;
            _ = ticker.tick() => {}
            // React immediately, because a joining host is waiting.
            changed = fold.wait_for(|fold| host_ids(fold) != known) => match changed {
                Ok(fold) => known = host_ids(&fold),
                Err(_) => return,
            },
        }
        if leadership.borrow().ready_session().is_none() {
            continue;
        }
        // Take several steps in a row, because a joining host becomes a learner first and then a voter.
        loop {
            match cluster.reconcile_membership().await {
                Ok(Some(step)) => {
                    counters.membership_steps.fetch_add(1, Ordering::Relaxed);
                    tracing::info!("membership: {}", step.what);
                    if !step.is_done {
                        break;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    tracing::warn!("membership change failed: {error}");
                    break;
                }
            }
        }
    }
}

/// On the leader: trims the events that exceed the retention limits.
async fn trim_events(cluster: Arc<dyn Cluster>, counters: Arc<DutyCounters>, retention: Retention) {
    let Some(events) = cluster.events() else { return };
    let leadership = cluster.leadership();
    let mut ticker = tokio::time::interval(retention.look_every);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticker.tick().await;
        if leadership.borrow().ready_session().is_none() {
            continue;
        }
        match retention.look(&events, cluster.platform().clock.wall_ms()).await {
            Ok(Some(upto)) => drop(issue(&cluster, &counters, Command::EventsTrim { upto }).await),
            Ok(None) => {}
            Err(error) => tracing::warn!("cannot trim the event stream: {error}"),
        }
    }
}

/// Releases the SPM permit when this host enters maintenance or lacks a domain that other hosts have. No other host may
/// release it. Running jobs have separate fencing tokens and continue.
async fn release_spm(cluster: Arc<dyn Cluster>) {
    let own = cluster.host();
    let (mut fold, mut leadership) = (cluster.watch_fold(), cluster.leadership());
    loop {
        let applied = fold.borrow_and_update().clone();
        leadership.borrow_and_update();
        let in_maintenance = |host: &statemachine::state::Host| host.administrative == Administrative::Maintenance;
        let is_unfit = applied.state.shutdowns.contains(&own) || applied.state.lacks_storage(own).is_some();
        if applied.state.hosts.get(&own).is_some_and(in_maintenance) || is_unfit {
            let held = applied.state.data_centers.iter().filter(|(_, it)| it.spm.is_some_and(|spm| spm.host == own));
            for (data_center, _) in held {
                let command = Command::SpmRelease { data_center: *data_center };
                let request = Request { actor: Actor::Host(own), origin: own, idempotency: None, command };
                match cluster.propose(request).await {
                    Ok(_) => tracing::info!(%data_center, "released the SPM role"),
                    Err(error) => {
                        tracing::warn!(%data_center, "cannot release the SPM role yet: {error}");
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
            }
        }
        if !wait(&mut fold, &mut leadership).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
