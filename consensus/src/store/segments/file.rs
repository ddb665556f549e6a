//! One event segment: an immutable file that holds the original bytes of consecutive batches.
//!
//! ```text
//! header record | batch records as they were sealed | seal record | length of the seal record u32 LE
//! ```
//!
//! The seal names the range, the head of the chain after it and the blake3 hash of all bytes before the seal.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use statemachine::Seq;
use statemachine::batch::{EncodedBatch, Head, MAX_BATCH_LEN};
use statemachine::codec::{self, CodecError, HEADER_LEN, RecordKind};

use super::{SegmentError, StoredBatch};
use crate::store::disk::{Disk, DiskFile};

const SEAL_LENGTH_BYTES: u64 = 4;

/// Version of this layout.
pub const SEGMENT_FORMAT: u16 = 1;
pub const SUFFIX: &str = ".seg";
/// Longest header or seal payload.
const MAX_RECORD_LEN: usize = 1024;
/// Counting the batches of a file from one of these cannot overflow.
const VALID_SEQS: Range<u64> = 1..1 << 63;
/// The distance between index marks.
const MARK_INTERVAL_BYTES: u64 = 16 << 10;
/// The read size while scanning for batches.
const READ_BYTES: u64 = 64 << 10;

/// Identifies a sealed segment by its content, so it is the same on every host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentId {
    pub first: Seq,
    pub last: Seq,
    /// Length of the whole file.
    pub bytes: u64,
    /// blake3 of everything before the seal.
    pub hash: [u8; 32],
}

impl SegmentId {
    pub fn file_name(&self) -> String {
        format!("{:020}-{:020}{SUFFIX}", self.first.0, self.last.0)
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    format: u16,
    previous: Head,
}

#[derive(Serialize, Deserialize)]
struct Footer {
    first: Seq,
    last: Seq,
    head: Head,
    hash: [u8; 32],
}

/// A segment that is on disk.
#[derive(Clone)]
pub struct SegmentFile {
    pub id: SegmentId,
    /// Head of the chain after its last batch.
    pub head: Head,
    pub path: PathBuf,
    /// The file is opened for each read, because months of events would exceed the open file limit.
    disk: Arc<dyn Disk>,
    /// First byte after the batches.
    batches_end: u64,
}

/// Index marks: (seq, offset) of batch starts.
pub type SparseIndex = Vec<(Seq, u64)>;

/// Writes batches as one sealed segment; durable on return, name included.
pub fn write(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    previous: Head,
    batches: &[StoredBatch],
) -> Result<(SegmentFile, SparseIndex), SegmentError> {
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
        return Err(SegmentError::Empty);
    };
    let mut bytes = codec::encode_record(RecordKind::SegmentHeader, &Header { format: SEGMENT_FORMAT, previous });
    let mut marks = SparseIndex::new();
    for batch in batches {
        add_index_mark(&mut marks, batch.seq, bytes.len() as u64);
        bytes.extend_from_slice(batch.encoded.as_bytes());
    }
    let batches_end = bytes.len() as u64;
    let hash = *blake3::hash(&bytes).as_bytes();
    let head = Head { seq: last.seq, hash: last.encoded.hash() };
    let footer =
        codec::encode_record(RecordKind::SegmentSeal, &Footer { first: first.seq, last: last.seq, head, hash });
    bytes.extend_from_slice(&footer);
    bytes.extend_from_slice(&(footer.len() as u32).to_le_bytes());

    let id = SegmentId { first: first.seq, last: last.seq, bytes: bytes.len() as u64, hash };
    let path = dir.join(id.file_name());
    crate::store::disk::write_atomically(disk.as_ref(), &path, &bytes)?;
    Ok((SegmentFile { id, head, path, disk: disk.clone(), batches_end }, marks))
}

fn add_index_mark(marks: &mut SparseIndex, seq: Seq, offset: u64) {
    if marks.last().is_none_or(|(_, last_mark_offset)| offset - last_mark_offset >= MARK_INTERVAL_BYTES) {
        marks.push((seq, offset));
    }
}

