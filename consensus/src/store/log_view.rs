//! The readers' view of the log: the newest entries in memory, and an index into the write-ahead log for the others.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::store::disk::DiskFile;
use crate::store::wal::WalObserver;
use crate::store::wal::index::{ReadPlan, WalIndex};
use crate::types::{Entry, LogId, Payload, Vote};

/// The memory overhead of an entry in addition to its batches.
const ENTRY_OVERHEAD_BYTES: usize = 128;

pub struct LogView {
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub index: WalIndex,
    /// Index of the oldest entry; meaningful while there is one.
    first_index: u64,
    /// The newest entries, contiguous up to `last`. Includes every entry that is not durable yet.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    cache_limit_bytes: usize,
    /// Entries below this index are in the write-ahead log.
    durable_end: u64,
}

/// Where the entries of a range come from.
pub enum EntrySource {
    Memory(Vec<Entry>),
    Disk(ReadPlan),
    Missing,
}

impl LogView {
    pub fn new(cache_limit_bytes: usize) -> LogView {
        LogView {
            purged: None,
            last: None,
            vote: None,
            committed: None,
            index: WalIndex::default(),
            first_index: 0,
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_limit_bytes,
            durable_end: 0,
        }
    }

    /// Adds an entry at the end, readable at once.
    pub fn push(&mut self, entry: Entry) {
        if self.is_empty() {
            self.first_index = entry.log_id.index;
        }
        self.last = Some(entry.log_id);
        self.cache_bytes += entry_bytes(&entry);
        self.cache.push_back(entry);
    }

    /// The index that the next entry must have. `None` for a log that never had an entry, which accepts any.
    pub fn next_index(&self) -> Option<u64> {
        self.last.map(|last| last.index + 1)
    }

    /// The part of `start..end` that is in the log.
    pub fn clamp(&self, start: u64, end: u64) -> (u64, u64) {
        match self.last {
            Some(last) if !self.is_empty() => (start.max(self.first_index), end.min(last.index + 1)),
            _ => (start, start),
        }
    }

    /// The first entries of a clamped, non-empty range: about `limit_bytes` of them, at least one.
    pub fn locate_entries(&self, start: u64, end: u64, limit_bytes: usize) -> EntrySource {
        let first_cached_index = self.cache.front().map_or(u64::MAX, |entry| entry.log_id.index);
        if start < first_cached_index {
            let upto = (end - 1).min(first_cached_index - 1);
            return self.index.plan_read(start, upto, limit_bytes).map_or(EntrySource::Missing, EntrySource::Disk);
        }
        let mut entries = Vec::new();
        let mut taken_bytes = 0;
        for entry in self.cache.range((start - first_cached_index) as usize..(end - first_cached_index) as usize) {
            let bytes = entry_bytes(entry);
            if taken_bytes > 0 && taken_bytes + bytes > limit_bytes {
                break;
            }
            taken_bytes += bytes;
            entries.push(entry.clone());
        }
        EntrySource::Memory(entries)
    }

    /// Drops entries after `last`.
    pub fn truncate(&mut self, last: Option<LogId>) {
        // Purged entries are in a snapshot, so the log cannot end before them.
        let last = last.filter(|last| self.purged.is_none_or(|purged| purged.index < last.index)).or(self.purged);
        let first_removed = last.map_or(0, |last| last.index + 1);
        if self.last.is_none_or(|current_last| current_last.index < first_removed) {
            return;
        }
        while self.cache.back().is_some_and(|entry| entry.log_id.index >= first_removed) {
            self.evict_newest();
        }
        self.first_index = self.first_index.min(first_removed);
        self.last = last;
    }

    /// Drops entries up to `purged`.
    pub fn purge(&mut self, purged: LogId) {
        if self.purged.is_some_and(|already_purged| already_purged.index >= purged.index) {
            return;
        }
        while self.cache.front().is_some_and(|entry| entry.log_id.index <= purged.index) {
            self.evict_oldest();
        }
        self.purged = Some(purged);
        self.first_index = purged.index + 1;
        if self.last.is_none_or(|last| last.index <= purged.index) {
            self.last = Some(purged);
        }
    }

