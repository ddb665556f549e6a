//! Executes requests on an open qcow2 image. Several worker threads call it concurrently.
//!
//! `imago` never accesses guest memory: data is copied through a private buffer. A guest that modifies a buffer during
//! a read or write therefore affects only its own data.

use std::io;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use imago::{FormatAccess, Mapping};

use super::super::disk::AlignedBuffer;
use super::super::worker::{Medium, Work};
use super::header::Header;
use super::storage::{ImageFile, ImageStorage};

/// The most that one worker transfers at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// What happens to the host clusters of a range that is zeroed.
#[derive(Clone, Copy)]
enum Allocation {
    Keep,
    Free,
}

pub struct Image {
    /// Operations that free clusters take the write lock: `imago` reuses freed clusters, so a request that had already
    /// resolved one would find other data there. Other operations take the read lock.
    access: RwLock<ManuallyDrop<FormatAccess<ImageStorage>>>,
    file: Arc<ImageFile>,
    bytes: u64,
    cluster_bytes: u64,
    /// Version 2 has no zero clusters.
    can_discard: bool,
    /// `imago` failed, and its state can no longer be trusted. All further writes are blocked.
    broken: AtomicBool,
}

impl Image {
    pub(super) fn new(access: FormatAccess<ImageStorage>, file: Arc<ImageFile>, header: &Header) -> Self {
        Self {
            access: RwLock::new(ManuallyDrop::new(access)),
            file,
            bytes: header.size,
            cluster_bytes: header.cluster_bytes(),
            can_discard: header.version > 2,
            broken: AtomicBool::new(false),
        }
    }

