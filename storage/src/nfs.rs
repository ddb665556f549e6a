//! NFS mounts, and exports that take root for nobody.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use nix::unistd::{Gid, Uid, getgroups, setfsgid, setfsuid, setgroups};
use rustix::thread::{capabilities, set_capabilities};

use crate::error::unless;
use crate::medium::Access;
use crate::program::Program;
use crate::{At, Result};

const MOUNT: Program = Program { name: "mount.nfs", package: "nfs-common" };
const UNMOUNT: Program = Program { name: "umount.nfs", package: "nfs-common" };
/// `softerr`: under `hard` a guest would never see an error, so `on-error` could not act. It is safe because every write is direct or
/// synced. The timeout is too long for the end of a lease: `quorate-watchdog` aborts requests then.
/// `lookupcache`: a volume that another host has just made is found. `nolock`: the log says who writes, and version 3 needs no statd then.
const OPTIONS: &str =
    "softerr,timeo=100,retrans=3,retry=0,lookupcache=positive,nosharecache,nolock,nosuid,nodev,noexec";
/// vdsm and kvm: exports that were made for oVirt belong to them.
const OVIRT: u32 = 36;

fn mount_point(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> PathBuf {
    mounts.join(&blake3::hash(format!("{export} {version:?} {access:?}").as_bytes()).to_hex()[..16])
}

/// By the kernel's list: a look at the directory would wait for its server.
fn is_mounted(point: &Path) -> Result<bool> {
    let list = Path::new("/proc/self/mounts");
    let name = format!("/{} nfs", point.file_name().unwrap_or_default().display());
    Ok(String::from_utf8_lossy(&fs::read(list).at("read", list)?).contains(&name))
}

pub fn mount(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> Result<PathBuf> {
    let point = mount_point(export, version, mounts, access);
    // A server that squashes root leaves its other groups alone, unless it has `manage-gids`, and all our files are open to their group.
    let groups = getgroups().at("mount", &point)?;
    if !groups.contains(&Gid::from_raw(OVIRT)) {
        setgroups(&[&groups[..], &[Gid::from_raw(OVIRT)]].concat()).at("mount", &point)?;
    }
    if !is_mounted(&point)? {
        fs::create_dir_all(&point).at("create", &point)?;
        let version = version.map(|version| format!(",vers={version}")).unwrap_or_default();
        let options = format!("{},{OPTIONS}{version}", if access == Access::Look { "ro" } else { "rw" });
        MOUNT.run(&[export, &point.to_string_lossy(), "-n", "-o", &options])?;
    }
    Ok(point)
}

pub fn unmount(export: &str, version: Option<&str>, mounts: &Path, access: Access) -> Result {
    let point = mount_point(export, version, mounts, access);
    if is_mounted(&point)? {
        UNMOUNT.run(&[&point.to_string_lossy(), "-n", "-l"])?;
    }
    unless(ErrorKind::NotFound, fs::remove_dir(&point).at("remove", &point))
}

/// Does it once more as oVirt's user, where root may not. That changes this thread alone.
pub fn or_as_ovirt(work: impl Fn() -> Result) -> Result {
    match work() {
        Err(error) if error.is(ErrorKind::PermissionDenied) => {
            let own = capabilities(None).at("read", Path::new("this thread's capabilities"))?;
            let before = (setfsgid(Gid::from_raw(OVIRT)), setfsuid(Uid::from_raw(OVIRT)));
            // They went with root's id, and the way to the mount is root's alone.
            let done = set_capabilities(None, own).map_or(Err(error), |()| work());
            setfsuid(before.1);
            setfsgid(before.0);
            done
        }
        done => done,
    }
}
