//! Fuzzes write-ahead log recovery: the log opens, has a torn tail truncated, or is rejected with an error.
//!
//! The input describes the segment contents. A log that opens must be unchanged when reopened, and later appends must
//! persist.
#![no_main]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::platform::Disk;
use consensus::store::log_view::{EntrySource, LogView, RecoveryObserver};
use consensus::store::memory_disk::MemoryDisk;
use consensus::store::wal::record::{self, RecordRef, SegmentHeader, WAL_FORMAT};
use consensus::store::wal::{OpenedWal, Wal};
use consensus::types::{Entry, LogId};
use fuzz::{Pieces, joined, log, payload, sealed, write_samples};
use libfuzzer_sys::fuzz_target;
use statemachine::batch::EncodedBatch;
use statemachine::codec::{self, RecordKind};

/// An entry that follows the one before it; the piece is its batch.
const ENTRY: u8 = 0;
/// A record with a valid checksum; the piece is the payload after the group offset.
const RECORD: u8 = 1;
/// Bytes, as they are.
const BYTES: u8 = 2;
/// The next segment, with the right header.
const SEGMENT: u8 = 3;
/// The next segment; the piece is its header.
const HEADER: u8 = 4;
const KIND_COUNT: u8 = 5;
/// Tag flag: the record belongs to the previous record's write group.
const SAME_GROUP: u8 = 64;
/// Tag flag: one bit of the record is flipped.
const DAMAGED: u8 = 128;

const DIR: &str = "/wal";
const SEGMENT_BYTES: u64 = 4096;
/// A small entry cache, so that most entries are read from disk.
const CACHE_BYTES: usize = 200;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let disk = build_disk(data);
    let Some((_, mut view, opened)) = open_wal(&disk) else { return };
    let entries = read_entries(&mut view);
    let (mut wal, mut again, second) = open_wal(&disk).expect("what opened once opens again");
    assert!(!second.truncated_torn_tail, "a tail is cut once: {opened:?}");
    assert_eq!((again.last, again.purged), (view.last, view.purged));
    assert_eq!(read_entries(&mut again), entries, "a start changes no entry");

    let next = again.next_index().unwrap_or(1);
    if next == u64::MAX {
        // The maximum index has no successor and is rejected.
        return;
    }
    let entry = log::entry(next, &[EncodedBatch::from_bytes(vec![7; 100])]);
    let appended = wal.append(std::slice::from_ref(&entry), &mut RecoveryObserver(&mut again));
    appended.expect("a log that opens takes the entry that follows");
    let (_, mut third, opened) = open_wal(&disk).expect("what was appended opens");
    assert_eq!((third.last, opened.truncated_torn_tail), (Some(entry.log_id), false));
    if let (Some(mut expected), Some(found)) = (entries, read_entries(&mut third)) {
        expected.push(entry);
        assert_eq!(found, expected, "an append adds its entry and no more");
    }
});

/// A disk with the segments that the input describes.
fn build_disk(data: &[u8]) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let (mut segment, mut bytes) = (1, segment_header(1, 0));
    let (mut index, mut group_start) = (0, bytes.len());
    for (tag, piece) in Pieces(data) {
        let record_start = bytes.len();
        if tag & SAME_GROUP == 0 {
            group_start = record_start;
        }
        match tag % SAME_GROUP % KIND_COUNT {
            ENTRY => {
                index += 1;
                let entry = log::entry(index, &[EncodedBatch::from_bytes(piece.to_vec())]);
                bytes.extend(record::encode(group_start as u32, RecordRef::Entry(&entry)));
            }
            RECORD => {
                let payload = [&(group_start as u32).to_le_bytes(), piece].concat();
                bytes.extend(sealed(RecordKind::RaftEntry, &payload));
            }
            BYTES => bytes.extend(piece),
            kind => {
                write_segment(&disk, segment, &bytes);
                segment += 1;
                bytes = match kind {
                    SEGMENT => segment_header(segment, record_start as u64),
                    _ => sealed(RecordKind::WalHeader, piece),
                };
                group_start = bytes.len();
                continue;
            }
        }
        if tag & DAMAGED != 0
            && let Some(last) = bytes[record_start..].last_mut()
        {
            *last ^= 1;
        }
    }
    // The last one is not full: its space is preallocated.
    bytes.resize(bytes.len().max(SEGMENT_BYTES as usize), 0);
    write_segment(&disk, segment, &bytes);
    disk
}

