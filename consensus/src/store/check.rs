//! `quorate host store check` verifies a whole data directory. `quorate host store rebuild` regenerates what can be
//! derived from the event segments.
//!
//! A check is read-only: files that would be modified by opening them (redb repairs itself, a torn tail is truncated)
//! are opened as in-memory copies. The segments are folded from the first event, and the snapshot's state must match
//! the result bit for bit. So a host's state can always be verified against its events, and rebuilt from them.
//!
//! Votes and the Raft log cannot be rebuilt. A host that lost them could break its Raft promises, and must join again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use statemachine::batch::Head;
use statemachine::fold::Applied;
use statemachine::{Fold, Seq};

use super::StoreError;
use super::disk::Disk;
use super::index::{EventIndex, SledIndex};
use super::log_view::{LogView, RecoveryObserver};
use super::memory_disk::MemoryDisk;
use super::meta::{Meta, MetaValues};
use super::segments;
use super::segments::file::{self, SegmentFile, SegmentId};
use super::snapshot::{Manifest, Snapshots};
use super::wal::Wal;
use crate::platform::RealDisk;
use crate::types::LogId;

/// The components of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorePart {
    /// Votes and log markers, `meta.redb`.
    Votes,
    /// The Raft log, `wal/`.
    Log,
    /// Events, `segments/`.
    Events,
    /// The snapshot's manifest and state, `snapshots/`.
    State,
    /// Read offsets into the segments, `index/`. Not checked, because each lookup is verified when it is used.
    Index,
}

impl StorePart {
    pub fn name(self) -> &'static str {
        match self {
            StorePart::Votes => "votes and markers",
            StorePart::Log => "raft log",
            StorePart::Events => "event segments",
            StorePart::State => "snapshot",
            StorePart::Index => "event index",
        }
    }
}

/// The check result for one part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartReport {
    pub part: StorePart,
    pub files: usize,
    pub bytes: u64,
    /// A description of its content.
    pub summary: String,
    /// The damage found, if any.
    pub damage: Option<String>,
    /// Whether [`Inspection::rebuild`] can regenerate it.
    pub can_be_rebuilt: bool,
}

impl PartReport {
    fn new(part: StorePart) -> PartReport {
        PartReport { part, files: 0, bytes: 0, summary: String::new(), damage: None, can_be_rebuilt: false }
    }
}

/// Called with the bytes of events read so far, and the total.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);

/// A locked data directory.
pub struct Inspection {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    _lock: Box<dyn std::any::Any + Send + Sync>,
}

/// The result of folding the events.
struct ReplayedEvents {
    segments: Vec<SegmentFile>,
    /// The head after the last batch read. `None` before the first batch of a trimmed stream.
    head: Option<Head>,
    /// `None` if the stream was trimmed, because the fold depends on the missing events.
    fold: Option<Fold>,
    /// Head and fold of the chain at the snapshot's seq, when the events reach it.
    head_at_snapshot: Option<Head>,
    fold_at_snapshot: Option<Fold>,
}

impl Inspection {
    /// Takes the directory's lock: hostd must be stopped.
    pub fn begin(dir: &Path) -> Result<Inspection, StoreError> {
        Self::begin_on(Arc::new(RealDisk), dir)
    }

    /// Like [`Inspection::begin`], on a given disk.
    pub fn begin_on(disk: Arc<dyn Disk>, dir: &Path) -> Result<Inspection, StoreError> {
        if !disk.exists(dir)? {
            return Err(StoreError::NoStore { path: dir.to_owned() });
        }
        let lock = super::lock(disk.as_ref(), dir)?;
        Ok(Inspection { dir: dir.to_owned(), disk, _lock: lock })
    }

    /// Reads and verifies all parts.
    pub fn check(&self, progress: Progress<'_>) -> Result<Vec<PartReport>, StoreError> {
        let (mut state, manifest) = self.check_state()?;
        let (events, replayed) = self.check_events(manifest.as_ref(), progress)?;
        verify_state(&mut state, manifest.as_ref(), replayed.as_ref());
        let (votes, values) = self.check_votes()?;
        let (mut log, last) = self.check_log()?;
        if let Some(values) = values.filter(|_| log.damage.is_none()) {
            let applied = manifest.as_ref().and_then(|manifest| manifest.last_applied);
            let loss_check = super::check_no_acknowledged_loss(&values, last, applied);
            log.damage = loss_check.err().map(|error| error.to_string());
        }
        Ok(vec![votes, log, events, state, self.check_index()?])
    }

