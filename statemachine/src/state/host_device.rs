//! The PCI and USB devices of hosts, their site-wide names, and their bookings for guests (ADR 70).
//!
//! A host reports with `HostDeviceCommand::Report` whenever its devices differ from `State::host_devices`. It applies
//! [`State::vf_counts_on`] and [`State::device_assignments_of`].

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{HostDeviceRequest, Nic, State, Vm, VmSpec};
use crate::ids::{HostId, ProjectId, VmId};

const PROG_IF_BITS: u32 = 8;

const MASS_STORAGE_CLASSES: std::ops::RangeInclusive<u32> = 0x0100..=0x01ff;
const FIBRE_CHANNEL_CLASS: u32 = 0x0c04;
const PCI_BRIDGE_CLASS: u32 = 0x0604;

/// The devices of one host. Each list is without duplicates, and in a stable order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostDevices {
    pub pci: Vec<HostPciDevice>,
    pub mdev_types: Vec<MdevType>,
    pub usb: Vec<HostUsbDevice>,
}

/// The vendor ID, and the PCI device ID or USB product ID.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HardwareId {
    pub vendor: u16,
    pub product: u16,
}

/// A PCI function.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostPciDevice {
    /// As in sysfs, such as `0000:03:10.2`.
    pub address: String,
    pub hardware_id: HardwareId,
    /// The 24 bits of class, subclass and programming interface.
    pub class: u32,
    pub description: String,
    pub iommu_group: Option<u32>,
    /// Set if this is an SR-IOV virtual function.
    pub vf: Option<VirtualFunction>,
    /// Set if this is an SR-IOV physical function.
    pub pf: Option<PhysicalFunction>,
    /// Why the host itself needs the device. This does not affect its VFs and mediated devices.
    #[serde(rename = "host_use")]
    pub host_use_reason: Option<String>,
    /// The host's kernel has no method to reset this function alone.
    #[serde(default)]
    pub lacks_reset: bool,
}

impl HostPciDevice {
    /// Mass storage controllers and Fibre Channel adapters.
    pub fn is_storage_controller(&self) -> bool {
        let class = self.class >> PROG_IF_BITS;
        MASS_STORAGE_CLASSES.contains(&class) || class == FIBRE_CHANNEL_CLASS
    }
}

/// The position of an SR-IOV virtual function (VF).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VirtualFunction {
    /// The address of the physical function.
    pub pf: String,
    /// From 0.
    pub index: u16,
}

/// The SR-IOV capability of a physical function (PF).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PhysicalFunction {
    /// The network interface, if the function is a NIC.
    pub interface: Option<String>,
    pub total_vfs: u16,
    pub enabled_vfs: u16,
}

/// A type of mediated device (mdev) that a parent device can create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MdevType {
    /// The name in `/sys/class/mdev_bus`, which for a PCI function is its address.
    pub parent: String,
    /// The name in `mdev_supported_types`.
    pub name: String,
    pub description: String,
    /// The available instances, plus those that exist for guests of the site.
    pub capacity: u16,
}

/// A USB device other than a hub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostUsbDevice {
    /// The name in `/sys/bus/usb/devices`, such as `1-4.2`.
    pub port: String,
    pub hardware_id: HardwareId,
    pub description: String,
    /// The PCI address of the host controller.
    pub controller: Option<String>,
    /// Why the host itself needs the device.
    #[serde(rename = "host_use")]
    pub host_use_reason: Option<String>,
}

impl HostDevices {
    pub const FEATURE_LEVEL: u32 = 13;
    pub const MAX_PCI: usize = 1024;
    pub const MAX_MDEV_TYPES: usize = 512;
    pub const MAX_USB: usize = 128;
    /// The limit in bytes of each name, description and reason. None may contain a control character.
    pub const MAX_TEXT: usize = 96;

    pub fn pci_at(&self, address: &str) -> Option<&HostPciDevice> {
        self.pci.iter().find(|device| device.address == address)
    }

