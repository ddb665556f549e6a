//! Restoring one disk. The library's own restore unwraps I/O errors, so this code reads the blobs itself.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use backup_protocol::FailureKind;
use rustic_core::repofile::BlobType;

use crate::blobs::BlobReader;
use crate::error::{Error, Result};
use crate::layout::{CHUNK_BYTES, PART_BYTES};
use crate::repository::Repository;
use crate::store::checksum;
use crate::tree::BackupTree;
use crate::{Environment, catalog, parallel};

pub(crate) fn run(
    repository: &Repository,
    backup: &str,
    disk: &str,
    path: &Path,
    environment: &dyn Environment,
) -> Result<()> {
    let backup = catalog::find(repository, backup)?;
    let reader = BlobReader::open(repository)?;
    let tree = BackupTree::read(&reader, backup.tree)?;
    let disk = tree.disk(disk).ok_or_else(|| {
        Error::new(FailureKind::NotFound, "the backup has no such disk").next_step("show the backup to see its disks")
    })?;
    let target_error = |action: &str, error: std::io::Error| {
        Error::new(FailureKind::Disk, format!("failed to {action} {}: {error}", path.display()))
    };
    let target = environment.open_target(path, disk.disk.size_bytes).map_err(|error| target_error("open", error))?;

    let zeros = vec![0; CHUNK_BYTES as usize];
    let zero_chunk = checksum(&zeros);
    let total_bytes = disk.part_count.saturating_mul(PART_BYTES).min(disk.disk.size_bytes);
    let done_bytes = AtomicU64::new(0);
    parallel::for_each(thread_count(), disk.parts(&reader)?, |part| {
        for chunk in part?.chunks {
            if chunk.id == zero_chunk {
                chunk.check_size(CHUNK_BYTES)?;
                continue;
            }
            let data = reader.read((BlobType::Data, chunk.id))?;
            chunk.check_size(data.len() as u64)?;
            if data != zeros[..data.len()] {
                target.write_at(chunk.offset, &data).map_err(|error| target_error("write", error))?;
            }
        }
        let done_bytes = done_bytes.fetch_add(PART_BYTES, Ordering::Relaxed) + PART_BYTES;
        environment.progress(done_bytes.min(total_bytes), total_bytes);
        Ok(())
    })?;
    target.sync().map_err(|error| target_error("sync", error))
}

/// More threads than CPUs, because each also waits for the repository and the target.
fn thread_count() -> usize {
    (2 * std::thread::available_parallelism().map_or(1, usize::from)).clamp(8, 16)
}
