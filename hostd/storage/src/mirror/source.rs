//! The source's side of a mirror.

use std::fs::File;
use std::io::{Read, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, seek};
use statemachine::storage::{MIB, format_size};

use super::wire::{DATA_MAX_BYTES, Frame, reject_unexpected_frame};
use crate::direct::DirectFile;
use crate::error::reject;
use crate::{PathContext, Result};

/// The unit in which holes and zeros are detected.
const CHUNK_BYTES: u64 = 64 << 10;
const STAT_BLOCK_BYTES: u64 = 512;
static ZEROS: [u8; CHUNK_BYTES as usize] = [0; CHUNK_BYTES as usize];
/// A round of this size counts as short even on a busy host.
const SHORT_ROUND_BYTES: u64 = 16 * MIB;
/// Rounds in a row that may fail to be a tenth smaller than the smallest before them.
const STALLED_ROUNDS_MAX: u32 = 5;
/// Between two rounds. It is added to the downtime at most once.
const ROUND_INTERVAL: Duration = Duration::from_millis(5);

pub struct SourceFile {
    pub path: PathBuf,
    pub changes: ChangeTracking,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeTracking {
    /// A snapshot's layer, or a disk that the guest does not have open.
    Immutable,
    /// The top of the guest's disk with this id.
    DirtyLog(String),
    /// A small file without a dirty log, which the last round sends again: the UEFI variables and the TPM state.
    Untracked,
}

pub trait RunningGuest {
    /// Starts to record the writes to a disk.
    fn start_dirty_log(&mut self, disk: &str) -> Result;

    /// The ranges of the disk's top file that were written since the previous call.
    fn take_dirty_ranges(&mut self, disk: &str) -> Result<Vec<Range<u64>>>;

    /// The guest is paused and its disks are flushed, and it stays so unless the migration is aborted.
    fn has_stopped(&mut self) -> Result<bool>;
}

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub downtime: Duration,
    /// Applies until the copies are synchronized. After that the guest may be waiting for a round.
    pub bytes_per_second: Option<u64>,
}

/// Sends `files` until the guest has stopped. The target is sent the reason for a failure, including one in `files`.
pub fn send(
    stream: &mut (impl Read + Write),
    files: Result<Vec<SourceFile>>,
    guest: &mut dyn RunningGuest,
    limits: Limits,
) -> Result {
    let sent = files.and_then(|files| send_rounds(stream, &files, guest, limits));
    sent.inspect_err(|why| drop(Frame::Failed(why.to_string()).write(stream, &[])))
}

fn send_rounds(
    stream: &mut (impl Read + Write),
    files: &[SourceFile],
    guest: &mut dyn RunningGuest,
    limits: Limits,
) -> Result {
    let mut allocated_bytes = 0;
    for file in files {
        allocated_bytes += file.path.metadata().io_context("find", &file.path)?.blocks() * STAT_BLOCK_BYTES;
        if let ChangeTracking::DirtyLog(disk) = &file.changes {
            guest.start_dirty_log(disk)?;
        }
    }
    Frame::Begin { allocated_bytes }.write(stream, &[])?;
    let (mut is_first, mut has_converged, mut convergence) = (true, false, Convergence::default());
    loop {
        // Before the dirty ranges are taken, so that the last round has every write.
        let is_last = has_converged && guest.has_stopped()?;
        let bytes_per_second = limits.bytes_per_second.filter(|_| !has_converged);
        let mut round = Round { stream, started: Instant::now(), sent_bytes: 0, bytes_per_second };
        for (index, file) in files.iter().enumerate() {
            let ranges = match &file.changes {
                ChangeTracking::DirtyLog(disk) if !is_first => guest.take_dirty_ranges(disk)?,
                changes if is_first || is_last && *changes == ChangeTracking::Untracked => {
                    std::iter::once(0..u64::MAX).collect()
                }
                _ => Vec::new(),
            };
            if !ranges.is_empty() {
                round.send_file(index, file, ranges)?;
            }
        }
        let (bytes, duration) = round.finish()?;
        if is_last {
            return Frame::Complete.write(stream, &[]);
        }
        if !has_converged && (bytes <= SHORT_ROUND_BYTES || duration <= limits.downtime) {
            has_converged = true;
            Frame::Converged.write(stream, &[])?;
        } else if !has_converged && !is_first && convergence.has_stalled(bytes) {
            return reject(format!(
                "the guest writes its disks faster than they can be copied: each round still has {} and takes {:.1} s; \
                 migrate it when it writes less, or raise `--migrate-bandwidth` or `--migrate-downtime`",
                format_size(bytes),
                duration.as_secs_f64()
            ));
        }
        is_first = false;
        std::thread::sleep(ROUND_INTERVAL);
    }
}

