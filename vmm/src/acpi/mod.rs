//! ACPI tables: full hardware ACPI as on Q35, with the fixed power button, the PM timer at PMBASE and the SCI on GSI 9,
//! so that a stock kernel's button driver and stock firmware work.
//!
//! [`Tables`] is one relocatable blob. For direct kernel boot, [`write`] places it at [`TABLES_START`] and returns the
//! RSDP address; firmware places it itself (`crate::firmware`). [`dsdt`] holds the AML.

mod dsdt;
pub(crate) mod hotplug;
mod numa;
mod tables;
mod version_2;

use std::ops::Range;

use acpi_tables::Aml;
use acpi_tables::rsdp::Rsdp;
use acpi_tables::sdt::Sdt;
use acpi_tables::xsdt::XSDT;
use vm_memory::{Bytes, GuestAddress};
use vmm_control::CpuConfig;

use self::hotplug::HotplugSlots;
use crate::machine::layout::{AddressRange, ECAM_BASE, Layout, TABLES_START, VM_GENERATION_ID};
use crate::memory::GuestMemory;

const SDT_HEADER_BYTES: u32 = 36;

const OEM_ID: [u8; 6] = *b"QUORAT";
const OEM_TABLE_ID: [u8; 8] = *b"QDIRECT1";
const OEM_REVISION: u32 = 1;
/// The alignment that Linux requires of the FACS; used for all tables.
const TABLE_ALIGNMENT: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum AcpiError {
    #[error("the ACPI tables do not fit below {VM_GENERATION_ID:#x}")]
    TooLarge,
    #[error("cannot write the ACPI tables into guest memory")]
    Memory(#[source] vm_memory::GuestMemoryError),
}

fn bytes_of(table: &dyn Aml) -> Vec<u8> {
    let mut bytes = Vec::new();
    table.to_aml_bytes(&mut bytes);
    bytes
}

/// The version of the machine type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    One,
    Two,
}

/// The machine properties that the tables describe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub vcpus: u16,
    pub cpu: CpuConfig,
    /// The highest PCI bus, behind the last root port. Linux probes every device on every bus up to this one: declaring
    /// all 256 costs 8000 exits, which was a third of the measured boot time.
    pub last_bus: u8,
    pub ecam_base: u64,
    /// Memory windows for PCI devices.
    pub windows: Vec<AddressRange>,
    /// Address of the VM generation ID page.
    pub generation_id_address: u64,
    /// The machine has a keyboard, a mouse, VGA and an RTC interrupt.
    pub has_display: bool,
    pub has_tpm: bool,
    /// PCI functions use INTx lines.
    pub has_intx: bool,
    /// The RAM of each NUMA node, in ascending order. Empty if the guest has no NUMA topology.
    pub numa_ranges: Vec<(u16, AddressRange)>,
}

impl Machine {
    /// The machine for direct kernel boot, with the machine type's fixed PCI layout.
    pub fn for_direct_boot(layout: &Layout, vcpus: u16, cpu: CpuConfig, last_bus: u8) -> Self {
        let windows = vec![layout.mmio32(), layout.mmio64()];
        let (ecam_base, generation_id_address) = (ECAM_BASE, layout.generation_id_address());
        Self {
            vcpus,
            cpu,
            last_bus,
            ecam_base,
            windows,
            generation_id_address,
            has_display: false,
            has_tpm: false,
            has_intx: false,
            numa_ranges: layout.numa_ranges(),
        }
    }
}

/// A pointer to another table, located by its offset in [`Tables::bytes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pointer {
    pub offset: usize,
    /// 4 or 8.
    pub size_bytes: u8,
}

/// All tables except the RSDP, concatenated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tables {
    pub bytes: Vec<u8>,
    pub pointers: Vec<Pointer>,
    /// Ranges of the tables that have a checksum. The checksum fields are zero until relocation.
    pub checksum_ranges: Vec<Range<usize>>,
    pub xsdt_offset: u64,
    /// Offsets of the tables that the XSDT lists.
    xsdt_entries: Vec<u64>,
}

/// Offset of the checksum in a table header.
pub const CHECKSUM_OFFSET: usize = 9;
/// The RSDP's pointers, and the offset and covered length of its two checksums.
pub const RSDP_RSDT: Pointer = Pointer { offset: 16, size_bytes: 4 };
pub const RSDP_XSDT: Pointer = Pointer { offset: 24, size_bytes: 8 };
pub const RSDP_CHECKSUMS: [(usize, usize); 2] = [(8, 20), (32, 36)];

