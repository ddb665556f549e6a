//! Powers idle hosts off and on under the `power_saving` policy (ADR 94).
//!
//! [`pending_commands`] plans the leader's commands. `demand` computes whether a cluster needs a host that is off, and
//! `idle` whether a host may be powered off, which requires that no demand for it would follow. So the two never
//! alternate.

mod demand;
mod idle;

use std::time::Duration;

pub(crate) use self::demand::fits_after_wake;
pub(crate) use self::idle::may_power_off;
use crate::command::{Command, PowerSavingCommand};
use crate::fencing;
use crate::ids::{ClusterId, HostId};
use crate::state::{
    Liveness, PolicyName, PowerAction, PowerOutcome, PowerSavingHost, PowerSavingPhase, PowerSavingSettings, Site,
    State, WakeReason,
};
use crate::view::is_up;

/// How long a host must be spare without interruption. It also separates the power-offs of a cluster.
const IDLE_DELAY: Duration = Duration::from_secs(600);
const POWER_OFF_TIMEOUT: Duration = Duration::from_secs(300);
/// Servers with much memory take ten minutes to boot.
const POWER_ON_TIMEOUT: Duration = Duration::from_secs(900);
/// For a host that has booted without an order. A reboot clears the power-off order, whose agent may still be running.
const UNREQUESTED_BOOT_DELAY: Duration = Duration::from_secs(120);
/// Each attempt uses the next proxy.
const POWER_ON_ATTEMPTS: u32 = 3;

impl State {
    pub fn power_saving_of(&self, cluster: ClusterId) -> PowerSavingSettings {
        self.power_saving_settings.get(&cluster).copied().unwrap_or_default()
    }

    pub fn power_saving_phase(&self, host: HostId) -> Option<PowerSavingPhase> {
        self.power_saving_hosts.get(&host).map(|entry| entry.phase)
    }

    /// Whether power saving has ordered the host off, and has not ordered it on since.
    pub fn is_power_off_requested(&self, host: HostId) -> bool {
        self.power_saving_phase(host) == Some(PowerSavingPhase::Off)
    }

    /// Whether the host is off or booting as planned, so that its absence is no failure.
    pub fn is_saving_power(&self, host: HostId) -> bool {
        self.power_saving_phase(host).is_some_and(|phase| !phase.is_failure())
    }
}

fn is_enabled(state: &State, cluster: ClusterId) -> bool {
    state.power_saving_of(cluster).power_off_idle_hosts
        && state.clusters.get(&cluster).is_some_and(|it| it.scheduling.policy == PolicyName::PowerSaving)
}

fn has_liveness(state: &State, host: HostId, liveness: Liveness) -> bool {
    state.hosts.get(&host).is_some_and(|it| it.liveness == liveness)
}

/// Whether the fence devices and the missing heartbeats both confirm the power-off.
pub(crate) fn is_off(state: &State, host: HostId) -> bool {
    let request = state.power_orders.get(&host).filter(|request| request.action == PowerAction::Off);
    state.power_saving_phase(host) == Some(PowerSavingPhase::Off)
        && has_liveness(state, host, Liveness::Unreachable)
        && request.is_some_and(|request| request.outcome == Some(PowerOutcome::Done))
}

/// Whether the host runs, and no outstanding order can cut its power.
pub(crate) fn has_booted_again(state: &State, host: HostId) -> bool {
    let Some((entry, stored_host)) = state.power_saving_hosts.get(&host).zip(state.hosts.get(&host)) else {
        return false;
    };
    stored_host.liveness == Liveness::Alive
        && entry.ended_boot != Some(stored_host.facts.boot)
        && !awaits_power_off(state, host)
}

pub(crate) fn awaits_power_off(state: &State, host: HostId) -> bool {
    state.power_orders.get(&host).is_some_and(|request| request.action == PowerAction::Off && request.outcome.is_none())
}

/// Whether a power-on order has failed, or has lost its proxy.
pub(crate) fn is_power_on_stuck(state: &State, host: HostId) -> bool {
    let request = state.power_orders.get(&host).filter(|request| request.action == PowerAction::On);
    request.is_some_and(|request| match request.outcome {
        Some(PowerOutcome::Done) => false,
        Some(PowerOutcome::Failed(_)) => true,
        None => !is_up(state, request.proxy_host),
    })
}

fn can_power_on(state: &State, host: HostId) -> bool {
    !fencing::devices_for(state, host, PowerAction::On, false).is_empty()
}

/// The hosts that can be powered on now. Those whose power-off has failed come last.
fn wakeable_hosts(state: &State) -> Vec<HostId> {
    let entries = state.power_saving_hosts.iter().filter(|(host, entry)| match entry.phase {
        PowerSavingPhase::Off => is_off(state, **host) && can_power_on(state, **host),
        PowerSavingPhase::PowerOffFailed => has_booted_again(state, **host) || can_power_on(state, **host),
        PowerSavingPhase::Starting | PowerSavingPhase::PowerOnFailed => false,
    });
    let mut hosts: Vec<HostId> = entries.map(|(host, _)| *host).collect();
    hosts.sort_by_key(|host| !is_off(state, *host));
    hosts
}

