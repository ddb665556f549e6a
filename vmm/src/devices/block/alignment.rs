//! Finds the alignment that O_DIRECT requires on a file or block device, without writing to it.
//!
//! No single source is reliable. A read from a hole succeeds with any alignment, because it never reaches the device.
//! `statx` reports an alignment only since Linux 6.1, and only for some file systems. QEMU assumes 4096 when in doubt,
//! but here that would send every disk with 512-byte blocks on NFS through the page cache.

use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::fs::{AtFlags, NFS_SUPER_MAGIC, SeekFrom, StatxFlags, fstatfs, seek, statx};

use super::disk::AlignedBuffer;

/// Possible O_DIRECT alignments, smallest first.
pub(super) const ALIGNMENTS: [usize; 2] = [512, 4096];
/// Since Linux 6.14; `rustix` has no name for it.
const STATX_DIO_READ_ALIGN: StatxFlags = StatxFlags::from_bits_retain(0x2_0000);

/// Returns the alignment for a file of `bytes` that has O_DIRECT set, or `None` if O_DIRECT is unusable. Changes the
/// file position.
pub(super) fn probe(file: &File, bytes: u64) -> Option<usize> {
    let mut buffer = AlignedBuffer::new(ALIGNMENTS[1])?;
    let can_read = |offset, len: usize| is_aligned(file.read_at(&mut buffer.bytes_mut()[..len], offset));
    let first_data = || seek(file, SeekFrom::Data(0)).ok();
    choose_alignment(can_read, reported_alignment(file), first_data).filter(|alignment| *alignment as u64 <= bytes)
}

/// The kernel checks the alignment before the I/O. A storage error, such as a failed path or a reservation conflict,
/// must not disable O_DIRECT: the page cache would then acknowledge writes that the storage rejects.
fn is_aligned(read: std::io::Result<usize>) -> bool {
    !read.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSYS)))
}

/// The alignment that the kernel reports as required, if it reports one.
fn reported_alignment(file: &File) -> Option<usize> {
    // NFS requires no alignment, but recent kernels report the page size for it.
    if fstatfs(file).is_ok_and(|file_system| file_system.f_type == NFS_SUPER_MAGIC) {
        return Some(1);
    }
    let status = statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN | STATX_DIO_READ_ALIGN).ok()?;
    // The read alignment comes first: for writes to a reflinked file XFS reports its block size, yet accepts sectors.
    // A field that the kernel does not fill is zero.
    let alignments = [status.stx_dio_read_offset_align, status.stx_dio_offset_align];
    alignments.into_iter().find(|alignment| *alignment > 0).map(|alignment| alignment as usize)
}

/// `can_read` tries a read with an offset and a length. `first_data` returns the first offset that is not in a hole.
fn choose_alignment(
    mut can_read: impl FnMut(u64, usize) -> bool,
    reported: Option<usize>,
    first_data: impl FnOnce() -> Option<u64>,
) -> Option<usize> {
    let mut offset = 0;
    // If a single byte can be read, this is a hole or the storage requires no alignment.
    if can_read(offset, 1) {
        if let Some(reported) = reported {
            return ALIGNMENTS.into_iter().find(|alignment| *alignment >= reported);
        }
        match first_data() {
            Some(data) => offset = data,
            None => tracing::info!("cannot probe the O_DIRECT alignment of a disk without data; assuming 512 bytes"),
        }
    }
    ALIGNMENTS.into_iter().find(|alignment| can_read(offset, *alignment))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storage_error_does_not_disable_direct_io() {
        for errno in [libc::EIO, libc::EBADE] {
            for block in ALIGNMENTS {
                let error = |len| std::io::Error::from_raw_os_error(if len < block { libc::EINVAL } else { errno });
                assert_eq!(choose_alignment(|_, len| is_aligned(Err(error(len))), None, || None), Some(block));
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let write_only = File::create(dir.path().join("disk")).unwrap();
        write_only.set_len(8192).unwrap();
        assert!(probe(&write_only, 8192).is_some());
    }

    /// Covers the storage that `with_xfs` cannot: file systems without `STATX_DIOALIGN`, and NFS.
    #[test]
    fn the_alignment_is_found_behind_a_hole() {
        // The required alignment, the reported one, where the data starts, and the result.
        for (required, reported, data_at, expected) in [
            (4096, None, Some(0), Some(4096)),
            (4096, None, Some(1 << 20), Some(4096)),
            (512, None, Some(1 << 20), Some(512)),
            (512, None, None, Some(512)),
            (1, None, Some(0), Some(512)),
            (1, Some(1), None, Some(512)),
            (2048, Some(2048), None, Some(4096)),
            (512, Some(4096), Some(0), Some(512)),
            (8192, Some(8192), None, None),
            (8192, None, Some(0), None),
        ] {
            let can_read = |offset: u64, len: usize| {
                let is_hole = data_at.is_none_or(|data_at| offset + len as u64 <= data_at);
                is_hole || (offset as usize | len).is_multiple_of(required)
            };
            assert_eq!(
                choose_alignment(can_read, reported, || data_at),
                expected,
                "{required} {reported:?} {data_at:?}"
            );
        }
    }
}
