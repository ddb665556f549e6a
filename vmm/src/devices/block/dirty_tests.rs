use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::process::Command;

use vmm_control::open::{Access, open_files};
use vmm_control::{DiskConfig, DiskFormat};

use super::*;
use crate::devices::block::config::BlockConfig;
use crate::devices::block::disk::{AlignedBuffer, OpenDisk};
use crate::devices::block::files::DiskFiles;

/// xorshift64, for a number below `end`.
fn below(state: &mut u64, end: u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state % end
}

fn take_all(log: &DirtyLog, session: u64) -> Vec<(u64, u64)> {
    let mut all: Vec<(u64, u64)> = Vec::new();
    loop {
        let ranges = log.take(session, all.last().map_or(0, |range| range.1)).unwrap();
        all.extend(&ranges);
        if ranges.len() < MAX_DIRTY_RANGES {
            return all;
        }
    }
}

#[test]
fn exactly_the_marked_chunks_are_taken_once() {
    for seed in 1..=20u64 {
        let (mut random, log, mut model) =
            (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15), DirtyLog::default(), BTreeSet::new());
        log.mark(0, 1 << 30);
        log.start(7);
        for _ in 0..=below(&mut random, 3000) {
            let longest = if below(&mut random, 200) == 0 { 20 << 20 } else { 100_000 };
            let (offset, len) = (below(&mut random, 4 << 30), 1 + below(&mut random, longest));
            log.mark(offset, len);
            model.extend(offset / CHUNK_BYTES..(offset + len).div_ceil(CHUNK_BYTES));
        }
        let taken = take_all(&log, 7).into_iter().flat_map(|(start, end)| start / CHUNK_BYTES..end / CHUNK_BYTES);
        assert!(taken.eq(model), "seed {seed}");
        assert_eq!(take_all(&log, 7), []);
    }
}

#[test]
fn a_session_that_was_replaced_can_neither_take_marks_nor_stop_the_log() {
    let log = DirtyLog::default();
    log.start(1);
    log.start(2);
    log.stop(1);
    log.mark(5, 1);
    assert_eq!((log.take(1, 0), log.take(2, 0)), (None, Some(vec![(0, CHUNK_BYTES)])));
    log.stop(2);
    assert_eq!(log.take(2, 0), None);
}

/// The oracle is the file itself: a copy that only receives the marked ranges must stay equal to it.
#[test]
fn a_copy_that_follows_the_marks_equals_the_file() {
    const DISK_BYTES: u64 = 32 << 20;
    // With clusters of 512 bytes the refcount table is moved and the header rewritten.
    let formats =
        [(DiskFormat::Raw, "raw"), (DiskFormat::Qcow2, "qcow2"), (DiskFormat::Qcow2, "qcow2 -o cluster_size=512")];
    for (format, options) in formats {
        let dir = tempfile::tempdir().unwrap();
        let disk = DiskConfig { id: "data".to_owned(), path: dir.path().join("disk"), format, ..DiskConfig::default() };
        let mut create = Command::new("qemu-img");
        create.args(["create", "-qf"]).args(options.split(' ')).arg(&disk.path).arg(DISK_BYTES.to_string());
        assert!(create.status().unwrap().success());
        let files = DiskFiles::passed(&disk, open_files(&disk, Access::Locked).unwrap(), Arc::new(|_| ())).unwrap();
        let mut backend = OpenDisk::open(&BlockConfig::from(&disk), &files).unwrap().into_backend("data").unwrap();
        let log = files.dirty_log().unwrap();
        log.start(1);
        let (mut copy, file) = (std::fs::read(&disk.path).unwrap(), std::fs::File::open(&disk.path).unwrap());
        let (mut random, mut buffer) = (0x9e37_79b9_7f4a_7c15, AlignedBuffer::new(256 << 10).unwrap());
        for step in 0..=60u8 {
            let len = (1 + below(&mut random, 64)) << 12;
            let offset = below(&mut random, 4096) << 12;
            buffer.bytes_mut().fill(step + 1);
            let buffers = [libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: len as usize }];
            let io = match step % 10 {
                0 => Io::Drain,
                7 => Io::Discard { offset, len },
                8 => Io::Zero { offset, len, unmap: true },
                9 => Io::Zero { offset, len, unmap: false },
                _ => Io::Write { offset, buffers: &buffers, durable: false },
            };
            // SAFETY: the buffer outlives the request, whose end is awaited below.
            unsafe { backend.start(0, io) }.and_then(|()| backend.submit()).unwrap();
            let mut ended = Vec::new();
            while ended.is_empty() {
                std::thread::yield_now();
                backend.reap(&mut ended);
            }
            let bytes = file.metadata().unwrap().len() as usize;
            copy.resize(bytes, 0);
            for (start, end) in take_all(&log, 1) {
                file.read_exact_at(&mut copy[bytes.min(start as usize)..bytes.min(end as usize)], start).unwrap();
            }
            assert!(step % 10 != 0 || copy == std::fs::read(&disk.path).unwrap(), "{options}: step {step}");
        }
    }
}
