//! The DSDT: the PCI host bridge with its windows, native PCIe hot plug granted to the guest, the legacy devices, and S5.

use acpi_tables::Aml;
use acpi_tables::aml::{
    AddressSpace, AddressSpaceCacheable, Arg, CreateDWordField, Device, EISAName, Equal, IO, If, Interrupt, Local,
    Memory32Fixed, Method, Name, Notify, Or, Package, Path, ResourceTemplate, Return, Scope, Store, Uuid, ZERO,
};
use acpi_tables::sdt::Sdt;

use super::hotplug::HotplugSlots;
use super::{Machine, OEM_ID, OEM_REVISION, OEM_TABLE_ID, Version, bytes_of, version_2};
use crate::devices::legacy::pm::{GPE_VM_GENERATION, S5_SLEEP_TYPE};
use crate::devices::ps2::{COMMAND_PORT, DATA_PORT};
use crate::devices::tpm;
use crate::machine::layout::{
    ECAM_SIZE, FOUR_GIB, GSI_CLOCK, GSI_COM1, GSI_KEYBOARD, GSI_MOUSE, PORT_COM1, PORT_PM_BASE, PORT_PVPANIC,
};
use crate::pci::intx;

const DSDT_REVISION: u8 = 6;
const FIRST_PORT_AFTER_PCI_CONFIG: u16 = 0xd00;
const PM_PORT_COUNT: u8 = 0x80;
const PCI_DEVICES_PER_BUS: u8 = 32;
const ALL_FUNCTIONS: u32 = 0xffff;

const ISA_BRIDGE_ADDRESS: u32 = 0x001f_0000;
const STATUS_PRESENT: u8 = 0x0f;
const NOTIFY_STATUS_CHANGE: u8 = 0x80;
const PCI_CONFIG_PORT: u16 = 0xcf8;
const RTC_PORT: u16 = 0x70;

const SDT_HEADER_BYTES: u32 = 36;

/// The interface of _OSC for PCI host bridges (PCI Firmware Specification 4.5.1).
const OSC_PCI_UUID: &str = "33db4d5b-1ff7-401c-9657-7441c03dd766";
/// The "Unrecognized UUID" bit in the first DWORD of the result.
const OSC_UNRECOGNIZED: u8 = 4;

