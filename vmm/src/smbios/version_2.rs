//! The SMBIOS 2.8 tables of version 2 machine types: the same structures as QEMU's (DSP0134).
//!
//! The firmware adds the BIOS information (type 0), with its own version and date.

use vmm_control::{CpuConfig, SystemStrings};

use super::{Board, MANUFACTURER, Structure, chassis, end_of_table, system_information};
use crate::machine::layout::AddressRange;

const BOOT_INFORMATION_HANDLE: u16 = 0x2000;
const FIRST_PROCESSOR_HANDLE: u16 = 0x400;
const MEMORY_DEVICE_HANDLE: u16 = 0x1100;
const FIRST_MAPPED_ADDRESS_HANDLE: u16 = 0x1300;
const BCD_REVISION_2_8: u8 = 0x28;

const TYPE_PROCESSOR: u8 = 4;
const TYPE_MEMORY_ARRAY: u8 = 16;
const TYPE_MEMORY_DEVICE: u8 = 17;
const TYPE_MAPPED_ADDRESS: u8 = 19;
const TYPE_BOOT_INFORMATION: u8 = 32;

const ENTRY_BYTES: u8 = 31;
const MEMORY_ARRAY_HANDLE: u16 = 0x1000;
const NO_ERROR_INFORMATION: u16 = 0xfffe;
const NOT_PROVIDED: u16 = 0xffff;
const OTHER: u8 = 1;
/// QEMU's constant. The real frequency differs between hosts, and Microsoft's SVVP tests reject 0.
const SPEED_MHZ: u16 = 2000;

/// The entry point and the tables. The firmware places both, and then sets the address and the checksums.
pub(crate) fn files(board: &Board, system: &SystemStrings, cpu: CpuConfig, ram: &[AddressRange]) -> (Vec<u8>, Vec<u8>) {
    let bytes = ram.iter().map(|range| range.size).sum();
    // The SKU number is the last field of a chassis since version 2.7.
    let mut structures = vec![system_information(board, system), chassis(board).string("").finish()];
    structures.extend((0..cpu.sockets).map(|socket| processor(board, cpu, socket)));
    structures.extend([memory_array(bytes), memory_device(bytes)]);
    structures.extend((0..).zip(ram).map(|(index, range)| mapped_address(index, *range)));
    // Boot information: six reserved bytes, and the status "no errors".
    structures.extend([
        Structure::new(TYPE_BOOT_INFORMATION, BOOT_INFORMATION_HANDLE).data(&[0; 7]).finish(),
        end_of_table(),
    ]);
    (entry_point(&structures), structures.concat())
}

/// Windows' BIOS boot loader finds only this 32-bit entry point.
fn entry_point(structures: &[Vec<u8>]) -> Vec<u8> {
    let lengths = || structures.iter().map(|structure| structure.len() as u16);
    let mut entry = b"_SM_".to_vec();
    entry.extend([0, ENTRY_BYTES, 2, 8]);
    entry.extend(lengths().max().unwrap_or_default().to_le_bytes());
    entry.extend([0; 6]);
    entry.extend(b"_DMI_\0");
    entry.extend(lengths().sum::<u16>().to_le_bytes());
    entry.extend([0; 4]);
    entry.extend((structures.len() as u16).to_le_bytes());
    entry.push(BCD_REVISION_2_8);
    entry
}

fn processor(board: &Board, cpu: CpuConfig, socket: u16) -> Vec<u8> {
    const CENTRAL_PROCESSOR: u8 = 3;
    const POPULATED_AND_ENABLED: u8 = 0x41;
    const UNKNOWN_CHARACTERISTICS: u16 = 2;
    let (cores, threads) = (cpu.cores as u8, (cpu.cores * cpu.threads) as u8);
    Structure::new(TYPE_PROCESSOR, FIRST_PROCESSOR_HANDLE + socket)
        .string(&format!("CPU {socket}"))
        .data(&[CENTRAL_PROCESSOR, OTHER])
        .string(MANUFACTURER)
        // The CPUID signature is omitted, so that licenses that use it survive a start on another host.
        .data(&[0; 8])
        .string(board.product)
        // Voltage and external clock: unknown.
        .data(&[0; 3])
        .data(&[SPEED_MHZ.to_le_bytes(); 2].concat())
        .data(&[POPULATED_AND_ENABLED, OTHER])
        // The handles of the three caches.
        .data(&[NOT_PROVIDED.to_le_bytes(); 3].concat())
        // No serial number, asset tag or part number.
        .data(&[0, 0, 0, cores, cores, threads])
        .data(&UNKNOWN_CHARACTERISTICS.to_le_bytes())
        .data(&u16::from(OTHER).to_le_bytes())
        .finish()
}

fn memory_array(ram_bytes: u64) -> Vec<u8> {
    const SYSTEM_MEMORY: u8 = 3;
    /// As in QEMU.
    const MULTI_BIT_ECC: u8 = 6;
    const USE_EXTENDED: u64 = 0x8000_0000;
    let kib = (ram_bytes >> 10).min(USE_EXTENDED);
    Structure::new(TYPE_MEMORY_ARRAY, MEMORY_ARRAY_HANDLE)
        .data(&[OTHER, SYSTEM_MEMORY, MULTI_BIT_ECC])
        .data(&(kib as u32).to_le_bytes())
        .data(&NO_ERROR_INFORMATION.to_le_bytes())
        // The number of memory devices.
        .data(&1u16.to_le_bytes())
        .data(&if kib == USE_EXTENDED { ram_bytes } else { 0 }.to_le_bytes())
        .finish()
}

