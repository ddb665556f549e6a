//! The AML for vCPU and memory hot plug, over the registers of [`crate::devices::legacy::hotplug`].
//!
//! Resources are only added, and in order. A device is therefore present if its number is below a count, and an event
//! handler notifies the devices between the count that it saw last and the current one.

use acpi_tables::Aml;
use acpi_tables::aml::{
    Add, AddressSpace, AddressSpaceCacheable, Arg, BufferData, CreateQWordField, Device, EISAName, Equal, Field,
    FieldAccessType, FieldEntry, FieldLockRule, FieldUpdateRule, IO, If, LessThan, Local, Method, MethodCall, Multiply,
    Name, Notify, ONE, OpRegion, OpRegionSpace, Path, ResourceTemplate, Return, Scope, Store, Subtract, While, ZERO,
};
use vmm_control::config::{DIMM_GRANULE_BYTES, DIMM_SLOTS};
use vmm_control::{CpuConfig, VmmConfig};

use super::dsdt::RawAml;
use super::{bytes_of, tables};
use crate::devices::legacy::hotplug::{GPE_MEMORY, GPE_VCPUS, PORT, PORT_COUNT};
use crate::machine::layout::{AddressRange, Layout};

const QWORD_MIN_OFFSET: u8 = 14;
const QWORD_MAX_OFFSET: u8 = 22;
const QWORD_LENGTH_OFFSET: u8 = 38;

/// The fields with the numbers of added vCPUs and of DIMMs.
const VCPU_COUNT_PATH: &str = "\\_SB_.NCPU";
const DIMM_COUNT_PATH: &str = "\\_SB_.NDIM";
const STATUS_PRESENT: u8 = 0x0f;
const DEVICE_CHECK: u8 = 1;

/// The vCPUs and memory that a guest can get.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HotplugSlots {
    boot_vcpus: u16,
    pub max_vcpus: u16,
    pub memory_area: Option<AddressRange>,
}

impl HotplugSlots {
    /// `None` if the guest cannot grow.
    pub(crate) fn from_config(config: &VmmConfig, layout: &Layout) -> Option<Self> {
        let slots =
            Self { boot_vcpus: config.vcpus, max_vcpus: config.max_vcpus(), memory_area: layout.hotplug_area() };
        (slots.max_vcpus > slots.boot_vcpus || slots.memory_area.is_some()).then_some(slots)
    }

    /// All processor and memory devices, and their event handlers.
    pub(super) fn aml(&self, cpu: CpuConfig) -> Vec<u8> {
        let mut devices = [registers(), self.processors(cpu)].concat();
        let vcpus = (self.boot_vcpus..self.max_vcpus).map(|vcpu| format!("\\_SB_.CPUS.C{vcpu:03X}"));
        let mut handlers = event_handler(GPE_VCPUS, VCPU_COUNT_PATH, vcpus);
        if let Some(area) = self.memory_area {
            devices.extend(dimms(area));
            let slots = (0..DIMM_SLOTS).map(|slot| format!("\\_SB_.DIMS.M{slot:03X}"));
            handlers.extend(event_handler(GPE_MEMORY, DIMM_COUNT_PATH, slots));
        }
        let scope = |name: &str, body| bytes_of(&Scope::new(name.into(), vec![&RawAml(body)]));
        [scope("_SB_", devices), scope("_GPE", handlers)].concat()
    }

    fn processors(&self, cpu: CpuConfig) -> Vec<u8> {
        let mut body = [name("_HID", &"ACPI0010"), name("_CID", &EISAName::new("PNP0A05"))].concat();
        for vcpu in 0..self.max_vcpus {
            let entry = BufferData::new(tables::local_apic(vcpu, cpu, true));
            let mut objects = vec![name("_HID", &"ACPI0007"), name("_UID", &vcpu), name("_MAT", &entry)];
            objects.extend(vcpu.checked_sub(self.boot_vcpus).map(|number| status_method(number, VCPU_COUNT_PATH)));
            // Only a guest with the area has an SRAT.
            objects.extend(self.memory_area.map(|_| name("_PXM", &ZERO)));
            body.extend(device(&format!("C{vcpu:03X}"), objects.concat()));
        }
        device("CPUS", body)
    }
}

fn name(name: &str, value: &dyn Aml) -> Vec<u8> {
    bytes_of(&Name::new(name.into(), value))
}

fn device(name: &str, body: Vec<u8>) -> Vec<u8> {
    bytes_of(&Device::new(name.into(), vec![&RawAml(body)]))
}

