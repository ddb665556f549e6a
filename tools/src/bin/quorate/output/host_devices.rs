//! The tables of host devices and device mappings.

use hostd_api::host_device::{DeviceMappingView, HostDevicesView, PciDeviceView};
use hostd_api::read::{Item, List};

use super::table::{Table, or_dash};
use super::{Show, Tabular};

fn cell(text: &str) -> String {
    or_dash(Some(text).filter(|text| !text.is_empty()))
}

fn sriov(view: &PciDeviceView) -> Option<String> {
    if let Some(vf) = &view.device.vf {
        return Some(format!("VF {} of {}", vf.index, vf.pf));
    }
    let pf = view.device.pf.as_ref()?;
    let mut parts = Vec::from_iter(pf.interface.clone());
    parts.push(format!("{} of {} VFs", pf.enabled_vfs, pf.total_vfs));
    parts.extend(view.desired_vfs.filter(|count| *count != pf.enabled_vfs).map(|count| format!("{count} requested")));
    Some(parts.join(", "))
}

impl Tabular for Item<HostDevicesView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["DEVICE", "ID", "GROUP", "DESCRIPTION", "DETAILS", "VMS", "UNAVAILABLE"]);
        for view in &self.item.pci {
            table.row(vec![
                format!("pci={}", view.device.address),
                view.device.hardware_id.to_string(),
                or_dash(view.device.iommu_group),
                cell(&view.device.description),
                or_dash(sriov(view)),
                cell(&view.vms.join(", ")),
                or_dash(view.unavailable.as_ref()),
            ]);
        }
        for view in &self.item.mdev_types {
            table.row(vec![
                format!("mdev={}/{}", view.device.parent, view.device.name),
                cell(""),
                cell(""),
                cell(&view.device.description),
                format!("capacity {}", view.device.capacity),
                cell(&view.vms.join(", ")),
                cell(""),
            ]);
        }
        for view in &self.item.usb {
            table.row(vec![
                format!("usb-port={}", view.device.port),
                view.device.hardware_id.to_string(),
                cell(""),
                cell(&view.device.description),
                or_dash(view.device.controller.as_ref().map(|address| format!("on {address}"))),
                cell(&view.vms.join(", ")),
                or_dash(view.unavailable.as_ref()),
            ]);
        }
        table
    }
}

fn mapping_table(mappings: &[DeviceMappingView]) -> Table {
    let mut table = Table::with_header(&["NAME", "BUS", "FREE", "PROJECTS", "PROFILES", "DESCRIPTION"]);
    for mapping in mappings {
        table.row(vec![
            mapping.name.clone(),
            mapping.bus.as_str().to_owned(),
            mapping.free.to_string(),
            cell(&mapping.projects.join(", ")),
            cell(&mapping.profiles.join(", ")),
            cell(&mapping.description),
        ]);
    }
    table.sorted()
}

impl Tabular for List<DeviceMappingView> {
    fn to_table(&self) -> Table {
        mapping_table(&self.items)
    }
}

impl Show for Item<DeviceMappingView> {
    fn table(&self) -> String {
        let fields = mapping_table(std::slice::from_ref(&self.item)).into_fields().render();
        let mut table = Table::with_header(&["HOST", "DEVICE", "FREE", "VMS", "UNAVAILABLE"]);
        for entry in &self.item.devices {
            table.row(vec![
                entry.host_name.clone(),
                entry.selector.to_string(),
                format!("{} of {}", entry.free, entry.total),
                cell(&entry.vms.join(", ")),
                or_dash(entry.unavailable.as_ref()),
            ]);
        }
        if self.item.devices.is_empty() { fields } else { format!("{fields}\n{}", table.sorted().render()) }
    }
}
