//! The failover profile of the site, and the hosts' confirmations of it (ADR 86).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::Seq;

/// How soon the highly available guests of a failed host restart elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailoverProfile {
    /// About 30 s. Guests keep running for 12 s without a leader.
    #[default]
    Default,
    /// About 15 s. Guests keep running for 5 s without a leader.
    Fast,
}

impl FailoverProfile {
    /// Hosts and leaders of different releases must agree on these values, so other values need another profile.
    pub const fn timers(self) -> FailoverTimers {
        match self {
            FailoverProfile::Default => FailoverTimers {
                heartbeat_ms: 1_000,
                lease_ms: 12_000,
                unreported_deadline_grace_ms: 500,
                io_drain_ms: 5_000,
                watchdog_ms: 10_000,
                clock_drift_margin_ms: 2_000,
            },
            FailoverProfile::Fast => FailoverTimers {
                heartbeat_ms: 500,
                lease_ms: 5_000,
                unreported_deadline_grace_ms: 0,
                io_drain_ms: 2_000,
                watchdog_ms: 5_000,
                clock_drift_margin_ms: 1_000,
            },
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            FailoverProfile::Default => "default",
            FailoverProfile::Fast => "fast",
        }
    }
}

/// The timers of a profile. Grants carry them, encoded by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTimers {
    pub heartbeat_ms: u32,
    /// From the send time of a heartbeat to the deadline of the guests.
    pub lease_ms: u32,
    /// How much longer than a lease the watchdog waits for a guest that has not reported its deadline.
    #[serde(rename = "slack_ms")]
    pub unreported_deadline_grace_ms: u32,
    /// From the deadline until the watchdog stops pinging for a guest that has not quiesced.
    #[serde(rename = "drain_ms")]
    pub io_drain_ms: u32,
    /// From the last ping to the reset, if the device supports that timeout.
    pub watchdog_ms: u32,
    /// Covers the drift between two hosts' clocks, at most one percent, and the watchdog's coarse timer.
    #[serde(rename = "margin_ms")]
    pub clock_drift_margin_ms: u32,
}

impl FailoverTimers {
    /// Time from a host's last grant until none of its leased guests can write: the lease expires, then disk I/O drains
    /// or the watchdog resets the host (docs/design/hazards.md, *late write*).
    pub fn lease_wait(self, watchdog_timeout_ms: u32) -> Duration {
        let parts = [
            self.lease_ms,
            self.unreported_deadline_grace_ms,
            self.io_drain_ms,
            watchdog_timeout_ms,
            self.clock_drift_margin_ms,
        ];
        Duration::from_millis(parts.into_iter().map(u64::from).sum())
    }

    /// Time from a host's last grant until its vCPUs have stopped, so that a false report of a power-off cannot make a
    /// guest run twice (docs/design/hazards.md, *lying device*).
    pub fn power_wait(self) -> Duration {
        Duration::from_millis(u64::from(self.lease_ms) + u64::from(self.clock_drift_margin_ms))
    }
}

/// A profile other than the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverSetting {
    pub profile: FailoverProfile,
    /// The seq of the change, which identifies this setting in grants and confirmations.
    pub since: Seq,
}

/// A host's report that, in its current boot, no guest has a longer lease than the current setting allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverConfirmation {
    /// The longest time from the last ping to the reset. `None` unless the watchdog has switched to the setting's terms.
    pub watchdog_timeout_ms: Option<u32>,
}
