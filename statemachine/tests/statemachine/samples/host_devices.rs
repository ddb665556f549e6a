//! Sample hardware, and the commands and events of host devices.

use statemachine::Event;
use statemachine::command::{Command, HostDeviceCommand, VmChange};
use statemachine::event::{
    DeviceMappingDefined, DeviceMappingRemoved, HostDevicesReported, HostVfCountChanged, VfProfileDefined,
    VmHostDevicesBooked,
};
use statemachine::ids::{BootId, HostId, ProjectId, VmId};
use statemachine::state::*;

pub(crate) const GPU: &str = "0000:01:00.0";
/// In the IOMMU group of [`GPU`].
pub(crate) const AUDIO: &str = "0000:01:00.1";
/// The host's uplink, with two VFs.
pub(crate) const PF: &str = "0000:03:00.0";
pub(crate) const XHCI: &str = "0000:04:00.0";
pub(crate) const STICK: HardwareId = HardwareId { vendor: 0x0781, product: 0x5583 };

pub(crate) fn hardware() -> HostDevices {
    let function = |address: &str, group| HostPciDevice {
        address: address.to_owned(),
        hardware_id: HardwareId { vendor: 0x8086, product: 1 },
        iommu_group: Some(group),
        ..Default::default()
    };
    let pf = Some(PhysicalFunction { interface: Some("eth0".to_owned()), total_vfs: 7, enabled_vfs: 2 });
    let vf = |index| Some(VirtualFunction { pf: PF.to_owned(), index });
    let mdev_type = |name: &str, capacity| MdevType {
        parent: GPU.to_owned(),
        name: name.to_owned(),
        description: String::new(),
        capacity,
    };
    let stick = HostUsbDevice {
        port: "1-1".to_owned(),
        hardware_id: STICK,
        controller: Some(XHCI.to_owned()),
        ..Default::default()
    };
    HostDevices {
        pci: vec![
            function(GPU, 1),
            function(AUDIO, 1),
            HostPciDevice { class: 0x06_04_00, ..function("0000:00:01.0", 1) },
            HostPciDevice {
                host_use_reason: Some("it has the root file system".to_owned()),
                ..function("0000:02:00.0", 2)
            },
            function("0000:02:00.1", 2),
            HostPciDevice { pf, host_use_reason: Some("eth0 is up".to_owned()), ..function(PF, 3) },
            HostPciDevice { vf: vf(0), ..function("0000:03:10.0", 4) },
            HostPciDevice { vf: vf(1), ..function("0000:03:10.1", 5) },
            function(XHCI, 6),
            HostPciDevice { iommu_group: None, ..function("0000:05:00.0", 0) },
        ],
        mdev_types: vec![mdev_type("small", 2), mdev_type("large", 1)],
        usb: vec![stick],
    }
}

pub(crate) fn mappings() -> [(&'static str, DeviceSelector); 9] {
    let mdev = |name: &str| DeviceSelector::Mdev { parent: GPU.to_owned(), mdev_type: name.to_owned() };
    [
        ("gpu", DeviceSelector::Pci(GPU.to_owned())),
        ("audio", DeviceSelector::Pci(AUDIO.to_owned())),
        ("small", mdev("small")),
        ("large", mdev("large")),
        ("vfs", DeviceSelector::Vfs(PF.to_owned())),
        ("vf0", DeviceSelector::Pci("0000:03:10.0".to_owned())),
        ("xhci", DeviceSelector::Pci(XHCI.to_owned())),
        ("usb-stick", DeviceSelector::UsbId(STICK)),
        ("usb-port", DeviceSelector::UsbPort("1-1".to_owned())),
    ]
}

/// Has one device of each mapping, with the mapping's name as its ID.
pub(crate) fn spec(mappings: &[&str]) -> VmSpec {
    let requests =
        mappings.iter().map(|it| HostDeviceRequest { id: it.to_string(), mapping: it.to_string(), slot: None });
    let (usb_devices, pci_devices) = requests.partition(|it| it.mapping.starts_with("usb"));
    let (machine, cdroms) = (MachineType::QBios3, vec!["/srv/live.iso".to_owned()]);
    VmSpec { machine, vcpus: 1, memory_mib: 256, cdroms, pci_devices, usb_devices, ..VmSpec::default() }
}

pub(crate) fn set_devices(vm: VmId, mappings: &[&str]) -> Command {
    let (wanted, mut change) = (spec(mappings), VmChange::default());
    change.spec.machine = Some(wanted.machine.into());
    change.spec.fields.pci_devices = Some(wanted.pci_devices);
    change.spec.fields.usb_devices = Some(wanted.usb_devices);
    Command::VmChange { vm, change }
}

pub(crate) fn commands(host: HostId, boot: BootId) -> Vec<Command> {
    let name = || "gpu".to_owned();
    vec![
        HostDeviceCommand::Report { host, boot, devices: hardware() }.into(),
        HostDeviceCommand::SetVfCount { host, address: PF.to_owned(), count: 1 }.into(),
        HostDeviceCommand::CreateMapping { name: name(), change: Default::default() }.into(),
        HostDeviceCommand::ChangeMapping { name: name(), change: Default::default() }.into(),
        HostDeviceCommand::DeleteMapping { name: name() }.into(),
        HostDeviceCommand::SetVfProfile { network: name(), profile: name(), mapping: name() }.into(),
    ]
}

pub(crate) fn events(vm: VmId) -> Vec<Event> {
    let (host, name) = (HostId(3), || "stick".to_owned());
    let devices = vec![MappedDevice { host, selector: DeviceSelector::UsbId(STICK), hardware_id: None }];
    let definition =
        DeviceMapping { bus: DeviceBus::Usb, description: name(), devices, projects: [ProjectId(7)].into() };
    let usb = vec![HostUsbDevice { port: "1-1".to_owned(), hardware_id: STICK, ..Default::default() }];
    let bookings = vec![DeviceBooking { id: name(), mapping: name(), slot: 1, device: usb[0].as_assigned() }];
    vec![
        HostDevicesReported { host, devices: HostDevices { usb, ..Default::default() } }.into(),
        HostVfCountChanged { host, address: PF.to_owned(), count: 4 }.into(),
        DeviceMappingDefined { name: name(), definition }.into(),
        DeviceMappingRemoved { name: name() }.into(),
        VfProfileDefined { network: "lan".to_owned(), profile: "sriov".to_owned(), mapping: name() }.into(),
        VmHostDevicesBooked { vm, host, bookings }.into(),
    ]
}
