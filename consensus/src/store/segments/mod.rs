//! Event segments: the authoritative record of all events (docs/design/log.md).
//!
//! Applied batches accumulate in memory (the *tail*) and are then sealed into immutable files. Until then the Raft log
//! has them too, because it is purged only up to a snapshot, and a snapshot seals first. So a crash loses nothing:
//! replaying the log rebuilds the tail.

pub mod file;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use statemachine::Seq;
use statemachine::batch::{ChainHash, EncodedBatch, Head};
use statemachine::mutant::{self, Mutant};
use thiserror::Error;

use self::file::{SegmentFile, SegmentId};
use crate::store::disk::{Disk, DiskError};
use crate::store::index::EventIndex;

const OVERFULL_FACTOR: usize = 4;

#[derive(Debug, Error)]
pub enum SegmentError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "event segment {path} is damaged: {why}. {advice}",
        advice = super::REJOIN_ADVICE,
        path = path.display()
    )]
    Damaged { path: PathBuf, why: String },
    #[error(
        "event segment {first} to {last} is listed in the snapshot but missing. {advice}",
        advice = super::REJOIN_ADVICE
    )]
    Missing { first: Seq, last: Seq },
    #[error("batch {seq} has hash {found} in the log, but {stored} in a sealed segment")]
    Diverged { seq: Seq, found: ChainHash, stored: ChainHash },
    #[error("an event segment must contain at least one batch")]
    Empty,
}

/// A batch and its seq.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredBatch {
    pub seq: Seq,
    pub encoded: Arc<EncodedBatch>,
}

pub struct Segments {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    index: Arc<dyn EventIndex>,
    seal_threshold_bytes: usize,
    state: Mutex<SegmentsState>,
    /// Held while a segment is written, so that they are written one by one.
    seal_lock: Mutex<()>,
}

#[derive(Default)]
struct SegmentsState {
    /// Ascending by both first and last seq.
    sealed: Vec<SegmentFile>,
    /// The newest batches, contiguous: all unsealed ones, and some sealed ones.
    tail: VecDeque<StoredBatch>,
    tail_bytes: usize,
    unsealed_bytes: usize,
    seal_requested: bool,
}

impl SegmentsState {
    /// Head of the chain up to which segments are on disk.
    fn sealed_head(&self) -> Head {
        self.sealed.last().map_or(Head::default(), |segment| segment.head)
    }

    fn segment_of(&self, seq: Seq) -> Option<&SegmentFile> {
        let position = self.sealed.partition_point(|segment| segment.id.last < seq);
        self.sealed.get(position).filter(|segment| segment.id.first <= seq)
    }
}

