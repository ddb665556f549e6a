//! Turns the files of a dump, except for ACPI, into facts.

use data_encoding::HEXLOWER;

use super::facts::{Facts, bus_attributes, device_attribute, read_le};

const VIRTIO_MODERN_DEVICE_ID_BASE: u64 = 0x1040;
const SLOT_CAPABILITIES_WITHOUT_NUMBER: u64 = 0x7_ffff;
const MSIX_TABLE_SIZE_MASK: u64 = 0x7ff;
const MODE_PAGE_CODE_MASK: u64 = 0x3f;
const PCI_EXP_LNKCAP: usize = 0x0c;
const PCI_EXP_SLTCAP: usize = 0x14;
const VPD_IDENTIFY_OFFSET: usize = 60;
const EXTENDED_CAPABILITY_NEXT_SHIFT: u32 = 20;
const IDENTIFY_STRING_WORDS: std::ops::Range<usize> = 10..47;

const PCI_CLASS_DEVICE: usize = 0x0a;
const PCI_REVISION_ID: usize = 8;
const PCI_INTERRUPT_PIN: usize = 0x3d;
const PCI_STATUS: usize = 6;
const PCI_STATUS_CAP_LIST: u64 = 0x10;
const PCI_CAPABILITY_LIST: usize = 0x34;
const VIRTIO_VENDOR_ID: u64 = 0x1af4;
const INTEL_VENDOR_ID: u64 = 0x8086;
const PCI_CAP_ID_PM: u64 = 0x01;
const PCI_CAP_ID_VNDR: u64 = 0x09;
const PCI_CAP_ID_EXP: u64 = 0x10;
const PCI_CAP_ID_MSIX: u64 = 0x11;
const EXTENDED_CAPABILITIES_OFFSET: usize = 0x100;

/// Adds the features by the names that Linux gives them, which explain the bits that differ in [`add_cpuid_facts`].
pub(crate) fn add_cpu_facts(facts: &mut Facts, cpuinfo: &str, sysfs: &str) {
    for (name, words) in cpuinfo.lines().filter_map(|line| line.split_once(':')) {
        if let field @ ("flags" | "bugs") = name.trim() {
            words.split_whitespace().for_each(|word| facts.add("cpu", "flags", field, word));
        }
    }
    for (_, names) in bus_attributes(sysfs, "clocksource", "available_clocksource") {
        names.split_whitespace().for_each(|name| facts.add("cpu", "clock sources", "available", name));
    }
}

/// Parses `cpuid -r`. Registers that are zero are omitted, and a second vCPU adds the values in which it differs.
pub(crate) fn add_cpuid_facts(facts: &mut Facts, raw: &str) {
    let trim_hex = |text: &str| format!("{:0>1}", text.trim_start_matches("0x").trim_start_matches('0'));
    for (position, registers) in raw.lines().filter_map(|line| line.trim().split_once(": ")) {
        let Some((leaf, subleaf)) = position.split_once(' ') else { continue };
        let (item, subleaf) = (format!("leaf {}", trim_hex(leaf)), trim_hex(subleaf));
        for (register, value) in registers.split_whitespace().filter_map(|word| word.split_once('=')) {
            facts.item("cpuid", &item);
            if trim_hex(value) != "0" {
                facts.add("cpuid", &item, &format!("{subleaf}.{register}"), trim_hex(value));
            }
        }
    }
}

pub(crate) fn add_msr_facts(facts: &mut Facts, name: &str, bytes: &[u8]) {
    let value = if bytes.is_empty() { "faults".to_owned() } else { format!("{:#x}", read_le(bytes, 0, 8)) };
    facts.add("msr", "registers", name, value);
}

