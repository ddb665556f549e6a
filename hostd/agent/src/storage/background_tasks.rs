//! The leader tasks that propose the storage jobs and the backup steps that the state machine lists as due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::ProposeError;
use consensus::tasks;
use futures::FutureExt;
use hostd_node::leader_tasks::backoff::Backoff;
use hostd_node::leader_tasks::proposer::{Proposal, Proposer};
use statemachine::command::{Command, StorageCommand};
use statemachine::storage::{EndedJob, JobId, background_tasks};
use statemachine::{State, codec, planner};
use tokio::time::Instant;

use crate::background::{Pass, PassResult, Task, TaskDriver};
use crate::cluster::Cluster;

/// A new merge waits, so that the user who left it over can issue their next command first.
const MERGE_DELAY: Duration = Duration::from_secs(30);
/// A merge is left over because its guest writes too fast or the domain is full. Neither ends soon.
const MERGE_RETRY_DELAY: Duration = Duration::from_secs(900);
/// Planning visits every volume, so the next plan waits for this multiple of its duration.
const IDLE_FACTOR: u32 = 50;

#[derive(Clone, Copy)]
struct PlannerSpec {
    name: &'static str,
    period: Duration,
    /// After a rejection, and with `tracks_jobs` after a failed job.
    retry_delay: Duration,
    tracks_jobs: bool,
    is_needed: fn(&State) -> bool,
    due_commands: fn(&State, u64) -> Vec<Command>,
}

const PLANNERS: [PlannerSpec; 2] = [
    PlannerSpec {
        name: "storage-planner",
        period: Duration::from_millis(500),
        retry_delay: Duration::from_secs(30),
        tracks_jobs: true,
        is_needed: |state| !state.domains.is_empty(),
        due_commands: background_tasks::pending_commands,
    },
    PlannerSpec {
        name: "backup-planner",
        period: Duration::from_millis(250),
        retry_delay: Duration::from_secs(10),
        tracks_jobs: false,
        // A site without repositories may still have checkpoints to delete.
        is_needed: |state| !state.repositories.is_empty() || !state.snapshots.is_empty(),
        due_commands: super::backup::planner::due,
    },
];

/// Starts the leader's storage and backup planners, which need no access to storage.
pub fn start_planners(driver: &TaskDriver, cluster: &Arc<dyn Cluster>) {
    for mut spec in PLANNERS {
        spec.retry_delay = driver.scaled(spec.retry_delay);
        let backoff = Backoff::between(spec.retry_delay, spec.retry_delay);
        let proposer = Proposer::new(cluster.clone(), Arc::default(), backoff);
        let planner = Planner { spec, proposer, not_before: Instant::now(), jobs: BTreeMap::new() };
        let task = Task::new(spec.name, spec.period, planner, |planner| planner.propose_due_commands().boxed());
        driver.spawn(task.leader_only(cluster.leadership()).delay_first_pass());
    }
}

struct Planner {
    spec: PlannerSpec,
    proposer: Proposer,
    not_before: Instant,
    /// By encoded command. The backoff forgets a command while its job runs, because it is not due then.
    jobs: BTreeMap<Vec<u8>, LastJob>,
}

struct LastJob {
    at: Instant,
    /// `None` for a merge that has not been ordered yet.
    id: Option<JobId>,
}

impl Planner {
    async fn propose_due_commands(&mut self) -> PassResult {
        let (spec, fold, started) = (self.spec, self.proposer.cluster.fold(), Instant::now());
        if !(spec.is_needed)(&fold.state) {
            return Ok(Pass::Done);
        }
        if started < self.not_before {
            return Ok(Pass::Skipped);
        }
        let platform = self.proposer.cluster.platform();
        let (planning_fold, now_ms) = (fold.clone(), platform.clock.wall_ms());
        let plan = move || tasks::run_blocking(spec.name, || (spec.due_commands)(&planning_fold.state, now_ms));
        // Unlike `spawn_blocking`, this stays deterministic in the simulation.
        let Some(mut due_commands) = platform.run_disk_io(plan).await else { return Ok(Pass::Skipped) };
        self.not_before = Instant::now() + started.elapsed() * IDLE_FACTOR;
        if spec.tracks_jobs {
            self.remove_delayed_jobs(&fold.state, &mut due_commands);
        }
        let count = due_commands.len();
        let with_delay =
            |command: Command| (Duration::from_millis(planner::retry_delay_ms(&fold.state, &command)), command);
        let ready = self.proposer.select(due_commands.into_iter().map(with_delay).collect(), count);
        let mut outcome = Ok(if ready.len() == count { Pass::Done } else { Pass::Skipped });
        let proposals = self.proposer.propose(ready).await;
        for Proposal { command, result, .. } in proposals {
            match result {
                Ok(response) => {
                    // The same command also takes the next step of a backup, or creates the next VM of a pool.
                    self.proposer.backoff.clear_retry(&command);
                    if spec.tracks_jobs {
                        let job = LastJob { at: started, id: Some(JobId(response.seq.0)) };
                        self.jobs.insert(codec::encode(&command), job);
                    }
                }
                // A healthy site has rejections too, as for the merge of a disk that another VM shares.
                Err(ProposeError::Rejected(why)) => tracing::warn!(task = spec.name, "cannot start due work: {why}"),
                Err(why) => outcome = Err(format!("cannot start work that is due: {why}")),
            }
        }
        outcome
    }

    fn remove_delayed_jobs(&mut self, state: &State, due_commands: &mut Vec<Command>) {
        let ended_job = |id: Option<JobId>| id.and_then(|id| state.ended_jobs.get(&id));
        // Each update of a standby VM adds an overlay, which is not left over from the last merge.
        let is_standby_done =
            |job: &EndedJob| job.failure.is_none() && job.vm.is_some_and(|vm| !state.may_run_here(vm));
        self.jobs.retain(|_, last_job| {
            last_job.at.elapsed() < MERGE_RETRY_DELAY && !ended_job(last_job.id).is_some_and(is_standby_done)
        });
        due_commands.retain(|command| {
            let key = codec::encode(command);
            if matches!(command, Command::Storage(it) if matches!(**it, StorageCommand::DiskMerge { .. })) {
                let last_job = self.jobs.entry(key).or_insert(LastJob { at: Instant::now(), id: None });
                return last_job.id.is_none() && last_job.at.elapsed() >= MERGE_DELAY;
            }
            let recent = self.jobs.get(&key).filter(|last_job| last_job.at.elapsed() < self.spec.retry_delay);
            recent.and_then(|last_job| ended_job(last_job.id)).is_none_or(|job| job.failure.is_none())
        });
    }
}
