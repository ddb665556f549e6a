//! Fencing of unreachable hosts: which evidence can prove that their guests have stopped, and what prevents it. Used by
//! `decide`, `planner`, the leader's timers, and user-facing status messages.

pub mod eviction;
pub mod kdump;
mod partition;
pub mod profile;
pub mod protection;
mod target;
mod verification;

use self::partition::suspected_partition;
pub(crate) use self::target::Target;
pub use self::verification::is_failing;
pub(crate) use self::verification::working_devices;
pub use self::verification::{devices_for, no_verified_device_reason, replaces_check_result, reported_power};
use self::verification::{failing_devices_reason, is_fencing_evidence, unverified_devices_reason, verified_devices};
use crate::event::ReleaseEvidence;
use crate::ids::{HostId, Seq};
use crate::network::ChangeStep;
use crate::reasons;
use crate::state::{
    FenceDevice, Host, HostLoss, Liveness, PowerAction, PowerOperation, PowerOutcome, ReleaseClass, State,
};
use crate::view::is_up;

/// Why lease expiry cannot fence this host once it is lost. `None` if it can: guests with a lease stop themselves, and
/// the watchdog resets the host if one does not.
pub fn lease_fencing_blocker(state: &State, host: HostId) -> Option<String> {
    let blocker = state.hosts.get(&host).and_then(hardware_blocker).or_else(|| disarmed_reason(state));
    blocker.or_else(|| watchdog_suspended_reason(state, host)).or_else(|| suspected_partition(state, host))
}

/// The hardware requirement for lease expiry that the host lacks.
fn hardware_blocker(host: &Host) -> Option<String> {
    match (host.facts.watchdog_timeout_ms, host.facts.clock_runs_while_stopped) {
        (None, _) => Some(reasons::NO_WATCHDOG.to_owned()),
        (_, false) => Some(reasons::CLOCK_MAY_STOP.to_owned()),
        (Some(_), true) => None,
    }
}

pub(crate) fn disarmed_reason(state: &State) -> Option<String> {
    let since = state.disarmed.values().next()?;
    Some(reasons::fencing_disarmed(&since))
}

/// The seq of the `site fencing disarm` for which hosts are to suspend their watchdogs now.
pub fn watchdog_suspension(state: &State) -> Option<Seq> {
    state.disarmed.values().next().copied()
}

/// The names of the reachable hosts that are to suspend their watchdogs and have not done so.
pub fn hosts_with_active_watchdog(state: &State) -> Vec<&str> {
    let Some(disarmed_at) = watchdog_suspension(state) else { return Vec::new() };
    let enforcing = state.hosts.iter().filter(|(id, host)| {
        let may_reset = host.facts.watchdog_timeout_ms.is_some() && !host.is_witness();
        may_reset && host.liveness != Liveness::Unreachable && state.suspended_watchdogs.get(*id) != Some(&disarmed_at)
    });
    enforcing.map(|(_, host)| host.name.as_str()).collect()
}

/// A host that is cut off does not learn that fencing was armed again.
fn watchdog_suspended_reason(state: &State, host: HostId) -> Option<String> {
    state.suspended_watchdogs.contains(&host).then(|| reasons::WATCHDOG_SUSPENDED.to_owned())
}

/// The number of permits on this host that this kind of evidence would release.
fn count_released_by(state: &State, host: HostId, evidence: ReleaseEvidence) -> usize {
    state.permits_on(host).filter(|(_, _, permit)| evidence.can_release(permit.release)).count()
}

pub(crate) fn manages_storage(state: &State, host: HostId) -> bool {
    state.data_centers.values().any(|it| it.spm.is_some_and(|spm| spm.host == host))
        || state.attempts.values().any(|attempt| attempt.host == host && !attempt.fenced)
}

/// The evidence to obtain for this host, if a guest or a storage role is waiting for it.
pub fn pending_fencing(state: &State, host: HostId) -> Option<(HostLoss, ReleaseEvidence)> {
    let loss = *state.lost_hosts.get(&host)?;
    if let Some(evidence) = loss.evidence.filter(|recorded| count_released_by(state, host, *recorded) > 0) {
        return Some((loss, evidence));
    }
    let needs_fencing = |evidence| manages_storage(state, host) || count_released_by(state, host, evidence) > 0;
    if is_powered_off_since_loss(state, host)
        && disarmed_reason(state).is_none()
        && needs_fencing(ReleaseEvidence::Power)
    {
        return Some((loss, ReleaseEvidence::Power));
    }
    let can_fence_by_lease = lease_fencing_blocker(state, host).is_none() && needs_fencing(ReleaseEvidence::Lease);
    can_fence_by_lease.then_some((loss, ReleaseEvidence::Lease))
}

/// Whether verified fence devices have powered the host off since it became unreachable.
pub fn is_powered_off_since_loss(state: &State, host: HostId) -> bool {
    let request = power_request_since_loss(state, host, PowerAction::Off);
    request
        .is_some_and(|request| request.outcome == Some(PowerOutcome::Done) && is_fencing_evidence(state, host, request))
}

