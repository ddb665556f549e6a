//! Single files from a backup. They are guest data, so even listing them needs `admin` on the site.

use backup_protocol::{DirectoryEntry, GuestPath, Operation, Response};
use hostd_api::backup::{BackupDirectory, BackupFile, BackupFileQuery};
use hostd_api::problem::Code;
use hostd_api::{Problem, time};
use tokio::sync::Semaphore;

use super::worker;
use crate::auth::Right;
use crate::backup;
use crate::operations::Requester;

const FREE_SPACE_DIVISOR: u64 = 4;

const EXTRACTED_MAX_BYTES: u64 = 16 << 30;
/// Each request starts a libguestfs appliance, whose memory the scheduler has not booked.
static APPLIANCE_SLOTS: Semaphore = Semaphore::const_new(2);

pub struct ExtractedFile {
    pub content: tokio::fs::File,
    pub size_bytes: u64,
    pub is_archive: bool,
}

async fn call_appliance(requester: &Requester, repository: &str, operation: Operation) -> Result<Response, Problem> {
    let (_, access) = worker::open(&requester.host, repository).await?;
    let busy = |_| Problem::new(Code::Busy, "this host is busy with other requests for files in backups");
    let _permit = APPLIANCE_SLOTS.try_acquire().map_err(busy)?;
    worker::call(&access, operation).await
}

fn authorize_path(requester: &Requester, backup: String, query: BackupFileQuery) -> Result<GuestPath, Problem> {
    requester.caller.require(Right::Administer)?;
    Ok(GuestPath { backup, filesystem: query.filesystem, path: query.path })
}

pub async fn list(
    requester: &Requester,
    repository: &str,
    backup: String,
    query: BackupFileQuery,
) -> Result<BackupDirectory, Problem> {
    let operation = Operation::ListFiles(authorize_path(requester, backup, query)?);
    let Response::Files(listing) = call_appliance(requester, repository, operation).await? else {
        return Err(worker::unexpected_response());
    };
    let to_backup_file = |DirectoryEntry { name, kind, size_bytes, modified_ms }| BackupFile {
        name,
        kind,
        size_bytes,
        modified: time::of_ms(modified_ms),
    };
    let entries = listing.entries.map(|entries| entries.into_iter().map(to_backup_file).collect());
    Ok(BackupDirectory { filesystems: listing.filesystems, entries })
}

/// The content is complete before the response begins, so that an error never looks like a shorter file. It waits in
/// a temporary file, which leaves most of the free space to the log.
pub async fn extract(
    requester: &Requester,
    repository: &str,
    backup: String,
    query: BackupFileQuery,
) -> Result<ExtractedFile, Problem> {
    let (source, directory) = (authorize_path(requester, backup, query)?, requester.host.member.data_dir());
    let temp_file_error = |error: std::io::Error| {
        Problem::new(Code::StorageFailed, format!("cannot use a temporary file in {}: {error}", directory.display()))
    };
    let staging = backup::create_staging_dir(directory).map_err(|why| Problem::new(Code::StorageFailed, why))?;
    let target = staging.path().join("content");
    let file = std::fs::File::create_new(&target).map_err(temp_file_error)?;
    let space = rustix::fs::fstatvfs(&file).map_err(|error| temp_file_error(error.into()))?;
    let max_bytes = EXTRACTED_MAX_BYTES.min(space.f_bavail.saturating_mul(space.f_frsize) / FREE_SPACE_DIVISOR);
    let response = call_appliance(requester, repository, Operation::Extract { source, target, max_bytes }).await?;
    let Response::Extracted { is_archive } = response else { return Err(worker::unexpected_response()) };
    Ok(ExtractedFile { size_bytes: file.metadata().map_err(temp_file_error)?.len(), content: file.into(), is_archive })
}