impl Segments {
    /// Opens the directory. `named` are the segments of the current snapshot, which must all exist. Other segments are
    /// kept if they continue the chain, and otherwise removed as leftovers of an interrupted install.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        index: Arc<dyn EventIndex>,
        seal_threshold_bytes: usize,
        listed_segments: &[SegmentId],
    ) -> Result<Segments, SegmentError> {
        disk.create_dir_all(dir)?;
        let mut segments_on_disk = Vec::new();
        for name in disk.list(dir)? {
            let path = dir.join(&name);
            match name.ends_with(file::SUFFIX) {
                true => segments_on_disk.push(file::open(&disk, &path)?),
                false => disk.remove(&path)?,
            }
        }
        for id in listed_segments {
            if !segments_on_disk.iter().any(|segment| segment.id == *id) {
                return Err(SegmentError::Missing { first: id.first, last: id.last });
            }
        }
        let (sealed, leftovers) = select_contiguous(segments_on_disk, listed_segments);
        for leftover in leftovers {
            tracing::info!(segment = %leftover.path.display(), "removing a segment left by an interrupted snapshot");
            disk.remove(&leftover.path)?;
        }
        let state = SegmentsState { sealed, ..SegmentsState::default() };
        let dir = dir.to_owned();
        Ok(Segments { disk, dir, index, seal_threshold_bytes, state: Mutex::new(state), seal_lock: Mutex::new(()) })
    }

    fn state(&self) -> MutexGuard<'_, SegmentsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an applied batch. Returns true, once, when [`Self::seal_up_to`] should be called.
    pub fn push(&self, head: Head, sealed: &EncodedBatch) -> Result<bool, SegmentError> {
        let mut state = self.state();
        let sealed_head = state.sealed_head();
        if head.seq <= sealed_head.seq {
            // Sealed before a restart, applied again after it.
            if head.seq == sealed_head.seq && head.hash != sealed_head.hash {
                return Err(SegmentError::Diverged { seq: head.seq, found: head.hash, stored: sealed_head.hash });
            }
            return Ok(false);
        }
        let len = sealed.as_bytes().len();
        state.tail.push_back(StoredBatch { seq: head.seq, encoded: Arc::new(sealed.clone()) });
        state.tail_bytes += len;
        state.unsealed_bytes += len;
        let should_seal = state.unsealed_bytes >= self.seal_threshold_bytes && !state.seal_requested;
        state.seal_requested |= should_seal;
        Ok(should_seal)
    }

    /// Whether the unsealed batches far exceed one segment, so that the caller must seal synchronously.
    pub fn is_overfull(&self) -> bool {
        self.state().unsealed_bytes >= self.seal_threshold_bytes.saturating_mul(OVERFULL_FACTOR)
    }

    /// Makes all batches up to `upto` durable in sealed segments. Blocks.
    pub fn seal_up_to(&self, upto: Seq) -> Result<(), SegmentError> {
        let _guard = self.seal_lock.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let (previous, batches) = {
                let mut state = self.state();
                state.seal_requested = false;
                let previous = state.sealed_head();
                let unsealed = state.tail.iter().filter(|batch| batch.seq > previous.seq && batch.seq <= upto);
                let mut bytes = 0;
                let batches: Vec<StoredBatch> = unsealed
                    .take_while(|batch| {
                        let is_below_limit = bytes < self.seal_threshold_bytes;
                        bytes += batch.encoded.as_bytes().len();
                        is_below_limit
                    })
                    .cloned()
                    .collect();
                (previous, batches)
            };
            if batches.is_empty() {
                return Ok(());
            }
            let (segment, marks) = file::write(&self.disk, &self.dir, previous, &batches)?;
            self.index.add(&segment.id, &marks);
            let mut state = self.state();
            let bytes: usize = batches.iter().map(|batch| batch.encoded.as_bytes().len()).sum();
            state.unsealed_bytes = state.unsealed_bytes.saturating_sub(bytes);
            insert_segment(&mut state.sealed, segment);
            self.trim_tail(&mut state);
        }
    }

    /// Evicts sealed batches only above the size limit, because subscribers mostly read the end of the stream.
    fn trim_tail(&self, state: &mut SegmentsState) {
        let sealed = state.sealed_head().seq;
        while state.tail_bytes > self.seal_threshold_bytes
            && state.tail.front().is_some_and(|batch| batch.seq <= sealed)
        {
            if let Some(batch) = state.tail.pop_front() {
                state.tail_bytes -= batch.encoded.as_bytes().len();
            }
        }
    }

    /// First seq that is served.
    pub fn oldest_seq(&self) -> Seq {
        let state = self.state();
        let sealed = state.sealed.first().map(|segment| segment.id.first);
        sealed.or(state.tail.front().map(|batch| batch.seq)).unwrap_or(Seq(1))
    }

    /// Head of the chain up to which everything is in synced segments.
    pub fn sealed_head(&self) -> Head {
        self.state().sealed_head()
    }

    /// The sealed segments that cover the chain up to `upto`.
    pub fn ids_up_to(&self, upto: Seq) -> Vec<SegmentId> {
        let state = self.state();
        state.sealed.iter().map(|segment| segment.id).filter(|id| id.first <= upto).collect()
    }

    /// The batches after `after`, if they are in memory.
    pub fn read_tail(
        &self,
        after: Seq,
        upto: Seq,
        limit_batches: usize,
        limit_bytes: usize,
    ) -> Option<Vec<StoredBatch>> {
        let state = self.state();
        let front = state.tail.front()?.seq;
        if after.next() < front || after >= upto {
            return None;
        }
        let mut batches = Vec::new();
        let mut bytes = 0;
        for batch in state.tail.range(((after.0 + 1 - front.0) as usize).min(state.tail.len())..) {
            bytes += batch.encoded.as_bytes().len();
            if batch.seq > upto || batches.len() >= limit_batches || (!batches.is_empty() && bytes > limit_bytes) {
                break;
            }
            batches.push(batch.clone());
        }
        (!batches.is_empty()).then_some(batches)
    }

    /// Batches after `after` from the segment that holds the next one. Empty when no segment does. Blocks.
    pub fn read_sealed(
        &self,
        after: Seq,
        limit_batches: usize,
        limit_bytes: usize,
    ) -> Result<Vec<StoredBatch>, SegmentError> {
        let Some(segment) = self.state().segment_of(after.next()).cloned() else {
            return Ok(Vec::new());
        };
        let mark = self.index.find(&segment.id, after.next());
        if let Some(mark) = mark
            && let Ok(Some(batches)) = segment.read(Some(mark), after, limit_batches, limit_bytes)
        {
            return Ok(batches);
        }
        // The index lacks this segment or is wrong, so rebuild its marks from the segment.
        self.index.add(&segment.id, &segment.build_index_marks()?);
        let batches = segment.read(None, after, limit_batches, limit_bytes)?;
        batches.ok_or_else(|| SegmentError::Damaged {
            path: segment.path.clone(),
            why: format!("batch {} is not in it", after.next()),
        })
    }

    /// A chunk of a segment, for a peer that pulls it.
    pub fn read_chunk(&self, id: &SegmentId, offset: u64, max: u64) -> Result<Option<Vec<u8>>, SegmentError> {
        let segment = self.state().sealed.iter().find(|segment| segment.id == *id).cloned();
        segment.map(|segment| segment.read_chunk(offset, max)).transpose()
    }

    pub fn contains(&self, id: &SegmentId) -> bool {
        self.state().sealed.iter().any(|segment| segment.id == *id)
    }

    /// Adopts segments whose verified, synced files were moved into the directory, and drops the tail up to `head`.
    /// Returns the segments that now lie before a gap, for [`Self::discard`] once no manifest lists them.
    pub fn install(&self, ids: &[SegmentId], head: Head) -> Result<Vec<SegmentFile>, SegmentError> {
        let _guard = self.seal_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut added = Vec::new();
        for id in ids.iter().filter(|id| !self.contains(id)) {
            added.push(file::open(&self.disk, &self.dir.join(id.file_name()))?);
        }
        let mut state = self.state();
        if mutant::is_on(Mutant::SegmentDroppedAtInstall) {
            added.pop();
        }
        added.into_iter().for_each(|segment| insert_segment(&mut state.sealed, segment));
        let before_gap = drain_before_gap(&mut state.sealed);
        if state.sealed_head().seq >= head.seq {
            state.tail.clear();
            state.tail_bytes = 0;
            state.unsealed_bytes = 0;
        }
        Ok(before_gap)
    }

    /// Removes the segments that have no batch after this seq.
    pub fn trim(&self, upto: Seq) -> Result<(), SegmentError> {
        let _guard = self.seal_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state();
        // Keep the last segment, because the next one continues its chain.
        let trimmed =
            state.sealed.partition_point(|segment| segment.id.last <= upto).min(state.sealed.len().max(1) - 1);
        let trimmed: Vec<SegmentFile> = state.sealed.drain(..trimmed).collect();
        while state.tail.front().is_some_and(|batch| batch.seq <= upto) {
            if let Some(batch) = state.tail.pop_front() {
                state.tail_bytes -= batch.encoded.as_bytes().len();
            }
        }
        drop(state);
        self.discard(&trimmed)
    }

    /// Removes the files of segments that are no longer served.
    pub fn discard(&self, segments: &[SegmentFile]) -> Result<(), SegmentError> {
        for segment in segments {
            self.index.remove(&segment.id);
            self.disk.remove(&segment.path)?;
        }
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn close_index(&self) {
        self.index.close();
    }
}

