//! The failover terms that are in effect for a host: those of the site's profile once the host has confirmed them, and
//! the default ones until then (docs/design/permits.md, *Failover profiles*).

use std::time::Duration;

use super::{hardware_blocker, working_devices};
use crate::ids::HostId;
use crate::reasons;
use crate::state::{FailoverConfirmation, FailoverProfile, FailoverSetting, FailoverTimers, State};

/// An election, the placement and the start of the guests, in addition to the wait for fencing.
const RESTART_TIME: Duration = Duration::from_secs(2);

/// `None` for the default profile.
pub fn setting(state: &State) -> Option<FailoverSetting> {
    state.failover_settings.values().next().copied()
}

/// The profile that is set, which may not be in effect on every host.
pub fn site_profile(state: &State) -> FailoverProfile {
    setting(state).map(|setting| setting.profile).unwrap_or_default()
}

fn confirmed_timers(state: &State, host: HostId) -> Option<(FailoverTimers, FailoverConfirmation)> {
    Some((setting(state)?.profile.timers(), *state.failover_confirmations.get(&host)?))
}

fn confirmed_lease_wait(state: &State, host: HostId) -> Option<Duration> {
    let (timers, confirmation) = confirmed_timers(state, host)?;
    Some(timers.lease_wait(confirmation.watchdog_timeout_ms?.max(timers.watchdog_ms)))
}

/// Time from the host's last grant until lease expiry is evidence.
pub fn lease_wait(state: &State, host: HostId) -> Duration {
    confirmed_lease_wait(state, host).unwrap_or_else(|| {
        let timeout_ms = state.hosts.get(&host).and_then(|host| host.facts.watchdog_timeout_ms);
        FailoverProfile::Default.timers().lease_wait(timeout_ms.unwrap_or(0))
    })
}

/// Time from the host's last grant until a power-off is evidence.
pub fn power_wait(state: &State, host: HostId) -> Duration {
    confirmed_timers(state, host).map_or(FailoverProfile::Default.timers(), |(timers, _)| timers).power_wait()
}

/// Why the site's profile is not in effect on this host.
pub fn profile_blocker(state: &State, id: HostId) -> Option<String> {
    let host = state.hosts.get(&id).filter(|host| setting(state).is_some() && !host.is_witness())?;
    let fencing_blocker = || hardware_blocker(host).filter(|_| working_devices(state, id).is_empty());
    missing_confirmation(state, id).or_else(fencing_blocker)
}

pub(super) fn missing_confirmation(state: &State, id: HostId) -> Option<String> {
    let profile = setting(state)?.profile.as_str();
    let host = state.hosts.get(&id).filter(|host| !host.is_witness())?;
    match state.failover_confirmations.get(&id) {
        None => Some(reasons::failover_profile_unconfirmed(&profile)),
        Some(FailoverConfirmation { watchdog_timeout_ms: None }) if host.facts.watchdog_timeout_ms.is_some() => {
            Some(reasons::failover_profile_watchdog_outdated(&profile))
        }
        Some(_) => None,
    }
}

/// The outlook of a reachable host that lease expiry would fence.
pub(super) fn lease_failover_summary(state: &State, host: HostId) -> String {
    match confirmed_lease_wait(state, host) {
        Some(wait) => reasons::failover_by_short_lease(&(wait + RESTART_TIME).as_secs()),
        None => reasons::FAILOVER_BY_LEASE.to_owned(),
    }
}
