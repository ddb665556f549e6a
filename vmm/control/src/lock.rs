//! Enforces a single writer per disk among the processes of a host, by file identity rather than by path.
//!
//! An open file is locked the way QEMU locks images (`block/file-posix.c`): one byte per permission that the process
//! uses, and one per permission that it denies to others. Two guests that reach a file through different paths or links
//! therefore conflict, and `qemu-img` detects both. These are open file description locks: they pass to the VMM with
//! the descriptor, survive a hostd restart, and are released on the last close.
//!
//! - For a **block device**, the kernel's own device node is locked, whichever node was opened.
//! - **Shared file systems** are not locked: the server would keep the locks of a failed host, and a client that loses
//!   its locks gets permanent errors. Across hosts, the log decides which guest may write. On this host, `/proc` is
//!   scanned for other writers.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rustix::fs::{OFlags, fstatfs, major, minor};

/// The access that a guest needs to a file, and the access that it allows others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMode {
    /// Read access; no process may write.
    Read,
    /// Exclusive write access; no other process may write or rely on the contents.
    Write,
    /// Compatible with other `Share` claims.
    Share { write: bool },
}

/// Base offsets of the lock bytes for used and for denied permissions, as in QEMU.
const USED_LOCK_BASE: i64 = 100;
const DENIED_LOCK_BASE: i64 = 200;
const PERM_READ: i64 = 0;
const PERM_WRITE: i64 = 1;
const PERM_RESIZE: i64 = 3;
/// Not in QEMU: allows other writers and does not rely on the contents.
const PERM_SHARE: i64 = 40;

impl LockMode {
    fn used_permissions(self) -> &'static [i64] {
        match self {
            Self::Read => &[PERM_READ],
            Self::Write => &[PERM_READ, PERM_WRITE],
            Self::Share { write: false } => &[PERM_READ, PERM_SHARE],
            Self::Share { write: true } => &[PERM_READ, PERM_WRITE, PERM_SHARE],
        }
    }

    fn denied_permissions(self) -> &'static [i64] {
        match self {
            Self::Read => &[PERM_WRITE, PERM_RESIZE],
            Self::Write => &[PERM_WRITE, PERM_RESIZE, PERM_SHARE],
            Self::Share { .. } => &[PERM_RESIZE],
        }
    }
}

/// Opens a file for a guest. Fails if another process on this host has it open with a conflicting claim.
pub fn open(path: &Path, write: bool, lock_mode: LockMode) -> io::Result<File> {
    let options = || OpenOptions::new().read(true).write(write).clone();
    let mut file = options().open(path)?;
    if let Some(node) = canonical_device_node(&file)? {
        file = options().open(node)?;
    }
    let is_free = match is_on_shared_file_system(&file) {
        true => matches!(lock_mode, LockMode::Share { .. }) || find_writer(&file)?.is_none(),
        false => try_lock(&file, lock_mode)?,
    };
    if is_free {
        return Ok(file);
    }
    let holder = holders(&file)?.into_iter().next();
    let holder_name = holder.map_or("another process".to_owned(), |holder| holder.name());
    let why = format!(
        "{holder_name} has the same file or device open on this host, and a disk can have only one writer; use a separate \
         disk, or set `shareable` or `ro` on both guests"
    );
    Err(io::Error::new(io::ErrorKind::ResourceBusy, why))
}

/// The kernel's node in /dev for a block device. Other nodes may refer to the same device, and each has separate locks.
fn canonical_device_node(file: &File) -> io::Result<Option<PathBuf>> {
    let metadata = file.metadata()?;
    if !metadata.file_type().is_block_device() {
        return Ok(None);
    }
    let device = metadata.rdev();
    let uevent = fs::read_to_string(format!("/sys/dev/block/{}:{}/uevent", major(device), minor(device)));
    let name = uevent.as_deref().unwrap_or_default().lines().find_map(|line| line.strip_prefix("DEVNAME="));
    let node = name.map(|name| Path::new("/dev").join(name));
    Ok(node.filter(|node| node.metadata().is_ok_and(|it| it.file_type().is_block_device() && it.rdev() == device)))
}

