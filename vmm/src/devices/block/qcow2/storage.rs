//! The `imago` storage driver for an image file: positioned I/O, O_DIRECT where it works, table writes in a crash-safe
//! [`order`](super::order), and a fence that blocks all writes.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::fd::{AsRawFd, RawFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use imago::Storage;
use imago::io_buffers::{IoVector, IoVectorMut};
use imago::storage::drivers::CommonStorageHelper;

use super::super::backend::DISCARD_MODE;
use super::super::dirty::DirtyLog;
use super::super::disk::AlignedBuffer;
use super::counts::{Counts, WriteAt};
use super::order::Order;
use super::overlap::OverlapCheck;
use super::tables::ReadAt;
use crate::sync::locked;

/// Offsets and data of failed writes to the L1 table or the refcount table, oldest first. `imago` keeps the new entry in
/// memory and never writes it again, so everything that the entry maps would be lost when the image is closed.
type FailedWrites = VecDeque<(u64, Vec<u8>)>;

/// An open file of a chain, shared by the image and the code that fences it.
#[derive(Debug)]
pub struct ImageFile {
    file: File,
    path: PathBuf,
    /// The O_DIRECT alignment, or 1 without O_DIRECT.
    align: usize,
    fenced: AtomicBool,
    failures: AtomicU64,
    /// Set only for a writable image.
    order: OnceLock<RwLock<Order>>,
    overlap: OverlapCheck,
    /// Serializes table writes and syncs.
    table_lock: Mutex<FailedWrites>,
    /// There are writes that may not be durable yet.
    unsynced: AtomicBool,
    /// The highest end offset of any write, updated before the write is attempted.
    written: OnceLock<Arc<AtomicU64>>,
    dirty: OnceLock<Arc<DirtyLog>>,
    #[cfg(test)]
    pub(super) journal: super::crash_tests::Journal,
    /// Simulates a full file system.
    #[cfg(test)]
    pub(super) full: AtomicBool,
    /// Makes writes to the L1 table and the refcount table fail.
    #[cfg(test)]
    pub(super) fails_entries: AtomicBool,
}

