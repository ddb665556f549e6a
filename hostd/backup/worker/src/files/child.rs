//! The child process, which mounts the guest's file systems in the appliance, and lists or copies one path.

use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::thread;

use backup_protocol::{DirectoryEntry, DirectoryListing, Failure, FailureKind, Response};
use nix::libc::{S_IFDIR, S_IFLNK, S_IFREG};

use super::guestfs::{self, Guestfs, Result, Stat};
use super::{Output, PRIVATE_DIRECTORY, RESULT_FILE, Task};

const MAX_ENTRIES: usize = 20_000;
const MAX_NAME_BYTES: u64 = 1024;
const UNMOUNTABLE_TYPES: [&CStr; 4] = [c"swap", c"unknown", c"crypto_LUKS", c"BitLocker"];

/// A mount point and its device.
type Mount = (CString, CString);

pub(crate) fn run() -> io::Result<()> {
    let task: Task = serde_json::from_str(&crate::read_line()?)?;
    thread::spawn(|| {
        // The input ends when the worker is killed.
        let _ = crate::read_line();
        std::process::exit(1)
    });
    fs::write(Path::new(PRIVATE_DIRECTORY).join(RESULT_FILE), serde_json::to_vec(&execute(&task))?)
}

fn execute(task: &Task) -> Result<Response> {
    let guest = Guestfs::create()?;
    if task.images.is_empty() {
        return Err(not_found("the backup has no disk; choose another backup"));
    }
    for image in &task.images {
        guest.add_read_only_raw_drive(&c_string(image.as_str())?)?;
    }
    guest.launch().map_err(|failure| other_failure(failure.message))?;
    let devices =
        guest.list_filesystems()?.into_iter().filter(|(_, kind)| !UNMOUNTABLE_TYPES.contains(&kind.as_c_str()));
    let devices: Vec<CString> = devices.map(|(device, _)| device).collect();
    let filesystems: Vec<String> = devices.iter().map(|device| device.to_string_lossy().into_owned()).collect();
    let choice_hint = format!("choose one of {}", filesystems.join(", "));
    let mounts = match &task.source.filesystem {
        _ if devices.is_empty() => {
            return Err(not_found("the disks have no supported, unencrypted file system; restore the whole VM"));
        }
        Some(name) => match filesystems.iter().position(|candidate| candidate == name) {
            Some(position) => vec![(c"/".into(), devices[position].clone())],
            None => return Err(not_found(format!("the backup has no file system {name:?}; {choice_hint}"))),
        },
        None => default_mounts(&guest, &devices)?,
    };
    let path = c_string(task.source.path.as_str())?;
    match &task.output {
        None if mounts.is_empty() => Ok(Response::Files(DirectoryListing { filesystems, entries: None })),
        Some(_) if mounts.is_empty() => {
            Err(other_failure(format!("the backup has several file systems; {choice_hint}")))
        }
        None => {
            let entries = Some(GuestTree::mount(&guest, mounts).list(&path)?);
            Ok(Response::Files(DirectoryListing { filesystems, entries }))
        }
        Some(output) => GuestTree::mount(&guest, mounts).extract(&path, output),
    }
}

/// The mounts of the only operating system, or else the only file system, or else none.
fn default_mounts(guest: &Guestfs, devices: &[CString]) -> Result<Vec<Mount>> {
    // Inspection fails on a malformed fstab or registry, which must not keep a user from choosing a file system.
    Ok(match (&guest.inspect_os().unwrap_or_default()[..], devices) {
        ([root], _) => {
            // The root's line in fstab may be missing, or name a device that only the guest has.
            let mut mounts = guest.inspect_get_mountpoints(root)?;
            mounts
                .retain(|(mountpoint, _)| as_path(mountpoint).is_absolute() && as_path(mountpoint).parent().is_some());
            mounts.push((c"/".into(), root.clone()));
            mounts.sort();
            mounts
        }
        (_, [device]) => vec![(c"/".into(), device.clone())],
        _ => Vec::new(),
    })
}

