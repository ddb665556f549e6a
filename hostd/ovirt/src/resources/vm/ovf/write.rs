//! Writes the OVF of a VM or snapshot. It has nothing that a viewer of the VM cannot read otherwise.

use std::fmt::Write;

use serde_json::{Value, json};
use statemachine::state::{CpuModel, Disk, Nic, NicModel, VmSpec};
use statemachine::storage::DISK_PREFIX;

use super::super::settings::BIOS_TYPES;
use super::super::{Vm, attachments, boot, nics};
use super::{
    BOOT_DEVICES, BOOT_SEQUENCES, DISK_INTERFACES, ENUM_SETTINGS, MEMORY_SETTINGS, NIC_INTERFACES, RESOURCE_TYPE_CPU,
    RESOURCE_TYPE_DISK, RESOURCE_TYPE_MEMORY, RESOURCE_TYPE_NIC, SETTINGS, TOPOLOGY,
};
use crate::Result;
use crate::call::Call;
use crate::resources::{MIB, disk_snapshots, option_name};
use crate::site::{if_visible, uuid_from_name};
use crate::wire::Tree;

const RESOURCE_TYPE_OTHER: &str = "0";
const NAMESPACES: &str = r#"xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1/" xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData" xmlns:vssd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_VirtualSystemSettingData" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance""#;

/// Adds what `all_content` requests to an item of any collection.
pub(crate) async fn with_configuration(call: &Call, mut item: Value) -> Result<Value> {
    let (vm, snapshot) = match call.collection.path.as_str() {
        "vms" => (item.clone(), None),
        "vms/*/snapshots" => (Value::clone(&call.parent), Some(item.id())),
        _ => return Ok(item),
    };
    if let Some(text) = if_visible(render_envelope(call, vm, snapshot).await)?.flatten() {
        item.set("initialization/configuration", json!({"type": "ovf", "data": text}));
    }
    Ok(item)
}

/// `None` if the caller cannot see all disks, because a restore from a partial OVF would look complete.
async fn render_envelope(call: &Call, mut item: Value, snapshot: Option<&str>) -> Result<Option<String>> {
    let (vm, all_disks) = (Vm::load(call, item.id()).await?, call.items_by_id("disks").await?);
    let (mut spec, mut saved_disks) = (vm.spec.clone(), Vec::new());
    if let Some(id) = snapshot
        && let Some(snapshot_details) =
            disk_snapshots::load_snapshot_details(call, item.id()).await?.iter().find(|it| it.id.to_string() == id)
    {
        (spec, saved_disks) =
            (snapshot_details.spec.clone(), disk_snapshots::disks_in_snapshot(call, snapshot_details).await?);
        item = item.merged(hardware_elements(&spec));
    }
    let active_snapshot_id = uuid_from_name(format!("vm/{}/snapshot/active", vm.id));
    let (mut files, mut disks, mut items) = (String::new(), String::new(), String::new());
    for device in &spec.disks {
        let Some(id) = device.path.strip_prefix(DISK_PREFIX) else { continue };
        let Some(disk) = saved_disks.iter().find(|it| it.id() == id).or(all_disks.get(id)) else { return Ok(None) };
        let (file, bytes) = (format!("{id}/{}", disk.text("image_id")), &disk["provisioned_size"]);
        let _ = write!(files, r#"<File ovf:href="{file}" ovf:id="{}" ovf:size="{bytes}"/>"#, disk.text("image_id"));
        disks += &disk_element(&vm, device, disk, &file, snapshot.unwrap_or(&active_snapshot_id));
        let rasd_elements =
            [("Caption", disk.text("alias")), ("InstanceId", disk.text("image_id")), ("HostResource", &file)];
        items +=
            &hardware_item(RESOURCE_TYPE_DISK, &rasd_elements, &element("IsReadOnly", &device.read_only.to_string()));
    }
    for nic in &spec.nics {
        items += &nic_item(call, &vm, nic).await?;
    }
    let topology = TOPOLOGY.map(|(name, path)| (name, item.at(path).scalar().unwrap_or_default()));
    items += &hardware_item(RESOURCE_TYPE_CPU, &topology.each_ref().map(|(name, count)| (*name, count.as_str())), "");
    let memory = spec.memory_mib.to_string();
    items +=
        &hardware_item(RESOURCE_TYPE_MEMORY, &[("AllocationUnits", "MegaBytes"), ("VirtualQuantity", &memory)], "");
    if spec.tpm {
        items += &hardware_item(RESOURCE_TYPE_OTHER, &[], &element("Type", "tpm"));
    }
    let (id, settings, os_description) =
        (vm.id, render_settings(&item, &spec), element("Description", item.text("os/type")));
    Ok(Some(format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<ovf:Envelope {NAMESPACES} ovf:version=\"4.5.0.0\">\n\
         <References>{files}</References>\n\
         <Section xsi:type=\"ovf:DiskSection_Type\">{disks}</Section>\n\
         <Content ovf:id=\"out\" xsi:type=\"ovf:VirtualSystem_Type\">{settings}\n\
         <Section ovf:id=\"{id}\" xsi:type=\"ovf:OperatingSystemSection_Type\">{os_description}</Section>\n\
         <Section xsi:type=\"ovf:VirtualHardwareSection_Type\">\
         <System><vssd:VirtualSystemType>ENGINE 4.5.0.0</vssd:VirtualSystemType></System>\n{items}</Section>\n\
         </Content>\n</ovf:Envelope>\n"
    )))
}