/// Parses the output of `dmidecode`.
pub(crate) fn add_smbios_facts(facts: &mut Facts, decoded: &str) {
    let (mut item, mut list_field) = (String::new(), "");
    for line in decoded.lines() {
        if let Some(version) = line.strip_circumfix("SMBIOS ", " present.") {
            facts.add("smbios", "entry point", "version", version);
        } else if let Some((kind, length)) = line.split_once(", DMI ").and_then(|(_, rest)| rest.split_once(", ")) {
            item = kind.to_owned();
            facts.add("smbios", &item, "length", length);
        } else if let Some(entry) = line.strip_prefix("\t\t") {
            facts.add("smbios", &item, list_field, entry);
        } else if let Some((field, value)) = line.strip_prefix('\t').and_then(|rest| rest.split_once(':')) {
            list_field = field;
            if !value.trim().is_empty() {
                facts.add("smbios", &item, field, value.trim());
            }
        }
    }
}

fn function_kind(config: &[u8]) -> String {
    let kind = match (read_le(config, 0, 2), read_le(config, 2, 2), read_le(config, PCI_CLASS_DEVICE, 2)) {
        (_, _, 0x0600) => "host bridge",
        (_, _, 0x0601) => "LPC",
        (_, _, 0x0604) => "root port",
        (_, _, 0x0106) => "AHCI",
        (_, _, 0x0300) => "VGA",
        (_, _, 0x0c03) => "xHCI",
        (_, _, 0x0c05) => "SMBus",
        (INTEL_VENDOR_ID, 0x10d3, _) => "e1000e",
        (INTEL_VENDOR_ID, 0x25ab, _) => "watchdog",
        (VIRTIO_VENDOR_ID, device @ VIRTIO_MODERN_DEVICE_ID_BASE.., _) => {
            return format!("virtio-{}", virtio_kind(device - VIRTIO_MODERN_DEVICE_ID_BASE));
        }
        (vendor, device, _) => return format!("{vendor:04x}:{device:04x}"),
    };
    kind.to_owned()
}

fn name_or_hex(names: &[(u64, &str)], id: u64) -> String {
    names.iter().find(|(entry_id, _)| *entry_id == id).map_or(format!("{id:#x}"), |(_, name)| (*name).to_owned())
}

fn virtio_kind(id: u64) -> String {
    name_or_hex(&[(1, "net"), (2, "blk"), (3, "console"), (4, "rng"), (5, "balloon"), (8, "scsi")], id)
}

/// Adds a PCI function under its kind, so that its address does not matter.
pub(crate) fn add_pci_facts(facts: &mut Facts, address: &str, config: &[u8], sysfs: &str) {
    let kind = function_kind(config);
    let mut add = |field: &str, value: String| facts.add("pci", &kind, field, value);
    add("revision", read_le(config, PCI_REVISION_ID, 1).to_string());
    add(
        "pin",
        name_or_hex(&[(0, "none"), (1, "A"), (2, "B"), (3, "C"), (4, "D")], read_le(config, PCI_INTERRUPT_PIN, 1)),
    );
    for (name, value) in
        device_attribute(sysfs, "pci", address, "uevent").iter().filter_map(|line| line.split_once('='))
    {
        let fields = [("PCI_ID", "ID"), ("PCI_SUBSYS_ID", "subsystem"), ("PCI_CLASS", "class"), ("DRIVER", "driver")];
        if let Some((_, field)) = fields.iter().find(|(uevent_key, _)| *uevent_key == name) {
            add(field, value.to_lowercase());
        }
    }
    for (index, line) in device_attribute(sysfs, "pci", address, "resource").iter().take(6).enumerate() {
        if let Some(bar) = describe_bar(line) {
            add(&format!("BAR{index}"), bar);
        }
    }
    for (field, value) in capabilities(config) {
        add(field, value);
    }
}

/// Parses a line of a `resource` file: start, end and flags, whose low bits are those of the BAR.
fn describe_bar(line: &str) -> Option<String> {
    let mut numbers = line.split(' ').map(|word| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok());
    let (start, end, flags) = (numbers.next()??, numbers.next()??, numbers.next()??);
    let kind = match flags & 0xf {
        bits if bits & 1 != 0 => "io".to_owned(),
        bits => name_or_hex(&[(0, "mem32"), (4, "mem64"), (8, "mem32 prefetchable"), (12, "mem64 prefetchable")], bits),
    };
    (end > start).then(|| format!("{kind} {:#x}", end - start + 1))
}

