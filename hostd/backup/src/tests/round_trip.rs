//! Backups that succeed.

use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::Arc;

use backup_protocol::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fixture::*;

/// Makes backups of a disk between random writes, discards and a resize, and returns each with its model.
pub(crate) fn random_series(fixture: &Fixture, seed: u64, count: usize) -> Vec<(Stored, Disk)> {
    let mut random = StdRng::seed_from_u64(seed);
    // Parts 8 and 9 show that `dd` does not parse their leading zeros as octal.
    let mut disk = Disk::new("root", 38 * MIB + 512);
    disk.write_random(33 * MIB..disk.size(), seed);
    let mut series: Vec<(Stored, Disk)> = Vec::new();
    for round in 0..count {
        for _ in 0..4 {
            let start = random.random_range(0..disk.size());
            let end = disk.size().min(start + random.random_range(1..MIB));
            match random.random_range(0..4) {
                0 => disk.discard(start / (4 * MIB) * (4 * MIB)..disk.size().min(end + 4 * MIB) / 4096 * 4096),
                1 => disk.write(start, &vec![0; (end - start) as usize]),
                _ => disk.write_random(start..end, random.random()),
            }
        }
        let is_resized = round % 3 == 2;
        if is_resized {
            disk.resize(disk.size() + 3 * MIB + 1024);
        }
        let changed_bytes = disk.changed_part_bytes();
        let stored = fixture.backup(&mut disk, series.last().map(|(parent, _)| parent));
        assert_eq!(stored.full_read_reason.is_some(), is_resized, "{stored:?}");
        assert!(is_resized || stored.read_bytes == changed_bytes, "seed {seed}, round {round}: {stored:?}");
        series.push((stored, disk.clone()));
    }
    series
}

#[test]
fn each_backup_of_a_series_equals_its_checkpoint() {
    let fixture = Fixture::new();
    for seed in 0..2 {
        for (backup, disk) in random_series(&fixture, seed, 8) {
            fixture.assert_restores(&backup, &disk);
        }
    }
    fixture.assert_healthy();
}

#[test]
fn the_readme_restores_each_backup_with_restic() {
    let fixture = Fixture::new();
    for (backup, disk) in random_series(&fixture, 7, 4) {
        fixture.assert_restores(&backup, &disk);
        fixture.assert_restic_restores(&backup, &[&disk]);
    }
    let (mut data, empty) = (Disk::new("b-data", 5 * MIB), Disk::new("A-empty", 9 * MIB));
    data.write(5 * MIB - 3, b"end");
    let backup = fixture.try_backup(Host::with(&[&data, &empty]), None).unwrap();
    fixture.assert_restores(&backup, &data);
    fixture.assert_restores(&backup, &empty);
    fixture.assert_restic_restores(&backup, &[&data, &empty]);
    fixture.assert_restic_check_passes();
}

#[test]
fn parts_beyond_the_first_gib_are_restored_with_restic() {
    let fixture = Fixture::new();
    let offsets = [0, 1023 * MIB, 1024 * MIB, 301 * 4 * MIB];
    // The model's untouched pages take no memory.
    let mut disk = Disk::new("root", 1300 * MIB);
    for offset in offsets {
        disk.write(offset, format!("at {offset:012}").as_bytes());
    }
    let first = fixture.backup(&mut disk, None);
    disk.write(1024 * MIB + 100, b"change");
    let second = fixture.backup(&mut disk, Some(&first));
    assert_eq!(second.read_bytes, 4 * MIB);
    let id = &second.info.id;
    let output =
        fixture.shell(&format!("restic ls {id}; SNAPSHOT={id}; eval \"$(restic dump {id} /README | grep '^    ')\""));
    let parts: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix("/disks/root/")).collect();
    assert_eq!(parts, ["00000", "00000/00000000", "00000/00000255", "00001", "00001/00000256", "00001/00000301"]);
    let image = std::fs::File::open(fixture.directory.path().join("root.raw")).unwrap();
    let restored = fixture.restore(id, "root").unwrap();
    for offset in offsets {
        let (mut block, range) = ([0; 4096], offset as usize..offset as usize + 4096);
        image.read_exact_at(&mut block, offset).unwrap();
        assert!(block == disk.bytes[range.clone()] && block == restored[range]);
    }
}

