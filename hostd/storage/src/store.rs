//! The on-disk layout of a storage domain.
//!
//! ```text
//! files:  <directory>/quorate/<domain id>/vol/<volume id>           an image names its parent by the bare id
//!                                        /rec/<generation>/<number>  see `metadata`
//! LUNs:   a volume group; the logical volume qmeta holds the metadata, which maps extents to volumes
//! ```

use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use statemachine::SiteId;
use statemachine::storage::extents::{EXTENT_BYTES, Extents};
use statemachine::storage::{BlockLayout, DomainId, Space, VolumeId};

use crate::error::{ignore_kind, reject};
use crate::medium::Medium;
use crate::{Error, PathContext, Result, direct, lvm, metadata, nfs, volume_group};

pub(crate) const TOP_DIRECTORY: &str = "quorate";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub id: DomainId,
    pub medium: Medium,
    pub layout: BlockLayout,
}

/// A part of a volume that is contiguous on a LUN.
#[derive(Debug, Clone, Copy)]
pub struct DeviceSegment<'a> {
    /// The offset in the volume.
    pub volume_offset: u64,
    pub bytes: u64,
    pub device: &'a Path,
    pub device_offset: u64,
}

impl Store {
    /// Creates an empty domain. Fails if the medium already has one.
    pub fn create(id: DomainId, medium: Medium) -> Result<Store> {
        let layout = match &medium {
            Medium::Devices(devices) => volume_group::create(id, devices)?,
            Medium::Directory(_) if crate::import::has_domain(&medium)? => {
                return reject(
                    "a storage domain already exists here; import it with its contents using `quorate storage import`",
                );
            }
            Medium::Directory(_) => BlockLayout::default(),
        };
        let store = Store { id, medium, layout };
        store.create_directories().map(|()| store)
    }

    pub(crate) fn create_directories(&self) -> Result {
        let (Medium::Directory(directory), Some(root)) = (&self.medium, self.root()) else { return Ok(()) };
        let directories = [directory.join(TOP_DIRECTORY), root.clone(), root.join("vol"), root.join("rec")];
        nfs::retry_as_ovirt_user(|| directories.iter().try_for_each(|path| create_directory(path)))?;
        // Remove directories that root cannot use, or a retry would mistake them for a domain.
        direct::sync(&root).inspect_err(|_| {
            drop(nfs::retry_as_ovirt_user(|| {
                directories.iter().rev().try_for_each(|it| fs::remove_dir(it).io_context("remove", it))
            }));
        })
    }

    /// The root directory of a file domain. `None` for a block domain.
    pub(crate) fn root(&self) -> Option<PathBuf> {
        let Medium::Directory(directory) = &self.medium else { return None };
        Some(directory.join(TOP_DIRECTORY).join(self.id.to_string()))
    }

    pub fn volume_file(&self, volume: VolumeId) -> Option<PathBuf> {
        Some(self.root()?.join("vol").join(volume.to_string()))
    }

    /// Maps the first `bytes` of these extents to ranges on the LUNs.
    pub fn device_segments(&self, extents: &[Extents], bytes: u64) -> Result<Vec<DeviceSegment<'_>>> {
        let devices = if let Medium::Devices(devices) = &self.medium { &devices[..] } else { &[] };
        let (mut segments, mut volume_offset) = (Vec::new(), 0);
        for run in extents {
            let Some((device, lun)) = devices.get(usize::from(run.lun)).zip(self.layout.luns.get(usize::from(run.lun)))
            else {
                return reject("the domain has a LUN that is not yet visible on this host");
            };
            let bytes = (u64::from(run.count) * EXTENT_BYTES).min(bytes - volume_offset);
            segments.extend((bytes > 0).then_some(DeviceSegment {
                volume_offset,
                bytes,
                device,
                device_offset: lun.start + u64::from(run.first) * EXTENT_BYTES,
            }));
            volume_offset += bytes;
        }
        Ok(segments)
    }

    /// Verifies on the storage that it holds this domain and belongs to this site. Returns the space of a file domain.
    pub fn probe(&self, site: SiteId) -> Result<Option<Space>> {
        if let Medium::Devices(devices) = &self.medium {
            for (device, lun) in devices.iter().zip(&self.layout.luns) {
                if lvm::read_label(device)?.is_none_or(|label| label.id != lun.id) {
                    return reject(format!(
                        "{} is a different LUN on this host; use a name from /dev/disk/by-id, which is the same on \
                         all hosts",
                        device.display()
                    ));
                }
            }
        }
        let head = metadata::newest_version(self)?.ok_or_else(|| {
            Error::Rejected("the domain's metadata was not found; check that its file system is mounted".to_owned())
        })?;
        if head.site != site {
            return reject(
                "another site has imported the domain; remove it from this site with `quorate storage delete --force`",
            );
        }
        self.space()
    }

    /// `None` for LUNs, whose space the log allocates.
    pub(crate) fn space(&self) -> Result<Option<Space>> {
        let Some(root) = self.root() else { return Ok(None) };
        let stats = rustix::fs::statvfs(&root).io_context("measure", &root)?;
        let [total_bytes, free_bytes] =
            [stats.f_blocks, stats.f_bavail].map(|blocks| blocks.saturating_mul(stats.f_frsize));
        Ok(Some(Space { total_bytes, free_bytes }))
    }
}

/// Creates a group-writable setgid directory, so that its contents inherit the group (see [`nfs`]).
pub(crate) fn create_directory(path: &Path) -> Result {
    let created = fs::create_dir(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o2770)));
    ignore_kind(ErrorKind::AlreadyExists, created.io_context("create", path))?;
    sync_parent(path)
}

pub(crate) fn create_file(path: &Path) -> Result<File> {
    let file = File::options().write(true).create_new(true).mode(0o660).open(path).io_context("create", path)?;
    file.set_permissions(Permissions::from_mode(0o660)).io_context("create", path).map(|()| file)
}

pub(crate) fn sync_parent(path: &Path) -> Result {
    path.parent().map_or(Ok(()), direct::sync)
}

/// The sorted names in a directory. Empty if the directory does not exist.
pub(crate) fn list_directory(dir: &Path) -> Result<Vec<String>> {
    let listing = fs::read_dir(dir)
        .and_then(|entries| entries.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect());
    let mut names: Vec<String> = listing
        .io_context("list", dir)
        .or_else(|error| if error.is_missing() { Ok(Vec::new()) } else { Err(error) })?;
    names.sort();
    Ok(names)
}

/// Requires a regular file: another writer of the storage could have planted a symlink to a file of this host.
pub(crate) fn require_regular_file(path: PathBuf) -> Result<PathBuf> {
    match path.symlink_metadata().io_context("find", &path)?.is_file() {
        true => Ok(path),
        false => reject(format!(
            "{} is not a regular file; symlinks are not followed, because they may point outside the domain",
            path.display()
        )),
    }
}