    /// Size of the disk that the guest sees.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn can_discard(&self) -> bool {
        self.can_discard
    }

    pub fn is_broken(&self) -> bool {
        self.broken.load(Ordering::SeqCst)
    }

    fn mark_broken(&self, why: &str) {
        self.file.fence();
        if !self.broken.swap(true, Ordering::SeqCst) {
            tracing::error!(file = ?self.file, why, "disabled the qcow2 image after an error; check it with `qemu-img check`");
        }
    }

    /// Runs `imago` code, and disables the image if it panics or tries to overwrite metadata.
    fn guarded<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if self.is_broken() {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
            self.mark_broken("the qcow2 library panicked");
            Err(io::Error::from_raw_os_error(libc::EIO))
        });
        if result.is_err() && self.file.has_blocked_data() {
            self.mark_broken("a request would have overwritten its metadata with guest data");
        }
        result
    }

    fn shared<T>(&self, work: impl FnOnce(&FormatAccess<ImageStorage>) -> io::Result<T>) -> io::Result<T> {
        let access = self.access.read().unwrap_or_else(PoisonError::into_inner);
        self.guarded(|| work(&access))
    }

    fn exclusive<T>(&self, work: impl FnOnce(&mut FormatAccess<ImageStorage>) -> io::Result<T>) -> io::Result<T> {
        let mut access = self.access.write().unwrap_or_else(PoisonError::into_inner);
        self.guarded(|| work(&mut access))
    }

    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.shared(|access| access.read(buffer, offset))
    }

    pub fn write(&self, offset: u64, buffer: &[u8]) -> io::Result<()> {
        self.change(offset, buffer.len() as u64, |access, at, len| {
            let start = (at - offset) as usize;
            access.write(&buffer[start..start + len as usize], at)
        })
    }

    /// Calls `work` for each part of the range that is covered by one L2 table.
    ///
    /// A missing L2 table is allocated in the first free cluster. That cluster may have just been freed while an
    /// on-disk table still points to it, so the metadata is flushed first.
    fn change(
        &self,
        offset: u64,
        len: u64,
        work: impl Fn(&FormatAccess<ImageStorage>, u64, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        for (at, len) in self.parts(offset, len) {
            if self.has_table(at) {
                self.shared(|access| work(access, at, len))?;
            } else {
                self.exclusive(|access| {
                    access.flush()?;
                    work(access, at, len)
                })?;
            }
        }
        Ok(())
    }

    /// The guest bytes that one L2 table covers.
    fn part_bytes(&self) -> u64 {
        self.cluster_bytes / 8 * self.cluster_bytes
    }

    fn parts(&self, offset: u64, len: u64) -> impl Iterator<Item = (u64, u64)> + use<> {
        let (part, end) = (self.part_bytes(), offset + len);
        let starts = std::iter::successors(Some(offset), move |at| Some((at / part + 1) * part));
        starts.take_while(move |at| *at < end).map(move |at| (at, ((at / part + 1) * part).min(end) - at))
    }

    fn has_table(&self, at: u64) -> bool {
        self.file.with_order(|order| order.has_l2_table(at / self.part_bytes())).unwrap_or(false)
    }

    /// Puts the data and metadata of all completed writes on stable storage.
    pub fn flush(&self) -> io::Result<()> {
        // Sync most of the data before taking the lock that blocks other requests.
        self.file.settle()?;
        // Exclusive, because a table must not be written with entries that were added after the refcounts were written.
        self.exclusive(|access| access.flush())?;
        self.file.settle()
    }

    /// A flush after which no write of this process can still reach the file, in any state of the image. If the image
    /// itself prevents writing its tables, it is disabled and they are dropped: waiting would never end, and one bad
    /// file would reset the host.
    pub fn settle(&self) -> io::Result<()> {
        if !self.is_broken() {
            let failures = self.file.failures();
            match self.flush() {
                Ok(()) => return Ok(()),
                Err(error) if self.file.failures() != failures && !self.is_broken() => return Err(error),
                Err(error) => self.mark_broken(&error.to_string()),
            }
        }
        self.file.sync()
    }

    /// Zeroes a range and keeps its clusters allocated.
    pub fn write_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        self.zero(offset, len, Allocation::Keep)
    }

    /// Zeroes a range and frees the clusters that it covers completely.
    pub fn unmap_to_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        self.zero(offset, len, Allocation::Free)
    }

    /// Frees the clusters that a range covers completely. The rest of the range keeps its data.
    pub fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.zero_clusters(self.whole_clusters(offset, len), Allocation::Free)
    }

    /// `imago` is given whole clusters only, because its handling of a partial cluster destroys data outside the range:
    ///
    /// - It copies the cluster from the backing image into one that it has just freed, which we then punch.
    /// - If the rest of the cluster reads as zeros it zeroes all of it, and loses a concurrent write to that rest.
    fn zero(&self, offset: u64, len: u64, allocation: Allocation) -> io::Result<()> {
        if !self.can_discard {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "qcow2 version 2 has no zero clusters"));
        }
        let whole = self.whole_clusters(offset, len);
        self.zero_clusters(whole.clone(), allocation)?;
        self.zero_partial_cluster(offset..whole.start)?;
        self.zero_partial_cluster(whole.end..offset + len)
    }

    /// The part of a range that covers clusters completely; it may be empty. What precedes it and what follows it each
    /// lie within one cluster. The last cluster of the disk may be short.
    fn whole_clusters(&self, offset: u64, len: u64) -> Range<u64> {
        let end = offset + len;
        let start = offset.next_multiple_of(self.cluster_bytes).min(end);
        let aligned_end = if end == self.bytes { end } else { end / self.cluster_bytes * self.cluster_bytes };
        start..aligned_end.max(start)
    }

    fn zero_partial_cluster(&self, range: Range<u64>) -> io::Result<()> {
        let len = range.end - range.start;
        if len == 0 || self.shared(|access| is_mapped_to_zeros(access, range.start, len))? {
            return Ok(());
        }
        self.write(range.start, &vec![0; len as usize])
    }

    /// Holds the lock exclusively until freed clusters are punched, so that no request allocates one before that, and
    /// no request in flight still uses a cluster that loses its mapping.
    fn zero_clusters(&self, clusters: Range<u64>, allocation: Allocation) -> io::Result<()> {
        if clusters.is_empty() {
            return Ok(());
        }
        self.exclusive(|access| {
            for (at, len) in self.parts(clusters.start, clusters.end - clusters.start) {
                if !self.has_table(at) {
                    if is_mapped_to_zeros(access, at, len)? {
                        continue;
                    }
                    // A new L2 table may reuse a freed cluster: see `change`.
                    access.flush()?;
                }
                match allocation {
                    Allocation::Keep => access.write_zeroes(at, len)?,
                    Allocation::Free => {
                        let freed = self.file_ranges(access, at, len)?;
                        access.discard_to_zero(at, len)?;
                        self.punch(&freed)?;
                    }
                }
            }
            Ok(())
        })
    }

    /// Returns the file ranges of the whole clusters that belong only to this guest range. `imago` frees clusters only
    /// internally, so the caller must punch the holes.
    fn file_ranges(&self, access: &FormatAccess<ImageStorage>, offset: u64, len: u64) -> io::Result<Vec<(u64, u64)>> {
        let end = (offset + len) / self.cluster_bytes * self.cluster_bytes;
        let mut at = offset.next_multiple_of(self.cluster_bytes);
        let mut found = Vec::new();
        while at < end {
            let (mapping, len) = access.get_mapping(at, end - at)?;
            if len == 0 {
                break;
            }
            if let Mapping::Raw { offset, writable: true, .. } = mapping {
                self.file.check_data(offset, len)?;
                found.push((offset, len));
            }
            at += len;
        }
        Ok(found)
    }

    fn punch(&self, file_ranges: &[(u64, u64)]) -> io::Result<()> {
        file_ranges.iter().try_for_each(|(offset, len)| self.file.punch(*offset, *len))
    }

    #[cfg(test)]
    pub(super) fn file(&self) -> &Arc<ImageFile> {
        &self.file
    }
}

