//! Background tasks of the leader and of the SPM.
//!
//! - On the leader: the commands of [`statemachine::planner`], each with a [`backoff`]; a membership check every
//!   second; load balancing every minute; powering idle hosts off and on; and trimming of the event stream
//!   ([`retention`]).
//! - On every host: an SPM that enters maintenance releases that role.
//!
//! `decide` validates every command again, so a command that was planned on stale state has no effect. Failure
//! detection and grants are in [`crate::grants`].

pub mod backoff;
mod placement;
mod power_saving;
pub mod proposer;
pub mod retention;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::decider::ProposeError;
use consensus::store::event_store::EventStore;
use futures::FutureExt;
use statemachine::command::{Command, PlacementCommand};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, VmId};
use statemachine::planner;
use statemachine::state::{AdministrativeState, Liveness, Migration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::backoff::Backoff;
use self::placement::{PlacementErrors, Placer};
use self::proposer::{Proposal, Proposer};
use self::retention::Retention;
use crate::background::{self, Pass, PassResult, Task, TaskDriver};
use crate::cluster::Cluster;
use crate::grants::Grants;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay between planner passes, however fast the state changes, because a pass may visit every VM.
const MIN_PLAN_DELAY: Duration = Duration::from_millis(50);
/// Interval of load balancing, and the time before the same guest may be migrated for balancing again.
const BALANCE_INTERVAL: Duration = Duration::from_secs(60);
const BALANCE_COOLDOWN: Duration = Duration::from_secs(600);
/// A leader that has just booted may be the first host up after a site-wide power failure. Hosts that have not sent a
/// heartbeat yet may still be booting, so they are not powered off during this period. Lease expiry still applies.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Maximum number of commands proposed in one pass. The others follow in the next.
const MAX_COMMANDS_PER_PASS: usize = 64;

#[derive(Debug, Default)]
pub struct LeaderTaskCounters {
    pub issued: AtomicU64,
    pub accepted: AtomicU64,
    pub membership_steps: AtomicU64,
}

#[derive(Debug)]
pub struct LeaderTasksHandle {
    counters: Arc<LeaderTaskCounters>,
    placement_errors: Arc<PlacementErrors>,
    shutdown: CancellationToken,
}

impl LeaderTasksHandle {
    pub fn counters(&self) -> &LeaderTaskCounters {
        &self.counters
    }

    /// On the leader: the names of VMs that wait for placement, and why no host can run them.
    pub fn unplaced_vms(&self, fold: &Fold) -> Vec<(String, String)> {
        self.placement_errors.unplaced_vms(fold)
    }

    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }
}

pub fn start(
    driver: &TaskDriver,
    cluster: Arc<dyn Cluster>,
    grants: Arc<Grants>,
    retention: Retention,
) -> LeaderTasksHandle {
    let (counters, placement_errors) = (Arc::new(LeaderTaskCounters::default()), Arc::new(PlacementErrors::default()));
    let shutdown = CancellationToken::new();
    let driver = driver.with_shutdown(&shutdown);
    let spawn_on_leader = |task: Task| driver.spawn(task.leader_only(cluster.leadership()));
    let on_any_change = |task: Task| task.on_change(cluster.watch_fold()).on_change(cluster.leadership());
    let proposer = || {
        let backoff = Backoff::between(driver.scaled(backoff::MIN_DELAY), driver.scaled(backoff::MAX_DELAY));
        Proposer::new(cluster.clone(), counters.clone(), backoff)
    };
    let spawn_planning = |task: Task| spawn_on_leader(on_any_change(task).min_gap(MIN_PLAN_DELAY));

    let planner = Planner { proposer: proposer(), grants, hosts: Vec::new() };
    let reset = |planner: &mut Planner| planner.proposer.backoff.reset();
    spawn_planning(Task::with_reset("planner", POLL_INTERVAL, planner, |planner| planner.pass().boxed(), reset));

    for (name, retries_timeouts) in [("placement", false), ("placement-retry", true)] {
        let placer = Placer::new(proposer(), placement_errors.clone(), retries_timeouts);
        spawn_planning(Task::with_reset(name, POLL_INTERVAL, placer, |placer| placer.pass().boxed(), Placer::reset));
    }

    let reset = |proposer: &mut Proposer| proposer.backoff.reset();
    spawn_planning(Task::with_reset(
        "evacuation",
        POLL_INTERVAL,
        proposer(),
        |it| placement::migrate(it).boxed(),
        reset,
    ));

    let state = (cluster.clone(), counters.clone());
    let task = Task::new("membership", POLL_INTERVAL, state, |(cluster, counters)| {
        reconcile_membership(&**cluster, counters).boxed()
    });
    // A joining host is waiting.
    spawn_on_leader(task.fixed_rate().on_change_of(cluster.watch_fold(), |fold| host_ids(fold)));

    let task = Task::new("spm-release", POLL_INTERVAL, cluster.clone(), |cluster| release_spm(&**cluster).boxed());
    driver.spawn(on_any_change(task).backoff(POLL_INTERVAL, 2 * POLL_INTERVAL).without_time_scale());

    let state = (proposer(), BTreeMap::<VmId, Instant>::new());
    let task =
        Task::new("balancer", BALANCE_INTERVAL, state, |(proposer, cooldowns)| balance(proposer, cooldowns).boxed());
    spawn_on_leader(task.fixed_rate());

    spawn_on_leader(power_saving::task(proposer(), &driver));

    if let Some(events) = cluster.events() {
        let task = Task::new(
            "event-retention",
            retention.check_interval,
            (proposer(), events, retention),
            |(proposer, events, retention)| trim_events(proposer, events, retention).boxed(),
        );
        spawn_on_leader(task.fixed_rate());
    }
    LeaderTasksHandle { counters, placement_errors, shutdown }
}

