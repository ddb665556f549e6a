//! Commands for the site's own backup and for standby VMs. Level 12; new variants go last.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{BackupCommand, Command, SavedVm};
use crate::backup::{Claim, ObservedClaims, RecoveryPoint, StandbyChange};
use crate::ids::{BootId, Seq, VmId};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteBackupCommand {
    /// Requests an upload of the log to all repositories now.
    Request,
    /// An upload of the log up to `head` has ended.
    Report { repository: String, head: Seq, error: Option<String> },
    /// Ends the hold of a restored site.
    Resume,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StandbyCommand {
    /// Lets other sites keep standby copies of these VMs, and take them over.
    Enable {
        vms: BTreeMap<VmId, ObservedClaims>,
        change: StandbyChange,
    },
    /// Keeps copies of these VMs of other sites, given with their names and highest claims, or changes their settings.
    Add {
        vms: BTreeMap<VmId, (String, Claim)>,
        change: StandbyChange,
    },
    Disable {
        vms: BTreeSet<VmId>,
    },
    Failover {
        vms: BTreeSet<VmId>,
        source_is_off: bool,
    },
    Cancel {
        vms: BTreeSet<VmId>,
    },
    /// An administrator confirms that no other site has taken over a VM.
    Unblock,
    Observe {
        vm: VmId,
        claims: ObservedClaims,
    },
    /// `boots` preceded a read whose results have all been observed, and is absent if the read has failed.
    Checked {
        repository: String,
        boots: Option<BTreeSet<BootId>>,
        error: Option<String>,
    },
    Update {
        vm: VmId,
        name: String,
        point: RecoveryPoint,
        saved: Box<SavedVm>,
    },
    UpdateFailed {
        vm: VmId,
        why: String,
    },
    Advance {
        vm: VmId,
    },
}

/// What the backup of a primary VM records for its standby copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedReplica {
    /// The number of the site's claim, or 0 if it has none.
    pub claim: u64,
    /// The site's network mapping, which the original site reverses.
    pub networks: BTreeMap<String, String>,
}

impl From<SiteBackupCommand> for Command {
    fn from(command: SiteBackupCommand) -> Command {
        BackupCommand::Site(command).into()
    }
}

impl From<StandbyCommand> for Command {
    fn from(command: StandbyCommand) -> Command {
        BackupCommand::Standby(command).into()
    }
}
