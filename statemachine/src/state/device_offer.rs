//! Which devices a host offers to guests, and which bookings exclude each other (ADR 70).

use super::{BookedDevice, DeviceSelector, HostPciDevice, HostUsbDevice, MappedDevice, State};
use crate::ids::{HostId, ProjectId};
use crate::reasons;

const BASE_CLASS_SHIFT: u32 = 16;

/// The base class of host, ISA and PCI-to-PCI bridges.
const BRIDGE_BASE_CLASS: u32 = 0x06;

impl BookedDevice {
    /// The PCI functions that are taken from the host.
    pub fn iommu_group(&self) -> &[String] {
        if let Self::Pci { group, .. } = self { group } else { &[] }
    }

    /// The device whose host driver provides this one.
    pub(crate) fn parent(&self) -> Option<&String> {
        match self {
            Self::Pci { vf, .. } => vf.as_ref().map(|vf| &vf.pf),
            Self::Mdev { parent, .. } => Some(parent),
            Self::Usb { controller, .. } => controller.as_ref(),
        }
    }

    /// Whether two bookings on one host cannot both exist, even for one VM.
    pub(crate) fn excludes(&self, other: &BookedDevice) -> bool {
        let takes_parent = |a: &Self, b: &Self| b.parent().is_some_and(|parent| a.iommu_group().contains(parent));
        let overlaps = match (self, other) {
            (Self::Pci { address, .. }, Self::Pci { address: other, .. }) => address == other,
            // The types of a parent share its resources in a way that only the driver knows.
            (
                Self::Mdev { parent, mdev_type, instance },
                Self::Mdev { parent: other, mdev_type: other_type, instance: other_instance },
            ) => parent == other && (mdev_type != other_type || instance == other_instance),
            // The booking of an unplugged device does not block its port, so that two devices can swap ports.
            (Self::Usb { port, hardware_id, .. }, Self::Usb { port: other, hardware_id: other_id, .. }) => {
                port == other && hardware_id == other_id
            }
            _ => false,
        };
        overlaps || takes_parent(self, other) || takes_parent(other, self)
    }

    /// Whether two VMs on one host cannot have these bookings.
    pub fn conflicts_with(&self, other: &BookedDevice) -> bool {
        self.excludes(other) || self.iommu_group().iter().any(|address| other.iommu_group().contains(address))
    }
}

impl HostUsbDevice {
    pub fn as_assigned(&self) -> BookedDevice {
        BookedDevice::Usb {
            port: self.port.clone(),
            hardware_id: self.hardware_id,
            controller: self.controller.clone(),
        }
    }

    /// Why no guest can get the device.
    pub fn unavailable_reason(&self) -> Option<String> {
        self.host_use_reason.as_ref().map(|why| reasons::device_used_by_host(why))
    }
}

/// Each device that an entry of a mapping selects, or the reason why it is not offered.
pub type DeviceCandidates<'a> = Box<dyn Iterator<Item = Result<BookedDevice, String>> + 'a>;

impl State {
    /// Why no guest can get this PCI function, regardless of bookings.
    pub fn pci_unavailable_reason(&self, host: HostId, device: &HostPciDevice) -> Option<String> {
        let devices = self.host_devices.get(&host)?;
        let desired_vfs = |pf: &String| self.vf_counts.get(&(host, pf.clone())).copied();
        let host_use_reason = |it: &HostPciDevice| {
            let mut attached = devices.usb.iter().filter(|usb| usb.controller.as_ref() == Some(&it.address));
            if let Some(why) =
                it.host_use_reason.as_ref().or_else(|| attached.find_map(|usb| usb.host_use_reason.as_ref()))
            {
                Some(reasons::device_used_by_host(why))
            } else if it.class >> BASE_CLASS_SHIFT == BRIDGE_BASE_CLASS {
                Some(reasons::DEVICE_IS_BRIDGE.to_owned())
            } else {
                let has_vfs = it.pf.as_ref().is_some_and(|pf| pf.enabled_vfs > 0 || desired_vfs(&it.address) > Some(0));
                has_vfs.then(|| reasons::DEVICE_HAS_VFS.to_owned())
            }
        };
        // Without a reset, queued writes would continue when the next guest enables bus mastering.
        let is_unresettable_storage = device.lacks_reset && device.is_storage_controller();
        host_use_reason(device)
            .or_else(|| device.iommu_group.is_none().then(|| reasons::DEVICE_LACKS_IOMMU.to_owned()))
            .or_else(|| is_unresettable_storage.then(|| reasons::DEVICE_LACKS_RESET.to_owned()))
            .or_else(|| self.pending_vf_count_reason(host, device))
            .or_else(|| {
                let group_member = devices.iommu_group_members(device).find(|it| host_use_reason(it).is_some())?;
                Some(reasons::iommu_group_shared(&group_member.address))
            })
    }