    /// Rebuilds the index, and the snapshot's state if it is damaged. Returns a description of each action.
    pub fn rebuild(&self, progress: Progress<'_>) -> Result<Vec<String>, StoreError> {
        let (mut state, manifest) = self.check_state()?;
        let (events, replayed) = self.check_events(manifest.as_ref(), progress)?;
        verify_state(&mut state, manifest.as_ref(), replayed.as_ref());
        let (None, Some(replayed)) = (&events.damage, replayed) else {
            let why = events.damage.unwrap_or_default();
            return Err(StoreError::CannotRebuild { why: format!("the event segments are damaged: {why}") });
        };
        let mut actions = Vec::new();
        if let Some(damage) = state.damage {
            let (Some(manifest), Some(fold), true) = (manifest, &replayed.fold_at_snapshot, state.can_be_rebuilt)
            else {
                return Err(StoreError::CannotRebuild { why: format!("the snapshot is damaged: {damage}") });
            };
            Snapshots::rewrite_state(self.disk.as_ref(), &self.dir.join("snapshots"), &manifest, fold)?;
            actions.push(format!("rebuilt the state at seq {} from the events ({damage})", manifest.head.seq));
        }
        if self.disk.is_real() {
            let dir = self.dir.join("index");
            self.disk.remove_dir_all(&dir)?;
            let index = SledIndex::open(self.disk.as_ref(), &dir)
                .map_err(|error| StoreError::CannotRebuild { why: format!("sled: {error}") })?;
            let mut mark_count = 0;
            for segment in &replayed.segments {
                let segment_marks = segment.build_index_marks()?;
                mark_count += segment_marks.len();
                index.add(&segment.id, &segment_marks);
            }
            index.close();
            actions
                .push(format!("rebuilt the event index: {mark_count} marks in {} segments", replayed.segments.len()));
        }
        Ok(actions)
    }

    fn files(&self, subdirectory: &str) -> Result<Vec<PathBuf>, StoreError> {
        let dir = self.dir.join(subdirectory);
        if !self.disk.exists(&dir)? {
            return Ok(Vec::new());
        }
        Ok(self.disk.list(&dir)?.into_iter().map(|name| dir.join(name)).collect())
    }

    /// Copies the files to memory, where opening them may write.
    fn copy_to_memory(&self, paths: &[PathBuf]) -> Result<(Arc<MemoryDisk>, u64), StoreError> {
        let copy = MemoryDisk::new();
        let mut bytes = 0;
        for path in paths {
            let content = self.disk.read(path)?;
            bytes += content.len() as u64;
            copy.create(path)?.write_at(0, &content)?;
        }
        Ok((Arc::new(copy), bytes))
    }

    fn check_votes(&self) -> Result<(PartReport, Option<MetaValues>), StoreError> {
        let path = self.dir.join("meta.redb");
        let mut finding = PartReport::new(StorePart::Votes);
        if !self.disk.exists(&path)? {
            let has_log = !self.files("wal")?.is_empty();
            finding.summary = "nothing".to_owned();
            finding.damage = has_log.then(|| "it is missing: this host has lost its votes".to_owned());
            return Ok((finding, None));
        }
        let (copy, bytes) = self.copy_to_memory(std::slice::from_ref(&path))?;
        (finding.files, finding.bytes) = (1, bytes);
        Ok(match Meta::open(copy.as_ref(), &path) {
            Ok((_, values)) => {
                let vote = values.vote.map_or("no vote".to_owned(), |vote| format!("vote {vote}"));
                let index = values.committed.map_or(0, |committed| committed.index);
                finding.summary = format!("{vote}, committed up to entry {index}");
                (finding, Some(values))
            }
            Err(error) => {
                finding.damage = Some(error.to_string());
                (finding, None)
            }
        })
    }