fn method(name: &str, arguments: u8, body: Vec<&dyn Aml>) -> Vec<u8> {
    bytes_of(&Method::new(name.into(), arguments, true, body))
}

/// The name of the field with the end of a DIMM.
fn end_field(slot: u8) -> [u8; 4] {
    [b'E', b'N', b'D', b'A' + slot]
}

/// The fields, and a motherboard device that reserves their ports.
fn registers() -> Vec<u8> {
    let region = bytes_of(&OpRegion::new("HPIO".into(), OpRegionSpace::SystemIO, &PORT, &PORT_COUNT));
    let names = [*b"NCPU", *b"NDIM"].into_iter().chain((0..DIMM_SLOTS).map(end_field));
    let entries = names.map(|name| FieldEntry::Named(name, 32)).collect();
    let fields =
        Field::new("HPIO".into(), FieldAccessType::DWord, FieldLockRule::NoLock, FieldUpdateRule::Preserve, entries);
    let ports = name("_CRS", &ResourceTemplate::new(vec![&IO::new(PORT, PORT, 1, PORT_COUNT)]));
    let owner = device("HPRS", [name("_HID", &EISAName::new("PNP0C02")), name("_UID", &ONE), ports].concat());
    [region, bytes_of(&fields), owner].concat()
}

fn status_method(number: u16, count: &str) -> Vec<u8> {
    let (count, present) = (Path::new(count), Return::new(&STATUS_PRESENT));
    method("_STA", 0, vec![&If::new(&LessThan::new(&number, &count), vec![&present]), &Return::new(&ZERO)])
}

fn dimms(area: AddressRange) -> Vec<u8> {
    let mut body = [name("_HID", &EISAName::new("PNP0A06")), name("_UID", &ZERO), dimm_resources(area)].concat();
    for slot in 0..DIMM_SLOTS {
        let start = RawAml(slot.checked_sub(1).map_or(bytes_of(&ZERO), |previous| end_field(previous).to_vec()));
        let end = RawAml(end_field(slot).to_vec());
        let objects = [
            name("_HID", &EISAName::new("PNP0C80")),
            name("_UID", &slot),
            name("_PXM", &ZERO),
            status_method(slot.into(), DIMM_COUNT_PATH),
            method("_CRS", 0, vec![&Return::new(&MethodCall::new("MCRS".into(), vec![&start, &end]))]),
        ];
        body.extend(device(&format!("M{slot:03X}"), objects.concat()));
    }
    device("DIMS", body)
}

/// `MCRS(start, end)` returns the descriptor of a range of granules (ACPI 6.5, 6.4.3.5.1).
fn dimm_resources(area: AddressRange) -> Vec<u8> {
    let area_range =
        AddressSpace::<u64>::new_memory(AddressSpaceCacheable::Cacheable, true, area.base, area.end() - 1, None);
    let [buffer, first, last, length] = ["MBUF", "MMIN", "MMAX", "MLEN"].map(Path::new);
    method(
        "MCRS",
        2,
        vec![
            &Name::new("MBUF".into(), &ResourceTemplate::new(vec![&area_range])),
            &CreateQWordField::new(&first, &buffer, &QWORD_MIN_OFFSET),
            &CreateQWordField::new(&last, &buffer, &QWORD_MAX_OFFSET),
            &CreateQWordField::new(&length, &buffer, &QWORD_LENGTH_OFFSET),
            &Multiply::new(&Local(0), &Arg(0), &DIMM_GRANULE_BYTES),
            &Multiply::new(&Local(1), &Arg(1), &DIMM_GRANULE_BYTES),
            &Add::new(&first, &Local(0), &area.base),
            &Add::new(&last, &Local(1), &(area.base - 1)),
            &Subtract::new(&length, &Local(1), &Local(0)),
            &Return::new(&buffer),
        ],
    )
}

