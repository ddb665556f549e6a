//! Actions for a guest's watchdog expiry or kernel panic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The action when the guest's watchdog expires, because the guest did not ping it within the timeout that it set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnWatchdog {
    #[default]
    Reset,
    PowerOff,
    /// Pause the guest for inspection.
    Pause,
    /// Inject a non-maskable interrupt, so that the kernel can panic and write a dump.
    InjectNmi,
    None,
}

/// The action when the guest's kernel panics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnPanic {
    /// Report the panic and take no other action.
    #[default]
    Report,
    Reset,
    PowerOff,
    /// Pause the guest for inspection.
    Pause,
}
