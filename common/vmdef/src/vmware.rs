//! What VMware's OVF exports and `.vmx` files have in common.

use guest::OsKind;
use uuid::Uuid;

use crate::model::SourceVm;

/// The first virtual hardware version with SMBIOS 2.7 (VMware KB 53609).
const SMBIOS_2_7_HARDWARE_VERSION: u32 = 13;

/// `windows9_64Guest`, `winLonghorn64Guest` and `winnetstandard` are Windows, and `darwin` is not.
pub(crate) fn is_windows(guest_id: &str) -> bool {
    ["win", "longhorn"].iter().any(|start| guest_id.to_ascii_lowercase().starts_with(start))
}

pub(crate) fn is_arm(guest_id: &str) -> bool {
    guest_id.starts_with("arm-")
}

/// Sets the UUID and the serial number that the guest derives from `uuid.bios`. `vm.os` must be set.
///
/// VMware copies the bytes into the SMBIOS table unchanged. Windows always reads the first three fields as little
/// endian, and other systems do so from SMBIOS 2.6 on.
pub(crate) fn set_identity(vm: &mut SourceVm, bios_uuid: Uuid, hardware_version: Option<u32>) {
    let bytes = bios_uuid.into_bytes();
    let is_swapped = vm.os == OsKind::Windows || hardware_version.is_none_or(|it| it >= SMBIOS_2_7_HARDWARE_VERSION);
    vm.smbios.uuid = Some(if is_swapped { Uuid::from_bytes_le(bytes) } else { bios_uuid });
    let hex = |half: &[u8]| half.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    vm.smbios.serial = format!("VMware-{}-{}", hex(&bytes[..8]), hex(&bytes[8..]));
}
