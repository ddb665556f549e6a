//! Snapshots. A snapshot is a manifest that lists one state file and the event segments that lead to it.
//!
//! Building one copies no events: it seals the tail, writes the state and lists the existing segments. A receiver
//! requests the parts that it lacks in chunks, and can resume. An install syncs all parts, renames the manifest and
//! syncs its directory, and then swaps the state in memory.
//!
//! - [`Snapshots`]: the directory. [`SnapshotHandle`]: openraft's snapshot data.
//! - [`manifest`]: the parts of a snapshot. [`state_file`]: the encoding of the state. [`receiving`]: an incoming
//!   snapshot. [`due`]: when to write the next one. [`past`]: retained past states.

mod due;
mod manifest;
mod past;
mod receiving;
mod state_file;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use data_encoding::HEXLOWER;
use statemachine::codec::CodecError;
use statemachine::decide::FEATURE_LEVEL;
use statemachine::digest::Digest;
use statemachine::{Fold, Seq};
use thiserror::Error;

pub use self::due::{AppliedSinceSnapshot, LogRetention};
pub use self::manifest::{MANIFEST_FORMAT, MANIFEST_FORMAT_ENTRIES, Manifest, Part, StateId};
use self::past::RetainedSnapshots;
pub use self::receiving::IncomingSnapshot;
use self::state_file::{StagedStateFile, state_path};
use crate::store::disk::{Disk, DiskError, write_atomically};
use crate::store::segments::file::SegmentId;
use crate::store::segments::{SegmentError, Segments};
use crate::types::{LogId, Snapshot, StoredMembership};

const CURRENT_MANIFEST_FILE: &str = "current";
const STATE_SUFFIX: &str = ".state";
/// The largest chunk that a peer may request.
pub const MAX_CHUNK_BYTES: u64 = 1 << 20;

#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error("snapshot {path} is unreadable: {source}", path = path.display())]
    Unreadable { path: PathBuf, source: CodecError },
    #[error("the snapshot manifest is invalid: {why}")]
    Implausible { why: String },
    #[error("snapshot layout version {0} is unknown to this build; upgrade this host")]
    Format(u16),
    #[error(
        "the site is at feature level {level}, but this build supports {FEATURE_LEVEL}; upgrade quorate on this host"
    )]
    LevelTooHigh { level: u32 },
    #[error("the state has digest {found}, but the log has {expected}: this host has faulty memory or a software bug")]
    Digest { expected: Digest, found: Digest },
    #[error("an entry of the state takes {bytes} bytes, but the limit in a snapshot is {limit}")]
    StateTooLarge { bytes: usize, limit: usize },
    #[error("a received part of the snapshot ({part}) does not match its hash; it is fetched again")]
    PartDamaged { part: String },
    #[error("the chunk at offset {offset} of {part} does not continue the {have} bytes received so far")]
    UnexpectedChunkOffset { part: String, offset: u64, have: u64 },
    #[error("{0} parts of the snapshot have not been received")]
    Incomplete(usize),
}

/// The applied state, ready to be written as a snapshot. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AppliedState {
    pub fold: Fold,
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl AppliedState {
    fn from_manifest(manifest: &Manifest, fold: Fold) -> AppliedState {
        AppliedState { fold, last_applied: manifest.last_applied, membership: manifest.membership.clone() }
    }
}

/// openraft's snapshot data: a manifest and the directory with its parts.
#[derive(Clone)]
pub struct SnapshotHandle {
    pub manifest: Arc<Manifest>,
    store: Arc<Snapshots>,
}

impl fmt::Debug for SnapshotHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot at seq {}", self.manifest.head.seq)
    }
}

impl SnapshotHandle {
    pub fn into_snapshot(self) -> Snapshot {
        Snapshot { meta: self.manifest.meta(), snapshot: self }
    }

    /// The same state and events at another log position: that of the host that pulled it, or none.
    pub fn with_log_position(self, last_applied: Option<LogId>, membership: StoredMembership) -> SnapshotHandle {
        let manifest = Manifest { last_applied, membership, ..(*self.manifest).clone() };
        SnapshotHandle { manifest: Arc::new(manifest), store: self.store }
    }

    /// A chunk of a part, at most [`MAX_CHUNK_BYTES`], for a peer that pulls it.
    pub fn read_chunk(&self, part: &Part, offset: u64) -> Result<Option<Vec<u8>>, SnapshotError> {
        self.store.read_chunk(part, offset, MAX_CHUNK_BYTES)
    }
}

/// The snapshot directory.
pub struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    incoming_dir: PathBuf,
    segments: Arc<Segments>,
    current: Mutex<Option<Arc<Manifest>>>,
    retained: Mutex<RetainedSnapshots>,
    /// Held while a snapshot is built or installed.
    write_lock: Mutex<()>,
}

impl Snapshots {
    /// Reads the current snapshot's manifest.
    pub fn read_manifest(disk: &dyn Disk, dir: &Path) -> Result<Option<Manifest>, SnapshotError> {
        let path = dir.join(CURRENT_MANIFEST_FILE);
        if !disk.exists(&path)? {
            return Ok(None);
        }
        Ok(Some(Manifest::decode(&disk.read(&path)?, &path)?))
    }

