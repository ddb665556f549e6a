//! Freeing the space of removed backups, in two phases.
//!
//! A running backup may refer to blobs that no snapshot needs yet. So a prune only marks unused packs, and a later
//! prune removes them if they are still unused and [`DELETION_GRACE_PERIOD`] has passed.

use std::collections::HashSet;
use std::sync::Arc;

use backup_protocol::{FailureKind, Response};
use jiff::{SignedDuration, Timestamp};
use rustic_core::{ALL_FILE_TYPES, FileType, Id, LimitOption, PruneOptions};

use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::marks::{self, MarkedPackAction};
use crate::repository::Repository;
use crate::{catalog, check, index, reserve};

const REPACK_LIMIT_DIVISOR: u64 = 10;

pub(crate) const DELETION_GRACE_PERIOD: SignedDuration = SignedDuration::from_hours(23);
/// Repacking needs free space until the next prune, so one prune copies at most a tenth of the repository, or this.
const MIN_REPACK_LIMIT_BYTES: u64 = 1 << 30;
const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, Copy)]
pub(crate) struct GracePeriods {
    /// How long a pack stays marked before it is removed.
    pub before_deletion: SignedDuration,
    /// Younger packs are neither marked nor repacked, because they may belong to a running backup.
    pub min_pack_age: SignedDuration,
    /// How much of the one-hour margin in `backup::commit` planning may use. The rest covers clock skew.
    pub planning_margin: SignedDuration,
}

impl GracePeriods {
    pub(crate) const DEFAULT: Self = Self {
        before_deletion: DELETION_GRACE_PERIOD,
        min_pack_age: SignedDuration::from_hours(23),
        planning_margin: SignedDuration::from_mins(10),
    };
}

pub(crate) fn run(repository: &Repository, periods: GracePeriods) -> Result<Response> {
    // The decision to remove data must rest on the repository's own files.
    let repository = &repository.without_cache();
    let catalog_before = catalog::load(repository)?;
    if let Some((id, error)) = catalog_before.unreadable.into_iter().next() {
        let context = format!("the data of snapshot {} is unknown", id.to_hex().as_str());
        return Err(error.context(context).next_step("restore the file, or delete that backup by its full id"));
    }
    repository.store.remove_temporary_files(periods.before_deletion.unsigned_abs())?;

    let repack_limit_bytes = MIN_REPACK_LIMIT_BYTES.max(stored_bytes(repository)? / REPACK_LIMIT_DIVISOR);
    let freed_bytes = match prune(repository, periods, repack_limit_bytes) {
        // Without repacking, a prune writes only index files.
        Err(error) if error.kind == FailureKind::Full => {
            let result = prune(repository, periods, 0);
            // If this fails, the next backup fills the reserve before it stores any data.
            let _ = reserve::fill(repository, 0);
            result
        }
        result => result,
    }?;

    // A backup that was committed after planning may need packs that are now marked. The backup checks the index after
    // it writes its snapshot, and this code checks the snapshots after the index was written, so one of them notices.
    let backup_ids_before: HashSet<Id> = catalog_before.backups.iter().map(|backup| backup.id).collect();
    if repository.list(FileType::Snapshot)?.iter().any(|id| !backup_ids_before.contains(id)) {
        let backups = catalog::load(repository)?.backups;
        let roots: Vec<Id> =
            backups.iter().filter(|new| !backup_ids_before.contains(&new.id)).map(|new| new.tree).collect();
        if !roots.is_empty() {
            check::recover_backups(repository, &roots)?;
        }
    }
    Ledger::load(repository)?.merge_if_fragmented(repository)?;
    Ok(Response::Pruned { freed_bytes, stored_bytes: stored_bytes(repository)? })
}