    /// The functions that the host loses when a guest gets `device`: its IOMMU group, without PCI-to-PCI bridges.
    pub fn iommu_group_members<'a>(
        &'a self,
        device: &HostPciDevice,
    ) -> impl Iterator<Item = &'a HostPciDevice> + use<'a> {
        let group = device.iommu_group;
        self.pci.iter().filter(move |it| {
            group.is_some() && it.iommu_group == group && it.class >> PROG_IF_BITS != PCI_BRIDGE_CLASS
        })
    }
}

impl fmt::Display for HardwareId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}:{:04x}", self.vendor, self.product)
    }
}

impl FromStr for HardwareId {
    type Err = String;

    fn from_str(text: &str) -> Result<HardwareId, String> {
        let is_id = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parse_id = |part: &str| u16::from_str_radix(part, 16).ok().filter(|_| is_id(part));
        let parts = text.split_once(':');
        let parsed = parts
            .and_then(|(vendor, product)| Some(HardwareId { vendor: parse_id(vendor)?, product: parse_id(product)? }));
        parsed.ok_or_else(|| format!("{text:?} is not VENDOR:PRODUCT in hexadecimal, such as 0781:5583"))
    }
}

/// Interchangeable devices on any number of hosts. VMs refer to it by name, so it cannot be renamed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceMapping {
    pub bus: DeviceBus,
    pub description: String,
    /// Empty if all of its hosts were removed.
    pub devices: Vec<MappedDevice>,
    /// The created projects and isolated clusters whose VMs may use it.
    pub projects: BTreeSet<ProjectId>,
}

/// The bus on which a guest sees a host device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeviceBus {
    Pci,
    Usb,
}

/// One entry of a device mapping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MappedDevice {
    pub host: HostId,
    pub selector: DeviceSelector,
    /// The card that had the PCI address when the entry was added. Another card at that address is not offered.
    pub hardware_id: Option<HardwareId>,
}

/// Selects devices of one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeviceSelector {
    /// The PCI function at this address.
    Pci(String),
    /// Any VF of the physical function at this address.
    Vfs(String),
    /// A new mediated device.
    Mdev { parent: String, mdev_type: String },
    /// Any device in this USB port.
    UsbPort(String),
    /// Any USB device with this vendor and product.
    UsbId(HardwareId),
}

impl DeviceMapping {
    pub(crate) const MAX: usize = 1000;
    pub(crate) const MAX_DEVICES: usize = 1024;
}

impl DeviceBus {
    pub fn as_str(self) -> &'static str {
        match self {
            DeviceBus::Pci => "PCI",
            DeviceBus::Usb => "USB",
        }
    }
}

impl DeviceSelector {
    /// The parent of a mediated device may also be a name that no PCI function has.
    pub(crate) fn pci_address(&self) -> Option<&String> {
        match self {
            Self::Pci(address) | Self::Vfs(address) | Self::Mdev { parent: address, .. } => Some(address),
            Self::UsbPort(_) | Self::UsbId(_) => None,
        }
    }

    pub fn bus(&self) -> DeviceBus {
        match self {
            Self::Pci(_) | Self::Vfs(_) | Self::Mdev { .. } => DeviceBus::Pci,
            Self::UsbPort(_) | Self::UsbId(_) => DeviceBus::Usb,
        }
    }
}

/// The syntax of `quorate device-mapping create --device`.
impl fmt::Display for DeviceSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pci(address) => write!(f, "pci={address}"),
            Self::Vfs(address) => write!(f, "vfs={address}"),
            Self::Mdev { parent, mdev_type } => write!(f, "mdev={parent}/{mdev_type}"),
            Self::UsbPort(port) => write!(f, "usb-port={port}"),
            Self::UsbId(id) => write!(f, "usb={id}"),
        }
    }
}

/// One host device that is booked for a guest, on the host of its permit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceBooking {
    /// The ID of the VM's PCI device, USB device or NIC. A NIC with a booking gets no tap and no emulated device.
    pub id: String,
    pub mapping: String,
    /// The guest's PCI slot or USB port.
    pub slot: u8,
    pub device: BookedDevice,
}