/// Splits segments into those to serve and those to remove at start: unlisted ones that do not continue the chain, and
/// those before a gap.
pub fn select_contiguous(
    mut segments_on_disk: Vec<SegmentFile>,
    listed_segments: &[SegmentId],
) -> (Vec<SegmentFile>, Vec<SegmentFile>) {
    segments_on_disk.sort_by_key(|segment| (segment.id.last, segment.id.first));
    let mut sealed: Vec<SegmentFile> = Vec::new();
    for segment in &segments_on_disk {
        let next = sealed.last().map_or(Seq(1), |last| last.id.last.next());
        let continues_chain = segment.id.first <= next && segment.id.last >= next;
        if continues_chain || listed_segments.contains(&segment.id) {
            insert_segment(&mut sealed, segment.clone());
        }
    }
    drain_before_gap(&mut sealed);
    let leftovers = segments_on_disk
        .into_iter()
        .filter(|segment| !sealed.iter().any(|selected| selected.id == segment.id))
        .collect();
    (sealed, leftovers)
}

/// Inserts a segment and drops those that it contains, so that both first and last seqs ascend.
fn insert_segment(sealed: &mut Vec<SegmentFile>, segment: SegmentFile) {
    sealed.retain(|other| other.id.first < segment.id.first || other.id.last > segment.id.last);
    let position = sealed.partition_point(|other| other.id.last < segment.id.last);
    sealed.insert(position, segment);
}

/// Removes and returns the segments before the last gap. A gap arises if an installed snapshot was trimmed beyond the
/// end of this host's events.
fn drain_before_gap(sealed: &mut Vec<SegmentFile>) -> Vec<SegmentFile> {
    let gap = sealed.windows(2).rposition(|pair| pair[1].id.first > pair[0].id.last.next());
    gap.map_or_else(Vec::new, |gap| sealed.drain(..=gap).collect())
}
