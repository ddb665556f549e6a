//! The devices of hosts, and those of a VM. oVirt names one card of one host, and Quorate a device mapping, so a VM gets
//! the mapping that has the card. The ID of the VM's device keeps oVirt's name, by which Ansible finds it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use hostd_api::host_device::{DeviceMappingView, HostDevicesView};
use serde_json::{Value, json};
use statemachine::state::{DeviceBus, DeviceSelector, HardwareId, HostDeviceRequest};

use super::Vm;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

pub(super) fn collections() -> [Collection; 2] {
    [
        Collection::new("hosts/*/devices", "host_device", list_of_host),
        Collection::new("vms/*/hostdevices", "host_device", list).on_add(add).on_remove(remove),
    ]
}

/// libvirt's form, such as `pci_0000_03_00_0`.
fn libvirt_node_device_name(text: &str) -> String {
    text.replace([':', '.', '-'], "_")
}

/// As in oVirt, the id depends only on the name.
fn device_reference(text: &str) -> Value {
    let name = libvirt_node_device_name(text);
    json!({"id": uuid_from_name(format!("hostdevice/{name}")), "name": name})
}

fn render_inventory(view: &HostDevicesView) -> Vec<Value> {
    let model = |id: HardwareId, description: &str| {
        json!({
            "vendor": {"id": format!("{:#06x}", id.vendor)},
            "product": {"id": format!("{:#06x}", id.product), "name": description},
        })
    };
    let pci = view.pci.iter().map(|it| &it.device).map(|it| {
        let any_vf = it.vf.as_ref().map(|vf| DeviceSelector::Vfs(vf.pf.clone()));
        device_reference(&format!("pci_{}", it.address)).merged(model(it.hardware_id, &it.description)).merged(json!({
            "capability": "pci", "iommu_group": it.iommu_group,
            "virtual_functions": it.pf.as_ref().map(|pf| pf.total_vfs),
            "physical_function": it.vf.as_ref().map(|vf| device_reference(&format!("pci_{}", vf.pf))),
            "_selectors": [DeviceSelector::Pci(it.address.clone()), any_vf],
        }))
    });
    let usb = view.usb.iter().map(|it| &it.device).map(|it| {
        device_reference(&format!("usb_{}", it.port)).merged(model(it.hardware_id, &it.description)).merged(json!({
            "capability": "usb_device",
            "_selectors": [DeviceSelector::UsbPort(it.port.clone()), DeviceSelector::UsbId(it.hardware_id)],
        }))
    });
    pci.chain(usb).collect()
}

async fn inventory(call: &Call, host: &str) -> Result<Arc<Vec<Value>>> {
    let path = format!("hosts/{}/devices", percent_encoded(host));
    call.cached(&path, async { Ok(render_inventory(&call.read_item::<HostDevicesView>(&path).await?)) }).await
}

async fn list_of_host(call: Call) -> Result<Vec<Value>> {
    let devices = inventory(&call, call.parent.key()).await?;
    Ok(devices.iter().map(|it| it.clone().merged(json!({"host": reference("hosts", call.parent.id())}))).collect())
}

fn name_of(device: &HostDeviceRequest) -> String {
    let is_node_device =
        device.id != device.mapping && (device.id.starts_with("pci-") || device.id.starts_with("usb-"));
    if is_node_device { libvirt_node_device_name(&device.id) } else { device.mapping.clone() }
}

fn item_id(device: &HostDeviceRequest) -> String {
    uuid_from_name(format!("hostdevice/{}", device.id.replace('-', "_")))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let devices = vm.spec.host_devices().map(|it| {
        let capability = if vm.spec.pci_devices.contains(it) { "pci" } else { "usb_device" };
        json!({
            "id": item_id(it), "name": name_of(it), "_key": it.id, "capability": capability, "placeholder": false,
            "description": format!("device mapping {}", it.mapping), "vm": reference("vms", call.parent.id()),
        })
    });
    Ok(devices.collect())
}

/// Returns the device that the input names, and its bus.
async fn read_device_request(call: &Call, vm: &Vm) -> Result<(HostDeviceRequest, DeviceBus)> {
    let (element, requested) = match call.input.trimmed_text("id")? {
        Some(id) => ("id", id),
        None => ("name", call.input.required("name")?),
    };
    let host = call.optional_reference("host", "hosts").await?;
    let mappings = call.read_list::<DeviceMappingView>("device-mappings").await?;
    let request = |id: String, mapping: &DeviceMappingView| {
        (HostDeviceRequest { id, mapping: mapping.name.clone(), slot: None }, mapping.bus)
    };
    if let Some(mapping) = mappings.iter().find(|it| it.name == requested) {
        return Ok(request(vm.free_device_id("hostdev"), mapping));
    }
    let mut candidates = BTreeMap::new();
    for mapping in mappings.iter() {
        for entry in &mapping.devices {
            if host.as_ref().is_some_and(|host| host.key() != entry.host_name) {
                continue;
            }
            let devices = inventory(call, &entry.host_name).await?;
            if let Some(device) = devices.iter().find(|it| it.text(element) == requested)
                && device["_selectors"].elements().contains(&json!(entry.selector))
            {
                call.input.drop_unchanged(device);
                candidates.insert(mapping.name.clone(), request(device.text("name").replace('_', "-"), mapping));
            }
        }
    }
    let reason = match candidates.pop_first() {
        Some((_, only_match)) if candidates.is_empty() => return Ok(only_match),
        Some(_) => "matches devices of several device mappings; use the name of one mapping as `name`",
        None => {
            "matches no device of a device mapping; use the name of a mapping as `name`, or create one with `quorate \
             device-mapping create`"
        }
    };
    Err(call.input.invalid(element, reason))
}

/// Returns the field of the spec for `bus`, with its devices.
fn devices_on(vm: &Vm, bus: DeviceBus) -> (&'static str, Vec<HostDeviceRequest>) {
    match bus {
        DeviceBus::Pci => ("pci_devices", vm.spec.pci_devices.clone()),
        DeviceBus::Usb => ("usb_devices", vm.spec.usb_devices.clone()),
    }
}

async fn add(call: Call) -> Result<String> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let (device, bus) = read_device_request(&call, &vm).await?;
    if vm.spec.host_devices().any(|it| it.id == device.id) {
        return Err(Fault::conflict(format!("VM {} already has the device {}", vm.name, name_of(&device))));
    }
    let ((field, mut devices), id) = (devices_on(&vm, bus), item_id(&device));
    devices.push(device);
    call.patch(&vm.path(), json!({"spec": {field: devices}})).await?;
    Ok(id)
}

async fn remove(call: Call) -> Result {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let bus = if call.item["capability"] == "pci" { DeviceBus::Pci } else { DeviceBus::Usb };
    let (field, mut devices) = devices_on(&vm, bus);
    devices.retain(|it| it.id != call.item.key());
    call.patch(&vm.path(), json!({"spec": {field: devices}})).await
}