/// The elements in which a snapshot can differ from its VM.
fn hardware_elements(spec: &VmSpec) -> Value {
    let serial = Some(&spec.smbios.serial).filter(|serial| !serial.is_empty());
    let guaranteed = if spec.guaranteed_memory_mib == 0 { spec.memory_mib } else { spec.guaranteed_memory_mib };
    json!({
        "cpu": {"topology": spec.topology()}, "high_availability": {"enabled": spec.highly_available},
        "bios": {"type": option_name(BIOS_TYPES, (spec.machine.has_uefi_variables(), spec.secure_boot))},
        "memory_policy": {"guaranteed": guaranteed * MIB, "max": spec.effective_max_memory_mib() * MIB},
        "serial_number": {"policy": serial.map_or("vm", |_| "custom"), "value": serial},
    })
}

fn escaped(text: &str) -> String {
    let mut out = String::new();
    crate::wire::escape(&mut out, text);
    // A parser turns these into spaces in an attribute.
    out.replace('\n', "&#10;").replace('\t', "&#9;")
}

fn element(name: &str, text: &str) -> String {
    format!("<{name}>{}</{name}>", escaped(text))
}

fn hardware_item(kind: &str, rasd_elements: &[(&str, &str)], extra_xml: &str) -> String {
    let rasd_elements: String =
        rasd_elements.iter().map(|(name, text)| element(&format!("rasd:{name}"), text)).collect();
    format!("<Item>{}{rasd_elements}{extra_xml}</Item>\n", element("rasd:ResourceType", kind))
}

fn render_settings(item: &Value, spec: &VmSpec) -> String {
    let texts = SETTINGS.map(|(name, path)| (name, item.at(path).scalar()));
    let sizes =
        MEMORY_SETTINGS.map(|(name, path)| (name, item.at(path).as_u64().map(|bytes| (bytes / MIB).to_string())));
    let choices = ENUM_SETTINGS.map(|(name, path, options)| {
        (name, options.iter().position(|it| item.at(path) == it).map(|index| index.to_string()))
    });
    let letter = |device: &Value| BOOT_DEVICES.iter().find(|(_, name)| device == name).map(|(letter, _)| *letter);
    let sequence: String = item.at("os/boot/devices/device").elements().iter().filter_map(letter).collect();
    let boot_and_cpu = [
        ("default_boot_sequence", BOOT_SEQUENCES.iter().position(|it| *it == sequence).map(|it| it.to_string())),
        ("UseHostCpu", Some(matches!(spec.cpu.model, CpuModel::Host | CpuModel::HostNested).to_string())),
    ];
    let entries = texts.into_iter().chain(sizes).chain(choices).chain(boot_and_cpu);
    entries.filter_map(|(name, text)| Some(element(name, &text?))).collect()
}

fn disk_element(vm: &Vm, device: &Disk, disk: &Value, file: &str, snapshot: &str) -> String {
    let gib = |name: &str| disk[name].as_u64().unwrap_or(0).div_ceil(1 << 30).to_string();
    let (interface, is_cow) = (attachments::interface_name(vm, device), disk["format"] == "cow");
    let format = match is_cow {
        true => "http://www.gnome.org/~markmc/qcow-image-format.html",
        false => "http://www.vmware.com/specifications/vmdk.html#sparse",
    };
    let flag = |value: bool| if value { "true" } else { "false" };
    let attributes = [
        ("diskId", disk.text("image_id")),
        ("size", &gib("provisioned_size")),
        ("actual_size", &gib("actual_size")),
        ("vm_snapshot_id", snapshot),
        // Every transfer has the whole content, so a restore needs no chain.
        ("parentRef", ""),
        ("fileRef", file),
        ("format", format),
        ("volume-format", if is_cow { "COW" } else { "RAW" }),
        ("volume-type", if disk["sparse"] == true { "Sparse" } else { "Preallocated" }),
        ("disk-interface", DISK_INTERFACES.iter().find(|it| Some(it.1) == interface).map_or("", |it| it.0)),
        ("read-only", flag(device.read_only)),
        ("shareable", flag(device.shareable)),
        ("boot", flag(boot::bootable_disk(vm).is_some_and(|it| it.path == device.path))),
        ("pass-discard", flag(device.discard == statemachine::state::Discard::Unmap)),
        ("disk-alias", disk.text("alias")),
        ("disk-description", disk.text("description")),
        ("wipe-after-delete", flag(disk["wipe_after_delete"] == true)),
    ];
    format!("<Disk{}/>", attributes.map(|(name, text)| format!(r#" ovf:{name}="{}""#, escaped(text))).concat())
}

async fn nic_item(call: &Call, vm: &Vm, nic: &Nic) -> Result<String> {
    let profiles = call.items_by_id("vnicprofiles").await?;
    let profile = profiles.values().find(|it| it["_network"] == nic.network && it["_profile"] == nic.profile_name());
    let networks = call.items_by_id("networks").await?;
    let network = networks.values().find(|it| it.key() == nic.network).map_or(nic.attachment(), |it| it.text("name"));
    let model = if nic.model == NicModel::E1000e { "e1000e" } else { "virtio" };
    let model = NIC_INTERFACES.iter().position(|it| *it == model).unwrap_or_default().to_string();
    let rasd_elements = [
        ("Name", nics::name(vm, nic)),
        ("OtherResourceType", profile.map_or(&*nic.profile, |it| it.text("name"))),
        ("ResourceSubType", &model),
        ("Connection", network),
        ("Linked", if nic.link_down { "false" } else { "true" }),
        ("MACAddress", &nic.effective_mac(vm.id).to_string()),
    ];
    Ok(hardware_item(RESOURCE_TYPE_NIC, &rasd_elements, ""))
}
