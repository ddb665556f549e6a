//! Warns when the firmware will find nothing to boot, based on the first sectors of a VM's disks and ISO images. The
//! firmware reports this only on the graphical console, while the VM is listed as `Up`.
//!
//! These are warnings and not errors, because an empty disk is correct for a guest that boots from the network. Files
//! that cannot be read on this host produce no warning.

mod qcow2;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use hostd_api::rows::Message;
use statemachine::state::{DiskFormat, MachineType, VmSpec};
use vmm_control::DiskConfig;
use vmm_control::open::shell_quote;

use crate::reconcile::guest_files;

const ISO_IDENTIFIER_RANGE: std::ops::Range<usize> = 0x8001..0x8006;
const MBR_SIGNATURE_RANGE: std::ops::Range<usize> = 510..512;
const MBR_PARTITION_TABLE_RANGE: std::ops::Range<usize> = 446..510;
const MBR_SIGNATURE: [u8; 2] = [0x55, 0xaa];
const MBR_BOOT_CODE_BYTES: usize = 440;
const GPT_ENTRY_BYTES: usize = 128;
const MBR_ENTRY_BYTES: usize = 16;
const MBR_ENTRY_TYPE_OFFSET: usize = 4;
const FAT_TYPE_OFFSETS: [usize; 2] = [54, 82];

/// Enough for a partition table and the first volume descriptor of an ISO image.
const HEAD_BYTES: usize = 64 << 10;
/// The type of an EFI system partition, as GPT stores it.
const ESP_TYPE_GUID: [u8; 16] = uuid::uuid!("c12a7328-f81f-11d2-ba4b-00a0c93ec93b").to_bytes_le();
/// The MBR partition types that UEFI boots from: FAT and the EFI system partition.
const FAT_PARTITION_TYPES: [u8; 7] = [0x01, 0x04, 0x06, 0x0b, 0x0c, 0x0e, 0xef];
/// Magic numbers of archives and of unsupported disk image formats.
const CONTAINER_MAGICS: [(&[u8], &str); 9] = [
    (b"KDMV", "VMDK"),
    (b"# Disk DescriptorFile", "VMDK"),
    (b"vhdxfile", "VHDX"),
    (b"conectix", "VHD"),
    (b"<<< ", "VDI"),
    (b"\xfd7zXZ\0", "xz"),
    (b"\x1f\x8b\x08", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"PK\x03\x04", "zip"),
];

/// The boot warnings for a VM. The messages use the disk names in `called` instead of file paths. Blocks on the storage
/// of its files.
pub fn warnings(name: &str, spec: &VmSpec, allowed_dirs: &[PathBuf], display_spec: &VmSpec) -> Vec<Message> {
    let images = spec.cdroms.iter().zip(&display_spec.cdroms).filter(|(image, _)| !image.is_empty());
    let is_not_iso = |image: &str| {
        let head = guest_files::medium_config(image, allowed_dirs).ok().and_then(|medium| read_file_head(&medium.path));
        head.is_some_and(|head| !is_iso(&head))
    };
    let mut messages: Vec<Message> =
        images.filter(|(image, _)| is_not_iso(image)).map(|(_, image)| not_iso_warning(name, image)).collect();
    // The default order has every device, and keeps the order of the disks.
    let boot_position = |id: &str| match spec.boot_order.is_empty() {
        true => Some(0),
        false => spec.boot_order.iter().position(|listed| listed == id),
    };
    let may_boot_iso =
        spec.cdrom_drives().any(|(id, image)| !image.is_empty() && boot_position(&id).is_some() && !is_not_iso(image));
    if spec.machine.has_firmware() && !may_boot_iso {
        let mut disks: Vec<_> =
            spec.disks.iter().zip(&display_spec.disks).filter(|(disk, _)| boot_position(&disk.id).is_some()).collect();
        disks.sort_by_key(|(disk, _)| boot_position(&disk.id));
        let per_disk = disks.into_iter().map(|(disk, display_spec)| {
            let head = read_disk_head(&guest_files::disk_config(disk, allowed_dirs).ok()?)?;
            disk_warning(name, spec.machine, &display_spec.path, &head)
        });
        // One bootable disk is enough. Otherwise warn about the first disk, which is the intended boot disk.
        messages.extend(per_disk.collect::<Option<Vec<_>>>().into_iter().flatten().next());
    }
    messages
}

