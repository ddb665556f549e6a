//! Connects to a domain's location and returns a directory or devices that this host can open.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use statemachine::storage::{DomainPlace, LunName};

use crate::ceph::CephDomain;
use crate::error::reject;
use crate::system::System;
use crate::{PathContext, Result, iscsi, lun, nfs};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Medium {
    Directory(PathBuf),
    Devices(Vec<PathBuf>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read-only inspection. NFS and Ceph get a separate read-only connection.
    Inspect,
    ReadWrite,
}

/// Mounts below `mounts`, or logs in, unless already connected. `password` is called only for a login or a new Ceph client.
pub fn connect(
    location: &DomainPlace,
    password: &dyn Fn() -> Result<String>,
    mounts: &Path,
    access: Access,
) -> Result<Medium> {
    match location {
        DomainPlace::Local { path, .. } | DomainPlace::Shared { path } => match Path::new(path).is_dir() {
            true => Ok(Medium::Directory(path.into())),
            false => reject(format!("{path} is not a directory on this host; create it, or mount its file system")),
        },
        DomainPlace::Nfs { export, version } => {
            nfs::mount(export, version.as_deref(), mounts, access).map(Medium::Directory)
        }
        DomainPlace::Cephfs { .. } | DomainPlace::Rbd { .. } => {
            CephDomain::new(location, mounts, access).ok_or(crate::Error::Interrupted)?.connect(password)
        }
        DomainPlace::Block { luns, iscsi: target } => {
            let system = System::host();
            let sessions = target.as_ref().map_or(Ok(Vec::new()), |it| iscsi::log_in(&system, it, password))?;
            let portals = target.as_ref().map_or(0, |target| target.portals().count());
            let device = |name: &String| match LunName::parse(name) {
                LunName::Path(path) => {
                    require_block_device(Path::new(path)).map(|path| lun::prefer_multipath_map(&system, &path))
                }
                LunName::Number(_) | LunName::Wwid(_) => lun::find(&system, &sessions, portals, name),
            };
            let devices: Vec<_> = luns.iter().map(device).collect::<Result<_>>()?;
            let is_same = |left: &Path, right: &Path| left.canonicalize().ok() == right.canonicalize().ok();
            match (1..devices.len()).find(|index| devices[..*index].iter().any(|it| is_same(it, &devices[*index]))) {
                Some(index) => {
                    reject(format!("{} is an alias of another LUN of the domain; specify each LUN once", luns[index]))
                }
                None => Ok(Medium::Devices(devices)),
            }
        }
    }
}

fn require_block_device(path: &Path) -> Result<PathBuf> {
    match path.metadata().io_context("find", path)?.file_type().is_block_device() {
        true => Ok(path.to_owned()),
        false => reject(format!(
            "{} is not a block device; `ls -l /dev/disk/by-id` lists the devices of this host",
            path.display()
        )),
    }
}

/// Keeps iSCSI sessions, because other domains and direct LUNs may use them.
pub fn disconnect(location: &DomainPlace, mounts: &Path, access: Access) -> Result {
    match location {
        DomainPlace::Nfs { export, version } => nfs::unmount(export, version.as_deref(), mounts, access),
        _ => CephDomain::new(location, mounts, access).map_or(Ok(()), |ceph| ceph.disconnect()),
    }
}
