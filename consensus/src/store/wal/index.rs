//! A compact index of the write-ahead log: one mark every 64 KiB, with a scan between marks.
//!
//! A *run* is a range of one segment whose entries have ascending indexes. A truncation shortens the last runs, and
//! later entries start a new run, so a reader never sees a truncated entry.

use std::sync::Arc;

use super::WalError;
use super::record::{self, WalRecord};
use crate::store::disk::DiskFile;
use crate::types::Entry;

/// The distance between marks.
const MARK_INTERVAL_BYTES: u64 = 64 << 10;

struct EntryRun {
    segment: u64,
    file: Arc<dyn DiskFile>,
    /// Index of the first and the last entry.
    first_index: u64,
    last_index: u64,
    /// End of the last entry that was written into this run.
    end_offset: u64,
    /// (index, offset), ascending. The first is the run's first entry.
    marks: Vec<(u64, u64)>,
}

/// All runs, oldest first, contiguous by index.
#[derive(Default)]
pub struct WalIndex {
    runs: Vec<EntryRun>,
    /// The next entry starts a new run.
    was_truncated: bool,
}

/// The byte range to read for a range of entries. Created under the lock, and executed outside it.
#[derive(Clone)]
pub struct ReadPlan {
    segment: u64,
    file: Arc<dyn DiskFile>,
    first_index: u64,
    last_index: u64,
    start_offset: u64,
    end_offset: u64,
}

impl WalIndex {
    /// Indexes an entry. The caller has checked that its index is consecutive.
    pub fn add(&mut self, segment: u64, file: &Arc<dyn DiskFile>, index: u64, offset: u64, len: u64) {
        match self.runs.last_mut() {
            Some(run) if run.segment == segment && !self.was_truncated => {
                run.last_index = index;
                run.end_offset = offset + len;
                if run.marks.last().is_none_or(|(_, marked)| offset - marked >= MARK_INTERVAL_BYTES) {
                    run.marks.push((index, offset));
                }
            }
            _ => {
                let marks = vec![(index, offset)];
                let end_offset = offset + len;
                self.runs.push(EntryRun {
                    segment,
                    file: file.clone(),
                    first_index: index,
                    last_index: index,
                    end_offset,
                    marks,
                });
                self.was_truncated = false;
            }
        }
    }

    /// Removes the entries from `index` on.
    pub fn truncate_from(&mut self, index: u64) {
        while self.runs.last().is_some_and(|run| run.first_index >= index) {
            self.runs.pop();
        }
        if let Some(run) = self.runs.last_mut() {
            run.last_index = run.last_index.min(index.saturating_sub(1));
            run.marks.retain(|(marked, _)| *marked < index);
        }
        self.was_truncated = true;
    }

    /// Removes the runs that end before `index`.
    pub fn purge_before(&mut self, index: u64) {
        self.runs.retain(|run| run.last_index >= index);
    }

    /// Oldest segment that holds an entry which is still needed.
    pub fn oldest_segment(&self) -> Option<u64> {
        self.runs.iter().map(|run| run.segment).min()
    }

    /// The part of one run that contains the first entries of `from..=upto`, not much longer than the limit.
    pub fn plan_read(&self, first_index: u64, last_index: u64, limit_bytes: usize) -> Option<ReadPlan> {
        let run_index = self.runs.partition_point(|run| run.last_index < first_index);
        let run = self.runs.get(run_index).filter(|run| run.first_index <= first_index)?;
        let last_index = last_index.min(run.last_index);
        let mark = run.marks.partition_point(|(index, _)| *index <= first_index).saturating_sub(1);
        let start_offset = run.marks[mark].1;
        let is_past_range = |(index, offset): &(u64, u64)| {
            *index > last_index || (*index > first_index && (offset - start_offset) as usize >= limit_bytes)
        };
        let end_offset =
            run.marks[mark..].iter().copied().find(is_past_range).map_or(run.end_offset, |(_, offset)| offset);
        let file = run.file.clone();
        Some(ReadPlan { segment: run.segment, file, first_index, last_index, start_offset, end_offset })
    }
}

impl ReadPlan {
    /// Reads the planned entries, at least one, stopping after about `limit_bytes`.
    pub fn read(&self, limit_bytes: usize) -> Result<Vec<Entry>, WalError> {
        let mut bytes = vec![0; (self.end_offset - self.start_offset) as usize];
        self.file.read_at(self.start_offset, &mut bytes)?;
        let mut entries = Vec::new();
        let mut offset = 0;
        let mut taken_bytes = 0;
        while offset < bytes.len() {
            let damaged = |why: String| WalError::Damaged { segment: self.segment, why };
            let (_, record, record_bytes) = record::decode_prefix(&bytes[offset..]).map_err(|why| {
                damaged(format!("the record at byte {} is unreadable: {why}", self.start_offset + offset as u64))
            })?;
            offset += record_bytes;
            let WalRecord::Entry(entry) = record else { continue };
            let index = entry.log_id.index;
            if index < self.first_index {
                continue;
            }
            if index > self.last_index || (taken_bytes > 0 && taken_bytes + record_bytes > limit_bytes) {
                break;
            }
            let expected = self.first_index + entries.len() as u64;
            if index != expected {
                return Err(damaged(format!("entry {expected} is missing, entry {index} is in its place")));
            }
            taken_bytes += record_bytes;
            entries.push(entry);
        }
        match entries.is_empty() {
            false => Ok(entries),
            true => Err(WalError::Damaged {
                segment: self.segment,
                why: format!("entry {} is not where it was written", self.first_index),
            }),
        }
    }
}
