//! Making a backup: `plan` decides which parts to read, `source` feeds them to the library's archiver, and `commit`
//! checks the result and writes the snapshot. `rewrite` takes the disks from another backup.
//!
//! The archiver logs a read error, leaves the file out and reports success. A part that is left out restores as zeros,
//! and `restic check` finds nothing wrong. The archiver therefore writes its snapshot only to memory.

mod commit;
mod plan;
mod recheck;
pub(crate) mod rewrite;
mod source;
mod succession;

use std::io;
use std::sync::Arc;

use backup_protocol::{BackupOrder, DiskInput, FailureKind, ManifestDisk, Stored};
use rustic_core::repofile::Chunker;
use rustic_core::{BackupOptions, FileType};

use self::plan::Plan;
use self::source::Source;
use crate::blobs::BlobReader;
use crate::error::{Error, Result};
use crate::layout::CHUNK_BYTES;
use crate::repository::Repository;
use crate::{DiskSource, Environment, index, ledger, reserve, tags};

type OpenSource<'a> = &'a dyn Fn(&ManifestDisk, &DiskInput) -> io::Result<Box<dyn DiskSource>>;

pub(crate) fn run(repository: &Repository, order: &BackupOrder, environment: Arc<dyn Environment>) -> Result<Stored> {
    let order = &succession::with_min_sort_time(repository, order)?;
    store(repository, order, &|disk, input| environment.open_source(input, disk.size_bytes), environment.clone())
}

fn store(
    repository: &Repository,
    order: &BackupOrder,
    open_source: OpenSource<'_>,
    environment: Arc<dyn Environment>,
) -> Result<Stored> {
    let (indexed, backend) = index::load(repository)?;
    let config = indexed.config();
    if config.chunker() != Chunker::FixedSize || config.chunk_size() as u64 != CHUNK_BYTES {
        let error = Error::other("the repository does not use fixed chunks of 1 MiB");
        return Err(error.next_step("back up to a repository that Quorate created"));
    }
    let reader = BlobReader::new(repository, indexed);
    let plan = Arc::new(Plan::new(repository, &reader, order, open_source, &*environment)?);

    let mut options = BackupOptions::default();
    options.no_scan = true;
    options.parent_opts.parents = plan.parent.iter().map(|id| id.to_hex().to_string()).collect();
    // Without `force`, the library would choose a parent itself.
    options.parent_opts.force = plan.parent.is_none();
    let source = Source::new(plan.clone(), backend.clone(), environment.clone());
    reserve::fill(repository, source.changed_bytes())?;
    let snapshot = tags::new_snapshot(&order.manifest, plan.time, plan.mtime);
    let archived = reader.into_index().archive(&options, &source, snapshot, &["/".into()]);
    if let Some(error) = source.error() {
        return Err(error);
    }
    let snapshot = archived.map_err(|error| Error::from_library(&error, FailureKind::Other))?;
    source.check_all_read()?;

    if !environment.may_commit() {
        return Err(Error::new(FailureKind::Aborted, "the backup was cancelled before its commit"));
    }
    let (backup, file) = tags::parse_snapshot(*snapshot.id, &snapshot)
        .zip(backend.memory_file(FileType::Snapshot, &snapshot.id))
        .ok_or_else(|| Error::other("the archiver produced no valid snapshot"))?;
    commit::run(repository, &plan, &backup, file)?;
    ledger::record_backup(repository, &backup.entry);
    let (info, full_read_reason) = (backup.entry.info, plan.full_read_reason.clone());
    Ok(Stored { info, read_bytes: source.read_bytes(), full_read_reason })
}
