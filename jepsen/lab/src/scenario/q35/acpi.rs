//! Turns the output of `iasl` and `acpiexec` into facts.

use std::collections::BTreeMap;

use super::facts::{Facts, bus_attributes, device_attribute, read_le};

const SMALL_RESOURCE_TYPE_SHIFT: u8 = 3;
const SMALL_RESOURCE_LENGTH_MASK: u8 = 7;
const LARGE_RESOURCE_HEADER_BYTES: usize = 3;
const ADDRESS_GRANULARITY_OFFSET: usize = 6;
const IRQ_EDGE_FLAG: u64 = 1;
const EXTENDED_IRQ_EDGE_FLAG: u64 = 2;

const LARGE_RESOURCE_FLAG: u8 = 0x80;
const IRQ_DESCRIPTOR: u8 = 0x04;
const IO_PORT_DESCRIPTOR: u8 = 0x08;
const END_TAG: u8 = 0x0f;
const FIXED_MEMORY32_DESCRIPTOR: u8 = 0x86;
const DWORD_ADDRESS_SPACE: u8 = 0x87;
const WORD_ADDRESS_SPACE: u8 = 0x88;
const EXTENDED_IRQ_DESCRIPTOR: u8 = 0x89;
const QWORD_ADDRESS_SPACE: u8 = 0x8a;

/// The fields of the common table header that name the table's creator.
const CREATOR_FIELDS: [&str; 5] =
    ["Oem ID", "Oem Table ID", "Oem Revision", "Asl Compiler ID", "Asl Compiler Revision"];

pub(crate) fn is_aml(table: &str) -> bool {
    table.starts_with("DSDT") || table.starts_with("SSDT")
}

/// Whether a line of acpiexec's output reports a problem. An overflow of the debugger's 16 KiB result buffer is none: it
/// follows the successful evaluation of a `_PRT` with 128 entries.
pub(crate) fn is_error(line: &str) -> bool {
    if line.contains("AE_BUFFER_OVERFLOW") || line.contains("within AML Debugger buffer") {
        return false;
    }
    ["AE_", "ACPI Error", "ACPI Warning", "Firmware Error", "Firmware Warning"].iter().any(|text| line.contains(text))
}

/// Adds a disassembled table. A subtable or a register address becomes one value that lists its fields in order.
pub(crate) fn add_table_facts(facts: &mut Facts, name: &str, source: &str) {
    facts.item("acpi", name);
    if is_aml(name) {
        return;
    }
    let source = source.split("Raw Table Data").next().unwrap_or_default();
    for paragraph in source.split("\n\n") {
        let mut structure: Option<(String, Vec<String>)> = None;
        for line in paragraph.lines().filter(|line| !line.starts_with(" *")) {
            let Some((label, text)) = line.split_once(" : ") else { continue };
            let (has_offset, field) =
                (label.starts_with('['), label.split_once(']').map_or(label, |(_, rest)| rest).trim());
            let (value, comment) = text.split_once('[').unwrap_or((text, ""));
            let value = value.trim();
            let value = u64::from_str_radix(value, 16).map_or(value.to_owned(), |number| format!("{number:X}"));
            match &mut structure {
                Some((_, values)) => values.extend(has_offset.then_some(value)),
                None if field == "Subtable Type" => structure = Some((comment.replace(']', ""), Vec::new())),
                None if comment.starts_with("Generic Address") => structure = Some((field.to_owned(), Vec::new())),
                None if CREATOR_FIELDS.contains(&field) => facts.add("acpi", "headers", field, value),
                None if field == "Checksum" || field == "Signature" => {}
                None => facts.add("acpi", name, field, value),
            }
        }
        if let Some((field, values)) = structure {
            facts.add("acpi", name, &field, values.join(" "));
        }
    }
}

/// Parses the lines of acpiexec's `paths` command: depth, type and path.
pub(crate) fn parse_paths(output: &str) -> Vec<String> {
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [depth, _, path] if depth.parse::<u8>().is_ok() => Some(path.to_owned()),
        _ => None,
    };
    output.lines().filter_map(parse).collect()
}

/// The buffer that each `evaluate` command returned, by path.
fn parse_buffers(output: &str) -> BTreeMap<&str, Vec<u8>> {
    let mut buffers = BTreeMap::new();
    for result in output.split("Evaluation of \\").skip(1) {
        let rows = result.lines().filter_map(|line| line.split_once("  //")?.0.rsplit_once(": "));
        let bytes =
            rows.flat_map(|(_, row)| row.split_whitespace()).filter_map(|byte| u8::from_str_radix(byte, 16).ok());
        buffers.insert(result.split(' ').next().unwrap_or_default(), bytes.collect());
    }
    buffers
}