pub(super) fn build(machine: &Machine, version: Version, slots: Option<HotplugSlots>) -> Vec<u8> {
    let mut table = Sdt::new(*b"DSDT", SDT_HEADER_BYTES, DSDT_REVISION, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    let has_fixed_processors = version == Version::Two && slots.is_none();
    let processors = if has_fixed_processors { version_2::processors(machine.vcpus) } else { Vec::new() };
    table.append_slice(&system_bus(machine, version, processors));
    if let Some(slots) = slots {
        table.append_slice(&slots.aml(machine.cpu));
    }
    table.append_slice(&vm_generation_device(machine.generation_id_address, version));
    table.append_slice(&soft_off());
    table.as_slice().to_vec()
}

fn system_bus(machine: &Machine, version: Version, processors: Vec<u8>) -> Vec<u8> {
    let hid = |id: &str| EISAName::new(id);
    let cacheability = AddressSpaceCacheable::NotCacheable;

    let buses = AddressSpace::<u16>::new_bus_number(0, u16::from(machine.last_bus));
    let (config_ports, low_ports) =
        (IO::new(PCI_CONFIG_PORT, PCI_CONFIG_PORT, 1, 8), AddressSpace::<u16>::new_io(0, PCI_CONFIG_PORT - 1, None));
    let high_ports = AddressSpace::<u16>::new_io(FIRST_PORT_AFTER_PCI_CONFIG, u16::MAX, None);
    let memory = machine.windows.iter().map(|window| -> Box<dyn Aml> {
        let (first, last) = (window.base, window.end() - 1);
        match window.end() <= FOUR_GIB {
            true => Box::new(AddressSpace::<u32>::new_memory(cacheability, true, first as u32, last as u32, None)),
            false => Box::new(AddressSpace::<u64>::new_memory(cacheability, true, first, last, None)),
        }
    });
    let mut memory: Vec<Box<dyn Aml>> = memory.collect();
    let mut fw_cfg = Vec::new();
    if version == Version::Two {
        memory.insert(0, Box::new(version_2::vga_window()));
        fw_cfg = version_2::fw_cfg_device();
    }
    let ports: [&dyn Aml; 4] = [&buses, &config_ports, &low_ports, &high_ports];
    let windows = ports.into_iter().chain(memory.iter().map(|window| &**window)).collect();
    let windows = bytes_of(&ResourceTemplate::new(windows));

    // Grant every control that the guest requests (hot plug, PME, AER, capability structures) by returning the request
    // unchanged.
    let osc = bytes_of(&Method::new(
        "_OSC".into(),
        4,
        false,
        vec![
            &CreateDWordField::new(&Path::new("CDW1"), &Arg(3), &ZERO),
            &If::new(&Equal::new(&Arg(0), &Uuid::new(OSC_PCI_UUID)), vec![&Return::new(&Arg(3))]),
            &Or::new(&Local(0), &Path::new("CDW1"), &OSC_UNRECOGNIZED),
            &Store::new(&Path::new("CDW1"), &Local(0)),
            &Return::new(&Arg(3)),
        ],
    ));

    let serial = bytes_of(&Device::new(
        "COM1".into(),
        vec![
            &Name::new("_HID".into(), &hid("PNP0501")),
            &Name::new("_UID".into(), &ZERO),
            &Name::new(
                "_CRS".into(),
                &ResourceTemplate::new(vec![
                    &IO::new(PORT_COM1, PORT_COM1, 0, 8),
                    &Interrupt::new(true, true, false, false, GSI_COM1),
                ]),
            ),
        ],
    ));
    let (ports, interrupt) = (IO::new(RTC_PORT, RTC_PORT, 0, 2), Interrupt::new(true, true, false, false, GSI_CLOCK));
    let mut resources: Vec<&dyn Aml> = vec![&ports];
    if machine.has_display {
        resources.push(&interrupt);
    }
    let rtc = bytes_of(&Device::new(
        "RTC0".into(),
        vec![&Name::new("_HID".into(), &hid("PNP0B00")), &Name::new("_CRS".into(), &ResourceTemplate::new(resources))],
    ));
    // The hardware ID that Linux and Windows use for pvpanic.
    let pvpanic = bytes_of(&Device::new(
        "PEVT".into(),
        vec![
            &Name::new("_HID".into(), &"QEMU0001"),
            &Name::new("_CRS".into(), &ResourceTemplate::new(vec![&IO::new(PORT_PVPANIC, PORT_PVPANIC, 1, 1)])),
        ],
    ));
    let (address, keyboard) = (Name::new("_ADR".into(), &ISA_BRIDGE_ADDRESS), RawAml(keyboard_and_mouse()));
    let (serial, rtc, pvpanic) = (RawAml(serial), RawAml(rtc), RawAml(pvpanic));
    let mut devices: Vec<&dyn Aml> = vec![&address, &serial, &rtc, &pvpanic];
    if machine.has_display {
        devices.push(&keyboard);
    }
    let isa_bridge = bytes_of(&Device::new("ISA_".into(), devices));

    // Motherboard resources, which must not be assigned to PCI devices. Linux uses ECAM only if it is reserved like
    // this.
    let board = bytes_of(&Device::new(
        "MBRD".into(),
        vec![
            &Name::new("_HID".into(), &hid("PNP0C02")),
            &Name::new("_UID".into(), &ZERO),
            &Name::new(
                "_CRS".into(),
                &ResourceTemplate::new(vec![
                    &Memory32Fixed::new(true, machine.ecam_base as u32, ECAM_SIZE as u32),
                    &IO::new(PORT_PM_BASE, PORT_PM_BASE, 0, PM_PORT_COUNT),
                ]),
            ),
        ],
    ));

    let routes = RawAml(if machine.has_intx { pci_routing_table() } else { Vec::new() });
    let host_bridge = bytes_of(&Device::new(
        "PCI0".into(),
        vec![
            &Name::new("_HID".into(), &hid("PNP0A08")),
            &Name::new("_CID".into(), &hid("PNP0A03")),
            &Name::new("_UID".into(), &ZERO),
            &Name::new("_SEG".into(), &ZERO),
            &Name::new("_BBN".into(), &ZERO),
            &Name::new("_CCA".into(), &acpi_tables::aml::ONE),
            &Name::new("_CRS".into(), &RawAml(windows)),
            &routes,
            &RawAml(osc),
            &RawAml(isa_bridge),
            &RawAml(fw_cfg),
        ],
    ));

    let tpm = RawAml(if machine.has_tpm { tpm_device(version) } else { Vec::new() });
    bytes_of(&Scope::new("_SB_".into(), vec![&RawAml(host_bridge), &RawAml(board), &tpm, &RawAml(processors)]))
}

/// Routes pin A of every function on bus 0. A device behind a root port uses the port's pin.
fn pci_routing_table() -> Vec<u8> {
    const PIN_A: u8 = 0;
    let routes = (0..PCI_DEVICES_PER_BUS).map(|device| {
        let (address, line) = (u32::from(device) << 16 | ALL_FUNCTIONS, intx::gsi_of(device));
        RawAml(bytes_of(&Package::new(vec![&address, &PIN_A, &ZERO, &line])))
    });
    let routes: Vec<RawAml> = routes.collect();
    bytes_of(&Name::new("_PRT".into(), &Package::new(routes.iter().map(|route| route as &dyn Aml).collect())))
}

fn tpm_device(version: Version) -> Vec<u8> {
    // `_STR` is optional, and must be a buffer. Version 1 has a string.
    let description = RawAml(match version {
        Version::One => bytes_of(&Name::new("_STR".into(), &"TPM 2.0 Device")),
        Version::Two => Vec::new(),
    });
    let memory = Memory32Fixed::new(true, tpm::BASE as u32, tpm::MMIO_BYTES as u32);
    bytes_of(&Device::new(
        "TPM_".into(),
        vec![
            &Name::new("_HID".into(), &"MSFT0101"),
            &description,
            &Name::new("_STA".into(), &STATUS_PRESENT),
            &Name::new("_CRS".into(), &ResourceTemplate::new(vec![&memory])),
        ],
    ))
}

/// As on a PC, the keyboard owns the controller's ports and the mouse has only an interrupt.
fn keyboard_and_mouse() -> Vec<u8> {
    let device = |name: &str, hid: &str, resources: Vec<&dyn Aml>| {
        let (hid, resources) = (EISAName::new(hid), ResourceTemplate::new(resources));
        bytes_of(&Device::new(
            name.into(),
            vec![&Name::new("_HID".into(), &hid), &Name::new("_CRS".into(), &resources)],
        ))
    };
    let port = |port| IO::new(port, port, 1, 1);
    let interrupt = |gsi| Interrupt::new(true, true, false, false, gsi);
    let keyboard = device("KBD_", "PNP0303", vec![&port(DATA_PORT), &port(COMMAND_PORT), &interrupt(GSI_KEYBOARD)]);
    [keyboard, device("MOU_", "PNP0F13", vec![&interrupt(GSI_MOUSE)])].concat()
}

/// The VM generation ID device and its change event (Microsoft, "Virtual Machine Generation ID"). Guests match the
/// device by its compatible ID.
fn vm_generation_device(page: u64, version: Version) -> Vec<u8> {
    // QEMU's ID is not a valid ACPI ID, which ends in four hexadecimal digits.
    let hid = if version == Version::One { "QEMUVGID" } else { "QUOR0001" };
    let device = bytes_of(&Device::new(
        "VGEN".into(),
        vec![
            &Name::new("_HID".into(), &hid),
            &Name::new("_CID".into(), &"VM_Gen_Counter"),
            &Name::new("_DDN".into(), &"VM_Gen_Counter"),
            &Name::new("ADDR".into(), &Package::new(vec![&(page as u32), &((page >> 32) as u32)])),
        ],
    ));
    let method = format!("_E{GPE_VM_GENERATION:02X}");
    let event = bytes_of(&Method::new(
        method.as_str().into(),
        0,
        false,
        vec![&Notify::new(&Path::new("\\_SB_.VGEN"), &NOTIFY_STATUS_CHANGE)],
    ));
    let mut aml = bytes_of(&Scope::new("_SB_".into(), vec![&RawAml(device)]));
    aml.extend(bytes_of(&Scope::new("_GPE".into(), vec![&RawAml(event)])));
    aml
}

fn soft_off() -> Vec<u8> {
    bytes_of(&Name::new("_S5_".into(), &Package::new(vec![&S5_SLEEP_TYPE, &S5_SLEEP_TYPE, &ZERO, &ZERO])))
}

/// AML that is already encoded.
pub(super) struct RawAml(pub Vec<u8>);

impl acpi_tables::Aml for RawAml {
    fn to_aml_bytes(&self, sink: &mut dyn acpi_tables::AmlSink) {
        sink.vec(&self.0);
    }
}