fn power_request_since_loss(state: &State, host: HostId, action: PowerAction) -> Option<&PowerOperation> {
    let loss = state.lost_hosts.get(&host)?;
    state.power_orders.get(&host).filter(|request| request.at > loss.at && request.action == action)
}

/// The hosts that can operate this host's fence devices, those of the same cluster first. A witness gets no
/// credentials.
pub fn proxies(state: &State, host: HostId) -> impl Iterator<Item = HostId> + use<> {
    let cluster = state.hosts.get(&host).map(|host| host.cluster);
    let candidates = state.hosts.iter().filter(|(id, it)| **id != host && is_up(state, **id) && !it.is_witness());
    let mut candidates: Vec<(bool, HostId)> = candidates.map(|(id, it)| (Some(it.cluster) != cluster, *id)).collect();
    candidates.sort_unstable();
    candidates.into_iter().map(|(_, id)| id)
}

/// A host that was fenced this many times within an hour is not powered on again, because its guests are safer
/// elsewhere.
pub const REPEATED_FENCING_COUNT: usize = 4;
const FENCING_WINDOW_MS: u64 = 60 * 60 * 1000;

fn is_fenced_repeatedly(state: &State, host: HostId) -> bool {
    let times = state.fencing_times.get(&host).map_or(&[][..], Vec::as_slice);
    let [first, .., last] = times else { return false };
    times.len() >= REPEATED_FENCING_COUNT && last.saturating_sub(*first) < FENCING_WINDOW_MS
}

/// Whether the host is left to lease expiry although it has a fence device. A power-off would release no additional
/// guest, and would kill guests that nothing restarts, or reset a host whose hostd was stopped on purpose.
fn should_wait_for_lease(state: &State, host: HostId) -> bool {
    let classes = || state.permits_on(host).map(|(.., permit)| permit.release);
    let is_power_off_harmful =
        state.stopped_services.contains(&host) || classes().any(|class| class != ReleaseClass::Lease);
    is_power_off_harmful
        && classes().all(|class| class != ReleaseClass::Power)
        && lease_fencing_blocker(state, host).is_none()
}

/// Cancelling its network change is how an administrator gives up on a host.
fn is_in_network_trial(state: &State, host: HostId) -> bool {
    state.network_change(host).is_some_and(|pending| pending.step != ChangeStep::Cancelled)
}

/// The power action that is due for an unreachable host, and its proxy: off while highly available guests wait for
/// that, and on once they are released.
pub fn next_power_action(state: &State, host: HostId) -> Option<(PowerAction, HostId)> {
    let loss = state.lost_hosts.get(&host)?;
    if !state.fence_devices.contains(&host) || disarmed_reason(state).is_some() {
        return None;
    }
    // The host had no guests when its network change began, and returns by itself if the change has cut it off.
    if is_in_network_trial(state, host) {
        return None;
    }
    // A partitioned host may still run guests that nothing would restart elsewhere.
    let has_no_guests = || state.permits_on(host).next().is_none();
    let needs_power_off = || {
        count_released_by(state, host, ReleaseEvidence::Power) > 0 || manages_storage(state, host) && has_no_guests()
    };
    let should_power_on = || {
        let last_request =
            state.power_orders.get(&host).filter(|request| request.at > loss.at && !request.is_requested);
        last_request
            .is_some_and(|request| request.action == PowerAction::On || request.outcome == Some(PowerOutcome::Done))
    };
    let action = match loss.evidence {
        None | Some(ReleaseEvidence::Lease) if needs_power_off() && !should_wait_for_lease(state, host) => {
            PowerAction::Off
        }
        Some(_) if should_power_on() && !is_fenced_repeatedly(state, host) => PowerAction::On,
        _ => return None,
    };
    if devices_for(state, host, action, false).is_empty() {
        return None;
    }
    let last_request = power_request_since_loss(state, host, action);
    let proxies: Vec<HostId> = proxies(state, host).collect();
    let failed_attempts = match last_request.map(|request| (&request.outcome, request)) {
        None => 0,
        // The devices changed during the order, so the host is powered off again by those that are verified now.
        Some((Some(PowerOutcome::Done), request))
            if action == PowerAction::Off && !is_fencing_evidence(state, host, request) =>
        {
            0
        }
        Some((Some(PowerOutcome::Done), _)) => return None,
        // A proxy that is still up will report the result.
        Some((None, request)) if proxies.contains(&request.proxy_host) => return None,
        Some((_, request)) => request.previous_failures + 1,
    };
    Some((action, *proxies.get(failed_attempts as usize % proxies.len().max(1))?))
}

