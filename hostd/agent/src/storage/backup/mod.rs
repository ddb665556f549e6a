//! This host's part in backups (docs/design/backup.md). All access to repositories is in `quorate-backup`.
//!
//! - [`planner`]: the leader task that orders backups and moves them through their phases.
//! - [`task`]: runs a backup or a maintenance that is assigned to this host. [`order`] describes a backup to the worker.
//! - [`restore`]: the task of a storage job that fills a volume from a backup.
//! - [`mounts`]: keeps the backups mounted that guests run from. [`drill`] checks the guest of a restore drill.

pub(super) mod drill;
pub(super) mod mounts;
mod order;
pub(super) mod planner;
pub(super) mod task;

use std::path::Path;
use std::time::Duration;

use backup_protocol::{Access, Operation, Request, Secret};
use statemachine::backup::RepositoryLocation;
use statemachine::storage::{BackupSource, Progress};
use storage::backup_worker::{self, Supervisor, WorkerError};
use storage::{Error, Result};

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
}

/// Runs a request on a thread of its own, which keeps `held` until the worker has exited. Dropping the future kills the
/// worker.
pub async fn run_worker(
    request: Request,
    idle_timeout: Duration,
    held: impl Send + 'static,
) -> std::result::Result<backup_protocol::Response, WorkerError> {
    let dropped = tokio_util::sync::CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let run = move || {
        let _held = held;
        let on_progress = &|_| if dropped.is_cancelled() { Err(Error::Interrupted) } else { Ok(()) };
        Ok(backup_worker::run(&request, &Supervisor { idle_timeout, on_progress, on_read_complete: &|| Ok(()) }))
    };
    super::apart(run).await?
}

/// Fetches the secrets of a repository from the leader.
fn access(storage: &Storage, name: &str) -> Result<Access> {
    let mut why = String::new();
    for _ in 0..SECRETS_ATTEMPTS {
        let Some(repository) = storage.log.fold().state.repositories.get(name).cloned() else {
            return Err(Error::Refused(format!("repository {name} was removed")));
        };
        let (cluster, requested) = (storage.log.cluster.clone(), name.to_owned());
        match storage.log.wait(async move { secrets::of_repository(&*cluster, &requested).await })? {
            Ok((key, credentials)) => return Ok(storage.repository_access(&repository.location, key, credentials)),
            Err(error) => why = error,
        }
        storage.log.pause(SECRETS_RETRY_DELAY);
    }
    match storage.log.is_current() {
        true => Err(Error::Refused(format!("cannot get the key of repository {name}: {why}"))),
        false => Err(Error::Interrupted),
    }
}

/// With `base`, the target is an overlay on that backup of the same disk.
pub(super) fn restore(
    storage: &Storage,
    source: &BackupSource,
    base: Option<&String>,
    target: &Path,
    on_progress: &dyn Fn(Progress) -> Result,
) -> Result {
    let (backup, disk, target) = (source.backup.clone(), source.disk.to_string(), target.to_owned());
    let operation = match base.map(|base| backup_protocol::BackupDisk { backup: base.clone(), disk: disk.clone() }) {
        Some(base) => Operation::Update { backup, disk, base, target },
        None => Operation::Restore { backup, disk, target },
    };
    let request = Request { access: access(storage, &source.repository)?, operation };
    let supervisor = Supervisor { idle_timeout: IDLE_TIMEOUT, on_progress, on_read_complete: &|| Ok(()) };
    match backup_worker::run(&request, &supervisor) {
        Ok(_) => Ok(()),
        Err(WorkerError::Stopped(error)) => Err(error),
        Err(error) => Err(Error::Refused(format!("cannot restore from repository {}: {error}", source.repository))),
    }
}
