//! Random reads while the repository hangs, is damaged or is pruned. The worker's tests cover FUSE.

use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use backup_protocol::*;

use super::fixture::*;
use crate::images::{Images, READ_TIMEOUT};

fn open(fixture: &Fixture, backup: &Stored, timeout: Duration) -> Images {
    Images::open(&fixture.repository, &backup.info.id, "test", timeout).unwrap()
}

pub(crate) fn start_read(images: &Images, chunk: u64) -> Receiver<Result<Vec<u8>, Failure>> {
    let (sender, receiver) = channel();
    images.read(&images.disks()[0], chunk * MIB, MIB as u32, move |result| sender.send(result).unwrap());
    receiver
}

#[track_caller]
fn assert_reads(images: &Images, disk: &Disk, chunk: u64) {
    let data = start_read(images, chunk).recv().unwrap().unwrap();
    assert!(data == disk.bytes[(chunk * MIB) as usize..][..MIB as usize]);
}

#[test]
fn reads_time_out_while_the_repository_hangs_and_succeed_afterwards() {
    let gate = Arc::new(RwLock::new(()));
    let hook_gate = gate.clone();
    let fixture = Fixture::new().with_hook(move |_, _| {
        drop(hook_gate.read());
        Ok(())
    });
    let mut disk = Disk::random(2 * MIB, 1);
    disk.resize(3 * MIB);
    let images = open(&fixture, &fixture.backup(&mut disk, None), Duration::from_secs(3));
    assert_reads(&images, &disk, 0);

    let hang = gate.write().unwrap();
    let more_reads_than_threads: Vec<_> = (0..40).map(|_| start_read(&images, 1)).collect();
    for cached_or_hole in [0, 2] {
        assert_reads(&images, &disk, cached_or_hole);
    }
    for read in more_reads_than_threads {
        assert_fails(read.recv().unwrap(), FailureKind::Unreachable, "timed out");
    }
    drop(hang);
    assert_reads(&images, &disk, 1);
}

#[test]
fn reads_follow_blobs_that_prunes_have_repacked() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(8 * MIB, 1);
    let mut older = Vec::new();
    for size in [4 * MIB, 2 * MIB] {
        older.push(fixture.backup(&mut disk, None));
        disk.resize(size);
    }
    let images = open(&fixture, &fixture.backup(&mut disk, None), READ_TIMEOUT);
    for (chunk, backup) in older.iter().enumerate() {
        let (pack, _) = fixture.locate_chunk(&disk, chunk);
        fixture.delete(&backup.info.id).unwrap();
        for _ in 0..2 {
            fixture.prune_a_day_later().unwrap();
        }
        assert!(!pack.exists());
        assert_reads(&images, &disk, chunk as u64);
    }
}

#[test]
fn a_damaged_or_misplaced_blob_fails_its_reads_until_it_is_repaired() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let images = open(&fixture, &fixture.backup(&mut disk, None), READ_TIMEOUT);
    let ((pack, first), (_, second)) = (fixture.locate_chunk(&disk, 0), fixture.locate_chunk(&disk, 1));
    let intact = std::fs::read(&pack).unwrap();
    flip_bit(&pack, first + 100);
    assert_fails(start_read(&images, 0).recv().unwrap(), FailureKind::Damaged, "decryption failed");

    let mut misplaced = intact.clone();
    misplaced.copy_within(second as usize..(second + first.abs_diff(second)) as usize, first as usize);
    std::fs::write(&pack, misplaced).unwrap();
    assert_fails(start_read(&images, 0).recv().unwrap(), FailureKind::Damaged, "wrong checksum");
    assert_reads(&images, &disk, 1);

    std::fs::write(&pack, intact).unwrap();
    assert_reads(&images, &disk, 0);
}
