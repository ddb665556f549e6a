//! The NUMA topology: the SRAT assigns vCPUs and RAM to nodes, and the SLIT gives their distances (ACPI 6.5, 5.2.16 and
//! 5.2.17).

use acpi_tables::sdt::Sdt;

use super::{Machine, OEM_ID, OEM_REVISION, OEM_TABLE_ID};
use crate::machine::layout::AddressRange;

const SRAT_REVISION: u8 = 3;
const SLIT_REVISION: u8 = 1;

const APIC_AFFINITY_BYTES: u8 = 16;
const MEMORY_AFFINITY_BYTES: u8 = 40;

const SDT_HEADER_BYTES: u32 = 36;

const TYPE_LOCAL_APIC: u8 = 0;
const TYPE_MEMORY: u8 = 1;
const ENABLED: u32 = 1;
const HOT_PLUGGABLE: u32 = 2;
/// The distances are constant, because a guest reads them once and then migrates between hosts.
const LOCAL_DISTANCE: u8 = 10;
const REMOTE_DISTANCE: u8 = 20;

/// The SRAT and the SLIT, or nothing for a guest without NUMA nodes.
pub(super) fn tables(machine: &Machine, max_vcpus: u16, hotplug_area: Option<AddressRange>) -> Vec<Vec<u8>> {
    match machine.numa_ranges.last() {
        Some((last_node, _)) => vec![srat(machine, last_node + 1, max_vcpus, hotplug_area), slit(last_node + 1)],
        None => Vec::new(),
    }
}

fn srat(machine: &Machine, nodes: u16, max_vcpus: u16, hotplug_area: Option<AddressRange>) -> Vec<u8> {
    // Reserved fields, of which the first must be 1.
    let mut body = [1u32, 0, 0].map(u32::to_le_bytes).concat();
    for vcpu in 0..max_vcpus {
        let node = vcpu / (max_vcpus / nodes);
        body.extend([TYPE_LOCAL_APIC, APIC_AFFINITY_BYTES, node as u8, machine.cpu.apic_id(vcpu) as u8]);
        body.extend(ENABLED.to_le_bytes());
        // The SAPIC EID, the upper bytes of the node, and the clock domain.
        body.extend([0; 8]);
    }
    // Without this entry, Windows accepts no DIMM, and a small Linux guest has no bounce buffers for 32-bit DMA.
    let hotplug_area = hotplug_area.map(|area| (nodes - 1, area, ENABLED | HOT_PLUGGABLE));
    let ram = machine.numa_ranges.iter().map(|(node, range)| (*node, *range, ENABLED));
    for (node, range, flags) in ram.chain(hotplug_area) {
        body.extend([TYPE_MEMORY, MEMORY_AFFINITY_BYTES]);
        body.extend(u32::from(node).to_le_bytes());
        body.extend([0; 2]);
        body.extend(range.base.to_le_bytes());
        body.extend(range.size.to_le_bytes());
        body.extend([0; 4]);
        body.extend(flags.to_le_bytes());
        body.extend([0; 8]);
    }
    table(*b"SRAT", SRAT_REVISION, &body)
}

fn slit(nodes: u16) -> Vec<u8> {
    let mut body = u64::from(nodes).to_le_bytes().to_vec();
    for from in 0..nodes {
        body.extend((0..nodes).map(|to| if to == from { LOCAL_DISTANCE } else { REMOTE_DISTANCE }));
    }
    table(*b"SLIT", SLIT_REVISION, &body)
}

fn table(signature: [u8; 4], revision: u8, body: &[u8]) -> Vec<u8> {
    let mut table = Sdt::new(signature, SDT_HEADER_BYTES, revision, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    table.append_slice(body);
    table.as_slice().to_vec()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use vmm_control::{CpuConfig, CpuModel};

    use crate::acpi::{Machine, Tables};
    use crate::machine::layout::Layout;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_tables_assign_sockets_and_ram_to_nodes_with_acpica() {
        let layout = Layout::new(6 * GIB, 6 * GIB).with_numa_nodes(2);
        let cpu = CpuConfig { model: CpuModel::Host, sockets: 2, cores: 3, threads: 1 };
        let tables = Tables::new(&Machine::for_direct_boot(&layout, 6, cpu, 24));
        let (ranges, bytes) = (tables.checksum_ranges.clone(), tables.relocate(0x1000));
        let directory = tempfile::tempdir().unwrap();
        let disassemble = |name: &str| {
            let table = ranges.iter().map(|range| &bytes[range.clone()]).find(|it| it.starts_with(name.as_bytes()));
            std::fs::write(directory.path().join("table.dat"), table.unwrap()).unwrap();
            let iasl = |arguments: &[&str]| Command::new("iasl").args(arguments).current_dir(&directory).output();
            assert!(iasl(&["-d", "table.dat"]).unwrap().status.success());
            let compiled = String::from_utf8(iasl(&["table.dsl"]).unwrap().stdout).unwrap();
            assert!(compiled.contains(" 0 Errors, 0 Warnings"), "{compiled}");
            std::fs::read_to_string(directory.path().join("table.dsl")).unwrap()
        };
        let values = |text: &str, field: &str| -> Vec<u64> {
            let values = text.lines().filter_map(|line| Some(line.split_once(&format!("{field} : "))?.1));
            values.flat_map(str::split_whitespace).map(|value| u64::from_str_radix(value, 16).unwrap()).collect()
        };

        let srat = disassemble("SRAT");
        assert_eq!(values(&srat, "Apic ID"), [0, 1, 2, 4, 5, 6]);
        assert_eq!(values(&srat, "Proximity Domain Low(8)"), [0, 0, 0, 1, 1, 1]);
        assert_eq!(values(&srat, "Proximity Domain"), [0, 0, 1]);
        assert_eq!(values(&srat, "Base Address"), [0, 4 * GIB, 5 * GIB]);
        assert_eq!(values(&srat, "Address Length"), [2 * GIB, GIB, 3 * GIB]);
        assert_eq!(values(&srat, "Enabled"), [1; 9]);
        let slit = disassemble("SLIT");
        assert_eq!([values(&slit, "Locality   0"), values(&slit, "Locality   1")], [[10, 20], [20, 10]]);
    }
}