/// A user-facing summary of what happens to the guests of an unreachable host, or what would happen if a reachable one
/// failed.
pub fn failover_summary(state: &State, id: HostId) -> String {
    let (evictable_count, eviction_problem) = eviction::failover_coverage(state, id);
    let by_eviction =
        (evictable_count > 0).then(|| reasons::failover_by_eviction(&format_guest_count(evictable_count)));
    if let Some(summary) = by_eviction.as_ref().filter(|_| evictable_count == state.permits_on(id).count()) {
        return summary.clone();
    }
    let mut summary = lease_and_power_summary(state, id);
    if !verified_devices(state, id).is_empty() {
        summary += &kdump::delay_note(state, id);
    }
    [summary].into_iter().chain(by_eviction).chain(eviction_problem).collect::<Vec<_>>().join("; ")
}

fn lease_and_power_summary(state: &State, id: HostId) -> String {
    let Some(host) = state.hosts.get(&id) else { return String::new() };
    let verified = verified_devices(state, id);
    // Disarmed fencing comes first: with a verified device, `site fencing arm` alone recovers the guests.
    let blocker = match (disarmed_reason(state), lease_fencing_blocker(state, id)) {
        (Some(first), Some(second)) if verified.is_empty() && first != second => Some(format!("{first}; {second}")),
        (first, second) => first.or(second),
    };
    let unverified =
        (state.fence_devices.contains(&id) && verified.is_empty()).then(|| no_verified_device_reason(state, id));
    let uses_power = disarmed_reason(state).is_none() && !should_wait_for_lease(state, id);
    let devices = Some(&verified).filter(|devices| !devices.is_empty() && uses_power);
    if host.liveness != Liveness::Unreachable {
        let working = working_devices(state, id);
        let summary = match (Some(&working).filter(|devices| !devices.is_empty() && uses_power), blocker) {
            (Some(devices), _) => {
                format!(
                    "{}; {}",
                    reasons::failover_by_power(&join_device_names(devices)),
                    reasons::FENCE_DEVICE_SWAP_UNDETECTED
                )
            }
            (None, None) => profile::lease_failover_summary(state, id),
            (None, Some(why)) => reasons::failover_manual(&why),
        };
        let unverified =
            unverified.or_else(|| Some(reasons::devices_not_verified(&unverified_devices_reason(state, id)?)));
        let problems = unverified
            .into_iter()
            .chain(failing_devices_reason(state, id))
            .chain(profile::missing_confirmation(state, id));
        return summary + &problems.map(|why| format!("; {why}")).collect::<String>();
    }
    if is_in_network_trial(state, id) {
        return reasons::HOST_NETWORK_CHANGING.to_owned();
    }
    let manual_step = reasons::confirm_host_off(&host.name);
    let guest_count = state.permits_on(id).count();
    let lease_guest_count = count_released_by(state, id, ReleaseEvidence::Lease);
    let power_guest_count = count_released_by(state, id, ReleaseEvidence::Power);
    let waits_for_arming = power_guest_count > 0 && !verified.is_empty() && disarmed_reason(state).is_some();
    let failure = state.power_orders.get(&id).and_then(|request| match &request.outcome {
        Some(PowerOutcome::Failed(why)) => Some(reasons::fence_devices_failed(&why)),
        _ => None,
    });
    let power_problem = unverified.or(failure).map(|why| format!("; {why}")).unwrap_or_default();
    if is_powered_off_since_loss(state, id) && is_fenced_repeatedly(state, id) {
        let power_on_command = format!("`quorate host power {} on`", host.name);
        return reasons::host_fenced_repeatedly(&REPEATED_FENCING_COUNT, &power_on_command);
    }
    match (guest_count, lease_guest_count, blocker) {
        (0, ..) => format!("{}{power_problem}", reasons::UNREACHABLE_WITHOUT_GUESTS),
        (_, 0, _) if !waits_for_arming && state.permits_on(id).any(|(_, vm, _)| vm.spec.highly_available) => {
            match power_guest_count > 0 && devices.is_some() && power_problem.is_empty() {
                true => reasons::unreachable_awaits_power_off(&format_guest_count(power_guest_count)),
                false => {
                    format!(
                        "{}{power_problem}; {manual_step}",
                        reasons::unreachable_without_leases(&format_guest_count(guest_count))
                    )
                }
            }
        }
        (_, 0, _) if !waits_for_arming => {
            format!("{}; {manual_step}", reasons::unreachable_without_ha(&format_guest_count(guest_count)))
        }
        (_, _, None) => {
            format!("{}{power_problem}", reasons::unreachable_awaits_leases(&format_guest_count(lease_guest_count)))
        }
        (_, _, Some(_)) if devices.is_some() && power_problem.is_empty() => {
            reasons::unreachable_awaits_power_off(&format_guest_count(power_guest_count))
        }
        (_, _, Some(why)) => {
            format!(
                "{}{power_problem}; {manual_step}",
                reasons::unreachable_blocked(&format_guest_count(guest_count), &why)
            )
        }
    }
}

pub fn format_guest_count(count: usize) -> String {
    match count {
        1 => reasons::ONE_GUEST.to_owned(),
        _ => reasons::guest_count(&count),
    }
}

fn join_device_names(devices: &[&FenceDevice]) -> String {
    devices.iter().map(|device| device.name.as_str()).collect::<Vec<_>>().join(", ")
}