#[test]
fn an_incremental_backup_reads_and_stores_only_the_changes() {
    let fixture = Fixture::new();
    let mut disk = Disk::new("root", 24 * MIB);
    disk.write_random(0..16 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    assert_eq!(first.read_bytes, 16 * MIB);

    disk.write_random(5 * MIB..5 * MIB + 100, 2);
    disk.discard(8 * MIB..12 * MIB);
    disk.write(21 * MIB, b"a hole becomes data");
    let host = Host::with(&[&disk]);
    let reads = host.reads.clone();
    let second = fixture.try_backup(host, Some(&first)).unwrap();
    reads.lock().unwrap().sort_by_key(|range| range.start);
    assert_eq!(*reads.lock().unwrap(), [4 * MIB..8 * MIB, 20 * MIB..24 * MIB]);
    assert_eq!((second.read_bytes, &second.full_read_reason), (8 * MIB, &None));
    assert!((MIB..MIB + 16384).contains(&second.info.added_bytes), "{second:?}");

    let host = Host::default();
    let target = host.target.clone();
    let restore = Operation::Restore { backup: second.info.id[..12].into(), disk: "root".into(), target: "t".into() };
    fixture.run(restore, host).unwrap();
    assert!(*target.bytes.lock().unwrap() == *disk.bytes);
    let written_bytes: u64 = target.writes.lock().unwrap().iter().map(|range| range.end - range.start).sum();
    assert_eq!(written_bytes.div_ceil(MIB), 13, "chunks of zeros must not be written");

    disk.checkpoint();
    assert_eq!(fixture.backup(&mut disk, Some(&second)).read_bytes, 0);
}

#[test]
fn a_disk_without_a_usable_parent_is_read_completely() {
    let fixture = Fixture::new();
    let (mut root, mut data) = (Disk::random(8 * MIB, 1), Disk::new("data", 4 * MIB));
    data.write_random(0..MIB, 2);
    let first = fixture.backup(&mut root, None);
    let second = fixture.try_backup(Host::with(&[&root, &data]), Some(&first)).unwrap();
    assert_eq!(second.full_read_reason.as_deref(), Some("disk data: the parent backup does not have it"));
    assert_eq!(second.read_bytes, 4 * MIB);

    // The other disk keeps the parent in use, and the parts of this one have the same names and sizes as there.
    data.write_random(0..MIB, 3);
    data.checkpoint();
    data.knows_changes = false;
    let third = fixture.try_backup(Host::with(&[&root, &data]), Some(&second)).unwrap();
    assert!(third.full_read_reason.as_ref().unwrap().ends_with("are unknown"));
    fixture.assert_restores(&third, &data);
    fixture.assert_restores(&third, &root);

    fixture.delete(&third.info.id).unwrap();
    let fourth = fixture.backup(&mut root, Some(&third));
    assert!(fourth.full_read_reason.unwrap().ends_with("no longer exists"));
    assert_eq!(fourth.read_bytes, 8 * MIB);
    assert!(fourth.info.added_bytes < 16384);
}

#[test]
fn requests_return_the_label_and_the_manifest() {
    let fixture = Fixture::new();
    let host = Host::with(&[&Disk::random(MIB, 1)]);
    let mut order = host.order(None);
    order.manifest.label.schedule = Some("a=b, c".into());
    let backup = Request { access: fixture.access.clone(), operation: Operation::Backup(Box::new(order.clone())) };
    let Ok(Response::Stored(Stored { info, .. })) = crate::execute(&backup, Arc::new(host)) else { panic!() };
    assert_eq!((&info.label, info.size_bytes), (&order.manifest.label, MIB));
    assert_eq!(request(&fixture.access, Operation::List), Ok(Response::Backups(vec![info.clone()])));

    let show = |backup: &str| fixture.run(Operation::Show { backup: backup.into() }, Host::default());
    assert_eq!(show(&info.id[..8]), Ok(Response::Manifest { info: info.clone(), manifest: Box::new(order.manifest) }));
    for name in ["", "latest", &"0".repeat(64)] {
        assert_fails(show(name), FailureKind::NotFound, "does not exist");
    }
    assert_fails(fixture.restore(&info.id, "other"), FailureKind::NotFound, "no such disk");

    fixture.delete(&info.id[..8]).unwrap();
    assert_fails(show(&info.id), FailureKind::NotFound, "does not exist");

    let no_disks = fixture.try_backup(Host::default(), None).unwrap();
    assert!(show(&no_disks.info.id).is_ok());
}

#[test]
fn the_repository_and_the_cache_hold_no_plain_text_and_are_private() {
    let fixture = Fixture::new();
    let marker = "content-of-the-guest-disk";
    // Random data around the marker keeps compression from hiding it.
    let mut disk = Disk::random(MIB / 4, 1);
    disk.write(5000, marker.as_bytes());
    fixture.backup(&mut disk, None);
    for path in walk(fixture.directory.path()) {
        let mode = path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{path:?}");
        let content = String::from_utf8_lossy(&std::fs::read(&path).unwrap_or_default()).into_owned();
        for secret in [marker, VM_NAME, KEY, "nightly", "manifest"] {
            assert!(!content.contains(secret), "{path:?} contains {secret}");
        }
    }
}
