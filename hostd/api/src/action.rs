//! `GET /v1/vms/{vm}/actions`, `GET /v1/hosts/{host}/actions`: which actions are available now, and why the others are
//! not. The cluster's own rules are evaluated, so a user interface need not duplicate them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Problem;

/// Whether an action is available now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Possibility {
    Possible,
    /// The action would change nothing.
    Pointless,
    /// The action would be rejected with this error.
    Refused(Box<Problem>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmActions {
    #[schema(inline)]
    pub start: Possibility,
    /// Shut down with the ACPI power button.
    #[schema(inline)]
    pub shut_down: Possibility,
    /// Power off immediately.
    #[schema(inline)]
    pub power_off: Possibility,
    #[schema(inline)]
    pub reset: Possibility,
    #[schema(inline)]
    pub pause: Possibility,
    #[schema(inline)]
    pub resume: Possibility,
    #[schema(inline)]
    pub suspend: Possibility,
    #[schema(inline)]
    pub migrate: Possibility,
    #[schema(inline)]
    pub cancel_migration: Possibility,
    #[schema(inline)]
    pub delete: Possibility,
    /// Open the serial or graphical console.
    #[schema(inline)]
    pub console: Possibility,
    /// Change the name and size.
    #[schema(inline)]
    pub change: Possibility,
    /// Change disks, NICs and media.
    #[schema(inline)]
    pub plug: Possibility,
    /// Shut down and start again. Absent from hosts of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(inline)]
    pub reboot: Option<Possibility>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostActions {
    #[schema(inline)]
    pub maintenance: Possibility,
    #[schema(inline)]
    pub activate: Possibility,
    /// Activate the host and fail back the guests that were evacuated for its maintenance.
    #[schema(inline)]
    pub call_back: Possibility,
    /// Confirm that an unreachable host is powered off, so that its guests may start elsewhere.
    #[schema(inline)]
    pub confirm_off: Possibility,
    #[schema(inline)]
    pub remove: Possibility,
}
