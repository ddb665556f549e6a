//! The fw_cfg contents that describe the machine to firmware: CPUs, memory, boot order, SMBIOS and ACPI.
//!
//! ACPI tables are passed as a blob with a loader script (QEMU's `etc/table-loader`): the firmware allocates the blob,
//! relocates its pointers and computes the checksums. The tables are built on demand, after the firmware has assigned
//! PCI resources.

use std::sync::Arc;

use vmm_control::{DiskBus, VmmConfig};

use super::DeviceRoms;
use super::boot_order::{self, BootDevice};
use super::fw_cfg::{Content, FwCfg};
use crate::acpi::hotplug::HotplugSlots;
use crate::acpi::{self, CHECKSUM_OFFSET, Machine, RSDP_CHECKSUMS, RSDP_RSDT, RSDP_XSDT, Tables, Version};
use crate::machine::layout::{
    AddressRange, ECAM_BASE, ECAM_SIZE, IOAPIC_BASE, Layout, MMIO64_SIZE, PORT_COM1, RAM_BELOW_4G_MAX, RangeKind,
};
use crate::memory::GuestMemory;
use crate::pci::PciBus;
use crate::pci::profile::PciProfile;
use crate::saved::frame::PAGE_BYTES;
use crate::smbios::{self, Board};

const LOADER_ALLOCATE: u32 = 1;
const LOADER_ADD_POINTER: u32 = 2;
const LOADER_ADD_CHECKSUM: u32 = 3;

mod key {
    //! Numbered fw_cfg items (QEMU's `include/standard-headers/linux/qemu_fw_cfg.h`). Other keys read as zeros.
    pub(crate) const SIGNATURE: u16 = 0x00;
    pub(crate) const TRADITIONAL_AND_DMA_INTERFACES: u16 = 0x01;
    pub(crate) const UUID: u16 = 0x02;
    pub(crate) const CPU_COUNT: u16 = 0x05;
    pub(crate) const MAX_CPUS: u16 = 0x0f;
    pub(crate) const IRQ0_OVERRIDE: u16 = 0x8002;
}

/// Feature bits: the port and DMA interfaces.
const ID: u32 = 0b11;

/// Option ROMs named by PCI ID. The BIOS passes such a ROM its PCI function, which the ROM needs to find its
/// framebuffer or NIC. ROMs in QEMU's `vgaroms/` and `genroms/` do not get that.
const VGA_ROM: &str = "pci1234,1111.rom";
const NETWORK_ROM: &str = "pci1af4,1041.rom";
const TRANSITIONAL_NETWORK_ROM: &str = "pci1af4,1000.rom";
const RSDP_FILE: &str = "etc/acpi/rsdp";
const TABLES_FILE: &str = "etc/acpi/tables";
const FILE_NAME_BYTES: usize = 56;
const COMMAND_BYTES: usize = 128;
/// Allocation zones: anywhere below 4 GiB, or the BIOS F segment.
const ZONE_HIGH: u8 = 1;
const ZONE_FSEG: u8 = 2;

/// A boot disk's slot and bus.
pub type BootDisk = (u8, DiskBus);

/// The BIOS boot devices, each list in boot order.
pub struct BootDevices {
    pub disks: Vec<BootDisk>,
    pub cdroms: usize,
    /// Slots of the NICs.
    pub nics: Vec<u8>,
}

