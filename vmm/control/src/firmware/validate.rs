//! Checks the contents of firmware files. A name proves nothing: `OVMF_CODE.fd` is a 2 MiB build on Debian 12, and a
//! 4 MiB build on RHEL.

use super::FirmwareKind;
use crate::variables::{self, IMAGE_BYTES, QCOW2_MAGIC, VOLUME_SIGNATURE};

const RESET_VECTOR_BYTES: usize = 16;
const OPTION_ROM_SIGNATURE: [u8; 2] = [0x55, 0xaa];

/// The space for firmware below 4 GiB.
pub const MAX_CODE_BYTES: usize = 16 << 20;
pub const MAX_ROM_BYTES: usize = 512 << 10;
const MIN_CODE_BYTES: usize = 128 << 10;
const PAGE_BYTES: usize = 4 << 10;
/// The variable store and the code fill the last 4 MiB below 4 GiB.
const UEFI_CODE_BYTES: usize = (4 << 20) - IMAGE_BYTES;
const QCOW2_ERROR: &str = "it is a qcow2 image, but firmware must be raw (`qemu-img convert -O raw`)";

/// Checks a BIOS or UEFI image of `bytes` bytes, of which `start` holds at least the first 64.
pub fn check_code(header: &[u8], bytes: usize, is_uefi: bool) -> Result<(), &'static str> {
    if header.starts_with(QCOW2_MAGIC) {
        Err(QCOW2_ERROR)
    } else if !(MIN_CODE_BYTES..=MAX_CODE_BYTES).contains(&bytes) || !bytes.is_multiple_of(PAGE_BYTES) {
        Err("its size must be 128 KiB to 16 MiB, in whole pages")
    } else if is_uefi && is_firmware_volume(header) {
        check_uefi_layout(bytes)
    } else {
        Ok(())
    }
}

fn is_firmware_volume(header: &[u8]) -> bool {
    let (offset, signature) = VOLUME_SIGNATURE;
    header.get(offset..offset + signature.len()) == Some(signature)
}

/// The CPU starts in the last 16 bytes, which are blank in an erased or partly copied image.
fn check_reset_vector(image: &[u8]) -> Result<(), &'static str> {
    match image.ends_with(&[0; RESET_VECTOR_BYTES]) || image.ends_with(&[0xff; RESET_VECTOR_BYTES]) {
        true => Err("it has no code at the reset vector, so it is incomplete or not firmware"),
        false => Ok(()),
    }
}

/// Another build would look for the variables at another address, and boot without them and their keys.
fn check_uefi_layout(bytes: usize) -> Result<(), &'static str> {
    if bytes == UEFI_CODE_BYTES { Ok(()) } else { Err("it is not the code of a 4 MiB build of OVMF (3568 KiB)") }
}

pub fn check_option_rom(image: &[u8]) -> Result<(), &'static str> {
    match image.starts_with(&OPTION_ROM_SIGNATURE) && image.len() <= MAX_ROM_BYTES {
        true => Ok(()),
        false => Err("an option ROM must start with 55 AA and be at most 512 KiB"),
    }
}

pub(super) fn check_image(kind: FirmwareKind, image: &[u8]) -> Result<(), &'static str> {
    match kind {
        FirmwareKind::Bios => check_code(image, image.len(), false).and(check_reset_vector(image)),
        FirmwareKind::VgaBios | FirmwareKind::NetworkBoot => check_option_rom(image),
        FirmwareKind::Uefi | FirmwareKind::SecureBoot => {
            check_code(image, image.len(), true).and(check_uefi_layout(image.len()))?;
            if is_firmware_volume(image) { check_reset_vector(image) } else { Err("it is not a UEFI firmware volume") }
        }
    }
}

pub(super) fn check_template(kind: FirmwareKind, image: &[u8]) -> Result<(), &'static str> {
    if image.starts_with(QCOW2_MAGIC) {
        return Err(QCOW2_ERROR);
    }
    if image.len() != IMAGE_BYTES || variables::check_volume_header(image).is_err() {
        return Err("it is not the variable template of a 4 MiB build of OVMF (528 KiB)");
    }
    match (kind == FirmwareKind::SecureBoot, variables::enables_secure_boot(image)) {
        (true, false) => Err("it does not enable Secure Boot with enrolled keys"),
        (false, true) => Err("it enables Secure Boot, but is for guests without it"),
        _ => Ok(()),
    }
}
