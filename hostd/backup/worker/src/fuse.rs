//! A read-only FUSE file system with one raw image for each disk of a backup. The kernel handles file locks.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, UNIX_EPOCH};

use backup::{Image, Images};
use backup_protocol::Failure;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEntry, ReplyLseek, ReplyOpen,
    Request, Session, SessionACL, Whence,
};
use nix::mount::MsFlags;

const STAT_BLOCK_BYTES: u64 = 512;
const IO_BLOCK_BYTES: u32 = 4096;

/// Attributes never change.
const ATTRIBUTE_TTL: Duration = Duration::from_secs(3600);
const FIRST_DISK_INODE: u64 = 2;
/// The kernel holds back further asynchronous reads, so their timeout would start late.
const MAX_CONCURRENT_READS: u16 = 4096;

pub(crate) struct ImageFilesystem {
    images: Arc<Images>,
    failures: SyncSender<Failure>,
}

/// Returns the session, which the caller runs, and the causes of failed reads. Further causes are dropped while one is
/// in the channel.
pub(crate) fn mount(images: Arc<Images>, path: &Path) -> io::Result<(Session<ImageFilesystem>, Receiver<Failure>)> {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    let device = device.map_err(|error| io::Error::other(format!("/dev/fuse: {error}")))?;
    // A VMM opens its disks as root and then changes its user, after which `fstat` needs `allow_other`.
    // `default_permissions` makes the kernel enforce the modes, so only root can open an image.
    let options =
        format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions", device.as_raw_fd());
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // If `fuser` mounted the path, it would also unmount it at the end, when it may belong to another worker.
    nix::mount::mount(Some("quorate-backup"), path, Some("fuse.quorate-backup"), flags, Some(options.as_str()))?;
    let (failures, receiver) = sync_channel(1);
    let filesystem = ImageFilesystem { images, failures };
    Ok((Session::from_fd(filesystem, device.into(), SessionACL::All, Config::default())?, receiver))
}

impl ImageFilesystem {
    fn disk(&self, inode: INodeNo) -> Option<&Arc<Image>> {
        self.images.disks().get(inode.0.checked_sub(FIRST_DISK_INODE)? as usize)
    }

    fn entries(&self) -> impl Iterator<Item = (INodeNo, &str)> {
        (FIRST_DISK_INODE..).map(INodeNo).zip(self.images.disks().iter().map(|disk| disk.id.as_str()))
    }

    fn attributes(&self, inode: INodeNo) -> FileAttr {
        let (kind, perm, size, data_bytes) = match self.disk(inode) {
            Some(disk) => (FileType::RegularFile, 0o400, disk.size_bytes, disk.data_bytes()),
            None => (FileType::Directory, 0o500, 0, 0),
        };
        FileAttr {
            ino: inode,
            size,
            blocks: data_bytes.div_ceil(STAT_BLOCK_BYTES),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: IO_BLOCK_BYTES,
        }
    }
}

impl Filesystem for ImageFilesystem {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without this capability, a direct read blocks the thread that submits it to io_uring.
        let _ = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO);
        let _ = config.set_max_background(MAX_CONCURRENT_READS);
        Ok(())
    }

    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.entries().find(|(_, id)| name == *id) {
            Some((inode, _)) => reply.entry(&ATTRIBUTE_TTL, &self.attributes(inode), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTE_TTL, &self.attributes(inode));
    }

    fn readdir(&self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let entries = [(INodeNo::ROOT, "."), (INodeNo::ROOT, "..")].into_iter().chain(self.entries());
        for (next_offset, (inode, name)) in (1..).zip(entries).skip(offset as usize) {
            if reply.add(inode, next_offset, self.attributes(inode).kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // The page cache would hold each chunk a second time, and retry a failed read, which doubles the timeout.
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let Some(disk) = self.disk(inode) else { return reply.error(Errno::EISDIR) };
        let failures = self.failures.clone();
        self.images.read(disk, offset, size, move |result| match result {
            Ok(data) => reply.data(&data),
            Err(failure) => {
                let _ = failures.try_send(failure);
                reply.error(Errno::EIO);
            }
        });
    }

    fn lseek(&self, _: &Request, inode: INodeNo, _: FileHandle, offset: u64, whence: Whence, reply: ReplyLseek) {
        let Some(disk) = self.disk(inode) else { return reply.error(Errno::EINVAL) };
        if offset >= disk.size_bytes {
            return reply.error(Errno::ENXIO);
        }
        match (whence, disk.extent_from(offset)) {
            (Whence::Data, Some(extent)) => reply.offset(extent.start.max(offset)),
            (Whence::Data, None) => reply.error(Errno::ENXIO),
            (Whence::Hole, Some(extent)) if extent.contains(&offset) => reply.offset(extent.end),
            (Whence::Hole, _) => reply.offset(offset),
        }
    }
}