/// The host's side of a booking.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BookedDevice {
    Pci {
        address: String,
        hardware_id: HardwareId,
        /// The addresses in its IOMMU group, including its own. No other VM gets any of them.
        group: Vec<String>,
        vf: Option<VirtualFunction>,
        /// Set if the function is a VF that serves as a NIC of the VM.
        nic: Option<VfSettings>,
    },
    /// The host creates the device. `instance` distinguishes the bookings of one parent.
    Mdev { parent: String, mdev_type: String, instance: u16 },
    /// The guest gets the device while this port has one with this ID. A report of a replugged device changes the
    /// booking.
    Usb { port: String, hardware_id: HardwareId, controller: Option<String> },
}

/// What the physical function enforces for a VF, in addition to the check of source MAC addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VfSettings {
    /// The network interface of the physical function.
    pub pf_interface: String,
    #[schema(value_type = String, example = "52:54:00:12:34:56")]
    pub mac: MacAddr,
    /// `None`: untagged.
    pub vlan: Option<u16>,
}

impl DeviceBooking {
    /// The entry of `VmSpec::usb_devices` that the booking serves.
    pub(crate) fn usb_request(&self) -> Option<HostDeviceRequest> {
        let request =
            || HostDeviceRequest { id: self.id.clone(), mapping: self.mapping.clone(), slot: Some(self.slot) };
        matches!(self.device, BookedDevice::Usb { .. }).then(request)
    }
}

impl fmt::Display for BookedDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pci { address, .. } => f.write_str(address),
            Self::Mdev { parent, mdev_type, .. } => write!(f, "{parent}/{mdev_type}"),
            Self::Usb { port, .. } => f.write_str(port),
        }
    }
}

impl State {
    /// The devices that are booked with the VM's permit. Only the USB devices change while the permit lasts.
    pub fn device_assignments_of(&self, vm: VmId) -> &[DeviceBooking] {
        self.device_assignments.get(&vm).map_or(&[], Vec::as_slice)
    }

    pub fn device_assignments_on(&self, host: HostId) -> impl Iterator<Item = (VmId, &DeviceBooking)> {
        self.permits_on(host).flat_map(|(vm, ..)| self.device_assignments_of(vm).iter().map(move |it| (vm, it)))
    }

    /// The number of VFs that an admin has set, by the address of the physical function. The host leaves others alone.
    pub fn vf_counts_on(&self, host: HostId) -> impl Iterator<Item = (&str, u16)> {
        let entries = self.vf_counts.iter_from((host, String::new()));
        entries
            .take_while(move |((entry_host, _), _)| *entry_host == host)
            .map(|((_, pf), count)| (pf.as_str(), *count))
    }

    /// The mapping from which the NIC's profile takes a VF. It cannot change while a guest has the NIC.
    pub fn vf_mapping_of(&self, nic: &Nic) -> Option<&str> {
        self.vf_profiles.get(&nic.network)?.get(nic.profile_name()).map(String::as_str)
    }

    /// Whether a host device can write to the guest's memory, which therefore is locked.
    pub fn has_pci_passthrough(&self, spec: &VmSpec) -> bool {
        !spec.pci_devices.is_empty() || spec.nics.iter().any(|nic| self.vf_mapping_of(nic).is_some())
    }

    /// The ID of a device whose state is in the host's hardware, so that the guest cannot be migrated or saved.
    pub fn first_host_device<'a>(&self, spec: &'a VmSpec) -> Option<&'a str> {
        let vfs = spec.nics.iter().filter(|nic| self.vf_mapping_of(nic).is_some()).map(|nic| nic.id.as_str());
        spec.host_devices().map(|device| device.id.as_str()).chain(vfs).next()
    }

    /// [`State::first_host_device`] of the running guest.
    pub fn held_host_device<'a>(&self, vm: &'a Vm) -> Option<&'a str> {
        self.first_host_device(vm.granted_spec.as_ref()?)
    }
}