/// Opens a sealed segment by its seal. The batches are checked when they are read.
pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<SegmentFile, SegmentError> {
    let damaged = |why: String| SegmentError::Damaged { path: path.to_owned(), why };
    let file = disk.open(path)?;
    let bytes = file.len()?;
    if bytes < SEAL_LENGTH_BYTES {
        return Err(damaged("it has no seal".to_owned()));
    }
    let mut footer_len = [0; 4];
    file.read_at(bytes - SEAL_LENGTH_BYTES, &mut footer_len)?;
    let footer_len = u64::from(u32::from_le_bytes(footer_len));
    if footer_len > (MAX_RECORD_LEN + HEADER_LEN) as u64 || footer_len + SEAL_LENGTH_BYTES > bytes {
        return Err(damaged("it has no seal".to_owned()));
    }
    let batches_end = bytes - SEAL_LENGTH_BYTES - footer_len;
    let mut record = vec![0; footer_len as usize];
    file.read_at(batches_end, &mut record)?;
    let footer: Footer = codec::decode_record(RecordKind::SegmentSeal, &record, MAX_RECORD_LEN)
        .map_err(|error| damaged(format!("its seal is unreadable: {error}")))?;
    if ![footer.first, footer.last].iter().all(|seq| VALID_SEQS.contains(&seq.0)) {
        return Err(damaged(format!("its seal lists the impossible batches {} to {}", footer.first, footer.last)));
    }
    let id = SegmentId { first: footer.first, last: footer.last, bytes, hash: footer.hash };
    Ok(SegmentFile { id, head: footer.head, path: path.to_owned(), disk: disk.clone(), batches_end })
}

/// Whether `bytes` are exactly the segment that `id` identifies.
pub fn verify(bytes: &[u8], id: &SegmentId) -> bool {
    let Some((rest, footer_len)) = bytes.split_last_chunk::<4>() else { return false };
    let footer_len = u32::from_le_bytes(*footer_len) as usize;
    let Some(end) = rest.len().checked_sub(footer_len) else { return false };
    let (content, footer) = rest.split_at(end);
    let footer: Result<Footer, CodecError> = codec::decode_record(RecordKind::SegmentSeal, footer, MAX_RECORD_LEN);
    let footer_matches =
        footer.is_ok_and(|footer| footer.first == id.first && footer.last == id.last && footer.hash == id.hash);
    footer_matches && bytes.len() as u64 == id.bytes && *blake3::hash(content).as_bytes() == id.hash
}

impl SegmentFile {
    fn damaged(&self, why: String) -> SegmentError {
        SegmentError::Damaged { path: self.path.clone(), why }
    }

    fn open_file(&self) -> Result<Arc<dyn DiskFile>, SegmentError> {
        Ok(self.disk.open(&self.path)?)
    }

    /// First byte after the header record.
    fn batches_start(&self, file: &dyn DiskFile) -> Result<u64, SegmentError> {
        let mut bytes = vec![0; self.batches_end.min((MAX_RECORD_LEN + HEADER_LEN) as u64) as usize];
        file.read_at(0, &mut bytes)?;
        let opened = codec::unframe_prefix(RecordKind::SegmentHeader, &bytes, MAX_RECORD_LEN)
            .and_then(|(payload, header_bytes)| codec::decode::<Header>(payload).map(|header| (header, header_bytes)));
        match opened {
            Ok((header, header_bytes)) if header.format == SEGMENT_FORMAT => Ok(header_bytes as u64),
            Ok((header, _)) => {
                Err(self
                    .damaged(format!("layout version {} is unknown to this build; upgrade this host", header.format)))
            }
            Err(error) => Err(self.damaged(format!("its header is unreadable: {error}"))),
        }
    }

