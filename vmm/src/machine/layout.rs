//! The guest-physical memory map. It follows Q35, so that stock firmware works. The addresses are guest-visible and
//! change only with a new machine type (docs/design/machine.md).
//!
//! ```text
//! 0x0000_0000 .. 0x8000_0000  RAM below 4 GiB (at most 2 GiB)
//! 0xb000_0000 .. 0xc000_0000  PCI configuration (ECAM, PCIEXBAR): QEMU's address, which stock OVMF also programs
//! 0xc000_0000 .. 0xfec0_0000  PCI window below 4 GiB
//! 0xfec0_0000                 I/O APIC            0xfee0_0000  local APICs
//! 0xfeff_c000 .. 0xff00_0000  pages that KVM needs on Intel hosts (identity map, TSS)
//! 0xff00_0000 .. 4 GiB        firmware, if any
//! 4 GiB ..                    remaining RAM, up to the guest's maximum memory
//! above, 2 GiB aligned        version 3: the hot plug area for DIMMs
//! above, 32 GiB aligned       PCI window above 4 GiB
//! ```
//!
//! With firmware, the firmware assigns the PCI BARs, anywhere between RAM and the I/O APIC or above RAM. RAM then has a
//! hole at 0xa_0000 .. 0xc_0000 for legacy VGA memory. With system management mode (SMM) a second hole near the end of
//! RAM below 4 GiB holds SMRAM, followed by 1 MiB of reserved memory.

use vmm_control::MachineType;
use vmm_control::config::DIMM_GRANULE_BYTES;

use crate::cpu::model::MIN_ADDRESS_BITS;
use crate::devices::vga::LEGACY_WINDOW;
use crate::pci::smram::TSEG_BYTES;

/// The last 1 KiB below the legacy hole is reserved for BIOS data.
pub const LOW_RAM_END: u64 = 0x9_fc00;
/// ACPI and SMBIOS tables live where a BIOS puts them.
pub const TABLES_START: u64 = 0xe_0000;
/// The page dedicated to the VM generation ID. It is reserved in the memory map, like the surrounding tables.
pub const VM_GENERATION_ID: u64 = 0xe_f000;
pub const SMBIOS_START: u64 = 0xf_0000;
pub const HIGH_MEMORY_START: u64 = 0x10_0000;
/// The legacy VGA window. Only device DMA reaches the RAM behind it, so that RAM stays empty.
pub const VGA_HOLE: AddressRange = AddressRange { base: LEGACY_WINDOW.0, size: LEGACY_WINDOW.1 };
/// A constant, 1 GiB aligned split: huge pages fit, and the 32-bit map does not depend on the guest's size.
pub const RAM_BELOW_4G_MAX: u64 = 0x8000_0000;

pub const ECAM_BASE: u64 = 0xb000_0000;
pub const ECAM_BUSES: u16 = 256;
/// 1 MiB per bus.
pub const ECAM_SIZE: u64 = (ECAM_BUSES as u64) << 20;
pub const MMIO32_BASE: u64 = 0xc000_0000;
pub const MMIO32_SIZE: u64 = IOAPIC_BASE - MMIO32_BASE;
pub const IOAPIC_BASE: u64 = 0xfec0_0000;
pub const LAPIC_BASE: u64 = 0xfee0_0000;
pub const KVM_IDENTITY_MAP: u64 = 0xfeff_c000;
pub const KVM_TSS: u64 = 0xfeff_d000;
pub const KVM_PAGES_END: u64 = 0xff00_0000;
pub const FOUR_GIB: u64 = 1 << 32;
/// Size of the UEFI firmware and the variable store below it.
pub const UEFI_BYTES: u64 = 4 << 20;
const PAGE_BYTES: u64 = 4096;
/// The reserved area after TSEG, which holds the VM generation ID.
const RESERVED_AFTER_TSEG: u64 = 1 << 20;
/// The largest memory block of Linux, which ignores a DIMM that is not aligned to its blocks.
const HOTPLUG_ALIGN: u64 = 2 << 30;
/// The size of the window above 4 GiB.
pub const MMIO64_SIZE: u64 = 32 << 30;

// I/O ports. 0x60/0x64, 0x70/0x71 and 0xcf8..0xcff have their standard PC use.
pub const PORT_COM1: u16 = 0x3f8;
pub const PORT_DEBUG: u16 = 0x402;
/// The pvpanic port, as in QEMU.
pub const PORT_PVPANIC: u16 = 0x505;
pub const PORT_FW_CFG: u16 = 0x510;
pub const PORT_BOOT_TIMER: u16 = 0x5f0;
pub const PORT_PM_BASE: u16 = 0x600;
pub const PORT_RESET: u16 = 0xcf9;

