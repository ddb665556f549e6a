//! The guests of this host as the rest of hostd sees them. The agent publishes these views, and heartbeats list
//! their epochs, so the types are defined below both.

use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{ExitReason, GuestStatus, ReleaseClass};

use super::clock::Boottime;

/// How a guest ended, as it will be reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestExit {
    pub reason: ExitReason,
    pub detail: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The VMM was started or discovered and has not responded yet.
    Launching,
    /// The VMM is receiving a live migration. The guest does not run here yet.
    Incoming {
        /// The whole guest state has been loaded.
        loaded: bool,
    },
    Alive {
        status: GuestStatus,
        /// No vCPU is running and no I/O to a shared disk is in flight.
        quiesced: bool,
    },
    /// The VMM's lock is free and its cgroup is empty.
    Exited(GuestExit),
}

/// A read-only view of a guest on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestView {
    pub vm: VmId,
    pub epoch: Epoch,
    pub release: ReleaseClass,
    pub phase: Phase,
    /// For a guest of release class `lease`: the latest deadline given to its VMM.
    pub deadline: Option<Boottime>,
    pub pid: Option<i32>,
    /// Resident memory of the VMM, excluding guest RAM.
    pub overhead_bytes: Option<u64>,
    /// The incoming migration, while the guest does not run here yet.
    pub incoming: Option<MigrationId>,
}

impl GuestView {
    /// Whether the VMM process exists, running or paused.
    pub fn is_alive(&self) -> bool {
        !matches!(self.phase, Phase::Exited(_))
    }

    /// Whether a VMM process is acting on a permit for this host.
    pub fn is_under_permit(&self) -> bool {
        self.is_alive() && self.incoming.is_none()
    }
}
