//! The hot-plug state of a running guest.
//!
//! The spec that a permit was granted with ([`Vm::granted_spec`](crate::state::Vm)) lists every device that the guest
//! may have open. A hot-plugged device is added by the requesting event, before any host acts (S2). An unplugged device
//! stays until its host reports it closed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The pending hot-plug operations of a guest that holds a permit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Plugs")]
pub struct PendingHotplugs {
    /// Devices whose hot-plug has not completed yet.
    #[serde(rename = "coming")]
    pub plugging: BTreeSet<String>,
    /// Devices whose hot-unplug has not completed yet.
    #[serde(rename = "leaving")]
    pub unplugging: BTreeSet<String>,
    /// The host's last report on each hot-plugged or hot-unplugged device.
    #[serde(rename = "said")]
    pub reported: BTreeMap<String, DeviceReport>,
}

/// The status of a hot-plug or hot-unplug, as the host reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeviceReport {
    /// The device is available to the guest.
    Plugged,
    /// The hot-plug failed, and the host will retry.
    NotPlugged(String),
    /// The guest has not released the device, and the host will retry.
    #[serde(rename = "kept")]
    NotUnplugged(String),
    /// The device is closed. Stored only for CD-ROM drives, where it marks a medium to insert again.
    Unplugged,
}

impl DeviceReport {
    pub const MAX_MESSAGE_BYTES: usize = 256;
}
