//! The PCI and USB devices of hosts, and the device mappings by which VMs request them.

use serde::{Deserialize, Serialize};
use statemachine::state::{
    BookedDevice, DeviceBus, DeviceMapping, DeviceSelector, HostDevices, HostPciDevice, HostUsbDevice, MappedDevice,
    MdevType,
};
use statemachine::{HostId, State};
use utoipa::ToSchema;

use crate::network::host_name;

/// `GET /v1/hosts/{host}/devices`. Empty until the host has reported its devices since its boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostDevicesView {
    pub pci: Vec<PciDeviceView>,
    pub mdev_types: Vec<MdevTypeView>,
    pub usb: Vec<UsbDeviceView>,
}

/// A PCI function of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PciDeviceView {
    pub device: HostPciDevice,
    /// The number of VFs that an admin has set.
    #[schema(required = true)]
    pub desired_vfs: Option<u16>,
    /// The name of the VM that has its IOMMU group, if any.
    pub vms: Vec<String>,
    /// Why no VM can get it.
    #[schema(required = true)]
    pub unavailable: Option<String>,
}

/// A type of mediated device of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MdevTypeView {
    pub device: MdevType,
    /// The names of the VMs that have an instance.
    pub vms: Vec<String>,
}

/// A USB device of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsbDeviceView {
    pub device: HostUsbDevice,
    /// The name of the VM that has it, if any.
    pub vms: Vec<String>,
    /// Why no VM can get it.
    #[schema(required = true)]
    pub unavailable: Option<String>,
}

/// A device mapping. Its three lists are empty for a user without a role on the site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceMappingView {
    pub name: String,
    pub bus: DeviceBus,
    pub description: String,
    /// The number of devices that a VM could get, on the hosts that accept guests.
    pub free: usize,
    pub devices: Vec<MappedDeviceView>,
    /// The names of the projects and isolated clusters that may use it.
    pub projects: Vec<String>,
    /// The NIC profiles that take VFs from it, as `NETWORK/PROFILE`.
    pub profiles: Vec<String>,
}

/// One entry of a device mapping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MappedDeviceView {
    pub host_name: String,
    pub selector: DeviceSelector,
    /// The number of devices that the entry offers.
    pub total: usize,
    pub free: usize,
    /// The names of the VMs that have or block the others, also through another mapping.
    pub vms: Vec<String>,
    /// Why a device that the entry selects is not offered.
    #[schema(required = true)]
    pub unavailable: Option<String>,
}

/// A host device that is booked for a guest, in `GET /v1/vms/{vm}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookedDeviceView {
    /// The PCI address, the `PARENT/TYPE` of a mediated device, or the USB port.
    pub address: String,
    /// Whether the host's last report has the device. An unplugged USB device stays booked.
    pub present: bool,
}

impl BookedDeviceView {
    pub(crate) fn of(device: &BookedDevice, reported: Option<&HostDevices>) -> BookedDeviceView {
        let present = reported.is_some_and(|reported| match device {
            BookedDevice::Pci { address, hardware_id, .. } => {
                reported.pci_at(address).is_some_and(|it| it.hardware_id == *hardware_id)
            }
            BookedDevice::Mdev { parent, mdev_type, .. } => {
                reported.mdev_types.iter().any(|it| it.parent == *parent && it.name == *mdev_type)
            }
            BookedDevice::Usb { port, hardware_id, .. } => {
                reported.usb.iter().any(|it| it.port == *port && it.hardware_id == *hardware_id)
            }
        });
        BookedDeviceView { address: device.to_string(), present }
    }
}

/// `POST` and `PATCH /v1/device-mappings/{name}`. A new mapping needs at least one device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DeviceMappingBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Adding an existing entry accepts the card that now has its address.
    pub add_devices: Vec<MappedDeviceBody>,
    pub remove_devices: Vec<MappedDeviceBody>,
    /// The projects or isolated clusters that may use the mapping, in addition to the current ones.
    pub grant: Vec<String>,
    /// Their running guests keep their devices until they stop.
    pub revoke: Vec<String>,
}

/// Devices of one host, in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MappedDeviceBody {
    /// Name or ID.
    pub host: String,
    pub selector: DeviceSelector,
}

/// `PUT /v1/hosts/{host}/vfs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VfCountBody {
    /// The PCI address of the physical function.
    pub address: String,
    pub count: u16,
}

/// `PUT /v1/networks/{network}/profiles/{profile}/vf-mapping`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VfProfileBody {
    /// The name of the device mapping.
    pub mapping: String,
}

/// The bookings on one host, with the names of their VMs.
struct DeviceHolders<'a>(Vec<(&'a String, &'a BookedDevice)>);

