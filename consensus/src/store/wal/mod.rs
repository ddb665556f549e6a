//! The write-ahead log: entries in preallocated segment files, with one `fdatasync` per write group.
//!
//! Nothing is ever overwritten. A truncation is a separate record, so a power cut between it and the replacing entries
//! cannot restore the old ones. One writer owns [`Wal`]; readers share [`WalIndex`].
//!
//! - [`record`]: the format. [`scan`]: reads it at start. [`index`]: locates entries later.

pub mod index;
pub mod record;
pub mod scan;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use statemachine::codec::{self, RecordKind};
use statemachine::mutant::{self, Mutant};
use thiserror::Error;

use self::record::{RecordRef, SegmentHeader, WAL_FORMAT, WalRecord};
use self::scan::WalCorruption;
use crate::store::disk::{Disk, DiskError, DiskFile};
use crate::types::{Entry, LogId};

const SEGMENT_HEADER_RESERVE_BYTES: u64 = 128;

const SUFFIX: &str = ".wal";
const SPARE_FILE: &str = "spare.tmp";
const STAGED_FILE: &str = "next.tmp";

#[derive(Debug, Error)]
pub enum WalError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "write-ahead log segment {segment} is damaged: {why}. Acknowledged entries may be lost here. {advice}",
        advice = super::REJOIN_ADVICE
    )]
    Damaged { segment: u64, why: String },
}

/// Observes the log's records, in order, while the log is opened and written.
pub trait WalObserver {
    /// Returns an error message for an entry that does not follow the previous one.
    fn on_entry(
        &mut self,
        segment: u64,
        file: &Arc<dyn DiskFile>,
        entry: &Entry,
        offset: u64,
        len: u64,
    ) -> Result<(), String>;
    fn on_truncate(&mut self, last: Option<LogId>);
    fn on_reset(&mut self, purged: LogId);
}

/// The next segment's file, preallocated while the current one fills.
#[derive(Clone, Default)]
struct SpareSegment(Arc<std::sync::Mutex<SpareState>>);

#[derive(Default)]
enum SpareState {
    #[default]
    None,
    Preparing,
    Ready(Arc<dyn DiskFile>),
}

impl SpareSegment {
    fn state(&self) -> std::sync::MutexGuard<'_, SpareState> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Takes the file if it is ready. One that is being prepared is left for the next time.
    fn take(&self) -> Option<Arc<dyn DiskFile>> {
        let mut state = self.state();
        match std::mem::take(&mut *state) {
            SpareState::Ready(file) => Some(file),
            other => {
                *state = other;
                None
            }
        }
    }
}

pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    /// The segment numbers on disk, ascending. The last is being written.
    segments: Vec<u64>,
    file: Arc<dyn DiskFile>,
    file_len: u64,
    write_offset: u64,
    spare: SpareSegment,
}

/// What opening found.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct OpenedWal {
    /// A tail that never became durable was cut.
    pub truncated_torn_tail: bool,
}

fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}{SUFFIX}"))
}

