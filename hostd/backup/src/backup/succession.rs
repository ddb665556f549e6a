//! Orders the backups of a restored site after those of its earlier histories, whose seqs are not comparable, even if a
//! clock was set back in between.

use std::borrow::Cow;

use backup_protocol::{BackupOrder, PROVENANCE_KEY, Provenance};
use serde::Deserialize;

use crate::catalog;
use crate::error::Result;
use crate::ledger::Ledger;
use crate::repository::Repository;

/// Sets [`Provenance::min_sort_time_ms`]. An incremental backup inherits it, and so need not read the ledger.
pub(super) fn with_min_sort_time<'a>(repository: &Repository, order: &'a BackupOrder) -> Result<Cow<'a, BackupOrder>> {
    let (label, provenance) =
        (&order.manifest.label, Provenance::deserialize(&order.manifest.definition[PROVENANCE_KEY]));
    let Some(provenance) = provenance.ok().filter(|it| it.generation > 0) else { return Ok(Cow::Borrowed(order)) };
    let parent = order.parent.as_ref().and_then(|id| catalog::find(repository, id).ok()?.entry.provenance);
    let min_sort_time_ms = match parent.filter(|it| it.timeline_id == provenance.timeline_id) {
        Some(parent) => parent.min_sort_time_ms,
        None => {
            let mut earlier_entries = Ledger::load(repository)?.entries();
            earlier_entries.retain(|it| {
                (&it.info.label.site, &it.info.label.vm_id) == (&label.site, &label.vm_id)
                    && it.provenance.as_ref().is_none_or(|it| it.generation < provenance.generation)
            });
            earlier_entries.iter().map(|it| it.sort_time_ms()).max()
        }
    };
    let mut order = order.clone();
    order.manifest.definition[PROVENANCE_KEY] = serde_json::json!(Provenance { min_sort_time_ms, ..provenance });
    Ok(Cow::Owned(order))
}
