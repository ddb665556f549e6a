//! Executes the tasks of a storage job attempt that need no running guest: create, copy, merge, seal and delete.

mod overwrite;
mod result;
mod sparsify;
#[cfg(test)]
mod tests;
mod upload;

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, ioctl_ficlone};
use statemachine::State;
use statemachine::state::DiskFormat;
use statemachine::storage::{
    Allocation, DiskId, DomainId, MIB, Progress, StoredDisk, StoredVolume, VolumeId, extents, format_size,
};
use vmm_control::image::header;

pub use self::overwrite::RangeWriter;
use crate::direct::{self, ALIGNMENT_BYTES, DirectFile};
use crate::error::reject;
use crate::medium::Medium;
use crate::merge::Merge;
use crate::program::Program;
use crate::qemu_img::{self, BlockNode};
use crate::reserve::{SpaceMonitor, SpaceReserve};
use crate::volumes::{Layer, Volumes, full_chain, sector_bytes};
use crate::{Error, PathContext, Result, footprint, store};

const THIN_FILE_HEADROOM_DIVISOR: u64 = 8;
const THIN_FILE_HEADROOM_BYTES: u64 = 64 * MIB;
const FILL_OVERHEAD_DIVISOR: u64 = 1024;
const FILL_OVERHEAD_BYTES: u64 = 4 * MIB;
const QCOW2_TABLES_DIVISOR: u64 = 4096;
const FULL_IMAGE_OVERHEAD_DIVISOR: u64 = 64;

const SYSPREP: Program = Program { name: "virt-sysprep", package: distro::Package::VirtSysprep };
/// The bytes written between two permit checks.
const CHUNK_BYTES: u64 = 8 * MIB;
const SECTOR_BYTES: u64 = 512;
const STAT_BLOCK_BYTES: u64 = 512;
const HEADER_READ_BYTES: usize = 64 << 10;
const SYSPREP_HEADROOM_BYTES: u64 = 256 * MIB;

/// An attempt's interface to the log.
pub trait JobPermit {
    /// The state that this host has applied.
    fn state(&self) -> State;

    /// Called before each write operation and periodically during it. An error aborts the task.
    fn report_progress(&self, progress: Progress) -> Result;

    /// Blocks until the volume has extents for `bytes`.
    fn grow_volume(&self, volume: VolumeId, bytes: u64) -> Result;
}

pub struct JobExecutor<'a> {
    pub volumes: &'a Volumes,
    pub permit: &'a dyn JobPermit,
}

/// Returns false, and leaves no file, if the file system cannot share the blocks of `from`.
fn reflink(from: &Path, to: &Path) -> Result<bool> {
    let (Ok(source), Ok(target)) = (File::open(from), store::create_file(to)) else { return Ok(false) };
    match ioctl_ficlone(&target, &source) {
        Ok(()) => Ok(true),
        Err(_) => {
            drop(target);
            std::fs::remove_file(to).io_context("delete", to).map(|()| false)
        }
    }
}

