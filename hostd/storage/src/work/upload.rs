//! The last step of an upload: the staged image is validated, and becomes the disk's volume or is converted into it.

use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;

use statemachine::storage::{Allocation, Image, ImageFormat, Progress, StoredDisk, Task, VolumeId, format_size};
use vmm_control::image::header;

use super::JobExecutor;
use crate::direct::{ALIGNMENT_BYTES, DirectFile};
use crate::error::reject;
use crate::qemu_img::{self, BlockNode};
use crate::{Error, PathContext, Result, plain_qcow2, staged, store};

const SECTOR_BYTES: u64 = 512;
const QCOW2_VERSION_LOW_BYTE: usize = 7;
const QCOW2_BACKING_OFFSET_FIELD: Range<usize> = 8..16;
const QCOW2_CLUSTER_BITS_FIELD: Range<usize> = 20..24;
const QCOW2_L1_SIZE_FIELD: Range<usize> = 36..40;
const QCOW2_L1_OFFSET_FIELD: Range<usize> = 40..48;
const QCOW2_INCOMPATIBLE_LOW_BYTE: usize = 79;
const QCOW2_EXTERNAL_DATA_FILE: u8 = 4;
const VMDK_CAPACITY_FIELD: Range<usize> = 12..20;
const VMDK_DESCRIPTOR_OFFSET_FIELD: Range<usize> = 28..36;
const VMDK_DESCRIPTOR_START: usize = 512;
const VDI_SIGNATURE_OFFSET: usize = 64;

impl JobExecutor<'_> {
    /// Converts an uploaded file. Returns the size of the disk.
    pub fn convert(&self, from: VolumeId, image: &Image, to: VolumeId) -> Result<u64> {
        let path = self.volumes.layer(from, &self.volume(from)?)?.path;
        image.sha256.iter().try_for_each(|expected| self.verify_sha256(&path, image.bytes, expected))?;
        let node = BlockNode::single(
            &path,
            checked_driver(image.format, &DirectFile::open(&path, false)?.read(0, ALIGNMENT_BYTES)?)?,
        );
        let info =
            qemu_img::info(&node, &self.progress_callback(0)).map_err(|why| explain_open_failure(image.format, why))?;
        let target = self.volume(to)?;
        if info.has_parent() {
            return reject(external_files_message());
        }
        if (1..info.virtual_size).contains(&target.bytes) {
            let (image_size, requested_size) = (format_size(info.virtual_size), format_size(target.bytes));
            return reject(format!(
                "the image has a virtual size of {image_size}, which does not fit into {requested_size}; specify a larger size, or \
                 none"
            ));
        }
        // qemu-img would read zeros past the end of the file. A raw image is padded to a whole sector.
        let is_raw = matches!(image.format, ImageFormat::Raw | ImageFormat::Iso);
        let is_past_end =
            |it: &qemu_img::MappedRange| it.data && it.offset.is_some_and(|at| at + it.length > image.bytes);
        let mapped_bytes = info.virtual_size.min(StoredDisk::MAX_BYTES);
        let map = if is_raw { Vec::new() } else { qemu_img::map(&node, 0, mapped_bytes, &self.progress_callback(0))? };
        if map.iter().any(is_past_end)
            || image.format == ImageFormat::Qcow2 && has_truncated_tables(&path, image.bytes)?
        {
            return reject(
                "the image is cut off: it refers to data past the end of the file; copy it again, or, if the original is \
                 as short, run `qemu-img convert -O qcow2 IMAGE NEW`, which fills the rest with zeros",
            );
        }
        let bytes = info.virtual_size.max(target.bytes).next_multiple_of(SECTOR_BYTES);
        // Deleting the staged volume of a disk with `wipe` must not depend on a link count.
        let may_link = !target.wipe && bytes <= StoredDisk::MAX_BYTES && !self.has_other_writer(from, to);
        // The staged volume of an overwrite can be longer than its image.
        let may_link = may_link && self.volume(from)?.bytes == image.bytes;
        let may_link = may_link && !from.is_encrypted() && !to.is_encrypted();
        if let Some(file) = self.volumes.store(target.domain)?.volume_file(to).filter(|_| may_link) {
            let needs_no_conversion = match (target.allocation, image.format) {
                (Allocation::Sparse, _) => is_raw,
                (Allocation::Thin, ImageFormat::Qcow2) if bytes == info.virtual_size => {
                    plain_qcow2::is_plain(&path, image.bytes, &map, &self.progress_callback(0))?
                }
                _ => false,
            };
            self.progress_callback(0)(0.0)?;
            if needs_no_conversion && fs::hard_link(&path, &file).is_ok() {
                let volume = File::options().write(true).open(&file).io_context("open", &file)?;
                if is_raw {
                    volume.set_len(bytes).io_context("extend", &file)?;
                }
                return volume
                    .sync_all()
                    .io_context("sync", &file)
                    .and_then(|()| store::sync_parent(&file))
                    .map(|()| bytes);
            }
        }
        self.fill_from_image(&node, to).map_err(|why| explain_truncation(image.format, why))
    }

    /// A superseded attempt whose host has not reported its end may still write the staged file. That is harmless for a
    /// copy, but would overwrite a guest's data if the file were the disk.
    fn has_other_writer(&self, staged: VolumeId, to: VolumeId) -> bool {
        let is_other = |task: &Task| match task {
            Task::Convert { from, to: other, .. } => *from == staged && *other != to,
            task => task.written_volumes().contains(&staged),
        };
        self.permit.state().attempts.values().flat_map(|attempt| &attempt.tasks).any(is_other)
    }

    fn verify_sha256(&self, path: &Path, total_bytes: u64, expected: &str) -> Result {
        let on_progress = |done_bytes| self.permit.report_progress(Progress { done_bytes, total_bytes });
        match staged::sha256(path, 0..total_bytes, &on_progress)? {
            actual if actual.eq_ignore_ascii_case(expected) => Ok(()),
            actual => {
                reject(format!("the uploaded data has the SHA-256 {actual} instead of {expected}; upload it again"))
            }
        }
    }
}