impl ImageFile {
    pub fn new(file: File, path: PathBuf, align: Option<usize>) -> Arc<Self> {
        Arc::new(Self {
            file,
            path,
            align: align.unwrap_or(1),
            fenced: AtomicBool::new(false),
            failures: AtomicU64::new(0),
            order: OnceLock::new(),
            overlap: OverlapCheck::default(),
            table_lock: Mutex::default(),
            unsynced: AtomicBool::new(false),
            written: OnceLock::new(),
            dirty: OnceLock::new(),
            #[cfg(test)]
            journal: super::crash_tests::Journal::default(),
            #[cfg(test)]
            full: AtomicBool::new(false),
            #[cfg(test)]
            fails_entries: AtomicBool::new(false),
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

    pub fn note_writes_in(&self, end: Arc<AtomicU64>) {
        let _ = self.written.set(end);
    }

    pub(crate) fn mark_writes_in(&self, log: Arc<DirtyLog>) {
        let _ = self.dirty.set(log);
    }

    pub(super) fn mark_dirty(&self, offset: u64, len: u64) {
        if let Some(log) = self.dirty.get() {
            log.mark(offset, len);
        }
    }

    pub(super) fn will_write(&self, end: u64) -> io::Result<()> {
        if let Some(written) = self.written.get() {
            written.fetch_max(end, Ordering::Relaxed);
        }
        self.has_space(end)
    }

    /// The number of failed I/O calls. An `imago` error without one is caused by the image's content.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::SeqCst)
    }

    pub fn bytes(&self) -> io::Result<u64> {
        // Also right for block devices, whose metadata has no length.
        (&self.file).seek(SeekFrom::End(0))
    }

    pub fn sync(&self) -> io::Result<()> {
        // SAFETY: `self` owns the descriptor.
        self.checked(unsafe { libc::fdatasync(self.file.as_raw_fd()) } as i64)?;
        #[cfg(test)]
        self.journal.synced();
        Ok(())
    }

    /// Makes all earlier writes durable.
    pub fn settle(&self) -> io::Result<()> {
        let mut failed = locked(&self.table_lock);
        self.retry_writes(&mut failed)?;
        self.sync_written()
    }

    fn retry_writes(&self, failed: &mut FailedWrites) -> io::Result<()> {
        while let Some((offset, bytes)) = failed.front() {
            self.may_write()?;
            let mut buffer = AlignedBuffer::new(bytes.len()).ok_or(io::ErrorKind::OutOfMemory)?;
            buffer.bytes_mut().copy_from_slice(bytes);
            let list = vec![libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: bytes.len() }];
            if self.put_table(list, bytes, *offset)? < bytes.len() as u64 {
                return Err(self.failed(io::ErrorKind::WriteZero.into()));
            }
            failed.pop_front();
        }
        Ok(())
    }

    fn sync_written(&self) -> io::Result<()> {
        if !self.unsynced.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        self.sync().inspect_err(|_| self.unsynced.store(true, Ordering::SeqCst))
    }

    /// Enforces the order of table writes from now on.
    pub fn keep_order(&self, order: Order) {
        let _ = self.order.set(RwLock::new(order));
    }

    /// Calls `query` with the table state. `None` for a read-only image.
    pub fn with_order<T>(&self, query: impl FnOnce(&Order) -> T) -> Option<T> {
        let order = self.order.get()?;
        Some(query(&order.read().unwrap_or_else(PoisonError::into_inner)))
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_order`")]
    pub fn ask<T>(&self, query: impl FnOnce(&Order) -> T) -> Option<T> {
        self.with_order(query)
    }

    /// Fails if a range that should hold guest data holds metadata.
    pub(super) fn check_data(&self, offset: u64, len: u64) -> io::Result<()> {
        self.with_order(|order| self.overlap.check_data(order, offset..offset.saturating_add(len))).unwrap_or(Ok(()))
    }

    /// Whether a request has tried to overwrite metadata with guest data.
    pub(super) fn has_blocked_data(&self) -> bool {
        self.overlap.has_blocked_data()
    }

    /// Writes to the header or a table, after all earlier writes are durable.
    fn write_table(&self, list: Vec<libc::iovec>, offset: u64) -> io::Result<u64> {
        // SAFETY: the caller's buffers are valid as long as `list` is in use, and initialized.
        let bytes = unsafe { gather(&list) };
        let mut failed = locked(&self.table_lock);
        let done = self.retry_writes(&mut failed).and_then(|()| self.put_table(list, &bytes, offset));
        if done.is_err() && self.with_order(|order| order.pointers(offset, &bytes).has_entries()).unwrap_or(false) {
            failed.push_back((offset, bytes));
        }
        done
    }

    /// `bytes` is the content of `list`. The caller holds `table_lock`.
    fn put_table(&self, list: Vec<libc::iovec>, bytes: &[u8], offset: u64) -> io::Result<u64> {
        self.sync_written()?;
        let pointers = self.with_order(|order| order.pointers(offset, bytes)).unwrap_or_default();
        #[cfg(test)]
        if pointers.has_entries() && self.fails_entries.load(Ordering::SeqCst) {
            return Err(self.failed(io::Error::from_raw_os_error(libc::EIO)));
        }
        let new = self.with_order(|order| order.new_tables(&pointers)).unwrap_or_default();
        for cluster in new {
            // `imago` has the new table's refcount only in memory. A refcount block that covers itself already has it.
            self.with_order(|order| Counts::of(order).ensure(self, cluster)).transpose()?;
        }
        let blocks = pointers.reftable.map(|(at, clusters)| self.blocks(at, clusters)).transpose()?;
        let done = self.put(list, offset, libc::RWF_DSYNC)?;
        if let Some(order) = self.order.get() {
            order.write().unwrap_or_else(PoisonError::into_inner).follow(&pointers, blocks);
        }
        Ok(done)
    }

    /// The entries of a refcount table.
    fn blocks(&self, at: u64, clusters: u64) -> io::Result<Vec<u64>> {
        let bits = self.with_order(|order| order.cluster_bits).unwrap_or_default();
        // The table is written before the pointer to it. This also bounds the allocation below.
        if at.saturating_add(clusters << bits) > self.bytes()? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the new refcount table is not within the file"));
        }
        let bytes = self.read_at(at, (clusters << bits) as usize)?;
        let (words, _) = bytes.as_chunks::<8>();
        Ok(words.iter().map(|word| u64::from_be_bytes(*word)).collect())
    }

    fn put(&self, list: Vec<libc::iovec>, offset: u64, flags: i32) -> io::Result<u64> {
        #[cfg(test)]
        self.journal.wrote(&list, offset, flags & libc::RWF_DSYNC != 0);
        let len = list.iter().map(|part| part.iov_len as u64).sum();
        let done = self.transfer(list, offset, |list, at| {
            // SAFETY: the caller's buffers are valid until this returns.
            unsafe { libc::pwritev2(self.file.as_raw_fd(), list.as_ptr(), list.len() as i32, at, flags) }
        });
        self.mark_dirty(offset, len);
        done
    }

    /// Punches a hole. Best effort, because not every file system supports it.
    pub fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        match self.allocate(DISCARD_MODE, offset, len) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
            other => other,
        }
    }

    fn checked(&self, result: i64) -> io::Result<usize> {
        if result >= 0 {
            return Ok(result as usize);
        }
        Err(self.failed(io::Error::last_os_error()))
    }

    fn failed(&self, error: io::Error) -> io::Error {
        // An unsupported operation is not a failure, because the caller has a fallback.
        if error.kind() != io::ErrorKind::Unsupported {
            self.failures.fetch_add(1, Ordering::SeqCst);
        }
        error
    }

    fn may_write(&self) -> io::Result<()> {
        if self.fenced.load(Ordering::SeqCst) {
            return Err(self.failed(io::Error::from_raw_os_error(libc::EIO)));
        }
        Ok(())
    }

    #[cfg(test)]
    fn has_space(&self, end: u64) -> io::Result<()> {
        if self.full.load(Ordering::SeqCst) && end > self.bytes()? {
            return Err(self.failed(io::Error::from_raw_os_error(libc::ENOSPC)));
        }
        Ok(())
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "the test variant simulates a full file system")]
    fn has_space(&self, _end: u64) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, mode: i32, offset: u64, len: u64) -> io::Result<()> {
        self.may_write()?;
        let end = offset.checked_add(len).ok_or(io::ErrorKind::InvalidInput)?;
        self.will_write(end)?;
        let (offset, len) = (file_offset(offset)?, file_offset(len)?);
        // SAFETY: `self` owns the descriptor.
        let result = unsafe { libc::fallocate(self.file.as_raw_fd(), mode, offset, len) };
        // NFS 4.2 checks the call against the VMM's user, not the open file. Callers then use their fallback.
        if result < 0 && io::Error::last_os_error().kind() == io::ErrorKind::PermissionDenied {
            return Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP));
        }
        let done = self.checked(i64::from(result));
        self.mark_dirty(offset as u64, len as u64);
        done?;
        #[cfg(test)]
        self.journal.zeroed(offset as u64, len as u64);
        self.unsynced.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Transfers all of `list` at `offset` and returns the byte count. Stops early only if a read reaches the end of
    /// the file.
    fn transfer(
        &self,
        mut list: Vec<libc::iovec>,
        offset: u64,
        mut step: impl FnMut(&[libc::iovec], i64) -> isize,
    ) -> io::Result<u64> {
        let mut done = 0;
        loop {
            list.retain(|buffer| buffer.iov_len > 0);
            if list.is_empty() {
                return Ok(done);
            }
            let at = file_offset(offset.checked_add(done).ok_or(io::ErrorKind::InvalidInput)?)?;
            let batch = &list[..list.len().min(libc::UIO_MAXIOV as usize)];
            let transferred = match self.checked(step(batch, at) as i64) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                transferred => transferred?,
            };
            done += transferred as u64;
            if transferred == 0 || !transferred.is_multiple_of(self.align) {
                return Ok(done);
            }
            advance(&mut list, transferred);
        }
    }
}

fn file_offset(value: u64) -> io::Result<i64> {
    i64::try_from(value).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// Concatenates the buffers.
///
/// # Safety
/// Each buffer must be valid and initialized.
unsafe fn gather(list: &[libc::iovec]) -> Vec<u8> {
    // SAFETY: the caller guarantees it.
    let parts = list.iter().map(|part| unsafe { std::slice::from_raw_parts(part.iov_base.cast::<u8>(), part.iov_len) });
    parts.collect::<Vec<_>>().concat()
}

/// Advances the buffers by `bytes`.
fn advance(list: &mut [libc::iovec], mut bytes: usize) {
    for buffer in list {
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
        let list = vec![libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() }];
        self.transfer(list, start, |list, at| {
            // SAFETY: the buffer outlives the call.
            unsafe { libc::preadv(self.file.as_raw_fd(), list.as_ptr(), list.len() as i32, at) }
        })?;
        Ok(buffer.bytes()[skip..skip + len].to_vec())
    }
}

impl WriteAt for ImageFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.may_write()?;
        let align = self.align as u64;
        let start = offset / align * align;
        let skip = (offset - start) as usize;
        let whole = (skip + bytes.len()).next_multiple_of(self.align);
        let mut buffer = AlignedBuffer::new(whole).ok_or(io::ErrorKind::OutOfMemory)?;
        buffer.bytes_mut().copy_from_slice(&self.read_at(start, whole)?);
        buffer.bytes_mut()[skip..skip + bytes.len()].copy_from_slice(bytes);
        let list = vec![libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: whole }];
        let done = self.put(list, start, libc::RWF_DSYNC)?;
        if done < whole as u64 { Err(self.failed(io::ErrorKind::WriteZero.into())) } else { Ok(()) }
    }
}

/// The `Storage` implementation passed to `imago`.
#[derive(Debug)]
pub struct ImageStorage {
    file: Arc<ImageFile>,
    /// Serializes unaligned writes, so both storages of a file share it.
    helper: Arc<CommonStorageHelper>,
    /// `imago` uses this storage only for guest data.
    is_for_data: bool,
}

impl ImageStorage {
    pub fn new(file: Arc<ImageFile>) -> Self {
        Self { file, helper: Arc::default(), is_for_data: false }
    }

    /// A second storage on the same file, to pass to `imago` as the data file. That separates its writes of guest data
    /// from those of metadata; clusters are still allocated as the header specifies.
    pub(super) fn for_data(&self) -> Self {
        Self { file: Arc::clone(&self.file), helper: Arc::clone(&self.helper), is_for_data: true }
    }

    fn check_write(&self, offset: u64, len: u64) -> io::Result<()> {
        // Clusters below the O_DIRECT alignment are written together with their neighbors, which may be tables.
        let is_exact = |order: &Order| self.file.align <= 1 << order.cluster_bits;
        if self.is_for_data && self.file.with_order(is_exact) == Some(true) {
            self.file.check_data(offset, len)?;
        }
        Ok(())
    }

    pub fn file(&self) -> &ImageFile {
        &self.file
    }
}

impl fmt::Display for ImageStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.path.display().fmt(f)
    }
}

impl Storage for ImageStorage {
    fn mem_align(&self) -> usize {
        self.file.align
    }

    fn req_align(&self) -> usize {
        self.file.align
    }

    fn size(&self) -> io::Result<u64> {
        self.file.bytes()
    }

    unsafe fn pure_readv(&self, bufv: IoVectorMut<'_>, offset: u64) -> io::Result<()> {
        let file = &*self.file;
        // SAFETY: `bufv` outlives the list.
        let list = unsafe { bufv.as_iovec() }.to_vec();
        let range = offset..offset.saturating_add(bufv.len());
        let done = file.transfer(list.clone(), offset, |list, at| {
            // SAFETY: as above.
            unsafe { libc::preadv(file.file.as_raw_fd(), list.as_ptr(), list.len() as i32, at) }
        })?;
        if done < bufv.len() {
            let (_, mut rest) = bufv.split_at(done);
            rest.fill(0);
        }
        if self.is_for_data {
            return Ok(());
        }
        // SAFETY: the caller's buffers are valid until this returns, and were filled above.
        let content = || unsafe { gather(&list) };
        file.with_order(|order| file.overlap.check_read(&file.path, order, range, content)).unwrap_or(Ok(()))
    }

    unsafe fn pure_writev(&self, bufv: IoVector<'_>, offset: u64) -> io::Result<()> {
        let file = &*self.file;
        file.may_write()?;
        self.check_write(offset, bufv.len())?;
        file.will_write(offset.saturating_add(bufv.len()))?;
        // SAFETY: `bufv` outlives the list.
        let list = unsafe { bufv.as_iovec() }.to_vec();
        let done = if file.with_order(|order| order.concerns(&(offset..offset + bufv.len()))).unwrap_or(false) {
            file.write_table(list, offset)?
        } else {
            let done = file.put(list, offset, 0);
            // Also after a failure, which may have written some data.
            file.unsynced.store(true, Ordering::SeqCst);
            done?
        };
        if done < bufv.len() {
            return Err(file.failed(io::ErrorKind::WriteZero.into()));
        }
        Ok(())
    }

    unsafe fn pure_write_zeroes(&self, offset: u64, length: u64) -> io::Result<()> {
        self.check_write(offset, length)?;
        self.file.allocate(libc::FALLOC_FL_ZERO_RANGE, offset, length)
    }

    unsafe fn pure_write_allocated_zeroes(&self, offset: u64, length: u64) -> io::Result<()> {
        self.check_write(offset, length)?;
        self.file.allocate(libc::FALLOC_FL_ZERO_RANGE, offset, length)
    }

    unsafe fn pure_discard(&self, offset: u64, length: u64) -> io::Result<()> {
        self.check_write(offset, length)?;
        self.file.punch(offset, length)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    unsafe fn invalidate_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn get_storage_helper(&self) -> &CommonStorageHelper {
        &self.helper
    }
}
