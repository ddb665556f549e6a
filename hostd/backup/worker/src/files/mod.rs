//! The operations `ListFiles` and `Extract`. Only the kernel of libguestfs's appliance parses a guest's file systems.
//!
//! ```text
//! worker            serves the images with FUSE, in its own mount namespace, and supervises the child
//!   child           has no repository key and no network; process 1 of a PID namespace; calls libguestfs
//!     QEMU          runs the appliance, unprivileged and confined (ADR 72)
//! ```
//!
//! The child exits when the worker's pipe closes. The kernel then kills the rest of the PID namespace and removes the
//! mounts, including the temporary files.

pub(crate) mod child;
mod guestfs;

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use backup::{Environment, Images};
use backup_protocol::{Failure, FailureKind, GuestPath, Request, Response};
use confinement::QemuWrapper;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};

use crate::fuse;

/// Empty on the host. Each worker mounts its own tmpfs here.
const PRIVATE_DIRECTORY: &str = "/run/quorate-backup-files";
const RESULT_FILE: &str = "result.json";
const MAX_PATH_BYTES: usize = 4000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for a listing, and the longest time for which an extraction may write nothing.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
const TOTAL_TIMEOUT: Duration = Duration::from_hours(4);

#[derive(Serialize, Deserialize)]
pub(crate) struct Output {
    pub path: PathBuf,
    pub max_bytes: u64,
}

/// The worker's request to its child.
#[derive(Serialize, Deserialize)]
struct Task {
    images: Vec<String>,
    source: GuestPath,
    /// `None` for a listing.
    output: Option<Output>,
}

/// Must be called before the process starts a thread.
pub(crate) fn run(
    request: &Request,
    source: &GuestPath,
    output: Option<Output>,
    environment: Arc<dyn Environment>,
) -> Result<Response, Failure> {
    let namespace = enter_mount_namespace();
    let images = Arc::new(backup::open_images(request, &source.backup, environment.clone())?);
    if !source.path.starts_with('/') || source.path.contains('\0') || source.path.len() > MAX_PATH_BYTES {
        let problem =
            format!("the path is invalid; begin it with /, and use at most {MAX_PATH_BYTES} bytes and no NUL");
        return Err(images.failure(FailureKind::Other, &problem));
    }
    let setup_failure = |error: io::Error| {
        let problem = format!("failed to prepare the images: {error}; check that the kernel has FUSE and namespaces");
        images.failure(FailureKind::Other, &problem)
    };
    let (paths, read_failures) = namespace.and_then(|()| serve(&images)).map_err(setup_failure)?;
    let task = Task { images: paths, source: source.clone(), output };
    let (mut child, _wrapper) = spawn_child().map_err(setup_failure)?;
    let mut read_failure = None;
    let result = supervise(&mut child, &task, &*environment, || {
        read_failure = read_failures.try_recv().ok();
        read_failure.is_some()
    });
    let _ = child.kill();
    let _ = child.wait();
    // The appliance may ignore a read error, and return an incomplete result.
    match read_failure.or_else(|| read_failures.try_recv().ok()) {
        Some(failure) => Err(failure),
        None => result.map_err(|failure| images.failure(failure.kind, &failure.message)),
    }
}

fn enter_mount_namespace() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    // The host's unmounts still propagate here, so this namespace keeps no storage domain mounted.
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?;
    DirBuilder::new().recursive(true).mode(0o700).create(PRIVATE_DIRECTORY)?;
    // The size limits what the appliance can write to its overlays, for example when it replays a journal.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    Ok(mount(Some("tmpfs"), PRIVATE_DIRECTORY, Some("tmpfs"), flags, Some("mode=700,size=1g"))?)
}

/// Returns the paths of the images, and the causes of failed reads.
fn serve(images: &Arc<Images>) -> io::Result<(Vec<String>, Receiver<Failure>)> {
    let mountpoint = format!("{PRIVATE_DIRECTORY}/images");
    fs::create_dir(&mountpoint)?;
    let (session, failures) = fuse::mount(images.clone(), Path::new(&mountpoint))?;
    thread::spawn(move || session.run());
    Ok((images.disks().iter().map(|disk| format!("{mountpoint}/{}", disk.id)).collect(), failures))
}

fn spawn_child() -> io::Result<(Child, QemuWrapper)> {
    let mut command = Command::new("/proc/self/exe");
    let wrapper = confinement::confine_appliance(&mut command)?;
    // Only the calling thread changes its namespaces, so the others still reach the repository.
    let spawn = move || {
        unshare(CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWNET)?;
        command
            .arg("--guest-files")
            .env("LIBGUESTFS_TMPDIR", PRIVATE_DIRECTORY)
            .env("XDG_RUNTIME_DIR", PRIVATE_DIRECTORY)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
    };
    let child = thread::spawn(spawn).join().map_err(|_| io::Error::other("a thread panicked"))??;
    Ok((child, wrapper))
}

fn supervise(
    child: &mut Child,
    task: &Task,
    environment: &dyn Environment,
    mut has_read_failed: impl FnMut() -> bool,
) -> Result<Response, Failure> {
    if let Some(input) = &mut child.stdin {
        writeln!(input, "{}", serde_json::to_string(task).map_err(guestfs::guestfs_failure)?)
            .map_err(guestfs::guestfs_failure)?;
    }
    let started_at = Instant::now();
    let (mut written_bytes, mut written_at) = (0, started_at);
    let status = loop {
        if let Some(status) = child.try_wait().map_err(guestfs::guestfs_failure)? {
            break status;
        }
        if has_read_failed() {
            return Err(guestfs::guestfs_failure("an image is unreadable"));
        }
        let size = task.output.as_ref().and_then(|output| output.path.metadata().ok()).map_or(0, |file| file.len());
        if size != written_bytes {
            (written_bytes, written_at) = (size, Instant::now());
        }
        if written_at.elapsed() > IDLE_TIMEOUT || started_at.elapsed() > TOTAL_TIMEOUT {
            return Err(guestfs::guestfs_failure(format_args!("timeout after {} s", started_at.elapsed().as_secs())));
        }
        environment.progress(written_bytes, written_bytes);
        thread::sleep(POLL_INTERVAL);
    };
    if !status.success() {
        return Err(guestfs::guestfs_failure(status));
    }
    let result = fs::read(Path::new(PRIVATE_DIRECTORY).join(RESULT_FILE)).map_err(guestfs::guestfs_failure)?;
    serde_json::from_slice(&result).map_err(guestfs::guestfs_failure)?
}