/// Whether the metadata alone shows that a range reads as zeros.
fn is_mapped_to_zeros(access: &FormatAccess<ImageStorage>, offset: u64, len: u64) -> io::Result<bool> {
    let (mapping, mapped) = access.get_mapping(offset, len)?;
    Ok(matches!(mapping, Mapping::Zero { .. }) && mapped >= len)
}

impl Drop for Image {
    fn drop(&mut self) {
        let access = self.access.get_mut().unwrap_or_else(PoisonError::into_inner);
        // SAFETY: the image is being dropped, so `access` is not used again.
        let access = unsafe { ManuallyDrop::take(access) };
        // `imago` flushes on drop. A flush or drain has already written everything that must persist, and another host
        // may own the file by now, so block all writes first.
        self.file.fence();
        let _ = catch_unwind(AssertUnwindSafe(|| drop(access)));
    }
}

impl Medium for Image {
    fn name(&self) -> &'static str {
        "qcow2 on worker threads"
    }

    fn caches_only_in_process(&self) -> bool {
        self.file.is_direct()
    }

    fn carry_out(&self, work: &Work) -> i64 {
        let result = match work {
            Work::Read { offset, buffers } => self.read_into(*offset, &buffers.0),
            Work::Write { offset, buffers, durable } => self.write_from(*offset, &buffers.0, *durable),
            Work::Flush => self.flush().map(|()| 0),
            Work::Settle => self.settle().map(|()| 0),
            Work::Discard { offset, len } => self.discard(*offset, *len).map(|()| 0),
            Work::Zero { offset, len, unmap: true } => self.unmap_to_zeros(*offset, *len).map(|()| 0),
            Work::Zero { offset, len, unmap: false } => self.write_zeros(*offset, *len).map(|()| 0),
        };
        result.unwrap_or_else(|error| -i64::from(errno_of(&error)))
    }
}

impl Image {
    fn read_into(&self, offset: u64, buffers: &[libc::iovec]) -> io::Result<i64> {
        let mut cursor = Cursor::new(buffers);
        let mut chunk = cursor.chunk()?;
        let mut done = 0;
        while let Some(len) = cursor.next_len() {
            let part = &mut chunk.bytes_mut()[..len];
            self.read(offset + done, part)?;
            cursor.fill(part);
            done += len as u64;
        }
        Ok(done as i64)
    }

    fn write_from(&self, offset: u64, buffers: &[libc::iovec], durable: bool) -> io::Result<i64> {
        let mut cursor = Cursor::new(buffers);
        let mut chunk = cursor.chunk()?;
        let mut done = 0;
        while let Some(len) = cursor.next_len() {
            let part = &mut chunk.bytes_mut()[..len];
            cursor.take(part);
            self.write(offset + done, part)?;
            done += len as u64;
        }
        if durable {
            self.flush()?;
        }
        Ok(done as i64)
    }
}

/// Iterates over a request's buffers, which are valid until it completes (contract of `Backend::start`).
struct Cursor<'a> {
    buffers: &'a [libc::iovec],
    /// Bytes of the first buffer that are already transferred.
    skip: usize,
    left: usize,
}

impl<'a> Cursor<'a> {
    fn new(buffers: &'a [libc::iovec]) -> Self {
        Self { buffers, skip: 0, left: buffers.iter().map(|b| b.iov_len).sum() }
    }

    /// Allocates a buffer for one chunk.
    fn chunk(&self) -> io::Result<AlignedBuffer> {
        AlignedBuffer::new(self.left.clamp(1, CHUNK_BYTES)).ok_or_else(|| io::ErrorKind::OutOfMemory.into())
    }

    fn next_len(&self) -> Option<usize> {
        (self.left > 0).then_some(self.left.min(CHUNK_BYTES))
    }

    /// Copies into the buffers.
    fn fill(&mut self, from: &[u8]) {
        self.walk(from.len(), |guest, done, len| {
            // SAFETY: `guest` has `len` bytes, and `from` has them at `done`; the two do not overlap.
            unsafe { std::ptr::copy_nonoverlapping(from[done..done + len].as_ptr(), guest, len) };
        });
    }

    /// Copies out of the buffers.
    fn take(&mut self, into: &mut [u8]) {
        self.walk(into.len(), |guest, done, len| {
            // SAFETY: as in `fill`.
            unsafe { std::ptr::copy_nonoverlapping(guest, into[done..done + len].as_mut_ptr(), len) };
        });
    }