    /// Scans all batches and returns the index marks.
    pub fn build_index_marks(&self) -> Result<SparseIndex, SegmentError> {
        let mut marks = SparseIndex::new();
        let mut seq = self.id.first;
        let file = self.open_file()?;
        let start = self.batches_start(file.as_ref())?;
        self.walk(file.as_ref(), start, |offset, _| {
            add_index_mark(&mut marks, seq, offset);
            seq = seq.next();
            true
        })?;
        match seq == self.id.last.next() {
            true => Ok(marks),
            false => Err(self.damaged(format!(
                "it contains batches up to {}, but its seal lists up to {}",
                seq.0 - 1,
                self.id.last
            ))),
        }
    }

    /// Reads the batches after `after`, starting the scan at a mark. `None` if the mark does not lead to the batch.
    pub fn read(
        &self,
        mark: Option<(Seq, u64)>,
        after: Seq,
        limit_batches: usize,
        limit_bytes: usize,
    ) -> Result<Option<Vec<StoredBatch>>, SegmentError> {
        let file = self.open_file()?;
        let (mut seq, start) = match mark {
            Some(mark) => mark,
            None => (self.id.first, self.batches_start(file.as_ref())?),
        };
        let mut batches: Vec<StoredBatch> = Vec::new();
        let mut bytes = 0;
        let mut is_seq_valid = true;
        self.walk(file.as_ref(), start, |_, record| {
            if seq > after {
                bytes += record.len();
                if !batches.is_empty() && (batches.len() >= limit_batches || bytes > limit_bytes) {
                    return false;
                }
                let sealed = EncodedBatch::from_bytes(record.to_vec());
                // Verifying the first batch verifies the mark; the following records are consecutive.
                if batches.is_empty() && sealed.previous_head().map(|head| head.seq.next()) != Ok(seq) {
                    is_seq_valid = false;
                    return false;
                }
                batches.push(StoredBatch { seq, encoded: Arc::new(sealed) });
            }
            seq = seq.next();
            true
        })?;
        Ok((is_seq_valid && !batches.is_empty()).then_some(batches))
    }

    /// Visits batch records from an offset until `visit` returns false.
    fn walk(
        &self,
        file: &dyn DiskFile,
        start: u64,
        mut visit: impl FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), SegmentError> {
        let limit = MAX_BATCH_LEN;
        let mut window: Vec<u8> = Vec::new();
        let mut window_offset = start;
        let mut offset = start;
        while offset < self.batches_end {
            let buffered = &window[(offset - window_offset) as usize..];
            match codec::unframe_prefix(RecordKind::Batch, buffered, limit) {
                Ok((_, record_bytes)) => {
                    if !visit(offset, &buffered[..record_bytes]) {
                        return Ok(());
                    }
                    offset += record_bytes as u64;
                }
                Err(CodecError::Truncated { expected_len, .. }) if offset + expected_len as u64 <= self.batches_end => {
                    let len = READ_BYTES.max(expected_len as u64).min(self.batches_end - offset);
                    window = vec![0; len as usize];
                    window_offset = offset;
                    file.read_at(offset, &mut window)?;
                }
                Err(error) => return Err(self.damaged(format!("the batch at byte {offset} is unreadable: {error}"))),
            }
        }
        Ok(())
    }

    /// Bytes of the file, for a peer that pulls it.
    pub fn read_chunk(&self, offset: u64, max: u64) -> Result<Vec<u8>, SegmentError> {
        let len = self.id.bytes.saturating_sub(offset).min(max);
        let mut bytes = vec![0; len as usize];
        self.open_file()?.read_at(offset, &mut bytes)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory_disk::MemoryDisk;

    #[test]
    fn a_seal_with_an_impossible_range_is_damage() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        for (first, last, is_possible) in [(1, 1, true), (0, 1, false), (1, u64::MAX, false)] {
            let footer = Footer { first: Seq(first), last: Seq(last), head: Head::default(), hash: [0; 32] };
            let footer = codec::encode_record(RecordKind::SegmentSeal, &footer);
            let path = PathBuf::from(format!("/segments/{first}-{last}"));
            let bytes = [&footer[..], &(footer.len() as u32).to_le_bytes()].concat();
            disk.create(&path).unwrap().write_at(0, &bytes).unwrap();
            assert_eq!(open(&disk, &path).is_ok(), is_possible, "{first} to {last}");
        }
    }
}
