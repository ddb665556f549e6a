//! Direct I/O (`O_DIRECT`). The page cache of this host does not see writes by other hosts.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, fcntl_setfl};

use crate::{PathContext, Result};

pub(crate) const ALIGNMENT_BYTES: usize = 4096;

pub(crate) struct DirectFile {
    file: File,
    path: PathBuf,
    /// False if the file system does not support `O_DIRECT`. Such file systems are local to one host.
    pub is_direct: bool,
}

impl DirectFile {
    pub(crate) fn open(path: &Path, write: bool) -> Result<DirectFile> {
        let file = File::options().read(true).write(write).open(path).io_context("open", path)?;
        Ok(DirectFile { is_direct: fcntl_setfl(&file, OFlags::DIRECT).is_ok(), file, path: path.to_owned() })
    }

    pub(crate) fn size_bytes(&self) -> Result<u64> {
        (&self.file).seek(SeekFrom::End(0)).io_context("measure", &self.path)
    }

    /// Bytes past the end of the file read as zeros.
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>> {
        let skip = offset as usize % ALIGNMENT_BYTES;
        let mut allocation = Vec::new();
        let buffer = aligned_buffer(&mut allocation, skip + len);
        let mut filled = 0;
        while filled < buffer.len() && filled % ALIGNMENT_BYTES == 0 {
            match self
                .file
                .read_at(&mut buffer[filled..], (offset - skip as u64).saturating_add(filled as u64))
                .io_context("read", &self.path)?
            {
                0 => break,
                count => filled += count,
            }
        }
        Ok(buffer[skip..skip + len].to_vec())
    }

    /// Like [`DirectFile::read`], but without a copy if the range and the buffer are aligned.
    pub(crate) fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Result {
        if !is_aligned(offset, buffer) || self.file.read_exact_at(buffer, offset).is_err() {
            buffer.copy_from_slice(&self.read(offset, buffer.len())?);
        }
        Ok(())
    }

    /// For data that [`is_aligned`]. The caller syncs.
    pub(crate) fn write_aligned(&self, offset: u64, data: &[u8]) -> Result {
        self.file.write_all_at(data, offset).io_context("write", &self.path)
    }

    /// Writes whole blocks, padding the last with zeros, and syncs them.
    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) -> Result {
        let mut allocation = Vec::new();
        let buffer = aligned_buffer(&mut allocation, bytes.len());
        buffer[..bytes.len()].copy_from_slice(bytes);
        self.file.write_all_at(buffer, offset).and_then(|()| self.file.sync_data()).io_context("write", &self.path)
    }
}

pub(crate) fn is_aligned(offset: u64, data: &[u8]) -> bool {
    (offset as usize | data.len() | data.as_ptr().addr()).is_multiple_of(ALIGNMENT_BYTES)
}

pub(crate) fn aligned_buffer(allocation: &mut Vec<u8>, len: usize) -> &mut [u8] {
    let len = len.next_multiple_of(ALIGNMENT_BYTES);
    *allocation = vec![0; len + ALIGNMENT_BYTES];
    let start = allocation.as_ptr().align_offset(ALIGNMENT_BYTES);
    &mut allocation[start..start + len]
}

/// Shortens a file to `bytes`, durably, if it is longer.
pub(crate) fn truncate(path: &Path, bytes: u64) -> Result {
    let direct_file = DirectFile::open(path, true)?;
    if direct_file.size_bytes()? <= bytes {
        return Ok(());
    }
    direct_file.file.set_len(bytes).and_then(|()| direct_file.file.sync_all()).io_context("truncate", path)
}

/// Calls `fsync` on a file, device or directory.
pub(crate) fn sync(path: &Path) -> Result {
    File::open(path).and_then(|file| file.sync_all()).io_context("sync", path)
}
