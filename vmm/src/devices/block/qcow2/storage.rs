//! An open file of a chain: the blocking I/O that validates and repairs it, and the tracking of writes to it.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use super::super::dirty::DirtyLog;
use super::super::disk::AlignedBuffer;
use super::counts::WriteAt;
use super::tables::ReadAt;

/// An open file of a chain, shared by the image and the code that fences it.
#[derive(Debug)]
pub struct ImageFile {
    pub(super) file: File,
    /// The O_DIRECT alignment, or 1 without O_DIRECT.
    align: usize,
    fenced: AtomicBool,
    failures: AtomicU64,
    /// The highest end offset of any write, updated before the write is attempted.
    written_end: OnceLock<Arc<AtomicU64>>,
    dirty_log: OnceLock<Arc<DirtyLog>>,
    #[cfg(test)]
    pub(super) journal: super::crash_tests::Journal,
}

impl ImageFile {
    pub fn new(file: File, align: Option<usize>) -> Arc<Self> {
        Arc::new(Self {
            file,
            align: align.unwrap_or(1),
            fenced: AtomicBool::new(false),
            failures: AtomicU64::new(0),
            written_end: OnceLock::new(),
            dirty_log: OnceLock::new(),
            #[cfg(test)]
            journal: super::crash_tests::Journal::default(),
        })
    }

    pub(super) fn is_direct(&self) -> bool {
        self.align > 1
    }

    pub(super) fn alignment(&self) -> Option<usize> {
        self.is_direct().then_some(self.align)
    }

    /// False for a block device.
    pub(super) fn is_regular(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.is_file())
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Blocks all further writes to the file, including those of cached metadata.
    pub fn fence(&self) {
        self.fenced.store(true, Ordering::SeqCst);
    }

    pub fn track_written_end(&self, end: Arc<AtomicU64>) {
        let _ = self.written_end.set(end);
    }

    pub(crate) fn set_dirty_log(&self, log: Arc<DirtyLog>) {
        let _ = self.dirty_log.set(log);
    }

    pub(super) fn mark_dirty(&self, offset: u64, len: u64) {
        if let Some(log) = self.dirty_log.get() {
            log.mark(offset, len);
        }
    }

    pub(super) fn prepare_write(&self, end: u64) -> io::Result<()> {
        if let Some(written) = self.written_end.get() {
            written.fetch_max(end, Ordering::Relaxed);
        }
        self.check_not_fenced()
    }

    /// The number of I/O errors that the methods of this type have returned.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::SeqCst)
    }

    pub fn bytes(&self) -> io::Result<u64> {
        // Also right for block devices, whose metadata has no length.
        (&self.file).seek(SeekFrom::End(0))
    }

    pub fn sync(&self) -> io::Result<()> {
        // SAFETY: `self` owns the descriptor.
        self.check_result(unsafe { libc::fdatasync(self.file.as_raw_fd()) } as i64)?;
        Ok(())
    }

    fn check_result(&self, result: i64) -> io::Result<usize> {
        if result >= 0 {
            return Ok(result as usize);
        }
        Err(self.count_failure(io::Error::last_os_error()))
    }

    fn count_failure(&self, error: io::Error) -> io::Error {
        // An unsupported operation is not a failure, because the caller has a fallback.
        if error.kind() != io::ErrorKind::Unsupported {
            self.failures.fetch_add(1, Ordering::SeqCst);
        }
        error
    }

    pub(super) fn check_not_fenced(&self) -> io::Result<()> {
        if self.fenced.load(Ordering::SeqCst) {
            return Err(self.count_failure(io::Error::from_raw_os_error(libc::EIO)));
        }
        Ok(())
    }

    /// Transfers all of `list` at `offset` and returns the byte count. Stops early only if a read reaches the end of
    /// the file.
    fn transfer(
        &self,
        mut iovecs: Vec<libc::iovec>,
        offset: u64,
        mut syscall: impl FnMut(&[libc::iovec], i64) -> isize,
    ) -> io::Result<u64> {
        let mut done_bytes = 0;
        loop {
            iovecs.retain(|buffer| buffer.iov_len > 0);
            if iovecs.is_empty() {
                return Ok(done_bytes);
            }
            let position = file_offset(offset.checked_add(done_bytes).ok_or(io::ErrorKind::InvalidInput)?)?;
            let batch = &iovecs[..iovecs.len().min(libc::UIO_MAXIOV as usize)];
            let transferred = match self.check_result(syscall(batch, position) as i64) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                transferred => transferred?,
            };
            done_bytes += transferred as u64;
            if transferred == 0 || !transferred.is_multiple_of(self.align) {
                return Ok(done_bytes);
            }
            advance(&mut iovecs, transferred);
        }
    }
}

fn file_offset(value: u64) -> io::Result<i64> {
    i64::try_from(value).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// Advances the buffers by `bytes`.
fn advance(iovecs: &mut [libc::iovec], mut bytes: usize) {
    for buffer in iovecs {
        let taken = bytes.min(buffer.iov_len);
        // SAFETY: not beyond the end of the buffer.
        buffer.iov_base = unsafe { buffer.iov_base.cast::<u8>().add(taken) }.cast();
        buffer.iov_len -= taken;
        bytes -= taken;
    }
}

impl ReadAt for ImageFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let align = self.align as u64;
        let start = offset / align * align;
        let skip = (offset - start) as usize;
        let Some(mut buffer) = AlignedBuffer::new((skip + len).next_multiple_of(self.align)) else {
            return Ok(Vec::new());
        };
        let iovecs = vec![libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() }];
        self.transfer(iovecs, start, |iovecs, position| {
            // SAFETY: the buffer outlives the call.
            unsafe { libc::preadv(self.file.as_raw_fd(), iovecs.as_ptr(), iovecs.len() as i32, position) }
        })?;
        Ok(buffer.bytes()[skip..skip + len].to_vec())
    }
}

impl WriteAt for ImageFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_not_fenced()?;
        let align = self.align as u64;
        let start = offset / align * align;
        let skip = (offset - start) as usize;
        let aligned_len = (skip + bytes.len()).next_multiple_of(self.align);
        let mut buffer = AlignedBuffer::new(aligned_len).ok_or(io::ErrorKind::OutOfMemory)?;
        buffer.bytes_mut().copy_from_slice(&self.read_at(start, aligned_len)?);
        buffer.bytes_mut()[skip..skip + bytes.len()].copy_from_slice(bytes);
        let iovecs = vec![libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: aligned_len }];
        let result = self.transfer(iovecs, start, |iovecs, position| {
            // SAFETY: the buffer outlives the call.
            unsafe {
                libc::pwritev2(self.descriptor(), iovecs.as_ptr(), iovecs.len() as i32, position, libc::RWF_DSYNC)
            }
        });
        self.mark_dirty(start, aligned_len as u64);
        if result? < aligned_len as u64 { Err(self.count_failure(io::ErrorKind::WriteZero.into())) } else { Ok(()) }
    }
}
