//! The state of each host in the last site upgrade.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{BootId, Seq};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUpgrade {
    /// Whether the host reboots after the upgrade.
    pub reboot: bool,
    pub step: UpgradeStep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStep {
    /// Queued behind other hosts.
    #[serde(rename = "waits")]
    Queued,
    #[serde(rename = "under_way")]
    InProgress {
        /// The batch that started the host's upgrade.
        #[schema(value_type = u64)]
        #[serde(rename = "order")]
        started_seq: Seq,
        /// The host's boot id at that time.
        #[schema(value_type = String, format = Uuid)]
        boot: BootId,
    },
    Done,
    Failed(String),
}
