//! Writes an empty qcow2 overlay without opening its backing image. The overlay is valid only after a sync.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use backup::{DiskTarget, OverlayTarget};
use imago::file::File as ImageFile;
use imago::qcow2::Qcow2;
use imago::{DenyImplicitOpenGate, FormatAccess, FormatDriverBuilder, Storage, StorageExt};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;
use vmm_control::image::header::{self, HEADER_REGION_BYTES};

/// An update writes whole MiB. The rest of a larger cluster would have to come from the backing image.
const MAX_CLUSTER_BYTES: u64 = 1 << 20;

pub(crate) struct Overlay {
    image: Mutex<FormatAccess<ImageFile>>,
    disk_bytes: u64,
    is_device: bool,
}

impl Overlay {
    pub fn open(path: &Path, disk_bytes: u64) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        // The page cache does not see writes by other hosts. A file system without direct I/O is local to one host.
        let _ = fcntl_setfl(&file, OFlags::DIRECT);
        let is_device = file.metadata()?.file_type().is_block_device();
        let file = ImageFile::try_from(file)?;
        validate(path, &file, disk_bytes)?;
        let image = Qcow2::<ImageFile>::builder(file).write(true).backing(None).open(DenyImplicitOpenGate::default())?;
        Ok(Self { image: Mutex::new(FormatAccess::new(image)), disk_bytes, is_device })
    }

    fn image(&self) -> io::Result<MutexGuard<'_, FormatAccess<ImageFile>>> {
        self.image.lock().map_err(|_| io::Error::other("an earlier write panicked"))
    }
}

fn validate(path: &Path, file: &ImageFile, disk_bytes: u64) -> io::Result<()> {
    let read = |offset: u64, length: u64| {
        let mut data = vec![0_u8; length as usize];
        file.read(&mut data[..], offset).map(|()| data)
    };
    let file_bytes = file.size()?;
    let start = read(0, file_bytes.min(HEADER_REGION_BYTES as u64))?;
    if !start.starts_with(b"QFI\xfb") {
        return Err(io::Error::other("the overlay is not a qcow2 image"));
    }
    let header = header::parse(path, &start, file_bytes).map_err(io::Error::other)?;
    if header.version < 3 || header.cluster_bytes() > MAX_CLUSTER_BYTES {
        return Err(io::Error::other("the overlay must have qcow2 version 3 and clusters of at most 1 MiB"));
    }
    if header.size < disk_bytes {
        return Err(io::Error::other(format!("the overlay has {} bytes, and the disk {disk_bytes}", header.size)));
    }
    if read(header.l1_offset, header.l1_entries * 8)?.iter().any(|byte| *byte != 0) {
        return Err(io::Error::other("the overlay is not empty"));
    }
    Ok(())
}

impl DiskTarget for Overlay {
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        // To zero the rest of a cluster past the end, `imago` calls `ftruncate`, which a device rejects with EINVAL.
        self.image()?.write(data, offset).map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::INVAL) if self.is_device => Errno::NOSPC.into(),
            _ => error,
        })
    }

    fn sync(&self) -> io::Result<()> {
        let image = self.image()?;
        image.flush()?;
        image.sync()
    }
}

impl OverlayTarget for Overlay {
    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let image = self.image()?;
        // The image may be longer than the disk. `imago` would skip a partial cluster, which already reads as zeros
        // without the backing image.
        let end = if range.end == self.disk_bytes { image.size() } else { range.end };
        image.write_zeroes(range.start, end - range.start)
    }
}
