//! `quorate host store check` and `rebuild`: damage is reported, a check is read-only, and a state is rebuilt from its
//! events.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::platform::{Disk, Platform};
use consensus::store::check::{Inspection, PartReport, StorePart};
use consensus::store::memory_disk::MemoryDisk;
use consensus::store::{Store, StoreError};

use crate::store::flips::populate;
use crate::store::world::*;

fn inspect(disk: &MemoryDisk) -> Inspection {
    Inspection::begin_on(Arc::new(disk.clone()), Path::new("/data")).expect("the directory is not locked")
}

fn check(disk: &MemoryDisk) -> Vec<PartReport> {
    inspect(disk).check(&mut |_, _| {}).expect("readable")
}

fn damaged(findings: &[PartReport]) -> Vec<StorePart> {
    findings.iter().filter(|finding| finding.damage.is_some()).map(|finding| finding.part).collect()
}

fn contents(disk: &MemoryDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |(path, _): (PathBuf, usize)| (path.clone(), disk.read(&path).expect("readable"));
    disk.files().into_iter().filter(|(path, _)| !path.ends_with("lock")).map(read).collect()
}

fn state_files(disk: &MemoryDisk) -> Vec<PathBuf> {
    let files = disk.files().into_iter().map(|(path, _)| path);
    files.filter(|path| path.extension().is_some_and(|it| it == "state")).collect()
}

async fn populated_world() -> World {
    let world = World::new();
    populate(&world).await;
    world
}

#[tokio::test]
async fn an_intact_directory_passes_and_is_not_modified() {
    let world = populated_world().await;
    let before = contents(&world.disk);
    let found = check(&world.disk);
    assert_eq!(damaged(&found), [], "{found:#?}");
    let events = found.iter().find(|finding| finding.part == StorePart::Events).expect("the events are checked");
    assert_eq!(events.summary, "batches 1 to 58");
    assert_eq!(contents(&world.disk), before);
}

#[tokio::test]
async fn a_locked_or_missing_directory_is_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let begin = |dir: &Path| Inspection::begin(dir).map(|_| ());
    assert!(matches!(begin(&data), Err(StoreError::NoStore { .. })));
    let store = Store::open(Platform::real(), &data).await.expect("opens");
    assert!(matches!(begin(&data), Err(StoreError::InUse { .. })));
    close(store).await;
    assert!(begin(&data).is_ok());
}

/// Flips a bit in every byte of the events and of the current snapshot.
#[tokio::test]
async fn any_flipped_bit_of_a_segment_or_of_the_snapshot_is_reported() {
    let world = populated_world().await;
    let kept = world.disk.files();
    let mut flips = 0;
    for (path, len) in kept {
        let part = match path.parent().and_then(Path::file_name).and_then(|name| name.to_str()) {
            Some("segments") => StorePart::Events,
            Some("snapshots") => StorePart::State,
            _ => continue,
        };
        // The previous state is kept for peers that are pulling it, but no local manifest lists it.
        let is_named = part == StorePart::Events || names_current(&world, &path);
        for byte in 0..len {
            let disk = world.disk.copy();
            assert!(disk.flip_bit(&path, byte as u64 * 8 + byte as u64 % 8));
            let found = damaged(&check(&disk));
            assert_eq!(found.contains(&part), is_named, "byte {byte} of {}: {found:?}", path.display());
            flips += 1;
        }
    }
    assert!(flips > 1000, "{flips} flips");
}

/// Whether the file belongs to the current snapshot.
fn names_current(world: &World, path: &Path) -> bool {
    let disk = world.disk.copy();
    disk.remove(path).expect("removed");
    // A missing manifest shows only as damage to the log, which was purged up to it.
    let found = damaged(&check(&disk));
    found.contains(&StorePart::State) || found.contains(&StorePart::Log)
}

#[tokio::test]
async fn a_lost_or_damaged_state_is_rebuilt_bit_for_bit() {
    let world = populated_world().await;
    let before = contents(&world.disk);
    let current = state_files(&world.disk).into_iter().find(|path| names_current(&world, path)).expect("a state");
    // An unreadable manifest cannot be rebuilt.
    let disk = world.disk.copy();
    assert!(disk.flip_bit(Path::new("/data/snapshots/current"), 999));
    assert!(matches!(inspect(&disk).rebuild(&mut |_, _| {}), Err(StoreError::CannotRebuild { .. })));
    assert!(check(&disk).iter().all(|it| it.part != StorePart::State || !it.can_be_rebuilt));
    for is_lost in [true, false] {
        let disk = world.disk.copy();
        match is_lost {
            true => disk.remove(&current).expect("removed"),
            false => assert!(disk.flip_bit(&current, 4321)),
        }
        assert_eq!(damaged(&check(&disk)), [StorePart::State]);
        let done = inspect(&disk).rebuild(&mut |_, _| {}).expect("rebuilt");
        assert_eq!(done.len(), 1, "{done:?}");
        assert_eq!(damaged(&check(&disk)), []);
        assert_eq!(contents(&disk), before);
        let store = World { disk, ..world.clone() }.on_its_disk().open().await.expect("opens");
        close(store).await;
    }
}

/// The check and the next start must agree on whether a directory is intact.
#[tokio::test]
async fn a_missing_part_fails_both_the_check_and_the_next_start() {
    let world = populated_world().await;
    for gone in ["/data/wal", "/data/snapshots"] {
        let disk = world.disk.copy();
        disk.remove_dir_all(Path::new(gone)).expect("removed");
        assert_eq!(damaged(&check(&disk)), [StorePart::Log], "{gone}");
        let opened = World { disk, ..world.clone() }.on_its_disk().open().await.map(|_| ());
        let lost = matches!(opened, Err(StoreError::CommittedLost { .. } | StoreError::SnapshotLost { .. }));
        assert!(lost, "{gone}: {opened:?}");
    }
}

#[tokio::test]
async fn votes_and_log_are_never_rebuilt() {
    let world = populated_world().await;
    let disk = world.disk.copy();
    disk.remove(Path::new("/data/meta.redb")).expect("removed");
    let found = check(&disk);
    assert_eq!(damaged(&found), [StorePart::Votes]);
    assert!(found.iter().all(|it| it.damage.is_none() || !it.can_be_rebuilt));
    // Nothing can be rebuilt from a damaged segment.
    let disk = world.disk.copy();
    let segment =
        disk.files().into_iter().map(|(path, _)| path).find(|path| path.extension().is_some_and(|it| it == "seg"));
    assert!(disk.flip_bit(&segment.expect("a segment"), 999));
    assert!(matches!(inspect(&disk).rebuild(&mut |_, _| {}), Err(StoreError::CannotRebuild { .. })));
}
