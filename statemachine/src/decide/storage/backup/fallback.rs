//! The fallback snapshot, which keeps the disks that a live restore overwrites until their replacement is complete.
//!
//! Its kind is `Manual` and its note identifies it, so that domain metadata, hosts and clients of release 0.4 keep and
//! restore it like any other snapshot.

use crate::decide::storage::draft::{Draft, unique_name};
use crate::event::{SnapshotDefined, SnapshotRemoved};
use crate::ids::{DiskId, JobId, SnapshotId, VmId};
use crate::state::State;
use crate::storage::{Snapshot, SnapshotKind};

const NAME_PREFIX: &str = "before-restore-";
/// Stored snapshots depend on this string.
const NOTE: &str = "The disks before a live restore, kept until that restore is complete";
const NOTE_OF_ABANDONED_RESTORE: &str = "The disks before a live restore that was not completed";

fn is_fallback(snapshot: &Snapshot) -> bool {
    snapshot.name.starts_with(NAME_PREFIX) && snapshot.note == NOTE
}

fn has_incomplete_disk(state: &State, snapshot: &Snapshot) -> bool {
    snapshot.volumes.keys().any(|disk| state.backing_backup(*disk).is_some())
}

/// Call when the disks have their overlays. `before` has their previous top volumes.
pub(in crate::decide::storage) fn create_fallback_snapshot(
    draft: &mut Draft<'_>,
    vm: VmId,
    job: JobId,
    pre_restore_snapshot: Snapshot,
) {
    let existing_snapshots = draft.base.state.snapshots_of(vm);
    // The completion of this restore must not delete what an earlier one has left to the user.
    for (snapshot, stored_snapshot) in existing_snapshots.iter().filter(|(_, it)| is_fallback(it)) {
        let definition = Snapshot { note: NOTE_OF_ABANDONED_RESTORE.to_owned(), ..Snapshot::clone(stored_snapshot) };
        draft.emit(SnapshotDefined { vm, snapshot: *snapshot, definition });
    }
    if has_incomplete_disk(&draft.state, &pre_restore_snapshot) {
        let name = unique_name(&format!("{NAME_PREFIX}{job}"), |name| {
            existing_snapshots.iter().any(|(_, it)| it.name == name)
        });
        let definition = Snapshot { name, note: NOTE.to_owned(), kind: SnapshotKind::Manual, ..pre_restore_snapshot };
        let snapshot = SnapshotId(draft.new_id());
        draft.emit(SnapshotDefined { vm, snapshot, definition });
    }
}

/// Call when volumes of `disk` have been replaced. The disks of a VM are consistent only with each other, so the
/// snapshot keeps all of them until the last one is copied.
pub(in crate::decide::storage) fn remove_if_restored(draft: &mut Draft<'_>, disk: DiskId) {
    let before = draft.base.state;
    if before.backing_backup(disk).is_none() {
        return;
    }
    for (&(vm, snapshot), stored_snapshot) in before.snapshots.iter() {
        if is_fallback(stored_snapshot)
            && stored_snapshot.volumes.contains_key(&disk)
            && !has_incomplete_disk(&draft.state, stored_snapshot)
        {
            draft.emit(SnapshotRemoved { vm, snapshot, name: stored_snapshot.name.clone() });
        }
    }
}
