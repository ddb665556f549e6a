//! Runs an attempt at a backup task in the worker, and reports its result.

use std::cell::Cell;
use std::time::{Duration, Instant};

use backup_protocol::{Access, Operation, Request, Response, Retention, Slice};
use consensus::backup::Catalog;
use hostd_api::backup::global_id;
use statemachine::backup::{
    BackupOutcome, BackupRetention, BackupTask, BackupWork, Maintenance, MaintenanceResult, Repository,
    RepositoryHealth, StoredBackup, VerifyScope,
};
use statemachine::command::{BackupCommand, BackupReport, Command};
use statemachine::project::OwnedObject;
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

type Result<T> = std::result::Result<T, WorkerError>;

/// Whether the task is assigned to this host, and the reachability of its domains is known.
pub(in crate::storage) fn is_due(storage: &Storage, state: &State, task: &BackupTask) -> bool {
    let Some(attempt) = task.attempt().filter(|attempt| attempt.host == storage.log.host()) else { return false };
    attempt.volumes.iter().filter_map(|id| state.volumes.get(id)).all(|it| storage.has_tried(state, it.domain))
}

/// A restarted hostd repeats its attempt under the same token. The worker then skips the data that is already stored.
pub(in crate::storage) fn run(storage: &Storage, id: Seq) {
    let fold = storage.log.fold();
    let Some(task) = fold.state.backup_tasks.get(&id).filter(|task| is_due(storage, &fold.state, task)) else { return };
    let Some(token) = task.attempt().map(|attempt| attempt.token) else { return };
    let attempt = Attempt { storage, id, token, began: Instant::now(), reported_at: Cell::new(Instant::now()) };
    let host = fold.state.hosts.get(&storage.log.host()).map_or("", |host| &host.name);
    let detail = |error: &WorkerError| text::detail(&statemachine::reasons::failed_on_host(&host, error));
    let report = match attempt.execute(&fold.state, task) {
        Ok(outcome) => BackupReport::Ended(outcome),
        Err(error @ (WorkerError::Died(_) | WorkerError::Stopped(Error::Interrupted))) => {
            BackupReport::Interrupted(detail(&error))
        }
        Err(error) => {
            tracing::warn!(task = %id, repository = task.repository, "backup task failed: {error}");
            BackupReport::Ended(BackupOutcome::Failed(detail(&error)))
        }
    };
    let is_assigned = || {
        let fold = storage.log.fold();
        fold.state.backup_tasks.get(&id).and_then(BackupTask::attempt).is_some_and(|it| it.token == token)
    };
    while is_assigned() && attempt.report(report.clone()).is_err() && storage.log.pause(RETRY_DELAY) {}
}

struct Attempt<'a> {
    storage: &'a Storage,
    id: Seq,
    token: Seq,
    began: Instant,
    reported_at: Cell<Instant>,
}

