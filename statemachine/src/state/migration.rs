//! The state of a live migration.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{BootId, Epoch, HostId, MigrationId};

/// Exactly one of `MigrationCommitted` and `MigrationAborted` is decided for an id. Until then, the guest's memory is
/// allocated on both hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub id: MigrationId,
    /// The permit that the guest runs under at its source.
    pub epoch: Epoch,
    pub from: HostId,
    pub to: HostId,
    /// The boot of the target that prepares the migration. After a reboot, that preparation is lost.
    pub to_boot: BootId,
    pub phase: MigrationPhase,
    /// The source's last progress report.
    pub progress: Option<MigrationProgress>,
}

impl Migration {
    /// OpenShift's and oVirt's limits: migrations out of a host and into a host at one time.
    pub const MAX_OUTGOING_PER_HOST: usize = 2;
    pub const MAX_INCOMING_PER_HOST: usize = 2;
    /// The limit of a small cluster. A larger one has one migration for each host.
    pub const MAX_IN_CLUSTER: usize = 5;

    pub fn is_in_progress(&self) -> bool {
        self.phase == MigrationPhase::Moving
    }
}

/// A guest that was migrated to evacuate its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evacuee {
    pub from: HostId,
    /// Whether failback to that host was requested.
    #[serde(rename = "is_called")]
    pub is_failback_requested: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationPhase {
    /// The source has the permit.
    Moving,
    /// The target has the permit of this epoch, and has not reported the guest as running yet.
    Committed { epoch: Epoch },
}

/// The progress that the source reports. Informational only, and bounded by its type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrationProgress {
    /// Passes over the guest's memory, the present one included.
    pub round: u32,
    /// Bytes of guest memory sent, in all rounds.
    pub sent_bytes: u64,
    /// Bytes that the guest has dirtied since they were sent.
    pub remaining_bytes: u64,
    /// The rate at which the guest dirties memory, in bytes per second.
    pub dirty_bytes_per_second: u64,
    /// The share of time for which the vCPUs are throttled, in percent.
    pub throttle_percent: u8,
    /// How long the guest was paused, in microseconds; 0 before the pause.
    pub downtime_us: u64,
}

/// Why a migration was aborted. The guest resumes on the source, if it still exists there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AbortReason {
    /// Canceled by a command, or because the guest is being stopped.
    Cancelled,
    /// The source or the target reported a failure.
    Failed,
    /// The guest exited on the source.
    GuestEnded,
    /// The target is unreachable or has rebooted.
    TargetLost,
    /// There is evidence that the source no longer runs the guest.
    SourceLost,
}
