//! Writes an empty qcow2 overlay without opening its backing image. The overlay is valid only after a sync.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use backup::{DiskTarget, OverlayTarget};
use rustix::fs::{OFlags, fcntl_setfl};
use vmm::devices::block::qcow2::Image;
use vmm::devices::block::qcow2::chain::{Layer, open_without_backing};
use vmm::devices::block::qcow2::storage::ImageFile;
use vmm::devices::block::qcow2::tables::ReadAt;
use vmm_control::DiskFormat;
use vmm_control::image::header::{self, HEADER_REGION_BYTES};

const QCOW2_MAGIC: &[u8] = b"QFI\xfb";
const L1_ENTRY_BYTES: u64 = 8;

/// An update writes whole MiB. The rest of a larger cluster would have to come from the backing image.
const MAX_CLUSTER_BYTES: u64 = 1 << 20;
/// Satisfies O_DIRECT with either sector size.
const ALIGNMENT_BYTES: usize = 4096;

pub(crate) struct Overlay {
    image: Image,
    disk_bytes: u64,
}

impl Overlay {
    pub(crate) fn open(path: &Path, disk_bytes: u64) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        // The page cache does not see writes by other hosts. A file system without direct I/O is local to one host.
        let alignment = fcntl_setfl(&file, OFlags::DIRECT).is_ok().then_some(ALIGNMENT_BYTES);
        let layer = Layer::new(path.to_owned(), DiskFormat::Qcow2, file, alignment);
        validate(path, &layer.file, disk_bytes)?;
        let image = open_without_backing(layer).map_err(|error| io::Error::other(vmm::error::chain(&error)))?;
        Ok(Self { image, disk_bytes })
    }
}

fn validate(path: &Path, file: &ImageFile, disk_bytes: u64) -> io::Result<()> {
    let read = |offset: u64, length: u64| file.read_at(offset, length as usize);
    let file_bytes = file.bytes()?;
    let header_bytes = read(0, file_bytes.min(HEADER_REGION_BYTES as u64))?;
    if !header_bytes.starts_with(QCOW2_MAGIC) {
        return Err(io::Error::other("the overlay is not a qcow2 image"));
    }
    let header = header::parse(path, &header_bytes, file_bytes).map_err(io::Error::other)?;
    if header.version < 3 || header.cluster_bytes() > MAX_CLUSTER_BYTES {
        return Err(io::Error::other("the overlay must have qcow2 version 3 and clusters of at most 1 MiB"));
    }
    if header.size < disk_bytes {
        return Err(io::Error::other(format!("the overlay has {} bytes, and the disk {disk_bytes}", header.size)));
    }
    if read(header.l1_offset, header.l1_entries * L1_ENTRY_BYTES)?.iter().any(|byte| *byte != 0) {
        return Err(io::Error::other("the overlay is not empty"));
    }
    Ok(())
}

impl DiskTarget for Overlay {
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.image.write(offset, data)
    }

    fn sync(&self) -> io::Result<()> {
        self.image.drain()
    }
}

impl OverlayTarget for Overlay {
    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        // The image may be longer than the disk. The driver would skip a partial cluster, which already reads as zeros
        // without the backing image.
        let end = if range.end == self.disk_bytes { self.image.bytes() } else { range.end };
        self.image.write_zeros(range.start, end - range.start)
    }
}
