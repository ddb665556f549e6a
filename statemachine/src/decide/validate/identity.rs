//! Validation of the values by which a guest identifies its machine and its disks.

use super::{invalid, text};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Disk, Smbios};

pub(super) fn smbios(smbios: &Smbios) -> Result<(), Rejection> {
    if let Some(uuid) = smbios.uuid.filter(|uuid| uuid.is_nil() || uuid.is_max()) {
        return Err(invalid("SMBIOS uuid", reasons::smbios_uuid_reserved(&uuid)));
    }
    let check = |(name, value): (&str, &str)| text(&format!("SMBIOS {name}"), value, Smbios::MAX_STRING_BYTES);
    smbios.strings().into_iter().try_for_each(check)
}

/// Two disks may have one serial number, as in QEMU, so that no imported VM is rejected for it.
pub(super) fn disk_serial(disk: &Disk) -> Result<(), Rejection> {
    let Some(serial) = &disk.serial else { return Ok(()) };
    let max = Disk::MAX_SERIAL_BYTES;
    // SCSI allows no other characters in its identifiers.
    let is_printable = serial.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    match is_printable && (1..=max).contains(&serial.len()) {
        true => Ok(()),
        false => Err(invalid("disk serial", reasons::disk_serial_invalid(&disk.id, &max))),
    }
}