/// ISO 9660, or UDF alone.
fn is_iso(head: &[u8]) -> bool {
    matches!(&head[ISO_IDENTIFIER_RANGE], b"CD001" | b"BEA01")
}

fn not_iso_warning(vm: &str, path: &str) -> Message {
    let text = format!(
        "{path} is not an ISO image, so the guest cannot read it; unpack it, download it again, or insert another: \
         `quorate vm set {vm} --cdrom PATH`"
    );
    Message::new("no-iso", [("vm", vm.to_owned()), ("path", path.to_owned())], text)
}

fn disk_warning(vm: &str, machine: MachineType, path: &str, head: &[u8]) -> Option<Message> {
    let message_args = |name: &str| [("vm", vm.to_owned()), ("path", path.to_owned()), ("name", name.to_owned())];
    if let Some((_, format)) = CONTAINER_MAGICS.iter().find(|(magic, _)| head.starts_with(magic)) {
        let quoted = shell_quote(Path::new(path));
        let text = format!(
            "{path} is a {format} file, which the firmware cannot boot; unpack an archive, or convert an image: \
             `qemu-img convert -O qcow2 {quoted} NEW.qcow2`"
        );
        return Some(Message::new("disk-is-wrapped", message_args(format), text));
    }
    let has_boot_signature = head[MBR_SIGNATURE_RANGE] == MBR_SIGNATURE;
    let is_bios_bootable = has_boot_signature && head[..MBR_BOOT_CODE_BYTES].iter().any(|byte| *byte != 0);
    let has_gpt_esp = head.chunks(GPT_ENTRY_BYTES).any(|entry| entry.starts_with(&ESP_TYPE_GUID));
    let has_mbr_fat = head[MBR_PARTITION_TABLE_RANGE]
        .chunks(MBR_ENTRY_BYTES)
        .any(|entry| FAT_PARTITION_TYPES.contains(&entry[MBR_ENTRY_TYPE_OFFSET]));
    let is_unpartitioned_fat = FAT_TYPE_OFFSETS.iter().any(|at| head[*at..].starts_with(b"FAT"));
    let is_uefi_bootable = has_boot_signature && (has_gpt_esp || has_mbr_fat || is_unpartitioned_fat);
    let (is_bootable, is_bootable_by_other, missing_structure, other_firmware) = match machine {
        MachineType::QBios1 | MachineType::QBios2 | MachineType::QBios3 => {
            (is_bios_bootable, is_uefi_bootable, "boot sector", "uefi")
        }
        _ => (is_uefi_bootable, is_bios_bootable, "EFI system partition", "bios"),
    };
    match (is_bootable, is_bootable_by_other) {
        (true, _) => None,
        (false, true) => {
            let text = format!(
                "{path} has no {missing_structure} and appears to be built for other firmware; run `quorate vm set {vm} \
                 --firmware {other_firmware}`, then power the VM off and start it"
            );
            Some(Message::new("other-firmware", message_args(other_firmware), text))
        }
        (false, false) => {
            let text = format!(
                "{path} has no boot loader, so the guest cannot boot from it; use an image of a whole disk, \
                 or install an operating system: `quorate vm set {vm} --cdrom PATH`"
            );
            Some(Message::new("no-boot-loader", [("vm", vm.to_owned()), ("path", path.to_owned())], text))
        }
    }
}

/// The first bytes as the guest sees them, with each overlay applied over its backing image.
fn read_disk_head(disk: &DiskConfig) -> Option<Vec<u8>> {
    let mut layers = disk.backing.iter().rev().map(|it| (&it.path, it.format)).chain([(&disk.path, disk.format)]);
    layers.try_fold(vec![0; HEAD_BYTES], |backing_head, (path, format)| match format {
        DiskFormat::Raw => read_file_head(path),
        DiskFormat::Qcow2 => qcow2::read_over_backing(path, backing_head),
    })
}

fn read_file_head(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES as u64).read_to_end(&mut head).ok()?;
    head.resize(HEAD_BYTES, 0);
    Some(head)
}
