//! Opens the file or block device behind a disk and probes its size, discard support and O_DIRECT alignment.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use vmm_control::DiskFormat;

use super::BlockError;
use super::alignment::{self, ALIGNMENTS};
use super::backend::{Backend, DISCARD_MODE};
use super::config::{BlockConfig, SECTOR_BYTES};
use super::dirty::{DirtyLog, DirtyLoggingBackend};
use super::files::DiskFiles;
use super::qcow2::ImageError;
use super::qcow2::chain::{CheckedChain, Layer};
use super::qcow2::driver::{self, IoEngine};
use super::qcow2::header::{self, HEADER_REGION_BYTES};
use super::uring::Uring;
use super::worker::Workers;
use super::writeback::BufferedBackend;

const MAX_ALIGNMENT: usize = ALIGNMENTS[1];

/// A disk's size and storage capabilities. They must match when the disk is reopened
/// ([`FileInfo::has_same_size_and_kind`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileInfo {
    /// The size that the guest sees.
    pub bytes: u64,
    /// Whether the raw file or the top image is a block device.
    pub is_device: bool,
    /// The storage's smallest unit of I/O.
    pub block_bytes: u32,
    /// Whether the storage reclaims discarded space. Assumed true if it was not probed.
    pub can_discard: bool,
}

impl FileInfo {
    /// A regular file on storage without restrictions.
    pub const fn plain(bytes: u64) -> Self {
        Self { bytes, is_device: false, block_bytes: SECTOR_BYTES as u32, can_discard: true }
    }

    /// Whether a guest that started with one disk can continue with the other.
    pub fn has_same_size_and_kind(&self, other: &Self) -> bool {
        (self.bytes, self.is_device) == (other.bytes, other.is_device)
    }
}

/// An open disk.
pub struct OpenDisk {
    medium: OpenMedium,
    pub info: FileInfo,
    /// The alignment of buffers, offsets and lengths if O_DIRECT is in use.
    pub direct_alignment: Option<usize>,
}

enum OpenMedium {
    Raw(File, Option<Arc<DirtyLog>>),
    Qcow2(Box<dyn Backend>),
}

impl OpenDisk {
    pub fn open(config: &BlockConfig, files: &DiskFiles) -> Result<Self, BlockError> {
        let disk = match config.format {
            DiskFormat::Raw => {
                let max_alignment = config.block_size.bytes(MAX_ALIGNMENT as u32) as usize;
                let opened = open_file(config, files, (0, &config.path), !config.read_only, max_alignment)?;
                Self {
                    medium: OpenMedium::Raw(opened.file, files.dirty_log()),
                    info: opened.info,
                    direct_alignment: opened.direct_alignment,
                }
            }
            DiskFormat::Qcow2 => Self::open_image(config, files)?,
        };
        files.set_file_info(disk.info);
        Ok(disk)
    }

    /// Opens a qcow2 image and, read-only, its backing chain.
    fn open_image(config: &BlockConfig, files: &DiskFiles) -> Result<Self, BlockError> {
        let open_layer = |layer_index, path: &Path, format, write| {
            let opened = open_file(config, files, (layer_index, path), write, MAX_ALIGNMENT)?;
            Ok((Layer::new(path.to_owned(), format, opened.file, opened.direct_alignment), opened.info))
        };
        let (top, info) = open_layer(0, &config.path, DiskFormat::Qcow2, !config.read_only)?;
        files.written_end().into_iter().for_each(|written_end| top.file.track_written_end(written_end));
        files.dirty_log().into_iter().for_each(|log| top.file.set_dirty_log(log));
        let mut layers = vec![top];
        for (backing_index, image) in config.backing.iter().enumerate() {
            layers.push(open_layer(backing_index + 1, &image.path, image.format, false)?.0);
        }
        let to_error = |source| BlockError::Image { disk: config.name.clone(), source };
        let chain = CheckedChain::new(layers, config.read_only).map_err(to_error)?;
        let info = FileInfo { bytes: chain.header().size, can_discard: chain.header().version > 2, ..info };
        let direct_alignment = chain.alignment();
        Ok(Self {
            medium: OpenMedium::Qcow2(driver::open(chain, IoEngine::Uring).map_err(to_error)?),
            info,
            direct_alignment,
        })
    }