/// Builds the fw_cfg device. The caller adds an explicit boot order, which refers to devices by ID. `vcpus` returns the
/// number of present vCPUs, which an incoming machine learns only after it is built.
pub(crate) fn fw_cfg(
    (config, vcpus): (&VmmConfig, impl Fn() -> u16 + Clone + Send + Sync + 'static),
    layout: &Layout,
    memory: &GuestMemory,
    board: &Board<'_>,
    (bus, last_bus): (&Arc<PciBus>, u8),
    devices: &BootDevices,
    roms: DeviceRoms,
) -> FwCfg {
    let max_apic_id = (0..config.max_vcpus()).map(|vcpu| config.cpu().apic_id(vcpu)).max().unwrap_or_default();
    let numbered_items = vec![
        (key::SIGNATURE, b"QEMU".to_vec()),
        (key::TRADITIONAL_AND_DMA_INTERFACES, ID.to_le_bytes().to_vec()),
        (key::UUID, board.uuid.as_bytes().to_vec()),
        (key::MAX_CPUS, (max_apic_id as u16 + 1).to_le_bytes().to_vec()),
        (key::IRQ0_OVERRIDE, vec![1]),
    ];
    let constant_content = |bytes: Vec<u8>| -> Content { Box::new(move || bytes.clone()) };
    let (profile, system) = (PciProfile::from_config(config), &config.identity.system);
    let (version, (anchor, smbios)) = match profile.is_version_2 {
        true => (Version::Two, smbios::version_2::files(board, system, config.cpu(), &layout.ram())),
        false => (Version::One, smbios::files(board, system)),
    };
    let tables = {
        let (bus, layout, vcpus, cpu) = (Arc::clone(bus), *layout, vcpus.clone(), config.cpu());
        let slots = HotplugSlots::from_config(config, &layout);
        // The SRAT declares the hot plug area, and must then assign all other RAM to a node too.
        let layout = if layout.hotplug_area().is_some() { layout.with_numa_nodes(1) } else { layout };
        let (has_tpm, has_intx) = (config.tpm().is_some(), profile.has_intx());
        move || {
            let last_bus = last_bus.max(bus.last_bus());
            let ecam_base = bus.ecam().unwrap_or(ECAM_BASE);
            let (windows, generation_id_address) = (windows(&bus, &layout, ecam_base), layout.generation_id_address());
            let machine = Machine {
                vcpus: vcpus(),
                cpu,
                last_bus,
                ecam_base,
                windows,
                generation_id_address,
                has_display: true,
                has_tpm,
                has_intx,
                numa_ranges: layout.numa_ranges(),
            };
            let mut tables = Tables::with_hotplug(&machine, version, slots);
            let rsdt = tables.add_rsdt();
            (tables, rsdt)
        }
    };
    let (initial_tables, rsdt) = tables();
    let mut files = vec![
        // Wait indefinitely, because a disk may be hot-plugged.
        ("etc/boot-fail-wait", constant_content(u32::MAX.to_le_bytes().to_vec())),
        ("etc/e820", constant_content(memory_map(layout))),
        ("etc/smbios/smbios-anchor", constant_content(anchor)),
        ("etc/smbios/smbios-tables", constant_content(smbios)),
        // Table offsets in the blob never change, so the loader script and the RSDP are constant.
        ("etc/table-loader", constant_content(loader(&initial_tables))),
        (RSDP_FILE, constant_content(rsdp(initial_tables.xsdt_offset, rsdt))),
        (TABLES_FILE, Box::new(move || tables().0.bytes)),
    ];
    if layout.hotplug_area().is_some() {
        // The firmware places 64-bit BARs above this address.
        files.push(("etc/reserved-memory-end", constant_content(layout.reserved_memory_end().to_le_bytes().to_vec())));
    }
    // By default, UEFI stores its own boot order, which the guest can change.
    if !config.machine.has_uefi_variables() {
        if config.boot_order.is_empty() {
            files.push((boot_order::FILE, constant_content(default_boot_order(devices, profile))));
        }
        files.push(("etc/sercon-port", constant_content(PORT_COM1.to_le_bytes().to_vec())));
    }
    if layout.mmio64().size > MMIO64_SIZE {
        // SeaBIOS sizes the window by the BARs that it finds, but OVMF fixes it before it scans the bus.
        files.push(("opt/ovmf/X-PciMmio64Mb", constant_content((layout.mmio64().size >> 20).to_string().into_bytes())));
    }
    let network_image = roms.network.filter(|_| !devices.nics.is_empty());
    let network_rom = if config.virtio_transitional { TRANSITIONAL_NETWORK_ROM } else { NETWORK_ROM };
    for (name, image) in [(VGA_ROM, roms.vga), (network_rom, network_image)] {
        files.extend(image.map(|image| -> (&str, Content) { (name, Box::new(move || image.to_vec())) }));
    }
    let mut device = FwCfg::new(memory.clone(), numbered_items, files);
    device.add_item(key::CPU_COUNT, Box::new(move || vcpus().to_le_bytes().to_vec()));
    device
}

/// Disks, then CD-ROM drives, then NICs. Disks come first so that a finished installation boots from disk.
fn default_boot_order(BootDevices { disks, cdroms, nics }: &BootDevices, profile: PciProfile) -> Vec<u8> {
    let disks = disks.iter().map(|&(slot, bus)| BootDevice::Disk { slot, bus });
    let cdroms = (0..*cdroms).map(|port| BootDevice::Cdrom { port });
    let nics = nics.iter().map(|&slot| BootDevice::Nic { slot });
    boot_order::encode(disks.chain(cdroms).chain(nics).map(|device| device.path(profile)))
}

fn memory_map(layout: &Layout) -> Vec<u8> {
    let entry = |(window, kind): (AddressRange, RangeKind)| {
        [&window.base.to_le_bytes()[..], &window.size.to_le_bytes(), &kind.e820().to_le_bytes()].concat()
    };
    layout.memory_map().into_iter().flat_map(entry).collect()
}

/// The PCI windows: below 4 GiB, the space around ECAM that is not RAM; above, the range that the firmware has
/// programmed. Their number is the same for every guest.
fn windows(bus: &PciBus, layout: &Layout, ecam: u64) -> Vec<AddressRange> {
    // ACPI cannot express an empty window, so use at least one page.
    let window_between = |base: u64, end: u64| AddressRange { base, size: end.saturating_sub(base).max(PAGE_BYTES) };
    vec![
        window_between(RAM_BELOW_4G_MAX, ecam),
        window_between(ecam + ECAM_SIZE, IOAPIC_BASE),
        bus.assigned_range_above_4g().unwrap_or_else(|| layout.mmio64()),
    ]
}

fn rsdp(xsdt: u64, rsdt: u64) -> Vec<u8> {
    let mut rsdp = acpi::rsdp(xsdt);
    rsdp[RSDP_RSDT.offset..][..4].copy_from_slice(&(rsdt as u32).to_le_bytes());
    for (checksum_offset, _) in RSDP_CHECKSUMS {
        rsdp[checksum_offset] = 0;
    }
    rsdp
}

/// The `etc/table-loader` script.
struct Loader(Vec<u8>);

impl Loader {
    fn command(&mut self, opcode: u32, files: &[&str], arguments: &[u8]) {
        let end = self.0.len() + COMMAND_BYTES;
        self.0.extend(opcode.to_le_bytes());
        for file in files {
            self.0.extend(file.bytes().chain(std::iter::repeat(0)).take(FILE_NAME_BYTES));
        }
        self.0.extend(arguments);
        self.0.resize(end, 0);
    }

    fn allocate(&mut self, file: &str, align: u32, zone: u8) {
        self.command(LOADER_ALLOCATE, &[file], &[&align.to_le_bytes()[..], &[zone]].concat());
    }

    /// Adds the address of `to` to a field of `file`.
    fn add_pointer(&mut self, file: &str, target_file: &str, offset: usize, bytes: u8) {
        self.command(
            LOADER_ADD_POINTER,
            &[file, target_file],
            &[&(offset as u32).to_le_bytes()[..], &[bytes]].concat(),
        );
    }

    fn add_checksum(&mut self, file: &str, offset: usize, start: usize, len: usize) {
        let numbers = [offset, start, len].map(|number| (number as u32).to_le_bytes());
        self.command(LOADER_ADD_CHECKSUM, &[file], &numbers.concat());
    }
}

fn loader(tables: &Tables) -> Vec<u8> {
    let mut loader = Loader(Vec::new());
    loader.allocate(RSDP_FILE, 16, ZONE_FSEG);
    loader.allocate(TABLES_FILE, 64, ZONE_HIGH);
    for pointer in &tables.pointers {
        loader.add_pointer(TABLES_FILE, TABLES_FILE, pointer.offset, pointer.size_bytes);
    }
    for table in &tables.checksum_ranges {
        loader.add_checksum(TABLES_FILE, table.start + CHECKSUM_OFFSET, table.start, table.len());
    }
    for pointer in [RSDP_RSDT, RSDP_XSDT] {
        loader.add_pointer(RSDP_FILE, TABLES_FILE, pointer.offset, pointer.size_bytes);
    }
    for (offset, len) in RSDP_CHECKSUMS {
        loader.add_checksum(RSDP_FILE, offset, 0, len);
    }
    loader.0
}

#[cfg(test)]
mod tests {
    use vmm_control::{CpuConfig, CpuModel};

    use super::*;

    fn u32_at(bytes: &[u8], offset: usize) -> usize {
        u32::from_le_bytes(bytes[offset..offset + 4].try_into().unwrap()) as usize
    }

    /// Executes the loader script as firmware does.
    #[test]
    fn tables_are_valid_after_the_loader_script() {
        let layout = Layout::for_machine(vmm_control::MachineType::QBios1, 1 << 30, 1 << 30);
        let machine = Machine {
            has_tpm: true,
            ..Machine::for_direct_boot(&layout, 3, CpuConfig::single_socket(CpuModel::Host, 3), 24)
        };
        let mut tables = Tables::new(&machine);
        let rsdt = tables.add_rsdt();
        let (mut blob, mut root) = (tables.bytes.clone(), rsdp(tables.xsdt_offset, rsdt));
        const AT: usize = 0x3fe0_0000;
        for command in loader(&tables).chunks(COMMAND_BYTES) {
            let name = |offset: usize| {
                String::from_utf8(command[offset..].split(|byte| *byte == 0).next().unwrap().into()).unwrap()
            };
            let file = if name(4) == RSDP_FILE { &mut root } else { &mut blob };
            match u32_at(command, 0) {
                1 => {}
                2 => {
                    assert_eq!(name(60), TABLES_FILE);
                    let (offset, len) = (u32_at(command, 116), usize::from(command[120]));
                    let moved = (u32_at(file, offset) + AT) as u32;
                    file[offset..offset + 4].copy_from_slice(&moved.to_le_bytes());
                    assert!(len == 4 || len == 8);
                }
                3 => {
                    let (offset, start, len) = (u32_at(command, 60), u32_at(command, 64), u32_at(command, 68));
                    assert_eq!(file[offset], 0);
                    file[offset] =
                        file[start..start + len].iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte)).wrapping_neg();
                }
                other => panic!("{other}"),
            }
        }
        let sum = |bytes: &[u8]| bytes.iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte));
        assert_eq!((sum(&root[..20]), sum(&root)), (0, 0));
        let (rsdt, xsdt) = (u32_at(&root, 16) - AT, u32_at(&root, 24) - AT);
        assert_eq!((u32_at(&blob, rsdt + 36), u32_at(&blob, rsdt + 4)), (u32_at(&blob, xsdt + 36), 52));
        let names: Vec<&[u8]> = (xsdt + 36..xsdt + u32_at(&blob, xsdt + 4))
            .step_by(8)
            .map(|entry| {
                let table = u32_at(&blob, entry) - AT;
                assert_eq!(sum(&blob[table..table + u32_at(&blob, table + 4)]), 0);
                &blob[table..table + 4]
            })
            .collect();
        assert_eq!(names, [b"FACP", b"APIC", b"MCFG", b"TPM2"]);
        let dsdt = u32_at(&blob, u32_at(&blob, xsdt + 36) - AT + 40) - AT;
        assert_eq!(&blob[dsdt..dsdt + 4], b"DSDT");
    }

    #[test]
    fn disks_are_tried_in_their_order_then_media_and_then_the_network() {
        let devices = BootDevices { disks: vec![(1, DiskBus::Virtio), (5, DiskBus::Scsi)], cdroms: 1, nics: vec![23] };
        let order = String::from_utf8(default_boot_order(&devices, PciProfile::default())).unwrap();
        let disks = "/pci@i0cf8/pci-bridge@4/scsi@0/disk@0,0\n/pci@i0cf8/pci-bridge@8/scsi@0/channel@0/disk@0,0";
        let rest = "/pci@i0cf8/pci8086,2922@1e/drive@0/disk@0\n/pci@i0cf8/pci-bridge@1a/ethernet@0/ethernet-phy@0\0";
        assert_eq!(order, format!("{disks}\n{rest}"));
    }

    #[test]
    fn version_2_paths_name_the_function_of_the_root_port() {
        let disks = vec![(8, DiskBus::Virtio), (71, DiskBus::Virtio)];
        let profile = PciProfile { is_version_2: true, ..PciProfile::default() };
        let order = default_boot_order(&BootDevices { disks, cdroms: 0, nics: Vec::new() }, profile);
        let expected = "/pci@i0cf8/pci-bridge@4/scsi@0/disk@0,0\n/pci@i0cf8/pci-bridge@b,7/scsi@0/disk@0,0\0";
        assert_eq!(String::from_utf8(order).unwrap(), expected);
    }
}
