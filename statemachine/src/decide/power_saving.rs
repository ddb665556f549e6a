//! Powering idle hosts off and on, and the effect of an operator's host commands on such a host (ADR 94).

use super::table::command_table;
use super::{Context, Decided, HOSTS_MAX, network, validate};
use crate::command::PowerSavingCommand;
use crate::event::{
    ClusterPowerSavingChanged, Event, HostActivated, HostMaintenanceRequested, HostPowerOrdered, HostPowerSavingBegan,
    HostPowerSavingEnded, HostPowerSavingFailed, HostWakeRequested, HostWentOffline,
};
use crate::ids::{ClusterId, HostId, Seq};
use crate::power_saving::{awaits_power_off, has_booted_again, is_off, is_power_on_stuck, may_power_off};
use crate::rejection::Rejection;
use crate::state::{Liveness, PolicyName, PowerAction, PowerSavingPhase, PowerSavingSettings, WakeReason};
use crate::{fencing, reasons};

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &PowerSavingCommand) -> Result<Decided, Rejection>;

    Set { cluster, power_off_idle_hosts, hosts_in_reserve }: level 13, role Admin
        => set(context, *cluster, *power_off_idle_hosts, *hosts_in_reserve);
    PowerOff { host }: level 13, role Leader => power_off(context, *host);
    PowerOn { host, reason }: level 13, role Leader => power_on(context, *host, *reason);
    Activate { host }: level 13, role Leader => activate(context, *host);
    Fail { host, since, action }: level 13, role Leader => record_failure(context, *host, *since, *action);
}

fn set(
    context: &Context<'_>,
    cluster: ClusterId,
    power_off_idle_hosts: Option<bool>,
    hosts_in_reserve: Option<u16>,
) -> Result<Decided, Rejection> {
    let (stored_cluster, before) = (context.cluster(cluster)?, context.state.power_saving_of(cluster));
    let settings = PowerSavingSettings {
        power_off_idle_hosts: power_off_idle_hosts.unwrap_or(before.power_off_idle_hosts),
        hosts_in_reserve: hosts_in_reserve.unwrap_or(before.hosts_in_reserve),
    };
    if usize::from(settings.hosts_in_reserve) > HOSTS_MAX {
        return Err(validate::invalid("hosts in reserve", reasons::reserve_out_of_range(&HOSTS_MAX)));
    }
    let is_turned_on = settings.power_off_idle_hosts && !before.power_off_idle_hosts;
    if is_turned_on && stored_cluster.scheduling.policy != PolicyName::PowerSaving {
        let why = reasons::POWER_SAVING_NEEDS_POLICY.to_owned();
        return Err(Rejection::ClusterState { name: stored_cluster.name.clone(), why });
    }
    match settings == before {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(ClusterPowerSavingChanged { cluster, settings })),
    }
}

fn reject<T>(context: &Context<'_>, host: HostId, why: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::HostState { name: context.host(host)?.name.clone(), why: why.into() })
}

/// The order is marked as requested, so that fencing neither waits for a crash dump nor powers the host on again.
fn power_request_event(context: &Context<'_>, host: HostId, action: PowerAction) -> Result<Event, Rejection> {
    let state = context.state;
    if fencing::devices_for(state, host, action, false).is_empty() {
        return reject(context, host, fencing::no_verified_device_reason(state, host));
    }
    let last_request = state.power_orders.get(&host).filter(|order| order.action == action);
    let attempts = last_request.map_or(0, |order| order.previous_failures as usize + 1);
    let proxies: Vec<HostId> = fencing::proxies(state, host).collect();
    match proxies.get(attempts % proxies.len().max(1)) {
        Some(proxy) => Ok(HostPowerOrdered { host, action, by: *proxy, asked: true }.into()),
        None => reject(context, host, reasons::NO_FENCE_PROXY),
    }
}

/// One batch, so that no guest or job reaches the host between the check and the order.
fn power_off(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    if host == context.request.origin || !may_power_off(context.state, host, context.clock_ms()) {
        return reject(context, host, reasons::HOST_MUST_STAY_ON);
    }
    let power_request = power_request_event(context, host, PowerAction::Off)?;
    Ok(Decided::many(vec![
        HostPowerSavingBegan { host }.into(),
        HostMaintenanceRequested { host }.into(),
        power_request,
    ]))
}

