//! Flipped bits and lost files.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use backup_protocol::*;
use rustic_core::repofile::BlobType;
use rustic_core::{FileType, Id};

use super::fixture::*;
use crate::catalog;
use crate::error::Error;
use crate::images::{Images, READ_TIMEOUT};

#[test]
fn a_damaged_chunk_affects_only_its_backups_and_the_next_backup_heals_them_with_restic() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(8 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    // This backup shares the pack, but not the chunk that gets damaged.
    let mut clone = disk.clone();
    clone.write_random(5 * MIB..6 * MIB, 2);
    let unaffected = fixture.backup(&mut clone, Some(&first));
    let (pack, offset) = fixture.locate_chunk(&disk, 5);
    flip_bit(&pack, offset + 1000);
    assert_fails(fixture.restore(&first.info.id, "root"), FailureKind::Damaged, "decryption failed");

    let verification = fixture.verify();
    assert_eq!(verification.damaged_backups, [first.info.id.as_str()]);
    assert!(verification.problems[0].contains(pack.file_name().unwrap().to_str().unwrap()), "{verification:?}");
    fixture.assert_restic_restores(&unaffected, &[&clone]);
    let packs = fixture.files(FileType::Pack);
    assert_eq!(fixture.verify().damaged_backups, [first.info.id.as_str()]);
    assert_fails(fixture.prune_a_day_later(), FailureKind::Damaged, "delete the damaged backups");
    assert_eq!(fixture.files(FileType::Pack), packs);

    let healing = fixture.backup(&mut disk, Some(&first));
    assert_eq!(healing.read_bytes, 4 * MIB);
    fixture.assert_healthy();
    fixture.prune_a_day_later().unwrap();
    fixture.prune_a_day_later().unwrap();
    assert!(!pack.exists());
    fixture.assert_restores(&first, &disk);
    fixture.assert_restores(&healing, &disk);
    fixture.assert_restic_check_passes();
}

#[test]
fn a_pack_that_failed_a_read_is_verified_in_any_slice_until_the_index_is_repaired() {
    for is_mounted in [false, true] {
        let fixture = Fixture::new();
        let mut disk = Disk::random(2 * MIB, 1);
        let id = fixture.backup(&mut disk, None).info.id;
        let (pack, offset) = fixture.locate_chunk(&disk, 1);
        flip_bit(&pack, offset + 50);
        let name = pack.file_name().unwrap().to_str().unwrap();
        let other_slice = (name.parse::<Id>().unwrap().as_u32() % 2) ^ 1;
        let find_damaged = |fixture: &Fixture| fixture.try_verify(other_slice, 2).unwrap().damaged_backups;
        let restore = Operation::Restore { backup: id.clone(), disk: "root".into(), target: "target".into() };
        let read = || match is_mounted {
            true => {
                let images = Images::open(&fixture.repository, &id, "test", READ_TIMEOUT).unwrap();
                super::images::start_read(&images, 1).recv().unwrap().map(drop)
            }
            false => request(&fixture.access, restore.clone()).map(drop),
        };
        assert!(find_damaged(&fixture).is_empty());

        assert_fails(read(), FailureKind::Damaged, "decryption failed");
        let full = fixture.with_hook(|call, _| match call {
            Call::Write | Call::Remove => Err(Error::unreachable("full")),
            Call::List | Call::Read => Ok(()),
        });
        for fixture in [&full, &full, &fixture] {
            assert_eq!(find_damaged(fixture), [id.as_str()]);
        }
        // Known damage must not start one verification after another.
        assert_fails(read(), FailureKind::Damaged, "blob");
        assert_eq!(fixture.run(Operation::SiteList, Host::default()), Ok(Response::SiteFiles(Vec::new())));
    }
}