impl JobExecutor<'_> {
    fn volume(&self, id: VolumeId) -> Result<StoredVolume> {
        self.permit.state().volumes.get(&id).cloned().ok_or(Error::Interrupted)
    }

    fn progress_callback(&self, total_bytes: u64) -> impl Fn(f64) -> Result {
        move |fraction| {
            self.permit.report_progress(Progress { done_bytes: (total_bytes as f64 * fraction) as u64, total_bytes })
        }
    }

    fn space_reserve(&self, domain: DomainId) -> Result<SpaceReserve> {
        SpaceReserve::measure(self.volumes, &self.permit.state(), domain)
    }

    /// Like [`JobExecutor::progress_callback`], for work that adds data to the volume `id`: it stops before a file
    /// domain's reserve is used up.
    ///
    /// The work needs at most `bound` bytes. `measure` is slower and more exact, and runs only if `bound` does not fit.
    fn space_checked_progress(
        &self,
        id: VolumeId,
        total_bytes: u64,
        max_bytes: u64,
        measure: impl FnOnce() -> Result<u64>,
    ) -> Result<impl Fn(f64) -> Result> {
        let (target, mut space_monitor) = (self.volume(id)?, None);
        // Extents and new preallocated files are checked when they are allocated. An existing file may have holes.
        let file = self.volumes.store(target.domain)?.volume_file(id);
        let limit = match (file, target.allocation) {
            (None, _) => 0,
            (Some(path), Allocation::Preallocated) if path.exists() => {
                footprint::unallocated_bytes(&Layer { path, format: DiskFormat::Raw })?
            }
            // An encrypted file is allocated only as it is written.
            (Some(_), Allocation::Preallocated) if !id.is_encrypted() => 0,
            (Some(_), _) => u64::MAX,
        };
        if limit > 0 {
            let reserve = self.space_reserve(target.domain)?;
            let max_bytes = max_bytes.min(limit);
            let needed = if reserve.check(max_bytes).is_ok() { max_bytes } else { measure()?.min(limit) };
            if needed > 0 {
                reserve.check(needed)?;
                space_monitor = Some(reserve.monitor(id, needed)?);
            }
        }
        let on_progress = self.progress_callback(total_bytes);
        Ok(move |fraction| space_monitor.iter().try_for_each(SpaceMonitor::check).and_then(|()| on_progress(fraction)))
    }

    /// Fails if the layers that a move has to copy do not fit on `domain`.
    pub fn check_move(&self, disk: DiskId, domain: DomainId) -> Result {
        self.check_sector_alignment(disk, domain)?;
        let (state, to_block) = (self.permit.state(), self.volumes.store(domain)?.root().is_none());
        let chain = state.chain_of_disk(disk).into_iter().flatten().filter(|(_, volume)| volume.domain != domain);
        let needed = chain.map(|(id, volume)| match volume.allocation {
            Allocation::Preallocated => Ok(volume.bytes),
            Allocation::Sparse if to_block || state.encrypting_domains.contains(&domain) => Ok(volume.bytes),
            Allocation::Sparse | Allocation::Thin => footprint::allocated_bytes(&self.volumes.layer(id, volume)?),
        });
        self.space_reserve(domain)?.check(needed.sum::<Result<u64>>()?)
    }

    /// Fails if a move to `domain` would enlarge a raw disk, because a device consists of whole sectors of its LUN.
    fn check_sector_alignment(&self, disk: DiskId, domain: DomainId) -> Result {
        let (state, store) = (self.permit.state(), self.volumes.store(domain)?);
        let Medium::Devices(devices) = &store.medium else { return Ok(()) };
        let Some(stored_disk) = state.disks.get(&disk).filter(|stored_disk| stored_disk.is_resizable()) else {
            return Ok(());
        };
        let chain = state.chain_of_disk(disk).unwrap_or_default();
        let (Some((_, top)), Some((_, base))) = (chain.first(), chain.last()) else { return Ok(()) };
        if base.allocation == Allocation::Thin || base.domain == domain {
            return Ok(());
        }
        for device in devices {
            let (name, bytes, sector) = (&stored_disk.name, top.bytes, sector_bytes(device)?);
            if !bytes.is_multiple_of(sector) {
                return reject(format!(
                    "disk {name} has {bytes} bytes, which is not a multiple of the domain's {sector}-byte sectors; \
                     enlarge it first with `quorate disk resize {name} {}MiB`",
                    bytes.div_ceil(MIB)
                ));
            }
        }
        Ok(())
    }

    /// Fails if `bytes` more do not fit on `domain`.
    pub fn check_space(&self, domain: DomainId, bytes: u64) -> Result {
        self.space_reserve(domain)?.check(bytes)
    }

    fn is_on_block_domain(&self, volume: &StoredVolume) -> Result<bool> {
        Ok(self.volumes.store(volume.domain)?.root().is_none())
    }

    /// A device has a fixed size, and the parts that were never written do not read as zeros.
    fn uses_block_device(&self, id: VolumeId) -> Result<bool> {
        Ok(id.is_encrypted() || self.is_on_block_domain(&self.volume(id)?)?)
    }

    /// Makes a device at least `bytes` long. A qcow2 image in an encrypted file gets all the length that a guest with a
    /// disk of `disk_bytes` can use, because nothing extends it later. The file is sparse, so that costs no space.
    fn ensure_capacity(&self, id: VolumeId, bytes: u64, disk_bytes: u64) -> Result {
        let volume = self.volume(id)?;
        let Some(path) = self.volumes.store(volume.domain)?.volume_file(id) else {
            let bytes = id.header_bytes() + bytes;
            return if extents::total_bytes(&volume.extents) < bytes {
                self.permit.grow_volume(id, bytes)
            } else {
                Ok(())
            };
        };
        let image_bytes = match volume.allocation {
            Allocation::Thin => {
                bytes.max(disk_bytes) + disk_bytes / THIN_FILE_HEADROOM_DIVISOR + THIN_FILE_HEADROOM_BYTES
            }
            Allocation::Preallocated | Allocation::Sparse => bytes,
        };
        let length = id.header_bytes() + image_bytes.next_multiple_of(ALIGNMENT_BYTES as u64);
        let file =
            File::options().write(true).open(store::require_regular_file(path.clone())?).io_context("open", &path)?;
        if file.metadata().io_context("measure", &path)?.len() < length {
            file.set_len(length).and_then(|()| file.sync_all()).io_context("extend", &path)?;
        }
        Ok(())
    }

    fn parent(&self, volume: &StoredVolume) -> Result<Option<(VolumeId, DiskFormat)>> {
        volume.parent.map(|parent| Ok((parent, self.volume(parent)?.allocation.format()))).transpose()
    }

    /// Allocates a new volume of `bytes` as a file or device of `capacity`. A device still holds the data of previous
    /// volumes.
    fn allocate(&self, id: VolumeId, bytes: u64, capacity: u64) -> Result<Layer> {
        self.progress_callback(0)(0.0)?;
        let volume = self.volume(id)?;
        if let Some(path) = self.volumes.store(volume.domain)?.volume_file(id) {
            store::create_file(&path)?
                .set_len(capacity)
                .io_context("create", &path)
                .and_then(|()| store::sync_parent(&path))?;
        }
        if self.uses_block_device(id)? {
            self.ensure_capacity(id, capacity, bytes)?;
        }
        let volume = StoredVolume { bytes, ..self.volume(id)? };
        if id.is_encrypted() {
            self.volumes.format_luks(id, &volume)?;
        }
        self.volumes.layer(id, &volume)
    }

    /// Allocates an uninitialized volume, which the caller writes from the first byte.
    pub fn create_unwritten(&self, id: VolumeId) -> Result<Layer> {
        let bytes = self.volume(id)?.bytes;
        self.allocate(id, bytes, bytes)
    }

    /// Creates a volume that reads as its parent, or as zeros.
    pub fn create_empty(&self, id: VolumeId) -> Result {
        direct::sync(&self.create(id, self.volume(id)?.bytes, 0)?.path)
    }

    /// Creates an empty volume, and lets `write` fill it. `write` must call its second argument often, and stop when
    /// that fails. `measure` returns how much data it will write. LUNs always need that, because the writer cannot
    /// wait for extents.
    pub fn fill_with(
        &self,
        id: VolumeId,
        measure: impl Fn() -> Result<u64>,
        write: impl FnOnce(&Layer, &dyn Fn(Progress) -> Result) -> Result,
    ) -> Result {
        let volume = self.volume(id)?;
        // A raw volume is measured too, so that it is not zeroed for a source that is unreachable.
        let (bytes, data_bytes) = (volume.bytes, self.is_on_block_domain(&volume)?.then(&measure).transpose()?);
        let table_bytes = bytes / FILL_OVERHEAD_DIVISOR + FILL_OVERHEAD_BYTES;
        let image_bytes = data_bytes.filter(|_| volume.allocation == Allocation::Thin).map(|data| data + table_bytes);
        let layer = self.create(id, bytes, image_bytes.unwrap_or(0))?;
        let check_space = self.space_checked_progress(id, 0, bytes, measure)?;
        write(&layer, &|progress| check_space(0.0).and_then(|()| self.permit.report_progress(progress)))?;
        direct::sync(&layer.path)
    }

    /// An empty layer that is at least as large as the image of its parent, whatever the log has as its size. Returns
    /// the size.
    pub fn create_overlay(&self, id: VolumeId, parent: VolumeId) -> Result<u64> {
        let layer = self.volumes.backing_layer(&self.permit.state(), parent, &self.volume(parent)?)?;
        let is_raw_device = layer.format == DiskFormat::Raw && !layer.path.is_file();
        let parent_bytes = if is_raw_device { 0 } else { layer.virtual_bytes()? };
        let bytes = self.volume(id)?.bytes.max(parent_bytes.min(StoredDisk::MAX_BYTES).next_multiple_of(SECTOR_BYTES));
        direct::sync(&self.create(id, bytes, 0)?.path).map(|()| bytes)
    }

    /// Creates and initializes a volume. The caller then writes `written` bytes: from the start of a raw volume, or
    /// anywhere in a qcow2 image.
    fn create(&self, id: VolumeId, bytes: u64, prefilled_bytes: u64) -> Result<Layer> {
        let volume = self.volume(id)?;
        let layer =
            self.allocate(id, bytes, if volume.allocation == Allocation::Thin { prefilled_bytes } else { bytes })?;
        match volume.allocation {
            Allocation::Thin => {
                qemu_img::create(&layer.path, bytes, self.parent(&volume)?, &self.progress_callback(0))?
            }
            _ if self.uses_block_device(id)? => {
                if !self.is_on_block_domain(&volume)? {
                    self.space_reserve(volume.domain)?.check(bytes)?;
                }
                self.zero(&layer.path, prefilled_bytes - prefilled_bytes % ALIGNMENT_BYTES as u64..u64::MAX, false)?
            }
            Allocation::Preallocated => {
                self.space_reserve(volume.domain)?.check(bytes)?;
                self.zero(&layer.path, 0..bytes, false)?
            }
            Allocation::Sparse => {}
        }
        Ok(layer)
    }

    /// Zeroes `range`, clamped to the end of the volume. With `overwrite`, marking the range as zero in the file system
    /// is not enough.
    fn zero(&self, path: &Path, range: Range<u64>, overwrite: bool) -> Result {
        let end = range.end.min(DirectFile::open(path, false)?.size_bytes()?);
        let (file, zeros) =
            (File::options().write(true).open(path).io_context("open", path)?, vec![0; CHUNK_BYTES as usize]);
        let is_file = path.is_file();
        for offset in (range.start..end).step_by(CHUNK_BYTES as usize) {
            self.permit.report_progress(Progress { done_bytes: offset, total_bytes: end })?;
            let len = CHUNK_BYTES.min(end - offset);
            let is_done = match (is_file, overwrite) {
                (true, true) => rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(offset))
                    .map_or_else(|errno| errno == rustix::io::Errno::NXIO, |data_offset| data_offset >= offset + len),
                (true, false) => fallocate(&file, FallocateFlags::empty(), offset, len).is_ok(),
                (false, _) => fallocate(&file, FallocateFlags::ZERO_RANGE, offset, len).is_ok(),
            };
            if !is_done {
                file.write_all_at(&zeros[..len as usize], offset)
                    .and_then(|()| file.sync_data())
                    .io_context("write", path)?;
            }
        }
        file.sync_all().io_context("sync", path)
    }

    /// Fills a new volume with the guest-visible data of `from`. Returns its size.
    fn fill_from_image(&self, from: &BlockNode, id: VolumeId) -> Result<u64> {
        let (volume, size) = (self.volume(id)?, qemu_img::info(from, &self.progress_callback(0))?.virtual_size);
        let bytes = size.max(volume.bytes).next_multiple_of(SECTOR_BYTES);
        if bytes == 0 || bytes > StoredDisk::MAX_BYTES {
            return reject(format!("the image has an invalid virtual size of {}", format_size(bytes)));
        }
        let (is_thin, is_block) = (volume.allocation == Allocation::Thin, self.is_on_block_domain(&volume)?);
        let prefilled_bytes = match (is_thin, is_block) {
            (true, true) => qemu_img::measure(from, &self.progress_callback(0))? + bytes / QCOW2_TABLES_DIVISOR,
            (true, false) => 0,
            (false, _) => size,
        };
        // Finding the zeros on a device requires reading all of it, so such a source is only monitored.
        let files = from.files().iter().filter_map(|file| file.metadata().ok());
        let max_bytes = files.map(|file| file.blocks() * STAT_BLOCK_BYTES).sum::<u64>().max(1);
        let on_progress = self.space_checked_progress(id, size, max_bytes, || {
            Ok(qemu_img::measure(from, &self.progress_callback(0))?.min(max_bytes))
        })?;
        let layer = self.create(id, bytes, prefilled_bytes)?;
        qemu_img::convert(
            from,
            &BlockNode::chain(std::slice::from_ref(&layer)),
            is_thin || !self.uses_block_device(id)?,
            &on_progress,
        )?;
        direct::sync(&layer.path).map(|()| bytes)
    }

    pub fn copy(&self, from: VolumeId, to: VolumeId) -> Result<u64> {
        self.fill_from_image(&BlockNode::chain(&self.volumes.chain(&self.permit.state(), from)?), to)
    }

    /// Erases the TPM state that follows the UEFI variables in a new volume. Volumes with other content are unchanged.
    pub fn erase_tpm_state(&self, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        let content = self.permit.state().disks.get(&volume.disk).map(|disk| disk.content);
        if content != Some(statemachine::storage::DiskContent::Variables) {
            return Ok(());
        }
        self.zero(&self.volumes.layer(id, &volume)?.path, vmm_control::variables::FILE_BYTES..volume.bytes, true)
    }

    /// Copies an image into a volume, by a reflink where the file system supports that. A hard link would let a write
    /// through the old path change the disk.
    pub fn adopt(&self, chain: &[Layer], to: VolumeId) -> Result<u64> {
        let (volume, node) = (self.volume(to)?, BlockNode::chain(chain));
        let size = qemu_img::info(&node, &self.progress_callback(0))?.virtual_size;
        let file =
            self.volumes.store(volume.domain)?.volume_file(to).filter(|_| !to.is_encrypted() && size >= volume.bytes);
        if let ([only_layer], Some(file)) = (chain, file)
            && reflink(&only_layer.path, &file)?
        {
            return direct::sync(&file).and_then(|()| store::sync_parent(&file)).map(|()| size);
        }
        self.fill_from_image(&node, to)
    }

    pub fn copy_layer(&self, from: VolumeId, to: VolumeId) -> Result {
        let (source, volume) = (self.volumes.layer(from, &self.volume(from)?)?, self.volume(to)?);
        self.check_sector_alignment(volume.disk, volume.domain)?;
        let used = used_bytes(&source)?.next_multiple_of(SECTOR_BYTES);
        let allocated = footprint::allocated_bytes(&source)?;
        let on_progress = self.space_checked_progress(to, used, allocated, || Ok(allocated))?;
        let target = match volume.allocation {
            Allocation::Thin => self.allocate(to, volume.bytes, used)?,
            Allocation::Preallocated | Allocation::Sparse => self.create(to, used.max(volume.bytes), used)?,
        };
        let is_zero = !self.uses_block_device(to)?;
        qemu_img::convert(
            &BlockNode::raw_prefix(&source.path, used),
            &BlockNode::single(&target.path, "raw"),
            is_zero,
            &on_progress,
        )?;
        self.parent(&volume)?
            .map_or(Ok(()), |parent| qemu_img::rebase(&target.path, parent, &self.progress_callback(0)))?;
        direct::sync(&target.path)
    }

    /// Copies a volume into a new local file.
    pub fn export_to_file(&self, from: VolumeId, path: &Path) -> Result {
        let volume = self.volume(from)?;
        let (source, file) = (self.volumes.layer(from, &volume)?, store::create_file(path)?);
        file.set_len(volume.bytes.next_multiple_of(ALIGNMENT_BYTES as u64)).io_context("create", path)?;
        qemu_img::convert(
            &BlockNode::raw_prefix(&source.path, volume.bytes),
            &BlockNode::single(path, "raw"),
            true,
            &self.progress_callback(volume.bytes),
        )?;
        file.set_len(volume.bytes).and_then(|()| file.sync_all()).io_context("write", path)
    }

    /// Merges `child` into `parent`. Allocates all the space that the parent needs before the first write.
    pub fn commit(&self, child: VolumeId, parent: VolumeId) -> Result {
        let (child_volume, parent_volume) = (self.volume(child)?, self.volume(parent)?);
        let chain = self.volumes.chain(&self.permit.state(), child)?;
        let mut merge = Merge::plan(&chain)?;
        // Zeros that fill existing holes would take space that is not measured below.
        merge.keeps_allocation =
            parent_volume.allocation == Allocation::Preallocated && footprint::unallocated_bytes(&chain[1])? == 0;
        let amplified_bytes = merge.parent_growth_bytes();
        let added_bytes = used_bytes(&chain[0])?.max(amplified_bytes);
        if self.uses_block_device(parent)? && parent_volume.allocation == Allocation::Thin {
            let used = used_bytes(&chain[1])?;
            let full_image_bytes = child_volume.bytes + child_volume.bytes / FULL_IMAGE_OVERHEAD_DIVISOR;
            let needed = (used + added_bytes).min(full_image_bytes.max(used + amplified_bytes))
                + child_volume.bytes / QCOW2_TABLES_DIVISOR
                + MIB;
            self.ensure_capacity(parent, needed, child_volume.bytes)?;
            self.volumes.layer(parent, &self.volume(parent)?)?;
        }
        let measure = || {
            Ok(footprint::commit_growth_bytes(&chain, [child_volume.bytes, parent_volume.bytes])?.max(amplified_bytes))
        };
        let on_progress =
            self.space_checked_progress(parent, added_bytes, added_bytes, measure).map_err(|why| match why {
                Error::Rejected(why) => Error::Rejected(format!(
                    "the change is made, but the merge that frees its space is retried later: {why}"
                )),
                other => other,
            })?;
        merge.run(&on_progress)?;
        // A guest has its disk closed while the top is merged, so nothing has the parent's old tables or size.
        let is_top = self.permit.state().disks.get(&child_volume.disk).is_some_and(|disk| disk.top == Some(child));
        if !is_top {
            return Ok(());
        }
        merge.trim_padding()?;
        merge.release_pinned(&self.progress_callback(added_bytes))
    }

    /// Extends a raw parent before a larger child is committed into it. The new range of a device is zeroed through a
    /// temporary mapping, so that no reader sees its old data. A preallocated file gets the new range allocated.
    pub fn extend_for_commit(&self, child: VolumeId, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        let added_range = volume.bytes..self.volume(child)?.bytes;
        let is_device = self.uses_block_device(id)?;
        if added_range.is_empty()
            || volume.allocation == Allocation::Thin
            || volume.allocation == Allocation::Sparse && !is_device
        {
            return Ok(());
        }
        if !is_device {
            let path = self.volumes.layer(id, &volume)?.path;
            // An earlier attempt may have extended the file already.
            let old_end = DirectFile::open(&path, false)?.size_bytes()?;
            if old_end >= added_range.end {
                return Ok(());
            }
            self.space_reserve(volume.domain)?.check(added_range.end - old_end)?;
            File::options()
                .write(true)
                .open(&path)
                .and_then(|file| file.set_len(added_range.end))
                .io_context("extend", &path)?;
            return self.zero(&path, old_end..added_range.end, false);
        }
        if !self.is_on_block_domain(&volume)? {
            self.space_reserve(volume.domain)?.check(added_range.end - added_range.start)?;
        }
        self.ensure_capacity(id, added_range.end, added_range.end)?;
        let extended_volume = StoredVolume { bytes: added_range.end, ..self.volume(id)? };
        self.zero(&self.volumes.private_layer(id, &extended_volume)?.path, added_range, false)?;
        self.volumes.layer(id, &extended_volume).map(drop)
    }

    pub fn rebase(&self, id: VolumeId, onto: VolumeId) -> Result {
        let path = self.volumes.layer(id, &self.volume(id)?)?.path;
        qemu_img::rebase(&path, (onto, self.volume(onto)?.allocation.format()), &self.progress_callback(0))?;
        direct::sync(&path)
    }

    /// Flushes the volume to stable storage.
    pub fn sync(&self, id: VolumeId) -> Result {
        direct::sync(&self.volumes.layer(id, &self.volume(id)?)?.path)
    }

    pub fn used_bytes(&self, id: VolumeId) -> Result<u64> {
        used_bytes(&self.volumes.layer(id, &self.volume(id)?)?)
    }

    /// Removes the hostname, SSH host keys, machine ID and logs from the Linux system on these volumes, none of which
    /// has a parent.
    pub fn seal(&self, ids: &[VolumeId]) -> Result {
        let mut command = SYSPREP.command();
        let _wrapper = confinement::confine_appliance(&mut command).map_err(|error| SYSPREP.error(error))?;
        command.args(["--quiet", "--hostname", "localhost", "--truncate", "/etc/machine-id"]);
        for id in ids {
            if self.is_on_block_domain(&self.volume(*id)?)? {
                self.permit.grow_volume(*id, self.used_bytes(*id)? + SYSPREP_HEADROOM_BYTES)?;
            }
            let state = self.permit.state();
            let layer = self.volumes.layer(*id, full_chain(&state, *id)?[0].1)?;
            check_standalone(&layer)?;
            command.args(["--format", qemu_img::driver(layer.format), "--add"]).arg(layer.path);
        }
        SYSPREP.execute_streaming(&mut command, &|_| self.progress_callback(0)(0.0))?;
        ids.iter().try_for_each(|id| self.sync(*id))
    }

    pub fn delete(&self, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        self.progress_callback(0)(0.0)?;
        let exists =
            self.volumes.store(volume.domain)?.volume_file(id).map_or(!volume.extents.is_empty(), |file| file.exists());
        if volume.wipe && exists {
            let container =
                self.volumes.container_path(id, &StoredVolume { allocation: Allocation::Thin, ..volume.clone() })?;
            // A file with another name is still in use. Opening it refreshes the link count that NFS has cached.
            if File::open(&container).and_then(|file| file.metadata()).io_context("find", &container)?.nlink() == 1 {
                self.zero(&container, 0..u64::MAX, true)?;
            }
        }
        self.volumes.remove(id, volume.domain)
    }
}

