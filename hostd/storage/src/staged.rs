//! The staged volume of an upload: the image file, byte for byte, until it is converted or becomes the disk.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest;
use data_encoding::HEXLOWER;
use rustix::fs::{FallocateFlags, fallocate};

use crate::direct::{self, DirectFile};
use crate::{PathContext, Result};

const CHUNK_BYTES: u64 = 4 << 20;
const SECTOR_BYTES: u64 = 512;

pub struct StagedWriter {
    /// Keeps the image out of the page cache of a host that runs guests.
    direct: DirectFile,
    /// For unaligned data, such as the end of the image.
    buffered: File,
    path: PathBuf,
    is_file: bool,
    punches_holes: bool,
    size_bytes: u64,
}

fn chunks(range: Range<u64>) -> impl Iterator<Item = (u64, usize)> {
    range.clone().step_by(CHUNK_BYTES as usize).map(move |at| (at, CHUNK_BYTES.min(range.end - at) as usize))
}

impl StagedWriter {
    /// `bytes` is the size of the image.
    pub fn open(path: &Path, size_bytes: u64) -> Result<StagedWriter> {
        let (direct, buffered) =
            (DirectFile::open(path, true)?, File::options().write(true).open(path).io_context("open", path)?);
        let is_file = path.is_file();
        Ok(StagedWriter { direct, buffered, path: path.to_owned(), is_file, punches_holes: is_file, size_bytes })
    }

    /// For a preallocated file, whose zeros keep their space.
    pub(crate) fn without_holes(self) -> StagedWriter {
        StagedWriter { punches_holes: false, ..self }
    }

    pub fn write(&self, offset: u64, data: &[u8]) -> Result {
        match direct::is_aligned(offset, data) {
            true => self.direct.write_aligned(offset, data)?,
            false => self.buffered.write_all_at(data, offset).io_context("write", &self.path)?,
        }
        self.pad_last_sector(offset + data.len() as u64)
    }

    /// Makes the range read as zeros: an earlier request, or the previous owner of a device's extents, may have written
    /// it. `before_write` is called with the size of each write that the storage needs for that.
    pub fn zero(&self, range: Range<u64>, before_write: &mut dyn FnMut(u64) -> Result) -> Result {
        let len = range.end - range.start;
        if !self.is_file {
            before_write(len)?;
        }
        let mode = if self.punches_holes { FallocateFlags::PUNCH_HOLE } else { FallocateFlags::ZERO_RANGE };
        if fallocate(&self.buffered, mode | FallocateFlags::KEEP_SIZE, range.start, len).is_err() {
            let zeros = vec![0; CHUNK_BYTES.min(len) as usize];
            for (at, len) in chunks(range.clone()) {
                // NFS 3 cannot punch holes, but keeps those that are never written.
                if !self.is_file || self.direct.read(at, len)? != zeros[..len] {
                    before_write(len as u64)?;
                    self.buffered.write_all_at(&zeros[..len], at).io_context("write", &self.path)?;
                }
            }
        }
        self.pad_last_sector(range.end)
    }

    /// The last sector of a device would otherwise keep data of the previous owner.
    fn pad_last_sector(&self, end: u64) -> Result {
        let len = if end == self.size_bytes { end.next_multiple_of(SECTOR_BYTES) - end } else { 0 };
        self.buffered.write_all_at(&[0; SECTOR_BYTES as usize][..len as usize], end).io_context("write", &self.path)
    }

    pub fn sync(&self) -> Result {
        self.buffered.sync_data().io_context("write", &self.path)
    }
}

/// The SHA-256 of a range, in hexadecimal. `proceed` gets the offset of each read, and stops the work with an error.
pub fn sha256(path: &Path, range: Range<u64>, on_progress: &dyn Fn(u64) -> Result) -> Result<String> {
    let (file, mut checksum) = (DirectFile::open(path, false)?, digest::Context::new(&digest::SHA256));
    let mut memory = Vec::new();
    let buffer = direct::aligned_buffer(&mut memory, CHUNK_BYTES as usize);
    for (at, len) in chunks(range) {
        on_progress(at)?;
        file.read_into(at, &mut buffer[..len])?;
        checksum.update(&buffer[..len]);
    }
    Ok(HEXLOWER.encode(checksum.finish().as_ref()))
}
