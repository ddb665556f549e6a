//! The last step of a backup: check what is stored against the plan, then write the snapshot.

use std::collections::HashSet;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use rustic_core::{FileType, Id};

use super::plan::Plan;
use crate::catalog::Backup;
use crate::check::{self, Checker};
use crate::error::{Error, Result, split_damage};
use crate::prune::KEEP_DELETE;
use crate::repository::Repository;
use crate::store::file_name;
use crate::{index, repair};

/// A prune may be about to remove a pack that was marked longer ago. The margin covers clock differences between hosts.
const MAX_MARK_AGE: SignedDuration = SignedDuration::from_hours(KEEP_DELETE.as_hours() - 1);

pub(super) fn run(repository: &Repository, plan: &Plan, backup: &Backup, snapshot: Bytes) -> Result<()> {
    let index_files = repository.list(FileType::Index)?;
    check_stored(repository, plan, backup.tree)?;
    repository.store.write(FileType::Snapshot, &backup.id, vec![snapshot])?;

    // A prune that planned before the snapshot existed may have marked packs since the check. The backup is complete
    // and restorable even if this recovery fails, and the next prune or verification repeats it.
    let is_unchanged = |current: Vec<Id>| index_files.iter().all(|id| current.binary_search(id).is_ok());
    if !repository.list(FileType::Index).is_ok_and(is_unchanged) {
        let _ = check::recover_backups(repository, &[backup.tree]);
    }
    Ok(())
}

/// Reads the index anew, because a prune or a verification may have changed it during the backup.
fn check_stored(repository: &Repository, plan: &Plan, root: Id) -> Result<()> {
    let mut checker = Checker::open(repository)?;
    let mut result = split_damage(checker.check(root))?;
    if !checker.missing.is_empty() {
        let mut spare = repair::find_spare_packs(repository, drop)?;
        spare.retain_with(&checker.missing);
        let now = Timestamp::now();
        spare.marked.retain(|pack| pack.time.is_some_and(|marked| now.duration_since(marked) < MAX_MARK_AGE));
        // An unindexed pack is damaged, or a prune may have marked it at an unknown time.
        spare.unindexed.clear();
        spare.recover(repository, &checker.missing)?;
        drop(checker);
        checker = Checker::open(repository)?;
        result = split_damage(checker.check(root))?;
    }
    if result.as_ref().is_err_and(|error| error.is_missing_file) {
        // The check stopped at a lost pack, so the needed packs are not all known.
        index::scan(repository, |_, file| {
            checker.packs.extend(file.packs.iter().map(|pack| *pack.id));
            Ok(())
        })?;
    }
    check_packs_exist(repository, &checker.packs)?;
    let tree = result.map_err(|error| retry(format!("the stored backup is incomplete: {error}")))?;

    for planned in &plan.disks {
        let mismatch = || Error::other(format!("the stored parts of disk {} differ from the plan", planned.disk.name));
        let stored = tree.disk(&planned.disk.id).filter(|stored| stored.disk == planned.disk).ok_or_else(mismatch)?;
        let stored = stored.parts(&checker.reader)?.map(|part| part.map(|part| (part.number, part.mtime)));
        let expected = planned.parts.iter().map(|part| (part.number, part.parent_mtime.or(Some(plan.mtime))));
        if !stored.collect::<Result<Vec<_>>>()?.into_iter().eq(expected) {
            return Err(mismatch());
        }
    }
    // An object store accepts writes even after the repository in it was removed.
    repository.store.read(FileType::Config, &Id::default()).map(drop)
}

/// The index may list a pack that was lost. Such a pack is taken out of the index, so that the next attempt succeeds.
fn check_packs_exist(repository: &Repository, packs: &HashSet<Id>) -> Result<()> {
    let existing = repository.list(FileType::Pack)?;
    let mut lost = HashSet::new();
    for id in packs.iter().copied().filter(|id| existing.binary_search(id).is_err()) {
        // A listing may lag behind, for example in an NFS client's cache.
        if split_damage(repository.store.read_range(FileType::Pack, &id, 0, 1))?.is_err() {
            lost.insert(id);
        }
    }
    let Some(example) = lost.iter().next() else { return Ok(()) };
    index::remove_packs(repository, &lost)?;
    Err(retry(format!("{} packs are missing, such as {}", lost.len(), file_name(FileType::Pack, example))))
}

fn retry(cause: String) -> Error {
    Error::damaged(cause).next_step("start the backup again, and verify the repository")
}