fn hosts_in_cluster(state: &State, cluster: ClusterId, hosts: &[HostId]) -> Vec<HostId> {
    hosts.iter().copied().filter(|host| state.hosts.get(host).is_some_and(|it| it.cluster == cluster)).collect()
}

/// The leader's commands, each with the time for which it must stay due before it is submitted. The Raft membership is
/// not part of the state, so the caller supplies `voters`.
pub fn pending_commands(state: &State, voters: &[HostId], now_ms: u64) -> Vec<(Duration, Command)> {
    if state.power_saving_settings.is_empty() && state.power_saving_hosts.is_empty() {
        return Vec::new();
    }
    let mut commands: Vec<_> =
        state.power_saving_hosts.iter().filter_map(|(host, entry)| next_step(state, *host, entry)).collect();
    let (wakeable, missing_voter_count) = (wakeable_hosts(state), missing_voters(state, voters));
    let power_on = |host, reason| (Duration::ZERO, PowerSavingCommand::PowerOn { host, reason });
    let is_spare = |host: &HostId| {
        let is_starting = state.power_saving_phase(*host) == Some(PowerSavingPhase::Starting);
        !voters.contains(host) && (is_starting || is_up(state, *host))
    };
    let spare_count = state.hosts.iter().filter(|(host, _)| is_spare(host)).count();
    let replacement = wakeable.iter().copied().find(|host| missing_voter_count > spare_count && !is_spare(host));
    commands.extend(replacement.map(|host| power_on(host, WakeReason::Quorum)));
    for (cluster, _) in state.clusters.iter() {
        match demand::host_to_wake(state, *cluster, &hosts_in_cluster(state, *cluster, &wakeable), now_ms) {
            Some((host, reason)) => commands.extend(replacement.is_none().then(|| power_on(host, reason))),
            None if missing_voter_count == 0 => {
                let host = idle::next_to_power_off(state, *cluster, voters, now_ms);
                commands.extend(host.map(|host| (IDLE_DELAY, PowerSavingCommand::PowerOff { host })));
            }
            None => {}
        }
    }
    commands.into_iter().map(|(delay, command)| (delay, command.into())).collect()
}

/// How many more running voters the site should have.
fn missing_voters(state: &State, voters: &[HostId]) -> usize {
    let configured = usize::from(state.site.as_ref().map_or(Site::DEFAULT_VOTERS, |site| site.voters));
    let target_count = if state.hosts.len() >= configured { configured } else { usize::from(Site::DEFAULT_VOTERS) };
    let is_running = |host: &&HostId| state.hosts.get(*host).is_some_and(|it| it.liveness != Liveness::Unreachable);
    target_count.saturating_sub(voters.iter().filter(is_running).count())
}

/// The command that ends the host's current phase, unless that takes a demand or an operator.
fn next_step(state: &State, host: HostId, entry: &PowerSavingHost) -> Option<(Duration, PowerSavingCommand)> {
    let fail = |delay, action| Some((delay, PowerSavingCommand::Fail { host, since: entry.since, action }));
    let activate = |delay| Some((delay, PowerSavingCommand::Activate { host }));
    let request = state.power_orders.get(&host);
    match entry.phase {
        // To activate it would start the next attempt, ten minutes later and without end.
        PowerSavingPhase::PowerOffFailed => None,
        PowerSavingPhase::Off if has_booted_again(state, host) => activate(UNREQUESTED_BOOT_DELAY),
        _ if has_booted_again(state, host) => activate(Duration::ZERO),
        PowerSavingPhase::Off if is_off(state, host) => match can_power_on(state, host) {
            true => None,
            false => fail(Duration::ZERO, PowerAction::On),
        },
        PowerSavingPhase::Off => {
            let has_failed = request.is_some_and(|request| matches!(request.outcome, Some(PowerOutcome::Failed(_))));
            fail(if has_failed { Duration::ZERO } else { POWER_OFF_TIMEOUT }, PowerAction::Off)
        }
        PowerSavingPhase::Starting if is_power_on_stuck(state, host) => {
            let reason = entry.wake_reason.unwrap_or(WakeReason::Operator);
            match request.is_some_and(|request| request.previous_failures + 1 < POWER_ON_ATTEMPTS)
                && can_power_on(state, host)
            {
                true => Some((Duration::ZERO, PowerSavingCommand::PowerOn { host, reason })),
                false => fail(Duration::ZERO, PowerAction::On),
            }
        }
        PowerSavingPhase::Starting => fail(POWER_ON_TIMEOUT, PowerAction::On),
        PowerSavingPhase::PowerOnFailed => None,
    }
}