    /// Marks the entries below `end` as durable, which allows evicting them from the cache.
    pub fn mark_durable_upto(&mut self, end: u64) {
        self.durable_end = end;
        while self.cache_bytes > self.cache_limit_bytes
            && self.cache.front().is_some_and(|entry| entry.log_id.index < end)
        {
            self.evict_oldest();
        }
    }

    /// Whether an entry is on disk, or was purged behind a snapshot that is.
    pub fn is_durable(&self, index: u64) -> bool {
        index < self.durable_end || self.purged.is_some_and(|purged| index <= purged.index)
    }

    pub fn durable_end(&self) -> u64 {
        self.durable_end
    }

    fn is_empty(&self) -> bool {
        self.last.is_none() || self.last == self.purged
    }

    fn evict_oldest(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= entry_bytes(&entry);
        }
    }

    fn evict_newest(&mut self) {
        if let Some(entry) = self.cache.pop_back() {
            self.cache_bytes -= entry_bytes(&entry);
        }
    }
}

pub fn entry_bytes(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match &entry.payload {
            Payload::Normal(proposal) => proposal.size_bytes(),
            Payload::Blank | Payload::Membership(_) => 0,
        }
}

/// Rebuilds the view while the write-ahead log is opened.
pub struct RecoveryObserver<'a>(pub &'a mut LogView);

impl WalObserver for RecoveryObserver<'_> {
    fn on_entry(
        &mut self,
        segment: u64,
        file: &Arc<dyn DiskFile>,
        entry: &Entry,
        offset: u64,
        len: u64,
    ) -> Result<(), String> {
        let index = entry.log_id.index;
        if let Some(next) = self.0.next_index()
            && next != index
        {
            return Err(format!("entry {next} is missing, entry {index} is in its place"));
        }
        self.0.index.add(segment, file, index, offset, len);
        self.0.push(entry.clone());
        self.0.mark_durable_upto(index + 1);
        Ok(())
    }

    fn on_truncate(&mut self, last: Option<LogId>) {
        self.0.truncate(last);
        self.0.index.truncate_from(last.map_or(0, |last| last.index + 1));
    }

    fn on_reset(&mut self, purged: LogId) {
        self.0.purge(purged);
        self.0.index.truncate_from(0);
    }
}

/// Indexes what the writer has made durable. The rest of the view was already updated.
pub struct DurableIndexer<'a>(pub &'a std::sync::Mutex<LogView>);

impl DurableIndexer<'_> {
    fn view(&self) -> std::sync::MutexGuard<'_, LogView> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl WalObserver for DurableIndexer<'_> {
    fn on_entry(
        &mut self,
        segment: u64,
        file: &Arc<dyn DiskFile>,
        entry: &Entry,
        offset: u64,
        len: u64,
    ) -> Result<(), String> {
        let index = entry.log_id.index;
        let mut view = self.view();
        view.index.add(segment, file, index, offset, len);
        view.mark_durable_upto(index + 1);
        Ok(())
    }

    fn on_truncate(&mut self, last: Option<LogId>) {
        let first_removed = last.map_or(0, |last| last.index + 1);
        let mut view = self.view();
        view.index.truncate_from(first_removed);
        let end = view.durable_end().min(first_removed);
        view.mark_durable_upto(end);
    }

    fn on_reset(&mut self, purged: LogId) {
        let mut view = self.view();
        view.index.truncate_from(0);
        view.mark_durable_upto(purged.index + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_is_readable_after_a_truncation_before_the_first_entry() {
        let id = |index| LogId::new_term_index(3, index);
        let entry = |index| Entry { log_id: id(index), payload: Payload::Blank };
        for (purged, next) in [(Some(id(9)), 10), (None, 2)] {
            let mut view = LogView::new(1 << 20);
            purged.into_iter().for_each(|purged| view.purge(purged));
            view.push(entry(10));
            view.truncate(Some(id(1)));
            assert_eq!(view.next_index(), Some(next));
            view.push(entry(next));
            assert_eq!(view.clamp(0, u64::MAX), (next, next + 1));
        }
    }
}
