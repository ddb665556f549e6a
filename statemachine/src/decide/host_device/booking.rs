//! Books host devices with a permit, and USB devices also while it lasts.

use crate::command::VmSpecChange;
use crate::decide::context::{migration_in_progress, wrong_state};
use crate::decide::storage::attach;
use crate::decide::{Context, suspension, validate};
use crate::event::{Event, VmHostDevicesBooked};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::scheduler::FreeDevices;
use crate::state::{DeviceBooking, HostDevices, State, Vm, VmSpec};
use crate::storage::passthrough::held_passthrough_disk;

/// The bookings on the host that the scheduler has chosen. `None` for a guest that needs none.
pub(in crate::decide) fn reserve_devices(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    host: HostId,
) -> Result<Option<Event>, Rejection> {
    // Only a guest that resumes has a granted spec here, and its memory was saved without host devices.
    check_can_save(context.state, stored_vm)?;
    if stored_vm.granted_spec.is_some() || context.state.first_host_device(&stored_vm.spec).is_none() {
        return Ok(None);
    }
    let bookings = FreeDevices::on_host(context.state, host)
        .fit(vm, &stored_vm.spec)
        .map_err(|why| wrong_state(stored_vm, why))?;
    Ok(Some(VmHostDevicesBooked { vm, host, bookings }.into()))
}

pub(in crate::decide) fn check_can_save(state: &State, vm: &Vm) -> Result<(), Rejection> {
    if let Some(disk) = held_passthrough_disk(vm) {
        return Err(wrong_state(vm, reasons::passthrough_blocks_saving(&disk)));
    }
    let Some(id) = state.held_host_device(vm) else { return Ok(()) };
    let why = match state.first_host_device(&vm.spec) {
        Some(_) => reasons::host_device_blocks_saving(&id),
        None => reasons::host_device_still_held(&id, &vm.name),
    };
    Err(wrong_state(vm, why))
}

/// Applies a change of the USB devices to the running guest. An older machine type gets them at its next start.
/// Devices that were added during a suspension are applied when a change specifies them again.
pub(in crate::decide) fn usb_hotplug_event(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    new_spec: &VmSpec,
    change: &VmSpecChange,
) -> Result<Option<Event>, Rejection> {
    let (state, usb_devices) = (context.state, &new_spec.usb_devices);
    let (Some(permit), Some(granted_spec)) = (stored_vm.permit, &stored_vm.granted_spec) else { return Ok(None) };
    if !granted_spec.machine.is_version_3()
        || change.fields.usb_devices.is_none()
        || granted_spec.usb_devices == *usb_devices
    {
        return Ok(None);
    }
    if usb_devices.iter().any(|device| !granted_spec.usb_devices.contains(device)) {
        if state.migrations.contains(&vm) {
            return Err(migration_in_progress(stored_vm));
        }
        suspension::check_not_suspending(context, vm, stored_vm)?;
        if state.suspensions.contains(&vm) {
            return Err(wrong_state(stored_vm, reasons::VM_STARTING));
        }
        // The job may be saving the guest's memory.
        attach::check_idle(state, vm, stored_vm)?;
    }
    let spec = VmSpec { usb_devices: usb_devices.clone(), ..VmSpec::clone(granted_spec) };
    validate::slots(&spec)?;
    let mut kept_assignments = state.device_assignments_of(vm).to_vec();
    kept_assignments.retain(|assignment| assignment.usb_request().is_none_or(|request| usb_devices.contains(&request)));
    let (host, host_name) = (permit.host, &context.host(permit.host)?.name);
    let bookings = FreeDevices::excluding_vm(state, host, Some(vm)).complete_assignments(vm, &spec, kept_assignments);
    let bookings = bookings.map_err(|why| wrong_state(stored_vm, reasons::with_subject(host_name, &why)))?;
    Ok(Some(VmHostDevicesBooked { vm, host, bookings }.into()))
}

/// Moves the booking of each USB device that has left its port to a free device of its mapping, if there is one.
pub(super) fn reassign_replugged_usb(
    context: &Context<'_>,
    host: HostId,
    devices: &HostDevices,
    events: &mut Vec<Event>,
) {
    let is_unplugged = |assignment: &DeviceBooking| {
        assignment.usb_request().is_some() && devices.usb.iter().all(|it| it.as_assigned() != assignment.device)
    };
    let mut state = context.state_after(events);
    for (vm, unplugged) in context.state.device_assignments_on(host).filter(|(_, assignment)| is_unplugged(assignment))
    {
        let Some(spec) = context.state.vms.get(&vm).and_then(|it| it.granted_spec.as_ref()) else { continue };
        let kept_assignments =
            state.device_assignments_of(vm).iter().filter(|it| it.id != unplugged.id).cloned().collect();
        let Ok(bookings) =
            FreeDevices::excluding_vm(&state, host, Some(vm)).complete_assignments(vm, spec, kept_assignments)
        else {
            continue;
        };
        let event = VmHostDevicesBooked { vm, host, bookings }.into();
        evolve(&mut state, &event, BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms });
        events.push(event);
    }
}
