//! Copies in a second repository.

use std::fs;

use backup_protocol::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fixture::*;

fn copy(source: &Fixture, target: &Fixture, last: u32) -> (u32, Vec<String>) {
    let source = Box::new(source.access.clone());
    match request(&target.access, Operation::Copy { source, site: "site-1".into(), retention: keep_last(last) }) {
        Ok(Response::Copied { backups, problems }) => (backups, problems),
        other => panic!("{other:?}"),
    }
}

fn originals(target: &Fixture) -> Vec<String> {
    target.ledger().into_iter().filter(LedgerEntry::is_present).map(|it| it.original.unwrap()).collect()
}

#[test]
fn copies_equal_the_model_after_their_source_is_destroyed() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let (mut random, mut disk, mut models) = (StdRng::seed_from_u64(1), Disk::new("root", 14 * MIB + 512), Vec::new());
    for seq in 0..8 {
        let start = random.random_range(0..12) * MIB;
        match seq % 4 {
            2 => disk.discard(0..6 * MIB),
            3 => disk.resize(disk.size() + MIB),
            _ => disk.write_random(start + 4096..start + 2 * MIB + 512, seq),
        }
        source.backup_with(&[&disk], seq, made_at(seq, 1));
        models.push(disk.clone());
        if seq % 3 != 0 {
            assert!(matches!(copy(&source, &target, 99), (1.., problems) if problems.is_empty()));
        }
    }
    assert_eq!((copy(&source, &target, 99).0, originals(&target)), (0, source.list()));
    fs::remove_dir_all(source.root()).unwrap();
    for (entry, model) in target.ledger().into_iter().zip(&models) {
        assert_eq!(entry.provenance.unwrap().retention, Some(keep_last(99)));
        let stored = Stored { info: entry.info, read_bytes: 0, full_read_reason: None };
        target.assert_restores(&stored, model);
        if model.size() == disk.size() {
            target.assert_restic_restores(&stored, &[model]);
        }
    }
    target.assert_restic_check_passes();
}

#[test]
fn a_copy_reads_only_the_parts_that_have_changed() {
    let (source, target, mut disk) = (Fixture::new(), Fixture::new(), Disk::random(8 * MIB, 1));
    source.backup_with(&[&disk], 1, made_at(1, 1));
    copy(&source, &target, 9);
    disk.write_random(5 * MIB..6 * MIB, 2);
    source.backup_with(&[&disk], 2, made_at(2, 1));
    let (pack, offset) = source.locate_chunk(&disk, 0);
    flip_bit(&pack, offset + 100);
    assert_eq!(copy(&source, &target, 9), (1, vec![]));
    assert!(target.restore(&target.list()[1], "root").unwrap() == *disk.bytes);
}

#[test]
fn the_copy_has_its_own_retention_and_nothing_that_it_removes_is_copied_again() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let mut ids = [1, 2, 3].map(|seq| source.backup_with(&[], seq, made_at(seq, 9))).to_vec();
    assert_eq!((copy(&source, &target, 2).0, originals(&target)), (2, ids[1..].to_vec()));
    source.delete(&ids[2]).unwrap();
    ids.push(source.backup_with(&[], 4, made_at(4, 9)));
    assert_eq!(copy(&source, &target, 2).0, 1);

    let expire = |order| target.run(Operation::ApplyRetention(Box::new(order)), Host::default()).unwrap();
    assert_eq!(expire(retention_order(1)), Response::Expired { backups: vec![] });
    expire(RetentionOrder { schedule: None, ..retention_order(2) });
    assert_eq!((copy(&source, &target, 2).0, originals(&target)), (0, ids[2..].to_vec()));
}

#[test]
fn a_damaged_backup_is_reported_and_not_copied() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let disks = [1, 2].map(|seed| Disk::random(MIB, seed));
    let ids = [0, 1].map(|seq| source.backup_with(&[&disks[seq]], seq as u64, made_at(seq as u64, 9)));
    let (pack, offset) = source.locate_chunk(&disks[0], 0);
    flip_bit(&pack, offset + 100);
    let (copied, problems) = copy(&source, &target, 9);
    assert!(copied == 1 && problems.len() == 1 && problems[0].contains(&ids[0]), "{problems:?}");
    assert_eq!(originals(&target), ids[1..]);
    assert_eq!(crate::suspects::list(&source.repository).unwrap().len(), 1);
    target.assert_healthy();
}
