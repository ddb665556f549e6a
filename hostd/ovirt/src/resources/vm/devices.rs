//! The CD-ROM drive, the watchdog and the interfaces that the guest reports.

use serde_json::{Value, json};
use statemachine::state::OnWatchdog;
use statemachine::storage::DISK_PREFIX;

use super::Vm;
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::resources::{ZERO_ID, option_name};
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference};

const WATCHDOG_ACTIONS: &[(&str, OnWatchdog)] = &[
    ("reset", OnWatchdog::Reset),
    ("poweroff", OnWatchdog::PowerOff),
    ("pause", OnWatchdog::Pause),
    ("dump", OnWatchdog::InjectNmi),
    ("none", OnWatchdog::None),
];
/// Every machine has the device. This hides it while it has no action.
pub(super) const WATCHDOG_REMOVED_KEY: &str = "ovirt/watchdog_removed";

pub(super) fn collections() -> Vec<Collection> {
    let insert = |call| async { change_medium(call).await.map(|()| ZERO_ID.to_owned()) };
    let list_for_vm = |call: Call| async move { reported_devices(&call, call.parent.id()).await };
    let list_for_nic = |call: Call| async move {
        let devices = reported_devices(&call, call.parent["vm"].id()).await?;
        Ok(devices.into_iter().filter(|it| it["mac"] == call.parent["mac"]).collect())
    };
    vec![
        Collection::new("vms/*/cdroms", "cdrom", list_cdroms)
            .always_read(&["file"])
            .on_add(insert)
            .on_update(change_medium),
        Collection::new("vms/*/watchdogs", "watchdog", list_watchdogs)
            .on_add(add_watchdog)
            .on_update(change_watchdog)
            .on_remove(|call: Call| async move { set_watchdog(&call, Some(OnWatchdog::None), "true").await }),
        Collection::new("vms/*/reporteddevices", "reported_device", list_for_vm),
        Collection::new("vms/*/nics/*/reporteddevices", "reported_device", list_for_nic),
    ]
}

/// oVirt's VMs have exactly one drive.
async fn list_cdroms(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let medium = vm.spec.cdroms.first().filter(|path| !path.is_empty());
    let file = medium.map(|path| json!({"id": path.trim_start_matches(DISK_PREFIX)}));
    Ok(vec![json!({"id": ZERO_ID, "file": file, "vm": reference("vms", vm.id)})])
}

/// Consumes a `file`, whose id is that of a disk, or its name as on an ISO domain. An empty path means no medium.
pub(super) async fn read_medium(call: &Call, path: &str) -> Result<Option<String>> {
    let Some(file) = call.input.trimmed_text(&format!("{path}/id"))? else {
        return Ok(call.input.has(path).then(String::new));
    };
    let by_alias = call.items_where("disks", |it| it["name"] == file && it["content_type"] == "iso").await?;
    Ok(Some(format!("{DISK_PREFIX}{}", if let [disk] = &by_alias[..] { disk.id() } else { &file })))
}

async fn change_medium(call: Call) -> Result {
    let (vm, applies_to_running_guest) = (Vm::load(&call, call.parent.id()).await?, call.input.is_set("?current")?);
    let Some(medium) = read_medium(&call, "file").await? else { return Ok(()) };
    let has_run_once_media = vm.run_once.as_ref().is_some_and(|it| it.cdroms.is_some());
    if applies_to_running_guest && (vm.spec.cdroms.is_empty() && !medium.is_empty() || has_run_once_media) {
        vm.require_stopped("the CD-ROM of a VM that has no drive, or a medium for this run only,")?;
    }
    let cdroms: Vec<_> = [&medium].into_iter().chain(vm.spec.cdroms.iter().skip(1)).collect();
    vm.change_device(&call, "", json!({"spec": {"cdroms": cdroms}}), Value::Null).await
}

async fn list_watchdogs(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let is_removed = vm.spec.on_watchdog == OnWatchdog::None && vm.annotation(WATCHDOG_REMOVED_KEY).is_some();
    let action = option_name(WATCHDOG_ACTIONS, vm.spec.on_watchdog);
    let watchdog = json!({"id": ZERO_ID, "model": "i6300esb", "action": action, "vm": reference("vms", vm.id)});
    Ok((!is_removed).then_some(watchdog).into_iter().collect())
}

async fn set_watchdog(call: &Call, action: Option<OnWatchdog>, removed_annotation: &str) -> Result {
    call.patch(&format!("vms/{}", call.parent.id()), json!({"spec": {"on_watchdog": action}})).await?;
    super::annotate(call, call.parent.id(), json!({WATCHDOG_REMOVED_KEY: removed_annotation})).await
}

async fn change_watchdog(call: Call) -> Result {
    call.input.choice("model", &[("i6300esb", ())])?;
    set_watchdog(&call, call.input.choice("action", WATCHDOG_ACTIONS)?, "").await
}

/// A new VM of oVirt has none, so clients add one without looking.
async fn add_watchdog(call: Call) -> Result<String> {
    call.input.uuid("id")?;
    if !call.input.has("action") {
        return Err(call.input.missing("action"));
    }
    change_watchdog(call).await.map(|()| ZERO_ID.to_owned())
}

async fn reported_devices(call: &Call, vm: &str) -> Result<Vec<Value>> {
    let guest = Vm::load(call, vm).await?.guest.clone().unwrap_or_default();
    let devices = guest.interfaces.iter().map(|interface| {
        let ip =
            |it: &ipnet::IpNet| json!({"address": it.addr(), "version": if it.addr().is_ipv4() { "v4" } else { "v6" }});
        json!({
            "id": uuid_from_name(format!("vm/{vm}/reported/{}", interface.name)), "name": interface.name, "type": "network",
            "description": "guest reported data", "mac": {"address": interface.mac}, "vm": reference("vms", vm),
            "ips": {"ip": interface.addresses.iter().map(ip).collect::<Vec<_>>()},
        })
    });
    Ok(devices.collect())
}
