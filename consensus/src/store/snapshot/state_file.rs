//! The file that holds the state (ADR 0017).
//!
//! ```text
//! StateHead record | a StateEntry record for each entry of the state
//! ```
//!
//! The same state is the same bytes on every host. Release 0.1 wrote the state as one value in one record. Such a file is
//! still read, and is written only to repair a snapshot whose manifest has its hash.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statemachine::batch::Head;
use statemachine::codec::{self, CodecError, MAX_PAYLOAD, RecordKind};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::LegacyStateSnapshot;
use statemachine::{Fold, Stamp, State};

use super::manifest::{MANIFEST_FORMAT, MANIFEST_FORMAT_ENTRIES, StateId};
use super::{Manifest, SnapshotError};
use crate::store::disk::{Disk, DiskError, DiskFile};

/// The size of one read or write.
const CHUNK_BYTES: usize = 256 << 10;
/// A large state is synced in portions, so that the log's next sync waits for one portion at most.
const SYNC_INTERVAL_BYTES: u64 = 8 << 20;
const STAGED_FILE: &str = "state.tmp";

/// The state as one value.
#[derive(Serialize, Deserialize)]
struct SingleValueState {
    head: Head,
    stamp: Stamp,
    image: LegacyStateSnapshot,
}

#[derive(Serialize, Deserialize)]
struct StateHead {
    head: Head,
    stamp: Stamp,
}

/// A durable state file that still has its temporary name.
pub(crate) struct StagedStateFile {
    pub id: StateId,
    /// The manifest format that corresponds to its layout.
    pub format: u16,
    path: PathBuf,
}

impl StagedStateFile {
    /// Writes the state in the given manifest format.
    pub(crate) fn write_as(
        disk: &dyn Disk,
        dir: &Path,
        fold: &Fold,
        format: u16,
    ) -> Result<StagedStateFile, SnapshotError> {
        match format {
            MANIFEST_FORMAT => {
                StagedStateFile::write_single_value(disk, dir, fold)?.ok_or(SnapshotError::Format(format))
            }
            _ => StagedStateFile::write(disk, dir, fold),
        }
    }

    fn write_single_value(disk: &dyn Disk, dir: &Path, fold: &Fold) -> Result<Option<StagedStateFile>, SnapshotError> {
        let single_value =
            SingleValueState { head: fold.head, stamp: fold.stamp, image: LegacyStateSnapshot::from(&fold.state) };
        let content = codec::encode(&single_value);
        if content.len() > MAX_PAYLOAD {
            return Ok(None);
        }
        let mut writer = Writer::begin(disk, dir)?;
        writer.put(RecordKind::SnapshotState, &content)?;
        writer.finish(MANIFEST_FORMAT).map(Some)
    }

    pub(crate) fn write(disk: &dyn Disk, dir: &Path, fold: &Fold) -> Result<StagedStateFile, SnapshotError> {
        let mut writer = Writer::begin(disk, dir)?;
        writer.put(RecordKind::StateHead, &codec::encode(&StateHead { head: fold.head, stamp: fold.stamp }))?;
        for entry in fold.state.entries() {
            writer.put(RecordKind::StateEntry, &codec::encode(&entry))?;
        }
        writer.finish(MANIFEST_FORMAT_ENTRIES)
    }

    /// Renames the file to its content hash. Durable on return.
    pub(crate) fn publish(self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        disk.rename(&self.path, &state_path(dir, &self.id))?;
        disk.sync_dir(dir)
    }
}

pub(crate) fn state_path(dir: &Path, state: &StateId) -> PathBuf {
    dir.join(format!("{}{}", HEXLOWER.encode(&state.hash), super::STATE_SUFFIX))
}

struct Writer {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    hasher: blake3::Hasher,
    buffer: Vec<u8>,
    written_bytes: u64,
    synced_bytes: u64,
}

impl Writer {
    fn begin(disk: &dyn Disk, dir: &Path) -> Result<Writer, DiskError> {
        let path = dir.join(STAGED_FILE);
        let file = disk.create(&path)?;
        Ok(Writer { file, path, hasher: blake3::Hasher::new(), buffer: Vec::new(), written_bytes: 0, synced_bytes: 0 })
    }

    fn put(&mut self, kind: RecordKind, payload: &[u8]) -> Result<(), SnapshotError> {
        if payload.len() > MAX_PAYLOAD {
            return Err(SnapshotError::StateTooLarge { bytes: payload.len(), limit: MAX_PAYLOAD });
        }
        self.buffer.extend_from_slice(&codec::frame_record(kind, payload));
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush_buffer()?;
        }
        Ok(())
    }

    fn flush_buffer(&mut self) -> Result<(), DiskError> {
        self.hasher.update(&self.buffer);
        self.file.write_at(self.written_bytes, &self.buffer)?;
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written_bytes - self.synced_bytes >= SYNC_INTERVAL_BYTES {
            self.file.sync_data()?;
            self.synced_bytes = self.written_bytes;
        }
        Ok(())
    }

    fn finish(mut self, format: u16) -> Result<StagedStateFile, SnapshotError> {
        self.flush_buffer()?;
        self.file.sync_data()?;
        let id = StateId { bytes: self.written_bytes, hash: *self.hasher.finalize().as_bytes() };
        Ok(StagedStateFile { id, format, path: self.path })
    }
}