/// Returns false if another process's locks conflict with `claim`. In a race both callers may fail, but they never both
/// succeed.
fn try_lock(file: &File, lock_mode: LockMode) -> io::Result<bool> {
    let bytes = lock_mode
        .used_permissions()
        .iter()
        .map(|it| USED_LOCK_BASE + it)
        .chain(lock_mode.denied_permissions().iter().map(|it| DENIED_LOCK_BASE + it));
    for byte in bytes {
        match fcntl(file, FcntlArg::F_OFD_SETLK(&one_byte_lock(libc::F_RDLCK, byte))) {
            Ok(_) => {}
            Err(Errno::EAGAIN | Errno::EACCES) => return Ok(false),
            // A file system without locks.
            Err(Errno::ENOLCK | Errno::EOPNOTSUPP | Errno::EINVAL | Errno::ENOSYS) => return Ok(true),
            Err(errno) => return Err(errno.into()),
        }
    }
    let conflicts = lock_mode
        .used_permissions()
        .iter()
        .map(|it| DENIED_LOCK_BASE + it)
        .chain(lock_mode.denied_permissions().iter().map(|it| USED_LOCK_BASE + it));
    for byte in conflicts {
        let mut conflicting_lock = one_byte_lock(libc::F_WRLCK, byte);
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut conflicting_lock))?;
        if i32::from(conflicting_lock.l_type) != libc::F_UNLCK {
            return Ok(false);
        }
    }
    Ok(true)
}

fn one_byte_lock(kind: i32, byte: i64) -> libc::flock {
    libc::flock { l_type: kind as i16, l_whence: libc::SEEK_SET as i16, l_start: byte, l_len: 1, l_pid: 0 }
}

/// File systems that more than one host can write.
pub fn is_on_shared_file_system(file: &File) -> bool {
    const NFS: u32 = 0x6969;
    const CIFS: u32 = 0xff53_4d42;
    const SMB2: u32 = 0xfe53_4d42;
    const CEPH: u32 = 0x00c3_6400;
    const GFS2: u32 = 0x0116_1970;
    const OCFS2: u32 = 0x7461_636f;
    const LUSTRE: u32 = 0x0bd0_0bd0;
    // GlusterFS and others; virtiofs.
    const FUSE: u32 = 0x6573_5546;
    const NINE_P: u32 = 0x0102_1997;
    let is_device = file.metadata().is_ok_and(|it| it.file_type().is_block_device());
    let kind = fstatfs(file).map_or(0, |it| it.f_type as u32);
    !is_device && [NFS, CIFS, SMB2, CEPH, GFS2, OCFS2, LUSTRE, FUSE, NINE_P].contains(&kind)
}

/// A process that has a file open.
struct Holder {
    pid: u32,
    is_writer: bool,
}

impl Holder {
    fn name(&self) -> String {
        let pid = self.pid;
        let args = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut args = args.split(|byte| *byte == 0).map(String::from_utf8_lossy);
        let config = args.find(|arg| arg == "--config").and_then(|_| args.next());
        let config = config.and_then(|path| fs::read(&*path).ok());
        let config: Option<serde_json::Value> = config.and_then(|json| serde_json::from_slice(&json).ok());
        match config.as_ref().and_then(|config| config["name"].as_str()) {
            Some(guest) => format!("guest {guest} (process {pid})"),
            None => {
                let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
                format!("process {pid} ({})", program.trim_end())
            }
        }
    }
}

fn find_writer(file: &File) -> io::Result<Option<Holder>> {
    Ok(holders(file)?.into_iter().find(|holder| holder.is_writer))
}