/// After a reset, the first event also notifies the devices that were added earlier. A device check of a known device has
/// no effect.
fn event_handler(gpe: u8, count: &str, devices: impl Iterator<Item = String>) -> Vec<u8> {
    let variable = format!("SN{gpe:02X}");
    let notified_count = Path::new(&variable);
    let notify = |(number, device): (u16, String)| {
        bytes_of(&If::new(
            &Equal::new(&notified_count, &number),
            vec![&Notify::new(&Path::new(&device), &DEVICE_CHECK)],
        ))
    };
    let notifications = RawAml((0..).zip(devices).flat_map(notify).collect());
    let handler = method(
        &format!("_E{gpe:02X}"),
        0,
        vec![
            &Store::new(&Local(0), &Path::new(count)),
            &While::new(
                &LessThan::new(&notified_count, &Local(0)),
                vec![&notifications, &Add::new(&notified_count, &notified_count, &ONE)],
            ),
        ],
    );
    [name(&variable, &ZERO), handler].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acpi::version_2::tests::{compile, run};
    use crate::acpi::{Machine, Tables, Version};
    use crate::bus::PioDevice;
    use crate::devices::legacy::hotplug::HotplugRegisters;
    use crate::machine::size::{Hotplugged, tests::config};

    /// The hexadecimal numbers that follow `label`.
    fn values(text: &str, label: &str) -> Vec<u64> {
        let words = text.lines().filter_map(|line| line.split_once(label)?.1.split_whitespace().next());
        words.map(|word| u64::from_str_radix(word, 16).unwrap()).collect()
    }

    #[test]
    fn added_vcpus_and_dimms_are_reported_with_acpica() {
        const GIB: u64 = 1 << 30;
        let (config, directory) = (config(), tempfile::tempdir().unwrap());
        let (layout, directory) = (Layout::for_machine(config.machine, GIB, 9 * GIB), directory.path());
        let machine = Machine::for_direct_boot(&layout, 2, config.cpu(), 24);
        let slots = HotplugSlots::from_config(&config, &layout);
        let machine = Machine { numa_ranges: layout.with_numa_nodes(1).numa_ranges(), ..machine };
        compile(directory, Tables::with_hotplug(&machine, Version::Two, slots));
        let [madt, srat] = ["APIC.dsl", "SRAT.dsl"].map(|file| std::fs::read_to_string(directory.join(file)).unwrap());
        assert_eq!(values(&madt, "Processor Enabled : "), [1, 1, 0, 0]);
        assert_eq!(values(&madt, "Online Capable : "), [0, 0, 1, 1]);
        assert_eq!(values(&srat, "Apic ID : "), [0, 1, 2, 3]);
        assert_eq!(values(&srat, "Base Address : "), [0, 4 * GIB]);
        assert_eq!(values(&srat, "Address Length : "), [GIB, 8 * GIB]);
        assert_eq!(values(&srat, "Hot Pluggable : "), [0, 1]);

        // acpiexec backs regions with memory, so a method can fill ours with what the device returns.
        let mut bytes = vec![0xff; PORT_COUNT.into()];
        let mut registers = HotplugRegisters(|| Hotplugged { vcpus: 2, dimms: vec![GIB / 8, 5 * GIB] });
        (0..).step_by(4).zip(bytes.chunks_mut(4)).for_each(|(offset, data)| registers.read(offset, data));
        let bytes = bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
        let fill = format!(
            r#"DefinitionBlock ("", "SSDT", 2, "", "", 0) {{
                External (\_SB.HPIO, OpRegionObj)
                Field (\_SB.HPIO, DWordAcc, NoLock, Preserve) {{ REGS, 576 }}
                Method (FILL) {{ REGS = Buffer () {{ {bytes} }} }}
            }}"#
        );
        std::fs::write(directory.join("fill.asl"), fill).unwrap();
        run(directory, "iasl", &["fill.asl"]);
        let statuses =
            ["CPUS.C002", "CPUS.C003", "DIMS.M001", "DIMS.M002"].map(|it| format!(r"evaluate \_SB.{it}._STA;"));
        let events = r"evaluate \_GPE._E02; evaluate \_GPE._E03;".repeat(2);
        let resources = r"resources \_SB.DIMS.M000; resources \_SB.DIMS.M001";
        let commands = format!("evaluate FILL; {events} {} {resources}", statuses.concat());
        let output = run(directory, "acpiexec", &["-di", "-b", &commands, "DSDT.dat", "fill.aml"]);
        assert!(!output.contains("ACPI Error"), "{output}");
        assert_eq!(values(&output, "[Integer] = "), [15, 0, 15, 0], "{output}");
        assert_eq!(values(&output, "Address Minimum : "), [4 * GIB, 4 * GIB + GIB / 8], "{output}");
        assert_eq!(values(&output, "Address Maximum : "), [4 * GIB + GIB / 8 - 1, 9 * GIB + GIB / 8 - 1]);
        assert_eq!(values(&output, "Address Length : "), [GIB / 8, 5 * GIB]);
        let mut notified: Vec<&str> = output.split("System Notify on [").skip(1).map(|rest| &rest[..4]).collect();
        notified.sort_unstable();
        assert_eq!(notified, ["C001", "C002", "M000", "M001"], "{output}");
    }
}