// Global system interrupts.
pub const GSI_KEYBOARD: u32 = 1;
pub const GSI_COM1: u32 = 4;
pub const GSI_CLOCK: u32 = 8;
pub const GSI_SCI: u32 = 9;
pub const GSI_MOUSE: u32 = 12;
/// The in-kernel I/O APIC has 24 pins; MSIs use the GSIs after them.
pub const IOAPIC_PINS: u32 = 24;

/// An address range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange {
    pub base: u64,
    pub size: u64,
}

impl AddressRange {
    pub fn end(self) -> u64 {
        self.base + self.size
    }
}

/// Whether a range of the map is usable RAM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RangeKind {
    Ram,
    Reserved,
}

impl RangeKind {
    /// The E820 type number.
    pub fn e820(self) -> u32 {
        match self {
            Self::Ram => 1,
            Self::Reserved => 2,
        }
    }
}

/// The map of one guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    machine: MachineType,
    memory_bytes: u64,
    max_memory_bytes: u64,
    mmio64_bytes: u64,
    has_smm: bool,
    numa_nodes: u16,
}

impl Layout {
    /// The `q-direct-1` layout for the given current and maximum RAM, both validated by `VmmConfig::check`.
    pub fn new(memory_bytes: u64, max_memory_bytes: u64) -> Self {
        Self::for_machine(MachineType::QDirect1, memory_bytes, max_memory_bytes)
    }

    pub fn for_machine(machine: MachineType, memory_bytes: u64, max_memory_bytes: u64) -> Self {
        Self {
            machine,
            memory_bytes,
            max_memory_bytes: max_memory_bytes.max(memory_bytes),
            mmio64_bytes: MMIO64_SIZE,
            has_smm: false,
            numa_nodes: 0,
        }
    }

    /// Enables or disables SMRAM. `VmmConfig::check` ensures that there is enough memory.
    pub fn with_smm(self, has_smm: bool) -> Self {
        Self { has_smm, ..self }
    }

    /// Divides RAM evenly among NUMA nodes. `VmmConfig::check` ensures that each gets whole pages.
    pub(crate) fn with_numa_nodes(self, numa_nodes: u16) -> Self {
        Self { numa_nodes, ..self }
    }

    /// Enlarges the 64-bit PCI window for the BARs of host devices, so that half of it remains for other devices.
    pub(crate) fn with_high_bars(self, bytes: u64) -> Self {
        Self { mmio64_bytes: (2 * bytes).next_power_of_two().max(MMIO64_SIZE), ..self }
    }

    /// The RAM of each NUMA node, in ascending order. A node that spans the gap below 4 GiB has two ranges.
    pub(crate) fn numa_ranges(&self) -> Vec<(u16, AddressRange)> {
        let node_bytes = self.memory_bytes / u64::from(self.numa_nodes.max(1));
        let mut ranges = Vec::new();
        let mut offset = 0;
        for window in self.ram() {
            for node in 0..self.numa_nodes {
                let start = (u64::from(node) * node_bytes).max(offset);
                let end = (u64::from(node + 1) * node_bytes).min(offset + window.size);
                if start < end {
                    ranges.push((node, AddressRange { base: window.base + start - offset, size: end - start }));
                }
            }
            offset += window.size;
        }
        ranges
    }

    /// The SMRAM range. Firmware expects it at the end of the reported RAM below 4 GiB, on a MiB boundary.
    pub fn tseg(&self) -> Option<AddressRange> {
        let end = self.low_ram_end() - RESERVED_AFTER_TSEG;
        self.has_smm.then(|| AddressRange { base: end - TSEG_BYTES, size: TSEG_BYTES })
    }

    /// Ranges of RAM below 4 GiB that devices can reach but vCPUs cannot, sorted by address.
    pub fn holes(&self) -> Vec<AddressRange> {
        self.machine.has_firmware().then_some(VGA_HOLE).into_iter().chain(self.tseg()).collect()
    }

    /// RAM, as mapped: the legacy hole below 1 MiB is backed too, because the tables live there.
    pub fn ram(&self) -> Vec<AddressRange> {
        let low_bytes = self.memory_bytes.min(RAM_BELOW_4G_MAX);
        let mut ram = vec![AddressRange { base: 0, size: low_bytes }];
        if self.memory_bytes > low_bytes {
            ram.push(AddressRange { base: FOUR_GIB, size: self.memory_bytes - low_bytes });
        }
        ram
    }