    /// Rewrites the state file of a manifest. The result must match the manifest's hash exactly.
    pub fn rewrite_state(disk: &dyn Disk, dir: &Path, manifest: &Manifest, fold: &Fold) -> Result<(), SnapshotError> {
        let staged = StagedStateFile::write_as(disk, dir, fold, manifest.format)?;
        if staged.id != manifest.state {
            return Err(SnapshotError::Digest { expected: manifest.digest, found: fold.state.digest() });
        }
        Ok(staged.publish(disk, dir)?)
    }

    /// Loads the manifest and the state of a directory's current snapshot.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<(Manifest, AppliedState)>, SnapshotError> {
        disk.create_dir_all(dir)?;
        let Some(manifest) = Self::read_manifest(disk, dir)? else { return Ok(None) };
        let fold = state_file::read(disk, dir, &manifest)?;
        let applied = AppliedState::from_manifest(&manifest, fold);
        Ok(Some((manifest, applied)))
    }

    pub fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        incoming_dir: &Path,
        segments: Arc<Segments>,
        current: Option<Manifest>,
    ) -> Result<Arc<Snapshots>, SnapshotError> {
        disk.create_dir_all(incoming_dir)?;
        let current = Mutex::new(current.map(Arc::new));
        let retained = Mutex::new(RetainedSnapshots::open(disk.as_ref(), dir)?);
        let (dir, incoming_dir) = (dir.to_owned(), incoming_dir.to_owned());
        Ok(Arc::new(Snapshots { disk, dir, incoming_dir, segments, current, retained, write_lock: Mutex::new(()) }))
    }

    /// The newest durable snapshot. The Raft log may be purged up to its `last_applied`.
    pub fn current(self: &Arc<Self>) -> Option<SnapshotHandle> {
        let manifest = self.lock_current().clone()?;
        Some(SnapshotHandle { manifest, store: self.clone() })
    }

    /// The newest retained state at or before `seq`. Blocks.
    pub fn state_before(&self, seq: Seq) -> Result<Option<Fold>, SnapshotError> {
        // The lock prevents the file from being removed during the read.
        let _guard = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let current = self.lock_current().clone().filter(|manifest| manifest.head.seq <= seq);
        let nearest = current.or_else(|| self.lock_retained().latest_at_or_before(seq).cloned());
        nearest.map(|manifest| state_file::read(self.disk.as_ref(), &self.dir, &manifest)).transpose()
    }

    /// The first seq whose state this host can reconstruct.
    pub fn oldest_state_seq(&self) -> Seq {
        let current = || self.lock_current().as_ref().map(|manifest| manifest.head.seq);
        self.lock_retained().oldest_state_seq(self.segments.oldest_seq()).or_else(current).unwrap_or(Seq(1))
    }

    fn lock_retained(&self) -> MutexGuard<'_, RetainedSnapshots> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_current(&self) -> MutexGuard<'_, Option<Arc<Manifest>>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a snapshot of what was applied; durable on return. Blocks.
    pub fn build(self: &Arc<Self>, applied: &AppliedState) -> Result<SnapshotHandle, SnapshotError> {
        let _guard = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let fold = &applied.fold;
        if let Some(current) = self.current() {
            // A newer snapshot may have been installed since this build was requested.
            let kept = (current.manifest.last_applied, current.manifest.head.seq);
            let requested = (applied.last_applied, fold.head.seq);
            let ((stored_log_id, stored_seq), (requested_log_id, requested_seq)) = (kept, requested);
            let is_covered = stored_log_id >= requested_log_id && stored_seq >= requested_seq;
            if is_covered && (kept != requested || current.manifest.membership == applied.membership) {
                return Ok(current);
            }
        }
        let digest = fold.state.digest();
        let recomputed_digest = fold.state.recompute_digest();
        if digest != recomputed_digest {
            return Err(SnapshotError::Digest { expected: digest, found: recomputed_digest });
        }
        self.segments.seal_up_to(fold.head.seq)?;
        let staged = StagedStateFile::write(self.disk.as_ref(), &self.dir, fold)?;
        let (state, format) = (staged.id, staged.format);
        staged.publish(self.disk.as_ref(), &self.dir)?;
        let trimmed_upto = fold.state.site.as_ref().map_or(Seq::ZERO, |site| site.trimmed_upto);
        let removable_upto = self.lock_retained().removable_up_to(trimmed_upto, self.segments.oldest_seq());
        let kept = |id: &SegmentId| id.last > removable_upto;
        let handle = self.publish(Manifest {
            format,
            last_applied: applied.last_applied,
            membership: applied.membership.clone(),
            head: fold.head,
            digest,
            state,
            segments: self.segments.ids_up_to(fold.head.seq).into_iter().filter(kept).collect(),
        })?;
        // No local manifest lists these segments any more.
        self.segments.trim(removable_upto)?;
        Ok(handle)
    }

    /// Makes a snapshot the current one. This is its commit point.
    fn publish(self: &Arc<Self>, manifest: Manifest) -> Result<SnapshotHandle, SnapshotError> {
        write_atomically(self.disk.as_ref(), &self.dir.join(CURRENT_MANIFEST_FILE), &manifest.encode())?;
        let manifest = Arc::new(manifest);
        let previous = self.lock_current().replace(manifest.clone());
        let mut retained_snapshots = self.lock_retained();
        retained_snapshots.update_retention(self.disk.as_ref(), &self.dir, &manifest, self.segments.oldest_seq())?;
        // Keep the previous snapshot, because a peer may be pulling it.
        let retained = [&manifest].into_iter().chain(&previous).chain(retained_snapshots.manifests());
        let retained: Vec<PathBuf> = retained.map(|retained| state_path(&self.dir, &retained.state)).collect();
        for name in self.disk.list(&self.dir)? {
            let path = self.dir.join(&name);
            if name.ends_with(STATE_SUFFIX) && !retained.contains(&path) {
                self.disk.remove(&path)?;
            }
        }
        Ok(SnapshotHandle { manifest, store: self.clone() })
    }

    /// A chunk of a part; `None` if this host no longer has it. Blocks.
    pub fn read_chunk(&self, part: &Part, offset: u64, max: u64) -> Result<Option<Vec<u8>>, SnapshotError> {
        match part {
            Part::Segment(id) => Ok(self.segments.read_chunk(id, offset, max)?),
            Part::State(id) => {
                let path = state_path(&self.dir, id);
                if !self.disk.exists(&path)? {
                    return Ok(None);
                }
                let mut bytes = vec![0; id.bytes.saturating_sub(offset).min(max) as usize];
                self.disk.open(&path)?.read_at(offset, &mut bytes)?;
                Ok(Some(bytes))
            }
        }
    }

    /// Starts or resumes receiving a peer's snapshot.
    pub fn receive(self: &Arc<Self>, manifest: &[u8]) -> Result<IncomingSnapshot, SnapshotError> {
        let manifest = Manifest::decode(manifest, &self.incoming_dir.join("manifest"))?;
        manifest.check()?;
        let local_head = self.segments.sealed_head().seq;
        let missing_segments =
            manifest.segments.iter().filter(|id| id.last > local_head && !self.segments.contains(id));
        let parts = missing_segments.map(|id| Part::Segment(*id)).chain([Part::State(manifest.state)]).collect();
        Ok(IncomingSnapshot::new(self.clone(), manifest, parts))
    }

    /// Makes a received snapshot the current one. Blocks; the caller swaps its state for the one that is returned.
    pub fn install(self: &Arc<Self>, handle: SnapshotHandle) -> Result<AppliedState, SnapshotError> {
        let handle = match Arc::ptr_eq(&handle.store, self) {
            true => handle,
            false => self.copy_from(handle)?,
        };
        let _guard = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let manifest = handle.manifest;
        let staged = self.done_path(&Part::State(manifest.state));
        if self.disk.exists(&staged)? {
            self.disk.rename(&staged, &state_path(&self.dir, &manifest.state))?;
        }
        let fold = state_file::read(self.disk.as_ref(), &self.dir, &manifest)?;
        let mut received_segments = Vec::new();
        for id in &manifest.segments {
            let staged = self.done_path(&Part::Segment(*id));
            if self.disk.exists(&staged)? {
                self.disk.rename(&staged, &self.segments.dir().join(id.file_name()))?;
                received_segments.push(*id);
            }
        }
        // The file names must be durable before the manifest that refers to them.
        self.disk.sync_dir(self.segments.dir())?;
        self.disk.sync_dir(&self.dir)?;
        let before_gap = self.segments.install(&received_segments, manifest.head)?;
        let local_manifest =
            Manifest { segments: self.segments.ids_up_to(manifest.head.seq), ..Manifest::clone(&manifest) };
        self.publish(local_manifest)?;
        self.segments.discard(&before_gap)?;
        self.clear_incoming()?;
        Ok(AppliedState::from_manifest(&manifest, fold))
    }

    /// Removes received files that are no longer needed. Blocks.
    pub fn clear_incoming(&self) -> Result<(), SnapshotError> {
        for name in self.disk.list(&self.incoming_dir)? {
            self.disk.remove(&self.incoming_dir.join(name))?;
        }
        Ok(())
    }

    fn copy_from(self: &Arc<Self>, handle: SnapshotHandle) -> Result<SnapshotHandle, SnapshotError> {
        let incoming = self.receive(&handle.manifest.encode())?;
        while let Some((part, offset)) = incoming.next_missing_chunk()? {
            let chunk = handle.read_chunk(&part, offset)?;
            incoming.write(&part, offset, &chunk.ok_or(SnapshotError::Incomplete(1))?)?;
        }
        incoming.finish()
    }

    fn part_path(&self, part: &Part) -> PathBuf {
        self.incoming_dir.join(format!("{}.part", HEXLOWER.encode(part.hash())))
    }

    fn done_path(&self, part: &Part) -> PathBuf {
        self.incoming_dir.join(format!("{}.done", HEXLOWER.encode(part.hash())))
    }
}