fn capabilities(config: &[u8]) -> Vec<(&'static str, String)> {
    const NAMES: &[(u64, &str)] =
        &[(1, "PM"), (5, "MSI"), (9, "vendor"), (0xd, "subsystem"), (0x10, "Express"), (0x11, "MSI-X"), (0x12, "SATA")];
    // The lists of a broken device may be circular.
    const MAX_CAPABILITIES: usize = 48;
    let read_field = |offset, length| read_le(config, offset, length);
    let mut capability_facts = Vec::new();
    let first_offset = if read_field(PCI_STATUS, 2) & PCI_STATUS_CAP_LIST != 0 {
        read_field(PCI_CAPABILITY_LIST, 1) as usize
    } else {
        0
    };
    let offsets = std::iter::successors(Some(first_offset), |offset| Some(read_field(offset + 1, 1) as usize));
    for offset in offsets.take_while(|offset| *offset != 0).take(MAX_CAPABILITIES) {
        capability_facts.push(("capabilities", name_or_hex(NAMES, read_field(offset, 1))));
        match read_field(offset, 1) {
            PCI_CAP_ID_PM => capability_facts.push(("PM capabilities", format!("{:#x}", read_field(offset + 2, 2)))),
            PCI_CAP_ID_VNDR if read_field(0, 2) == VIRTIO_VENDOR_ID => {
                capability_facts.push(("virtio structures", read_field(offset + 3, 1).to_string()))
            }
            PCI_CAP_ID_EXP => {
                capability_facts.push(("Express type", format!("{:#x}", read_field(offset + 2, 2))));
                capability_facts.push(("Express device", format!("{:#x}", read_field(offset + 4, 4))));
                // The port number and the slot number depend on the address.
                capability_facts.push(("Express link", format!("{:#x}", read_field(offset + PCI_EXP_LNKCAP, 3))));
                capability_facts.push((
                    "Express slot",
                    format!("{:#x}", read_field(offset + PCI_EXP_SLTCAP, 4) & SLOT_CAPABILITIES_WITHOUT_NUMBER),
                ));
            }
            PCI_CAP_ID_MSIX => capability_facts
                .push(("MSI-X vectors", ((read_field(offset + 2, 2) & MSIX_TABLE_SIZE_MASK) + 1).to_string())),
            _ => {}
        }
    }
    let offsets = std::iter::successors(Some(EXTENDED_CAPABILITIES_OFFSET), |offset| {
        Some((read_field(*offset, 4) >> EXTENDED_CAPABILITY_NEXT_SHIFT) as usize)
    });
    for offset in offsets
        .take_while(|offset| *offset != 0 && !matches!(read_field(*offset, 2), 0 | 0xffff))
        .take(MAX_CAPABILITIES)
    {
        capability_facts.push((
            "extended capabilities",
            name_or_hex(&[(1, "AER"), (3, "serial number"), (0xd, "ACS")], read_field(offset, 2)),
        ));
    }
    capability_facts
}

