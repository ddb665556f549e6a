//! Reading the snapshot files of backups. The `ledger` lists backups without that.

use backup_protocol::{FailureKind, LedgerEntry};
use jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{FileType, Id};

use crate::error::{Error, Result, catch_damage};
use crate::library::OpenedRepository;
use crate::parallel::{self, REQUEST_THREADS};
use crate::repository::Repository;
use crate::tags;

pub(crate) struct Backup {
    pub id: Id,
    /// Without the note and the holders.
    pub entry: LedgerEntry,
    pub tree: Id,
    /// No file in the backup has a later mtime.
    pub mtime: Timestamp,
}

#[derive(Default)]
pub(crate) struct Catalog {
    /// By time.
    pub backups: Vec<Backup>,
    pub unreadable: Vec<(Id, Error)>,
}

fn read(view: &OpenedRepository, id: Id) -> Result<Option<Backup>> {
    Ok(tags::parse_snapshot(id, &view.get_file::<SnapshotFile>(&id.into())?))
}

pub(crate) fn load(repository: &Repository) -> Result<Catalog> {
    load_by_ids(repository, &repository.list(FileType::Snapshot)?)
}

/// Skips the files that do not exist.
pub(crate) fn load_by_ids(repository: &Repository, ids: &[Id]) -> Result<Catalog> {
    let view = repository.open_with_backend(repository.backend())?;
    let mut catalog = Catalog::default();
    for (id, result) in ids.iter().zip(parallel::map(REQUEST_THREADS, ids, |id| catch_damage(read(&view, *id)))?) {
        match result {
            Ok(backup) => catalog.backups.extend(backup),
            Err(error) if error.is_missing_file => {}
            Err(error) => catalog.unreadable.push((*id, error)),
        }
    }
    catalog.backups.sort_unstable_by_key(|backup| (backup.entry.info.label.at_ms, backup.id));
    Ok(catalog)
}

/// Finds a backup by its id, or by a unique prefix of it.
pub(crate) fn find(repository: &Repository, name: &str) -> Result<Backup> {
    let id = match name.parse() {
        Ok(id) => id,
        Err(_) => resolve_prefix(repository, name)?,
    };
    // The cache may still have a snapshot that was deleted.
    match read(&repository.open_with_backend(repository.without_cache().backend())?, id) {
        Err(error) if error.is_missing_file => Err(not_found(name)),
        result => result?.ok_or_else(|| not_found(name)),
    }
}

/// Like [`find`], and accepts a corrupt snapshot file, which blocks prune. Its author is unknown, so that takes the full
/// id.
pub(crate) fn find_removable(repository: &Repository, name: &str) -> Result<Id> {
    match (catch_damage(find(repository, name))?, name.parse()) {
        (Ok(backup), _) => Ok(backup.id),
        (Err(_), Ok(id)) if repository.is_corrupt(FileType::Snapshot, &id)? => Ok(id),
        (Err(error), _) => Err(error.next_step("use the full id to delete a corrupt snapshot")),
    }
}

fn resolve_prefix(repository: &Repository, prefix: &str) -> Result<Id> {
    let mut ids = repository.list(FileType::Snapshot)?;
    ids.retain(|id| !prefix.is_empty() && id.to_hex().starts_with(prefix));
    match ids[..] {
        [] => Err(not_found(prefix)),
        [id] => Ok(id),
        _ => Err(Error::other(format!("{} snapshot ids start with {prefix}", ids.len())).next_step("use the full id")),
    }
}

fn not_found(name: &str) -> Error {
    Error::new(FailureKind::NotFound, format!("backup {name:?} does not exist"))
}
