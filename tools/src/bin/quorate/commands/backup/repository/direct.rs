//! The commands that open a repository without hostd: `backup repository maintain` and `undelete`. They use credentials
//! that no host may have (ADR 78).

use std::time::Duration;

use backup_protocol::{
    Access, Hold, LAST_MAINTENANCE_PREFIX, Operation, Request, Response, Secret, Slice, UPLOAD_HOLD_SUBJECT,
};
use consensus::backup::Catalog;
use hostd_api::Problem;
use hostd_api::backup::RepositoryAddRequest;
use hostd_api::display::printable;
use hostd_node::repository_input;
use jiff::Timestamp;
use serde::Serialize;
use statemachine::backup::{Repository, RepositoryLocation, RepositorySettings};
use statemachine::storage::{Progress, format_size};
use storage::backup_worker::{self, Supervisor};

use super::args::{LocationArgs, MaintainArgs, RepositoryCommand};
use crate::args::{Command, Format};
use crate::commands::backup::args::BackupCommand;
use crate::commands::backup::tables::short_backup_id;
use crate::exit::Failure;
use crate::output::{self, pluralize};
use crate::wait::spinner;

const SECONDS_PER_DAY: i64 = 86_400;

const WORKER_IDLE_TIMEOUT: Duration = Duration::from_secs(900);

/// The site raises its alarm after two days without maintenance, which must leave time to react.
const MIN_LOCK_DAYS: u32 = 7;

/// A location as the user has entered it.
pub(crate) struct DirectLocation {
    pub location: RepositoryLocation,
    pub secret_access_key: Option<String>,
    pub proxy: Option<String>,
}

impl DirectLocation {
    pub(crate) fn read(args: LocationArgs) -> Result<DirectLocation, Failure> {
        let invalid = |problem: Problem| Failure::Local(problem.detail_with_action());
        let RepositoryAddRequest { directory, nfs, s3, proxy, .. } = super::read_location(args)?;
        let secret = s3.as_ref().map(|s3| &s3.credentials.secret_access_key);
        let secret_access_key = secret.map(|it| repository_input::secret_text(it).map_err(invalid)).transpose()?;
        let directory = directory.map(std::path::absolute).transpose();
        let directory = directory.map_err(|error| Failure::Local(format!("invalid directory: {error}")))?;
        Ok(DirectLocation {
            secret_access_key,
            location: repository_input::parse_location(directory.map(|it| it.display().to_string()), nfs, s3)
                .map_err(invalid)?,
            proxy: proxy.as_deref().map(repository_input::parse_proxy_url).transpose().map_err(invalid)?,
        })
    }

    pub(crate) fn access(&self, key: &str) -> Access {
        let location = storage::repository_location(&self.location, self.secret_access_key.clone());
        let settings = RepositorySettings { proxy: self.proxy.clone(), ..RepositorySettings::default() };
        Access {
            location: storage::with_repository_settings(location, &settings),
            key: Secret(key.to_owned()),
            cache: None,
        }
    }
}

pub(crate) fn read_key(file: Option<&std::path::Path>) -> Result<String, Failure> {
    repository_input::normalize_recovery_key(&super::read_or_prompt_key(file)?)
        .map_err(|it| Failure::Local(it.detail_with_action()))
}

pub(crate) fn call_worker(
    access: &Access,
    operation: Operation,
    on_progress: &dyn Fn(Progress),
) -> Result<Response, String> {
    let on_progress = &|progress| {
        on_progress(progress);
        Ok(())
    };
    let supervisor = Supervisor { idle_timeout: WORKER_IDLE_TIMEOUT, on_progress, on_read_complete: &|| Ok(()) };
    backup_worker::run(&Request { access: access.clone(), operation }, &supervisor).map_err(|error| error.to_string())
}

pub(crate) fn is_direct_command(command: &Command) -> bool {
    matches!(
        command,
        Command::Backup(BackupCommand::Repository(RepositoryCommand::Maintain(_) | RepositoryCommand::Undelete { .. }))
    )
}

pub(crate) fn run(format: Format, command: Command, is_dry_run: bool) -> Result<(), Failure> {
    match command {
        Command::Backup(BackupCommand::Repository(RepositoryCommand::Maintain(args))) if !is_dry_run => {
            maintain(format, *args)
        }
        Command::Backup(BackupCommand::Repository(RepositoryCommand::Undelete { location, since })) if !is_dry_run => {
            let worker = Worker { format, access: DirectLocation::read(*location)?.access("") };
            let operation = Operation::Undelete { since_ms: since.as_millisecond().max(0) as u64 };
            let Response::Undeleted { files } = worker.run_operation("undeleting", operation)? else {
                return Err(release_mismatch());
            };
            let message = format!("{} brought back; verify the repository next", pluralize(files, "file"));
            output::print_result(format, &serde_json::json!({ "undeleted_files": files }), &message)
        }
        _ => Err(Failure::Usage("this command has no dry run".to_owned())),
    }
}

fn release_mismatch() -> Failure {
    Failure::Local("the backup worker is of another release; reinstall the package".to_owned())
}

struct Worker {
    format: Format,
    access: Access,
}

impl Worker {
    fn run_operation(&self, activity: &str, operation: Operation) -> Result<Response, Failure> {
        let bar = output::progress(self.format, spinner(activity));
        let on_progress = |Progress { done_bytes, total_bytes }| {
            if total_bytes > 0 {
                bar.set_message(format!("{} of {}", format_size(done_bytes), format_size(total_bytes)));
            }
        };
        let result = call_worker(&self.access, operation, &on_progress);
        bar.finish_and_clear();
        result.map_err(Failure::OperationFailed)
    }

