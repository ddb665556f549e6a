//! A mount namespace whose root directory holds only selected paths of the host.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use libc::{MS_BIND, MS_MOVE, MS_NODEV, MS_NOEXEC, MS_NOSUID, MS_RDONLY, MS_REC, MS_REMOUNT, MS_SLAVE, c_int, c_ulong};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use rustix::process::{chdir, chroot, getegid, geteuid};

use crate::check_syscall;

/// Where the new root is assembled. Every host has this directory, and no selected path is below it.
const STAGING_DIRECTORY: &CStr = c"/proc";
const REMOUNT_FLAGS: c_ulong = MS_REMOUNT | MS_BIND | MS_NOSUID;

/// The system calls that build the root, prepared so that a forked child can make them without allocating.
pub struct PrivateRoot {
    steps: Vec<Step>,
}

enum Step {
    Unshare(c_int),
    Write(&'static CStr, String),
    MountStaging,
    CreateDirectory(CString),
    CreateFile(CString),
    Symlink { target: CString, link: CString },
    Bind { source: CString, target: CString },
    Remount(CString, c_ulong),
    Pivot { working_directory: CString },
}

impl PrivateRoot {
    /// Each path keeps its name and its permissions, and one that does not exist is left out. A mount below a path
    /// keeps its flags. Without root privileges, the kernel must allow user namespaces.
    pub fn new(read_only: &[&Path], writable: &[&Path]) -> io::Result<Self> {
        let is_relative = read_only.iter().chain(writable).any(|path| path.is_relative());
        let working_directory = if is_relative { std::env::current_dir()? } else { PathBuf::from("/") };
        let mut directories: BTreeSet<PathBuf> = working_directory.ancestors().map(Path::to_owned).collect();
        let (mut entries, mut mounts) = (Vec::new(), Vec::new());
        for (paths, access) in [(read_only, MS_RDONLY), (writable, 0)] {
            for (path, canonical_path) in resolve_outermost_paths(paths, &working_directory)? {
                directories.extend(path.ancestors().skip(1).map(Path::to_owned));
                let (source, target) = (CString::new(canonical_path.as_os_str().as_bytes())?, staging_path(&path)?);
                if path != canonical_path {
                    entries.push(Step::Symlink { target: source, link: target });
                    continue;
                }
                // A remount would clear these flags, which have the same values in `statvfs`.
                let inherited_flags = rustix::fs::statvfs(&canonical_path)?.f_flag.bits() & (MS_NODEV | MS_NOEXEC);
                if canonical_path.is_dir() {
                    directories.insert(canonical_path);
                } else {
                    entries.push(Step::CreateFile(target.clone()));
                }
                mounts.extend([
                    Step::Bind { source, target: target.clone() },
                    Step::Remount(target, access | inherited_flags),
                ]);
            }
        }
        let mut steps = Vec::new();
        if !geteuid().is_root() {
            steps.extend([
                Step::Unshare(libc::CLONE_NEWUSER),
                Step::Write(c"/proc/self/setgroups", "deny".to_owned()),
                Step::Write(c"/proc/self/uid_map", format!("{0} {0} 1", geteuid().as_raw())),
                Step::Write(c"/proc/self/gid_map", format!("{0} {0} 1", getegid().as_raw())),
            ]);
        }
        steps.extend([Step::Unshare(libc::CLONE_NEWNS), Step::MountStaging]);
        // Everything is created before the first bind mount, so nothing is created on the host. The first one is `/`.
        for directory in directories.iter().skip(1) {
            steps.push(Step::CreateDirectory(staging_path(directory)?));
        }
        steps.append(&mut entries);
        steps.push(Step::Remount(STAGING_DIRECTORY.to_owned(), MS_RDONLY));
        steps.append(&mut mounts);
        steps.push(Step::Pivot { working_directory: CString::new(working_directory.as_os_str().as_bytes())? });
        Ok(Self { steps })
    }