impl Wal {
    /// Whether a directory contains a log.
    pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
        disk.create_dir_all(dir)?;
        Ok(disk.list(dir)?.iter().any(|name| name.ends_with(SUFFIX)))
    }

    /// Opens or creates the log in a directory, and replays its records to `follow`.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        observer: &mut dyn WalObserver,
    ) -> Result<(Wal, OpenedWal), WalError> {
        disk.create_dir_all(dir)?;
        let mut segments = Vec::new();
        for name in disk.list(dir)? {
            match name.strip_suffix(SUFFIX).and_then(|stem| stem.parse().ok()) {
                Some(number) => segments.push(number),
                None => disk.remove(&dir.join(name))?,
            }
        }
        segments.sort_unstable();
        let Some(last_number) = segments.last().copied() else {
            let (file, write_offset) = Self::create_segment(disk.as_ref(), dir, segment_bytes, 1, 0, None)?;
            let file_len = file.len()?;
            let spare = SpareSegment::default();
            let dir = dir.to_owned();
            let wal = Wal { disk, dir, segment_bytes, segments: vec![1], file, file_len, write_offset, spare };
            return Ok((wal, OpenedWal::default()));
        };
        let mut previous: Option<(u64, u64)> = None;
        let mut opened = OpenedWal::default();
        for number in segments.iter().copied() {
            let damaged = |why: String| WalError::Damaged { segment: number, why };
            let path = segment_path(dir, number);
            let file = disk.open(&path)?;
            let bytes = disk.read(&path)?;
            let (header, start) = scan::parse_header(&bytes).map_err(|damage| damaged(damage.to_string()))?;
            if header.number != number || previous.is_some_and(|(previous_number, _)| previous_number + 1 != number) {
                return Err(damaged("a segment before it is missing or out of order".to_owned()));
            }
            if let Some((previous_number, write_offset)) = previous
                && header.previous_end != write_offset
            {
                let why = format!(
                    "it ends at byte {write_offset}, but ended at byte {} when it was closed",
                    header.previous_end
                );
                return Err(WalError::Damaged { segment: previous_number, why });
            }
            let scanned = scan::scan_records(&bytes, start, |offset, len, record| {
                match record {
                    WalRecord::Entry(entry) => {
                        observer.on_entry(number, &file, &entry, offset as u64, len as u64).map_err(damaged)?;
                    }
                    WalRecord::Truncate(last_number) => observer.on_truncate(last_number),
                    WalRecord::Reset(purged) => observer.on_reset(purged),
                }
                Ok::<(), WalError>(())
            })?;
            let scanned = scanned.map_err(|damage: WalCorruption| damaged(damage.to_string()))?;
            if scanned.is_torn {
                if number != last_number {
                    return Err(damaged(format!("the record at byte {} is unreadable", scanned.end)));
                }
                // Zero the rest of the file, so that no bytes of the torn write follow a later one.
                file.write_at(scanned.end as u64, &vec![0; bytes.len() - scanned.end])?;
                file.sync_data()?;
                opened.truncated_torn_tail = true;
            }
            previous = Some((number, scanned.end as u64));
        }
        let write_offset = previous.map_or(0, |(_, write_offset)| write_offset);
        let file = disk.open(&segment_path(dir, last_number))?;
        let file_len = file.len()?;
        let spare = SpareSegment::default();
        Ok((Wal { disk, dir: dir.to_owned(), segment_bytes, segments, file, file_len, write_offset, spare }, opened))
    }

    /// Appends entries; durable on return. Returns how many bytes were written.
    pub fn append(&mut self, entries: &[Entry], observer: &mut dyn WalObserver) -> Result<usize, WalError> {
        let mut group = Vec::new();
        let mut placements: Vec<(usize, u64, u64)> = Vec::new();
        let mut written = 0;
        for (position, entry) in entries.iter().enumerate() {
            let mut record = record::encode(self.write_offset as u32, RecordRef::Entry(entry));
            if !self.fits(group.len() + record.len()) {
                written += self.write_group(&mut group)?;
                self.notify_observer(&mut placements, entries, observer)?;
                self.roll_over(record.len())?;
                record = record::encode(self.write_offset as u32, RecordRef::Entry(entry));
            }
            placements.push((position, self.write_offset + group.len() as u64, record.len() as u64));
            group.extend_from_slice(&record);
        }
        written += self.write_group(&mut group)?;
        self.notify_observer(&mut placements, entries, observer)?;
        Ok(written)
    }

    /// Drops entries after `last`; durable on return.
    pub fn truncate(&mut self, last: Option<LogId>, observer: &mut dyn WalObserver) -> Result<(), WalError> {
        self.append_control_record(RecordRef::Truncate(last))?;
        observer.on_truncate(last);
        Ok(())
    }

    /// Empties the log, which continues after `purged`; durable on return.
    pub fn reset(&mut self, purged: LogId, observer: &mut dyn WalObserver) -> Result<(), WalError> {
        self.append_control_record(RecordRef::Reset(purged))?;
        observer.on_reset(purged);
        Ok(())
    }

    /// Unlinks segments before `oldest_needed`; never the one that is written.
    pub fn unlink_before(&mut self, oldest_needed: u64) -> Result<(), WalError> {
        let current = self.current_segment();
        while let Some(oldest) = self.segments.first().copied().filter(|number| *number < oldest_needed.min(current)) {
            self.disk.remove(&segment_path(&self.dir, oldest))?;
            // One by one, so that after a power cut the remaining numbers have no gap.
            self.disk.sync_dir(&self.dir)?;
            self.segments.remove(0);
        }
        Ok(())
    }

    /// Number of the segment that is written.
    pub fn current_segment(&self) -> u64 {
        self.segments.last().copied().unwrap_or(1)
    }

    /// Bytes on disk, preallocated ones included.
    pub fn disk_bytes(&self) -> u64 {
        self.segments.len() as u64 * self.segment_bytes
    }

    /// A closure that preallocates the next segment, if this one is half full and no spare exists.
    pub fn spare_preallocation_task(&self) -> Option<impl FnOnce() -> Result<(), DiskError> + Send + 'static> {
        if self.write_offset * 2 < self.file_len {
            return None;
        }
        let mut state = self.spare.state();
        if !matches!(*state, SpareState::None) {
            return None;
        }
        *state = SpareState::Preparing;
        let (disk, path) = (self.disk.clone(), self.dir.join(SPARE_FILE));
        let (bytes, spare) = (self.segment_bytes, self.spare.clone());
        Some(move || {
            let file = disk.preallocate(&path, bytes)?;
            *spare.state() = SpareState::Ready(file);
            Ok(())
        })
    }

    fn fits(&self, len: usize) -> bool {
        self.write_offset + len as u64 <= self.file_len
    }

    fn write_group(&mut self, group: &mut Vec<u8>) -> Result<usize, WalError> {
        if group.is_empty() {
            return Ok(0);
        }
        self.file.write_at(self.write_offset, group)?;
        if !mutant::is_on(Mutant::AppendNotSynced) {
            self.file.sync_data()?;
        }
        let written = group.len();
        self.write_offset += written as u64;
        group.clear();
        Ok(written)
    }

    fn notify_observer(
        &self,
        placements: &mut Vec<(usize, u64, u64)>,
        entries: &[Entry],
        observer: &mut dyn WalObserver,
    ) -> Result<(), WalError> {
        let segment = self.current_segment();
        for (position, offset, len) in placements.drain(..) {
            let observed = observer.on_entry(segment, &self.file, &entries[position], offset, len);
            observed.map_err(|why| WalError::Damaged { segment, why })?;
        }
        Ok(())
    }

    fn append_control_record(&mut self, record: RecordRef<'_>) -> Result<(), WalError> {
        let len = record::encode(self.write_offset as u32, record).len();
        if !self.fits(len) {
            self.roll_over(len)?;
        }
        self.write_group(&mut record::encode(self.write_offset as u32, record))?;
        Ok(())
    }

    /// Rolls over to a new segment with space for at least `len` bytes of records.
    fn roll_over(&mut self, len: usize) -> Result<(), WalError> {
        let number = self.current_segment() + 1;
        let needed_bytes = len as u64 + SEGMENT_HEADER_RESERVE_BYTES;
        let spare = if needed_bytes <= self.segment_bytes { self.spare.take() } else { None };
        let bytes = self.segment_bytes.max(needed_bytes);
        let (file, end) = Self::create_segment(self.disk.as_ref(), &self.dir, bytes, number, self.write_offset, spare)?;
        self.file_len = file.len()?;
        self.file = file;
        self.write_offset = end;
        self.segments.push(number);
        Ok(())
    }

    /// The new segment's name appears only after its header is durable.
    fn create_segment(
        disk: &dyn Disk,
        dir: &Path,
        bytes: u64,
        number: u64,
        previous_end: u64,
        spare: Option<Arc<dyn DiskFile>>,
    ) -> Result<(Arc<dyn DiskFile>, u64), WalError> {
        let (file, staged) = match spare {
            Some(file) => (file, dir.join(SPARE_FILE)),
            None => {
                let staged = dir.join(STAGED_FILE);
                (disk.preallocate(&staged, bytes)?, staged)
            }
        };
        let header = SegmentHeader { format: WAL_FORMAT, number, previous_end };
        let record = codec::encode_record(RecordKind::WalHeader, &header);
        file.write_at(0, &record)?;
        file.sync_data()?;
        disk.rename(&staged, &segment_path(dir, number))?;
        disk.sync_dir(dir)?;
        Ok((file, record.len() as u64))
    }
}