fn segment_header(number: u64, previous_end: u64) -> Vec<u8> {
    codec::encode_record(RecordKind::WalHeader, &SegmentHeader { format: WAL_FORMAT, number, previous_end })
}

fn write_segment(disk: &MemoryDisk, segment: u64, bytes: &[u8]) {
    let path = PathBuf::from(format!("{DIR}/{segment:016}.wal"));
    disk.create(&path).and_then(|file| file.write_at(0, bytes)).expect("memory takes it");
}

fn open_wal(disk: &MemoryDisk) -> Option<(Wal, LogView, OpenedWal)> {
    let mut view = LogView::new(CACHE_BYTES);
    match Wal::open(Arc::new(disk.clone()), Path::new(DIR), SEGMENT_BYTES, &mut RecoveryObserver(&mut view)) {
        Ok((wal, opened)) => Some((wal, view, opened)),
        Err(error) => {
            assert!(!error.to_string().is_empty());
            None
        }
    }
}

/// Reads all entries. Returns `None` on a read error, which a real node would report.
fn read_entries(view: &mut LogView) -> Option<Vec<Entry>> {
    let (mut start, end) = view.clamp(0, u64::MAX);
    let mut entries: Vec<Entry> = Vec::new();
    while start < end {
        let chunk = match view.locate_entries(start, end, CACHE_BYTES) {
            EntrySource::Memory(chunk) => chunk,
            EntrySource::Disk(plan) => plan.read(CACHE_BYTES).ok()?,
            EntrySource::Missing => return None,
        };
        assert!(!chunk.is_empty(), "a range that is not empty has a first entry");
        for entry in chunk {
            assert_eq!(entry.log_id.index, start, "entries come in order");
            start += 1;
            entries.push(entry);
        }
    }
    Some(entries)
}

fn samples() -> Vec<Vec<u8>> {
    let after_group = |record: Vec<u8>| payload(&record)[4..].to_vec();
    let id = |index| LogId::new_term_index(log::TERM, index);
    let blank = log::entry(1, &[]);
    let entry = after_group(record::encode(0, RecordRef::Entry(&blank)));
    let truncate = after_group(record::encode(0, RecordRef::Truncate(Some(id(1)))));
    let truncate_all = after_group(record::encode(0, RecordRef::Truncate(None)));
    let reset = after_group(record::encode(0, RecordRef::Reset(id(9))));
    let second_header = segment_header(2, segment_header(1, 0).len() as u64);
    let tenth_entry = after_group(record::encode(0, RecordRef::Entry(&log::entry(10, &[]))));
    let batch: &[u8] = &[5; 90];
    let three_entries = [(ENTRY, batch), (ENTRY | SAME_GROUP, batch), (ENTRY, batch)];
    let samples: [&[(u8, &[u8])]; 10] = [
        &three_entries,
        &[(RECORD, &entry)],
        &[three_entries[0], three_entries[1], (RECORD, &truncate)],
        &[three_entries[0], (RECORD, &truncate_all)],
        &[three_entries[0], (RECORD, &reset)],
        &[(RECORD, &reset), (RECORD, &tenth_entry)],
        &[three_entries[0], (SEGMENT, &[]), three_entries[1]],
        &[(HEADER, payload(&second_header)), three_entries[0]],
        &[three_entries[0], (ENTRY | DAMAGED, batch), (ENTRY | SAME_GROUP, batch)],
        &[three_entries[0], (BYTES, b"Qr\x01\x02 torn")],
    ];
    samples.iter().map(|pieces| joined(pieces.iter().copied())).collect()
}