#[derive(Default)]
struct Convergence {
    smallest_round_bytes: Option<u64>,
    stalled_rounds: u32,
}

impl Convergence {
    fn has_stalled(&mut self, bytes: u64) -> bool {
        match self.smallest_round_bytes {
            Some(smallest) if bytes > smallest / 10 * 9 => self.stalled_rounds += 1,
            _ => (self.smallest_round_bytes, self.stalled_rounds) = (Some(bytes), 0),
        }
        self.stalled_rounds >= STALLED_ROUNDS_MAX
    }
}

struct Round<'a, S> {
    stream: &'a mut S,
    started: Instant,
    sent_bytes: u64,
    bytes_per_second: Option<u64>,
}

impl<S: Read + Write> Round<'_, S> {
    fn send_file(&mut self, file: usize, source: &SourceFile, ranges: Vec<Range<u64>>) -> Result {
        // The VMM writes with O_DIRECT, so a cached page could be stale.
        let (path, direct_file) = (&source.path, DirectFile::open(&source.path, false)?);
        let (seek_file, bytes) = (File::open(path).io_context("open", path)?, direct_file.size_bytes()?);
        Frame::Length { file, bytes }.write(self.stream, &[])?;
        for range in ranges {
            let (mut offset, end) = (range.start, range.end.min(bytes));
            while offset < end {
                let next_data = match seek(&seek_file, SeekFrom::Data(offset)) {
                    Ok(at) => (at - at % CHUNK_BYTES).clamp(offset, end),
                    Err(rustix::io::Errno::NXIO) => end,
                    Err(_) => offset,
                };
                if next_data > offset {
                    Frame::Zero { file, offset, len: next_data - offset }.write(self.stream, &[])?;
                    offset = next_data;
                    continue;
                }
                let piece = direct_file.read(offset, DATA_MAX_BYTES.min(end - offset) as usize)?;
                self.send_piece(file, offset, &piece)?;
                offset += piece.len() as u64;
            }
        }
        Ok(())
    }

    fn send_piece(&mut self, file: usize, start: u64, piece: &[u8]) -> Result {
        let chunks = piece.chunks(ZEROS.len()).map(|chunk| (chunk.len(), *chunk == ZEROS[..chunk.len()]));
        let mut sent_bytes = 0;
        for run in
            chunks.collect::<Vec<_>>().chunk_by(|(_, left_is_zero), (_, right_is_zero)| left_is_zero == right_is_zero)
        {
            let bytes = &piece[sent_bytes..sent_bytes + run.iter().map(|(len, _)| len).sum::<usize>()];
            let (offset, len) = (start + sent_bytes as u64, bytes.len() as u64);
            let (_, is_zero) = run[0];
            if is_zero {
                Frame::Zero { file, offset, len }.write(self.stream, &[])?;
            } else {
                Frame::Data { file, offset, len }.write(self.stream, bytes)?;
                self.sent_bytes += len;
            }
            sent_bytes += bytes.len();
        }
        if let Some(limit) = self.bytes_per_second {
            let minimum_duration = Duration::from_secs_f64(self.sent_bytes as f64 / limit.max(1) as f64);
            std::thread::sleep(minimum_duration.saturating_sub(self.started.elapsed()));
        }
        Ok(())
    }

    /// Waits until the target has synced the round. Returns its bytes of data and its duration.
    fn finish(self) -> Result<(u64, Duration)> {
        Frame::EndOfRound.write(self.stream, &[])?;
        match Frame::read(self.stream, &mut Vec::new())? {
            Frame::RoundFlushed => Ok((self.sent_bytes, self.started.elapsed())),
            _ => reject_unexpected_frame(),
        }
    }
}