#[test]
fn a_check_names_the_requested_backups_that_lack_data_and_writes_nothing() {
    let fixture = Fixture::new();
    let mut disks = [1, 2, 3, 4].map(|seed| Disk::random(MIB, seed));
    let ids = disks.each_mut().map(|disk| fixture.backup(disk, None).info.id);
    for disk in &disks[1..3] {
        fs::remove_file(fixture.locate_chunk(disk, 0).0).unwrap();
    }
    flip_bit(&fixture.root().join("snapshots").join(&ids[3]), 40);
    let files = walk(&fixture.root());
    let check = Operation::Check { backups: vec![ids[0].clone(), ids[1].clone(), ids[3].clone(), "0".repeat(64)] };
    let Ok(Response::Verified(found)) = fixture.run(check, Host::default()) else { panic!("the check failed") };
    assert_eq!(found.damaged_backups, [ids[1].as_str(), &ids[3]]);
    assert_eq!(walk(&fixture.root()), files);
}

#[test]
fn a_damaged_pack_header_loses_no_backup() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let (pack, _) = fixture.locate_chunk(&disk, 0);
    flip_bit(&pack, pack.metadata().unwrap().len() - 10);
    let verification = fixture.verify();
    assert_eq!((verification.problems.len(), verification.damaged_backups.len()), (1, 0));
    fs::remove_file(pack).unwrap();
    fixture.assert_healthy();
    fixture.assert_restores(&backup, &disk);
}

#[test]
fn a_damaged_tree_is_found_despite_the_cache() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(5 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    let (pack, offset) =
        fixture.locate(BlobType::Tree, catalog::find(&fixture.repository, &first.info.id).unwrap().tree);
    flip_bit(&pack, offset + 20);
    assert_eq!(fixture.try_verify(3, 1000).unwrap().damaged_backups, [first.info.id.as_str()]);

    let second = fixture.without_cache().backup(&mut disk, Some(&first));
    assert!(second.full_read_reason.as_ref().unwrap().contains("damaged"), "{second:?}");
    fixture.without_cache().assert_restores(&second, &disk);
    fixture.delete(&first.info.id).unwrap();
    fixture.assert_healthy();
}

#[test]
fn a_missing_or_truncated_pack_is_found_in_any_slice_and_is_indexed_again_when_it_returns() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let (pack, _) = fixture.locate_chunk(&disk, 0);
    let content = fs::read(&pack).unwrap();
    for length in [None, Some(0), Some(content.len() / 2)] {
        match length {
            None => fs::remove_file(&pack).unwrap(),
            Some(length) => fs::write(&pack, &content[..length]).unwrap(),
        }
        assert_fails(fixture.restore(&backup.info.id, "root"), FailureKind::Damaged, "pack");
        assert_eq!(fixture.try_verify(3, 1000).unwrap().damaged_backups, [backup.info.id.as_str()]);
        fs::write(&pack, &content).unwrap();
        fixture.assert_restores(&backup, &disk);
        fixture.assert_healthy();
    }
}

#[test]
fn a_backup_that_needs_a_lost_pack_fails_and_its_retry_succeeds() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    fs::remove_file(fixture.locate_chunk(&disk, 0).0).unwrap();
    assert_fails(fixture.try_backup(Host::with(&[&disk]), Some(&first)), FailureKind::Damaged, "packs are missing");
    let second = fixture.backup(&mut disk, Some(&first));
    fixture.assert_restores(&second, &disk);
}

#[test]
fn a_backup_that_refers_to_a_chunk_which_a_verification_removes_is_not_committed() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    let (pack, offset) = fixture.locate_chunk(&disk, 1);
    flip_bit(&pack, offset + 50);
    let other = fixture.clone();
    let host = Host::with(&[&disk]).on_commit(move || other.verify().damaged_backups.len() == 1);
    assert_fails(fixture.try_backup(host, Some(&first)), FailureKind::Damaged, "start the backup again");
    assert_eq!(fixture.list(), [first.info.id]);
}

