//! Fence devices: their definitions, power orders, and the results of those orders.

use super::{Context, Decided, power_saving, validate};
use crate::event::{
    FenceDeviceChecked, FenceDeviceHealthChanged, FenceDevicesChanged, HostPowerAnswered, HostPowerOrdered,
};
use crate::fencing::{self, kdump};
use crate::ids::{HostId, Seq};
use crate::mutant::{self, Mutant};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FenceDevice, Liveness, PowerAction, PowerOutcome};

const MAX_CIPHERTEXT_BYTES: usize = 2 * FenceDevice::MAX_VALUE;

const MAX_IDENTIFIER_BYTES: usize = 64;

pub(super) fn set_device(context: &Context<'_>, host: HostId, device: &FenceDevice) -> Result<Decided, Rejection> {
    context.host(host)?;
    check_device(device)?;
    reject_name_of_another_host(context, host, device)?;
    if device.agent == kdump::AGENT {
        check_kdump(context, host, device)?;
    } else {
        if !mutant::is_on(Mutant::DuplicateDeviceAccepted) {
            reject_device_of_another_host(context, host, device)?;
        }
        reject_plug_of_disqualified_device(context, host, device)?;
    }
    let existing_devices = context.state.fence_devices.get(&host).cloned().unwrap_or_default();
    let mut devices: Vec<FenceDevice> = existing_devices.into_iter().filter(|it| it.name != device.name).collect();
    if devices.len() >= FenceDevice::MAX {
        return Err(validate::invalid("fence device", reasons::too_many_fence_devices(&FenceDevice::MAX)));
    }
    devices.push(device.clone());
    devices.sort_by(|a, b| (a.order, &a.name).cmp(&(b.order, &b.name)));
    Ok(Decided::one(FenceDevicesChanged { host, devices }))
}

fn check_kdump(context: &Context<'_>, host: HostId, device: &FenceDevice) -> Result<(), Rejection> {
    if let Some(existing_device) =
        kdump::device(context.state, host).filter(|existing_device| existing_device.name != device.name)
    {
        let why = reasons::kdump_device_exists(&existing_device.name);
        return Err(validate::invalid("fence device", why));
    }
    if !device.secrets.is_empty() {
        return Err(validate::invalid("secrets", reasons::KDUMP_WITH_SECRETS));
    }
    if device.options.get("ipport").is_some_and(|port| port.parse::<std::num::NonZeroU16>().is_err()) {
        return Err(validate::invalid("options", reasons::FENCE_PORT_INVALID));
    }
    if device.options.get("family").is_some_and(|family| !["auto", "ipv4", "ipv6"].contains(&family.as_str())) {
        return Err(validate::invalid("options", reasons::FENCE_FAMILY_INVALID));
    }
    kdump::Timeouts::from_device(device).map(drop).map_err(|why| validate::invalid("options", why))
}

/// Such a device passes verification, because the other host is on.
fn reject_name_of_another_host(context: &Context<'_>, host: HostId, device: &FenceDevice) -> Result<(), Rejection> {
    let Some((value, other_host)) = fencing::Target::from_device(device).targeted_other_host(context.state, host)
    else {
        return Ok(());
    };
    let why = reasons::fence_device_of_other_host(&value, &context.host(other_host)?.name, &context.host(host)?.name);
    Err(validate::invalid("fence device", why))
}

/// A copied definition passes verification, because the other host is on, and then powers that host off.
fn reject_device_of_another_host(context: &Context<'_>, host: HostId, device: &FenceDevice) -> Result<(), Rejection> {
    let target = fencing::Target::from_device(device);
    let has_same_target = |other: &&FenceDevice| fencing::Target::from_device(other).overlaps(&target);
    for (owner, devices) in context.state.fence_devices.iter().filter(|(owner, _)| **owner != host) {
        if let Some(other) = devices.iter().find(has_same_target) {
            let why = reasons::fence_device_duplicate(&other.name, &context.host(*owner)?.name);
            return Err(validate::invalid("fence device", why));
        }
    }
    Ok(())
}

