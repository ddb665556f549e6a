//! A blocking interface to the driver, for programs without a disk thread. It executes one request at a time.

use std::io;
use std::sync::{Arc, Mutex};

use nix::poll::{PollTimeout, poll};

use super::super::backend::{Backend, Io};
use super::super::worker::{BlockingIo, Work};
use super::ImageError;
use super::chain::CheckedChain;
use super::driver::{self, IoEngine};
use super::storage::ImageFile;
use crate::event_notifier::readable;

/// Dropping an image writes nothing: changes since the last flush may be lost.
pub struct Image {
    driver: Mutex<Box<dyn Backend>>,
    file: Arc<ImageFile>,
    bytes: u64,
    /// Version 2 has no zero clusters.
    can_discard: bool,
}

impl Image {
    pub(super) fn new(chain: CheckedChain, engine: IoEngine) -> Result<Self, ImageError> {
        let (bytes, can_discard) = (chain.header().size, chain.header().version > 2);
        let file = Arc::clone(&chain.layers[0].file);
        Ok(Self { driver: Mutex::new(driver::open(chain, engine)?), file, bytes, can_discard })
    }

    /// Size of the disk that the guest sees.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn can_discard(&self) -> bool {
        self.can_discard
    }

    /// Whether a request has panicked. All later requests fail.
    pub fn is_broken(&self) -> bool {
        self.driver.is_poisoned()
    }

    /// Reads zeros beyond the end of the disk.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let offset = offset.min(self.bytes);
        let (in_image, past_end) = buffer.split_at_mut(buffer.len().min((self.bytes - offset) as usize));
        past_end.fill(0);
        let buffers = &[libc::iovec { iov_base: in_image.as_mut_ptr().cast(), iov_len: in_image.len() }];
        self.execute(Io::Read { offset, buffers }).map(drop)
    }

    pub fn write(&self, offset: u64, buffer: &[u8]) -> io::Result<()> {
        let buffers = &[libc::iovec { iov_base: buffer.as_ptr().cast_mut().cast(), iov_len: buffer.len() }];
        self.execute(Io::Write { offset, buffers, durable: false }).map(drop)
    }

    /// Puts the data and metadata of all completed writes on stable storage.
    pub fn flush(&self) -> io::Result<()> {
        self.execute(Io::Flush).map(drop)
    }

    /// A flush after which no write of this process can still reach the file.
    pub fn drain(&self) -> io::Result<()> {
        self.execute(Io::Drain).map(drop)
    }

    /// Zeroes a range and keeps its clusters allocated.
    pub fn write_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        self.execute(Io::Zero { offset, len, unmap: false }).map(drop)
    }

    /// Zeroes a range and frees the clusters that it covers completely.
    pub fn unmap_to_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        self.execute(Io::Zero { offset, len, unmap: true }).map(drop)
    }

    /// Frees the clusters that a range covers completely. The rest of the range keeps its data.
    pub fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.execute(Io::Discard { offset, len }).map(drop)
    }

    /// Returns the bytes transferred. The buffers must be valid.
    fn execute(&self, io: Io<'_>) -> io::Result<i64> {
        let mut driver = self.driver.lock().map_err(|_| io::Error::from_raw_os_error(libc::EIO))?;
        // SAFETY: this function returns only after the completion.
        unsafe { driver.start(0, io) }?;
        // `reap` retries a failed submission.
        let _ = driver.submit();
        let mut completions = Vec::new();
        while completions.is_empty() {
            let _ = poll(&mut [readable(driver.completions())], PollTimeout::NONE);
            driver.reap(&mut completions);
        }
        let result = completions[0].result;
        if result < 0 { Err(io::Error::from_raw_os_error(-result as i32)) } else { Ok(result) }
    }

    #[cfg(test)]
    pub(super) fn file(&self) -> &Arc<ImageFile> {
        &self.file
    }
}

impl BlockingIo for Image {
    fn name(&self) -> &'static str {
        "qcow2 on worker threads"
    }

    fn caches_only_in_process(&self) -> bool {
        self.file.is_direct()
    }

    fn perform(&self, work: &Work) -> i64 {
        let io = match *work {
            Work::Read { offset, ref buffers } => Io::Read { offset, buffers: &buffers.0 },
            Work::Write { offset, ref buffers, durable } => Io::Write { offset, buffers: &buffers.0, durable },
            Work::Flush => Io::Flush,
            Work::Drain => Io::Drain,
            Work::Discard { offset, len } => Io::Discard { offset, len },
            Work::Zero { offset, len, unmap } => Io::Zero { offset, len, unmap },
        };
        self.execute(io).unwrap_or_else(|error| -i64::from(error.raw_os_error().unwrap_or(libc::EIO)))
    }
}
