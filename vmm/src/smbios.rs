//! SMBIOS tables that describe the machine to the guest. cloud-init and inventory agents read the UUID and the serial
//! number. Version 1 machine types have a minimal set with an SMBIOS 3 entry point.

pub(crate) mod version_2;

use uuid::Uuid;
use vm_memory::{Bytes, GuestAddress};
use vmm_control::SystemStrings;

use crate::machine::layout::{HIGH_MEMORY_START, SMBIOS_START};
use crate::memory::GuestMemory;

const STATE_SAFE: u8 = 3;
const SECURITY_UNKNOWN: u8 = 2;

const SYSTEM_HANDLE: u16 = 0x100;
const CHASSIS_HANDLE: u16 = 0x300;
const END_OF_TABLE_HANDLE: u16 = 0x7f00;
const CHARACTERISTICS_NOT_SUPPORTED: u64 = 1u64 << 3;
const IS_VIRTUAL_MACHINE: u8 = 1 << 4;
const WAKE_UP_POWER_SWITCH: u8 = 6;
const CHASSIS_TYPE_OTHER: u8 = 1;
const ENTRY_CHECKSUM_OFFSET: usize = 5;

const TYPE_BIOS: u8 = 0;
const TYPE_SYSTEM: u8 = 1;
const TYPE_CHASSIS: u8 = 3;
const TYPE_END_OF_TABLE: u8 = 127;

const ENTRY_BYTES: u64 = 24;
/// The tables follow the entry point at the next 16-byte boundary.
const TABLE_OFFSET: u64 = 32;
const MANUFACTURER: &str = "Quorate";

#[derive(Debug, thiserror::Error)]
pub enum SmbiosError {
    #[error("the SMBIOS tables do not fit below 1 MiB")]
    TooLarge,
    #[error("cannot write the SMBIOS tables into guest memory")]
    Memory(#[source] vm_memory::GuestMemoryError),
}

/// The values reported in the tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Board<'a> {
    /// The machine type.
    pub product: &'a str,
    pub version: &'a str,
    pub serial: &'a str,
    pub uuid: Uuid,
}

/// One structure: a formatted area that references strings by number, followed by the strings.
struct Structure {
    bytes: Vec<u8>,
    strings: Vec<u8>,
    string_count: u8,
}

impl Structure {
    fn new(kind: u8, handle: u16) -> Self {
        let mut bytes = vec![kind, 0];
        bytes.extend(handle.to_le_bytes());
        Self { bytes, strings: Vec::new(), string_count: 0 }
    }

    fn string(mut self, text: &str) -> Self {
        if text.is_empty() {
            self.bytes.push(0);
        } else {
            self.string_count += 1;
            self.bytes.push(self.string_count);
            self.strings.extend(text.bytes());
            self.strings.push(0);
        }
        self
    }

    fn data(mut self, data: &[u8]) -> Self {
        self.bytes.extend(data);
        self
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes[1] = self.bytes.len() as u8;
        self.bytes.append(&mut self.strings);
        // The string set ends with an extra NUL, or with two if it is empty.
        if self.string_count == 0 {
            self.bytes.push(0);
        }
        self.bytes.push(0);
        self.bytes
    }
}

fn or_default<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

fn structures(board: &Board, system: &SystemStrings) -> Vec<u8> {
    let bios = Structure::new(TYPE_BIOS, 0)
        .string(MANUFACTURER)
        .string(board.version)
        .data(&[0, 0xe0])
        .string("")
        .data(&[0])
        // Characteristics: this field is not supported; extension: a virtual machine.
        .data(&CHARACTERISTICS_NOT_SUPPORTED.to_le_bytes())
        .data(&[0, IS_VIRTUAL_MACHINE])
        .data(&[0xff; 4])
        .finish();
    [bios, system_information(board, system), chassis(board).finish(), end_of_table()].concat()
}

/// `system` overrides strings only in this structure (type 1), as in QEMU.
fn system_information(board: &Board, system: &SystemStrings) -> Vec<u8> {
    let SystemStrings { manufacturer, product, version, sku, family } = system;
    Structure::new(TYPE_SYSTEM, SYSTEM_HANDLE)
        .string(or_default(manufacturer, MANUFACTURER))
        .string(or_default(product, board.product))
        .string(or_default(version, board.version))
        .string(board.serial)
        // The first three fields are little endian since SMBIOS 2.6.
        .data(&board.uuid.to_bytes_le())
        // Wake-up type: power switch.
        .data(&[WAKE_UP_POWER_SWITCH])
        .string(sku)
        .string(family)
        .finish()
}

fn chassis(board: &Board) -> Structure {
    Structure::new(TYPE_CHASSIS, CHASSIS_HANDLE)
        .string(MANUFACTURER)
        // "Other".
        .data(&[CHASSIS_TYPE_OTHER])
        .string(board.version)
        .string(board.serial)
        .string("")
        // Boot, power and thermal state safe.
        .data(&[STATE_SAFE, STATE_SAFE, STATE_SAFE, SECURITY_UNKNOWN])
        .data(&[0; 4])
        .data(&[0, 0, 0, 0])
}

fn end_of_table() -> Vec<u8> {
    Structure::new(TYPE_END_OF_TABLE, END_OF_TABLE_HANDLE).finish()
}