impl Tables {
    /// The tables of a version 1 machine type.
    pub fn new(machine: &Machine) -> Self {
        Self::with_version(machine, Version::One)
    }

    pub(crate) fn with_version(machine: &Machine, version: Version) -> Self {
        Self::with_hotplug(machine, version, None)
    }

    pub(crate) fn with_hotplug(machine: &Machine, version: Version, slots: Option<HotplugSlots>) -> Self {
        let max_vcpus = slots.map_or(machine.vcpus, |slots| slots.max_vcpus);
        let mut tables = Self::default();
        let facs = tables.append_aligned(&tables::facs());
        let dsdt = tables.add(&dsdt::build(machine, version, slots), &[]);
        let mut xsdt = XSDT::new(OEM_ID, OEM_TABLE_ID, OEM_REVISION);
        let base_tables = [
            (tables::fadt(facs, dsdt, machine.has_display), tables::FADT_POINTERS.as_slice()),
            (tables::madt(machine.vcpus, max_vcpus, machine.cpu), &[]),
            (tables::mcfg(machine.ecam_base, machine.last_bus), &[]),
        ];
        let tpm = machine.has_tpm.then(|| (tables::tpm2(version), [].as_slice()));
        let waet = (version == Version::Two).then(|| (version_2::waet(), [].as_slice()));
        let numa = numa::tables(machine, max_vcpus, slots.and_then(|slots| slots.memory_area));
        let numa = numa.into_iter().map(|table| (table, [].as_slice()));
        for (table, pointers) in base_tables.into_iter().chain(tpm).chain(waet).chain(numa) {
            let offset = tables.add(&table, pointers);
            xsdt.add_entry(offset);
            tables.xsdt_entries.push(offset);
        }
        let xsdt = bytes_of(&xsdt);
        let entries: Vec<Pointer> = (SDT_HEADER_BYTES as usize..xsdt.len())
            .step_by(8)
            .map(|offset| Pointer { offset, size_bytes: 8 })
            .collect();
        tables.xsdt_offset = tables.add(&xsdt, &entries);
        tables
    }

    /// Adds the RSDT, for older systems and boot loaders. Returns its offset.
    pub fn add_rsdt(&mut self) -> u64 {
        let mut table = Sdt::new(*b"RSDT", SDT_HEADER_BYTES, 1, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
        self.xsdt_entries.iter().for_each(|offset| table.append_slice(&(*offset as u32).to_le_bytes()));
        let entries: Vec<Pointer> = (0..self.xsdt_entries.len())
            .map(|entry| Pointer { offset: SDT_HEADER_BYTES as usize + size_of::<u32>() * entry, size_bytes: 4 })
            .collect();
        self.add(table.as_slice(), &entries)
    }

    fn append_aligned(&mut self, table: &[u8]) -> u64 {
        self.bytes.resize(self.bytes.len().next_multiple_of(TABLE_ALIGNMENT), 0);
        let offset = self.bytes.len();
        self.bytes.extend(table);
        offset as u64
    }

    fn add(&mut self, table: &[u8], pointers: &[Pointer]) -> u64 {
        let offset = self.append_aligned(table);
        let start = offset as usize;
        self.bytes[start + CHECKSUM_OFFSET] = 0;
        self.checksum_ranges.push(start..start + table.len());
        self.pointers.extend(pointers.iter().map(|pointer| Pointer { offset: start + pointer.offset, ..*pointer }));
        offset
    }

    /// Relocates the tables to `address` and computes their checksums.
    fn relocate(mut self, address: u64) -> Vec<u8> {
        for Pointer { offset, size_bytes } in self.pointers {
            let field = &mut self.bytes[offset..offset + usize::from(size_bytes)];
            let mut value = [0; 8];
            value[..field.len()].copy_from_slice(field);
            let relocated = u64::from_le_bytes(value) + address;
            field.copy_from_slice(&relocated.to_le_bytes()[..field.len()]);
        }
        for table in self.checksum_ranges {
            let table = &mut self.bytes[table];
            table[CHECKSUM_OFFSET] = table.iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte)).wrapping_neg();
        }
        self.bytes
    }
}

/// Builds the RSDP, which points to the XSDT.
pub fn rsdp(xsdt: u64) -> Vec<u8> {
    bytes_of(&Rsdp::new(OEM_ID, xsdt))
}

