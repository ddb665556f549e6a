//! Presents the start of a file as a block device, because dm-crypt works only on devices.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use rustix::fs::OFlags;

use crate::error::reject;
use crate::system::read_attribute;
use crate::volumes::sector_bytes;
use crate::{PathContext, Result};

const EXT4_SUPER_MAGIC: rustix::fs::FsWord = 0xef53;
const XFS_SUPER_MAGIC: rustix::fs::FsWord = 0x5846_5342;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;
/// ext4 and XFS, on which a direct write that fails in part returns the error.
const FS_TYPES_REPORTING_PARTIAL_WRITES: [rustix::fs::FsWord; 2] = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC];
/// Another process can take a free device before it is configured.
const MAX_ATTACH_ATTEMPTS: u32 = 100;
const SECTOR_BYTES: u64 = 512;

/// `struct loop_info64` of linux/loop.h.
#[repr(C)]
struct LoopInfo {
    identity: [u64; 3],
    offset: u64,
    size_limit: u64,
    number: u32,
    encryption: [u32; 2],
    flags: u32,
    names_and_key: [u8; 160],
    init: [u64; 2],
}

/// `struct loop_config`.
#[repr(C)]
struct LoopConfig {
    fd: u32,
    /// With 0, the kernel chooses the smallest that allows direct I/O.
    block_size: u32,
    info: LoopInfo,
    reserved: [u64; 8],
}

mod ioctl {
    nix::ioctl_none_bad!(get_free, 0x4c82);
    nix::ioctl_write_ptr_bad!(configure, 0x4c0a, super::LoopConfig);
    nix::ioctl_write_ptr_bad!(set_status, 0x4c04, super::LoopInfo);
    nix::ioctl_read_bad!(get_status, 0x4c05, super::LoopInfo);
    nix::ioctl_none_bad!(set_capacity, 0x4c07);
}

impl LoopInfo {
    fn new(size_limit: u64, flags: u32) -> LoopInfo {
        let (identity, encryption, init) = Default::default();
        LoopInfo { identity, offset: 0, size_limit, number: 0, encryption, flags, names_and_key: [0; 160], init }
    }
}

/// The kernel detaches the device when its last user has closed it, so a crash of hostd leaks none.
pub(crate) struct LoopDevice {
    file: File,
    pub(crate) node: PathBuf,
}

impl LoopDevice {
    /// `bytes` is rounded up to a whole sector. I/O bypasses the page cache, which does not see other hosts' writes.
    pub(crate) fn attach(path: &Path, bytes: u64) -> Result<LoopDevice> {
        let open = |flags: OFlags| File::options().read(true).write(true).custom_flags(flags.bits() as i32).open(path);
        let (backing, direct_io) = match open(OFlags::DIRECT) {
            // Such file systems are local to one host.
            Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => (open(OFlags::empty()), 0),
            opened => (opened, LO_FLAGS_DIRECT_IO),
        };
        let (backing, control_path) = (backing.io_context("open", path)?, Path::new("/dev/loop-control"));
        let control = File::open(control_path).io_context("open", control_path)?;
        let info = LoopInfo::new(bytes.next_multiple_of(SECTOR_BYTES), LO_FLAGS_AUTOCLEAR | direct_io);
        let config = LoopConfig { fd: backing.as_raw_fd() as u32, block_size: 0, info, reserved: [0; 8] };
        for _ in 0..MAX_ATTACH_ATTEMPTS {
            // SAFETY: the request has no argument.
            let number = unsafe { ioctl::get_free(control.as_raw_fd()) }.io_context("use", control_path)?;
            let device = match LoopDevice::open(PathBuf::from(format!("/dev/loop{number}"))) {
                // Its former user is still detaching it.
                Err(crate::Error::Io { cause, .. }) if cause.raw_os_error() == Some(Errno::ENXIO as i32) => continue,
                opened => opened?,
            };
            // SAFETY: `config` has the layout that the request reads.
            match unsafe { ioctl::configure(device.file.as_raw_fd(), &config) } {
                Err(Errno::EBUSY) => continue,
                configured => configured.io_context("attach a loop device to", path)?,
            };
            if device.status()?.flags & LO_FLAGS_DIRECT_IO != direct_io {
                return reject(format!(
                    "the kernel allows no direct I/O through a loop device on {}; put encrypted disks on another domain",
                    path.display()
                ));
            }
            limit_request_size(&backing, number)?;
            return device.extend(bytes).map(|()| device);
        }
        reject("no loop device is free on this host; see `losetup --list`")
    }