    /// Linux removes all VFs of a function to change their number.
    fn pending_vf_count_reason(&self, host: HostId, device: &HostPciDevice) -> Option<String> {
        let address = &device.vf.as_ref()?.pf;
        let desired = *self.vf_counts.get(&(host, address.clone()))?;
        let enabled = self.host_devices.get(&host)?.pci_at(address)?.pf.as_ref()?.enabled_vfs;
        (desired != enabled).then(|| reasons::VF_COUNT_PENDING.to_owned())
    }

    /// Never empty, and independent of bookings.
    pub fn device_candidates<'a>(&'a self, entry: &'a MappedDevice) -> DeviceCandidates<'a> {
        let mut offers = match self.selected_devices(entry) {
            Ok(offers) => offers.peekable(),
            Err(why) => return Box::new([Err(why)].into_iter()),
        };
        let absent = offers.peek().is_none().then(|| Err(reasons::DEVICE_ABSENT.to_owned()));
        Box::new(offers.chain(absent))
    }

    fn selected_devices<'a>(&'a self, entry: &'a MappedDevice) -> Result<DeviceCandidates<'a>, String> {
        let devices = self.host_devices.get(&entry.host).ok_or(reasons::DEVICE_ABSENT)?;
        let pci_device = entry.selector.pci_address().and_then(|address| devices.pci_at(address));
        if let Some((pci_device, expected)) =
            pci_device.zip(entry.hardware_id).filter(|(pci_device, id)| pci_device.hardware_id != *id)
        {
            return Err(reasons::device_replaced(&pci_device.hardware_id, &expected));
        }
        let pci_offer = move |device: &HostPciDevice| match self.pci_unavailable_reason(entry.host, device) {
            Some(why) => Err(why),
            None => Ok(BookedDevice::Pci {
                address: device.address.clone(),
                hardware_id: device.hardware_id,
                group: devices.iommu_group_members(device).map(|it| it.address.clone()).collect(),
                vf: device.vf.clone(),
                nic: None,
            }),
        };
        let usb_offer =
            |device: &HostUsbDevice| device.unavailable_reason().map_or_else(|| Ok(device.as_assigned()), Err);
        Ok(match &entry.selector {
            DeviceSelector::Pci(_) => Box::new(pci_device.into_iter().map(pci_offer)),
            DeviceSelector::Vfs(address) => {
                let pf = pci_device.ok_or(reasons::DEVICE_ABSENT)?.pf.as_ref().ok_or(reasons::DEVICE_LACKS_SRIOV)?;
                if pf.enabled_vfs == 0 {
                    return Err(reasons::VFS_DISABLED.to_owned());
                }
                let vfs = devices.pci.iter().filter(move |it| it.vf.as_ref().is_some_and(|vf| vf.pf == *address));
                Box::new(vfs.map(pci_offer))
            }
            DeviceSelector::Mdev { parent, mdev_type } => {
                if let Some(why) =
                    pci_device.and_then(|pci_device| self.pending_vf_count_reason(entry.host, pci_device))
                {
                    return Err(why);
                }
                let reported_type = devices.mdev_types.iter().find(|it| it.parent == *parent && it.name == *mdev_type);
                Box::new((0..reported_type.map_or(0, |it| it.capacity)).map(move |instance| {
                    Ok(BookedDevice::Mdev { parent: parent.clone(), mdev_type: mdev_type.clone(), instance })
                }))
            }
            DeviceSelector::UsbPort(port) => {
                Box::new(devices.usb.iter().filter(move |it| it.port == *port).map(usb_offer))
            }
            DeviceSelector::UsbId(id) => {
                Box::new(devices.usb.iter().filter(move |it| it.hardware_id == *id).map(usb_offer))
            }
        })
    }

    /// A cluster that is not isolated may use every mapping, as it may use the files and bridges of its hosts.
    pub fn project_may_use_mapping(&self, project: ProjectId, mapping: &str) -> bool {
        !self.is_isolated_project(project)
            || self.device_mappings.get(mapping).is_some_and(|it| it.projects.contains(&project))
    }
}