/// Writes all tables and returns the address of the RSDP.
pub fn write(memory: &GuestMemory, machine: &Machine) -> Result<u64, AcpiError> {
    let tables = Tables::new(machine);
    let start = TABLES_START + (Rsdp::len()).next_multiple_of(TABLE_ALIGNMENT) as u64;
    if start + tables.bytes.len() as u64 > VM_GENERATION_ID {
        return Err(AcpiError::TooLarge);
    }
    let rsdp_bytes = rsdp(start + tables.xsdt_offset);
    memory
        .write_slice(&tables.relocate(start), GuestAddress(start))
        .and_then(|()| memory.write_slice(&rsdp_bytes, GuestAddress(TABLES_START)))
        .map_err(AcpiError::Memory)?;
    Ok(TABLES_START)
}

#[cfg(test)]
mod tests {
    use vmm_control::CpuModel;

    use super::*;

    fn read(memory: &GuestMemory, at: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        memory.read_slice(&mut bytes, GuestAddress(at)).unwrap();
        bytes
    }

    fn u32_at(bytes: &[u8], at: usize) -> u32 {
        u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap())
    }

    fn u64_at(bytes: &[u8], at: usize) -> u64 {
        u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
    }

    fn table(memory: &GuestMemory, at: u64) -> Vec<u8> {
        let len = u32_at(&read(memory, at, 8), 4) as usize;
        let bytes = read(memory, at, len);
        let sum = bytes.iter().fold(0u8, |sum, b| sum.wrapping_add(*b));
        assert_eq!(sum, 0, "checksum of {:?}", &bytes[..4]);
        bytes
    }

    /// These bytes are part of the `q-direct-1` guest ABI.
    #[test]
    fn the_tables_of_a_machine_type_never_change() {
        let layout = Layout::new(3 << 30, 64 << 30);
        let memory = crate::memory::allocate(&layout, None).unwrap();
        let cpu = CpuConfig::single_socket(CpuModel::Host, 3);
        write(&memory, &Machine::for_direct_boot(&layout, 3, cpu, 24)).unwrap();
        let bytes = read(&memory, TABLES_START, (VM_GENERATION_ID - TABLES_START) as usize);
        let sum = bytes.iter().fold(0u64, |sum, byte| sum.wrapping_mul(0x100_0000_01b3) ^ u64::from(*byte));
        assert_eq!(sum, 6_262_176_062_565_004_474);
    }

    /// Follows the tables as an operating system does.
    #[test]
    fn every_table_is_reached_from_the_rsdp_and_sums_to_zero() {
        let layout = Layout::new(1 << 30, 1 << 30);
        let memory = crate::memory::allocate(&layout, None).unwrap();
        let cpu = CpuConfig::single_socket(CpuModel::Host, 254);
        let rsdp = write(&memory, &Machine::for_direct_boot(&layout, 254, cpu, 24)).unwrap();
        let root = read(&memory, rsdp, 36);
        assert_eq!(&root[..8], b"RSD PTR ");
        let xsdt = table(&memory, u64_at(&root, 24));
        let names: Vec<String> = xsdt[36..]
            .chunks(8)
            .map(|entry| {
                let table = table(&memory, u64_at(entry, 0));
                String::from_utf8(table[..4].to_vec()).unwrap()
            })
            .collect();
        assert_eq!(names, ["FACP", "APIC", "MCFG"]);

        let fadt = table(&memory, u64_at(&xsdt, 36));
        assert_eq!(u32_at(&fadt, 56), 0x600, "PM1a event block");
        assert_eq!(u32_at(&fadt, 76), 0x608, "PM timer");
        let dsdt = table(&memory, u64_at(&fadt, 140));
        assert_eq!(&dsdt[..4], b"DSDT");
        assert_eq!((u32_at(&fadt, 80), fadt[92]), (0x620, 16), "GPE0 block");
        let has = |bytes: &[u8]| dsdt.windows(bytes.len()).any(|window| window == bytes);
        assert!(has(b"_HID\x0dQEMU0001\0"), "the panic port");
        assert!(has(b"_CID\x0dVM_Gen_Counter\0") && has(b"_E05"));
        // Name ADDR, a package of a DWORD and zero.
        assert!(has(b"\x08ADDR\x12\x08\x02\x0c\x00\xf0\x0e\x00\x00"));
        // Notify(\\_SB.VGEN, 0x80).
        assert!(has(b"\x86\\\x2e_SB_VGEN\x0a\x80"));
    }
}
