//! This host's part in backups (docs/design/backup.md). All access to repositories is in `quorate-backup`.
//!
//! - [`planner`]: the commands with which the leader orders backups and moves them through their phases.
//! - [`task`]: runs a backup or a [`maintenance`] that is assigned to this host. [`order`] describes a backup.
//! - [`group`]: the barrier at which the checkpoints of a group wait for each other.
//! - [`restore`]: the task of a storage job that fills a volume from a backup.
//! - [`mounts`]: keeps the backups mounted that guests run from. [`drill`] checks the guest of a restore drill.

pub(super) mod drill;
pub(super) mod group;
mod maintenance;
pub(super) mod mounts;
mod order;
pub(super) mod planner;
mod retention;
pub(super) mod task;

use std::time::Duration;

use backup_protocol::{Access, BackupDisk, Operation, Request, Response, Secret};
use statemachine::State;
use statemachine::backup::{RepositoryLocation, RepositorySettings};
use statemachine::state::DiskFormat;
use statemachine::storage::{BackupSource, Progress, VolumeId};
use storage::backup_worker::{self, Supervisor, WorkerError};
use storage::work::JobExecutor;
use storage::{Error, Result};

pub use self::retention::retention_of_schedule;
use super::Storage;
use crate::power::secrets;

/// How long the worker may complete no request to the repository. Its S3 retries take up to 10 minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(900);
/// An election takes seconds, and must not fail a backup.
const SECRETS_ATTEMPTS: u32 = 10;
const SECRETS_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Storage {
    /// For a repository whose secrets the caller has.
    pub fn repository_access(&self, location: &RepositoryLocation, key: String, credentials: Option<String>) -> Access {
        let location = storage::repository_location(location, credentials);
        Access { location, key: Secret(key), cache: Some(self.config.data_dir.join("backup-cache")) }
    }

    pub fn configured_access(
        &self,
        location: &RepositoryLocation,
        settings: &RepositorySettings,
        (key, credentials): (String, Option<String>),
    ) -> Access {
        let access = self.repository_access(location, key, credentials);
        Access { location: storage::with_repository_settings(access.location, settings), ..access }
    }

    /// `None` if the site has no such repository. `secrets` are the recovery key and the S3 secret.
    pub fn access_by_name(&self, state: &State, name: &str, secrets: (String, Option<String>)) -> Option<Access> {
        let settings = state.repository_settings.get(name).cloned().unwrap_or_default();
        Some(self.configured_access(&state.repositories.get(name)?.location, &settings, secrets))
    }
}

/// Runs a request on a thread of its own, which keeps `held` until the worker has exited. Dropping the future kills the
/// worker.
pub async fn run_worker(
    request: Request,
    idle_timeout: Duration,
    guard_until_done: impl Send + 'static,
) -> std::result::Result<Response, WorkerError> {
    let cancel = tokio_util::sync::CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    let run = move || {
        let _guard_until_done = guard_until_done;
        let on_progress = &|_| if cancel.is_cancelled() { Err(Error::Interrupted) } else { Ok(()) };
        Ok(backup_worker::run(&request, &Supervisor { idle_timeout, on_progress, on_read_complete: &|| Ok(()) }))
    };
    super::run_on_thread(run).await?
}

/// Fetches the secrets of a repository from the leader.
fn access(storage: &Storage, name: &str) -> Result<Access> {
    let mut last_error = String::new();
    for _ in 0..SECRETS_ATTEMPTS {
        let (fold, removed_error) = (storage.log.fold(), || Error::Rejected(format!("repository {name} was removed")));
        if fold.state.repositories.get(name).is_none() {
            return Err(removed_error());
        }
        let (cluster, repository_name) = (storage.log.cluster.clone(), name.to_owned());
        match storage
            .log
            .block_on(async move { secrets::fetch_repository_secrets(&*cluster, &repository_name).await })?
        {
            Ok(secrets) => return storage.access_by_name(&fold.state, name, secrets).ok_or_else(removed_error),
            Err(error) => last_error = error,
        }
        storage.log.sleep_unless_shutdown(SECRETS_RETRY_DELAY);
    }
    match storage.log.is_current() {
        true => Err(Error::Rejected(format!("cannot get the key of repository {name}: {last_error}"))),
        false => Err(Error::Interrupted),
    }
}

/// Fills a new volume. With `base`, it is an overlay on that backup of the same disk.
pub(super) fn restore(
    storage: &Storage,
    work: &JobExecutor<'_>,
    volume: VolumeId,
    source: &BackupSource,
    base: Option<&String>,
) -> Result {
    let access = access(storage, &source.repository)?;
    let restore_error =
        |why: String| Error::Rejected(format!("cannot restore from repository {}: {why}", source.repository));
    let call = |operation, on_progress: &dyn Fn(Progress) -> Result| {
        let supervisor = Supervisor { idle_timeout: IDLE_TIMEOUT, on_progress, on_read_complete: &|| Ok(()) };
        backup_worker::run(&Request { access: access.clone(), operation }, &supervisor).map_err(|error| match error {
            WorkerError::Stopped(error) => error,
            error => restore_error(error.to_string()),
        })
    };
    let (backup, disk) = (source.backup.clone(), source.disk.to_string());
    let base = base.map(|base| BackupDisk { backup: base.clone(), disk: disk.clone() });
    let measure = Operation::Measure { backup: backup.clone(), disk: disk.clone(), base: base.clone() };
    let measure = || match call(measure.clone(), &|progress| work.permit.report_progress(progress))? {
        Response::Measured { data_bytes } => Ok(data_bytes),
        _ => Err(restore_error("the backup worker's response does not fit the request; restart hostd".to_owned())),
    };
    work.fill_with(volume, measure, |layer, on_progress| {
        let operation = match layer.format {
            DiskFormat::Qcow2 => Operation::Update { backup, disk, base, target: layer.path.clone() },
            DiskFormat::Raw => Operation::Restore { backup, disk, target: layer.path.clone() },
        };
        call(operation, on_progress).map(drop)
    })
}
