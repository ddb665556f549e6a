//! `/v1/site/backup`: the backup of the site's own log.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::{Seq, State};
use utoipa::ToSchema;

use crate::time;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteBackupStatus {
    /// The site was restored, and is not backed up until it is resumed.
    pub is_on_hold: bool,
    pub repositories: Vec<SiteBackupView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteBackupView {
    pub repository: String,
    /// The seq at `verified`. Later changes follow within a minute, unless there is an error.
    pub seq: Seq,
    /// The last check that the repository has an intact log. It is repeated hourly.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub verified: Option<Timestamp>,
    /// A requested upload has not ended.
    pub is_pending: bool,
    #[schema(required = true)]
    pub error: Option<String>,
}

impl SiteBackupStatus {
    pub fn of(state: &State) -> SiteBackupStatus {
        let view = |name: &String| {
            let status = state.site_backups.get(name).cloned().unwrap_or_default();
            SiteBackupView {
                repository: name.clone(),
                seq: status.stored_seq,
                verified: status.stored_ms.map(time::of_ms),
                is_pending: status.requested_seq.is_some(),
                error: status.error.or_else(|| super::status::unreadable_error(state, name)),
            }
        };
        let repositories = state.site_backup_repositories().map(view).collect();
        SiteBackupStatus { is_on_hold: state.is_paused_after_restore(), repositories }
    }
}
