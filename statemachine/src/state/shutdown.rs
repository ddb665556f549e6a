//! Guest shutdowns by the ACPI power button: their timeouts, and those that have failed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::backup::ReplicaRole;
use crate::evacuation;
use crate::ids::{Seq, VmId};
use crate::state::{ExitReason, RunStrategy, State, Vm};

/// The options of a shutdown in progress. A shutdown with the defaults has no entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShutdownOptions {
    /// Replaces the host's timeout.
    pub timeout_s: Option<u32>,
    /// The run strategy that replaces `Halted` if the shutdown fails.
    pub fallback: RunStrategy,
}

impl ShutdownOptions {
    pub const FEATURE_LEVEL: u32 = 14;
    pub(crate) const DEFAULT: ShutdownOptions = ShutdownOptions { timeout_s: None, fallback: RunStrategy::Always };
    /// An evacuation or a planned failover takes no timeout from a user, so it allows for slow guests.
    const UNATTENDED_TIMEOUT_FACTOR: u64 = 10;
}

/// What a shutdown was requested for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShutdownPurpose {
    Stop,
    /// A stop that also sets the run strategy `Halted`.
    Halt,
    /// The VM starts again afterwards.
    Reboot,
    /// The VM restarts on another host, because its own is in maintenance.
    Evacuation,
}

/// A shutdown that timed out. The guest still runs, and may either be slow or have ignored the power button.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedShutdown {
    pub purpose: ShutdownPurpose,
    pub timeout_ms: u64,
    pub at: Seq,
    pub at_ms: u64,
}

impl FailedShutdown {
    /// A later power-off by the guest is unrelated to the request, so the run strategy applies to it.
    pub const LATE_COMPLETION_MS: u64 = 3_600_000;

    /// Whether the guest may still be shutting down.
    pub fn may_complete(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) < FailedShutdown::LATE_COMPLETION_MS
    }
}

impl State {
    /// The time after which the shutdown of this guest fails. `default_ms` is the setting of its host.
    pub fn shutdown_timeout_ms(&self, id: VmId, vm: &Vm, default_ms: u64) -> u64 {
        let is_handing_over =
            self.replicas.get(&id).is_some_and(|it| matches!(it.role, ReplicaRole::HandingOver { .. }));
        match self.shutdown_options.get(&id).and_then(|options| options.timeout_s) {
            Some(timeout_s) => u64::from(timeout_s) * 1000,
            None if is_handing_over || evacuation::needs_evacuation_restart(self, id, vm) => {
                default_ms.saturating_mul(ShutdownOptions::UNATTENDED_TIMEOUT_FACTOR)
            }
            None => default_ms,
        }
    }

    /// Whether the guest did not shut down in time for the maintenance of its host.
    pub fn has_evacuation_timed_out(&self, vm: VmId) -> bool {
        self.failed_shutdowns.get(&vm).is_some_and(|failed| failed.purpose == ShutdownPurpose::Evacuation)
    }
}

impl Vm {
    /// Whether this stopped VM has never run, or its guest ended the last run itself. Otherwise its disks are only
    /// crash-consistent. A failed start replaces the exit that would show this, so it counts as unclean.
    pub(crate) fn has_shut_down_cleanly(&self) -> bool {
        // A suspended guest whose memory was discarded has been placed, but has no exit.
        let placement_seq = self.placement.as_ref().map(|placement| placement.state_seq);
        match &self.last_exit {
            Some(exit) => exit.reason == ExitReason::GuestPoweredOff && placement_seq.is_none_or(|seq| seq < exit.at),
            None => placement_seq.is_none(),
        }
    }
}