    /// The range for DIMMs, if the guest can get any. A gap separates it from other RAM, so that no buffer spans two
    /// host mappings.
    pub(crate) fn hotplug_area(&self) -> Option<AddressRange> {
        let size = (self.max_memory_bytes - self.memory_bytes) / DIMM_GRANULE_BYTES * DIMM_GRANULE_BYTES;
        let base = self.ram().get(1).map_or(FOUR_GIB, |high| (high.end() + 1).next_multiple_of(HOTPLUG_ALIGN));
        (self.machine.is_version_3() && size > 0).then_some(AddressRange { base, size })
    }

    /// The end of the addresses that can ever be RAM, and at least 4 GiB.
    pub(crate) fn reserved_memory_end(&self) -> u64 {
        match self.hotplug_area() {
            Some(area) => area.end().next_multiple_of(HOTPLUG_ALIGN),
            None => FOUR_GIB + self.max_memory_bytes.saturating_sub(RAM_BELOW_4G_MAX),
        }
    }

    /// End of RAM below 4 GiB.
    pub fn low_ram_end(&self) -> u64 {
        self.memory_bytes.min(RAM_BELOW_4G_MAX)
    }

    /// Address of the page dedicated to the VM generation ID. Firmware owns the memory below 1 MiB, so with firmware it
    /// is the last RAM page below 4 GiB.
    pub fn generation_id_address(&self) -> u64 {
        if self.machine.has_firmware() { self.low_ram_end() - PAGE_BYTES } else { VM_GENERATION_ID }
    }

    /// The PCI MMIO windows below and above 4 GiB.
    pub fn pci_windows(&self) -> [AddressRange; 2] {
        if !self.machine.has_firmware() {
            return [self.mmio32(), self.mmio64()];
        }
        let high_base = self.reserved_memory_end();
        // UEFI places devices at the top of the physical address space.
        let end = 1 << self.address_bits().max(MIN_ADDRESS_BITS);
        [
            AddressRange { base: RAM_BELOW_4G_MAX, size: IOAPIC_BASE - RAM_BELOW_4G_MAX },
            AddressRange { base: high_base, size: end - high_base },
        ]
    }

    pub fn mmio32(&self) -> AddressRange {
        AddressRange { base: MMIO32_BASE, size: MMIO32_SIZE }
    }

    /// The 64-bit PCI window. It depends on the guest's maximum memory, never on the host's address width, so a guest
    /// has the same map on every host.
    pub fn mmio64(&self) -> AddressRange {
        AddressRange { base: self.reserved_memory_end().next_multiple_of(self.mmio64_bytes), size: self.mmio64_bytes }
    }

    /// The physical address width that the map needs.
    pub fn address_bits(&self) -> u32 {
        (self.mmio64().end() - 1).ilog2() + 1
    }