impl<'a> DeviceHolders<'a> {
    fn for_host(state: &'a State, host: HostId) -> DeviceHolders<'a> {
        let bookings = state.device_assignments_on(host);
        DeviceHolders(bookings.filter_map(|(vm, booking)| Some((&state.vms.get(&vm)?.name, &booking.device))).collect())
    }

    fn names(&self, matches: impl Fn(&BookedDevice) -> bool) -> Vec<String> {
        let mut names: Vec<_> =
            self.0.iter().filter(|(_, it)| matches(it)).map(|(name, _)| String::clone(name)).collect();
        names.sort();
        names.dedup();
        names
    }
}

impl HostDevicesView {
    pub fn of(state: &State, host: HostId) -> HostDevicesView {
        let Some(devices) = state.host_devices.get(&host) else { return HostDevicesView::default() };
        let holders = DeviceHolders::for_host(state, host);
        let pci = devices.pci.iter().map(|device| PciDeviceView {
            device: device.clone(),
            desired_vfs: state.vf_counts.get(&(host, device.address.clone())).copied(),
            vms: holders.names(|it| it.iommu_group().contains(&device.address)),
            unavailable: state.pci_unavailable_reason(host, device),
        });
        let mdev_types = devices.mdev_types.iter().map(|device| MdevTypeView {
            device: device.clone(),
            vms: holders.names(|it| match it {
                BookedDevice::Mdev { parent, mdev_type, .. } => *parent == device.parent && *mdev_type == device.name,
                _ => false,
            }),
        });
        let usb = devices.usb.iter().map(|device| UsbDeviceView {
            device: device.clone(),
            vms: holders.names(|it| it.conflicts_with(&device.as_assigned())),
            unavailable: device.unavailable_reason(),
        });
        HostDevicesView { pci: pci.collect(), mdev_types: mdev_types.collect(), usb: usb.collect() }
    }
}

impl MappedDeviceView {
    pub fn of(state: &State, entry: &MappedDevice) -> MappedDeviceView {
        let (holders, offers) =
            (DeviceHolders::for_host(state, entry.host), Vec::from_iter(state.device_candidates(entry)));
        let offered_devices = || offers.iter().flatten();
        MappedDeviceView {
            host_name: host_name(state, entry.host),
            selector: entry.selector.clone(),
            total: offered_devices().count(),
            free: offered_devices().filter(|device| holders.names(|it| it.conflicts_with(device)).is_empty()).count(),
            vms: holders.names(|it| offered_devices().any(|device| it.conflicts_with(device))),
            unavailable: offers.iter().find_map(|offer| offer.as_ref().err()).cloned(),
        }
    }
}

impl DeviceMappingView {
    pub fn of(state: &State, name: &str, mapping: &DeviceMapping) -> DeviceMappingView {
        let devices: Vec<_> = mapping.devices.iter().map(|entry| MappedDeviceView::of(state, entry)).collect();
        let usable_devices = mapping.devices.iter().zip(&devices).filter(|(entry, _)| state.accepts_guests(entry.host));
        let profiles = state.vf_profiles.iter().flat_map(|(network, profiles)| {
            profiles.iter().filter(|(_, it)| *it == name).map(move |(profile, _)| format!("{network}/{profile}"))
        });
        DeviceMappingView {
            name: name.to_owned(),
            bus: mapping.bus,
            description: mapping.description.clone(),
            free: usable_devices.map(|(_, view)| view.free).sum(),
            devices,
            projects: mapping.projects.iter().filter_map(|id| state.project_name(*id)).map(str::to_owned).collect(),
            profiles: profiles.collect(),
        }
    }

    /// Omits the names of hosts, VMs, projects and networks, which can belong to other tenants.
    pub fn without_details(self) -> DeviceMappingView {
        DeviceMappingView { devices: Vec::new(), projects: Vec::new(), profiles: Vec::new(), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_booked_usb_device_is_present_only_with_its_id_in_its_port() {
        let usb = |port: &str, id: &str| HostUsbDevice {
            port: port.to_owned(),
            hardware_id: id.parse().unwrap(),
            ..HostUsbDevice::default()
        };
        let booked = usb("1-4", "0781:5583").as_assigned();
        for (port, id, present) in
            [("1-4", "0781:5583", true), ("1-5", "0781:5583", false), ("1-4", "0781:0001", false)]
        {
            let reported = HostDevices { usb: vec![usb(port, id)], ..HostDevices::default() };
            let expected = BookedDeviceView { address: "1-4".to_owned(), present };
            assert_eq!(BookedDeviceView::of(&booked, Some(&reported)), expected);
        }
        assert!(!BookedDeviceView::of(&booked, None).present);
    }
}
