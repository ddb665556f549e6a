//! The power saving settings of clusters, and the hosts that were powered off under them (ADR 94).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{BootId, Seq};

/// oVirt's `EnableAutomaticHostPowerManagement` and `HostsInReserve`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerSavingSettings {
    /// Power idle hosts off and on, while the scheduling policy is `power_saving`.
    pub power_off_idle_hosts: bool,
    /// The number of idle hosts that stay on.
    pub hosts_in_reserve: u16,
}

impl Default for PowerSavingSettings {
    fn default() -> PowerSavingSettings {
        PowerSavingSettings { power_off_idle_hosts: false, hosts_in_reserve: 1 }
    }
}

/// Exists from the power-off order until the host is active again or an operator takes it over. The host is in
/// maintenance throughout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerSavingHost {
    pub phase: PowerSavingPhase,
    /// The batch that began the phase.
    pub since: Seq,
    /// The boot that is powered off, which the log lists as alive for some seconds more. `None` after a failure.
    pub ended_boot: Option<BootId>,
    /// Why the host was last powered on.
    pub wake_reason: Option<WakeReason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerSavingPhase {
    /// The host is off, or is being powered off.
    Off,
    Starting,
    /// The host may still run. It is powered on and activated when it is needed.
    PowerOffFailed,
    /// The host is not tried again until an operator activates it.
    PowerOnFailed,
}

impl PowerSavingPhase {
    pub fn as_str(self) -> &'static str {
        match self {
            PowerSavingPhase::Off => "off",
            PowerSavingPhase::Starting => "starting",
            PowerSavingPhase::PowerOffFailed => "power_off_failed",
            PowerSavingPhase::PowerOnFailed => "power_on_failed",
        }
    }

    pub fn is_failure(self) -> bool {
        matches!(self, PowerSavingPhase::PowerOffFailed | PowerSavingPhase::PowerOnFailed)
    }
}

/// Why a host is powered on again. Encoded by position: add variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WakeReason {
    Operator,
    /// The option or the scheduling policy was turned off.
    Disabled,
    /// The cluster has fewer idle hosts than its reserve.
    Reserve,
    /// A VM fits on no running host.
    WaitingVm,
    /// Highly available VMs would lack a host or capacity after a host failure.
    HighAvailability,
    /// A voter needs a replacement.
    Quorum,
    /// The host is a history host, has a local domain or pinned VMs, or must become the SPM.
    Role,
    /// The host is queued for an upgrade, or holds back the feature level.
    Upgrade,
    /// The host must renew its certificate.
    Certificate,
}
