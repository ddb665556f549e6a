//! The check that ends every task: its volumes have the format, size and allocation that the log is about to record,
//! and their domain still has its reserve. An exit status of qemu-img guarantees none of these.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{FallocateFlags, fallocate};
use statemachine::state::DiskFormat;
use statemachine::storage::{Allocation, DomainId, GIB, MIB, Source, StoredVolume, Task, VolumeId, extents};
use vmm_control::image::header;

use super::JobExecutor;
use crate::direct::DirectFile;
use crate::error::reject;
use crate::volumes::Layer;
use crate::{PathContext, Result, footprint};

/// An adopted image may end within a sector, whereas the log has whole sectors.
const SECTOR_BYTES: u64 = 512;
const STAT_BLOCK_BYTES: u64 = 512;

impl JobExecutor<'_> {
    /// Checks the result of a finished task. `sizes` are those that the attempt will report to the log.
    pub fn check_result(&self, task: &Task, sizes: &BTreeMap<VolumeId, u64>) -> Result {
        let logged_bytes =
            |id: &VolumeId| self.volume(*id).map(|volume| sizes.get(id).copied().unwrap_or(volume.bytes));
        match task {
            // A guest on a full domain needs an overlay to be moved or merged, and an upload checks each write.
            Task::Fill { volume, source: Source::Overlay(_) | Source::Unwritten | Source::Upload(_) } => {
                self.check_volume(*volume, logged_bytes(volume)?, false)
            }
            // The saved state ends before its file does.
            Task::Fill { volume, source: Source::Memory } => {
                self.check_volume(*volume, logged_bytes(volume)?, true).and_then(|()| self.check_reserve(*volume))
            }
            Task::Fill { volume, .. } | Task::Convert { to: volume, .. } => {
                self.check_volume(*volume, logged_bytes(volume)?, false).and_then(|()| self.check_reserve(*volume))
            }
            Task::CopyLayer { from, to } => {
                // Earlier releases have left images that differ from their recorded size, and a copy keeps that.
                let source = self.volumes.layer(*from, &self.volume(*from)?)?;
                let minimum = if source.format == DiskFormat::Raw { logged_bytes(to)? } else { 0 };
                self.check_volume(*to, source.virtual_bytes()?.max(minimum), false)?;
                self.check_reserve(*to)
            }
            // A merge never shrinks the parent. The child's space is freed only after it, so the reserve is irrelevant.
            Task::Commit { child, parent } => {
                let bytes = self.volumes.layer(*child, &self.volume(*child)?)?.virtual_bytes()?;
                self.check_volume(*parent, bytes.min(logged_bytes(child)?), true)
            }
            Task::Seal(volumes) => volumes.iter().try_for_each(|id| self.check_volume(*id, logged_bytes(id)?, false)),
            Task::Rebase { volume, .. } => self.check_format(*volume),
            Task::Receive(_)
            | Task::CheckWrittenSize(_)
            | Task::CloseDisks { .. }
            | Task::LoadMemory(_)
            | Task::Delete(_) => Ok(()),
        }
    }

    /// A raw volume always passes, because its guest may write any signature.
    pub fn check_format(&self, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        if volume.allocation.format() == DiskFormat::Raw {
            return Ok(());
        }
        let path = self.volumes.layer(id, &volume)?.path;
        match DirectFile::open(&path, false)?.read(0, header::MAGIC.len())? == header::MAGIC {
            true => Ok(()),
            false => reject_mismatch(id, "is not a qcow2 image"),
        }
    }

    fn check_volume(&self, id: VolumeId, bytes: u64, may_be_larger: bool) -> Result {
        let volume = StoredVolume { bytes, ..self.volume(id)? };
        // A raw device is mapped with the size that the log has, so only its extents can be wrong.
        if self.is_on_block_domain(&volume)? && volume.allocation != Allocation::Thin {
            return match extents::total_bytes(&volume.extents) {
                actual_bytes if actual_bytes < bytes => {
                    reject_mismatch(id, &format!("has extents for {actual_bytes} of its {bytes} bytes"))
                }
                _ => Ok(()),
            };
        }
        self.check_format(id)?;
        let layer = self.volumes.layer(id, &volume)?;
        let actual_bytes = layer.virtual_bytes()?;
        // The device of an encrypted raw file ends on a whole sector of its file system.
        let may_be_larger = may_be_larger || id.is_encrypted() && volume.allocation != Allocation::Thin;
        let difference = if may_be_larger { bytes.saturating_sub(actual_bytes) } else { bytes.abs_diff(actual_bytes) };
        if difference >= SECTOR_BYTES {
            return reject_mismatch(id, &format!("has {actual_bytes} bytes instead of {bytes}"));
        }
        match volume.allocation {
            Allocation::Preallocated => self.fill_holes(&layer, volume.domain, actual_bytes),
            Allocation::Thin | Allocation::Sparse => Ok(()),
        }
    }

    /// Fills the holes of a preallocated file before a merge, so that the check after it does not keep a guest waiting.
    pub fn restore_preallocation(&self, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        if volume.allocation != Allocation::Preallocated || self.is_on_block_domain(&volume)? {
            return Ok(());
        }
        let layer = self.volumes.layer(id, &volume)?;
        self.fill_holes(&layer, volume.domain, layer.virtual_bytes()?)
    }

    /// A low block count is no error: ZFS and Btrfs compress zeros, NFS 3 has no `fallocate`, and the domain may lack
    /// the space that a guest discarded under an earlier release.
    fn fill_holes(&self, layer: &Layer, domain: DomainId, bytes: u64) -> Result {
        let unallocated_bytes = footprint::unallocated_bytes(layer)?;
        if unallocated_bytes == 0 || self.space_reserve(domain)?.check(unallocated_bytes + MIB).is_err() {
            return Ok(());
        }
        let file = File::options().write(true).open(&layer.path).io_context("open", &layer.path)?;
        for at in (0..bytes).step_by(GIB as usize) {
            self.progress_callback(0)(0.0)?;
            if fallocate(&file, FallocateFlags::empty(), at, GIB.min(bytes - at)).is_err() {
                break;
            }
        }
        file.sync_all().io_context("sync", &layer.path)
    }

    /// A failure deletes the new volume, which frees no space if it is empty or a hard link. The log checks LUNs.
    fn check_reserve(&self, id: VolumeId) -> Result {
        let domain = self.volume(id)?.domain;
        let Some(path) = self.volumes.store(domain)?.volume_file(id) else { return Ok(()) };
        // Opening the file refreshes the attributes that NFS has cached.
        let metadata = File::open(&path).and_then(|file| file.metadata()).io_context("measure", &path)?;
        if metadata.nlink() == 1 && metadata.blocks() * STAT_BLOCK_BYTES > MIB {
            self.check_space(domain, 0)
        } else {
            Ok(())
        }
    }
}

fn reject_mismatch(id: VolumeId, what: &str) -> Result {
    reject(format!("the job's volume {id} {what}; check the storage domain and qemu-img, then repeat the job"))
}