/// The names of a virtio device's feature bits from 0 upward (virtio 1.2, chapter 5).
fn feature_name(kind: &str, bit: usize) -> String {
    let names = match kind {
        "net" => {
            "CSUM GUEST_CSUM CTRL_GUEST_OFFLOADS MTU - MAC GSO GUEST_TSO4 GUEST_TSO6 GUEST_ECN GUEST_UFO HOST_TSO4 \
                  HOST_TSO6 HOST_ECN HOST_UFO MRG_RXBUF STATUS CTRL_VQ CTRL_RX CTRL_VLAN CTRL_RX_EXTRA GUEST_ANNOUNCE MQ \
                  CTRL_MAC_ADDR"
        }
        "blk" => "- SIZE_MAX SEG_MAX - GEOMETRY RO BLK_SIZE - - FLUSH TOPOLOGY CONFIG_WCE MQ DISCARD WRITE_ZEROES",
        "console" => "SIZE MULTIPORT EMERG_WRITE",
        "balloon" => "MUST_TELL_HOST STATS_VQ DEFLATE_ON_OOM FREE_PAGE_HINT PAGE_POISON PAGE_REPORTING",
        "scsi" => "INOUT HOTPLUG CHANGE T10_PI",
        _ => "",
    };
    let common = [(28, "INDIRECT_DESC"), (29, "EVENT_IDX"), (32, "VERSION_1"), (34, "RING_PACKED"), (40, "RING_RESET")];
    let name = names.split_whitespace().nth(bit).filter(|name| *name != "-");
    name.map_or_else(|| name_or_hex(&common, bit as u64), str::to_owned)
}

/// Adds the negotiated features of each device, and its queues by the names of their interrupts.
pub(crate) fn add_virtio_facts(facts: &mut Facts, sysfs: &str, interrupts: &str) {
    for (device, id) in bus_attributes(sysfs, "virtio", "device") {
        let kind = virtio_kind(u64::from_str_radix(id.trim_start_matches("0x"), 16).unwrap_or_default());
        for (bit, _) in device_attribute(sysfs, "virtio", device, "features").concat().match_indices('1') {
            facts.add("virtio", &kind, "features", feature_name(&kind, bit));
        }
        for depth in device_attribute(sysfs, "virtio", device, "nr_tags") {
            facts.add("virtio", &kind, "queue depth", depth);
        }
        for (_, name) in interrupts.lines().filter_map(|line| line.split_once(&format!(" {device}-"))) {
            facts.add("virtio", &kind, "interrupts", name);
        }
    }
}

pub(crate) fn add_input_facts(facts: &mut Facts, sysfs: &str) {
    for (_, alias) in bus_attributes(sysfs, "hid", "modalias") {
        facts.add("usb", "tablet", "ID", alias);
    }
}

/// Adds the response in the file `name`: the standard INQUIRY data, a VPD page, or the mode pages.
pub(crate) fn add_scsi_facts(facts: &mut Facts, kind: &str, name: &str, bytes: &[u8]) {
    let range = |start: usize, end: usize| bytes.get(start..end.min(bytes.len())).unwrap_or_default();
    let text = |start, end| String::from_utf8_lossy(range(start, end)).trim_matches([' ', '\0']).to_owned();
    let trimmed =
        |bytes: &[u8]| HEXLOWER.encode(&bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]);
    let mut add = |field: &str, value: String| facts.add("scsi", kind, field, value);
    match name {
        "inquiry" => {
            add("INQUIRY flags", HEXLOWER.encode(range(0, 8)));
            add("vendor", text(8, 16));
            add("product", text(16, 32));
            add("revision", text(32, 36));
        }
        "modes" => {
            add("mode header", HEXLOWER.encode(range(2, 4)));
            let big_endian = |offset| usize::from((read_le(bytes, offset, 2) as u16).swap_bytes());
            let (mut offset, end) = (8 + big_endian(6), 2 + big_endian(0));
            while offset < end {
                let next = offset + 2 + read_le(bytes, offset + 1, 1) as usize;
                add(
                    &format!("mode page {:02x}", read_le(bytes, offset, 1) & MODE_PAGE_CODE_MASK),
                    format!("[{}]", trimmed(range(offset + 2, next))),
                );
                offset = next;
            }
        }
        "vpd_pg0" => range(4, bytes.len()).iter().for_each(|page| add("VPD pages", format!("{page:02x}"))),
        "vpd_pg80" => add("serial number", text(4, bytes.len())),
        // The page ends with the response to ATA's IDENTIFY DEVICE. Its strings are already in the INQUIRY data.
        "vpd_pg89" => {
            let words = (0..255).map(|word| (word, read_le(bytes, VPD_IDENTIFY_OFFSET + 2 * word, 2)));
            for (word, value) in words.filter(|(word, value)| *value != 0 && !IDENTIFY_STRING_WORDS.contains(word)) {
                add("IDENTIFY words", format!("{word}={value:x}"));
            }
        }
        _ => add(&name.replace("vpd_pg", "VPD page "), format!("[{}]", trimmed(range(4, bytes.len())))),
    }
}