fn entry_point(table_bytes: u32) -> Vec<u8> {
    let mut entry = b"_SM3_".to_vec();
    entry.extend([0, ENTRY_BYTES as u8, 3, 0, 0, 1, 0]);
    entry.extend(table_bytes.to_le_bytes());
    entry.extend((SMBIOS_START + TABLE_OFFSET).to_le_bytes());
    let sum = entry.iter().fold(0u8, |sum, b| sum.wrapping_add(*b));
    entry[ENTRY_CHECKSUM_OFFSET] = sum.wrapping_neg();
    entry
}

/// The entry point and the tables, for firmware that places both.
pub(crate) fn files(board: &Board, system: &SystemStrings) -> (Vec<u8>, Vec<u8>) {
    let tables = structures(board, system);
    (entry_point(tables.len() as u32), tables)
}

/// Writes the entry point and the tables to the area that a non-UEFI kernel scans.
pub(crate) fn write(memory: &GuestMemory, board: &Board, system: &SystemStrings) -> Result<(), SmbiosError> {
    let tables = structures(board, system);
    let start = SMBIOS_START + TABLE_OFFSET;
    if start + tables.len() as u64 > HIGH_MEMORY_START {
        return Err(SmbiosError::TooLarge);
    }
    let entry = entry_point(tables.len() as u32);
    memory
        .write_slice(&entry, GuestAddress(SMBIOS_START))
        .and_then(|()| memory.write_slice(&tables, GuestAddress(start)))
        .map_err(SmbiosError::Memory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::layout::Layout;

    #[test]
    fn the_guest_finds_its_uuid_and_serial() {
        let layout = Layout::new(16 << 20, 16 << 20);
        let memory = crate::memory::allocate(&layout, None).unwrap();
        let uuid = Uuid::from_u128(0x00112233_4455_6677_8899_aabbccddeeff);
        let board = Board { product: "q-direct-1", version: "1", serial: "S-42", uuid };
        write(&memory, &board, &SystemStrings::default()).unwrap();

        let mut entry = [0; ENTRY_BYTES as usize];
        memory.read_slice(&mut entry, GuestAddress(SMBIOS_START)).unwrap();
        assert_eq!(&entry[..5], b"_SM3_");
        assert_eq!(entry.iter().fold(0u8, |s, b| s.wrapping_add(*b)), 0);
        let len = u32::from_le_bytes(entry[12..16].try_into().unwrap()) as usize;
        let mut tables = vec![0; len];
        let at = u64::from_le_bytes(entry[16..24].try_into().unwrap());
        memory.read_slice(&mut tables, GuestAddress(at)).unwrap();

        // Parse as a guest does: formatted area, strings, double NUL.
        let mut kinds = Vec::new();
        let mut remaining = &tables[..];
        while remaining.len() > 4 {
            let (kind, fixed) = (remaining[0], usize::from(remaining[1]));
            kinds.push(kind);
            let strings = &remaining[fixed..];
            let end = strings.windows(2).position(|w| w == [0, 0]).unwrap();
            if kind == 1 {
                assert_eq!(fixed, 27);
                assert_eq!(&remaining[8..24], &uuid.to_bytes_le());
                let text = String::from_utf8_lossy(&strings[..end]).into_owned();
                let serial = text.split('\0').nth(usize::from(remaining[7]) - 1);
                assert_eq!(serial, Some("S-42"));
            }
            remaining = &strings[end + 2..];
        }
        assert_eq!(kinds, [0, 1, 3, 127]);
    }

    /// The output of `dmidecode --string` for each keyword, one per line.
    fn dmidecode(system: &SystemStrings, keywords: &[&str]) -> String {
        let uuid = Uuid::from_u128(0x00112233_4455_6677_8899_aabbccddeeff);
        let board = Board { product: "q-bios-1", version: "1", serial: "S-42", uuid };
        let (mut dump, tables) = files(&board, system);
        // In a dump, the table address is an offset in the file.
        dump[16..24].copy_from_slice(&TABLE_OFFSET.to_le_bytes());
        dump[5] = 0;
        dump[5] = dump.iter().fold(0u8, |sum, byte| sum.wrapping_sub(*byte));
        dump.resize(TABLE_OFFSET as usize, 0);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [dump, tables].concat()).unwrap();
        let read = |keyword: &&str| {
            let mut command = std::process::Command::new("/usr/sbin/dmidecode");
            let output = command.arg("--from-dump").arg(file.path()).args(["--string", keyword]).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        keywords.iter().map(read).collect()
    }

    #[test]
    fn system_strings_override_only_the_system_information_with_dmidecode() {
        let keywords = [
            "system-manufacturer",
            "system-product-name",
            "system-version",
            "system-sku-number",
            "system-family",
            "system-serial-number",
            "system-uuid",
            "bios-vendor",
            "chassis-version",
        ];
        let unchanged = "S-42\n00112233-4455-6677-8899-aabbccddeeff\nQuorate\n1\n";
        let defaults = dmidecode(&SystemStrings::default(), &keywords);
        assert_eq!(defaults, format!("Quorate\nq-bios-1\n1\nNot Specified\nNot Specified\n{unchanged}"));
        let [manufacturer, product, version, sku, family] =
            ["Red Hat", "RHEL", "8.6-1.el8", "8.6.0", "oVirt"].map(str::to_owned);
        let imported = dmidecode(&SystemStrings { manufacturer, product, version, sku, family }, &keywords);
        assert_eq!(imported, format!("Red Hat\nRHEL\n8.6-1.el8\n8.6.0\noVirt\n{unchanged}"));
    }
}
