//! `GET /v1/vms/{vm}/actions`, `GET /v1/hosts/{host}/actions`: which actions are available now, and why the others are
//! not. The cluster's own rules are evaluated, so a user interface need not duplicate them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Problem;

/// Whether an action is available now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Possibility)]
pub enum ActionAvailability {
    Possible,
    /// The action would change nothing.
    Pointless,
    /// The action would be rejected with this error.
    Refused(Box<Problem>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmActions {
    #[schema(inline)]
    pub start: ActionAvailability,
    /// Shut down with the ACPI power button.
    #[schema(inline)]
    pub shut_down: ActionAvailability,
    /// Power off immediately.
    #[schema(inline)]
    pub power_off: ActionAvailability,
    #[schema(inline)]
    pub reset: ActionAvailability,
    #[schema(inline)]
    pub pause: ActionAvailability,
    #[schema(inline)]
    pub resume: ActionAvailability,
    #[schema(inline)]
    pub suspend: ActionAvailability,
    #[schema(inline)]
    pub migrate: ActionAvailability,
    #[schema(inline)]
    pub cancel_migration: ActionAvailability,
    #[schema(inline)]
    pub delete: ActionAvailability,
    /// Open the serial or graphical console.
    #[schema(inline)]
    pub console: ActionAvailability,
    /// Change the name and size.
    #[schema(inline)]
    pub change: ActionAvailability,
    /// Change disks, NICs and media.
    #[schema(inline)]
    pub plug: ActionAvailability,
    /// Shut down and start again. Absent from hosts of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(inline)]
    pub reboot: Option<ActionAvailability>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostActions {
    #[schema(inline)]
    pub maintenance: ActionAvailability,
    #[schema(inline)]
    pub activate: ActionAvailability,
    /// Activate the host and fail back the guests that were evacuated for its maintenance.
    #[schema(inline)]
    pub call_back: ActionAvailability,
    /// Confirm that an unreachable host is powered off, so that its guests may start elsewhere.
    #[schema(inline)]
    pub confirm_off: ActionAvailability,
    #[schema(inline)]
    pub remove: ActionAvailability,
}
