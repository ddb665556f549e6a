//! `quorate device-mapping ...`, `quorate host devices` and `quorate host set-vfs`.

use clap::{ArgGroup, Args, Subcommand};
use hostd_api::host_device::{
    DeviceMappingBody, DeviceMappingView, HostDevicesView, MappedDeviceBody, PciDeviceView, VfCountBody,
};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::spec::VmSpecBody;
use statemachine::state::{DeviceSelector, HostDeviceRequest};

use super::Context;
use crate::commands::job::print_success;
use crate::commands::vm::args::devices::{parse_slot, reject_duplicates};
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, or_dash};

#[derive(Debug, Subcommand)]
pub(crate) enum DeviceMappingCommand {
    /// List device mappings
    #[command(after_help = "Example:\n  quorate device-mapping list")]
    List,
    /// Show the devices of a mapping, and the VMs that have them
    #[command(after_help = "Example:\n  quorate device-mapping show nvme")]
    Show { name: String },
    /// Create a site-wide name for interchangeable PCI or USB devices
    #[command(after_help = "Example:\n  quorate device-mapping create nvme --device n1,pci=0000:03:00.0")]
    Create {
        name: String,
        /// Devices of one host; repeatable
        ///
        /// `pci=ADDRESS` is one PCI function, and `vfs=ADDRESS` any virtual function of it. `mdev=PARENT/TYPE` is a new
        /// mediated device. `usb-port=PORT` is any device in that port, and `usb=VENDOR:PRODUCT` any device of that
        /// model. `quorate host devices` lists the values.
        #[arg(long, required = true, value_name = "HOST,KIND=VALUE", value_parser = parse_entry)]
        device: Vec<MappedDeviceBody>,
        /// Project or isolated cluster that may use it; repeatable
        #[arg(long, value_name = "PROJECT")]
        grant: Vec<String>,
        /// One line of text
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Change a mapping; running guests keep their devices
    #[command(after_help = "Example:\n  quorate device-mapping set nvme --add-device n2,pci=0000:81:00.0 --grant shop")]
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Set {
        name: String,
        /// Add devices, or accept the card that has replaced one; repeatable
        #[arg(long, group = "change", value_name = "HOST,KIND=VALUE", value_parser = parse_entry)]
        add_device: Vec<MappedDeviceBody>,
        /// Remove devices; repeatable
        #[arg(long, group = "change", value_name = "HOST,KIND=VALUE", value_parser = parse_entry)]
        remove_device: Vec<MappedDeviceBody>,
        /// Project or isolated cluster that may use it; repeatable
        #[arg(long, group = "change", value_name = "PROJECT")]
        grant: Vec<String>,
        /// Project whose VMs no longer start with it; repeatable
        #[arg(long, group = "change", value_name = "PROJECT")]
        revoke: Vec<String>,
        /// One line of text; '' clears it
        #[arg(long, group = "change", value_name = "TEXT")]
        description: Option<String>,
    },
    /// Delete a mapping that no VM, snapshot, template or NIC profile uses
    #[command(after_help = "Example:\n  quorate device-mapping delete nvme")]
    Delete { name: String },
}

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct HostDeviceArgs {
    /// PCI device of the host: MAPPING[,id=NAME][,slot=N]; repeatable, replaces all. `none` clears them
    ///
    /// See `quorate device-mapping list`. The ID is the mapping's name by default. A VM has at most 16, and gets them
    /// at its next start. It then cannot migrate or suspend, and all of its memory is guaranteed.
    #[arg(long, value_name = "DEVICE", value_parser = parse_request)]
    pci_device: Vec<HostDeviceRequest>,
    /// USB device of the host: MAPPING[,id=NAME][,slot=N]; repeatable, replaces all. `none` clears them
    ///
    /// The slot is the guest's port, from 1 to 4. A running guest gets or loses the devices immediately, and cannot
    /// migrate or suspend while it has one.
    #[arg(long, value_name = "DEVICE", value_parser = parse_request)]
    usb_device: Vec<HostDeviceRequest>,
    /// Remove all PCI devices
    #[arg(long, conflicts_with = "pci_device", hide = true)]
    no_pci_devices: bool,
    /// Remove all USB devices
    #[arg(long, conflicts_with = "usb_device", hide = true)]
    no_usb_devices: bool,
}

impl HostDeviceArgs {
    pub(crate) fn apply(self, spec: &mut VmSpecBody) {
        if self.no_pci_devices || !self.pci_device.is_empty() {
            spec.pci_devices = Some(self.pci_device);
        }
        if self.no_usb_devices || !self.usb_device.is_empty() {
            spec.usb_devices = Some(self.usb_device);
        }
    }
}

fn parse_request(text: &str) -> Result<HostDeviceRequest, String> {
    let invalid = |why: String| format!("{why}; expected MAPPING[,id=NAME][,slot=N]");
    reject_duplicates(text, &[]).map_err(invalid)?;
    let (mut mapping, mut id, mut slot) = (None, None, None);
    for part in text.split(',') {
        match part.split_once('=').unwrap_or(("mapping", part)) {
            ("mapping", value) if mapping.is_none() => mapping = Some(value),
            ("id", value) => id = Some(value),
            ("slot", value) => slot = Some(parse_slot(value).map_err(invalid)?),
            _ => return Err(invalid(format!("unknown option {part:?}"))),
        }
    }
    let mapping = mapping.ok_or_else(|| invalid("the device has no mapping".to_owned()))?;
    if mapping.contains([':', '/']) {
        return Err(format!(
            "{mapping} is a host device, but a VM needs the name of a device mapping; choose one from `quorate \
             device-mapping list`, or add one with `quorate device-mapping create`"
        ));
    }
    Ok(HostDeviceRequest { id: id.unwrap_or(mapping).to_owned(), mapping: mapping.to_owned(), slot })
}

/// Adds the domain, which `lspci` omits.
pub(crate) fn full_pci_address(text: &str) -> String {
    let domain = if text.matches(':').count() == 1 { "0000:" } else { "" };
    format!("{domain}{}", text.to_ascii_lowercase())
}

fn parse_entry(text: &str) -> Result<MappedDeviceBody, String> {
    const SYNTAX_HINT: &str =
        "expected a host, a comma, and pci=ADDRESS, vfs=ADDRESS, mdev=PARENT/TYPE, usb-port=PORT or usb=VENDOR:PRODUCT";
    let (host, selector) = text.split_once(',').filter(|(_, rest)| !rest.contains(',')).ok_or(SYNTAX_HINT)?;
    let selector = match selector.split_once('=').ok_or(SYNTAX_HINT)? {
        ("pci", address) => DeviceSelector::Pci(full_pci_address(address)),
        ("vfs", address) => DeviceSelector::Vfs(full_pci_address(address)),
        ("mdev", value) => {
            let (parent, mdev_type) = value.split_once('/').ok_or(SYNTAX_HINT)?;
            DeviceSelector::Mdev { parent: parent.to_owned(), mdev_type: mdev_type.to_owned() }
        }
        ("usb-port", port) => DeviceSelector::UsbPort(port.to_owned()),
        ("usb", id) => DeviceSelector::UsbId(id.parse()?),
        _ => return Err(SYNTAX_HINT.to_owned()),
    };
    Ok(MappedDeviceBody { host: host.to_owned(), selector })
}

pub(crate) async fn list(context: &Context, host: &str) -> Result<(), Failure> {
    let devices = context.client.call(routes::hosts_devices_show(host)).await?;
    output::show(context.format, &devices)
}

pub(crate) async fn set_vfs(context: &Context, host: &str, address: &str, count: u16) -> Result<(), Failure> {
    let body = VfCountBody { address: full_pci_address(address), count };
    let response = context.client.call(routes::hosts_vfs_set(host, &body)).await?;
    print_success(context, &response, &format!("number of VFs of {address} on host {host} set to {count}"))?;
    output::advise(context.format, &format!("`quorate host devices {host}` shows when the host has applied it"));
    Ok(())
}

pub(crate) async fn run(context: &Context, command: DeviceMappingCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        DeviceMappingCommand::List => {
            let mappings = client.call(routes::device_mappings_list()).await?;
            output::show(context.format, &mappings)
        }
        DeviceMappingCommand::Show { name } => {
            output::show(context.format, &listed::find::<DeviceMappingView>(context, &name).await?)
        }
        DeviceMappingCommand::Create { name, device, grant, description } => {
            let body = DeviceMappingBody { description, add_devices: device, grant, ..Default::default() };
            let response = client.call(routes::device_mappings_create(&name, &body)).await?;
            print_success(context, &response, &format!("device mapping {name} created"))
        }
        DeviceMappingCommand::Set { name, add_device, remove_device, grant, revoke, description } => {
            let body = DeviceMappingBody {
                description,
                add_devices: add_device,
                remove_devices: remove_device,
                grant,
                revoke,
            };
            let response = client.call(routes::device_mappings_change(&name, &body)).await?;
            print_success(context, &response, &format!("device mapping {name} updated"))
        }
        DeviceMappingCommand::Delete { name } => {
            let response = client.call(routes::device_mappings_remove(&name)).await?;
            print_success(context, &response, &format!("device mapping {name} deleted"))
        }
    }
}