fn mount_error((path, device): &Mount, cause: &str) -> String {
    // Enterprise Linux patches libguestfs to reject NTFS with these words.
    let reason = match cause.contains("unsupported filesystem type") {
        true => "is NTFS, which this host's libguestfs does not mount; use a Debian or Ubuntu host",
        false => "is damaged, unsupported or not in the backup; choose another path or file system",
    };
    format!("file system {device:?} at {path:?} {reason}, or restore the whole VM")
}

struct GuestTree<'a> {
    guest: &'a Guestfs,
    mounted: Vec<Mount>,
    /// For example those on a disk that is not in the backup. They must not appear as empty directories.
    failed: Vec<(Mount, Failure)>,
}

impl<'a> GuestTree<'a> {
    /// `mounts` has parents before their children.
    fn mount(guest: &'a Guestfs, mounts: Vec<Mount>) -> Self {
        let (mut mounted, mut failed) = (Vec::new(), Vec::new());
        for mount in mounts {
            let (mountpoint, device) = &mount;
            match guest.mount_ro(device, mountpoint) {
                Ok(_) => mounted.push(mount),
                Err(failure) => failed.push((mount, failure)),
            }
        }
        Self { guest, mounted, failed }
    }

    fn require_mounts(&self, is_needed: impl Fn(&Path) -> bool) -> Result<()> {
        match self.failed.iter().find(|((path, _), _)| is_needed(as_path(path))) {
            Some((mount, failure)) => Err(other_failure(mount_error(mount, &failure.message))),
            None => Ok(()),
        }
    }

    /// Follows symbolic links within the guest's tree.
    fn resolve(&self, path: &CStr) -> Result<(CString, Stat)> {
        self.require_mounts(|mountpoint| as_path(path).starts_with(mountpoint))?;
        let path = self.guest.realpath(path).map_err(|failure| match failure.kind {
            FailureKind::NotFound => not_found("the path does not exist; list its parent directory"),
            _ => failure,
        })?;
        self.require_mounts(|mountpoint| as_path(&path).starts_with(mountpoint))?;
        let stat = self.guest.statns(&path)?;
        Ok((path, stat))
    }

    fn list(&self, path: &CStr) -> Result<Vec<DirectoryEntry>> {
        let (path, stat) = self.resolve(path)?;
        if stat.file_type() != S_IFDIR {
            return Err(other_failure("the path is not a directory; extract it instead"));
        }
        let too_many_entries_error = other_failure(format!(
            "the directory has more than {MAX_ENTRIES} entries; extract it, or a path inside it"
        ));
        let mut listing = Vec::new();
        receive_through_pipe(&mut listing, MAX_ENTRIES as u64 * MAX_NAME_BYTES, &too_many_entries_error, |pipe| {
            self.guest.ls0(&path, pipe)
        })?;
        let names = listing.split_inclusive(|byte| *byte == 0).take(MAX_ENTRIES + 1);
        let names = names.map(|name| CStr::from_bytes_with_nul(name).map_err(guestfs::guestfs_failure));
        let names = names.collect::<Result<Vec<_>>>()?;
        if names.len() > MAX_ENTRIES {
            return Err(too_many_entries_error);
        }
        let stats = self.guest.lstatnslist(&path, &names)?;
        let mut entries: Vec<_> = names.iter().zip(&stats).map(|(name, stat)| directory_entry(name, stat)).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn extract(&self, path: &CStr, output: &Output) -> Result<Response> {
        let (path, stat) = self.resolve(path)?;
        let max_bytes = output.max_bytes;
        let too_large_error = other_failure(format!(
            "the content exceeds {max_bytes} bytes; extract a smaller path, or restore the whole VM"
        ));
        let mut file = File::options().write(true).truncate(true).open(&output.path).map_err(output_failure)?;
        match stat.file_type() {
            S_IFREG if stat.size as u64 > max_bytes => return Err(too_large_error),
            S_IFREG => {
                receive_through_pipe(&mut file, max_bytes, &too_large_error, |pipe| self.guest.download(&path, pipe))?
            }
            S_IFDIR => {
                self.require_mounts(|mountpoint| mountpoint.starts_with(as_path(&path)))?;
                let link = self.link_to(&path)?;
                receive_through_pipe(&mut file, max_bytes, &too_large_error, |pipe| self.guest.tar_out(link, pipe))?;
            }
            _ => return Err(other_failure("the path is a device, socket or pipe; extract its directory instead")),
        }
        Ok(Response::Extracted { is_archive: stat.file_type() == S_IFDIR })
    }

    /// Gives a directory a constant name, because the appliance's shell and tar interpret line feeds and backslashes.
    /// The tree is read-only, so it is mounted again below a writable directory that holds the link.
    fn link_to(&self, directory: &CStr) -> Result<&'static CStr> {
        self.guest.umount_all()?;
        self.guest.mkmountpoint(c"/guest")?;
        for (path, device) in &self.mounted {
            self.guest.mount_ro(device, &c_string([b"/guest", path.to_bytes()].concat())?)?;
        }
        self.guest.ln_s(&c_string([b"guest", directory.to_bytes()].concat())?, c"/source")?;
        Ok(c"/source")
    }
}

