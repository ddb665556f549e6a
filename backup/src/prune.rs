//! Freeing the space of removed backups, in two phases.
//!
//! A running backup may refer to blobs that no snapshot needs yet. So a prune only marks unused packs, and a later
//! prune removes them if they are still unused and [`KEEP_DELETE`] has passed.

use std::collections::HashSet;
use std::sync::Arc;

use backup_protocol::{FailureKind, Response};
use jiff::SignedDuration;
use rustic_core::{ALL_FILE_TYPES, FileType, Id, LimitOption, PruneOptions};

use crate::error::{Error, Result};
use crate::repository::Repository;
use crate::{catalog, check};

pub(crate) const KEEP_DELETE: SignedDuration = SignedDuration::from_hours(23);
/// Repacking needs free space until the next prune, so one prune copies at most a tenth of the repository, or this.
const MIN_REPACK_LIMIT_BYTES: u64 = 1 << 30;
const MAX_ATTEMPTS: usize = 5;

pub(crate) fn run(repository: &Repository, keep_delete: SignedDuration) -> Result<Response> {
    // The decision to remove data must rest on the repository's own files.
    let repository = &repository.without_cache();
    let before = catalog::load(repository)?;
    if let Some((id, error)) = before.unreadable.into_iter().next() {
        let context = format!("the data of snapshot {} is unknown", id.to_hex().as_str());
        return Err(error.context(context).next_step("restore the file, or delete that backup by its full id"));
    }
    repository.store.remove_temporary_files(keep_delete.unsigned_abs())?;

    let repack_limit_bytes = MIN_REPACK_LIMIT_BYTES.max(stored_bytes(repository)? / 10);
    let freed_bytes = match prune(repository, keep_delete, repack_limit_bytes) {
        // Without repacking, a prune writes only index files.
        Err(error) if error.kind == FailureKind::Full => prune(repository, keep_delete, 0),
        result => result,
    }?;

    // A backup that was committed after planning may need packs that are now marked. The backup checks the index after
    // it writes its snapshot, and this code checks the snapshots after the index was written, so one of them notices.
    let known: HashSet<Id> = before.backups.iter().map(|backup| backup.id).collect();
    if repository.list(FileType::Snapshot)?.iter().any(|id| !known.contains(id)) {
        let backups = catalog::load(repository)?.backups;
        let roots: Vec<Id> = backups.iter().filter(|new| !known.contains(&new.id)).map(|new| new.tree).collect();
        if !roots.is_empty() {
            check::recover_backups(repository, &roots)?;
        }
    }
    Ok(Response::Pruned { freed_bytes, stored_bytes: stored_bytes(repository)? })
}

/// Returns the size of the removed packs.
fn prune(repository: &Repository, keep_delete: SignedDuration, repack_limit_bytes: u64) -> Result<u64> {
    let mut options = PruneOptions::default();
    options.keep_delete = keep_delete.try_into().map_err(|_| Error::invalid("keep_delete is out of range"))?;
    options.max_repack = repack_limit_bytes.to_string().parse::<LimitOption>()?;
    for _ in 0..MAX_ATTEMPTS {
        // The library lists the index first, so a backup committed in between would seem to lack its blobs.
        let snapshots = repository.store.list(FileType::Snapshot)?;
        let index_files = repository.store.list(FileType::Index)?;
        let backend = Arc::new(repository.backend().with_listing(FileType::Snapshot, snapshots.clone()));
        let view = repository.view(backend.clone())?;
        let plan = match view.prune_plan(&options).map_err(Error::from) {
            Ok(plan) => plan,
            Err(error) if error.is_missing_file && any_removed(repository, &snapshots, &index_files)? => continue,
            Err(error) if error.is_damage() => {
                return Err(error.next_step("verify the repository, delete the damaged backups, and prune again"));
            }
            Err(error) => return Err(error),
        };
        let freed_bytes = plan.stats.size_to_delete.remove;
        view.prune(&options, plan).map_err(|error| backend.write_error().unwrap_or_else(|| error.into()))?;
        return Ok(freed_bytes);
    }
    Err(Error::other("backups keep being deleted during planning").next_step("retry later"))
}

fn any_removed(repository: &Repository, snapshots: &[(Id, u32)], index_files: &[(Id, u32)]) -> Result<bool> {
    for (kind, earlier) in [(FileType::Snapshot, snapshots), (FileType::Index, index_files)] {
        let current = repository.list(kind)?;
        if earlier.iter().any(|(id, _)| current.binary_search(id).is_err()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn stored_bytes(repository: &Repository) -> Result<u64> {
    let size = |kind| Ok(repository.store.list(kind)?.iter().map(|(_, size)| u64::from(*size)).sum::<u64>());
    ALL_FILE_TYPES.into_iter().map(size).sum()
}