#[test]
fn damage_is_reported_even_if_the_repository_is_read_only() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let (pack, offset) = fixture.locate_chunk(&disk, 1);
    flip_bit(&pack, offset + 50);
    let read_only = fixture.with_hook(|call, _| match call {
        Call::Write | Call::Remove => Err(Error::unreachable("read-only")),
        Call::List | Call::Read => Ok(()),
    });
    let verification = read_only.verify();
    assert_eq!(verification.damaged_backups, [backup.info.id]);
    assert!(verification.problems.iter().any(|problem| problem.contains("not repaired")), "{verification:?}");
}

#[test]
fn a_damaged_index_file_blocks_only_prune_and_is_rebuilt_with_restic() {
    let fixture = Fixture::new().without_cache();
    let mut disk = Disk::random(2 * MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let index_file = fixture.files(FileType::Index).remove(0);
    flip_bit(&index_file, 40);
    fixture.assert_restores(&backup, &disk);
    fixture.backup(&mut Disk::random(4096, 2), None);
    assert_fails(fixture.prune_a_day_later(), FailureKind::Damaged, "wrong checksum");

    let verification = fixture.verify();
    assert_eq!((verification.problems.len(), verification.damaged_backups.len()), (1, 0), "{verification:?}");
    assert!(!index_file.exists());
    fixture.assert_healthy();
    fixture.assert_restic_check_passes();
}

#[test]
fn a_damaged_snapshot_file_hides_no_other_backup_and_blocks_prune() {
    let fixture = Fixture::new().without_cache();
    let mut disk = Disk::random(MIB, 1);
    let (damaged, intact) = (fixture.backup(&mut disk, None), fixture.backup(&mut Disk::random(MIB, 2), None));
    flip_bit(&fixture.root().join("snapshots").join(&damaged.info.id), 40);
    assert!(fixture.list().contains(&intact.info.id));
    assert_fails(fixture.restore(&damaged.info.id, "root"), FailureKind::Damaged, "wrong checksum");
    assert!(fixture.backup(&mut disk, Some(&damaged)).full_read_reason.unwrap().contains("damaged"));
    assert_eq!(fixture.verify().damaged_backups, [damaged.info.id.as_str()]);
    assert_fails(fixture.prune_a_day_later(), FailureKind::Damaged, &damaged.info.id);

    assert_fails(fixture.delete(&damaged.info.id[..10]), FailureKind::Damaged, "full id");
    fixture.delete(&damaged.info.id).unwrap();
    fixture.prune_a_day_later().unwrap();
    fixture.assert_healthy();
}

#[test]
fn a_damaged_key_or_config_file_is_not_mistaken_for_a_wrong_key() {
    let fixture = Fixture::new();
    for (path, text) in [(fixture.files(FileType::Key).remove(0), "keys/"), (fixture.root().join("config"), "config")] {
        flip_bit(&path, 70);
        assert_fails(request(&fixture.access, Operation::List), FailureKind::Damaged, text);
        flip_bit(&path, 70);
    }
    // A second, damaged key file is reported, but does not lock the repository.
    fs::write(fixture.root().join("keys").join("0".repeat(64)), "{}").unwrap();
    let verify = Operation::Verify { slice: Slice { index: 0, count: 1 } };
    let Ok(Response::Verified(verification)) = request(&fixture.access, verify) else { panic!() };
    assert_eq!(verification.problems, [format!("keys/{} has a wrong checksum", "0".repeat(64))]);
}

#[test]
fn a_damaged_cache_is_ignored() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    fixture.list();
    let cached: Vec<_> =
        walk(fixture.access.cache.as_ref().unwrap()).into_iter().filter(|path| path.is_file()).collect();
    assert_eq!(cached.len(), 3, "a snapshot, an index file and a tree pack");
    cached.iter().for_each(|path| flip_bit(path, 30));
    fixture.assert_restores(&backup, &disk);
    assert_eq!(fixture.backup(&mut disk, Some(&backup)).read_bytes, 0);
}

