//! From the place of a domain to something that this host can open.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use statemachine::storage::{DomainPlace, LunName};

use crate::error::refused;
use crate::system::System;
use crate::{At, Result, iscsi, lun, nfs};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Medium {
    Directory(PathBuf),
    Devices(Vec<PathBuf>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// To see what is there. NFS is mounted read-only, apart from any other mount.
    Look,
    Use,
}

/// Mounts below `mounts`, or logs in, unless that was done before. `password` is asked only for a login.
pub fn connect(
    place: &DomainPlace,
    password: &dyn Fn() -> Result<String>,
    mounts: &Path,
    access: Access,
) -> Result<Medium> {
    match place {
        DomainPlace::Local { path, .. } | DomainPlace::Shared { path } => match Path::new(path).is_dir() {
            true => Ok(Medium::Directory(path.into())),
            false => refused(format!("{path} is no directory on this host; make it, or mount its file system")),
        },
        DomainPlace::Nfs { export, version } => {
            nfs::mount(export, version.as_deref(), mounts, access).map(Medium::Directory)
        }
        DomainPlace::Block { luns, iscsi: target } => {
            let system = System::host();
            let sessions = target.as_ref().map_or(Ok(Vec::new()), |it| iscsi::log_in(&system, it, password))?;
            let portals = target.as_ref().map_or(0, |target| target.portals().count());
            let device = |name: &String| match LunName::parse(name) {
                LunName::Path(path) => device(Path::new(path)).map(|path| lun::prefer_map(&system, &path)),
                LunName::Number(_) | LunName::Wwid(_) => lun::find(&system, &sessions, portals, name),
            };
            let devices: Vec<_> = luns.iter().map(device).collect::<Result<_>>()?;
            let is_same = |one: &Path, other: &Path| one.canonicalize().ok() == other.canonicalize().ok();
            match (1..devices.len()).find(|at| devices[..*at].iter().any(|it| is_same(it, &devices[*at]))) {
                Some(at) => refused(format!("{} is another name of a LUN that the domain has; name it once", luns[at])),
                None => Ok(Medium::Devices(devices)),
            }
        }
    }
}

fn device(path: &Path) -> Result<PathBuf> {
    match path.metadata().at("find", path)?.file_type().is_block_device() {
        true => Ok(path.to_owned()),
        false => {
            refused(format!("{} is no block device; `ls -l /dev/disk/by-id` shows those of this host", path.display()))
        }
    }
}

/// An iSCSI session stays: other domains, and LUNs that guests have directly, may be behind it.
pub fn disconnect(place: &DomainPlace, mounts: &Path, access: Access) -> Result {
    match place {
        DomainPlace::Nfs { export, version } => nfs::unmount(export, version.as_deref(), mounts, access),
        _ => Ok(()),
    }
}