/// The log does not record which plug was off. Under another name or in another list, that plug would pass verification
/// once its machine is on.
fn reject_plug_of_disqualified_device(
    context: &Context<'_>,
    host: HostId,
    device: &FenceDevice,
) -> Result<(), Rejection> {
    let target = fencing::Target::from_device(device);
    for existing_device in context.state.fence_devices.get(&host).into_iter().flatten() {
        let existing_target = fencing::Target::from_device(existing_device);
        let is_disqualified =
            fencing::reported_power(context.state, host, &existing_device.name) == Some(PowerAction::Off);
        let stays_disqualified = existing_device.name == device.name && existing_target == target;
        if is_disqualified && !stays_disqualified && existing_target.overlaps(&target) {
            let (name, host) = (&existing_device.name, &context.host(host)?.name);
            let why = reasons::fence_device_shares_plug(&name, &host);
            return Err(validate::invalid("fence device", why));
        }
    }
    Ok(())
}

pub(super) fn remove_device(context: &Context<'_>, host: HostId, name: &str) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    let mut devices = context.state.fence_devices.get(&host).cloned().unwrap_or_default();
    let count_before = devices.len();
    devices.retain(|device| device.name != name);
    match devices.len() < count_before {
        true => Ok(Decided::one(FenceDevicesChanged { host, devices })),
        false => Err(validate::invalid("fence device", reasons::fence_device_not_found(&stored_host.name, &name))),
    }
}

/// A result for a device that was changed or removed during the check is stale.
fn reject_stale_result(context: &Context<'_>, host: HostId, device: &FenceDevice) -> Result<(), Rejection> {
    match context.state.fence_devices.get(&host).is_some_and(|devices| devices.contains(device)) {
        true => Ok(()),
        false => Err(Rejection::StaleReport),
    }
}

pub(super) fn record_device_check(
    context: &Context<'_>,
    host: HostId,
    device: &FenceDevice,
    power: PowerAction,
) -> Result<Decided, Rejection> {
    reject_stale_result(context, host, device)?;
    match fencing::replaces_check_result(fencing::reported_power(context.state, host, &device.name), power) {
        true => Ok(Decided::one(FenceDeviceChecked { host, device: device.name.clone(), power })),
        false => Ok(Decided::nothing()),
    }
}

/// As [`record_device_check`], for whether the device returned a status at all.
pub(super) fn record_device_health(
    context: &Context<'_>,
    host: HostId,
    device: &FenceDevice,
    is_failing: bool,
) -> Result<Decided, Rejection> {
    reject_stale_result(context, host, device)?;
    match fencing::is_failing(context.state, host, &device.name) == is_failing {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(FenceDeviceHealthChanged { host, device: device.name.clone(), is_failing })),
    }
}

fn check_device(device: &FenceDevice) -> Result<(), Rejection> {
    let FenceDevice { name, agent, options, secrets, .. } = device;
    validate::name("fence device", name)?;
    let is_identifier = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte))
    };
    // The agent is the name of a binary that runs as root.
    if !agent.starts_with("fence_") || !is_identifier(agent) || agent.len() > MAX_IDENTIFIER_BYTES {
        return Err(validate::invalid("agent", reasons::FENCE_AGENT_INVALID));
    }
    if NON_POWER_AGENTS.contains(&agent.as_str()) {
        let why = reasons::fence_agent_without_power(&agent);
        return Err(validate::invalid("agent", why));
    }
    if options.len() + secrets.len() > FenceDevice::MAX_OPTIONS {
        return Err(validate::invalid("options", reasons::too_many_items(&FenceDevice::MAX_OPTIONS)));
    }
    for key in options.keys().chain(secrets.keys()) {
        if key.is_empty() || key.len() > MAX_IDENTIFIER_BYTES || !is_identifier(key) {
            return Err(validate::invalid("options", reasons::fence_option_invalid(&format!("{key:?}"), &agent)));
        }
        if let Some(why) = forbidden_option_reason(key, options.get(key).map(String::as_str)) {
            return Err(validate::invalid("options", reasons::fence_option_forbidden(&key, &why)));
        }
    }
    if let Some((first, second)) = fencing::Target::conflicting_options(device) {
        let why = reasons::fence_options_conflict(&first, &second);
        return Err(validate::invalid("options", why));
    }
    if let Some(key) = options.keys().find(|key| key.contains("passw")) {
        return Err(validate::invalid("options", reasons::fence_option_is_secret(&key)));
    }
    options.values().try_for_each(|value| validate::text("options", value, FenceDevice::MAX_VALUE))?;
    match secrets.values().all(|secret| secret.0.len() <= MAX_CIPHERTEXT_BYTES) {
        true => Ok(()),
        false => Err(validate::invalid("secrets", reasons::secret_too_long(&FenceDevice::MAX_VALUE))),
    }
}