    /// Selects the best available I/O backend.
    pub fn into_backend(self, disk: &str) -> Result<Box<dyn Backend>, BlockError> {
        let to_error = |source| BlockError::Backend { disk: disk.to_owned(), source };
        let (file, log) = match self.medium {
            OpenMedium::Qcow2(backend) => return Ok(backend),
            OpenMedium::Raw(file, log) => (file, log),
        };
        let backend: Box<dyn Backend> = match Uring::new(file) {
            Ok(uring) => Box::new(uring),
            Err((file, cause)) => {
                tracing::warn!(disk, error = %cause, "io_uring is not available; falling back to worker threads");
                Box::new(Workers::new(file).map_err(to_error)?)
            }
        };
        let backend = if self.direct_alignment.is_some() { backend } else { Box::new(BufferedBackend::new(backend)) };
        Ok(match log {
            Some(log) => Box::new(DirtyLoggingBackend::new(backend, log)),
            None => backend,
        })
    }
}

struct OpenedFile {
    file: File,
    info: FileInfo,
    direct_alignment: Option<usize>,
}

/// Opens one file of a disk, with O_DIRECT if the file and block size allow it: acknowledged writes must not be in this
/// host's page cache when the host is fenced. `limit` is the largest alignment that the disk supports.
fn open_file(
    config: &BlockConfig,
    files: &DiskFiles,
    (layer, path): (usize, &Path),
    write: bool,
    max_alignment: usize,
) -> Result<OpenedFile, BlockError> {
    let to_error = |source| BlockError::Open { disk: config.name.clone(), path: path.to_owned(), source };
    let file = files.open(layer, path, write).map_err(to_error)?;
    let mut file = file.ok_or_else(|| BlockError::FilesNotPassed { disk: config.name.clone() })?;
    let metadata = file.metadata().map_err(to_error)?;
    let is_device = metadata.file_type().is_block_device();
    if !is_device && !metadata.is_file() {
        return Err(BlockError::UnsupportedFileType { disk: config.name.clone(), path: path.to_owned() });
    }
    let bytes = file.seek(SeekFrom::End(0)).map_err(to_error)?;
    if bytes < SECTOR_BYTES {
        return Err(BlockError::Empty { disk: config.name.clone(), path: path.to_owned(), bytes });
    }
    let can_discard = write && (is_device || can_punch_holes(&file, bytes));
    let alignment = enable_direct_io(&file, bytes, max_alignment).map_err(|errno| to_error(errno.into()))?;
    let info = FileInfo { bytes, is_device, block_bytes: block_bytes(alignment), can_discard };
    Ok(OpenedFile { file, info, direct_alignment: alignment.filter(|alignment| *alignment <= max_alignment) })
}

fn block_bytes(alignment: Option<usize>) -> u32 {
    alignment.map_or(SECTOR_BYTES as u32, |alignment| alignment as u32)
}

/// Probes whether the file system can punch holes, beyond the end of the file, where no data is affected. A block
/// device reports discard support only through its queue attributes, which hostd has read
/// ([`Discard`](vmm_control::Discard)).
fn can_punch_holes(file: &File, bytes: u64) -> bool {
    let Ok(past_end) = i64::try_from(bytes.next_multiple_of(MAX_ALIGNMENT as u64)) else {
        return false;
    };
    // SAFETY: the descriptor belongs to an open file.
    let result = unsafe { libc::fallocate(file.as_raw_fd(), DISCARD_MODE, past_end, MAX_ALIGNMENT as i64) };
    result == 0 || io::Error::last_os_error().kind() != io::ErrorKind::Unsupported
}

/// Enables O_DIRECT if it works with an alignment of at most `limit`. Returns the alignment that the storage requires.
fn enable_direct_io(file: &File, bytes: u64, max_alignment: usize) -> rustix::io::Result<Option<usize>> {
    let buffered_flags = fcntl_getfl(file)?.difference(OFlags::DIRECT);
    let alignment =
        fcntl_setfl(file, buffered_flags | OFlags::DIRECT).ok().and_then(|()| alignment::probe(file, bytes));
    if alignment.is_none_or(|alignment| alignment > max_alignment) {
        fcntl_setfl(file, buffered_flags)?;
    }
    Ok(alignment)
}

