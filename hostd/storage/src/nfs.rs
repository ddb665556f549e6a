//! NFS mounts, including exports with `root_squash`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Uid, getgroups, setfsgid, setfsuid, setgroups};
use rustix::thread::{capabilities, set_capabilities};

use crate::error::ignore_kind;
use crate::medium::Access;
use crate::program::Program;
use crate::{PathContext, Result};

const MOUNT: Program = Program { name: "mount.nfs", package: distro::Package::NfsClient };
const UNMOUNT: Program = Program { name: "umount.nfs", package: distro::Package::NfsClient };
/// `softerr`: with `hard` a guest would never see an error, so `on-error` could not act. It is safe because every write
/// is direct or synced. The timeout is too long for lease expiry, so `quorate-watchdog` aborts the requests then.
///
/// `lookupcache`: finds a volume that another host has just created. `nolock`: the log decides which host writes, and
/// NFSv3 then needs no statd.
const MOUNT_OPTIONS: &str =
    "softerr,timeo=100,retrans=3,retry=0,lookupcache=positive,nosharecache,nolock,nosuid,nodev,noexec";
/// The uid of `vdsm` and gid of `kvm`, which own exports that were set up for oVirt.
const OVIRT_UID_GID: u32 = 36;

/// Mounts outlive an upgrade of hostd, so the hashed text never changes.
fn mount_point(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> PathBuf {
    let access = match access {
        Access::Inspect => "Look",
        Access::ReadWrite => "Use",
    };
    mounts.join(&blake3::hash(format!("{export} {version:?} {access}").as_bytes()).to_hex()[..16])
}

/// Reads the kernel's mount table, because a `stat` of the directory would block on the server.
fn is_mounted(point: &Path) -> Result<bool> {
    let mount_table = Path::new("/proc/self/mounts");
    let entry = format!("/{} nfs", point.file_name().unwrap_or_default().display());
    Ok(String::from_utf8_lossy(&fs::read(mount_table).io_context("read", mount_table)?).contains(&entry))
}

pub(crate) fn mount(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> Result<PathBuf> {
    let point = mount_point(export, version, mounts, access);
    // Root squashing keeps supplementary groups unless the server uses `manage-gids`, and all our files are
    // group-accessible.
    let groups = getgroups().io_context("mount", &point)?;
    if !groups.contains(&Gid::from_raw(OVIRT_UID_GID)) {
        setgroups(&[&groups[..], &[Gid::from_raw(OVIRT_UID_GID)]].concat()).io_context("mount", &point)?;
    }
    if !is_mounted(&point)? {
        fs::create_dir_all(&point).io_context("create", &point)?;
        run_mount(export, version, &point, if access == Access::Inspect { "ro" } else { "rw" })?;
    }
    Ok(point)
}

/// Mounts the export of a backup repository. Its worker syncs every file that it writes, and takes no locks.
pub fn mount_repository(export: &str, version: Option<&str>, point: &Path) -> Result {
    run_mount(export, version, point, "rw")
}

fn run_mount(export: &str, version: Option<&str>, point: &Path, mode: &str) -> Result {
    let version = version.map(|version| format!(",vers={version}")).unwrap_or_default();
    MOUNT.run(&[export, &point.to_string_lossy(), "-n", "-o", &format!("{mode},{MOUNT_OPTIONS}{version}")]).map(drop)
}

pub(crate) fn unmount(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> Result {
    let point = mount_point(export, version, mounts, access);
    if is_mounted(&point)? {
        UNMOUNT.run(&[&point.to_string_lossy(), "-n", "-l"])?;
    }
    ignore_kind(ErrorKind::NotFound, fs::remove_dir(&point).io_context("remove", &point))
}

/// Runs `work`, and retries it as oVirt's user if root is denied. Changes only this thread's fsuid and fsgid.
pub(crate) fn retry_as_ovirt_user(work: impl Fn() -> Result) -> Result {
    match work() {
        Err(error) if error.has_io_kind(ErrorKind::PermissionDenied) => {
            let thread_capabilities = capabilities(None).io_context("read", Path::new("this thread's capabilities"))?;
            let (previous_gid, previous_uid) =
                (setfsgid(Gid::from_raw(OVIRT_UID_GID)), setfsuid(Uid::from_raw(OVIRT_UID_GID)));
            // `setfsuid` dropped the capabilities, but only root may traverse the path to the mount point.
            let result = set_capabilities(None, thread_capabilities).map_or(Err(error), |()| work());
            setfsuid(previous_uid);
            setfsgid(previous_gid);
            result
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_those_of_0_4() {
        let point = |version, access| mount_point("nas:/vms", version, Path::new("/mnt"), access);
        assert_eq!(point(None, Access::Inspect), Path::new("/mnt/c3f1d44f516e9bd1"));
        assert_eq!(point(Some("4.2"), Access::ReadWrite), Path::new("/mnt/7848ac9db7bddec0"));
    }
}
