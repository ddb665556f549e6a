//! Backups that `quorate-backup` serves as read-only images, each at `DIRECTORY/BACKUP_ID/DISK_ID`.
//!
//! A worker outlives hostd, like the guests that read from it. The kernel's mount table is the only record of it, and
//! it exits when its mount is detached and its last image is closed.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backup_protocol::{Access, Message, Operation, Request};
use rustix::fs::statfs;
use rustix::io::Errno;
use statemachine::reasons;
use statemachine::storage::BackupSource;

use crate::error::reject;
use crate::program::Program;
use crate::{PathContext, Result, store};

const UMOUNT: Program = Program { name: "umount", package: distro::Package::Mount };
const FUSE_SUPER_MAGIC: u32 = 0x6573_5546;
/// How long a starting worker may send no message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub struct BackupMounts {
    directory: PathBuf,
    /// The error of the last mount of each backup. Its lock is held while that backup is mounted or unmounted.
    errors: Mutex<BTreeMap<String, Arc<Mutex<Option<String>>>>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BackupMounts {
    pub(crate) fn new(directory: PathBuf) -> BackupMounts {
        BackupMounts { directory, errors: Mutex::default() }
    }

    fn error_slot(&self, backup: &str) -> Arc<Mutex<Option<String>>> {
        locked(&self.errors).entry(backup.to_owned()).or_default().clone()
    }

    /// The image of a disk in a mounted backup.
    pub fn image_path(&self, source: &BackupSource) -> Result<PathBuf> {
        let mountpoint = self.directory.join(&source.backup);
        if is_mounted(&mountpoint) {
            return Ok(mountpoint.join(source.disk.to_string()));
        }
        let error = self.error_slot(&source.backup).try_lock().ok().and_then(|error| error.clone());
        reject(error.unwrap_or_else(|| reasons::LIVE_RESTORE_UNMOUNTED.to_owned()))
    }

    /// Mounts the backup, unless a worker already serves it.
    pub fn mount(&self, source: &BackupSource, access: impl FnOnce() -> Result<Access>) -> Result {
        let (mountpoint, slot) = (self.directory.join(&source.backup), self.error_slot(&source.backup));
        let mut error = locked(&slot);
        if is_mounted(&mountpoint) {
            return Ok(());
        }
        let mount = || {
            detach(&mountpoint)?;
            DirBuilder::new().recursive(true).mode(0o700).create(&mountpoint).io_context("create", &mountpoint)?;
            let operation = Operation::Mount { backup: source.backup.clone(), mountpoint: mountpoint.clone() };
            launch_mount_worker(&Request { access: access()?, operation })
        };
        *error = mount().err().map(|why| reasons::backup_mount_failed(&source.repository, &why));
        error.clone().map_or(Ok(()), reject)
    }

    /// Unmounts the backups that are no longer used. Images that are open stay readable.
    pub fn unmount_unused(&self, is_used: impl Fn(&str) -> bool) -> Result {
        for backup in store::list_directory(&self.directory)? {
            let (mountpoint, slot) = (self.directory.join(&backup), self.error_slot(&backup));
            let Ok(_guard) = slot.try_lock() else { continue };
            if !is_used(&backup) {
                detach(&mountpoint).and_then(|()| fs::remove_dir(&mountpoint).io_context("remove", &mountpoint))?;
            }
        }
        locked(&self.errors).retain(|backup, slot| Arc::strong_count(slot) > 1 || is_used(backup));
        Ok(())
    }
}

/// Whether the process has this image open from a worker that has exited. A new mount does not revive the descriptor.
pub fn has_stale_image(pid: u32, source: &BackupSource) -> bool {
    let name = source.disk.to_string();
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().map(|it| it.path());
    // The kernel may append " (deleted)" to the name.
    descriptors.any(|it| fs::read_link(&it).is_ok_and(|path| path.to_string_lossy().contains(&name)) && is_stale(&it))
}

fn is_mounted(path: &Path) -> bool {
    statfs(path).is_ok_and(|it| it.f_type as u32 == FUSE_SUPER_MAGIC)
}

fn is_stale(path: &Path) -> bool {
    matches!(statfs(path), Err(Errno::NOTCONN | Errno::CONNABORTED))
}

fn detach(mountpoint: &Path) -> Result {
    match is_mounted(mountpoint) || is_stale(mountpoint) {
        true => UMOUNT.execute(UMOUNT.command().arg("--lazy").arg(mountpoint)).map(drop),
        false => Ok(()),
    }
}

/// hostd's unit has `KillMode=process`, so its own process group is all that the worker needs to survive a restart.
fn launch_mount_worker(request: &Request) -> Result {
    let program = common::program::sibling_binary("quorate-backup");
    let mut command = Command::new(&program);
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").current_dir("/").process_group(0);
    // The worker logs the causes of failed reads to hostd's standard error.
    let mut worker = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().io_context("start", &program)?;
    let mounted = wait_until_mounted(&mut worker, request).inspect_err(|_| drop(worker.kill()));
    std::thread::spawn(move || worker.wait());
    mounted
}

fn wait_until_mounted(worker: &mut Child, request: &Request) -> Result {
    let (mut input, output, (sender, messages)) = (worker.stdin.take(), worker.stdout.take(), channel());
    std::thread::spawn(move || {
        let lines = BufReader::new(output?).lines().map_while(std::result::Result::ok);
        lines.map_while(|line| serde_json::from_str(&line).ok()).try_for_each(|message| sender.send(message).ok())
    });
    let line = serde_json::to_string(request).or_else(|error| reject(error.to_string()))?;
    // A failed write means that the worker has exited, which the loop reports.
    let _ = input.as_mut().map(|input| writeln!(input, "{line}"));
    loop {
        return match messages.recv_timeout(IDLE_TIMEOUT) {
            Ok(Message::Mounted) => Ok(()),
            Ok(Message::Failed(failure)) => reject(failure.message),
            Ok(_) => continue,
            Err(RecvTimeoutError::Timeout) => {
                reject("the backup worker made no progress; check that the repository responds")
            }
            Err(RecvTimeoutError::Disconnected) => reject("the backup worker ended unexpectedly"),
        };
    }
}
