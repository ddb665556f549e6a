//! Backup repositories in restic's format, on a directory or S3.
//!
//! Start at [`execute`], which runs one request and blocks until it is done. Then read `layout`, which defines the
//! files of a backup, and `backup`, which writes them.
//!
//! | layer | modules |
//! |---|---|
//! | operations | `backup`, `restore`, `update`, `copy`, `expire` with `retention`, `prune` with `marks`, `verify`, `readback` |
//! | all backups | `ledger` (list, annotate, remove), `catalog` and `tags` (snapshot files), `immutability` (Object Lock) |
//! | other access | `images` (random reads, for [`open_images`]), `site` (the logs of sites), `suspects` (failed reads) |
//! | one backup | `layout` (names, manifest, README), `tree` (validated reading), `check` (are all blobs indexed?) |
//! | the repository | `repository` (create, open), `key`, `blobs` (reading), `index`, `repair` (bad packs), `reserve` |
//! | `rustic_core` | `library`: its backend traits on top of a store; `cipher`: the encryption that it does not export |
//! | storage | `store`: a directory, S3, and the local cache; `progress` reports each access |
//!
//! Files are written in the order packs, index, snapshot, and each is durable before the next kind is written. A
//! backup therefore exists completely or not at all. No operation takes a lock. Backups and restores may run beside
//! any operation, but only one prune or verification may run at a time, because both replace index files.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod backup;
mod blobs;
mod catalog;
mod check;
mod cipher;
mod copy;
mod error;
mod expire;
mod images;
mod immutability;
mod index;
mod key;
mod layout;
mod ledger;
mod library;
mod marks;
mod parallel;
mod progress;
mod prune;
mod readback;
mod repair;
mod repository;
mod reserve;
mod restore;
mod retention;
mod rustic_time;
mod site;
mod store;
mod suspects;
mod tags;
#[cfg(test)]
mod tests;
mod tree;
mod update;
mod verify;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup_protocol::{
    Access, DiskInput, Failure, LedgerEntry, Operation, Presence, Request, Response, RetentionOrder,
};
use jiff::Timestamp;

use crate::blobs::BlobReader;
use crate::error::{Error, Result, catch_panic};
pub use crate::images::{Image, Images};
use crate::ledger::Ledger;
use crate::progress::ProgressReporter;
use crate::repository::Repository;
use crate::store::Store;
use crate::store::s3::RequestLimits;
use crate::tree::BackupTree;

/// Direct I/O needs no copy of a buffer with this alignment.
const BUFFER_ALIGNMENT: usize = 4096;

/// The content of a disk at a checkpoint. Several threads read it at once.
pub trait DiskSource: Send + Sync {
    /// The ranges that may hold data other than zeros, ascending and disjoint.
    fn data_ranges(&self) -> &[Range<u64>];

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

/// The destination of an update, which reads as its backing image where nothing is written.
pub trait OverlayTarget: DiskTarget {
    /// Like each write, the range consists of whole MiB, except at the end of the disk.
    fn write_zeros(&self, range: Range<u64>) -> io::Result<()>;
}

/// What a request needs from the process that runs it.
pub trait Environment: Send + Sync {
    fn open_source(&self, input: &DiskInput, size_bytes: u64) -> io::Result<Box<dyn DiskSource>>;