    pub(crate) fn open(node: PathBuf) -> Result<LoopDevice> {
        Ok(LoopDevice { file: File::options().read(true).write(true).open(&node).io_context("open", &node)?, node })
    }

    fn status(&self) -> Result<LoopInfo> {
        let mut info = LoopInfo::new(0, 0);
        // SAFETY: `info` has the layout that the request writes.
        unsafe { ioctl::get_status(self.file.as_raw_fd(), &mut info) }.io_context("query", &self.node).map(|_| info)
    }

    /// The file must have this size, rounded up to a whole sector.
    pub(crate) fn extend(&self, bytes: u64) -> Result {
        let (info, size_limit) = (self.status()?, bytes.next_multiple_of(sector_bytes(&self.node)?));
        if info.size_limit < size_limit {
            // SAFETY: the argument has the layout that the request reads.
            unsafe { ioctl::set_status(self.file.as_raw_fd(), &LoopInfo { size_limit, ..info }) }
                .io_context("extend", &self.node)?;
        }
        // SAFETY: the request has no argument.
        unsafe { ioctl::set_capacity(self.file.as_raw_fd()) }.io_context("extend", &self.node).map(drop)
    }
}

/// The loop driver reports a partial write as complete. NFS and most other file systems write what fits when they run
/// full or lose their server, so their requests are limited to one page, which is written or fails as a whole.
fn limit_request_size(backing: &File, number: i32) -> Result {
    let queue = PathBuf::from(format!("/sys/block/loop{number}/queue"));
    let file_system = rustix::fs::fstatfs(backing).io_context("identify the file system under", &queue)?.f_type;
    // The limit of a former user of the device persists.
    let max_request_kib = match FS_TYPES_REPORTING_PARTIAL_WRITES.contains(&file_system) {
        true => read_attribute(&queue.join("max_hw_sectors_kb")),
        false => (rustix::param::page_size() >> 10).to_string(),
    };
    let limit_path = queue.join("max_sectors_kb");
    std::fs::write(&limit_path, max_request_kib).io_context("write", &limit_path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::direct::DirectFile;

    #[test]
    fn with_loop_a_device_hides_the_end_of_its_file_until_it_is_extended() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all_at(&[7; 4096], 1 << 20).unwrap();
        let device = LoopDevice::attach(file.path(), 1 << 20).unwrap();
        let opened = || DirectFile::open(&device.node, false).unwrap();
        assert_eq!(opened().size_bytes().unwrap(), 1 << 20);
        device.extend((1 << 20) + 4000).unwrap();
        assert_eq!(opened().size_bytes().unwrap(), (1 << 20) + 4096);
        assert_eq!(opened().read(1 << 20, 4096).unwrap(), [7; 4096]);
        assert_ne!(device.status().unwrap().flags & LO_FLAGS_AUTOCLEAR, 0);
    }

    #[test]
    fn with_loop_with_tmpfs_a_write_that_fits_only_in_part_fails() {
        let dir = tempfile::tempdir().unwrap();
        let sh = |script: &str| {
            assert!(std::process::Command::new("sh").args(["-ec", script]).arg(dir.path()).status().unwrap().success());
        };
        sh("mount -t tmpfs -o size=32k tmpfs $0; truncate -s 1M $0/file");
        let device = LoopDevice::attach(&dir.path().join("file"), 1 << 20);
        sh("umount --lazy $0");
        let device = device.unwrap();
        let error = DirectFile::open(&device.node, true).unwrap().write(0, &[7; 64 << 10]).unwrap_err();
        assert!(error.has_io_kind(std::io::ErrorKind::StorageFull), "{error}");
        // Not every kernel hides the partial write.
        let queue = Path::new("/sys/block").join(device.node.file_name().unwrap()).join("queue");
        assert_eq!(read_attribute(&queue.join("max_sectors_kb")), (rustix::param::page_size() >> 10).to_string());
    }
}
