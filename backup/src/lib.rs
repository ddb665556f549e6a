//! Backup repositories in restic's format, on a directory or S3.
//!
//! Start at [`execute`], which runs one request and blocks until it is done. Then read `layout`, which defines the
//! files of a backup, and `backup`, which writes them.
//!
//! | layer | modules |
//! |---|---|
//! | operations | `backup`, `restore`, `catalog` (list, delete, expire), `retention`, `prune`, `verify` |
//! | one backup | `layout` (names, manifest, README), `tree` (validated reading), `check` (are all blobs indexed?) |
//! | the repository | `repository` (create, open), `blobs` (reading), `index`, `repair` (damaged and unindexed packs) |
//! | `rustic_core` | `library`: its backend traits on top of a store, and encryption |
//! | storage | `store`: a directory, S3, and the local cache; `progress` reports each access |
//!
//! Files are written in the order packs, index, snapshot, and each is durable before the next kind is written. A
//! backup therefore exists completely or not at all. No operation takes a lock. Backups and restores may run beside
//! any operation, but only one prune or verification may run at a time, because both replace index files.

mod backup;
mod blobs;
mod catalog;
mod check;
mod error;
mod index;
mod layout;
mod library;
mod parallel;
mod progress;
mod prune;
mod repair;
mod repository;
mod restore;
mod retention;
mod store;
#[cfg(test)]
mod tests;
mod tree;
mod verify;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use backup_protocol::{DiskInput, Failure, Operation, Request, Response};
use jiff::Timestamp;

use crate::blobs::BlobReader;
use crate::error::{Error, Result, catch_panic};
use crate::progress::ProgressReporter;
use crate::repository::Repository;
use crate::store::Store;
use crate::store::s3::Limits;
use crate::tree::BackupTree;

/// The content of a disk at a checkpoint. Several threads read it at once.
pub trait DiskSource: Send + Sync {
    /// The ranges that may hold data other than zeros, ascending and disjoint.
    fn data(&self) -> &[Range<u64>];

    /// The ranges that changed since the parent backup, ascending and disjoint. `None` if that is unknown.
    fn changed(&self) -> Option<&[Range<u64>]>;

    /// Fills the whole buffer, or fails.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// The destination of a restore, which reads as zeros where nothing is written. Several threads write it at once.
pub trait DiskTarget: Send + Sync {
    /// `offset` is a multiple of 4096. So is the length of `data`, except at the end of the disk.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    fn sync(&self) -> io::Result<()>;
}

/// What a request needs from the process that runs it.
pub trait Environment: Send + Sync {
    fn open_source(&self, input: &DiskInput, size_bytes: u64) -> io::Result<Box<dyn DiskSource>>;

    fn open_target(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn DiskTarget>>;

    /// Called often, from any thread: also after each access to the repository, with the last figures or zeros.
    fn progress(&self, done_bytes: u64, total_bytes: u64);

    /// Called once, after the last read of a backup. The backup is committed only if this returns true.
    fn may_commit(&self) -> bool;
}

/// Runs one request. Blocks, and must not be called from an async task.
pub fn execute(request: &Request, environment: Arc<dyn Environment>) -> Result<Response, Failure> {
    let Request { access, operation } = request;
    let action = describe(operation);
    let store = store::connect(&access.location, s3_limits(operation))
        .map_err(|error| error.into_failure(&format!("{action} the repository")))?;
    let reporter = Arc::new(ProgressReporter::new(environment, store));
    let store: Arc<dyn Store> = reporter.clone();
    let context = format!("{action} repository {}", store.location());
    catch_panic(|| match operation {
        Operation::Probe => Ok(Response::Probed { exists: store.probe()? }),
        Operation::Create => Repository::create(store, &access.key).map(|()| Response::Empty),
        _ => run(&Repository::open(store, &access.key, access.cache.as_deref())?, operation, reporter),
    })
    .map_err(|error| error.into_failure(&context))
}

fn s3_limits(operation: &Operation) -> Limits {
    match operation {
        // The first write to a bucket can be slow, for example while SeaweedFS allocates volumes.
        Operation::Probe | Operation::Create => {
            Limits { inactivity_timeout: Limits::DEFAULT.inactivity_timeout, ..Limits::INTERACTIVE }
        }
        Operation::List | Operation::Show { .. } | Operation::Delete { .. } => Limits::INTERACTIVE,
        _ => Limits::DEFAULT,
    }
}

/// Runs an operation on an existing repository.
fn run(repository: &Repository, operation: &Operation, environment: Arc<dyn Environment>) -> Result<Response> {
    Ok(match operation {
        Operation::Probe | Operation::Create => return Err(Error::invalid("the repository is already open")),
        Operation::List => {
            Response::Backups(catalog::load(repository)?.backups.into_iter().map(|backup| backup.info).collect())
        }
        Operation::Show { backup } => {
            let backup = catalog::find(repository, backup)?;
            let tree = BackupTree::read(&BlobReader::open(repository)?, backup.tree)?;
            Response::Manifest { info: backup.info, manifest: Box::new(tree.manifest) }
        }
        Operation::Backup(order) => Response::Stored(backup::run(repository, order, environment)?),
        Operation::Restore { backup, disk, target } => {
            restore::run(repository, backup, disk, target, &*environment)?;
            Response::Empty
        }
        Operation::Delete { backups } => {
            catalog::delete(repository, backups)?;
            Response::Empty
        }
        Operation::Expire { site, schedule, retention } => {
            Response::Expired { backups: catalog::expire(repository, site, schedule, retention, Timestamp::now())? }
        }
        Operation::Prune => prune::run(repository, prune::Periods::DEFAULT)?,
        Operation::Verify { slice } => Response::Verified(verify::run(repository, *slice, &*environment)?),
    })
}

/// The start of a failure message, which the repository's location follows.
fn describe(operation: &Operation) -> String {
    match operation {
        Operation::Probe => "cannot probe".into(),
        Operation::Create => "cannot create".into(),
        Operation::List => "cannot list the backups in".into(),
        Operation::Show { backup } => format!("cannot read backup {backup} in"),
        Operation::Backup(order) => format!("cannot back up VM {} to", order.manifest.label.vm_name),
        Operation::Restore { backup, disk, .. } => format!("cannot restore disk {disk} of backup {backup} from"),
        Operation::Delete { .. } => "cannot delete backups in".into(),
        Operation::Expire { schedule, .. } => format!("cannot expire the backups of schedule {schedule} in"),
        Operation::Prune => "cannot prune".into(),
        Operation::Verify { .. } => "cannot verify".into(),
    }
}