    /// Moves the calling thread into the root. Open files stay usable. The caller must then drop its capabilities.
    pub fn enter(&self) -> io::Result<()> {
        self.steps.iter().try_for_each(Step::execute)
    }
}

/// The existing paths and the targets of their symbolic links, each with its canonical form, except those that another
/// one contains.
fn resolve_outermost_paths(paths: &[&Path], working_directory: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut resolved_paths = Vec::new();
    for path in paths {
        let path: PathBuf = working_directory.join(path).components().collect();
        if path.components().any(|part| part == Component::ParentDir) {
            return Err(io::Error::other(format!("{} contains `..`; use a path without it", path.display())));
        }
        match path.canonicalize() {
            Ok(canonical_path) => {
                resolved_paths.extend([(path, canonical_path.clone()), (canonical_path.clone(), canonical_path)])
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::other(format!("cannot resolve {}: {error}", path.display()))),
        }
    }
    resolved_paths.sort();
    resolved_paths.dedup_by(|later, earlier| later.0.starts_with(&earlier.0));
    Ok(resolved_paths)
}

fn staging_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new([STAGING_DIRECTORY.to_bytes(), path.as_os_str().as_bytes()].concat())?)
}

impl Step {
    fn execute(&self) -> io::Result<()> {
        match self {
            Self::Unshare(flags) => {
                // SAFETY: a new user or mount namespace shares nothing that memory safety depends on.
                check_syscall(unsafe { libc::unshare(*flags) })?;
            }
            Self::Write(path, content) => {
                let file = rustix::fs::open(*path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
                rustix::io::write(file, content.as_bytes())?;
            }
            Self::MountStaging => {
                // No mount reaches the host, but the host's unmounts reach this namespace.
                mount(c"", c"/", MS_REC | MS_SLAVE)?;
                mount(c"tmpfs", STAGING_DIRECTORY, 0)?;
                rustix::fs::chmod(STAGING_DIRECTORY, Mode::from_raw_mode(0o755))?;
            }
            Self::CreateDirectory(path) => {
                // `mkdir` would apply the umask.
                rustix::fs::mkdir(path.as_c_str(), Mode::empty())?;
                rustix::fs::chmod(path.as_c_str(), Mode::from_raw_mode(0o755))?;
            }
            Self::CreateFile(path) => {
                rustix::fs::mknodat(CWD, path.as_c_str(), FileType::RegularFile, Mode::empty(), 0)?
            }
            Self::Symlink { target, link } => rustix::fs::symlink(target.as_c_str(), link.as_c_str())?,
            Self::Bind { source, target } => mount(source, target, MS_BIND | MS_REC)?,
            Self::Remount(path, flags) => mount(c"", path, REMOUNT_FLAGS | flags)?,
            Self::Pivot { working_directory } => {
                pivot()?;
                chdir(working_directory.as_c_str())?;
            }
        }
        Ok(())
    }
}

fn pivot() -> io::Result<()> {
    chdir(STAGING_DIRECTORY)?;
    // SAFETY: the strings are NUL-terminated.
    match check_syscall(unsafe { libc::syscall(libc::SYS_pivot_root, c".".as_ptr(), c".".as_ptr()) }) {
        // SAFETY: as above.
        Ok(_) => check_syscall(unsafe { libc::umount2(c".".as_ptr(), libc::MNT_DETACH) }).map(drop),
        // An initramfs cannot be unmounted, so it is covered, as by switch_root(8).
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            mount(c".", c"/", MS_MOVE)?;
            Ok(chroot(c".")?)
        }
        Err(error) => Err(error),
    }
}

/// The kernel uses the file system type only for a new mount.
fn mount(source: &CStr, target: &CStr, flags: c_ulong) -> io::Result<()> {
    // SAFETY: the strings are NUL-terminated, and the options may be null.
    check_syscall(unsafe { libc::mount(source.as_ptr(), target.as_ptr(), c"tmpfs".as_ptr(), flags, std::ptr::null()) })
        .map(drop)
}