/// Adds the devices that Linux found, by hardware ID, with their predefined objects and current resources.
pub(crate) fn add_device_facts(facts: &mut Facts, sysfs: &str, objects: &[String], evaluation_output: &str) {
    let buffers = parse_buffers(evaluation_output);
    for (device, path) in bus_attributes(sysfs, "acpi", "path") {
        // Linux pads names with underscores, and acpiexec does not.
        let names: Vec<&str> =
            path.trim_start_matches('\\').split('.').map(|name| name.trim_end_matches('_')).collect();
        let prefix = if path == "\\" { String::new() } else { names.join(".") + "." };
        let id = match device.split(':').next().unwrap_or_default() {
            "device" => "without _HID",
            id => id,
        };
        facts.item("acpi device", id);
        for alias in device_attribute(sysfs, "acpi", device, "modalias") {
            alias.split_terminator(':').skip(2).for_each(|cid| facts.add("acpi device", id, "_CID", cid));
        }
        let children = objects.iter().filter_map(|object| object.strip_prefix(&prefix));
        for name in children.filter(|name| name.starts_with('_') && !name.contains('.')) {
            facts.add("acpi device", id, "objects", name);
        }
        for resource in
            buffers.get(format!("{prefix}_CRS").as_str()).into_iter().flat_map(|bytes| decode_resources(bytes))
        {
            facts.add("acpi device", id, "resources", resource);
        }
    }
}

/// Decodes a resource template (ACPI 6.5, 6.4).
fn decode_resources(mut bytes: &[u8]) -> Vec<String> {
    let mut resources = Vec::new();
    while let Some(&tag) = bytes.first() {
        let is_large = tag & LARGE_RESOURCE_FLAG != 0;
        let (kind, length) = if is_large {
            (tag, LARGE_RESOURCE_HEADER_BYTES + read_le(bytes, 1, 2) as usize)
        } else {
            (tag >> SMALL_RESOURCE_TYPE_SHIFT, 1 + usize::from(tag & SMALL_RESOURCE_LENGTH_MASK))
        };
        let read_field = |offset, length| read_le(bytes, offset, length);
        let window = |width: usize| {
            let space = ["memory", "io", "bus"].get(read_field(3, 1) as usize).unwrap_or(&"vendor");
            format!(
                "{space} window {:#x}-{:#x}",
                read_field(ADDRESS_GRANULARITY_OFFSET + width, width),
                read_field(ADDRESS_GRANULARITY_OFFSET + 2 * width, width)
            )
        };
        let trigger = |is_edge: bool| if is_edge { "edge" } else { "level" };
        resources.push(match kind {
            IRQ_DESCRIPTOR => format!(
                "irq {} {}",
                read_field(1, 2).trailing_zeros(),
                trigger(length == 3 || read_field(3, 1) & IRQ_EDGE_FLAG != 0)
            ),
            IO_PORT_DESCRIPTOR => format!("io {:#x}+{:#x}", read_field(2, 2), read_field(7, 1)),
            END_TAG => break,
            FIXED_MEMORY32_DESCRIPTOR => format!("memory {:#x}+{:#x}", read_field(4, 4), read_field(8, 4)),
            DWORD_ADDRESS_SPACE => window(4),
            WORD_ADDRESS_SPACE => window(2),
            EXTENDED_IRQ_DESCRIPTOR => {
                format!("irq {} {}", read_field(5, 4), trigger(read_field(3, 1) & EXTENDED_IRQ_EDGE_FLAG != 0))
            }
            QWORD_ADDRESS_SPACE => window(8),
            _ => format!("descriptor {kind:#x}"),
        });
        bytes = bytes.get(length..).unwrap_or_default();
    }
    resources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_register_address_is_one_value_and_the_checksum_is_ignored() {
        let source = "[009h 0009   1]   Checksum : 13\n      Headless (V3) : 0\n\n\
            [074h 0116  12]   Reset Register : [Generic Address Structure]\n[074h 0116   1]   Space ID : 01 [SystemIO]\n\
            [078h 0120   8]   Address : 0000000000000CF9\n\n[080h 0128   1]   Value to cause reset : 0F\n";
        let mut facts = Facts::default();
        add_table_facts(&mut facts, "FACP", source);
        let expected = ["Headless (V3): 0", "Reset Register: 1 CF9", "Value to cause reset: F"];
        assert_eq!(facts.lines(), expected.map(|line| format!("acpi/FACP/{line}")));
    }

    #[test]
    fn a_device_is_named_by_its_id_and_has_only_its_own_objects() {
        let sysfs =
            "acpi/devices/PNP0501:00/path:\\_SB_.COM_\nacpi/devices/PNP0501:00/modalias:acpi:PNP0501:PNP0500:\n";
        let objects = parse_paths(
            " 2  Device  _SB.COM\n 3  Buffer  _SB.COM._CRS\n 4  Integer _SB.COM.SUB._ADR\n 3 Integer _SB.COM2._UID",
        );
        let evaluated = "Evaluation of \\_SB.COM._CRS returned object 0x1\n  \
            [Buffer] Length 0D =     0000: 47 01 F8 03 F8 03 00 08 22 10 00 79 00  // G: ....\n";
        let mut facts = Facts::default();
        add_device_facts(&mut facts, sysfs, &objects, evaluated);
        let expected = ["_CID: PNP0500", "objects: _CRS", "resources: io 0x3f8+0x8, irq 4 edge"];
        assert_eq!(facts.lines(), expected.map(|line| format!("acpi device/PNP0501/{line}")));
    }
}