/// Whether an L1 or L2 table of a qcow2 image lies beyond `bytes`. qemu-img reads such a table as empty, and `qemu-img
/// resize` moves the L1 table to the end of the file. `qemu-img info` has validated the sizes in the header.
fn has_truncated_tables(path: &Path, bytes: u64) -> Result<bool> {
    const OFFSET_BITS: u64 = 0x00ff_ffff_ffff_fe00;
    let number = |field: &[u8]| field.iter().fold(0, |high, byte| high << 8 | u64::from(*byte));
    let file = DirectFile::open(path, false)?;
    let header = file.read(0, ALIGNMENT_BYTES)?;
    let [cluster_bits, entries, offset] =
        [QCOW2_CLUSTER_BITS_FIELD, QCOW2_L1_SIZE_FIELD, QCOW2_L1_OFFSET_FIELD].map(|field| number(&header[field]));
    if offset.saturating_add(8 * entries) > bytes {
        return Ok(true);
    }
    let l1 = file.read(offset, 8 * entries as usize)?;
    Ok(l1.chunks(8).map(|entry| number(entry) & OFFSET_BITS).any(|l2| l2 != 0 && l2 + (1 << cluster_bits) > bytes))
}

/// For most invalid headers, these drivers report only EINVAL and the path of the staged file.
fn explain_open_failure(format: ImageFormat, error: Error) -> Error {
    match (format, &error) {
        (ImageFormat::Vmdk | ImageFormat::Vhdx, Error::ProgramFailed { message, .. })
            if message.contains("': Invalid argument") =>
        {
            Error::Rejected(
                "the image has an invalid header, so it is truncated or damaged; copy or export it again".to_owned(),
            )
        }
        _ => explain_truncation(format, error),
    }
}

/// Compressed grains and clusters have no offset in a map, so only reading them shows that they are missing. A
/// stream-optimized VMDK of VMware has its tables at the end, before a footer.
fn explain_truncation(format: ImageFormat, error: Error) -> Error {
    let symptoms: &[&str] = match format {
        ImageFormat::Vmdk => &["error while reading at byte", "Invalid footer", "Failed to read footer"],
        ImageFormat::Qcow2 => &["error while reading at byte"],
        _ => &[],
    };
    match &error {
        Error::ProgramFailed { message, .. } if symptoms.iter().any(|symptom| message.contains(symptom)) => {
            Error::Rejected(format!(
                "cannot read the image, which is probably truncated or damaged ({error}); copy or export it again"
            ))
        }
        _ => error,
    }
}

fn external_files_message() -> &'static str {
    "the image refers to other files, which are never opened; flatten it where those files are: `qemu-img convert -O \
     qcow2 IMAGE NEW`"
}

/// Returns the qemu-img driver. Rejects headers that would make qemu-img open other files before it reports them.
fn checked_driver(format: ImageFormat, start: &[u8]) -> Result<&'static str> {
    let is_zero = |range: Range<usize>| start[range].iter().all(|byte| *byte == 0);
    let with_signature = |driver: &'static str, at: usize, signature: &[u8]| match start[at..].starts_with(signature) {
        true => Ok(driver),
        false => reject(format!("the image is not in {driver} format; specify the format that `qemu-img info` shows")),
    };
    let is_sparse_vmdk = start.starts_with(b"KDMV");
    match format {
        // A backing file, or in version 3 an external data file.
        ImageFormat::Qcow2
            if start.starts_with(&header::MAGIC)
                && (!is_zero(QCOW2_BACKING_OFFSET_FIELD)
                    || start[QCOW2_VERSION_LOW_BYTE] > 2
                        && start[QCOW2_INCOMPATIBLE_LOW_BYTE] & QCOW2_EXTERNAL_DATA_FILE != 0) =>
        {
            reject(external_files_message())
        }
        // A descriptor, alone or in an extent without a capacity.
        ImageFormat::Vmdk if start.starts_with(b"# Disk") || is_sparse_vmdk && is_zero(VMDK_CAPACITY_FIELD) => {
            reject(external_files_message())
        }
        // No embedded descriptor.
        ImageFormat::Vmdk
            if is_sparse_vmdk && (is_zero(VMDK_DESCRIPTOR_OFFSET_FIELD) || start[VMDK_DESCRIPTOR_START] == 0) =>
        {
            reject(
                "the image is one extent of a split VMDK; run `qemu-img convert -O qcow2 DESCRIPTOR NEW` on the .vmdk \
             without a number first",
            )
        }
        ImageFormat::Iso | ImageFormat::Raw => Ok("raw"),
        ImageFormat::Qcow2 => with_signature("qcow2", 0, &header::MAGIC),
        ImageFormat::Vmdk => with_signature("vmdk", 0, b"KDMV"),
        ImageFormat::Vhdx => with_signature("vhdx", 0, b"vhdxfile"),
        ImageFormat::Vdi => with_signature("vdi", VDI_SIGNATURE_OFFSET, b"\x7f\x10\xda\xbe"),
    }
}