/// Returns the size of the removed packs. With a limit of 0, it uses the reserve.
fn prune(repository: &Repository, periods: GracePeriods, repack_limit_bytes: u64) -> Result<u64> {
    let mut options = PruneOptions::default();
    let to_span = |period: SignedDuration| {
        let period = rustic_core::jiff::SignedDuration::new(period.as_secs(), period.subsec_nanos());
        period.try_into().map_err(|_| Error::invalid("a prune period is out of range"))
    };
    options.keep_pack = to_span(periods.min_pack_age)?;
    options.max_repack = repack_limit_bytes.to_string().parse::<LimitOption>()?;
    let (mut grace_extension, mut marked_packs) = (SignedDuration::ZERO, MarkedPackAction::Remove);
    for _ in 0..MAX_ATTEMPTS {
        options.keep_marked = to_span(periods.before_deletion + grace_extension)?;
        // The library's cutoff uses the wall clock too.
        let started = Timestamp::now();
        // The library lists the index first, so a backup committed in between would seem to lack its blobs.
        let snapshots = repository.store.list(FileType::Snapshot)?;
        let backend = marks::backend_for_prune(repository, marked_packs)?;
        let index_files = backend.list_files(FileType::Index)?;
        let backend = Arc::new(backend.with_listing(FileType::Snapshot, snapshots.clone()));
        let view = repository.open_with_backend(backend.clone())?;
        let plan = match view.prune_plan(&options).map_err(Error::from) {
            Ok(plan) => plan,
            Err(error) if error.is_missing_file && was_any_file_removed(repository, &snapshots, &index_files)? => {
                continue;
            }
            Err(error) if error.is_damage() => {
                return Err(error.next_step("verify the repository, delete the damaged backups, and prune again"));
            }
            Err(error) => return Err(error),
        };
        if plan.stats.packs_to_delete.recover > 0 && marked_packs == MarkedPackAction::Remove {
            marked_packs = MarkedPackAction::Recover;
            continue;
        }
        let freed_bytes = plan.stats.size_to_delete.remove;
        // The library measures the age of marks at the end of planning, but the plan ignores backups that were
        // committed after its start. Such a backup may need a pack whose mark became old enough in between.
        let planning_time = Timestamp::now().duration_since(started);
        if plan.stats.packs_to_delete.remove > 0 && planning_time > grace_extension + periods.planning_margin {
            grace_extension = planning_time * 2;
            continue;
        }
        // As late as possible, because any other writer can take the space.
        if repack_limit_bytes == 0 {
            reserve::release(repository)?;
        }
        // The library stores its marks only if it also replaces an index file.
        if plan.stats.packs_unref > 0 && plan.stats.index_files_rebuild == 0 {
            return index::mark_unindexed(repository).map(|()| 0);
        }
        let result = view.prune(&options, plan).map_err(|error| backend.write_error().unwrap_or_else(|| error.into()));
        if result.as_ref().is_err_and(|error| error.kind == FailureKind::Full) {
            remove_unindexed(repository, backend.written_packs().into_iter().collect())?;
        }
        return result.map(|()| freed_bytes);
    }
    Err(Error::other("planning was repeated too often, because backups were deleted or the storage slowed down")
        .next_step("retry later"))
}

/// Frees the space that a failed repack has filled. All blobs of these packs are still in the packs that they came from.
fn remove_unindexed(repository: &Repository, mut packs: HashSet<Id>) -> Result<()> {
    index::scan(repository, |_, file| {
        file.packs.iter().for_each(|pack| _ = packs.remove(&*pack.id));
        Ok(())
    })?;
    packs.iter().try_for_each(|id| repository.store.remove(FileType::Pack, id))
}

fn was_any_file_removed(repository: &Repository, snapshots: &[(Id, u32)], index_files: &[(Id, u32)]) -> Result<bool> {
    for (kind, earlier_listing) in [(FileType::Snapshot, snapshots), (FileType::Index, index_files)] {
        let current_ids = repository.list(kind)?;
        if earlier_listing.iter().any(|(id, _)| current_ids.binary_search(id).is_err()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn stored_bytes(repository: &Repository) -> Result<u64> {
    let size = |kind| Ok(repository.store.list(kind)?.iter().map(|(_, size)| u64::from(*size)).sum::<u64>());
    ALL_FILE_TYPES.into_iter().map(size).sum()
}
