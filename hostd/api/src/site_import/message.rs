//! What a running importer reports. `quorate import ovirt --json-lines` prints one message on each line.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::SiteImportPlan;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportMessage {
    /// Replaces the previous activity with the same name.
    Activity(ImportActivity),
    /// Ends the activity with the same name.
    Outcome(ImportOutcome),
    /// The result of the step `plan`.
    Plan(SiteImportPlan),
}

/// Work in progress on one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ImportActivity {
    pub name: String,
    pub text: String,
    pub done: u64,
    /// 0 if the amount is unknown.
    pub total: u64,
}

/// How a step has ended for one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ImportOutcome {
    pub kind: String,
    pub name: String,
    pub failed: bool,
    pub text: String,
    /// After a cutover: the time from the end of the shutdown on the source until the start on this site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downtime_ms: Option<u64>,
}