/// Adds the warnings and the firmware-related lines of `dmesg -r`, with numbers masked.
pub(crate) fn add_kernel_log_facts(facts: &mut Facts, log: &str) {
    const TOPICS: [&str; 7] =
        ["ACPI Error", "ACPI Warning", "ACPI BIOS", "[Firmware ", "_OSC", "no space for", "can't "];
    facts.item("kernel", "log");
    for (prefix, message) in log.lines().filter_map(|line| line.split_once("] ")) {
        let is_warning = matches!(prefix.as_bytes(), [b'<', b'0'..=b'4', b'>', ..]);
        if is_warning || TOPICS.iter().any(|topic| message.contains(topic)) {
            let is_number = |word: &str| {
                word.contains(|c: char| c.is_ascii_digit())
                    && word.chars().all(|c| c.is_ascii_hexdigit() || "x:.-[],".contains(c))
            };
            let words: Vec<&str> =
                message.split_whitespace().map(|word| if is_number(word) { "N" } else { word }).collect();
            facts.add("kernel", "log", &words.join(" "), "logged");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(parse: impl FnOnce(&mut Facts)) -> Vec<String> {
        let mut facts = Facts::default();
        parse(&mut facts);
        facts.lines()
    }

    #[test]
    fn a_pci_function_with_a_circular_capability_list_is_described_without_its_address() {
        let mut config = [0; 256];
        config[..8].copy_from_slice(&[0xf4, 0x1a, 0x42, 0x10, 0, 0, 0x10, 0]);
        (config[0x34], config[0x3d]) = (0x40, 1);
        config[0x40..0x44].copy_from_slice(&[0x11, 0x40, 2, 0x80]);
        let sysfs = "pci/devices/0000:01:00.0/resource:0x0 0x0 0x0\npci/devices/0000:01:00.0/resource:0x4000 0x7fff 0x14220c\n\
                     pci/devices/0000:02:00.0/uevent:DRIVER=other\n";
        let expected =
            ["BAR1: mem64 prefetchable 0x4000", "MSI-X vectors: 3", "capabilities: MSI-X", "pin: A", "revision: 0"];
        assert_eq!(
            lines(|facts| add_pci_facts(facts, "0000:01:00.0", &config, sysfs)),
            expected.map(|line| format!("pci/virtio-blk/{line}"))
        );
    }

    #[test]
    fn virtio_features_have_names_and_queues_belong_to_their_device() {
        let sysfs =
            "virtio/devices/virtio1/device:0x0001\nvirtio/devices/virtio1/features:000001000000000000000010000000001\n";
        let interrupts = "31: 0 PCI-MSI virtio1-input.0\n32: 0 PCI-MSI virtio11-req.0\n";
        let expected = ["virtio/net/features: MAC, MQ, VERSION_1", "virtio/net/interrupts: input.0"];
        assert_eq!(lines(|facts| add_virtio_facts(facts, sysfs, interrupts)), expected);
    }

    #[test]
    fn only_warnings_and_firmware_messages_are_kept() {
        let log = "<6>[ 0.1] hello\n<4>[ 0.2] pci 0000:00:03.0: bad\n<6>[ 0.3] [Firmware Bug]: TSC\n";
        let expected = ["kernel/log/[Firmware Bug]: TSC: logged", "kernel/log/pci N bad: logged"];
        assert_eq!(lines(|facts| add_kernel_log_facts(facts, log)), expected);
    }
}
