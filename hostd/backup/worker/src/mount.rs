//! The operation `Mount`: serves a backup to other processes until it is unmounted.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use backup::Images;
use backup_protocol::{Failure, FailureKind, Response};
use nix::mount::{MntFlags, umount2};
use rustix::io::Errno;

use crate::{fuse, nfs};

const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn run(
    images: Images,
    path: &Path,
    on_mounted: impl FnOnce() -> io::Result<()>,
) -> Result<Response, Failure> {
    let images = Arc::new(images);
    serve(images.clone(), path, on_mounted).map(|()| Response::Empty).map_err(|error| {
        let next_step = "check the directory, and that the kernel module fuse is available";
        images.failure(FailureKind::Other, &format!("the mount at {} failed: {error}; {next_step}", path.display()))
    })
}

fn serve(images: Arc<Images>, path: &Path, on_mounted: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    prepare_mountpoint(path)?;
    let (session, failures) = fuse::mount(images, path)?;
    if let Err(error) = on_mounted() {
        umount2(path, MntFlags::MNT_DETACH)?;
        return Err(error);
    }
    // Logging has its own thread, because the standard error may be a pipe that is never drained.
    thread::spawn(move || {
        for failure in failures {
            let _ = writeln!(io::stderr(), "quorate-backup: {}", failure.message);
            if nfs::is_stale() {
                // hostd starts another worker, and reopens the guest's disks.
                std::process::exit(1);
            }
            thread::sleep(LOG_INTERVAL);
        }
    });
    session.run()
}

/// Removes the mount of a killed worker, but not that of a running one, on which a guest may depend.
fn prepare_mountpoint(path: &Path) -> io::Result<()> {
    // Unlike `stat`, `statfs` is never served from a cache.
    while matches!(rustix::fs::statfs(path), Err(Errno::NOTCONN | Errno::CONNABORTED)) {
        umount2(path, MntFlags::MNT_DETACH)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    match fs::read_dir(path)?.next() {
        Some(_) => Err(io::Error::other("the directory is not empty, or another worker serves it")),
        None => Ok(()),
    }
}
