//! Writing the difference between two backups of a disk to an overlay. Only the chunks that differ are read.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use backup_protocol::{BackupDisk, FailureKind};

use crate::blobs::BlobReader;
use crate::error::Result;
use crate::layout::{CHUNK_BYTES, PART_BYTES};
use crate::repository::Repository;
use crate::restore::{copy_chunks, target_error, thread_count};
use crate::tree::{BackupTree, Chunk};
use crate::{Environment, catalog, parallel};

/// Longer ranges of zeros are split, so that progress is reported in between.
const MAX_ZERO_RANGE_BYTES: u64 = 16 << 30;

#[derive(Default)]
struct DiskContent {
    size_bytes: u64,
    chunks: Vec<Chunk>,
}

impl DiskContent {
    fn read(repository: &Repository, reader: &BlobReader, backup: &str, disk: &str) -> Result<Self> {
        let tree = BackupTree::read(reader, catalog::find(repository, backup)?.tree)?;
        let disk = tree.require_disk(disk)?;
        Ok(Self { size_bytes: disk.disk.size_bytes, chunks: disk.data_chunks(reader)? })
    }

    fn chunk_at(&self, offset: u64) -> Option<&Chunk> {
        self.chunks.binary_search_by_key(&offset, |chunk| chunk.offset).ok().map(|position| &self.chunks[position])
    }
}

/// What an overlay on one backup needs in order to equal another.
struct Difference {
    size_bytes: u64,
    changed: Vec<Chunk>,
    holes: Vec<Range<u64>>,
}

impl Difference {
    fn read(
        repository: &Repository,
        reader: &BlobReader,
        backup: &str,
        disk: &str,
        base: Option<&BackupDisk>,
    ) -> Result<Self> {
        let new_content = DiskContent::read(repository, reader, backup, disk)?;
        let base = match base.map(|base| DiskContent::read(repository, reader, &base.backup, &base.disk)) {
            // An image without a backing image reads as zeros.
            None => DiskContent { size_bytes: new_content.size_bytes, chunks: Vec::new() },
            Some(Err(error)) if error.is_damage() || error.is_newer_format || error.kind == FailureKind::NotFound => {
                DiskContent::default()
            }
            Some(result) => result?,
        };
        let (holes, mut changed) = (new_holes(&base, &new_content), new_content.chunks);
        changed.retain(|chunk| base.chunk_at(chunk.offset) != Some(chunk));
        Ok(Self { size_bytes: new_content.size_bytes, changed, holes })
    }
}

fn total_size(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| chunk.size_bytes).sum()
}

pub(crate) fn changed_bytes(
    repository: &Repository,
    backup: &str,
    disk: &str,
    base: Option<&BackupDisk>,
) -> Result<u64> {
    Ok(total_size(&Difference::read(repository, &BlobReader::open(repository)?, backup, disk, base)?.changed))
}

pub(crate) fn run(
    repository: &Repository,
    backup: &str,
    disk: &str,
    base: Option<&BackupDisk>,
    path: &Path,
    environment: &dyn Environment,
) -> Result<()> {
    let reader = BlobReader::open(repository)?;
    let Difference { size_bytes, changed, holes } = Difference::read(repository, &reader, backup, disk, base)?;
    let target = environment.open_overlay(path, size_bytes).map_err(target_error("open", path))?;
    let (done_bytes, total_bytes) = (AtomicU64::new(0), total_size(&changed));
    for range in holes {
        target.write_zeros(range).map_err(target_error("write", path))?;
        environment.progress(0, total_bytes);
    }
    let writes = changed.chunk_by(|a, b| a.end() == b.offset && !b.offset.is_multiple_of(PART_BYTES));
    parallel::for_each(thread_count(), writes, |chunks| {
        copy_chunks(&reader, chunks, &*target, path)?;
        environment
            .progress(done_bytes.fetch_add(total_size(chunks), Ordering::Relaxed) + total_size(chunks), total_bytes);
        Ok(())
    })?;
    target.sync().map_err(target_error("sync", path))
}

/// The holes of `new` in which the backing image may have data. That includes everything after the end of `base`,
/// because a device can be longer than the disk on it.
fn new_holes(base: &DiskContent, new: &DiskContent) -> Vec<Range<u64>> {
    let mut holes: Vec<Range<u64>> = Vec::new();
    for start in (0..new.size_bytes).step_by(CHUNK_BYTES as usize) {
        let end = new.size_bytes.min(start + CHUNK_BYTES);
        if new.chunk_at(start).is_none() && (end > base.size_bytes || base.chunk_at(start).is_some()) {
            match holes.last_mut().filter(|last| last.end == start && end - last.start <= MAX_ZERO_RANGE_BYTES) {
                Some(last) => last.end = end,
                None => holes.push(start..end),
            }
        }
    }
    holes
}
