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
use crate::direct::{self, BLOCK, DirectFile};
use crate::error::reject;
use crate::medium::Medium;
use crate::merge::Merge;
use crate::program::Program;
use crate::qemu_img::{self, Node};
use crate::reserve::{Monitor, Reserve};
use crate::volumes::{Layer, Volumes, full_chain, sector_bytes};
use crate::{Error, PathContext, Result, footprint, store};

const SYSPREP: Program = Program { name: "virt-sysprep", package: distro::Package::VirtSysprep };
/// The bytes written between two permit checks.
const CHUNK_BYTES: u64 = 8 * MIB;
const SECTOR_BYTES: u64 = 512;
const STAT_BLOCK_BYTES: u64 = 512;
const HEADER_READ_BYTES: usize = 64 << 10;
const SYSPREP_HEADROOM_BYTES: u64 = 256 * MIB;

/// An attempt's interface to the log.
pub trait Permit {
    /// The state that this host has applied.
    fn state(&self) -> State;

    /// Called before each write operation and periodically during it. An error aborts the task.
    fn go_on(&self, progress: Progress) -> Result;

    /// Blocks until the volume has extents for `bytes`.
    fn grow(&self, volume: VolumeId, bytes: u64) -> Result;
}

pub struct Work<'a> {
    pub volumes: &'a Volumes,
    pub permit: &'a dyn Permit,
}

/// Returns false, and leaves no file, if the file system cannot share the blocks of `from`.
fn reflink(from: &Path, to: &Path) -> Result<bool> {
    let (Ok(source), Ok(target)) = (File::open(from), store::create_file(to)) else { return Ok(false) };
    match ioctl_ficlone(&target, &source) {
        Ok(()) => Ok(true),
        Err(_) => {
            drop(target);
            std::fs::remove_file(to).at("delete", to).map(|()| false)
        }
    }
}

