//! Plans hot plug, unplug, the links of NICs and the memory balloon target of a running guest.
//!
//! Level-triggered: the devices in the log are compared with those of the VMM, and plugs and unplugs are retried with
//! exponential backoff.
//!
//! A device is reported as unplugged only when the VMM does not have it and no task is about to pass it, because after
//! that event its disk may be attached to another guest (S2). A plug without a response therefore stays in flight
//! indefinitely ([`Guest::plugging`]), as do files that are being opened ([`Guest::file_handovers`]), and any status
//! from before the response is ignored ([`Guest::observe_devices`]).

use statemachine::ids::{Seq, VmId};
use statemachine::resize::corrected_size;
use statemachine::state::{Desired, DeviceReport, GuestStatus, PendingHotplugs, Vm, VmSpec};
use vmm_control::DeviceState;

use super::guest::{Guest, Phase, VmmCommand};
use super::{Action, GuestReport, PlanInput, media};

/// Plans for a live guest with a current permit.
pub(super) fn plan_devices(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest, actions: &mut Vec<Action>) {
    let state = &input.fold.state;
    // Devices must not change during a migration, and a stopping guest needs none.
    let stays_running = stored_vm.desired == Desired::Running && state.active_migration(vm).is_none();
    if !matches!(guest.phase, Phase::Alive { .. }) || !stays_running {
        return;
    }
    let epoch = guest.epoch;
    // With automatic ballooning the target is only an upper limit, and sending it would deflate the balloon at once.
    // During a resize it includes memory that the VMM may not have yet.
    let is_auto_ballooned =
        stored_vm.permit.and_then(|it| state.memory_policy_on(it.host)).is_some_and(|it| it.ballooning);
    let present_mib = guest.devices.iter().flatten().find_map(|(id, _)| VmSpec::parse_size_id(id)).map(|(_, mib)| mib);
    let has_memory =
        !state.is_resizing(vm) || present_mib == stored_vm.granted_spec.as_ref().map(|spec| spec.memory_mib);
    let memory_target = state.memory_targets.get(&vm).copied().filter(|_| !is_auto_ballooned && has_memory);
    if let Some(mib) = memory_target.filter(|mib| guest.balloon_target_mib != Some(*mib)) {
        actions.push(Action::SendCommand {
            vm,
            epoch,
            command: VmmCommand::SetBalloon { mib },
            desired_at: stored_vm.desired_at,
        });
    }
    let is_retry_due = |id: &str| guest.device_retries.get(id).is_none_or(|retry| retry.is_due(Seq::ZERO, input.now));
    for nic in stored_vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
        let link = guest.links.get(&nic.id);
        if link.is_some_and(|(is_up, retry)| *is_up == nic.link_down && retry.is_due(Seq::ZERO, input.now)) {
            actions.push(Action::SetLink { vm, epoch, nic: nic.id.clone(), is_up: !nic.link_down });
        }
    }
    media::plan_media(input, vm, stored_vm, guest, actions);
    let Some(present_devices) = &guest.devices else { return };
    let no_hotplugs = PendingHotplugs::default();
    let plugs = state.hotplugs.get(&vm).unwrap_or(&no_hotplugs);
    let mut report = |id: &str, status: DeviceReport| {
        if plugs.reported.get(id) != Some(&status) {
            actions.push(Action::Report { vm, epoch, report: GuestReport::Device(id.to_owned(), status) });
        }
    };
    let error_of = |id: &str| guest.device_errors.get(id).cloned();
    // Unlike a device, the size is compared with the permit even after it was confirmed.
    let resize_id = stored_vm.granted_spec.as_ref().and_then(|spec| spec.resize_id());
    for id in plugs.plugging.iter().chain(resize_id.iter().filter(|id| !plugs.plugging.contains(*id))) {
        match (present_devices.get(id), error_of(id)) {
            (Some(DeviceState::Present), _) => report(id, DeviceReport::Plugged),
            (None, Some(error_of)) => report(id, DeviceReport::NotPlugged(error_of)),
            _ => {}
        }
    }
    for id in &plugs.unplugging {
        match (present_devices.get(id), error_of(id)) {
            (None, _) if !guest.plugging.contains(id) && !guest.file_handovers.contains(id) => {
                report(id, DeviceReport::Unplugged)
            }
            (Some(_), Some(error_of)) => report(id, DeviceReport::NotUnplugged(error_of)),
            _ => {}
        }
    }
    let may_plug =
        |id: &&String| !present_devices.contains_key(*id) && !guest.plugging.contains(*id) && is_retry_due(id);
    for id in plugs.plugging.iter().filter(may_plug) {
        actions.extend(stored_vm.granted_spec.as_ref().and_then(|spec| spec.device(id)).map(|device| Action::Plug {
            vm,
            epoch,
            device,
        }));
    }
    // One resize at a time, or the earlier one could lower the cgroup's limits again.
    let is_device = |id: &String| stored_vm.granted_spec.as_ref().is_some_and(|spec| spec.has_device(id));
    if guest.plugging.iter().all(is_device)
        && !matches!(guest.phase, Phase::Alive { status: GuestStatus::PoweringUp, .. })
    {
        // A reverted resize is not retried. The log unbooks it when it learns the guest's actual size.
        match present_devices.keys().find(|id| corrected_size(state, vm, stored_vm, id).is_some()) {
            Some(id) => actions.push(Action::Report {
                vm,
                epoch,
                report: GuestReport::Device(id.clone(), DeviceReport::Plugged),
            }),
            None => {
                actions.extend(resize_id.iter().filter(may_plug).map(|id| Action::Resize { vm, epoch, id: id.clone() }))
            }
        }
    }
    for id in plugs.unplugging.iter().filter(|id| present_devices.contains_key(*id) && is_retry_due(id)) {
        actions.push(Action::Unplug { vm, epoch, device: id.clone() });
    }
}
