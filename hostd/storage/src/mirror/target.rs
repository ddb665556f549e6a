//! The target's side of a mirror.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use statemachine::storage::{MIB, Progress, StoredDisk, VolumeCopy};

use super::wire::{DATA_MAX_BYTES, Frame, reject_unexpected_frame};
use crate::error::reject;
use crate::{PathContext, Result, store};

/// Bounds the dirty page cache, and with it the time that the source waits for a sync.
const SYNC_INTERVAL_BYTES: u64 = 128 * MIB;
const BACKING_FILE_OFFSET_FIELD: usize = 8;
const BACKING_FILE_SIZE_FIELD: usize = 16;

pub struct TargetFile {
    /// It is created, and must not exist.
    pub path: PathBuf,
    pub preallocated: bool,
    /// The backing file of a qcow2 image, if that is copied too. The header is changed to name the copy.
    pub parent: Option<VolumeCopy>,
}

pub trait Observer {
    /// Fails unless `bytes` more may be written to the domain.
    fn check_space(&self, bytes: u64) -> Result;

    /// Called before each write. An error ends the copy.
    fn on_progress(&self, progress: Progress) -> Result;

    fn on_converged(&self) -> Result;
}

/// Returns when the files hold the stopped guest's last write, and are synced.
pub fn receive(stream: &mut (impl Read + Write), files: &[TargetFile], observer: &dyn Observer) -> Result {
    let mut copies = files.iter().map(FileCopy::create).collect::<Result<Vec<_>>>()?;
    let (mut payload, mut progress, mut is_first_round) = (Vec::new(), Progress::default(), true);
    loop {
        let frame = Frame::read(stream, &mut payload)?;
        observer.on_progress(progress)?;
        match frame {
            Frame::Begin { allocated_bytes } => {
                observer.check_space(allocated_bytes)?;
                progress.total_bytes = allocated_bytes;
            }
            Frame::Length { file, bytes } if file < copies.len() && bytes <= 2 * StoredDisk::MAX_BYTES => {
                copies[file].set_length(bytes, observer)?;
            }
            Frame::Data { file, offset, len } if copies.get(file).is_some_and(|it| it.contains(offset, len)) => {
                observer.check_space(if files[file].preallocated { 0 } else { len })?;
                copies[file].write(offset, &mut payload)?;
                progress.done_bytes = (progress.done_bytes + len).min(progress.total_bytes);
            }
            Frame::Zero { file, offset, len } if copies.get(file).is_some_and(|it| it.contains(offset, len)) => {
                // A new file reads as zeros already.
                if !is_first_round {
                    copies[file].zero(offset, len)?;
                }
            }
            Frame::EndOfRound => {
                copies.iter_mut().try_for_each(FileCopy::sync)?;
                (is_first_round, progress.done_bytes) = (false, progress.total_bytes);
                Frame::RoundFlushed.write(stream, &[])?;
            }
            Frame::Converged => {
                observer.on_converged()?;
                progress = Progress::default();
            }
            Frame::Complete if !is_first_round && copies.iter().all(|copy| copy.unsynced_bytes == 0) => return Ok(()),
            Frame::Failed(why) => return reject(format!("the source host cannot send the disks: {why}")),
            _ => return reject_unexpected_frame(),
        }
    }
}

struct FileCopy<'a> {
    target: &'a TargetFile,
    file: File,
    size_bytes: u64,
    unsynced_bytes: u64,
}

impl<'a> FileCopy<'a> {
    fn create(target: &'a TargetFile) -> Result<FileCopy<'a>> {
        let file = store::create_file(&target.path)?;
        store::sync_parent(&target.path).map(|()| FileCopy { target, file, size_bytes: 0, unsynced_bytes: 0 })
    }

    fn contains(&self, offset: u64, len: u64) -> bool {
        offset.checked_add(len).is_some_and(|end| end <= self.size_bytes)
    }

    fn set_length(&mut self, bytes: u64, observer: &dyn Observer) -> Result {
        if bytes == self.size_bytes {
            return Ok(());
        }
        self.file.set_len(bytes).io_context("extend", &self.target.path)?;
        if self.target.preallocated && bytes > self.size_bytes {
            observer.check_space(bytes - self.size_bytes)?;
            self.allocate(self.size_bytes, bytes - self.size_bytes)?;
        }
        (self.size_bytes, self.unsynced_bytes) = (bytes, self.unsynced_bytes + 1);
        Ok(())
    }

    /// The range reads as zeros already.
    fn allocate(&self, offset: u64, len: u64) -> Result {
        match fallocate(&self.file, FallocateFlags::empty(), offset, len) {
            Err(rustix::io::Errno::OPNOTSUPP) => self.write_zeros(offset, len),
            result => result.io_context("allocate", &self.target.path),
        }
    }

    fn write(&mut self, offset: u64, data: &mut [u8]) -> Result {
        if let Some(parent) = self.target.parent.filter(|_| offset == 0) {
            rename_backing_file(data, parent)?;
        }
        self.file.write_all_at(data, offset).io_context("write", &self.target.path)?;
        self.unsynced_bytes += data.len() as u64;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES { self.sync() } else { Ok(()) }
    }

    fn zero(&mut self, offset: u64, len: u64) -> Result {
        self.unsynced_bytes += 1;
        match fallocate(&self.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len) {
            Ok(()) if self.target.preallocated => self.allocate(offset, len),
            Ok(()) => Ok(()),
            Err(_) => self.write_zeros(offset, len),
        }
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result {
        let (zeros, end) = (vec![0; DATA_MAX_BYTES as usize], offset + len);
        let write = |at: u64| self.file.write_all_at(&zeros[..DATA_MAX_BYTES.min(end - at) as usize], at);
        (offset..end).step_by(zeros.len()).try_for_each(write).io_context("write", &self.target.path)
    }

    fn sync(&mut self) -> Result {
        if self.unsynced_bytes > 0 {
            self.file.sync_data().io_context("sync", &self.target.path)?;
            // The guest bypasses the page cache, so these pages would only displace others.
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
            self.unsynced_bytes = 0;
        }
        Ok(())
    }
}

/// A volume names its parent by the bare id, and all ids have the same length, so nothing else in the header moves.
pub(super) fn rename_backing_file(header: &mut [u8], parent: VolumeCopy) -> Result {
    let (old, new) = (parent.from.to_string(), parent.to.to_string());
    let name_range = || {
        let offset =
            usize::try_from(u64::from_be_bytes(*header.get(BACKING_FILE_OFFSET_FIELD..)?.first_chunk()?)).ok()?;
        Some(
            offset
                ..offset
                    .checked_add(u32::from_be_bytes(*header.get(BACKING_FILE_SIZE_FIELD..)?.first_chunk()?) as usize)?,
        )
    };
    match name_range().and_then(|name_range| header.get_mut(name_range)).filter(|name| **name == *old.as_bytes()) {
        Some(name) => name.copy_from_slice(new.as_bytes()),
        None => {
            return reject(format!(
                "a layer's qcow2 header does not name its parent {old}; run `qemu-img info` on `quorate disk paths`"
            ));
        }
    }
    Ok(())
}