fn read_header(path: &Path, file: &DirectFile) -> Result<header::Header> {
    header::parse(path, &file.read(0, HEADER_READ_BYTES)?, file.size_bytes()?)
        .map_err(|why| Error::Rejected(why.to_string()))
}

/// The appliance's QEMU is still root when it opens the files that a header names. The parser rejects a data file.
fn check_standalone(layer: &Layer) -> Result {
    let path = &layer.path;
    if layer.format == DiskFormat::Qcow2 && read_header(path, &DirectFile::open(path, false)?)?.backing_name.is_some() {
        return reject(format!("cannot seal {}, which has a backing file; create the template again", path.display()));
    }
    Ok(())
}

/// Where a volume's data ends. On a device that is the last cluster with a refcount; stale data of previous volumes
/// follows it.
pub fn used_bytes(layer: &Layer) -> Result<u64> {
    let file = DirectFile::open(&layer.path, false)?;
    let bytes = file.size_bytes()?;
    if layer.format == DiskFormat::Raw || layer.path.is_file() {
        return Ok(bytes);
    }
    let qcow2_header = read_header(&layer.path, &file)?;
    let (cluster_bytes, refcount_bits) = (qcow2_header.cluster_bytes(), 1u64 << qcow2_header.refcount_order);
    let table = file.read(qcow2_header.reftable_offset, (qcow2_header.reftable_clusters * cluster_bytes) as usize)?;
    let blocks = table.as_chunks::<8>().0.iter().map(|entry| u64::from_be_bytes(*entry)).enumerate();
    for (index, block) in blocks.rev().filter(|(_, block)| *block != 0) {
        if let Some(last) = file.read(block, cluster_bytes as usize)?.iter().rposition(|byte| *byte != 0) {
            let used_clusters = ((index as u64 * cluster_bytes + last as u64 + 1) * 8).div_ceil(refcount_bits);
            return Ok(used_clusters.saturating_mul(cluster_bytes).min(bytes));
        }
    }
    Ok(bytes)
}