/// Other holders of the file, as far as they are visible to this process.
fn holders(file: &File) -> io::Result<Vec<Holder>> {
    let identity = |metadata: fs::Metadata| match metadata.file_type().is_block_device() {
        true => (0, metadata.rdev()),
        false => (metadata.dev(), metadata.ino()),
    };
    let file_identity = identity(file.metadata()?);
    let own_descriptor = file.as_raw_fd().to_string();
    let mut holders = Vec::new();
    for process in fs::read_dir("/proc")?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let Ok(descriptors) = fs::read_dir(process.path().join("fd")) else { continue };
        for descriptor in descriptors.flatten() {
            let is_same_file =
                fs::metadata(descriptor.path()).is_ok_and(|metadata| identity(metadata) == file_identity);
            let is_own_descriptor = pid == std::process::id() && descriptor.file_name() == *own_descriptor;
            if is_same_file && !is_own_descriptor {
                let fdinfo_path = process.path().join("fdinfo").join(descriptor.file_name());
                holders
                    .push(Holder { pid, is_writer: is_writable(&fs::read_to_string(fdinfo_path).unwrap_or_default()) });
            }
        }
    }
    Ok(holders)
}

/// Parses the octal `flags:` line of a descriptor's fdinfo.
fn is_writable(fdinfo: &str) -> bool {
    let flags = fdinfo.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok()).unwrap_or(0);
    flags & (OFlags::WRONLY | OFlags::RDWR).bits() != 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn file_has_one_writer_across_paths() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("one.raw"), "data").unwrap();
        fs::hard_link(path("one.raw"), path("hard")).unwrap();
        symlink("one.raw", path("soft")).unwrap();
        let names = [path("one.raw"), path(".//one.raw"), path("hard"), path("soft")];
        let first = open(&names[0], true, LockMode::Write).unwrap();
        for name in &names {
            let shares = [true, false].map(|write| (write, LockMode::Share { write }));
            for (write, lock_mode) in [(true, LockMode::Write), (false, LockMode::Read)].into_iter().chain(shares) {
                let error = open(name, write, lock_mode).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
                assert!(error.to_string().contains(&format!("process {}", std::process::id())), "{error}");
            }
        }
        // Simulate passing the descriptor to a VMM, after which hostd closes its copy.
        let sent = first.try_clone().unwrap();
        drop(first);
        assert!(open(&names[2], true, LockMode::Write).is_err());
        drop(sent);
        open(&names[2], true, LockMode::Write).unwrap();
    }

    #[test]
    fn readers_coexist_and_sharers_coexist() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        fs::write(&path, "data").unwrap();
        let readers = [(); 2].map(|()| open(&path, false, LockMode::Read).unwrap());
        assert!(open(&path, true, LockMode::Write).is_err());
        assert!(open(&path, true, LockMode::Share { write: true }).is_err());
        drop(readers);
        let _sharers = [true, true, false].map(|write| open(&path, write, LockMode::Share { write }).unwrap());
        assert!(open(&path, true, LockMode::Write).is_err());
        assert!(open(&path, false, LockMode::Read).is_err());
    }

    #[test]
    fn writer_is_detected_without_locks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        fs::write(&path, "data").unwrap();
        let reader = File::open(&path).unwrap();
        assert!(find_writer(&reader).unwrap().is_none());
        let other = OpenOptions::new().write(true).open(&path).unwrap();
        assert_eq!(find_writer(&reader).unwrap().unwrap().pid, std::process::id());
        assert!(find_writer(&other).unwrap().is_none(), "itself");
    }

    #[test]
    fn qemu_img_respects_the_locks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        fs::write(&path, [0; 4096]).unwrap();
        let resize = || {
            let args = ["resize", "-f", "raw"];
            let tool = std::process::Command::new("qemu-img").args(args).arg(&path).arg("8192").output();
            tool.expect("qemu-img (Debian package qemu-utils) is required; run `make setup`").status.success()
        };
        let guest = open(&path, true, LockMode::Write).unwrap();
        assert!(!resize());
        drop(guest);
        assert!(resize());
    }
}
