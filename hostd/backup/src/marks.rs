//! The index as the library's prune must read it.
//!
//! Of several entries for one pack, the library believes the one with the earliest time. It could then remove a pack
//! that a backup has made live again. It also puts a marked pack that is needed under `packs_to_recover` for a whole
//! grace period, which restic and Quorate 0.4 do not read. So it gets index files with other times, in memory.

use std::collections::{HashMap, HashSet};

use rustic_core::FileType;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{IndexFile, IndexPack};

use crate::error::Result;
use crate::index;
use crate::library::Backend;
use crate::repository::Repository;

/// In the year 4147. The library discards an entry with this time in favor of any other for its pack.
const SUPERSEDED_MARK_TIME: Timestamp = Timestamp::constant(1 << 36, 0);

/// What a prune does with marked packs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkedPackAction {
    /// Removes those whose mark is old enough. The plan is valid only if no snapshot needs a marked pack.
    Remove,
    /// Makes those live that a snapshot needs, and marks the others anew.
    Recover,
}

/// A backend in which a live entry supersedes all marks of its pack, and a mark supersedes the earlier ones.
pub(crate) fn backend_for_prune(repository: &Repository, action: MarkedPackAction) -> Result<Backend> {
    let (mut live_packs, mut files_with_marks) = (HashSet::new(), Vec::new());
    let scan = index::scan(repository, |id, file| {
        live_packs.extend(file.packs.iter().map(|pack| *pack.id));
        files_with_marks.extend((!file.packs_to_delete.is_empty()).then_some((id, file)));
        Ok(())
    })?;
    // A mark without blobs is of a pack that no index listed at the time.
    let rank = |pack: &IndexPack| (!pack.blobs.is_empty(), pack.time);
    let mut valid_marks = HashMap::new();
    for pack in files_with_marks
        .iter()
        .flat_map(|(_, file)| &file.packs_to_delete)
        .filter(|pack| !live_packs.contains(&*pack.id))
    {
        let best_rank = valid_marks.entry(*pack.id).or_insert(rank(pack));
        *best_rank = rank(pack).max(*best_rank);
    }

    // A damaged file stays in the listing, so that the prune fails.
    let ids = scan.readable.into_iter().chain(scan.unreadable.into_iter().map(|(id, _)| id));
    let mut backend = repository.backend().with_listing(FileType::Index, ids.map(|id| (id, 0)).collect());
    for (id, mut file) in files_with_marks {
        let is_valid = |pack: &IndexPack| valid_marks.get(&*pack.id) == Some(&rank(pack));
        if adjust_marks(&mut file, is_valid, action) {
            backend = backend.with_content(FileType::Index, id, index::encode(repository, &file)?.1);
        }
    }
    Ok(backend)
}

/// Returns whether it has changed the file.
fn adjust_marks(file: &mut IndexFile, is_valid: impl Fn(&IndexPack) -> bool, action: MarkedPackAction) -> bool {
    let mut is_changed = false;
    for mut pack in std::mem::take(&mut file.packs_to_delete) {
        if !is_valid(&pack) {
            (pack.time, is_changed) = (Some(SUPERSEDED_MARK_TIME), true);
            file.packs_to_delete.push(pack);
        } else if action == MarkedPackAction::Recover && !pack.blobs.is_empty() {
            (pack.time, is_changed) = (Some(Timestamp::UNIX_EPOCH), true);
            file.packs_to_recover.push(pack);
        } else {
            file.packs_to_delete.push(pack);
        }
    }
    is_changed
}