fn memory_device(ram_bytes: u64) -> Vec<u8> {
    const DIMM: u8 = 9;
    const RAM: u8 = 7;
    const DETAIL_OTHER: u16 = 2;
    const USE_EXTENDED: u32 = 0x7fff;
    let mib = (ram_bytes >> 20) as u32;
    Structure::new(TYPE_MEMORY_DEVICE, MEMORY_DEVICE_HANDLE)
        .data(&MEMORY_ARRAY_HANDLE.to_le_bytes())
        .data(&NO_ERROR_INFORMATION.to_le_bytes())
        // Total width and data width.
        .data(&[NOT_PROVIDED.to_le_bytes(); 2].concat())
        .data(&(mib.min(USE_EXTENDED) as u16).to_le_bytes())
        .data(&[DIMM, 0])
        .string("DIMM 0")
        // No bank.
        .data(&[0, RAM])
        .data(&DETAIL_OTHER.to_le_bytes())
        // Speed: unknown.
        .data(&[0; 2])
        .string(MANUFACTURER)
        // No serial number, asset tag, part number or rank.
        .data(&[0; 4])
        .data(&if mib >= USE_EXTENDED { mib } else { 0 }.to_le_bytes())
        // Configured speed and three voltages: unknown.
        .data(&[0; 8])
        .finish()
}

fn mapped_address(index: u16, range: AddressRange) -> Vec<u8> {
    let bounds = [range.base, range.end() - 1];
    let (kib, extended) = match bounds[1] >> 10 < u64::from(u32::MAX) {
        true => (bounds.map(|address| (address >> 10) as u32), [0; 2]),
        false => ([u32::MAX; 2], bounds),
    };
    Structure::new(TYPE_MAPPED_ADDRESS, FIRST_MAPPED_ADDRESS_HANDLE + index)
        .data(&kib.map(u32::to_le_bytes).concat())
        .data(&MEMORY_ARRAY_HANDLE.to_le_bytes())
        // Partition width.
        .data(&[1])
        .data(&extended.map(u64::to_le_bytes).concat())
        .finish()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;
    use vmm_control::CpuModel;

    use super::*;
    use crate::machine::layout::Layout;

    /// Places the tables as firmware does, and returns the lines that dmidecode prints.
    fn dmidecode(memory_bytes: u64, (sockets, cores, threads): (u16, u16, u16)) -> Vec<String> {
        let uuid = Uuid::from_u128(0x00112233_4455_6677_8899_aabbccddeeff);
        let board = Board { product: "q-bios-2", version: "2", serial: "S-42", uuid };
        let cpu = CpuConfig { model: CpuModel::Host, sockets, cores, threads };
        let ram = Layout::new(memory_bytes, memory_bytes).ram();
        let (mut entry, tables) = files(&board, &SystemStrings::default(), cpu, &ram);
        assert_eq!(entry.len(), 31);
        entry[0x18] = 32;
        for (checksum, start) in [(0x15, 0x10), (4, 0)] {
            entry[checksum] = entry[start..].iter().fold(0u8, |sum, byte| sum.wrapping_sub(*byte));
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [entry, vec![0], tables].concat()).unwrap();
        let output = std::process::Command::new("/usr/sbin/dmidecode").arg("--from-dump").arg(file.path()).output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        for complaint in ["<OUT OF SPEC>", "<BAD INDEX>", "Wrong DMI", "Invalid", "TRUNCATED"] {
            assert!(!text.contains(complaint), "{text}");
        }
        text.lines().map(|line| line.trim().to_owned()).collect()
    }

    fn values<'a>(lines: &'a [String], field: &str) -> Vec<&'a str> {
        lines.iter().filter_map(|line| line.strip_prefix(field)?.strip_prefix(": ")).collect()
    }

    #[test]
    fn identity_processors_and_memory_are_decoded_with_dmidecode() {
        let lines = dmidecode(6 << 30, (2, 3, 2));
        assert!(lines.contains(&"SMBIOS 2.8 present.".to_owned()), "{lines:?}");
        let headers = lines.iter().filter_map(|line| line.split_once(", DMI type ")).map(|(_, rest)| rest);
        assert_eq!(
            headers.collect::<Vec<_>>().join("; ").replace(" bytes", ""),
            "1, 27; 3, 22; 4, 42; 4, 42; 16, 23; 17, 40; 19, 31; 19, 31; 32, 11; 127, 4"
        );
        assert_eq!(values(&lines, "UUID"), ["00112233-4455-6677-8899-aabbccddeeff"]);
        assert_eq!(values(&lines, "Serial Number")[0], "S-42");
        assert_eq!(values(&lines, "Socket Designation"), ["CPU 0", "CPU 1"]);
        assert_eq!((values(&lines, "Core Count"), values(&lines, "Thread Count")), (vec!["3"; 2], vec!["6"; 2]));
        assert_eq!((values(&lines, "Maximum Capacity"), values(&lines, "Size")), (vec!["6 GB"], vec!["6 GB"]));
        assert_eq!(values(&lines, "Starting Address"), ["0x00000000000", "0x00100000000"]);
        assert_eq!(values(&lines, "Range Size"), ["2 GB", "4 GB"]);
    }

    #[test]
    fn the_largest_guest_is_decoded_with_dmidecode() {
        let lines = dmidecode(4 << 40, (254, 1, 1));
        assert_eq!(values(&lines, "Socket Designation").len(), 254);
        assert_eq!((values(&lines, "Maximum Capacity"), values(&lines, "Size")), (vec!["4 TB"], vec!["4 TB"]));
        assert_eq!(values(&lines, "Range Size"), ["2 GB", "4094 GB"]);
    }
}
