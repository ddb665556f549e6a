//! Receives the parts of a snapshot from a peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Manifest, Part, SnapshotError, SnapshotHandle, Snapshots};

/// An incoming snapshot. Received data is kept if the transfer is interrupted.
pub struct IncomingSnapshot {
    store: Arc<Snapshots>,
    manifest: Arc<Manifest>,
    parts: Vec<Part>,
    /// The parts before this index are complete. Avoids rechecking thousands of parts for each chunk.
    completed_parts: AtomicUsize,
}

impl IncomingSnapshot {
    pub(super) fn new(store: Arc<Snapshots>, manifest: Manifest, parts: Vec<Part>) -> IncomingSnapshot {
        IncomingSnapshot { store, manifest: Arc::new(manifest), parts, completed_parts: AtomicUsize::new(0) }
    }

    /// The part and offset of the next chunk to request. `None` if all parts are complete. Blocks.
    pub fn next_missing_chunk(&self) -> Result<Option<(Part, u64)>, SnapshotError> {
        for (index, part) in self.parts.iter().enumerate().skip(self.completed_parts.load(Ordering::Relaxed)) {
            self.completed_parts.store(index, Ordering::Relaxed);
            if self.store.disk.exists(&self.store.done_path(part))? {
                continue;
            }
            let path = self.store.part_path(part);
            let received_bytes = match self.store.disk.exists(&path)? {
                true => self.store.disk.open(&path)?.len()?,
                false => 0,
            };
            if received_bytes >= part.size_bytes() {
                // The part was complete but not yet verified when the transfer was interrupted.
                self.verify_part(part)?;
                continue;
            }
            return Ok(Some((*part, received_bytes)));
        }
        Ok(None)
    }

    /// Writes a chunk. After the last chunk of a part, verifies and syncs the part. Blocks.
    pub fn write(&self, part: &Part, offset: u64, bytes: &[u8]) -> Result<(), SnapshotError> {
        let path = self.store.part_path(part);
        let file = match self.store.disk.exists(&path)? {
            true => self.store.disk.open(&path)?,
            false => self.store.disk.create(&path)?,
        };
        let received_bytes = file.len()?;
        if offset != received_bytes || bytes.is_empty() || offset + bytes.len() as u64 > part.size_bytes() {
            return Err(SnapshotError::UnexpectedChunkOffset { part: part.to_string(), offset, have: received_bytes });
        }
        file.write_at(offset, bytes)?;
        match offset + bytes.len() as u64 == part.size_bytes() {
            true => self.verify_part(part),
            false => Ok(()),
        }
    }

    fn verify_part(&self, part: &Part) -> Result<(), SnapshotError> {
        let disk = &self.store.disk;
        let path = self.store.part_path(part);
        let file = disk.open(&path)?;
        if !part.matches_file(file.as_ref())? {
            disk.remove(&path)?;
            return Err(SnapshotError::PartDamaged { part: part.to_string() });
        }
        file.sync_data()?;
        disk.rename(&path, &self.store.done_path(part))?;
        Ok(disk.sync_dir(&self.store.incoming_dir)?)
    }

    /// Returns the handle for openraft, if all parts are verified and synced. Blocks.
    pub fn finish(&self) -> Result<SnapshotHandle, SnapshotError> {
        let mut missing_parts = 0;
        for part in &self.parts {
            missing_parts += usize::from(!self.store.disk.exists(&self.store.done_path(part))?);
        }
        match missing_parts {
            0 => Ok(SnapshotHandle { manifest: self.manifest.clone(), store: self.store.clone() }),
            missing_parts => Err(SnapshotError::Incomplete(missing_parts)),
        }
    }
}
