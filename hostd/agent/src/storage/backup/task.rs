//! Runs an attempt at a backup task in the worker, and reports its result.

use std::cell::Cell;
use std::time::{Duration, Instant};

use backup_protocol::{Access, FailureKind, Operation, Request, Response};
use statemachine::backup::{BackupOutcome, BackupTask, BackupWork, RepositoryLocation, StoredBackup};
use statemachine::command::{BackupCommand, BackupReport, Command};
use statemachine::storage::Progress;
use statemachine::{Seq, State};
use storage::Error;
use storage::backup_worker::{self, Supervisor, WorkerError};

use super::{IDLE_TIMEOUT, access, order};
use crate::storage::Storage;
use crate::text;

/// Each report is a batch in the log, so the interval grows from this to a tenth of the time that the attempt has run.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The leader fails a task at its fifth interruption.
const OTHER_HOSTS_MAX: usize = 4;

pub(super) type Result<T> = std::result::Result<T, WorkerError>;

/// Whether the task is assigned to this host, and the reachability of its domains is known.
pub(in crate::storage) fn is_due(storage: &Storage, state: &State, task: &BackupTask) -> bool {
    let Some(attempt) = task.attempt().filter(|attempt| attempt.host == storage.log.host()) else { return false };
    attempt.volumes.iter().filter_map(|id| state.volumes.get(id)).all(|it| storage.has_probed(state, it.domain))
}

/// A restarted hostd repeats its attempt under the same token. The worker then skips the data that is already stored.
pub(in crate::storage) fn run(storage: &Storage, task_id: Seq) {
    let fold = storage.log.fold();
    let Some(task) = fold.state.backup_tasks.get(&task_id).filter(|task| is_due(storage, &fold.state, task)) else {
        return;
    };
    let Some(attempt_id) = task.attempt().map(|attempt| attempt.attempt_id) else { return };
    let attempt = BackupAttemptRunner {
        storage,
        task_id,
        attempt_id,
        started_at: Instant::now(),
        reported_at: Cell::new(Instant::now()),
    };
    let host = fold.state.hosts.get(&storage.log.host()).map_or("", |host| &host.name);
    let detail = |error: &WorkerError| text::detail(&statemachine::reasons::failed_on_host(&host, error));
    let report = match attempt.execute(&fold.state, task) {
        Ok(outcome) => BackupReport::Ended(outcome),
        Err(error @ (WorkerError::Died(_) | WorkerError::Stopped(Error::Interrupted))) => {
            BackupReport::Interrupted(detail(&error))
        }
        Err(error) if may_succeed_elsewhere(&fold.state, task, &error) => {
            tracing::warn!(task = %task_id, repository = task.repository, "passing the backup task to another host: {error}");
            BackupReport::Interrupted(detail(&error))
        }
        Err(error) => {
            tracing::warn!(task = %task_id, repository = task.repository, "backup task failed: {error}");
            BackupReport::Ended(BackupOutcome::Failed(detail(&error)))
        }
    };
    let is_assigned = || {
        let fold = storage.log.fold();
        fold.state
            .backup_tasks
            .get(&task_id)
            .and_then(BackupTask::attempt)
            .is_some_and(|it| it.attempt_id == attempt_id)
    };
    while is_assigned() && attempt.report(report.clone()).is_err() && storage.log.sleep_unless_shutdown(RETRY_DELAY) {}
}

pub(super) fn is_unreachable(error: &WorkerError) -> bool {
    matches!(error, WorkerError::Failed(failure) if failure.kind == FailureKind::Unreachable)
}

/// Each host mounts a directory by itself, so one may lack it.
fn may_succeed_elsewhere(state: &State, task: &BackupTask, error: &WorkerError) -> bool {
    let source = state.copy_job(&task.repository).filter(|_| task.work.is_maintenance()).map(|job| &job.source);
    let mut used_repositories =
        source.into_iter().chain([&task.repository]).filter_map(|name| state.repositories.get(name));
    let retries = task.attempt().map_or(0, |attempt| usize::from(attempt.interruptions));
    is_unreachable(error)
        && used_repositories.any(|it| matches!(it.location, RepositoryLocation::Directory { .. }))
        && state.hosts.len() > 1
        && retries < state.hosts.len().min(OTHER_HOSTS_MAX)
}

pub(super) struct BackupAttemptRunner<'a> {
    pub storage: &'a Storage,
    task_id: Seq,
    attempt_id: Seq,
    started_at: Instant,
    reported_at: Cell<Instant>,
}