/// Fence agents that only cut a host off from its storage, or that do nothing.
const NON_POWER_AGENTS: [&str; 9] = [
    "fence_ack_manual",
    "fence_brocade",
    "fence_cisco_mds",
    "fence_dummy",
    "fence_ifmib",
    "fence_mpath",
    "fence_na",
    "fence_sanbox2",
    "fence_scsi",
];

/// The reason why this option must not be passed to a fence agent, which runs as root.
fn forbidden_option_reason(key: &str, value: Option<&str>) -> Option<&'static str> {
    let key = key.replace('-', "_");
    match key.as_str() {
        // `api_path` is part of a URL, and `onoff` is what Quorate does in any case.
        "api_path" => None,
        "method" if value == Some("onoff") => None,
        "action" | "method" => Some(reasons::FENCE_OPTION_SETS_ACTION),
        "missing_as_off" => Some(reasons::FENCE_OPTION_HIDES_WRONG_PLUG),
        "ssh_options" | "exec" | "runonfail" | "runonwarn" => Some(reasons::FENCE_OPTION_RUNS_COMMANDS),
        _ if key.ends_with("_path") || key.ends_with("_script") => Some(reasons::FENCE_OPTION_RUNS_COMMANDS),
        _ if key.starts_with("verbose") || key.starts_with("debug") => Some(reasons::FENCE_OPTION_LOGS_PASSWORDS),
        _ => None,
    }
}

/// Orders a power action. Submitted by an operator, or by the leader to fence an unreachable host and to power it on
/// again.
pub(super) fn request_power_action(
    context: &Context<'_>,
    host: HostId,
    action: PowerAction,
    proxy_host: Option<HostId>,
) -> Result<Decided, Rejection> {
    let stored_host = context.host(host)?;
    let reject = |why: String| Err(Rejection::HostState { name: stored_host.name.clone(), why });
    if !context.state.fence_devices.contains(&host) {
        return reject(reasons::no_fence_device(&stored_host.name));
    }
    if action == PowerAction::Off && stored_host.liveness != Liveness::Unreachable && stored_host.usage.vms > 0 {
        let guests = fencing::format_guest_count(stored_host.usage.vms as usize);
        return reject(reasons::power_off_host_has_guests(&guests, &stored_host.name));
    }
    let is_manual = proxy_host.is_none();
    if fencing::devices_for(context.state, host, action, is_manual).is_empty() {
        return reject(fencing::no_verified_device_reason(context.state, host));
    }
    let is_proxy = |proxy: &HostId| fencing::proxies(context.state, host).any(|it| it == *proxy);
    let proxy_host = proxy_host.or_else(|| fencing::proxies(context.state, host).next()).filter(is_proxy);
    match proxy_host {
        Some(proxy_host) => {
            let mut decided = Decided::one(HostPowerOrdered { host, action, by: proxy_host, asked: is_manual });
            // Fencing is no decision of an operator to keep the host off.
            if is_manual || action == PowerAction::On {
                decided.events.extend(power_saving::on_power_request(context, host, action)?);
            }
            Ok(decided)
        }
        None => reject(reasons::NO_FENCE_PROXY.to_owned()),
    }
}

/// Records the result of a power order, as reported by the proxy host that executed it.
pub(super) fn record_power_result(
    context: &Context<'_>,
    proxy_host: HostId,
    host: HostId,
    request_seq: Seq,
    outcome: &PowerOutcome,
) -> Result<Decided, Rejection> {
    let power_request = context.state.power_orders.get(&host);
    if power_request.is_none_or(|power_request| {
        power_request.at != request_seq || power_request.proxy_host != proxy_host || power_request.outcome.is_some()
    }) {
        return Err(Rejection::StaleReport);
    }
    if let PowerOutcome::Failed(why) = outcome {
        validate::text("failure", why, validate::DETAIL_MAX)?;
    }
    Ok(Decided::one(HostPowerAnswered { host, order: request_seq, outcome: outcome.clone() }))
}