fn text_or_dash(text: &str) -> String {
    or_dash(Some(text).filter(|text| !text.is_empty()))
}

fn sriov_summary(view: &PciDeviceView) -> Option<String> {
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
                text_or_dash(&view.device.description),
                or_dash(sriov_summary(view)),
                text_or_dash(&view.vms.join(", ")),
                or_dash(view.unavailable.as_ref()),
            ]);
        }
        for view in &self.item.mdev_types {
            table.row(vec![
                format!("mdev={}/{}", view.device.parent, view.device.name),
                text_or_dash(""),
                text_or_dash(""),
                text_or_dash(&view.device.description),
                format!("capacity {}", view.device.capacity),
                text_or_dash(&view.vms.join(", ")),
                text_or_dash(""),
            ]);
        }
        for view in &self.item.usb {
            table.row(vec![
                format!("usb-port={}", view.device.port),
                view.device.hardware_id.to_string(),
                text_or_dash(""),
                text_or_dash(&view.device.description),
                or_dash(view.device.controller.as_ref().map(|address| format!("on {address}"))),
                text_or_dash(&view.vms.join(", ")),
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
            text_or_dash(&mapping.projects.join(", ")),
            text_or_dash(&mapping.profiles.join(", ")),
            text_or_dash(&mapping.description),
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
                text_or_dash(&entry.vms.join(", ")),
                or_dash(entry.unavailable.as_ref()),
            ]);
        }
        if self.item.devices.is_empty() { fields } else { format!("{fields}\n{}", table.sorted().render()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_parsed_as_they_are_shown() {
        for text in ["pci=0000:03:00.0", "vfs=0000:04:00.1", "mdev=mtty/mtty-2", "usb-port=1-4.2", "usb=0781:558a"] {
            assert_eq!(parse_entry(&format!("n1,{text}")).unwrap().selector.to_string(), text);
        }
        assert_eq!(parse_entry("n1,pci=3B:00.0"), parse_entry("n1,pci=0000:3b:00.0"));
        for text in ["n1", "pci=03:00.0", "n1,gpu=1", "n1,mdev=mtty", "n1,usb=781:5583", "n1,usb-port=1-1,usb-port=1-2"]
        {
            assert!(parse_entry(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_request_has_one_mapping() {
        let request = |id: &str, slot| Ok(HostDeviceRequest { id: id.to_owned(), mapping: "gpu".to_owned(), slot });
        assert_eq!(parse_request("gpu"), request("gpu", None));
        assert_eq!(parse_request("gpu,id=second,slot=9"), request("second", Some(9)));
        for device in ["ffff:5583", "0000:03:00.0,id=gpu", "mtty/mtty-2"] {
            assert!(parse_request(device).unwrap_err().contains("device-mapping create"), "{device}");
        }
        assert!(parse_request("gpu,nvme").is_err() && parse_request("id=a").is_err());
    }
}