impl Work<'_> {
    fn volume(&self, id: VolumeId) -> Result<StoredVolume> {
        self.permit.state().volumes.get(&id).cloned().ok_or(Error::Interrupted)
    }

    fn watch(&self, total_bytes: u64) -> impl Fn(f64) -> Result {
        move |fraction| self.permit.go_on(Progress { done_bytes: (total_bytes as f64 * fraction) as u64, total_bytes })
    }

    fn reserve(&self, domain: DomainId) -> Result<Reserve> {
        Reserve::of(self.volumes, &self.permit.state(), domain)
    }

    /// Like [`Work::watch`], for work that adds data to the volume `id`: it stops before a file domain's reserve is used up.
    ///
    /// The work needs at most `bound` bytes. `measure` is slower and more exact, and runs only if `bound` does not fit.
    fn watch_space(
        &self,
        id: VolumeId,
        total_bytes: u64,
        bound: u64,
        measure: impl FnOnce() -> Result<u64>,
    ) -> Result<impl Fn(f64) -> Result> {
        let (target, mut space_monitor) = (self.volume(id)?, None);
        // Extents and new preallocated files are checked when they are allocated. An existing file may have holes.
        let file = self.volumes.store(target.domain)?.file(id);
        let limit = match (file, target.allocation) {
            (None, _) => 0,
            (Some(path), Allocation::Preallocated) if path.exists() => {
                footprint::unallocated(&Layer { path, format: DiskFormat::Raw })?
            }
            // An encrypted file is allocated only as it is written.
            (Some(_), Allocation::Preallocated) if !id.is_encrypted() => 0,
            (Some(_), _) => u64::MAX,
        };
        if limit > 0 {
            let reserve = self.reserve(target.domain)?;
            let bound = bound.min(limit);
            let needed = if reserve.check(bound).is_ok() { bound } else { measure()?.min(limit) };
            if needed > 0 {
                reserve.check(needed)?;
                space_monitor = Some(reserve.monitor(id, needed)?);
            }
        }
        let watch = self.watch(total_bytes);
        Ok(move |fraction| space_monitor.iter().try_for_each(Monitor::check).and_then(|()| watch(fraction)))
    }

    /// Fails if the layers that a move has to copy do not fit on `domain`.
    pub fn check_move(&self, disk: DiskId, domain: DomainId) -> Result {
        self.check_sectors(disk, domain)?;
        let (state, to_block) = (self.permit.state(), self.volumes.store(domain)?.root().is_none());
        let chain = state.chain_of_disk(disk).into_iter().flatten().filter(|(_, volume)| volume.domain != domain);
        let needed = chain.map(|(id, volume)| match volume.allocation {
            Allocation::Preallocated => Ok(volume.bytes),
            Allocation::Sparse if to_block || state.encrypting_domains.contains(&domain) => Ok(volume.bytes),
            Allocation::Sparse | Allocation::Thin => footprint::allocated(&self.volumes.layer(id, volume)?),
        });
        self.reserve(domain)?.check(needed.sum::<Result<u64>>()?)
    }

    /// Fails if a move to `domain` would enlarge a raw disk, because a device consists of whole sectors of its LUN.
    fn check_sectors(&self, disk: DiskId, domain: DomainId) -> Result {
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
        self.reserve(domain)?.check(bytes)
    }

    fn is_block(&self, volume: &StoredVolume) -> Result<bool> {
        Ok(self.volumes.store(volume.domain)?.root().is_none())
    }

    /// A device has a fixed size, and the parts that were never written do not read as zeros.
    fn is_device(&self, id: VolumeId) -> Result<bool> {
        Ok(id.is_encrypted() || self.is_block(&self.volume(id)?)?)
    }

    /// Makes a device at least `bytes` long. A qcow2 image in an encrypted file gets all the length that a guest with a
    /// disk of `disk_bytes` can use, because nothing extends it later. The file is sparse, so that costs no space.
    fn ensure_capacity(&self, id: VolumeId, bytes: u64, disk_bytes: u64) -> Result {
        let volume = self.volume(id)?;
        let Some(path) = self.volumes.store(volume.domain)?.file(id) else {
            let bytes = id.header_bytes() + bytes;
            return if extents::bytes(&volume.extents) < bytes { self.permit.grow(id, bytes) } else { Ok(()) };
        };
        let image_bytes = match volume.allocation {
            Allocation::Thin => bytes.max(disk_bytes) + disk_bytes / 8 + 64 * MIB,
            Allocation::Preallocated | Allocation::Sparse => bytes,
        };
        let length = id.header_bytes() + image_bytes.next_multiple_of(BLOCK as u64);
        let file = File::options().write(true).open(store::require_regular_file(path.clone())?).at("open", &path)?;
        if file.metadata().at("measure", &path)?.len() < length {
            file.set_len(length).and_then(|()| file.sync_all()).at("extend", &path)?;
        }
        Ok(())
    }

    fn parent(&self, volume: &StoredVolume) -> Result<Option<(VolumeId, DiskFormat)>> {
        volume.parent.map(|parent| Ok((parent, self.volume(parent)?.allocation.format()))).transpose()
    }

    /// Allocates a new volume of `bytes` as a file or device of `capacity`. A device still holds the data of previous
    /// volumes.
    fn allocate(&self, id: VolumeId, bytes: u64, capacity: u64) -> Result<Layer> {
        self.watch(0)(0.0)?;
        let volume = self.volume(id)?;
        if let Some(path) = self.volumes.store(volume.domain)?.file(id) {
            store::create_file(&path)?
                .set_len(capacity)
                .at("create", &path)
                .and_then(|()| store::sync_parent(&path))?;
        }
        if self.is_device(id)? {
            self.ensure_capacity(id, capacity, bytes)?;
        }
        let volume = StoredVolume { bytes, ..self.volume(id)? };
        if id.is_encrypted() {
            self.volumes.format(id, &volume)?;
        }
        self.volumes.layer(id, &volume)
    }

    /// Allocates an uninitialized volume, which the caller writes from the first byte.
    pub fn unwritten(&self, id: VolumeId) -> Result<Layer> {
        let bytes = self.volume(id)?.bytes;
        self.allocate(id, bytes, bytes)
    }

    /// Creates a volume that reads as its parent, or as zeros.
    pub fn empty(&self, id: VolumeId) -> Result {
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
        let (bytes, data_bytes) = (volume.bytes, self.is_block(&volume)?.then(&measure).transpose()?);
        let table_bytes = bytes / 1024 + 4 * MIB;
        let image_bytes = data_bytes.filter(|_| volume.allocation == Allocation::Thin).map(|data| data + table_bytes);
        let layer = self.create(id, bytes, image_bytes.unwrap_or(0))?;
        let check_space = self.watch_space(id, 0, bytes, measure)?;
        write(&layer, &|progress| check_space(0.0).and_then(|()| self.permit.go_on(progress)))?;
        direct::sync(&layer.path)
    }

    /// An empty layer that is at least as large as the image of its parent, whatever the log has as its size. Returns
    /// the size.
    pub fn overlay(&self, id: VolumeId, parent: VolumeId) -> Result<u64> {
        let layer = self.volumes.backing_layer(&self.permit.state(), parent, &self.volume(parent)?)?;
        let is_raw_device = layer.format == DiskFormat::Raw && !layer.path.is_file();
        let parent_bytes = if is_raw_device { 0 } else { layer.virtual_bytes()? };
        let bytes = self.volume(id)?.bytes.max(parent_bytes.min(StoredDisk::MAX_BYTES).next_multiple_of(SECTOR_BYTES));
        direct::sync(&self.create(id, bytes, 0)?.path).map(|()| bytes)
    }

    /// Creates and initializes a volume. The caller then writes `written` bytes: from the start of a raw volume, or
    /// anywhere in a qcow2 image.
    fn create(&self, id: VolumeId, bytes: u64, written: u64) -> Result<Layer> {
        let volume = self.volume(id)?;
        let layer = self.allocate(id, bytes, if volume.allocation == Allocation::Thin { written } else { bytes })?;
        match volume.allocation {
            Allocation::Thin => qemu_img::create(&layer.path, bytes, self.parent(&volume)?, &self.watch(0))?,
            _ if self.is_device(id)? => {
                if !self.is_block(&volume)? {
                    self.reserve(volume.domain)?.check(bytes)?;
                }
                self.zero(&layer.path, written - written % BLOCK as u64..u64::MAX, false)?
            }
            Allocation::Preallocated => {
                self.reserve(volume.domain)?.check(bytes)?;
                self.zero(&layer.path, 0..bytes, false)?
            }
            Allocation::Sparse => {}
        }
        Ok(layer)
    }

    /// Zeroes `range`, clamped to the end of the volume. With `overwrite`, marking the range as zero in the file system
    /// is not enough.
    fn zero(&self, path: &Path, range: Range<u64>, overwrite: bool) -> Result {
        let end = range.end.min(DirectFile::open(path, false)?.bytes()?);
        let (file, zeros) = (File::options().write(true).open(path).at("open", path)?, vec![0; CHUNK_BYTES as usize]);
        let is_file = path.is_file();
        for offset in (range.start..end).step_by(CHUNK_BYTES as usize) {
            self.permit.go_on(Progress { done_bytes: offset, total_bytes: end })?;
            let len = CHUNK_BYTES.min(end - offset);
            let is_done = match (is_file, overwrite) {
                (true, true) => rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(offset))
                    .map_or_else(|errno| errno == rustix::io::Errno::NXIO, |data_offset| data_offset >= offset + len),
                (true, false) => fallocate(&file, FallocateFlags::empty(), offset, len).is_ok(),
                (false, _) => fallocate(&file, FallocateFlags::ZERO_RANGE, offset, len).is_ok(),
            };
            if !is_done {
                file.write_all_at(&zeros[..len as usize], offset).and_then(|()| file.sync_data()).at("write", path)?;
            }
        }
        file.sync_all().at("sync", path)
    }

    /// Fills a new volume with the guest-visible data of `from`. Returns its size.
    fn fill(&self, from: &Node, id: VolumeId) -> Result<u64> {
        let (volume, size) = (self.volume(id)?, qemu_img::info(from, &self.watch(0))?.virtual_size);
        let bytes = size.max(volume.bytes).next_multiple_of(SECTOR_BYTES);
        if bytes == 0 || bytes > StoredDisk::MAX_BYTES {
            return reject(format!("the image has an invalid virtual size of {}", format_size(bytes)));
        }
        let (is_thin, is_block) = (volume.allocation == Allocation::Thin, self.is_block(&volume)?);
        let written = match (is_thin, is_block) {
            (true, true) => qemu_img::measure(from, &self.watch(0))? + bytes / 4096,
            (true, false) => 0,
            (false, _) => size,
        };
        // Finding the zeros on a device requires reading all of it, so such a source is only monitored.
        let files = from.files().iter().filter_map(|file| file.metadata().ok());
        let bound = files.map(|file| file.blocks() * STAT_BLOCK_BYTES).sum::<u64>().max(1);
        let watch = self.watch_space(id, size, bound, || Ok(qemu_img::measure(from, &self.watch(0))?.min(bound)))?;
        let layer = self.create(id, bytes, written)?;
        qemu_img::convert(from, &Node::chain(std::slice::from_ref(&layer)), is_thin || !self.is_device(id)?, &watch)?;
        direct::sync(&layer.path).map(|()| bytes)
    }

    pub fn copy(&self, from: VolumeId, to: VolumeId) -> Result<u64> {
        self.fill(&Node::chain(&self.volumes.chain(&self.permit.state(), from)?), to)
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
        let (volume, node) = (self.volume(to)?, Node::chain(chain));
        let size = qemu_img::info(&node, &self.watch(0))?.virtual_size;
        let file = self.volumes.store(volume.domain)?.file(to).filter(|_| !to.is_encrypted() && size >= volume.bytes);
        if let ([only_layer], Some(file)) = (chain, file)
            && reflink(&only_layer.path, &file)?
        {
            return direct::sync(&file).and_then(|()| store::sync_parent(&file)).map(|()| size);
        }
        self.fill(&node, to)
    }

    pub fn copy_layer(&self, from: VolumeId, to: VolumeId) -> Result {
        let (source, volume) = (self.volumes.layer(from, &self.volume(from)?)?, self.volume(to)?);
        self.check_sectors(volume.disk, volume.domain)?;
        let used = used_bytes(&source)?.next_multiple_of(SECTOR_BYTES);
        let allocated = footprint::allocated(&source)?;
        let watch = self.watch_space(to, used, allocated, || Ok(allocated))?;
        let target = match volume.allocation {
            Allocation::Thin => self.allocate(to, volume.bytes, used)?,
            Allocation::Preallocated | Allocation::Sparse => self.create(to, used.max(volume.bytes), used)?,
        };
        let is_zero = !self.is_device(to)?;
        qemu_img::convert(&Node::start_of(&source.path, used), &Node::single(&target.path, "raw"), is_zero, &watch)?;
        self.parent(&volume)?.map_or(Ok(()), |parent| qemu_img::rebase(&target.path, parent, &self.watch(0)))?;
        direct::sync(&target.path)
    }

    /// Copies a volume into a new local file.
    pub fn copy_out(&self, from: VolumeId, path: &Path) -> Result {
        let volume = self.volume(from)?;
        let (source, file) = (self.volumes.layer(from, &volume)?, store::create_file(path)?);
        file.set_len(volume.bytes.next_multiple_of(BLOCK as u64)).at("create", path)?;
        qemu_img::convert(
            &Node::start_of(&source.path, volume.bytes),
            &Node::single(path, "raw"),
            true,
            &self.watch(volume.bytes),
        )?;
        file.set_len(volume.bytes).and_then(|()| file.sync_all()).at("write", path)
    }

    /// Merges `child` into `parent`. Allocates all the space that the parent needs before the first write.
    pub fn commit(&self, child: VolumeId, parent: VolumeId) -> Result {
        let (child_volume, parent_volume) = (self.volume(child)?, self.volume(parent)?);
        let chain = self.volumes.chain(&self.permit.state(), child)?;
        let mut merge = Merge::plan(&chain)?;
        // Zeros that fill existing holes would take space that is not measured below.
        merge.keeps_allocation =
            parent_volume.allocation == Allocation::Preallocated && footprint::unallocated(&chain[1])? == 0;
        let amplified_bytes = merge.amplified_bytes();
        let added_bytes = used_bytes(&chain[0])?.max(amplified_bytes);
        if self.is_device(parent)? && parent_volume.allocation == Allocation::Thin {
            let used = used_bytes(&chain[1])?;
            let full_image_bytes = child_volume.bytes + child_volume.bytes / 64;
            let needed = (used + added_bytes).min(full_image_bytes.max(used + amplified_bytes))
                + child_volume.bytes / 4096
                + MIB;
            self.ensure_capacity(parent, needed, child_volume.bytes)?;
            self.volumes.layer(parent, &self.volume(parent)?)?;
        }
        let measure =
            || Ok(footprint::of_commit(&chain, [child_volume.bytes, parent_volume.bytes])?.max(amplified_bytes));
        let watch = self.watch_space(parent, added_bytes, added_bytes, measure).map_err(|why| match why {
            Error::Refused(why) => Error::Refused(format!(
                "the change is made, but the merge that frees its space is retried later: {why}"
            )),
            other => other,
        })?;
        merge.run(&watch)?;
        // A guest has its disk closed while the top is merged, so nothing has the parent's old tables or size.
        let is_top = self.permit.state().disks.get(&child_volume.disk).is_some_and(|disk| disk.top == Some(child));
        if !is_top {
            return Ok(());
        }
        merge.trim_padding()?;
        merge.release_pinned(&self.watch(added_bytes))
    }

    /// Extends a raw parent before a larger child is committed into it. The new range of a device is zeroed through a
    /// temporary mapping, so that no reader sees its old data. A preallocated file gets the new range allocated.
    pub fn lengthen(&self, child: VolumeId, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        let added_range = volume.bytes..self.volume(child)?.bytes;
        let is_device = self.is_device(id)?;
        if added_range.is_empty()
            || volume.allocation == Allocation::Thin
            || volume.allocation == Allocation::Sparse && !is_device
        {
            return Ok(());
        }
        if !is_device {
            let path = self.volumes.layer(id, &volume)?.path;
            // An earlier attempt may have extended the file already.
            let old_end = DirectFile::open(&path, false)?.bytes()?;
            if old_end >= added_range.end {
                return Ok(());
            }
            self.reserve(volume.domain)?.check(added_range.end - old_end)?;
            File::options()
                .write(true)
                .open(&path)
                .and_then(|file| file.set_len(added_range.end))
                .at("extend", &path)?;
            return self.zero(&path, old_end..added_range.end, false);
        }
        if !self.is_block(&volume)? {
            self.reserve(volume.domain)?.check(added_range.end - added_range.start)?;
        }
        self.ensure_capacity(id, added_range.end, added_range.end)?;
        let extended_volume = StoredVolume { bytes: added_range.end, ..self.volume(id)? };
        self.zero(&self.volumes.private_layer(id, &extended_volume)?.path, added_range, false)?;
        self.volumes.layer(id, &extended_volume).map(drop)
    }

    pub fn rebase(&self, id: VolumeId, onto: VolumeId) -> Result {
        let path = self.volumes.layer(id, &self.volume(id)?)?.path;
        qemu_img::rebase(&path, (onto, self.volume(onto)?.allocation.format()), &self.watch(0))?;
        direct::sync(&path)
    }

    /// Flushes the volume to stable storage.
    pub fn sync(&self, id: VolumeId) -> Result {
        direct::sync(&self.volumes.layer(id, &self.volume(id)?)?.path)
    }

    pub fn used(&self, id: VolumeId) -> Result<u64> {
        used_bytes(&self.volumes.layer(id, &self.volume(id)?)?)
    }

    /// Removes the hostname, SSH host keys, machine ID and logs from the Linux system on these volumes, none of which
    /// has a parent.
    pub fn seal(&self, ids: &[VolumeId]) -> Result {
        let mut command = SYSPREP.command();
        let _wrapper = confinement::confine_appliance(&mut command).map_err(|error| SYSPREP.failed(error))?;
        command.args(["--quiet", "--hostname", "localhost", "--truncate", "/etc/machine-id"]);
        for id in ids {
            if self.is_block(&self.volume(*id)?)? {
                self.permit.grow(*id, self.used(*id)? + SYSPREP_HEADROOM_BYTES)?;
            }
            let state = self.permit.state();
            let layer = self.volumes.layer(*id, full_chain(&state, *id)?[0].1)?;
            check_standalone(&layer)?;
            command.args(["--format", qemu_img::driver(layer.format), "--add"]).arg(layer.path);
        }
        SYSPREP.watch(&mut command, &|_| self.watch(0)(0.0))?;
        ids.iter().try_for_each(|id| self.sync(*id))
    }

    pub fn delete(&self, id: VolumeId) -> Result {
        let volume = self.volume(id)?;
        self.watch(0)(0.0)?;
        let exists =
            self.volumes.store(volume.domain)?.file(id).map_or(!volume.extents.is_empty(), |file| file.exists());
        if volume.wipe && exists {
            let container =
                self.volumes.container(id, &StoredVolume { allocation: Allocation::Thin, ..volume.clone() })?;
            // A file with another name is still in use. Opening it refreshes the link count that NFS has cached.
            if File::open(&container).and_then(|file| file.metadata()).at("find", &container)?.nlink() == 1 {
                self.zero(&container, 0..u64::MAX, true)?;
            }
        }
        self.volumes.remove(id, volume.domain)
    }
}

fn read_header(path: &Path, file: &DirectFile) -> Result<header::Header> {
    header::parse(path, &file.read(0, HEADER_READ_BYTES)?, file.bytes()?).map_err(|why| Error::Refused(why.to_string()))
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
    let bytes = file.bytes()?;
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
