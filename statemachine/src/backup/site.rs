//! The status of the site's own backup (ADR 49).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::Seq;
use crate::state::{State, Vm};
use crate::storage::{DiskId, exclusive_disks_of};

/// The copy of the log in one repository. Most uploads are not recorded, because each record would need another upload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteBackup {
    /// The repository has at least this batch.
    #[serde(rename = "stored")]
    pub stored_seq: Seq,
    /// When that was recorded.
    pub stored_ms: Option<u64>,
    /// A user waits until this batch is stored.
    #[serde(rename = "requested")]
    pub requested_seq: Option<Seq>,
    /// Why the last upload failed.
    pub error: Option<String>,
}

impl State {
    /// Whether the site was restored from a repository and not resumed since. It then runs no schedules, pools or
    /// webhooks, and writes to no repository by itself.
    pub fn is_paused_after_restore(&self) -> bool {
        !self.restored_sites.is_empty()
    }

    /// The repositories that get the log.
    pub fn site_backup_repositories(&self) -> impl Iterator<Item = &String> {
        self.repositories.iter().filter(|(_, it)| it.stores_site_backup).map(|(name, _)| name)
    }

    /// The exclusive disks of a VM whose storage domain is not in the site.
    pub fn lost_disks<'a>(&'a self, vm: &'a Vm) -> impl Iterator<Item = DiskId> + 'a {
        exclusive_disks_of(&vm.spec).filter(|disk| !self.disks.contains(disk))
    }
}
