//! `/v1/drills/{vm}`: the restore drills of a VM.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::backup::DrillCheck;
use statemachine::{State, VmId};
use utoipa::ToSchema;

use crate::time;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DrillCreate {
    /// Default: the repository with the VM's last backup.
    pub repository: Option<String>,
    /// The id of a backup of this VM, or a unique prefix. Default: its last backup.
    pub backup: Option<String>,
    pub check: DrillCheck,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillStatus {
    /// The phase of the drill in progress.
    #[schema(required = true)]
    pub phase: Option<DrillPhase>,
    /// The name of its temporary VM.
    #[schema(required = true)]
    pub guest: Option<String>,
    #[schema(required = true)]
    pub last: Option<DrillView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillPhase {
    Preparing,
    Booting,
    Cleanup,
}

/// The result of a drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillView {
    pub id: u64,
    pub repository: String,
    pub backup: String,
    #[schema(value_type = String, format = DateTime)]
    pub ordered: Timestamp,
    /// From the order to the result.
    pub duration_ms: u64,
    /// Absent if the drill passed.
    #[schema(required = true)]
    pub failure: Option<String>,
    pub has_screenshot: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillScreenshot {
    pub png_base64: String,
}

impl DrillStatus {
    pub fn of(state: &State, vm: VmId) -> DrillStatus {
        let drill = state.drills.get(&vm);
        let guest = drill.and_then(|drill| state.vms.get(&drill.temporary_vm?));
        DrillStatus {
            phase: drill.map(|drill| match guest.and_then(|guest| guest.permit) {
                _ if drill.has_ended => DrillPhase::Cleanup,
                Some(_) => DrillPhase::Booting,
                None => DrillPhase::Preparing,
            }),
            guest: guest.map(|guest| guest.name.clone()),
            last: state.last_drills.get(&vm).cloned().map(|last| DrillView {
                id: last.id.0,
                repository: last.repository,
                backup: last.backup,
                ordered: time::of_ms(last.ordered_ms),
                duration_ms: last.duration_ms,
                failure: last.failure,
                has_screenshot: last.screenshot_host.is_some_and(|host| state.hosts.contains(&host)),
            }),
        }
    }
}
