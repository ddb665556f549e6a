//! Where the history of a VM continued after an unplanned failover. The former site's later backups are not part of it,
//! and no clock can identify them.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ReplicaRole;
use crate::ids::{SiteId, VmId};
use crate::state::State;

/// In a repository, an empty site file with this value as its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct FailoverPoint {
    pub vm: VmId,
    /// The number of the claim with which `site` has taken the VM over.
    #[serde(rename = "claim")]
    pub claim_number: u64,
    pub site: SiteId,
    /// The backup that the disks of the standby equaled.
    pub backup: String,
    /// The number of the claim under which that backup was made, or 0.
    #[serde(rename = "backup_claim")]
    pub backup_claim_number: u64,
}

/// The last unplanned failover of a VM to this site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplannedFailover {
    pub repository: String,
    pub point: FailoverPoint,
    /// Whether this site has backed the VM up to that repository since.
    pub has_new_backup: bool,
}

impl fmt::Display for FailoverPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailoverPoint { vm, claim_number, site, backup, backup_claim_number } = self;
        write!(f, "failover.{vm}.{claim_number}.{site}.{backup}.{backup_claim_number}")
    }
}

impl FailoverPoint {
    pub fn parse(name: &str) -> Option<FailoverPoint> {
        let ["failover", vm, claim, site, backup, backup_claim] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(FailoverPoint {
            vm: VmId(vm.parse().ok()?),
            claim_number: claim.parse().ok()?,
            site: SiteId(site.parse().ok()?),
            backup: backup.to_owned(),
            backup_claim_number: backup_claim.parse().ok()?,
        })
    }
}

impl State {
    pub fn failover_points_in<'a>(&'a self, repository: &'a str) -> impl Iterator<Item = &'a FailoverPoint> {
        self.unplanned_failovers.values().filter(move |it| it.repository == repository).map(|it| &it.point)
    }

    /// The recovery points that are still the last backup of their VM. The retention of the former site would replace
    /// them with its stale backups.
    pub fn current_failover_backups<'a>(&'a self, repository: &'a str) -> impl Iterator<Item = &'a str> {
        let is_primary = |vm: &VmId| self.replicas.get(vm).is_some_and(|it| it.role == ReplicaRole::Primary);
        let current_failovers = self
            .unplanned_failovers
            .values()
            .filter(move |it| it.repository == repository && !it.has_new_backup && is_primary(&it.point.vm));
        current_failovers.map(|it| it.point.backup.as_str())
    }
}
