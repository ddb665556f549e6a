//! Applies the events of host devices, and removes what refers to objects that no longer exist.

use std::sync::Arc;

use crate::event::{Event, VfProfileDefined, VmHostDevicesBooked};
use crate::state::{DeviceBooking, DeviceMapping, State};

pub(super) fn assigned(state: &mut State, e: &VmHostDevicesBooked) {
    if state.vms.get(&e.vm).is_none_or(|vm| vm.permit.is_none()) {
        return;
    }
    match e.bookings.is_empty() {
        true => drop(state.device_assignments.remove(&e.vm)),
        false => state.device_assignments.insert(e.vm, e.bookings.clone()),
    }
    state.vms.update(&e.vm, |vm| {
        if let Some(spec) = vm.granted_spec.as_mut().map(Arc::make_mut) {
            spec.usb_devices = e.bookings.iter().filter_map(DeviceBooking::usb_request).collect();
        }
    });
}

pub(super) fn vf_profile_defined(state: &mut State, e: &VfProfileDefined) {
    let mut profiles = state.vf_profiles.remove(&e.network).unwrap_or_default();
    profiles.insert(e.profile.clone(), e.mapping.clone());
    state.vf_profiles.insert(e.network.clone(), profiles);
}

/// Runs after every event.
pub(super) fn cascade(state: &mut State, event: &Event) {
    match event {
        Event::HostRemoved(e) => change_mappings(state, |it| it.devices.retain(|entry| entry.host != e.host)),
        Event::ProjectRemoved(e) => change_mappings(state, |it| it.projects.retain(|id| *id != e.project)),
        Event::ClusterRemoved(e) => change_mappings(state, |it| it.projects.retain(|id| *id != e.cluster.into())),
        Event::PhysicalNetworkDefined(e) => {
            let mut profiles = state.vf_profiles.remove(&e.name).unwrap_or_default();
            profiles.retain(|name, _| e.definition.profiles.contains_key(name));
            if !profiles.is_empty() {
                state.vf_profiles.insert(e.name.clone(), profiles);
            }
        }
        _ => {}
    }
}

fn change_mappings(state: &mut State, change: impl Fn(&mut DeviceMapping)) {
    for (name, mut mapping) in state.device_mappings.to_entries() {
        change(&mut mapping);
        state.device_mappings.insert(name, mapping);
    }
}
