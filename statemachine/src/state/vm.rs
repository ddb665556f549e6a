//! The replicated state of a VM: desired state, permit and observed status.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{BootId, ClusterId, Epoch, HostId, Seq};
use crate::scheduler::Explanation;
use crate::state::{ReleaseClass, VmSpec};

const HOST_FENCED_LEVEL: u32 = 5;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Vm {
    pub name: String,
    pub cluster: ClusterId,
    pub spec: Arc<VmSpec>,
    pub run_strategy: RunStrategy,
    /// The desired state, last changed at `desired_at`.
    pub desired: Desired,
    pub desired_at: Seq,
    /// The seq of the last requested reset, which the host that holds the permit executes once.
    pub reset_at: Option<Seq>,
    /// The right to run, and the spec that it was granted for.
    pub permit: Option<Permit>,
    pub granted_spec: Option<Arc<VmSpec>>,
    /// The last status that the permit's host reported.
    pub observed: Option<Observed>,
    pub last_exit: Option<Exit>,
    /// Why the scheduler chose as it did, at the last placement.
    pub placement: Option<Arc<Explanation>>,
}

impl Vm {
    /// Whether the VM should run and has no host.
    pub fn awaits_placement(&self) -> bool {
        self.permit.is_none() && self.desired == Desired::Running
    }

    /// Whether the definition has changed since the guest started.
    pub fn has_spec_drift(&self) -> bool {
        let Some(granted) = &self.granted_spec else { return false };
        let mut defined = VmSpec::clone(&self.spec);
        if defined.cpu.model.can_resolve_to(granted.cpu.model) {
            // The model was resolved at the start.
            defined.cpu.model = granted.cpu.model;
        }
        // A migration reads its limits from the definition.
        defined.migration = granted.migration;
        defined.hotplugged = granted.hotplugged;
        // A backup reads the excluded disks from the definition.
        for (disk, running) in defined.disks.iter_mut().zip(&granted.disks) {
            disk.no_backup = running.no_backup;
        }
        defined != **granted
    }

    /// Whether the VM has exited since its start was requested and should still run, so that its next start is an
    /// automatic restart.
    pub fn is_restarting(&self) -> bool {
        self.desired == Desired::Running && self.last_exit.as_ref().is_some_and(|exit| exit.at > self.desired_at)
    }

    /// Whether the VM is restarted, on any host, after this exit.
    pub fn restarts_after(&self, reason: ExitReason) -> bool {
        match (self.run_strategy, reason) {
            (RunStrategy::Always, _) => true,
            (RunStrategy::Halted, _) => false,
            // A power-off is intentional.
            (RunStrategy::Manual, ExitReason::GuestPoweredOff | ExitReason::PoweredOff) => false,
            (
                RunStrategy::Manual,
                ExitReason::GuestFault
                | ExitReason::StartFailed
                | ExitReason::Lost
                | ExitReason::HostRebooted
                | ExitReason::HostGone
                | ExitReason::HostFenced,
            ) => self.spec.highly_available,
        }
    }
}

/// KubeVirt's run strategies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum RunStrategy {
    /// Runs whenever a host can be found; started again after any exit.
    Always,
    /// Started and stopped by command.
    Manual,
    /// Never runs.
    Halted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum Desired {
    Running,
    Stopped(StopMode),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// ACPI power button.
    Shutdown,
    /// An immediate power-off.
    PowerOff,
}

/// The right to run a VM on one host (docs/design/permits.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    pub epoch: Epoch,
    pub host: HostId,
    /// The boot of the host that the permit was granted to.
    pub boot: BootId,
    pub release: ReleaseClass,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    pub epoch: Epoch,
    pub host: HostId,
    pub status: GuestStatus,
    pub at: Seq,
}

/// The guest's status, as the host that holds the permit reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuestStatus {
    PoweringUp,
    Up,
    /// The lease ended; quiesced, waiting for a grant that names the epoch.
    PausedLease,
    /// Paused on a disk error, as the disk's error policy specifies.
    PausedIo,
    /// Paused by a user.
    PausedUser,
    PoweringDown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    pub epoch: Epoch,
    pub host: HostId,
    pub reason: ExitReason,
    pub detail: String,
    pub at: Seq,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExitReason {
    /// The guest powered itself off, possibly in response to the power button.
    GuestPoweredOff,
    /// Stopped by command.
    PoweredOff,
    /// The guest crashed: KVM or the virtual hardware could not continue.
    GuestFault,
    /// The VMM failed to start, for example because of a missing image or an invalid definition.
    StartFailed,
    /// The VMM exited without a status. The epoch may not be started again.
    Lost,
    /// The host rebooted.
    HostRebooted,
    /// The site was recovered without the host, which an operator confirmed to be powered off.
    HostGone,
    /// The host was unreachable and has been fenced.
    HostFenced,
}

impl Exit {
    /// The detail of the `PoweredOff` exit of a permit whose guest never ran.
    pub const NOT_STARTED: &str = "stopped before it was started";

    pub fn guest_ran(&self) -> bool {
        self.reason != ExitReason::StartFailed && self.detail != Exit::NOT_STARTED
    }
}

impl ExitReason {
    pub(crate) fn feature_level(self) -> u32 {
        match self {
            ExitReason::GuestPoweredOff
            | ExitReason::PoweredOff
            | ExitReason::GuestFault
            | ExitReason::StartFailed
            | ExitReason::Lost
            | ExitReason::HostRebooted
            | ExitReason::HostGone => 1,
            ExitReason::HostFenced => HOST_FENCED_LEVEL,
        }
    }
}