/// Reads the state that a manifest names.
pub(crate) fn read(disk: &dyn Disk, dir: &Path, manifest: &Manifest) -> Result<Fold, SnapshotError> {
    let path = state_path(dir, &manifest.state);
    let mut reader = Reader::open(disk, path, manifest.state)?;
    let fold = match manifest.format {
        MANIFEST_FORMAT => {
            let SingleValueState { head, stamp, image } = reader.next_value(RecordKind::SnapshotState)?;
            Fold { state: State::from(image), head, stamp }
        }
        _ => {
            let StateHead { head, stamp } = reader.next_value(RecordKind::StateHead)?;
            let mut state = State::default();
            while !reader.is_at_end() {
                state.restore(reader.next_value(RecordKind::StateEntry)?);
                check_feature_level(&state)?;
            }
            Fold { state, head, stamp }
        }
    };
    check_feature_level(&fold.state)?;
    reader.finish()?;
    // Each entry was hashed when it was restored.
    let actual_digest = fold.state.digest();
    match actual_digest == manifest.digest && fold.head == manifest.head {
        true => Ok(fold),
        false => Err(SnapshotError::Digest { expected: manifest.digest, found: actual_digest }),
    }
}

/// The site is the first entry, so an old build reports the feature level before it reaches an unknown entry.
fn check_feature_level(state: &State) -> Result<(), SnapshotError> {
    match state.site.as_ref().map_or(0, |site| site.feature_level) {
        level if level > FEATURE_LEVEL => Err(SnapshotError::LevelTooHigh { level }),
        _ => Ok(()),
    }
}

/// blake3 of a whole file, read in pieces.
pub(crate) fn hash_file(file: &dyn DiskFile) -> Result<[u8; 32], DiskError> {
    let (len, mut offset, mut hasher) = (file.len()?, 0, blake3::Hasher::new());
    let mut chunk = vec![0; CHUNK_BYTES];
    while offset < len {
        let chunk_len = (len - offset).min(CHUNK_BYTES as u64) as usize;
        file.read_at(offset, &mut chunk[..chunk_len])?;
        hasher.update(&chunk[..chunk_len]);
        offset += chunk_len as u64;
    }
    Ok(*hasher.finalize().as_bytes())
}

/// Reads records one by one, buffering at most one chunk or one record.
struct Reader {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    id: StateId,
    hasher: blake3::Hasher,
    /// The read buffer. Its unconsumed part starts at `consumed_bytes`.
    buffer: Vec<u8>,
    consumed_bytes: usize,
    read_bytes: u64,
}

impl Reader {
    fn open(disk: &dyn Disk, path: PathBuf, id: StateId) -> Result<Reader, SnapshotError> {
        let file = disk.open(&path)?;
        if file.len()? != id.bytes {
            return Err(SnapshotError::Unreadable { path, source: CodecError::BadChecksum });
        }
        Ok(Reader {
            file,
            path,
            id,
            hasher: blake3::Hasher::new(),
            buffer: Vec::new(),
            consumed_bytes: 0,
            read_bytes: 0,
        })
    }

    fn is_at_end(&self) -> bool {
        self.consumed_bytes == self.buffer.len() && self.read_bytes == self.id.bytes
    }

    fn next_value<T: DeserializeOwned>(&mut self, kind: RecordKind) -> Result<T, SnapshotError> {
        loop {
            match codec::unframe_prefix(kind, &self.buffer[self.consumed_bytes..], MAX_PAYLOAD) {
                Ok((payload, record_bytes)) => {
                    let value = codec::decode(payload).map_err(|source| self.unreadable(source))?;
                    self.consumed_bytes += record_bytes;
                    return Ok(value);
                }
                Err(CodecError::Truncated { actual_len, expected_len }) if self.read_bytes < self.id.bytes => {
                    self.fill_buffer(expected_len - actual_len)?
                }
                Err(source) => return Err(self.unreadable(source)),
            }
        }
    }

    fn fill_buffer(&mut self, at_least: usize) -> Result<(), DiskError> {
        self.buffer.drain(..self.consumed_bytes);
        self.consumed_bytes = 0;
        let buffered_bytes = self.buffer.len();
        let len = (at_least.max(CHUNK_BYTES) as u64).min(self.id.bytes - self.read_bytes) as usize;
        self.buffer.resize(buffered_bytes + len, 0);
        self.file.read_at(self.read_bytes, &mut self.buffer[buffered_bytes..])?;
        self.hasher.update(&self.buffer[buffered_bytes..]);
        self.read_bytes += len as u64;
        Ok(())
    }

    /// Checks that the whole file was consumed and matches the manifest's hash.
    fn finish(self) -> Result<(), SnapshotError> {
        let unread_bytes = self.buffer.len() - self.consumed_bytes + (self.id.bytes - self.read_bytes) as usize;
        match *self.hasher.finalize().as_bytes() == self.id.hash && unread_bytes == 0 {
            true => Ok(()),
            false => Err(self.unreadable(CodecError::BadChecksum)),
        }
    }

    fn unreadable(&self, source: CodecError) -> SnapshotError {
        SnapshotError::Unreadable { path: self.path.clone(), source }
    }
}