    fn site_files(&self) -> Result<Vec<String>, Failure> {
        match self.run_operation("reading the repository", Operation::SiteList)? {
            Response::SiteFiles(names) => Ok(names),
            _ => Err(release_mismatch()),
        }
    }
}

#[derive(Serialize)]
struct MaintenanceSummary {
    /// Absent without Object Lock.
    locked_days: Option<u32>,
    verified_bytes: u64,
    expired_backups: Vec<String>,
    freed_bytes: u64,
}

/// The locks come first, so that they are extended even if a later step fails.
fn maintain(format: Format, args: MaintainArgs) -> Result<(), Failure> {
    let temp_file_error = |error: std::io::Error| Failure::Local(format!("cannot write a temporary file: {error}"));
    let (location, work_dir) = (DirectLocation::read(args.location)?, tempfile::tempdir().map_err(temp_file_error)?);
    let access = location.access(&read_key(args.key_file.as_deref())?);
    let worker = Worker { format, access: Access { cache: Some(work_dir.path().join("cache")), ..access } };
    let Response::Locked { days, .. } = worker.run_operation("extending the locks", Operation::ExtendLocks)? else {
        return Err(release_mismatch());
    };
    match days {
        None if !args.without_object_lock => {
            return Err(Failure::OperationFailed(
                "the repository has no Object Lock, so every host can overwrite its files for good; use a bucket with \
                 Object Lock, or add --without-object-lock"
                    .to_owned(),
            ));
        }
        Some(days) if days < MIN_LOCK_DAYS => output::warn(&format!(
            "warning: the bucket's default retention leaves {} to notice an attack; raise it",
            pluralize(days.into(), "day")
        )),
        _ => {}
    }
    worker.run_operation("removing former keys", Operation::RetireKeys)?;
    if !args.delete.is_empty() {
        delete_backups(&worker, args.delete)?;
    }
    let now = Timestamp::now();
    let slice_count = if args.verify_all { 1 } else { Repository::VERIFY_SLICES };
    let verified_bytes =
        verify(&worker, Slice { index: (now.as_second() / SECONDS_PER_DAY) as u32 % slice_count, count: slice_count })?;
    let Response::Expired { backups } =
        worker.run_operation("applying the retention", Operation::ApplyRecordedRetention)?
    else {
        return Err(release_mismatch());
    };
    let mut names = worker.site_files()?;
    if Catalog::from_names(&names).site_time_ranges().is_empty() {
        output::warn("warning: the repository has the log of no site, so `quorate site restore` cannot use it");
    }
    let freed_bytes = prune(&worker, &names)?;

    let marker = format!("{LAST_MAINTENANCE_PREFIX}{}", now.as_millisecond());
    names.retain(|name| name.starts_with(LAST_MAINTENANCE_PREFIX) && *name != marker);
    std::fs::write(work_dir.path().join(&marker), "").map_err(temp_file_error)?;
    let record = Operation::SiteWrite { directory: work_dir.path().to_owned(), names: vec![marker], delete: names };
    worker.run_operation("recording the maintenance", record)?;

    let message = format!(
        "{}{} verified, no damage, {} expired, {} freed",
        days.map(|days| format!("locked for {}, ", pluralize(days.into(), "day"))).unwrap_or_default(),
        format_size(verified_bytes),
        pluralize(backups.len() as u64, "backup"),
        format_size(freed_bytes)
    );
    let summary = MaintenanceSummary { locked_days: days, verified_bytes, expired_backups: backups, freed_bytes };
    output::print_result(format, &summary, &message)
}

/// Returns the size of the freed data.
fn prune(worker: &Worker, site_files: &[String]) -> Result<u64, Failure> {
    if let Some(hold) =
        site_files.iter().filter_map(|name| Hold::parse(name)).find(|it| it.backup == UPLOAD_HOLD_SUBJECT)
    {
        output::warn(&format!("warning: nothing is pruned while site {} runs a long backup or copy", hold.site));
        return Ok(0);
    }
    match worker.run_operation("pruning", Operation::Prune)? {
        Response::Pruned { freed_bytes, .. } => Ok(freed_bytes),
        _ => Err(release_mismatch()),
    }
}

fn delete_backups(worker: &Worker, backups: Vec<String>) -> Result<(), Failure> {
    let names = worker.site_files()?;
    let mut holds = names.iter().filter_map(|name| Hold::parse(name));
    if let Some(hold) = holds.find(|hold| backups.iter().any(|id| hold.backup.starts_with(id.as_str()))) {
        let id = short_backup_id(hold.backup);
        return Err(Failure::OperationFailed(format!(
            "cannot delete backup {id}: it is protected or in use; see `quorate backup show {id}` on its site"
        )));
    }
    let by = "`quorate backup repository maintain`".to_owned();
    worker.run_operation("deleting", Operation::Remove { backups, by }).map(drop)
}

/// Returns the size of the data that it has read.
fn verify(worker: &Worker, slice: Slice) -> Result<u64, Failure> {
    let Response::Verified(mut report) = worker.run_operation("verifying", Operation::Verify { slice })? else {
        return Err(release_mismatch());
    };
    let Response::Backups(missing) = worker.run_operation("reading the ledger", Operation::ListMissing)? else {
        return Err(release_mismatch());
    };
    report.problems.extend(missing.iter().map(|it| format!("backup {} of {} is missing", it.id, it.label.subject())));
    report.problems.iter().for_each(|problem| output::warn(&printable(problem)));
    match report.problems.is_empty() {
        true => Ok(report.read_bytes),
        false => Err(Failure::OperationFailed(
            "the repository has damage, so nothing was pruned; run `quorate backup repository undelete` if files were \
             deleted or overwritten, or else remove the damaged backups with --delete"
                .to_owned(),
        )),
    }
}