/// A bounce buffer, for requests whose buffers the storage cannot use directly.
pub struct AlignedBuffer {
    start: std::ptr::NonNull<u8>,
    layout: std::alloc::Layout,
}

// SAFETY: the memory is owned, and reached through `&self` and `&mut self` only.
unsafe impl Send for AlignedBuffer {}

impl AlignedBuffer {
    /// Allocates zeroed, page-aligned memory. `None` if `len` is zero or the allocation fails.
    pub fn new(len: usize) -> Option<Self> {
        let layout = std::alloc::Layout::from_size_align(len, MAX_ALIGNMENT).ok()?;
        if len == 0 {
            return None;
        }
        // SAFETY: the layout is not of zero size.
        let start = std::ptr::NonNull::new(unsafe { std::alloc::alloc_zeroed(layout) })?;
        Some(Self { start, layout })
    }

    pub fn as_mut_ptr(&mut self) -> *mut u8 {
        self.start.as_ptr()
    }

    pub fn len(&self) -> usize {
        self.layout.size()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn bytes(&self) -> &[u8] {
        // SAFETY: `len` bytes, initialized since `new`.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len()) }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and `&mut self` guarantees exclusive access.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.len()) }
    }
}

impl Drop for AlignedBuffer {
    fn drop(&mut self) {
        // SAFETY: allocated in `new` with this layout.
        unsafe { std::alloc::dealloc(self.start.as_ptr(), self.layout) };
    }
}

/// Probes a disk and closes it again, because another host is still writing it.
pub fn inspect(config: &BlockConfig, files: &DiskFiles) -> Result<FileInfo, BlockError> {
    let path = &config.path;
    let to_error = |source| BlockError::Open { disk: config.name.clone(), path: path.clone(), source };
    let file = files.open(0, path, false).map_err(to_error)?;
    files.release();
    let mut file = file.ok_or_else(|| BlockError::FilesNotPassed { disk: config.name.clone() })?;
    let is_device = file.metadata().map_err(to_error)?.file_type().is_block_device();
    let file_bytes = file.seek(SeekFrom::End(0)).map_err(to_error)?;
    let bytes = match config.format {
        DiskFormat::Raw => file_bytes,
        DiskFormat::Qcow2 => {
            file.seek(SeekFrom::Start(0)).map_err(to_error)?;
            let mut header_bytes = Vec::new();
            (&file).take(HEADER_REGION_BYTES as u64).read_to_end(&mut header_bytes).map_err(to_error)?;
            header::parse(path, &header_bytes, file_bytes)
                .map_err(|source| BlockError::Image { disk: config.name.clone(), source })?
                .size
        }
    };
    // Done last, because it may enable O_DIRECT. The read does not disturb the writer.
    let alignment = enable_direct_io(&file, file_bytes, MAX_ALIGNMENT).map_err(|errno| to_error(errno.into()))?;
    // The source host may have offered discard to the guest. If it fails here, the request completes as unsupported.
    let info = FileInfo { bytes, is_device, block_bytes: block_bytes(alignment), can_discard: true };
    files.set_file_info(info);
    Ok(info)
}

/// Reopens a closed disk. Fails if a different disk has replaced it.
pub fn reopen(config: &BlockConfig, files: &DiskFiles, expected: FileInfo) -> Result<OpenDisk, ReopenError> {
    let disk = OpenDisk::open(config, files).map_err(|error| match error {
        BlockError::Open { source, .. } | BlockError::Image { source: ImageError::Open { source, .. }, .. } => {
            ReopenError::Open(source)
        }
        BlockError::Image { source, .. } => ReopenError::Changed(source.to_string()),
        other => ReopenError::Changed(other.to_string()),
    })?;
    if !disk.info.has_same_size_and_kind(&expected) {
        return Err(ReopenError::Changed(format!("expected {expected:?}, found {:?}", disk.info)));
    }
    Ok(disk)
}

#[derive(Debug)]
pub enum ReopenError {
    Open(io::Error),
    Changed(String),
}
