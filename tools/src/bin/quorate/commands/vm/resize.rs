//! Notes about vCPUs and memory that a running guest does not have yet.

use std::collections::BTreeMap;

use hostd_api::read::Item;
use hostd_api::routes;
use hostd_api::vm::VmView;
use serde::Deserialize;
use statemachine::Seq;

use crate::args::Format;
use crate::commands::Context;
use crate::output;

/// The part of `GET /v1/vms/{vm}` that [`VmView`] lacks.
#[derive(Default, Deserialize)]
struct PendingResize {
    #[serde(default)]
    pending_reasons: BTreeMap<String, String>,
    #[serde(default)]
    #[serde(rename = "exceeds_hosts")]
    exceeds_all_hosts: bool,
}

/// Prints why the guest differs from its definition, and returns false if it could not start again. A failed read does
/// not fail the command.
pub(crate) async fn explain_and_check_restartable(context: &Context, vm: &VmView, seq: Seq) -> bool {
    if context.format != Format::Table || !vm.spec_pending && vm.suspension.is_none() {
        return true;
    }
    let request = routes::vms_show(&vm.id.to_string()).min_seq(seq).decode_as::<Item<PendingResize>>();
    let read = context.client.call(request).await;
    let pending = read.map(|shown| shown.item).unwrap_or_default();
    for (field, why) in &pending.pending_reasons {
        let resource = match field.as_str() {
            "vcpus" => "vCPU",
            "memory_mib" => "memory",
            "usb_devices" => "USB device",
            other => other,
        };
        output::advise(context.format, &format!("the {resource} change of VM {} is pending: {why}", vm.name));
    }
    if pending.exceeds_all_hosts {
        let note =
            format!("VM {} is too large to start on any host of its cluster; reduce it before it stops", vm.name);
        output::advise(context.format, &note);
    }
    !pending.exceeds_all_hosts
}

/// The log has only booked a hot plug; the host reports its result later.
pub(crate) fn note_incomplete_hotplugs(context: &Context, vm: &VmView) {
    let is_drive = |id: &str| vm.spec.cdrom_drives().any(|(drive, _)| drive == id);
    for device in vm.devices.iter().filter(|it| matches!(&*it.state, "plugging" | "not_plugged") && !is_drive(&it.id)) {
        let state = device.why.as_ref().map_or("is in progress".to_owned(), |why| format!("failed: {why}"));
        output::advise(
            context.format,
            &format!("hot plug of {} {state}; see `quorate vm show {}`", device.id, vm.name),
        );
    }
}
