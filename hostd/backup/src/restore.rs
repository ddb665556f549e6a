//! Restoring one disk. The library's own restore unwraps I/O errors, so this code reads the blobs itself.

use std::cell::RefCell;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use backup_protocol::FailureKind;

use crate::blobs::BlobReader;
use crate::error::{Error, Result};
use crate::layout::{CHUNK_BYTES, PART_BYTES};
use crate::repository::Repository;
use crate::tree::{BackupTree, Chunk};
use crate::{BUFFER_ALIGNMENT, DiskTarget, Environment, catalog, parallel};

const MIN_THREADS: usize = 8;
const MAX_THREADS: usize = 16;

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
    let disk = tree.require_disk(disk)?;
    let target = environment.open_target(path, disk.disk.size_bytes).map_err(target_error("open", path))?;

    let total_bytes = disk.part_count.saturating_mul(PART_BYTES).min(disk.disk.size_bytes);
    let done_bytes = AtomicU64::new(0);
    parallel::for_each(thread_count(), disk.parts(&reader)?, |part| {
        for chunks in part?.chunks.split(Chunk::is_zero) {
            copy_chunks(&reader, chunks, &*target, path)?;
        }
        let done_bytes = done_bytes.fetch_add(PART_BYTES, Ordering::Relaxed) + PART_BYTES;
        environment.progress(done_bytes.min(total_bytes), total_bytes);
        Ok(())
    })?;
    target.sync().map_err(target_error("sync", path))
}

/// Copies adjacent chunks of one part with a single write.
pub(crate) fn copy_chunks(reader: &BlobReader, chunks: &[Chunk], target: &dyn DiskTarget, path: &Path) -> Result<()> {
    thread_local! {
        // A new buffer for each write would cost a page fault for each page.
        static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; PART_BYTES as usize + BUFFER_ALIGNMENT]);
    }
    let (Some(first), Some(last)) = (chunks.first(), chunks.last()) else { return Ok(()) };
    BUFFER.with_borrow_mut(|allocation| {
        let start = allocation.as_ptr().align_offset(BUFFER_ALIGNMENT);
        let buffer = &mut allocation[start..][..(last.end() - first.offset) as usize];
        for (chunk, buffer) in chunks.iter().zip(buffer.chunks_mut(CHUNK_BYTES as usize)) {
            reader.read_chunk(chunk, buffer)?;
        }
        target.write_at(first.offset, buffer).map_err(target_error("write", path))
    })
}

pub(crate) fn target_error(action: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    move |error| Error::new(FailureKind::Disk, format!("failed to {action} {}: {error}", path.display()))
}

/// More threads than CPUs, because each also waits for the repository and the target.
pub(crate) fn thread_count() -> usize {
    (2 * std::thread::available_parallelism().map_or(1, usize::from)).clamp(MIN_THREADS, MAX_THREADS)
}
