//! The index of event segments: the offset in a segment at which to start reading (ADR 0002).
//!
//! The index is rebuilt from the segments whenever it is missing, stale or wrong, so it may lose data at any time. Each
//! mark that it returns is verified against the batch at that offset.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use statemachine::Seq;

use super::disk::Disk;
use super::segments::file::SegmentId;

const KEY_HASH_OFFSET: usize = 8;
const KEY_SEQ_OFFSET: usize = 16;
const KEY_BYTES: usize = 24;

const FLUSH_INTERVAL_MS: u64 = 1000;

pub trait EventIndex: Send + Sync + 'static {
    /// Records marks for a segment: (seq, offset) of batch starts, ascending.
    fn add(&self, segment: &SegmentId, marks: &[(Seq, u64)]);

    /// The last mark of the segment at or before `seq`; `None` when the segment is not known.
    fn find(&self, segment: &SegmentId, seq: Seq) -> Option<(Seq, u64)>;

    /// Removes the marks of a deleted segment.
    fn remove(&self, segment: &SegmentId);

    /// Closes the files. Lookups return `None` afterwards.
    fn close(&self);
}

/// Segment, then seq: the marks of a segment are one range of keys.
fn key(segment: &SegmentId, seq: Seq) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    // Include 8 bytes of the content hash, so that stale entries of another segment do not match.
    key[..KEY_HASH_OFFSET].copy_from_slice(&segment.first.0.to_be_bytes());
    key[KEY_HASH_OFFSET..KEY_SEQ_OFFSET].copy_from_slice(&segment.hash[..KEY_SEQ_OFFSET - KEY_HASH_OFFSET]);
    key[KEY_SEQ_OFFSET..].copy_from_slice(&seq.0.to_be_bytes());
    key
}

fn seq_of(key: &[u8]) -> Option<Seq> {
    Some(Seq(u64::from_be_bytes(*key.get(KEY_SEQ_OFFSET..)?.first_chunk::<8>()?)))
}

/// In memory: for simulation, for tests, and when sled cannot be opened.
#[derive(Default)]
pub struct MemoryIndex {
    marks: Mutex<BTreeMap<[u8; KEY_BYTES], u64>>,
}

impl EventIndex for MemoryIndex {
    fn add(&self, segment: &SegmentId, marks: &[(Seq, u64)]) {
        let mut map = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        map.extend(marks.iter().map(|(seq, offset)| (key(segment, *seq), *offset)));
    }

    fn find(&self, segment: &SegmentId, seq: Seq) -> Option<(Seq, u64)> {
        let map = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        let (mark_key, offset) = map.range(key(segment, Seq::ZERO)..=key(segment, seq)).next_back()?;
        Some((seq_of(mark_key)?, *offset))
    }

    fn remove(&self, segment: &SegmentId) {
        let mut map = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        map.retain(|key, _| *key < self::key(segment, Seq::ZERO) || *key > self::key(segment, Seq(u64::MAX)));
    }

    fn close(&self) {}
}

/// In sled, with a small cache.
pub struct SledIndex {
    tree: Mutex<Option<sled::Tree>>,
    dir: PathBuf,
}

/// sled's default cache is 1 GiB; the marks of 10 million events are a few MiB.
const CACHE_BYTES: u64 = 4 << 20;

impl SledIndex {
    /// Opens the index in a directory. Deletes and recreates an index that sled cannot read.
    pub fn open(disk: &dyn Disk, dir: &Path) -> Result<SledIndex, sled::Error> {
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(Some(FLUSH_INTERVAL_MS));
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()?.open_tree("marks")));
        let tree = match opened {
            Ok(Ok(tree)) => tree,
            Ok(Err(sled::Error::Io(error))) if error.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(sled::Error::Io(error));
            }
            // sled panics on some damage; either way only an index is lost.
            Ok(Err(_)) | Err(_) => {
                tracing::warn!(dir = %dir.display(), "the event index is unreadable; rebuilding it from the segments");
                disk.remove_dir_all(dir).map_err(|error| sled::Error::Io(error.into()))?;
                config.open()?.open_tree("marks")?
            }
        };
        Ok(SledIndex { tree: Mutex::new(Some(tree)), dir: dir.to_owned() })
    }

    fn tree(&self) -> Option<sled::Tree> {
        self.tree.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn disable_after_error(&self, operation: &str, error: &sled::Error) {
        tracing::warn!(dir = %self.dir.display(), "the event index cannot {operation} ({error}); reads go to the segments");
        self.close();
    }
}

impl EventIndex for SledIndex {
    fn add(&self, segment: &SegmentId, marks: &[(Seq, u64)]) {
        let Some(tree) = self.tree() else { return };
        let mut batch = sled::Batch::default();
        for (seq, offset) in marks {
            batch.insert(&key(segment, *seq), &offset.to_be_bytes());
        }
        if let Err(error) = tree.apply_batch(batch) {
            self.disable_after_error("be written", &error);
        }
    }

    fn find(&self, segment: &SegmentId, seq: Seq) -> Option<(Seq, u64)> {
        let tree = self.tree()?;
        match tree.range(key(segment, Seq::ZERO)..=key(segment, seq)).next_back()? {
            Ok((mark_key, offset)) => Some((seq_of(&mark_key)?, u64::from_be_bytes(*offset.first_chunk::<8>()?))),
            Err(error) => {
                self.disable_after_error("be read", &error);
                None
            }
        }
    }

    fn remove(&self, segment: &SegmentId) {
        let Some(tree) = self.tree() else { return };
        let mut batch = sled::Batch::default();
        for mark_key in tree.range(key(segment, Seq::ZERO)..=key(segment, Seq(u64::MAX))).keys() {
            match mark_key {
                Ok(mark_key) => batch.remove(mark_key),
                Err(error) => return self.disable_after_error("be read", &error),
            }
        }
        if let Err(error) = tree.apply_batch(batch) {
            self.disable_after_error("be written", &error);
        }
    }

    fn close(&self) {
        self.tree.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}
