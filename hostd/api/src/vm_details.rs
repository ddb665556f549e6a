//! `GET /v1/vms/{vm}`: a VM's view, with the details that would make a list of 20,000 VMs too expensive.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use statemachine::state::{Vm, VmSpec};
use statemachine::storage::{DiskId, disks_of};
use statemachine::{State, VmId};

use crate::host_device::BookedDeviceView;
use crate::vm::VmView;

/// The response for a single VM.
#[derive(Debug, Clone, Serialize)]
pub struct VmDetails {
    #[serde(flatten)]
    vm: VmView,
    /// The fields of `spec` that differ in the running guest.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pending_changes: BTreeSet<String>,
    /// Why `vcpus`, `memory_mib` or `usb_devices` differs in the running or suspended guest.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pending_reasons: BTreeMap<String, String>,
    /// The disks and ISO images on storage domains, by their path in `spec`. A role on the VM alone does not permit
    /// reading them from `/v1/disks`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    stored_disks: BTreeMap<String, AttachedDisk>,
    /// The MAC address of each NIC, by its ID. `spec` omits those that are derived from the VM's ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    mac_addresses: BTreeMap<String, String>,
    /// The host devices of the running guest, by the ID of its PCI device, USB device or NIC.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    booked_devices: BTreeMap<String, BookedDeviceView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hotplug_limit: Option<HotplugLimit>,
    /// The running or suspended guest could not start again with the size in `spec`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    exceeds_hosts: bool,
    /// Why the VM's import keeps it from starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    import_hold: Option<String>,
}

/// The size to which a running or suspended guest can grow.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct HotplugLimit {
    pub vcpus: u32,
    pub memory_mib: u64,
}

impl HotplugLimit {
    fn of(state: &State, spec: &VmSpec) -> HotplugLimit {
        let memory_mib =
            if state.has_pci_passthrough(spec) { spec.memory_mib } else { spec.effective_max_memory_mib() };
        HotplugLimit { vcpus: spec.effective_max_vcpus(), memory_mib }
    }
}

#[derive(Debug, Clone, Serialize)]
struct AttachedDisk {
    name: String,
    /// 0 until the disk is created.
    bytes: u64,
}

impl VmDetails {
    pub fn of(state: &State, id: VmId, vm: &Vm) -> VmDetails {
        let view = VmView::of(state, id, vm);
        let pending_changes = match &vm.granted_spec {
            Some(running_spec) if view.spec_pending => {
                changed_fields(running_spec, &comparable_spec(&view, &vm.spec, running_spec))
            }
            _ => BTreeSet::new(),
        };
        let stored_disks = disks_of(&vm.spec).filter_map(|disk| Some((disk.path(), AttachedDisk::of(state, disk)?)));
        let mac_addresses =
            vm.spec.nics.iter().map(|nic| (nic.id.clone(), nic.effective_mac(id).to_string())).collect();
        let pending_reasons = statemachine::resize::pending_reasons(state, id, vm);
        let host_devices = vm.permit.and_then(|permit| state.host_devices.get(&permit.host));
        let bookings = state.device_assignments_of(id).iter();
        let booked_devices =
            bookings.map(|it| (it.id.clone(), BookedDeviceView::of(&it.device, host_devices))).collect();
        let hotplug_spec = state.active_or_suspended_spec(&id, vm).filter(|spec| spec.machine.is_version_3());
        let exceeds_hosts = !pending_reasons.is_empty() && statemachine::scheduler::exceeds_every_host(state, vm);
        VmDetails {
            vm: view,
            pending_changes,
            pending_reasons,
            stored_disks: stored_disks.collect(),
            mac_addresses,
            booked_devices,
            hotplug_limit: hotplug_spec.map(|spec| HotplugLimit::of(state, spec)),
            exceeds_hosts,
            import_hold: state.import_lock_reason(id),
        }
    }

    /// Replaces the spec, whose user data and unattend file are masked.
    pub fn set_decrypted_spec(&mut self, decrypted_spec: VmSpec) {
        self.vm.spec = decrypted_spec.into();
    }
}

impl AttachedDisk {
    fn of(state: &State, id: DiskId) -> Option<AttachedDisk> {
        let bytes = state.chain_of_disk(id).and_then(|chain| Some(chain.first()?.1.bytes)).unwrap_or(0);
        Some(AttachedDisk { name: state.disks.get(&id)?.name.clone(), bytes })
    }
}

/// The VM's spec without the differences that `State::has_pending_changes` ignores.
fn comparable_spec(view: &VmView, defined: &VmSpec, running: &VmSpec) -> VmSpec {
    let mut spec = match &view.run_once {
        Some(settings) => settings.spec_for_comparison(defined, running),
        None => defined.clone(),
    };
    if spec.cpu.model.can_resolve_to(running.cpu.model) {
        spec.cpu.model = running.cpu.model;
    }
    spec.migration = running.migration;
    spec.hotplugged = running.hotplugged;
    spec
}

/// Compares the JSON forms, so that a field that is added later is reported too.
fn changed_fields(before: &VmSpec, after: &VmSpec) -> BTreeSet<String> {
    let to_json_fields = |spec| match serde_json::to_value(spec) {
        Ok(Value::Object(to_json_fields)) => to_json_fields,
        _ => Map::new(),
    };
    // JSON has the same placeholder for every secret.
    let secrets = VmSpec::SECRET_FIELDS.into_iter().zip(before.secrets().into_iter().zip(after.secrets()));
    let secrets = secrets.filter(|(_, (old, new))| old != new).map(|(field, _)| field.to_owned());
    let (before, after) = (to_json_fields(before), to_json_fields(after));
    let changed = before.keys().chain(after.keys()).filter(|field| before.get(*field) != after.get(*field));
    changed.cloned().chain(secrets).collect()
}
