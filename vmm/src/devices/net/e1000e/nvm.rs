//! The read-only NVM (EEPROM): the MAC address, identification words and a checksum.

use pnet_base::MacAddr;

const WORD_COMPATIBILITY: usize = 0x03;
const WORD_IMAGE_VERSION: usize = 0x05;
const WORD_INIT_CONTROL_1: usize = 0x0a;
const WORD_SUBSYSTEM_ID: usize = 0x0b;
const WORD_SUBSYSTEM_VENDOR: usize = 0x0c;
const WORD_DEVICE_ID: usize = 0x0d;
const WORD_ALTERNATE_MAC: usize = 0x37;

pub(crate) const VENDOR_ID: u16 = 0x8086;
pub(crate) const DEVICE_ID: u16 = 0x10d3;

const NVM_WORD_COUNT: usize = 64;
/// The sum of all words, which the last word adjusts.
const CHECKSUM: u16 = 0xbaba;
const ERASED: u16 = 0xffff;

const VMWARE_MAC_PREFIXES: [[u8; 3]; 4] = [[0, 0x50, 0x56], [0, 0x0c, 0x29], [0, 0x05, 0x69], [0, 0x1c, 0x14]];
const VMWARE_SUBSYSTEM: (u16, u16) = (0x15ad, 0x07d0);
const QEMU_SUBSYSTEM: (u16, u16) = (VENDOR_ID, 0);

/// The subsystem vendor and ID that an imported guest knows. Its MAC address shows which hypervisor it came from.
pub(crate) fn subsystem(mac: MacAddr, is_version_3: bool) -> (u16, u16) {
    let is_from_vmware = VMWARE_MAC_PREFIXES.iter().any(|prefix| mac.octets().starts_with(prefix));
    if is_version_3 && is_from_vmware { VMWARE_SUBSYSTEM } else { QEMU_SUBSYSTEM }
}

/// Returns the word at `address`.
pub(crate) fn word(mac: MacAddr, is_version_3: bool, address: usize) -> u16 {
    let mut words = [0; NVM_WORD_COUNT];
    for (word, bytes) in words.iter_mut().zip(mac.octets().as_chunks::<2>().0) {
        *word = u16::from_le_bytes(*bytes);
    }
    // Compatibility: a network adapter with a single port.
    words[WORD_COMPATIBILITY] = 0x0420;
    // No LED configuration, so drivers use their default.
    words[0x04] = ERASED;
    // Image version 2.1.0.
    words[WORD_IMAGE_VERSION] = 0x2010;
    // Initialization control 1: full duplex, and the IDs that follow are valid.
    words[WORD_INIT_CONTROL_1] = 0x026b;
    (words[WORD_SUBSYSTEM_VENDOR], words[WORD_SUBSYSTEM_ID]) = subsystem(mac, is_version_3);
    words[WORD_DEVICE_ID] = DEVICE_ID;
    // Word 0x0f stays zero: no manageability firmware shares the port. No alternate MAC address either.
    words[WORD_ALTERNATE_MAC] = ERASED;
    if is_version_3 {
        // PCI Express control: five MSI-X vectors.
        words[0x1b] = 0x460b;
    }
    words[NVM_WORD_COUNT - 1] = words.iter().fold(CHECKSUM, |rest, word| rest.wrapping_sub(*word));
    words.get(address).copied().unwrap_or(ERASED)
}