    /// The memory map passed to the guest's kernel or firmware (E820 or PVH), sorted by address.
    pub fn memory_map(&self) -> Vec<(AddressRange, RangeKind)> {
        let range = |base, end| AddressRange { base, size: end - base };
        let high_ram = self.ram().into_iter().skip(1).map(|w| (w, RangeKind::Ram));
        if self.machine.has_firmware() {
            // The firmware adds the remaining entries.
            let end = self.tseg().map_or(self.generation_id_address(), AddressRange::end);
            let low_ranges = [
                (range(0, end), RangeKind::Ram),
                (range(end, self.low_ram_end()), RangeKind::Reserved),
                (range(KVM_IDENTITY_MAP, KVM_PAGES_END), RangeKind::Reserved),
            ];
            return low_ranges.into_iter().chain(high_ram).collect();
        }
        let mut map = vec![
            (range(0, LOW_RAM_END), RangeKind::Ram),
            (range(LOW_RAM_END, VGA_HOLE.base), RangeKind::Reserved),
            (range(TABLES_START, HIGH_MEMORY_START), RangeKind::Reserved),
            (range(HIGH_MEMORY_START, self.low_ram_end()), RangeKind::Ram),
            // Linux uses ECAM early only when it is reserved here.
            (range(ECAM_BASE, ECAM_BASE + ECAM_SIZE), RangeKind::Reserved),
            (range(KVM_IDENTITY_MAP, KVM_PAGES_END), RangeKind::Reserved),
        ];
        map.extend(high_ram);
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_large_guest_continues_above_4_gib() {
        let layout = Layout::new(5 * GIB, 5 * GIB);
        let sizes: Vec<u64> = layout.ram().iter().map(|w| w.size / GIB).collect();
        assert_eq!(sizes, [2, 3]);
        assert_eq!(layout.mmio64().base, 32 * GIB);
    }

    #[test]
    fn generation_id_page_is_reserved() {
        let page = AddressRange { base: VM_GENERATION_ID, size: 4096 };
        assert!(page.base.is_multiple_of(4096) && page.end() <= SMBIOS_START);
        for (range, kind) in Layout::new(GIB, GIB).memory_map() {
            let disjoint = range.end() <= page.base || range.base >= page.end();
            assert!(disjoint || (kind == RangeKind::Reserved && range.base <= page.base && range.end() >= page.end()));
        }
    }

    #[test]
    fn firmware_gets_all_ram_except_the_generation_id_page() {
        for memory in [64 << 20, 5 * GIB] {
            let layout = Layout::for_machine(MachineType::QBios1, memory, 8 * GIB);
            let map = layout.memory_map();
            assert_eq!(map[0], (AddressRange { base: 0, size: layout.generation_id_address() }, RangeKind::Ram));
            let ram: u64 = map.iter().filter(|(_, kind)| *kind == RangeKind::Ram).map(|(w, _)| w.size).sum();
            assert_eq!(ram, memory - PAGE_BYTES);
            let [low, high] = layout.pci_windows();
            assert!(low.base >= layout.low_ram_end() && high.base >= FOUR_GIB + 6 * GIB && high.end() == 512 * GIB);
        }
    }

    #[test]
    fn tseg_is_at_the_end_of_reported_low_ram() {
        for memory in [64 << 20, 5 * GIB] {
            let layout = Layout::for_machine(MachineType::QUefi1, memory, memory).with_smm(true);
            let (tseg, map) = (layout.tseg().unwrap(), layout.memory_map());
            assert_eq!(map[0], (AddressRange { base: 0, size: tseg.end() }, RangeKind::Ram));
            assert!(tseg.end().is_multiple_of(1 << 20) && tseg.end() < layout.generation_id_address());
            assert_eq!((map[1].0.end(), map[1].1), (layout.low_ram_end(), RangeKind::Reserved));
            assert_eq!(layout.holes(), [VGA_HOLE, tseg]);
            assert_eq!(layout.with_smm(false).holes(), [VGA_HOLE]);
        }
        assert_eq!(Layout::new(GIB, GIB).holes(), []);
    }

    #[test]
    fn high_window_depends_on_max_memory() {
        let now = Layout::new(GIB, 64 * GIB);
        let later = Layout::new(64 * GIB, 64 * GIB);
        assert_eq!(now.mmio64(), later.mmio64());
        assert_eq!(now.mmio64().base, 96 * GIB);
        assert_eq!((now.address_bits(), Layout::new(GIB, GIB).address_bits()), (37, 36));
        assert_eq!(Layout::new(GIB, 16 << 40).address_bits(), 45);
    }

    proptest! {
        #[test]
        fn the_hotplug_area_is_between_ram_and_the_pci_windows(memory in 8u64..40_000, dimms in 1u64..2048) {
            let (memory, added) = (memory << 21, dimms << 27);
            let layout = Layout::for_machine(MachineType::QBios3, memory, memory + added);
            let area = layout.hotplug_area().unwrap();
            prop_assert_eq!((area.base % (2 * GIB), area.size), (0, added));
            prop_assert!(layout.ram().iter().all(|ram| ram.end() < area.base));
            prop_assert!(area.end() <= layout.pci_windows()[1].base.min(layout.mmio64().base));
            prop_assert_eq!(Layout::for_machine(MachineType::QBios2, memory, memory + added).hotplug_area(), None);
        }

        #[test]
        fn nothing_overlaps(memory in 8u64..2048, more in 0u64..2048) {
            let granule = 2 << 20;
            let layout = Layout::new(memory * granule, (memory + more) * granule);
            let mut ranges: Vec<AddressRange> = layout.memory_map().into_iter().map(|(w, _)| w).collect();
            ranges.extend([layout.mmio32(), layout.mmio64()]);
            ranges.sort_by_key(|w| w.base);
            for pair in ranges.windows(2) {
                prop_assert!(pair[0].end() <= pair[1].base, "{pair:x?}");
            }
            let reported: u64 = layout.memory_map().iter().filter(|(_, k)| *k == RangeKind::Ram).map(|(w, _)| w.size).sum();
            let hole = HIGH_MEMORY_START - LOW_RAM_END;
            prop_assert_eq!(reported, memory * granule - hole);
        }
    }
}