/// Proposes the commands that need no preflight check, so that a power order never waits for a placement.
struct Planner {
    proposer: Proposer,
    grants: Arc<Grants>,
    hosts: Vec<(HostId, Liveness, AdministrativeState)>,
}

impl Planner {
    async fn pass(&mut self) -> PassResult {
        let Some(ready) = self.ready_commands() else { return Ok(Pass::Skipped) };
        fail_on_commit_error(&self.proposer.propose(ready).await)
    }

    /// `None` if commands are due, but all wait for their backoff.
    fn ready_commands(&mut self) -> Option<Vec<Command>> {
        let cluster = self.proposer.cluster.clone();
        let state = &cluster.fold().state;
        let hosts: Vec<_> = state.hosts.iter().map(|(id, host)| (*id, host.liveness, host.administrative)).collect();
        if hosts != self.hosts {
            // A command that was rejected because of a host's state may be accepted now.
            self.proposer.backoff.reset();
            self.hosts = hosts;
        }
        let mut due = planner::site_commands(state, cluster.host());
        if Duration::from_nanos(cluster.platform().clock.boottime_ns()) < BOOT_GRACE_PERIOD {
            due.retain(|command| !matches!(command, Command::HostPower { host, .. } if !self.grants.has_received_heartbeat(*host)));
        }
        let is_idle = due.is_empty();
        let with_delay = |command: Command| (Duration::from_millis(planner::retry_delay_ms(state, &command)), command);
        let ready = self.proposer.select(due.into_iter().map(with_delay).collect(), MAX_COMMANDS_PER_PASS);
        (is_idle || !ready.is_empty()).then_some(ready)
    }
}

/// A rejection is routine for these tasks, as when a VM fits on no host.
fn fail_on_commit_error(proposals: &[Proposal]) -> PassResult {
    let mut errors = proposals.iter().filter_map(|proposal| proposal.result.as_ref().err());
    match errors.find(|error| !matches!(error, ProposeError::Rejected(_))) {
        Some(error) => Err(format!("cannot commit a command: {error}")),
        None => Ok(Pass::Done),
    }
}

/// Load balancing. Each pass migrates a few guests in sequence, because each migration changes the best choice for the
/// next.
async fn balance(proposer: &Proposer, cooldowns: &mut BTreeMap<VmId, Instant>) -> PassResult {
    cooldowns.retain(|_, since| since.elapsed() < BALANCE_COOLDOWN);
    for _ in 0..Migration::MAX_IN_CLUSTER {
        let fold = proposer.cluster.fold();
        let migrations: Vec<Command> =
            planner::rebalancing_migrations(&fold.state, fold.head.seq, |vm| !cooldowns.contains_key(&vm)).collect();
        if migrations.is_empty() || proposer.cluster.leadership().borrow().ready_session().is_none() {
            break;
        }
        cooldowns.extend(
            migrations
                .iter()
                .filter_map(PlacementCommand::from_command)
                .map(|placement| (placement.vm(), Instant::now())),
        );
        fail_on_commit_error(&proposer.propose(migrations).await)?;
    }
    Ok(Pass::Done)
}

fn host_ids(fold: &Fold) -> Vec<HostId> {
    fold.state.hosts.iter().map(|(id, _)| *id).collect()
}

/// Takes several steps in a row, because a joining host becomes a learner first and then a voter.
async fn reconcile_membership(cluster: &dyn Cluster, counters: &LeaderTaskCounters) -> PassResult {
    while let Some(step) = cluster.reconcile_membership().await.map_err(|error| error.to_string())? {
        counters.membership_steps.fetch_add(1, Ordering::Relaxed);
        tracing::info!("membership: {}", step.description);
        if !step.is_done {
            break;
        }
    }
    Ok(Pass::Done)
}

/// Trims the events that exceed the retention limits.
async fn trim_events(proposer: &Proposer, events: &EventStore, retention: &Retention) -> PassResult {
    let trim_seq = retention.find_trim_seq(events, proposer.cluster.platform().clock.wall_ms()).await;
    let trim_seq = trim_seq.map_err(|error| format!("cannot trim the event stream: {error}"))?;
    let Some(trim_seq) = trim_seq else { return Ok(Pass::Done) };
    fail_on_commit_error(&proposer.propose(vec![Command::EventsTrim { upto: trim_seq }]).await)
}

/// Releases the SPM permit when this host enters maintenance or lacks a domain that other hosts have. No other host may
/// release it. Running jobs have separate fencing tokens and continue.
async fn release_spm(cluster: &dyn Cluster) -> PassResult {
    let (local_host, fold) = (cluster.host(), cluster.fold());
    let state = &fold.state;
    let in_maintenance =
        state.hosts.get(&local_host).is_some_and(|host| host.administrative == AdministrativeState::Maintenance);
    let mut outcome = Ok(Pass::Done);
    if in_maintenance
        || state.host_shutdowns.contains(&local_host)
        || state.required_storage_problem(local_host).is_some()
    {
        for (&data_center, stored_data_center) in state.data_centers.iter() {
            if stored_data_center.spm.is_some_and(|spm| spm.host == local_host) {
                let command = Command::SpmRelease { data_center };
                match background::report(cluster, "the release of the SPM role", command).await {
                    Ok(_) => tracing::info!(%data_center, "released the SPM role"),
                    Err(why) => outcome = Err(why),
                }
            }
        }
    }
    outcome
}

#[cfg(test)]
mod placement_tests;
#[cfg(test)]
mod tests;