    fn check_log(&self) -> Result<(PartReport, Option<LogId>), StoreError> {
        let paths = self.files("wal")?;
        let (copy, bytes) = self.copy_to_memory(&paths)?;
        let mut finding = PartReport { files: paths.len(), bytes, ..PartReport::new(StorePart::Log) };
        let mut view = LogView::new(0);
        if !paths.is_empty() {
            match Wal::open(copy, &self.dir.join("wal"), 1 << 20, &mut RecoveryObserver(&mut view)) {
                Ok((_, opened)) if opened.truncated_torn_tail => {
                    finding.summary = "; its last write is incomplete, and is truncated at the next start".to_owned();
                }
                Ok(_) => {}
                Err(error) => finding.damage = Some(error.to_string()),
            }
        }
        let last = view.last.map_or("no entry".to_owned(), |last| format!("entries up to {}", last.index));
        finding.summary.insert_str(0, &last);
        Ok((finding, view.last))
    }

    fn check_state(&self) -> Result<(PartReport, Option<Manifest>), StoreError> {
        let paths = self.files("snapshots")?;
        let mut finding = PartReport { files: paths.len(), ..PartReport::new(StorePart::State) };
        for path in &paths {
            finding.bytes += self.disk.open(path)?.len()?;
        }
        let dir = self.dir.join("snapshots");
        let manifest = match Snapshots::read_manifest(self.disk.as_ref(), &dir) {
            Ok(Some(manifest)) => manifest,
            Ok(None) => {
                finding.summary = "nothing yet".to_owned();
                return Ok((finding, None));
            }
            Err(error) => {
                finding.damage = Some(error.to_string());
                return Ok((finding, None));
            }
        };
        finding.summary = format!("state at seq {}, digest {}", manifest.head.seq, manifest.digest);
        finding.damage = Snapshots::load(self.disk.as_ref(), &dir).err().map(|error| error.to_string());
        Ok((finding, Some(manifest)))
    }

    /// Reads and folds every event.
    fn check_events(
        &self,
        manifest: Option<&Manifest>,
        progress: Progress<'_>,
    ) -> Result<(PartReport, Option<ReplayedEvents>), StoreError> {
        let paths = self.files("segments")?.into_iter().filter(|path| path.to_string_lossy().ends_with(file::SUFFIX));
        let mut finding = PartReport::new(StorePart::Events);
        let mut segments = Vec::new();
        for path in paths {
            finding.files += 1;
            match file::open(&self.disk, &path) {
                Ok(segment) => segments.push(segment),
                Err(error) => finding.damage = finding.damage.or(Some(error.to_string())),
            }
        }
        let listed_segments: &[SegmentId] = manifest.map_or(&[], |manifest| &manifest.segments);
        if let Some(missing) = listed_segments.iter().find(|id| !segments.iter().any(|segment| segment.id == **id)) {
            let why = format!("{} is listed in the snapshot but missing", missing.file_name());
            finding.damage = finding.damage.or(Some(why));
        }
        finding.bytes = segments.iter().map(|segment| segment.id.bytes).sum();
        if finding.damage.is_some() {
            return Ok((finding, None));
        }
        // Ignore leftover segments, which the next start would remove.
        let (segments, _) = segments::select_contiguous(segments, listed_segments);
        let first = segments.first().map_or(Seq(1), |segment| segment.id.first);
        let (head, fold) = match first == Seq(1) {
            true => (Some(Head::default()), Some(Fold::default())),
            false => (None, None),
        };
        let mut replayed =
            ReplayedEvents { segments: Vec::new(), head, fold, head_at_snapshot: None, fold_at_snapshot: None };
        let mut bytes_read = 0;
        for segment in segments {
            if let Err(damage) = replayed.replay_segment(&segment, manifest) {
                finding.damage = Some(format!("{}: {damage}", segment.path.display()));
                return Ok((finding, None));
            }
            bytes_read += segment.id.bytes;
            progress(bytes_read, finding.bytes);
            replayed.segments.push(segment);
        }
        let last = replayed.head.map_or(Seq::ZERO, |head| head.seq);
        finding.summary = match &replayed.fold {
            Some(_) => format!("batches 1 to {last}"),
            None => format!("batches {first} to {last}; older ones are trimmed, so only the hash chain is verified"),
        };
        Ok((finding, Some(replayed)))
    }

