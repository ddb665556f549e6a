//! Which fence devices are trusted (docs/design/permits.md, *Verified fence devices*).
//!
//! A device that points at another, powered-off machine reports `off` exactly as the device of a host that lost power
//! does. The two can be distinguished only beforehand, so a device counts once it has reported the running host as on.

use super::kdump;
use crate::ids::HostId;
use crate::mutant::{self, Mutant};
use crate::reasons;
use crate::state::{FenceDevice, PowerAction, PowerOperation, State};

/// The status that a device, as it is defined now, last reported while its host was running.
pub fn reported_power(state: &State, host: HostId, device: &str) -> Option<PowerAction> {
    state.fence_device_checks.get(&host)?.reported.get(device).copied()
}

/// Whether a check's result replaces the recorded one. `Off` is final for a definition: a later `On` may only mean
/// that the other machine was powered on.
pub fn replaces_check_result(recorded: Option<PowerAction>, result: PowerAction) -> bool {
    recorded != Some(PowerAction::Off) && recorded != Some(result)
}

/// The devices that switch the host's power.
fn power_devices(state: &State, host: HostId) -> impl Iterator<Item = &FenceDevice> {
    state.fence_devices.get(&host).into_iter().flatten().filter(|device| device.agent != kdump::AGENT)
}

/// The devices of every level (equal `order`) whose members all pass `accept`. Part of a level is useless: a host with
/// two power supplies keeps running on either.
fn devices_of_accepted_levels(
    state: &State,
    host: HostId,
    accept: impl Fn(Option<PowerAction>) -> bool,
) -> Vec<&FenceDevice> {
    let devices = || power_devices(state, host);
    let is_accepted = |device: &FenceDevice| accept(reported_power(state, host, &device.name));
    let level_is_accepted = |order: u8| devices().filter(|device| device.order == order).all(is_accepted);
    devices().filter(|device| level_is_accepted(device.order)).collect()
}

pub(super) fn verified_devices(state: &State, host: HostId) -> Vec<&FenceDevice> {
    if mutant::is_on(Mutant::UnverifiedDeviceTrusted) {
        return devices_of_accepted_levels(state, host, |_| true);
    }
    devices_of_accepted_levels(state, host, |reported| reported == Some(PowerAction::On))
}

/// Whether the device returned an error at its last check. It is still tried, but nothing is promised because of it.
pub fn is_failing(state: &State, host: HostId, device: &str) -> bool {
    state.failing_fence_devices.get(&host).is_some_and(|devices| devices.contains(device))
}

/// The verified levels without a failing device.
pub(crate) fn working_devices(state: &State, host: HostId) -> Vec<&FenceDevice> {
    let verified = verified_devices(state, host);
    let is_level_failing = |order: u8| verified.iter().any(|it| it.order == order && is_failing(state, host, &it.name));
    verified.iter().copied().filter(|device| !is_level_failing(device.order)).collect()
}

/// The failing devices of the host and the next step, as one phrase.
pub(super) fn failing_devices_reason(state: &State, host: HostId) -> Option<String> {
    let devices: Vec<&str> = state.failing_fence_devices.get(&host)?.iter().map(String::as_str).collect();
    let name = &state.hosts.get(&host)?.name;
    Some(reasons::fence_check_failed(&devices.join(", "), &name))
}

/// The devices that a power order may use: the verified ones.
///
/// Where there are none, an operator's order and a power-on fall back to devices that were not checked yet, because a
/// host that is off cannot verify its devices. Such an order is never evidence.
pub fn devices_for(state: &State, host: HostId, action: PowerAction, by_operator: bool) -> Vec<&FenceDevice> {
    let verified = verified_devices(state, host);
    match verified.is_empty() && (by_operator || action == PowerAction::On) {
        true => devices_of_accepted_levels(state, host, |reported| reported != Some(PowerAction::Off)),
        false => verified,
    }
}

/// Whether the order can only have used devices that are verified now.
pub(super) fn is_fencing_evidence(state: &State, host: HostId, request: &PowerOperation) -> bool {
    let is_current = state.fence_device_checks.get(&host).is_some_and(|checks| checks.changed_at < request.at);
    is_current && !verified_devices(state, host).is_empty()
}

/// Why each of the host's devices that is not verified is not, as one phrase.
pub(super) fn unverified_devices_reason(state: &State, host: HostId) -> Option<String> {
    let problems = power_devices(state, host).filter_map(|device| match reported_power(state, host, &device.name) {
        Some(PowerAction::On) => None,
        Some(PowerAction::Off) => Some(reasons::fence_device_reported_off(&device.name)),
        None => Some(reasons::fence_device_unverified(&device.name)),
    });
    Some(problems.collect::<Vec<_>>().join(", ")).filter(|problems| !problems.is_empty())
}

/// Why no fence device of this host can fence it, and the next step.
pub fn no_verified_device_reason(state: &State, host: HostId) -> String {
    if power_devices(state, host).next().is_none() {
        return reasons::NO_POWER_FENCE_DEVICE.to_owned();
    }
    let name = state.hosts.get(&host).map_or("", |host| host.name.as_str());
    let problems = unverified_devices_reason(state, host).unwrap_or_default();
    let checks = state.fence_device_checks.get(&host);
    let next_step = match checks.is_some_and(|checks| checks.reported.values().any(|power| *power == PowerAction::Off))
    {
        true => reasons::CORRECT_FENCE_DEVICE.to_owned(),
        false => reasons::test_fence_device(&name),
    };
    reasons::no_verified_fence_device(&problems, &next_step)
}
