//! Applies hot-plug, hot-unplug and disk error events.

use std::sync::Arc;

use super::vm::running_spec;
use super::{host, usage};
use crate::event;
use crate::ids::VmId;
use crate::state::{DeviceReport, PendingHotplugs, State, VmSpec};

pub(super) fn hotplug_requested(state: &mut State, e: &event::VmDesiredDevices) {
    change_running_spec(state, e.vm, |spec| spec.clone().with_slots().unwrap_or(spec).with_devices(&e.plug));
    let mut hotplugs = state.hotplugs.get(&e.vm).cloned().unwrap_or_default();
    hotplugs.plugging.extend(e.plug.ids().map(str::to_owned));
    for device in &e.unplug {
        hotplugs.plugging.remove(device);
        hotplugs.reported.remove(device);
        hotplugs.unplugging.insert(device.clone());
    }
    state.hotplugs.insert(e.vm, hotplugs);
}

/// Books a resize, which replaces any earlier one that the host has not confirmed.
pub(super) fn resize_requested(state: &mut State, e: &event::VmDesiredSize) {
    let permit = state.vms.get(&e.vm).and_then(|vm| vm.permit).filter(|permit| permit.epoch == e.epoch);
    let (Some(permit), Some(old_spec)) = (permit, running_spec(state, e.vm)) else { return };
    let resized = old_spec.resized_to(e.vcpus, e.memory_mib);
    usage::release(state, permit.host, &old_spec);
    usage::allocate(state, permit.host, &resized);
    // With its old target, the balloon would take the added memory.
    state.memory_targets.update(&e.vm, |mib| {
        let adjusted_mib = mib.saturating_add(resized.memory_mib).saturating_sub(old_spec.memory_mib);
        *mib = adjusted_mib.max(VmSpec::MIN_MEMORY_TARGET_MIB.min(resized.memory_mib));
    });
    let mut hotplugs = state.hotplugs.get(&e.vm).cloned().unwrap_or_default();
    if let Some(previous_resize_id) = old_spec.resize_id() {
        hotplugs.plugging.remove(&previous_resize_id);
        hotplugs.reported.remove(&previous_resize_id);
    }
    hotplugs.plugging.extend(resized.resize_id());
    store_pending_hotplugs(state, e.vm, hotplugs);
    change_running_spec(state, e.vm, |_| resized);
}

pub(super) fn device_reported(state: &mut State, e: &event::VmObservedDevice) {
    host::record_report_counter(state, e.host, e.counter);
    let mut hotplugs = state.hotplugs.get(&e.vm).cloned().unwrap_or_default();
    if e.word == DeviceReport::Unplugged {
        hotplugs.unplugging.remove(&e.device);
        hotplugs.reported.remove(&e.device);
        change_running_spec(state, e.vm, |spec| spec.without_device(&e.device));
    } else {
        if e.word == DeviceReport::Plugged {
            hotplugs.plugging.remove(&e.device);
        }
        hotplugs.reported.insert(e.device.clone(), e.word.clone());
    }
    store_pending_hotplugs(state, e.vm, hotplugs);
}

fn store_pending_hotplugs(state: &mut State, vm: VmId, hotplugs: PendingHotplugs) {
    if hotplugs == PendingHotplugs::default() {
        state.hotplugs.remove(&vm);
    } else {
        state.hotplugs.insert(vm, hotplugs);
    }
}

/// Handles media that were set again. A drive that lacks its medium counts as unplugged until its host reports again.
pub(super) fn reinsert_media(state: &mut State, vm: VmId) {
    let (Some(spec), Some(mut hotplugs)) = (running_spec(state, vm), state.hotplugs.get(&vm).cloned()) else { return };
    for (drive, _) in spec.cdrom_drives().filter(|(_, image)| !image.is_empty()) {
        if let Some(status @ DeviceReport::NotPlugged(_)) = hotplugs.reported.get_mut(&drive) {
            *status = DeviceReport::Unplugged;
        }
    }
    state.hotplugs.insert(vm, hotplugs);
}

fn change_running_spec(state: &mut State, vm: VmId, change: impl FnOnce(VmSpec) -> VmSpec) {
    let Some(spec) = running_spec(state, vm).map(|spec| Arc::new(change(VmSpec::clone(&spec)))) else { return };
    state.update_open_volumes(vm, Some(&spec));
    state.vms.update(&vm, |vm| vm.granted_spec = Some(spec));
}

pub(super) fn observed_disk_fault(state: &mut State, e: &event::VmObservedDiskFault) {
    host::record_report_counter(state, e.host, e.counter);
    match &e.fault {
        Some(fault) => state.disk_faults.insert(e.vm, fault.clone()),
        None => drop(state.disk_faults.remove(&e.vm)),
    }
}
