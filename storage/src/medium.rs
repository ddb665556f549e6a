//! From the place of a domain to something that this host can open.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use statemachine::storage::DomainPlace;

use crate::error::refused;
use crate::{At, Result, iscsi, nfs};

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
            let session = target.as_ref().map(|target| iscsi::log_in(target, password)).transpose()?;
            let device = |lun: &String| match (&session, lun.parse()) {
                (Some(session), Ok(number)) => session.device(number),
                _ => device(Path::new(lun)),
            };
            luns.iter().map(device).collect::<Result<_>>().map(Medium::Devices)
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