    fn check_index(&self) -> Result<PartReport, StoreError> {
        let summary = "only an index; verified on each use".to_owned();
        Ok(PartReport {
            files: self.files("index")?.len(),
            summary,
            can_be_rebuilt: true,
            ..PartReport::new(StorePart::Index)
        })
    }
}

impl ReplayedEvents {
    /// Verifies and folds a segment's batches, and saves the fold at the snapshot's head.
    fn replay_segment(&mut self, segment: &SegmentFile, manifest: Option<&Manifest>) -> Result<(), String> {
        let bytes = segment.read_chunk(0, segment.id.bytes).map_err(|error| error.to_string())?;
        if !file::verify(&bytes, &segment.id) {
            return Err("its content does not match the hash in its seal".to_owned());
        }
        let previous_seq = Seq(segment.id.first.0.saturating_sub(1));
        if let Some(head) = self.head.filter(|head| previous_seq > head.seq) {
            return Err(format!("it starts at {}, but the previous segment ends at {}", segment.id.first, head.seq));
        }
        let batches = segment.read(None, previous_seq, usize::MAX, usize::MAX).map_err(|error| error.to_string())?;
        for stored in batches.unwrap_or_default() {
            // Segments may overlap, because an installed snapshot has its own segment boundaries.
            if self.head.is_some_and(|head| stored.seq <= head.seq) {
                continue;
            }
            let previous = stored.encoded.previous_head().map_err(|error| format!("batch {}: {error}", stored.seq))?;
            if self.head.is_some_and(|head| previous != head) {
                return Err(format!("batch {} does not follow the previous batch", stored.seq));
            }
            let head = Head { seq: stored.seq, hash: stored.encoded.hash() };
            self.head = Some(head);
            let is_snapshot_seq = manifest.is_some_and(|manifest| manifest.head.seq == stored.seq);
            self.head_at_snapshot = self.head_at_snapshot.or(is_snapshot_seq.then_some(head));
            let Some(fold) = &mut self.fold else { continue };
            match fold.apply_encoded(&stored.encoded) {
                Ok(Applied::Applied(seq)) if seq == stored.seq => {}
                other => return Err(format!("batch {} does not follow the previous batch: {other:?}", stored.seq)),
            }
            if is_snapshot_seq {
                self.fold_at_snapshot = Some(fold.clone());
            }
        }
        match self.head.filter(|head| head.seq == segment.head.seq && *head != segment.head) {
            Some(head) => Err(format!("its chain ends in {}, but its seal has {}", head.hash, segment.head.hash)),
            None => Ok(()),
        }
    }
}

/// Compares the snapshot with the events, and determines whether its state can be rebuilt from them.
fn verify_state(state: &mut PartReport, manifest: Option<&Manifest>, replayed: Option<&ReplayedEvents>) {
    let (Some(manifest), Some(replayed)) = (manifest, replayed) else { return };
    if manifest.head == Head::default() {
        return;
    }
    let mismatch = snapshot_mismatch(manifest, replayed);
    state.can_be_rebuilt = mismatch.is_none() && replayed.fold_at_snapshot.is_some();
    state.damage = state.damage.take().or(mismatch);
}

/// How the snapshot differs from the folded events, if it does.
fn snapshot_mismatch(manifest: &Manifest, replayed: &ReplayedEvents) -> Option<String> {
    let Some(head) = replayed.head_at_snapshot else {
        let last = replayed.head.map_or(Seq::ZERO, |head| head.seq);
        return Some(format!("it is at seq {}, but the events end at {last}", manifest.head.seq));
    };
    if head != manifest.head {
        return Some(format!(
            "its head batch is {}, but the events have {} at that seq",
            manifest.head.hash, head.hash
        ));
    }
    let digest = replayed.fold_at_snapshot.as_ref().map(|fold| fold.state.digest()).filter(|it| *it != manifest.digest);
    digest.map(|digest| format!("its digest is {}, but the events fold to {digest}", manifest.digest))
}