    fn open_target(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn DiskTarget>>;

    fn open_overlay(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn OverlayTarget>>;

    /// Returns the directory at which this process has the export from now on.
    fn mount_nfs(&self, export: &str, version: Option<&str>) -> io::Result<PathBuf>;

    /// Called often, from any thread: also after each access to the repository, with the last figures or zeros.
    fn progress(&self, done_bytes: u64, total_bytes: u64);

    /// Called once, after the last read of a backup. The backup is committed only if this returns true.
    fn may_commit(&self) -> bool;
}

/// Runs one request. Blocks, and must not be called from an async task.
pub fn execute(request: &Request, environment: Arc<dyn Environment>) -> Result<Response, Failure> {
    let Request { access, operation } = request;
    let (reporter, context) = connect(request, environment)?;
    let store: Arc<dyn Store> = reporter.clone();
    let open = || Repository::open(store.clone(), &access.key, access.cache.as_deref());
    catch_panic(|| match operation {
        Operation::Probe => Ok(Response::Probed { exists: store.probe_repository_exists()? }),
        Operation::ProbeDeletion => Ok(Response::Deletion { is_allowed: store.named_files().allows_deletion()? }),
        Operation::Create => Repository::create(store.clone(), &access.key).map(|()| Response::Empty),
        Operation::ExtendLocks => immutability::extend_locks(&access.location, &*reporter),
        Operation::Undelete { since_ms } => immutability::undelete(&access.location, *since_ms, &*reporter),
        Operation::AddKey { key } => key::add(&open()?, &access.key, key).map(|()| Response::Empty),
        Operation::RetireKeys => key::retire_replaced(&open()?, &access.key).map(|()| Response::Empty),
        Operation::Copy { source, site, retention } => {
            let (target, source) = (open()?, open_source(source, &reporter)?);
            copy::run(&target, &source, site, retention, &(reporter as Arc<dyn Environment>))
        }
        _ => {
            let repository = open()?;
            run(&repository, operation, reporter).inspect_err(|error| suspects::record(&repository, error))
        }
    })
    .map_err(|error| error.into_failure(&context))
}

/// Opens a backup for the operations that mount it, which the caller implements: `Mount`, `ListFiles` and `Extract`.
pub fn open_images(request: &Request, backup: &str, environment: Arc<dyn Environment>) -> Result<Images, Failure> {
    let (store, context) = connect(request, environment)?;
    catch_panic(|| {
        let repository = Repository::open(store, &request.access.key, request.access.cache.as_deref())?;
        Images::open(&repository, backup, &context, images::READ_TIMEOUT)
            .inspect_err(|error| suspects::record(&repository, error))
    })
    .map_err(|error| error.into_failure(&context))
}

/// Returns the store, and the start of the request's failure messages.
fn connect(request: &Request, environment: Arc<dyn Environment>) -> Result<(Arc<ProgressReporter>, String), Failure> {
    let action = error_prefix(&request.operation);
    let store = store::connect(&request.access.location, s3_limits(&request.operation), &*environment)
        .map_err(|error| error.into_failure(&format!("{action} the repository")))?;
    let context = format!("{action} repository {}", store.location());
    Ok((Arc::new(ProgressReporter::new(environment, store)), context))
}

fn open_source(access: &Access, reporter: &ProgressReporter) -> Result<Repository> {
    let store = store::connect(&access.location, RequestLimits::BACKGROUND, reporter);
    let store = Arc::new(reporter.with_store(store.map_err(|error| error.context("the source"))?));
    let context = format!("the source {}", store.location());
    Repository::open(store, &access.key, access.cache.as_deref()).map_err(|error| error.context(context))
}

fn s3_limits(operation: &Operation) -> RequestLimits {
    match operation {
        // The first write to a bucket can be slow, for example while SeaweedFS allocates volumes.
        Operation::Probe | Operation::Create => RequestLimits {
            inactivity_timeout: RequestLimits::DEFAULT.inactivity_timeout,
            ..RequestLimits::INTERACTIVE
        },
        Operation::List
        | Operation::Show { .. }
        | Operation::Delete { .. }
        | Operation::SiteList
        | Operation::Mount { .. }
        | Operation::ListFiles(_)
        | Operation::Extract { .. }
        | Operation::Ledger
        | Operation::RebuildLedger { .. }
        | Operation::Remove { .. }
        | Operation::Annotate { .. }
        | Operation::AddKey { .. }
        | Operation::RetireKeys
        | Operation::ProbeDeletion => RequestLimits::INTERACTIVE,
        Operation::ApplyRetention(order) if order.is_preview => RequestLimits::INTERACTIVE,
        Operation::Backup(_)
        | Operation::Copy { .. }
        | Operation::Prune
        | Operation::Verify { .. }
        | Operation::VerifyBackup { .. } => RequestLimits::BACKGROUND,
        _ => RequestLimits::DEFAULT,
    }
}

/// Runs an operation on an existing repository.
fn run(repository: &Repository, operation: &Operation, environment: Arc<dyn Environment>) -> Result<Response> {
    Ok(match operation {
        Operation::Probe
        | Operation::ProbeDeletion
        | Operation::Create
        | Operation::ExtendLocks
        | Operation::Undelete { .. }
        | Operation::AddKey { .. }
        | Operation::RetireKeys
        | Operation::Copy { .. } => return Err(Error::invalid("this operation needs `execute`")),
        Operation::List => list(repository, |it| it.is_present() && it.is_whole_vm())?,
        Operation::ListMissing => list(repository, |it| it.presence == Presence::Missing)?,
        Operation::Ledger => {
            let ledger = Ledger::load(repository)?;
            let (mut entries, mut holders) = (ledger.entries(), ledger.holders(repository)?);
            entries.iter_mut().for_each(|entry| entry.holders = holders.remove(&entry.info.id).unwrap_or_default());
            Response::Ledger(entries)
        }
        Operation::RebuildLedger { by } => {
            let repository = &repository.with_fresh_cache();
            Ledger::load(repository)?.rebuild(repository, by).map(|()| Response::Empty)?
        }
        Operation::Annotate { backup, note, is_protected } => {
            ledger::annotate(repository, backup, note.as_deref(), *is_protected).map(|()| Response::Empty)?
        }
        Operation::Show { backup } => {
            let backup = catalog::find(repository, backup)?;
            let tree = BackupTree::read(&BlobReader::open(repository)?, backup.tree)?;
            Response::Manifest { info: backup.entry.info, manifest: Box::new(tree.manifest) }
        }
        Operation::Backup(order) => Response::Stored(backup::run(repository, order, environment)?),
        Operation::Restore { backup, disk, target } => {
            restore::run(repository, backup, disk, target, &*environment)?;
            Response::Empty
        }
        Operation::Update { backup, disk, base, target } => {
            update::run(repository, backup, disk, base.as_ref(), target, &*environment)?;
            Response::Empty
        }
        Operation::Measure { backup, disk, base } => {
            Response::Measured { data_bytes: update::changed_bytes(repository, backup, disk, base.as_ref())? }
        }
        Operation::SiteList => Response::SiteFiles(site::list(repository)?),
        Operation::SiteWrite { directory, names, delete } => {
            site::write(repository, directory, names, delete, &*environment)?;
            Response::SiteFiles(site::list(repository)?)
        }
        Operation::SiteRead { directory, names } => {
            Response::SiteFiles(site::read(repository, directory, names, &*environment)?)
        }
        Operation::Mount { .. } | Operation::ListFiles(_) | Operation::Extract { .. } => {
            return Err(Error::invalid("this operation needs `open_images`"));
        }
        Operation::Delete { backups } => ledger::delete(repository, backups, "a user").map(|()| Response::Empty)?,
        Operation::Remove { backups, by } => ledger::delete(repository, backups, by).map(|()| Response::Empty)?,
        // This request names no histories, so each backup's recorded retention keeps it too.
        Operation::Expire { site, schedule, retention } => {
            let (site, schedule, retention) = (site.clone(), Some(schedule.clone()), retention.clone());
            let order =
                RetentionOrder { site, schedule, project: None, retention, timelines: Vec::new(), is_preview: false };
            Response::Expired { backups: expire::apply_order(repository, &order, Timestamp::now())? }
        }
        Operation::ApplyRetention(order) => {
            Response::Expired { backups: expire::apply_order(repository, order, Timestamp::now())? }
        }
        Operation::ApplyRecordedRetention => {
            Response::Expired { backups: expire::apply_recorded_retention(repository, Timestamp::now())? }
        }
        Operation::VerifyBackup { backup } => Response::Verified(readback::verify(repository, backup, &*environment)?),
        Operation::Salvage { backup } => Response::Stored(readback::salvage(repository, backup, environment)?),
        Operation::Prune => prune::run(repository, prune::GracePeriods::DEFAULT)?,
        Operation::Verify { slice } => Response::Verified(verify::run(repository, *slice, &*environment)?),
        Operation::Check { backups } => Response::Verified(check::run(repository, backups)?),
    })
}

fn list(repository: &Repository, is_listed: impl Fn(&LedgerEntry) -> bool) -> Result<Response> {
    Ok(Response::Backups(Ledger::load(repository)?.entries().into_iter().filter(is_listed).map(|it| it.info).collect()))
}

/// The start of a failure message, which the repository's location follows.
fn error_prefix(operation: &Operation) -> String {
    match operation {
        Operation::Probe | Operation::ProbeDeletion => "cannot probe".into(),
        Operation::Create => "cannot create".into(),
        Operation::List | Operation::ListMissing | Operation::Ledger => "cannot list the backups in".into(),
        Operation::RebuildLedger { .. } => "cannot rebuild the ledger of".into(),
        Operation::Annotate { backup, .. } => format!("cannot change backup {backup} in"),
        Operation::ApplyRetention(_) | Operation::ApplyRecordedRetention => "cannot apply the retention in".into(),
        Operation::Copy { .. } => "cannot copy backups to".into(),
        Operation::VerifyBackup { backup } => format!("cannot verify backup {backup} in"),
        Operation::Salvage { backup } => format!("cannot salvage backup {backup} in"),
        Operation::AddKey { .. } => "cannot add a key to".into(),
        Operation::RetireKeys => "cannot remove the former keys of".into(),
        Operation::ExtendLocks => "cannot extend the locks in".into(),
        Operation::Undelete { .. } => "cannot undelete the files of".into(),
        Operation::Show { backup } => format!("cannot read backup {backup} in"),
        Operation::Backup(order) => format!("cannot back up {} to", order.manifest.label.subject()),
        Operation::Restore { backup, disk, .. } | Operation::Update { backup, disk, base: None, .. } => {
            format!("cannot restore disk {disk} of backup {backup} from")
        }
        Operation::Measure { backup, disk, .. } => format!("cannot read disk {disk} of backup {backup} in"),
        Operation::Delete { .. } | Operation::Remove { .. } => "cannot delete backups in".into(),
        Operation::Expire { schedule, .. } => {
            format!("cannot expire the backups of schedule {schedule} in")
        }
        Operation::Prune => "cannot prune".into(),
        Operation::Verify { .. } => "cannot verify".into(),
        Operation::Check { .. } => "cannot check the backups in".into(),
        Operation::Update { backup, disk, .. } => format!("cannot update disk {disk} to backup {backup} from"),
        Operation::SiteList => "cannot list the site files in".into(),
        Operation::SiteWrite { .. } => "cannot write site files to".into(),
        Operation::SiteRead { .. } => "cannot read site files from".into(),
        Operation::Mount { backup, .. } => format!("cannot serve backup {backup} from"),
        Operation::ListFiles(source) => format!("cannot list {:?} of backup {} in", source.path, source.backup),
        Operation::Extract { source, .. } => {
            format!("cannot extract {:?} of backup {} from", source.path, source.backup)
        }
    }
}