/// Copies what `send` writes to the path of a pipe. Closing the pipe at the limit cancels the transfer.
fn receive_through_pipe(
    target: &mut (impl Write + Send),
    max_bytes: u64,
    too_large_error: &Failure,
    send: impl FnOnce(&CStr) -> Result<()>,
) -> Result<()> {
    let (mut reader, writer) = io::pipe().map_err(guestfs::guestfs_failure)?;
    let path = c_string(format!("/proc/self/fd/{}", writer.as_raw_fd()))?;
    thread::scope(|scope| {
        let copy_thread = scope.spawn(move || {
            io::copy(&mut (&mut reader).take(max_bytes), target).map_err(output_failure)?;
            if reader.read(&mut [0]).map_err(guestfs::guestfs_failure)? == 0 {
                Ok(())
            } else {
                Err(too_large_error.clone())
            }
        });
        let send_result = send(&path);
        drop(writer);
        copy_thread.join().map_err(|_| guestfs::guestfs_failure("a thread panicked"))?.and(send_result)
    })
}

fn directory_entry(name: &CStr, stat: &Stat) -> DirectoryEntry {
    let kind = match stat.file_type() {
        S_IFREG => "file",
        S_IFDIR => "directory",
        S_IFLNK => "symlink",
        _ => "other",
    };
    let modified_ms = stat.mtime_seconds.saturating_mul(1000).saturating_add(stat.mtime_nanoseconds / 1_000_000);
    DirectoryEntry {
        name: name.to_string_lossy().into_owned(),
        kind: kind.into(),
        size_bytes: stat.size.max(0) as u64,
        modified_ms: modified_ms.max(0) as u64,
    }
}

fn as_path(path: &CStr) -> &Path {
    Path::new(OsStr::from_bytes(path.to_bytes()))
}

fn c_string(text: impl Into<Vec<u8>>) -> Result<CString> {
    CString::new(text).map_err(guestfs::guestfs_failure)
}

fn other_failure(message: impl Into<String>) -> Failure {
    Failure { kind: FailureKind::Other, message: message.into() }
}

fn not_found(message: impl Into<String>) -> Failure {
    Failure { kind: FailureKind::NotFound, message: message.into() }
}

fn output_failure(error: io::Error) -> Failure {
    let message = format!("failed to write the extracted file: {error}; check the free space on this host, and retry");
    Failure { kind: FailureKind::Disk, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_canceled_at_its_limit() {
        let too_large = other_failure("too large");
        for (size, expected) in [(100, Ok(())), (101, Err(too_large.clone())), (u64::MAX, Err(too_large.clone()))] {
            let mut received = Vec::new();
            let result = receive_through_pipe(&mut received, 100, &too_large, |pipe| {
                let mut pipe = File::create(as_path(pipe)).unwrap();
                io::copy(&mut io::repeat(7).take(size), &mut pipe).map(drop).map_err(guestfs::guestfs_failure)
            });
            assert_eq!((result, received), (expected, vec![7; 100]));
        }
    }

    #[test]
    fn ntfs_that_the_distribution_rejects_is_not_reported_as_damage() {
        let error = |cause| mount_error(&(c"/".into(), c"/dev/sda2".into()), cause);
        assert!(error("libguestfs failed: mount: unsupported filesystem type").contains("use a Debian or Ubuntu host"));
        assert!(error("libguestfs failed: mount: bad superblock").contains("is damaged"));
    }
}
