//! The packs that a reader has found damaged, until a verification has read them.
//!
//! The record is in the repository, because the reader may be on a site that must not repair the index. Until that
//! repair, a new backup that needs a damaged chunk fails.

use std::collections::HashSet;

use backup_protocol::SUSPECT_PACK_PREFIX;
use rustic_core::Id;

use crate::blobs::BlobKey;
use crate::error::{Error, Result};
use crate::repository::Repository;
use crate::{index, repair, site};

/// Ignores a failed write, because the repository may be read-only, and `error` matters more to the caller.
pub(crate) fn record(repository: &Repository, error: &Error) {
    if let Some(pack) = &error.pack {
        let _ = site::write_empty(repository, &file_name(pack));
    }
}

pub(crate) fn list(repository: &Repository) -> Result<HashSet<Id>> {
    Ok(site::list(repository)?.iter().filter_map(|name| name.strip_prefix(SUSPECT_PACK_PREFIX)?.parse().ok()).collect())
}

/// Reads the suspect packs that are still live, for a caller that must not repair the index.
pub(crate) fn find_lost_blobs(repository: &Repository) -> Result<HashSet<BlobKey>> {
    let (suspects, mut lost_blobs) = (list(repository)?, HashSet::new());
    if !suspects.is_empty() {
        index::scan(repository, |_, file| {
            for pack in file.packs.iter().filter(|pack| suspects.contains(&*pack.id)) {
                lost_blobs.extend(repair::inspect(repository, pack)?.into_iter().flat_map(|damage| damage.lost_blobs));
            }
            Ok(())
        })?;
    }
    Ok(lost_blobs)
}

/// Ignores a failed removal, which only makes the next verification read the pack again.
pub(crate) fn clear(repository: &Repository, packs: &HashSet<Id>) {
    for pack in packs {
        let _ = site::remove(repository, &file_name(pack));
    }
}

fn file_name(pack: &Id) -> String {
    format!("{SUSPECT_PACK_PREFIX}{}", pack.to_hex().as_str())
}
