//! The packs that a reader has found damaged, until a verification has read them.
//!
//! The record is in the repository, because the reader may be on a site that must not repair the index. Until that
//! repair, new backups reuse the damaged chunks.

use std::collections::HashSet;

use backup_protocol::SUSPECT_PREFIX;
use bytes::Bytes;
use rustic_core::Id;

use crate::error::{Error, Result};
use crate::repository::Repository;
use crate::site;

/// Ignores a failed write, because the repository may be read-only, and `error` matters more to the caller.
pub(crate) fn record(repository: &Repository, error: &Error) {
    if let Some(pack) = &error.pack {
        let _ = repository.store.site_files().write_named(&file_name(pack), Bytes::new());
    }
}

pub(crate) fn list(repository: &Repository) -> Result<HashSet<Id>> {
    Ok(site::list(repository)?.iter().filter_map(|name| name.strip_prefix(SUSPECT_PREFIX)?.parse().ok()).collect())
}

/// Ignores a failed removal, which only makes the next verification read the pack again.
pub(crate) fn clear(repository: &Repository, packs: &HashSet<Id>) {
    for pack in packs {
        let _ = repository.store.site_files().remove_named(&file_name(pack));
    }
}

fn file_name(pack: &Id) -> String {
    format!("{SUSPECT_PREFIX}{}", pack.to_hex().as_str())
}