impl Attempt<'_> {
    fn command(&self, report: BackupReport) -> Command {
        BackupCommand::Report { host: self.storage.log.host(), task: self.id, token: self.token, report }.into()
    }

    fn report(&self, report: BackupReport) -> storage::Result {
        self.storage.log.wait(self.storage.log.clone().propose(self.command(report)))?.map(drop)
    }

    fn check(&self) -> storage::Result {
        let log = &self.storage.log;
        let is_valid = log.has_lease() && log.fold().state.valid_backup_attempt(self.id, self.token).is_some();
        is_valid.then_some(()).ok_or(Error::Interrupted)
    }

    fn on_progress(&self, progress: Progress) -> storage::Result {
        let log = &self.storage.log;
        let interval = (self.began.elapsed() / 10).clamp(PROGRESS_INTERVAL, PROGRESS_INTERVAL_MAX);
        if progress.total_bytes > 0 && self.reported_at.get().elapsed() >= interval {
            self.reported_at.set(Instant::now());
            log.runtime.spawn(log.clone().propose(self.command(BackupReport::Progress(progress))));
        }
        self.check()
    }

    /// The leader confirms that the volumes were not freed while they were read. This host's state may be stale.
    fn confirm_reads(&self) -> storage::Result {
        while self.report(BackupReport::ReadComplete).is_err() {
            self.storage.log.pause(RETRY_DELAY);
            self.check()?;
        }
        Ok(())
    }

    fn call(&self, access: &Access, operation: Operation) -> Result<Response> {
        let supervisor = Supervisor {
            idle_timeout: IDLE_TIMEOUT,
            on_progress: &|progress| self.on_progress(progress),
            on_read_complete: &|| self.confirm_reads(),
        };
        let response = backup_worker::run(&Request { access: access.clone(), operation }, &supervisor);
        // An error is expected if the volumes changed, and another attempt will succeed.
        response.map_err(|error| self.check().err().map_or(error, WorkerError::from))
    }

    fn execute(&self, state: &State, task: &BackupTask) -> Result<BackupOutcome> {
        state.valid_backup_attempt(self.id, self.token).ok_or(Error::Interrupted)?;
        let access = access(self.storage, &task.repository)?;
        match &task.work {
            BackupWork::Backup { vm, schedule, .. } => {
                let order = order::of(&self.storage.volumes, state, self.id, *vm, &task.repository, schedule.clone())?;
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
                self.maintain(state, &access, &task.repository, *maintenance).map(BackupOutcome::Maintained)
            }
        }
    }

    fn maintain(&self, state: &State, access: &Access, name: &str, work: Maintenance) -> Result<MaintenanceResult> {
        let mut result = MaintenanceResult::default();
        let mut has_damage = state.repository_health.get(name).is_some_and(|it| !it.damaged_backups.is_empty());
        if let Some(scope) = work.verify {
            let slice = match scope {
                VerifyScope::All => Slice { index: 0, count: 1 },
                VerifyScope::Slice(index) => Slice { index, count: Repository::SLICES },
            };
            let Response::Verified(found) = self.call(access, Operation::Verify { slice })? else {
                return Err(unexpected_response());
            };
            result.verified_bytes = found.read_bytes;
            result.problems =
                found.problems.iter().take(RepositoryHealth::PROBLEMS_MAX).map(|it| text::detail(it)).collect();
            result.damaged_backups = found.damaged_backups.into_iter().take(RepositoryHealth::DAMAGED_MAX).collect();
            has_damage = !result.damaged_backups.is_empty();
        }
        // Retention would count a damaged backup, and could remove the last good one in its place.
        let freed = match has_damage && (work.expire || work.prune) {
            true => Err(Error::Refused("no backup is removed while some are damaged; delete those".to_owned()).into()),
            false => self.free_space(state, access, name, work, &mut result),
        };
        match freed {
            Err(error @ (WorkerError::Died(_) | WorkerError::Stopped(Error::Interrupted))) => return Err(error),
            other => result.error = other.err().map(|error| text::detail(&error.to_string())),
        }
        Ok(result)
    }

    /// A restored copy of a site labels its backups like the original, so each would expire those of the other. The site
    /// backup raises the alarm for that.
    fn is_only_writer(&self, state: &State, access: &Access, name: &str) -> Result<bool> {
        // The histories can be compared only after the first upload of a restored site.
        let awaits_upload = state.site_backup_repositories().any(|it| it == name && !state.site_backups.contains(it));
        if state.is_on_hold() || (awaits_upload && !state.histories.is_empty()) {
            return Ok(false);
        }
        let Response::SiteFiles(names) = self.call(access, Operation::SiteList)? else {
            return Err(unexpected_response());
        };
        Ok(Catalog::of(&names).conflicts_with(state).is_empty())
    }

    fn free_space(
        &self,
        state: &State,
        access: &Access,
        name: &str,
        work: Maintenance,
        result: &mut MaintenanceResult,
    ) -> Result<()> {
        let expire = work.expire && self.is_only_writer(&self.storage.log.fold().state, access, name)?;
        for (schedule, _) in state.backup_schedules.iter().filter(|_| expire) {
            // `state` is from before the verification, which can take hours.
            let current = &self.storage.log.fold().state;
            // A restore opens its backup once for each disk. The next maintenance applies the retention.
            if current.is_retention_suspended(name) {
                break;
            }
            let Some(definition) = current.backup_schedules.get(schedule).filter(|it| it.repository == name) else {
                continue;
            };
            let (BackupRetention { last, daily, weekly, monthly, yearly }, zone) =
                (definition.keep, definition.zone.clone());
            let retention = Retention { last, daily, weekly, monthly, yearly, zone };
            let (site, schedule) = (order::site_id(state), schedule.clone());
            // A deleted schedule of another owner may have left backups under the same name.
            let expire = match current.recorded_owner(&OwnedObject::BackupSchedule(schedule.clone())) {
                Some(owner) => {
                    Operation::ExpireOfProject { site, schedule, project: global_id(current, owner.0), retention }
                }
                None => Operation::Expire { site, schedule, retention },
            };
            let Response::Expired { backups } = self.call(access, expire)? else { return Err(unexpected_response()) };
            result.expired_backups += backups.len() as u32;
        }
        if work.prune {
            let Response::Pruned { freed_bytes, stored_bytes } = self.call(access, Operation::Prune)? else {
                return Err(unexpected_response());
            };
            (result.freed_bytes, result.stored_bytes) = (freed_bytes, Some(stored_bytes));
        }
        Ok(())
    }
}

fn unexpected_response() -> WorkerError {
    Error::Refused("the backup worker's response does not fit the request; restart hostd".to_owned()).into()
}
