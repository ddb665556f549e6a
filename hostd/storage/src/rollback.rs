//! Detects that the log is older than a domain's metadata, as after the state directory was restored from a backup.
//! A guest started from such a log would write into a volume that a later snapshot depends on.

use std::fs::File;

use statemachine::Fold;
use statemachine::storage::{StoredVolume, VolumeId, extents};

use crate::Result;
use crate::leases::LogPosition;
use crate::metadata;
use crate::recorded::RecordedMetadata;
use crate::store::Store;

/// The newest complete metadata on a domain.
pub struct Metadata<'a> {
    store: &'a Store,
    record: RecordedMetadata,
    as_of: LogPosition,
}

impl Metadata<'_> {
    pub fn read(store: &Store) -> Result<Option<Metadata<'_>>> {
        let as_of = metadata::newest_position(store)?;
        let record = metadata::newest_complete(store, u64::MAX)?
            .map(|(head, description)| RecordedMetadata::new(head, description));
        Ok(record.map(|record| Metadata { store, record, as_of }))
    }

    /// Conclusive only if `fold` was current after [`Metadata::read`] and [`Metadata::is_replaced`] is false.
    ///
    /// The position alone is not enough: a restored log grows again, and soon passes it.
    pub fn is_ahead_of(&self, fold: &Fold) -> bool {
        let is_unknown = |(id, recorded): (VolumeId, &StoredVolume)| match fold.state.volumes.get(&id) {
            // A volume never shrinks.
            Some(volume) => extents::total_bytes(&recorded.extents) > extents::total_bytes(&volume.extents),
            // A file may be deleted while the metadata still uses it; extents may not.
            None => self.store.volume_file(id).is_none_or(|file| File::open(file).is_ok()),
        };
        self.as_of > LogPosition::from_fold(fold) || self.record.tops_and_snapshots().any(is_unknown)
    }

    pub fn is_replaced(&self) -> Result<bool> {
        Ok(metadata::newest_complete(self.store, u64::MAX)?.is_none_or(|(head, _)| head != self.record.head))
    }
}
