//! The tables and AML that only version 2 machine types have.

use acpi_tables::aml::{AddressSpace, AddressSpaceCacheable, Device, IO, Name, ResourceTemplate};
use acpi_tables::sdt::Sdt;

use super::{OEM_ID, OEM_REVISION, OEM_TABLE_ID, bytes_of};
use crate::firmware::fw_cfg;
use crate::machine::layout::{PORT_FW_CFG, VGA_HOLE};

const SDT_HEADER_BYTES: u32 = 36;

/// Present, enabled and functioning, but not shown in the user interface.
const STATUS_HIDDEN: u8 = 0x0b;
/// One read of the PM timer is reliable.
const WAET_PM_TIMER_GOOD: u32 = 1 << 1;

/// The Windows ACPI Emulated Devices Table. Without it, Windows reads the PM timer several times in a row.
pub(super) fn waet() -> Vec<u8> {
    let mut table = Sdt::new(*b"WAET", SDT_HEADER_BYTES, 1, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    table.append_slice(&WAET_PM_TIMER_GOOD.to_le_bytes());
    table.as_slice().to_vec()
}

/// The legacy VGA memory, as a window of the host bridge. QEMU declares it too, because the display decodes it.
pub(super) fn vga_window() -> AddressSpace<u32> {
    let (first, last) = (VGA_HOLE.base as u32, VGA_HOLE.end() as u32 - 1);
    AddressSpace::<u32>::new_memory(AddressSpaceCacheable::Cacheable, true, first, last, None)
}

/// One processor device per vCPU. `_UID` is the processor ID of its MADT entry.
pub(super) fn processors(vcpus: u16) -> Vec<u8> {
    let device = |vcpu: u16| {
        let (hid, uid) = (Name::new("_HID".into(), &"ACPI0007"), Name::new("_UID".into(), &vcpu));
        bytes_of(&Device::new(format!("C{vcpu:03X}").as_str().into(), vec![&hid, &uid]))
    };
    (0..vcpus).flat_map(device).collect()
}

/// Reserves the fw_cfg ports, and lets the guest's driver find them.
pub(super) fn fw_cfg_device() -> Vec<u8> {
    let ports = IO::new(PORT_FW_CFG, PORT_FW_CFG, 1, fw_cfg::PORTS as u8);
    bytes_of(&Device::new(
        "FWCF".into(),
        vec![
            &Name::new("_HID".into(), &"QEMU0002"),
            &Name::new("_STA".into(), &STATUS_HIDDEN),
            &Name::new("_CRS".into(), &ResourceTemplate::new(vec![&ports])),
        ],
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;
    use std::process::Command;

    use vmm_control::{CpuConfig, CpuModel, MachineType};

    use crate::acpi::{Machine, Tables, Version};
    use crate::machine::layout::Layout;

    fn tables(version: Version, vcpus: u16) -> Tables {
        let layout = Layout::for_machine(MachineType::QUefi1, 1 << 30, 1 << 30);
        let direct = Machine::for_direct_boot(&layout, vcpus, CpuConfig::single_socket(CpuModel::Host, vcpus), 72);
        Tables::with_version(&Machine { has_display: true, has_tpm: true, has_intx: true, ..direct }, version)
    }

    pub(crate) fn run(directory: &Path, program: &str, arguments: &[&str]) -> String {
        let output = Command::new(program).args(arguments).current_dir(directory).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{program} {arguments:?}: {text}");
        text
    }

    /// Disassembles and recompiles each table, and returns their names.
    pub(crate) fn compile(directory: &Path, tables: Tables) -> Vec<String> {
        let (ranges, bytes) = (tables.checksum_ranges.clone(), tables.relocate(0x1000));
        let mut names = Vec::new();
        for table in ranges.into_iter().map(|range| &bytes[range]) {
            let name = String::from_utf8_lossy(&table[..4]).into_owned();
            std::fs::write(directory.join(format!("{name}.dat")), table).unwrap();
            run(directory, "iasl", &["-d", &format!("{name}.dat")]);
            let compiled = run(directory, "iasl", &[&format!("{name}.dsl")]);
            assert!(compiled.contains(" 0 Errors, 0 Warnings"), "{compiled}");
            names.push(name);
        }
        names
    }

    #[test]
    fn the_tables_compile_and_evaluate_with_acpica() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let names = compile(directory, tables(Version::Two, 254));
        assert_eq!(names, ["DSDT", "FACP", "APIC", "MCFG", "TPM2", "WAET", "XSDT"]);

        let source = std::fs::read_to_string(directory.join("DSDT.dsl")).unwrap();
        assert_eq!(source.matches("\"ACPI0007\"").count(), 254);
        let commands = r"evaluate \_SB.C0FD._UID; resources \_SB.PCI0";
        let evaluated = run(directory, "acpiexec", &["-di", "-b", commands, "DSDT.dat"]);
        let evaluated = evaluated.split_whitespace().collect::<Vec<_>>().join(" ");
        let balloon_route =
            "Address : 00000000001DFFFF Pin : 00000000 Source : [NULL NAMESTRING] Source Index : 00000015";
        let vga = "Address Minimum : 000A0000 Address Maximum : 000BFFFF";
        for expected in ["[Integer] = 00000000000000FD", balloon_route, vga] {
            assert!(evaluated.contains(expected), "{expected} is missing in {evaluated}");
        }
        assert!(!evaluated.contains("ACPI Error"), "{evaluated}");
    }
}