#[test]
fn each_data_pack_is_in_exactly_one_slice() {
    let fixture = Fixture::new();
    for seed in 0..6 {
        fixture.backup(&mut Disk::random(65536, seed), None);
    }
    let size = |kind| -> u64 {
        fixture
            .live_packs()
            .iter()
            .filter(|pack| pack.blob_type() == kind)
            .map(|pack| u64::from(pack.pack_size()))
            .sum()
    };
    let read_bytes: u64 = (0..3).map(|index| fixture.try_verify(index, 3).unwrap().read_bytes).sum();
    assert_eq!(read_bytes, size(BlobType::Data) + 3 * size(BlobType::Tree));
    assert_fails(fixture.try_verify(0, 0), FailureKind::Other, "slice");
}

#[test]
fn repeated_eio_on_one_pack_is_damage_of_the_backups_that_need_the_bad_sector() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(3 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    let mut clone = disk.clone();
    clone.write_random(MIB..2 * MIB, 2);
    let unaffected = fixture.backup(&mut clone, Some(&first));
    let (pack, offset) = fixture.locate_chunk(&disk, 1);
    let failing = fixture.with_eio(move |name, range| pack.ends_with(name) && range.contains(&(offset + 50)));

    let verification = failing.verify();
    assert_eq!(verification.damaged_backups, [first.info.id.as_str()]);
    assert!(verification.problems[0].contains("os error 5"), "{verification:?}");
    assert_eq!(failing.verify().damaged_backups, [first.info.id.as_str()]);
    failing.assert_restores(&unaffected, &clone);
    failing.backup(&mut disk, Some(&first));
    failing.assert_healthy();
    failing.assert_restores(&first, &disk);
}

#[test]
fn eio_on_a_whole_pack_is_damage_only_if_it_repeats() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let (pack, _) = fixture.locate_chunk(&disk, 0);
    let (path, has_failed) = (pack.clone(), AtomicBool::new(false));
    fixture.with_eio(move |name, _| path.ends_with(name) && !has_failed.swap(true, Ordering::SeqCst)).assert_healthy();
    assert_eq!(fixture.with_eio(move |name, _| pack.ends_with(name)).verify().damaged_backups, [backup.info.id]);
    fixture.assert_healthy();
}

#[test]
fn eio_on_the_whole_repository_fails_the_verification_without_a_repair() {
    let fixture = Fixture::new();
    fixture.backup(&mut Disk::random(MIB, 1), None);
    let index_files = fixture.files(FileType::Index);
    for first_failure in ["snapshots/", "index/", "data/"] {
        // The page cache may still have the config file of a failed disk.
        for is_config_cached in [false, true] {
            let is_down = AtomicBool::new(false);
            let failing = fixture.with_eio(move |name, _| {
                is_down.fetch_or(name.starts_with(first_failure), Ordering::SeqCst);
                is_down.load(Ordering::SeqCst) && !(is_config_cached && name == "config")
            });
            assert_fails(failing.try_verify(0, 1), FailureKind::Unreachable, "os error 5");
            assert_eq!(fixture.files(FileType::Index), index_files);
        }
    }
}

#[test]
fn a_backup_that_needs_a_truncated_pack_fails_and_the_intact_blobs_stay_indexed() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    let (pack, offset) = (0..2).map(|chunk| fixture.locate_chunk(&disk, chunk)).max().unwrap();
    fs::File::options().write(true).open(pack).unwrap().set_len(offset + 50).unwrap();
    // With its own manifest, the backup needs only disk data from the truncated pack, which the commit does not read.
    let backup = || {
        let host = Host::with(&[&disk]);
        let mut order = host.order(Some(&first));
        order.manifest.label.at_ms += 1;
        fixture.submit(order, host)
    };
    assert_fails(backup(), FailureKind::Damaged, "truncated");
    assert_eq!(fixture.list(), [first.info.id.as_str()]);
    let second = backup().unwrap();
    assert!((MIB..2 * MIB).contains(&second.info.added_bytes), "{second:?}");
    fixture.assert_restores(&second, &disk);
}