impl BackupAttemptRunner<'_> {
    fn command(&self, report: BackupReport) -> Command {
        BackupCommand::Report { host: self.storage.log.host(), task: self.task_id, attempt_id: self.attempt_id, report }
            .into()
    }

    fn report(&self, report: BackupReport) -> storage::Result {
        self.storage.log.block_on(self.storage.log.clone().propose(self.command(report)))?.map(drop)
    }

    fn ensure_current(&self) -> storage::Result {
        let log = &self.storage.log;
        let is_valid =
            log.has_lease() && log.fold().state.valid_backup_attempt(self.task_id, self.attempt_id).is_some();
        is_valid.then_some(()).ok_or(Error::Interrupted)
    }

    fn on_progress(&self, progress: Progress) -> storage::Result {
        let log = &self.storage.log;
        let interval = (self.started_at.elapsed() / 10).clamp(PROGRESS_INTERVAL, PROGRESS_INTERVAL_MAX);
        if progress.total_bytes > 0 && self.reported_at.get().elapsed() >= interval {
            self.reported_at.set(Instant::now());
            log.runtime.spawn(log.clone().propose(self.command(BackupReport::Progress(progress))));
        }
        self.ensure_current()
    }

    fn submit_until_accepted(&self, command: Command) -> storage::Result {
        let log = &self.storage.log;
        while log.block_on(log.clone().propose(command.clone())).and_then(|result| result.map(drop)).is_err() {
            log.sleep_unless_shutdown(RETRY_DELAY);
            self.ensure_current()?;
        }
        Ok(())
    }

    /// The leader confirms that the volumes were not freed while they were read. This host's state may be stale.
    fn confirm_reads(&self) -> storage::Result {
        self.submit_until_accepted(self.command(BackupReport::ReadComplete))
    }

    pub(crate) fn report_copy(&self, backups: u32, error: Option<String>) -> storage::Result {
        let (host, task, attempt_id) = (self.storage.log.host(), self.task_id, self.attempt_id);
        self.submit_until_accepted(BackupCommand::CopyReport { host, task, attempt_id, backups, error }.into())
    }

    pub(crate) fn call(&self, access: &Access, operation: Operation) -> Result<Response> {
        let supervisor = Supervisor {
            idle_timeout: IDLE_TIMEOUT,
            on_progress: &|progress| self.on_progress(progress),
            on_read_complete: &|| self.confirm_reads(),
        };
        let response = backup_worker::run(&Request { access: access.clone(), operation }, &supervisor);
        // An error is expected if the volumes changed, and another attempt will succeed.
        response.map_err(|error| self.ensure_current().err().map_or(error, WorkerError::from))
    }

    fn execute(&self, state: &State, task: &BackupTask) -> Result<BackupOutcome> {
        state.valid_backup_attempt(self.task_id, self.attempt_id).ok_or(Error::Interrupted)?;
        let access = access(self.storage, &task.repository)?;
        match &task.work {
            BackupWork::Backup { schedule, .. } | BackupWork::ObjectBackup { schedule, .. } => {
                let (storage, schedule) = (self.storage, schedule.clone());
                let order = match task.work.vm() {
                    Some(vm) => order::for_vm(storage, state, self.task_id, vm, &task.repository, schedule)?,
                    None => {
                        let object = state.object_of_task(self.task_id).ok_or(Error::Interrupted)?;
                        order::for_object(storage, state, self.task_id, object, schedule)?
                    }
                };
                let Response::Stored(stored) = self.call(&access, Operation::Backup(Box::new(order)))? else {
                    return Err(unexpected_response());
                };
                Ok(BackupOutcome::Stored(StoredBackup {
                    id: stored.info.id,
                    read_bytes: stored.read_bytes,
                    added_bytes: stored.info.added_bytes,
                    full_read_reason: stored.full_read_reason.as_deref().map(text::detail),
                }))
            }
            BackupWork::Maintain(maintenance) => {
                let result = match state.backup_task_options.get(&self.task_id) {
                    Some(option) => self.verify_or_salvage(&access, option),
                    None => self.maintain(state, &access, &task.repository, *maintenance),
                };
                result.map(BackupOutcome::Maintained)
            }
        }
    }
}

pub(super) fn unexpected_response() -> WorkerError {
    Error::Rejected("the backup worker's response does not fit the request; restart hostd".to_owned()).into()
}
