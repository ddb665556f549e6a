//! The last step of a backup: check what is stored against the plan, then write the snapshot.

use std::collections::HashSet;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use rustic_core::{FileType, Id};

use super::plan::Plan;
use crate::catalog::Backup;
use crate::check::{self, Checker};
use crate::error::{Error, Result, catch_damage};
use crate::prune::DELETION_GRACE_PERIOD;
use crate::repository::Repository;
use crate::rustic_time::from_rustic;
use crate::store::file_name;
use crate::{index, repair, suspects};

/// A prune may be about to remove a pack that was marked longer ago. The margin covers clock skew between hosts,
/// and [`crate::prune::GracePeriods::planning_margin`].
const MAX_DELETION_MARK_AGE: SignedDuration = SignedDuration::from_hours(DELETION_GRACE_PERIOD.as_hours() - 1);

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
    // The archiver reuses every indexed chunk, including those that a reader has found damaged.
    let lost_blobs = suspects::find_lost_blobs(repository)?;
    let open_checker = || {
        let mut checker = Checker::open(repository)?;
        checker.lost_blobs.clone_from(&lost_blobs);
        Ok::<_, Error>(checker)
    };
    let mut checker = open_checker()?;
    let mut result = catch_damage(checker.check(root))?;
    if !checker.missing_blobs.is_empty() {
        let mut spare_packs = repair::find_recoverable_packs(repository, drop)?;
        spare_packs.retain_containing(&checker.missing_blobs);
        let now = Timestamp::now();
        spare_packs.marked_for_deletion.retain(|pack| {
            pack.time.is_some_and(|marked_at| now.duration_since(from_rustic(marked_at)) < MAX_DELETION_MARK_AGE)
        });
        // An unindexed pack is damaged, or a prune may have marked it at an unknown time.
        spare_packs.unindexed.clear();
        spare_packs.recover(repository, &checker.missing_blobs)?;
        drop(checker);
        checker = open_checker()?;
        result = catch_damage(checker.check(root))?;
    }
    if result.is_err() {
        // The check may have stopped at a lost or truncated tree pack, so the needed packs are not all known.
        index::scan(repository, |_, file| {
            checker.referenced_packs.extend(file.packs.iter().map(|pack| *pack.id));
            Ok(())
        })?;
    }
    check_packs_complete(repository, &checker.referenced_packs)?;
    let tree = result.map_err(|error| retryable_error(format!("the stored backup is incomplete: {error}")))?;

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

/// The index may list a pack that was lost or truncated. Such a pack is taken out of the index, so that the next
/// attempt succeeds.
fn check_packs_complete(repository: &Repository, packs: &HashSet<Id>) -> Result<()> {
    let incomplete_packs = repair::find_incomplete_packs(repository, packs)?;
    let Some(example) = incomplete_packs.first().map(|pack| file_name(FileType::Pack, &pack.id)) else { return Ok(()) };
    let mut damaged_packs = HashSet::new();
    for pack in &incomplete_packs {
        // A truncated pack has no header, so only its index entry locates the intact blobs that older backups need.
        if let Some(damage) = repair::inspect(repository, pack)? {
            index::add_packs(repository, damage.salvage(repository, |_| true)?.as_slice())?;
            damaged_packs.insert(*pack.id);
        }
    }
    index::remove_packs(repository, &damaged_packs)?;
    Err(retryable_error(format!("{} packs are missing or truncated, such as {example}", incomplete_packs.len())))
}

fn retryable_error(cause: String) -> Error {
    Error::damaged(cause).next_step("start the backup again, and verify the repository")
}