    fn walk(&mut self, len: usize, mut copy: impl FnMut(*mut u8, usize, usize)) {
        let mut done = 0;
        while done < len {
            let Some(first) = self.buffers.first() else {
                return;
            };
            let now = (first.iov_len - self.skip).min(len - done);
            // SAFETY: inside of the buffer.
            copy(unsafe { first.iov_base.cast::<u8>().add(self.skip) }, done, now);
            done += now;
            self.skip += now;
            if self.skip == first.iov_len {
                self.buffers = &self.buffers[1..];
                self.skip = 0;
            }
        }
        self.left -= done;
    }
}

/// `imago` usually preserves the errno, and always the error kind.
fn errno_of(error: &io::Error) -> i32 {
    match (error.raw_os_error(), error.kind()) {
        (Some(errno), _) if errno > 0 => errno,
        (_, io::ErrorKind::StorageFull) => libc::ENOSPC,
        (_, io::ErrorKind::QuotaExceeded) => libc::EDQUOT,
        (_, io::ErrorKind::Unsupported) => libc::EOPNOTSUPP,
        _ => libc::EIO,
    }
}

#[cfg(test)]
mod tests {
    use super::super::exercise::open_bytes;
    use super::super::hostile_tests::image;
    use super::super::tables::ReadAt;
    use super::*;

    #[test]
    fn a_panic_of_the_library_breaks_the_image_and_not_the_process() {
        let image = open_bytes(&image()).unwrap();
        let error = image.shared(|_| -> io::Result<()> { panic!("as a hostile image might cause") }).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EIO));
        assert!(image.is_broken());
        let mut buffer = [0; 512];
        assert!(image.read(0, &mut buffer).is_err() && image.write(0, &buffer).is_err() && image.flush().is_err());
        // The drain at lease expiry still succeeds, because no write can reach the file.
        image.settle().unwrap();
    }

    #[test]
    fn tables_are_kept_after_a_storage_error() {
        let image = open_bytes(&image()).unwrap();
        image.write(4096, &[1; 512]).unwrap();
        image.file.fence();
        assert!(image.settle().is_err());
        assert!(!image.is_broken());
    }

    #[test]
    fn a_failed_write_of_an_l1_entry_is_retried() {
        // Removes the L2 table and the data cluster: their refcounts, and the L1 entry.
        let mut bytes = image();
        bytes[2 * 512 + 8..][..4].fill(0);
        bytes[3 * 512..].fill(0);
        let image = open_bytes(&bytes).unwrap();
        image.file.fails_entries.store(true, Ordering::SeqCst);
        image.write(0, &[7; 512]).unwrap_err();
        image.flush().unwrap_err();
        image.file.fails_entries.store(false, Ordering::SeqCst);
        image.write(0, &[7; 512]).unwrap();
        image.flush().unwrap();

        let stored = image.file.read_at(0, image.file.bytes().unwrap() as usize).unwrap();
        let mut sector = [0; 512];
        open_bytes(&stored).unwrap().read(0, &mut sector).unwrap();
        assert_eq!(sector, [7; 512]);
    }

    #[test]
    fn buffers_of_any_shape_are_walked_whole() {
        let image = open_bytes(&image()).unwrap();
        let mut source: Vec<u8> = (0..4096u32).map(|i| i as u8).collect();
        let list = |bytes: &mut [u8], cuts: &[usize]| {
            let mut rest = bytes;
            let mut list = Vec::new();
            for cut in cuts {
                let (part, more) = rest.split_at_mut(*cut);
                list.push(libc::iovec { iov_base: part.as_mut_ptr().cast(), iov_len: part.len() });
                rest = more;
            }
            list
        };
        let from = list(&mut source, &[1, 0, 700, 11, 3384]);
        assert_eq!(image.write_from(512, &from, true).unwrap(), 4096);
        let mut back = vec![0; 4096];
        let into = list(&mut back, &[4000, 3, 93]);
        assert_eq!(image.read_into(512, &into).unwrap(), 4096);
        assert_eq!(back, source);
    }

    #[test]
    fn errors_keep_their_number() {
        assert_eq!(errno_of(&io::Error::from_raw_os_error(libc::ENOSPC)), libc::ENOSPC);
        assert_eq!(errno_of(&io::Error::new(io::ErrorKind::StorageFull, "with words")), libc::ENOSPC);
        assert_eq!(errno_of(&io::Error::new(io::ErrorKind::Unsupported, "with words")), libc::EOPNOTSUPP);
        assert_eq!(errno_of(&io::Error::other("anything")), libc::EIO);
    }
}