fn power_on(context: &Context<'_>, host: HostId, reason: WakeReason) -> Result<Decided, Rejection> {
    let state = context.state;
    match state.power_saving_phase(host) {
        None => Err(Rejection::StaleReport),
        Some(_) if has_booted_again(state, host) => activate(context, host),
        Some(PowerSavingPhase::Off) if !is_off(state, host) => reject(context, host, reasons::HOST_POWERING_OFF),
        Some(PowerSavingPhase::Starting) if !is_power_on_stuck(state, host) => Ok(Decided::nothing()),
        Some(_) => {
            let power_request = power_request_event(context, host, PowerAction::On)?;
            Ok(Decided::many(vec![HostWakeRequested { host, reason }.into(), power_request]))
        }
    }
}

fn activate(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    network::hosts::check_no_pending_change(context.state, Some(host))?;
    match has_booted_again(context.state, host) {
        true => Ok(Decided::one(HostActivated { host })),
        false => Err(Rejection::StaleReport),
    }
}

fn record_failure(context: &Context<'_>, host: HostId, since: Seq, action: PowerAction) -> Result<Decided, Rejection> {
    let entry = context.state.power_saving_hosts.get(&host).filter(|entry| entry.since == since);
    let is_current = match (entry.map(|entry| entry.phase), action) {
        (Some(PowerSavingPhase::Off), PowerAction::Off) => !is_off(context.state, host),
        (Some(PowerSavingPhase::Off), PowerAction::On) => is_off(context.state, host),
        (Some(PowerSavingPhase::Starting), PowerAction::On) => true,
        _ => false,
    };
    match is_current {
        true => Ok(Decided::one(HostPowerSavingFailed { host, action })),
        false => Err(Rejection::StaleReport),
    }
}

/// `host activate` powers the host on. The leader activates it when it responds.
pub(super) fn on_activation(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    power_on(context, host, WakeReason::Operator)
}

/// `host maintenance` hands the host to the operator, who could activate it before an outstanding power-off.
pub(super) fn on_maintenance(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    let state = context.state;
    let Some(phase) = state.power_saving_phase(host) else { return Ok(Decided::nothing()) };
    let is_unconfirmed = phase == PowerSavingPhase::Off && !is_off(state, host) && !has_booted_again(state, host);
    match is_unconfirmed || awaits_power_off(state, host) {
        true => reject(context, host, reasons::HOST_POWERING_OFF),
        false => Ok(Decided::one(HostPowerSavingEnded { host })),
    }
}

/// The event that accompanies an operator's power order: `off` hands the host to the operator, and `on` wakes it.
pub(super) fn on_power_request(
    context: &Context<'_>,
    host: HostId,
    action: PowerAction,
) -> Result<Option<Event>, Rejection> {
    match (context.state.power_saving_phase(host), action) {
        (None, _) => Ok(None),
        (Some(_), PowerAction::Off) => Ok(Some(HostPowerSavingEnded { host }.into())),
        (Some(PowerSavingPhase::Off), PowerAction::On) if !is_off(context.state, host) => {
            reject(context, host, reasons::HOST_POWERING_OFF)
        }
        (Some(_), PowerAction::On) => Ok(Some(HostWakeRequested { host, reason: WakeReason::Operator }.into())),
    }
}

/// Replaces `HostSuspected` and `HostUnreachable`, which notify operators of a failure. The host has no guests, so
/// nothing depends on the longer timeout of the second.
pub(super) fn on_missed_heartbeats(context: &Context<'_>, host: HostId) -> Option<Decided> {
    let is_listed_up = context.state.hosts.get(&host)?.liveness != Liveness::Unreachable;
    let is_expected = context.state.power_saving_phase(host) == Some(PowerSavingPhase::Off);
    (is_listed_up && is_expected).then(|| Decided::one(HostWentOffline { host }))
}
