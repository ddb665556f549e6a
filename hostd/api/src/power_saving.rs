//! `PATCH /v1/clusters/{cluster}/power-saving`, and the status of hosts that power saving has powered off.

use serde::{Deserialize, Serialize};
use statemachine::state::{PowerOutcome, PowerSavingPhase, WakeReason};
use statemachine::{HostId, State, reasons};
use utoipa::ToSchema;

/// Omitted fields are unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PowerSavingPatch {
    /// Power idle hosts off, and on when they are needed. Requires the scheduling policy `power_saving`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub power_off_idle_hosts: Option<bool>,
    /// The number of idle hosts that stay on: 0 to 500.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts_in_reserve: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostPowerSavingView {
    pub phase: PowerSavingPhase,
    /// Why the host is off or starting, or what has failed, with the next step.
    pub message: String,
}

impl HostPowerSavingView {
    pub(crate) fn of(state: &State, host: HostId) -> Option<HostPowerSavingView> {
        Some(HostPowerSavingView { phase: state.power_saving_phase(host)?, message: explain(state, host)?.text })
    }
}

pub(crate) struct PhaseExplanation {
    pub(crate) code: &'static str,
    pub(crate) cause: String,
    pub(crate) text: String,
}

pub(crate) fn explain(state: &State, host: HostId) -> Option<PhaseExplanation> {
    let (entry, name) = (state.power_saving_hosts.get(&host)?, &state.hosts.get(&host)?.name);
    let cause = |default_cause: &str| match state.power_orders.get(&host).and_then(|order| order.outcome.as_ref()) {
        Some(PowerOutcome::Failed(why)) => why.clone(),
        _ if !state.fence_devices.contains(&host) => reasons::POWER_SAVING_WITHOUT_DEVICE.to_owned(),
        _ => default_cause.to_owned(),
    };
    let activate_command = format!("`quorate host activate {name}`");
    let (code, why, text) = match entry.phase {
        PowerSavingPhase::Off => {
            let text = format!(
                "host {name} is off to save power; it is powered on when it is needed, or by {activate_command}"
            );
            ("host-saves-power", String::new(), text)
        }
        PowerSavingPhase::Starting => {
            let why = wake_cause(entry.wake_reason.unwrap_or(WakeReason::Operator));
            ("host-wakes", why.to_owned(), format!("host {name} is being powered on, because {why}"))
        }
        PowerSavingPhase::PowerOffFailed => {
            let why = cause(reasons::POWER_OFF_UNCONFIRMED);
            let text = format!(
                "cannot power off idle host {name}: {why}; check its fence devices, then run {activate_command}"
            );
            ("host-power-off-failed", why, text)
        }
        PowerSavingPhase::PowerOnFailed => {
            let why = cause(reasons::POWER_ON_UNCONFIRMED);
            let text = format!(
                "cannot power on host {name}: {why}; repair it and run {activate_command}, or leave it off with `quorate host \
                 maintenance {name}`"
            );
            ("host-power-on-failed", why, text)
        }
    };
    Some(PhaseExplanation { code, cause: why, text })
}

fn wake_cause(reason: WakeReason) -> &'static str {
    match reason {
        WakeReason::Operator => reasons::WAKE_BY_OPERATOR,
        WakeReason::Disabled => reasons::WAKE_WITHOUT_POWER_SAVING,
        WakeReason::Reserve => reasons::WAKE_FOR_RESERVE,
        WakeReason::WaitingVm => reasons::WAKE_FOR_WAITING_VM,
        WakeReason::HighAvailability => reasons::WAKE_FOR_FAILOVER,
        WakeReason::Quorum => reasons::WAKE_FOR_QUORUM,
        WakeReason::Role => reasons::WAKE_FOR_ROLE,
        WakeReason::Upgrade => reasons::WAKE_FOR_UPGRADE,
        WakeReason::Certificate => reasons::WAKE_FOR_CERTIFICATE,
    }
}
