//! `GET /v1/vms/{vm}/actions`, `GET /v1/hosts/{host}/actions`: what can be done now, and why not. The cluster's own rules answer, so whoever
//! draws buttons needs none.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Problem;

/// Whether something can be done now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Possibility {
    Possible,
    /// It would change nothing.
    Pointless,
    /// With what whoever asks for it would be told.
    Refused(Box<Problem>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmActions {
    #[schema(inline)]
    pub start: Possibility,
    /// By its power button.
    #[schema(inline)]
    pub shut_down: Possibility,
    /// As pulling the plug.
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
    /// Use its console and its screen.
    #[schema(inline)]
    pub console: Possibility,
    /// Its name and size.
    #[schema(inline)]
    pub change: Possibility,
    /// Its disks, network cards and media.
    #[schema(inline)]
    pub plug: Possibility,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostActions {
    #[schema(inline)]
    pub maintenance: Possibility,
    #[schema(inline)]
    pub activate: Possibility,
    /// Activate it, and have the guests come back that left for its maintenance.
    #[schema(inline)]
    pub call_back: Possibility,
    /// Say that a lost host is off, so that its guests may start elsewhere.
    #[schema(inline)]
    pub confirm_off: Possibility,
    #[schema(inline)]
    pub remove: Possibility,
}
