//! The devices of hosts, device mappings, and the VMs that request them.

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::state::DeviceBus;

use super::projects::project;
use super::{GeneratorContext, generators};

const GPU: &str = "0000:01:00.0";
const AUDIO: &str = "0000:01:00.1";
const PF: &str = "0000:02:00.0";
const VF: &str = "0000:02:10.0";
const XHCI: &str = "0000:04:00.0";

generators! { draw;
    "HostDevice.Report" System 4, it = draw.report_as_host(draw.host()?)? => {
        "host": it.host, "boot": it.boot, "devices": device_inventory(draw),
    };
    "HostDevice.SetVfCount" Infrastructure 1 => {
        "host": draw.pick_key(&draw.state.host_devices)?, "address": PF, "count": 1 + draw.next_below(2),
    };
    "HostDevice.CreateMapping" Infrastructure 4 => {"name": draw.random_name("device"), "change": mapping_change(draw)?};
    "HostDevice.ChangeMapping" Infrastructure 3 => {
        "name": draw.pick_name(&draw.state.device_mappings)?, "change": mapping_change(draw)?,
    };
    "HostDevice.DeleteMapping" Infrastructure 1 => {"name": draw.pick_name(&draw.state.device_mappings)?};
    "HostDevice.SetVfProfile" Infrastructure 2 => {
        "network": draw.pick_name(&draw.state.physical_networks)?,
        "profile": "sriov",
        "mapping": draw.pick_name(&draw.state.device_mappings)?,
    };
}

/// The USB device changes its port between reports, or is unplugged.
fn device_inventory(draw: &GeneratorContext<'_>) -> Value {
    let id = json!({"vendor": 1, "product": 2});
    let mut pci = [(GPU, 1), (AUDIO, 1), (PF, 2), (VF, 3), (XHCI, 4)].map(|(address, group)| {
        json!({"address": address, "hardware_id": id, "class": 0, "description": "", "iommu_group": group})
    });
    pci[2]["pf"] = json!({"interface": "eth1", "total_vfs": 2, "enabled_vfs": 1});
    pci[3]["vf"] = json!({"pf": PF, "index": 0});
    let usb = json!({"port": draw.pick(["1-1", "1-2"]), "hardware_id": id, "description": "", "controller": XHCI});
    json!({
        "pci": pci,
        "mdev_types": [
            {"parent": GPU, "name": "half", "description": "", "capacity": 2},
            {"parent": GPU, "name": "whole", "description": "", "capacity": 1},
        ],
        "usb": Vec::from_iter((!draw.one_in(5)).then_some(usb)),
    })
}

fn mapping_change(draw: &GeneratorContext<'_>) -> Option<Value> {
    let selector = draw.pick([
        json!({"pci": GPU}),
        json!({"pci": AUDIO}),
        json!({"pci": VF}),
        json!({"pci": XHCI}),
        json!({"vfs": PF}),
        json!({"mdev": {"parent": GPU, "mdev_type": draw.pick(["half", "whole"])}}),
        json!({"usb_port": "1-1"}),
        json!({"usb_id": {"vendor": 1, "product": 2}}),
    ])?;
    let mut add = Vec::from_iter(draw.state.host_devices.iter().map(|(host, _)| json!([host, selector])));
    let remove = Vec::from_iter(add.pop_if(|_| draw.one_in(6)));
    Some(json!({"add": add, "remove": remove, "grant": [project(draw)?, project(draw)?], "revoke": [project(draw)?]}))
}

/// The fields of a `VmSpecChange` that adds or removes a host device.
pub(super) fn device_spec_change(draw: &GeneratorContext<'_>, vm: VmId) -> Option<Value> {
    let (state, name) = (draw.state, draw.pick_name(&draw.state.device_mappings)?);
    let field = if state.device_mappings.get(name)?.bus == DeviceBus::Pci { "pci_devices" } else { "usb_devices" };
    let devices = Vec::from_iter((!draw.one_in(4)).then(|| json!({"id": name, "mapping": name})));
    let machine = state.vms.get(&vm)?.spec.machine.newest_at(state.feature_level());
    Some(json!({"machine": {"Later": {"machine": machine}}, "fields": {field: devices}}))
}
