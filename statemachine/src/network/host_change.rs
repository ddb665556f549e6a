//! A change of a host's network on its way through the log (docs/design/host-networking.md). The host's disk has the
//! configuration that counts, and the log follows its reports.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::HostNetworkConfig;
use crate::ids::{HostId, Seq};
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNetworking {
    pub status: HostNetworkStatus,
    pub pending: Option<PendingChange>,
    pub last: Option<ChangeOutcome>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNetworkStatus {
    pub config: HostNetworkConfig,
    /// The files of the configuration that were edited on the host.
    #[serde(rename = "edited")]
    pub edited_files: Vec<String>,
    /// Whether the last change failed after a reboot, so that the host restored this configuration.
    pub is_restored: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNetworkChange {
    pub config: HostNetworkConfig,
    /// The host rolls back unless its checks pass, and any confirmation arrives, within this time.
    pub timeout_s: u16,
    /// Whether existing settings that the configuration lacks may be dropped.
    #[serde(rename = "discard")]
    pub discard_unlisted: bool,
    /// Whether only the addresses and the connection to the cluster are checked.
    pub skip_checks: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingChange {
    /// The batch that requested it.
    #[schema(value_type = u64)]
    #[serde(rename = "order")]
    pub request_seq: Seq,
    pub change: HostNetworkChange,
    pub step: ChangeStep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeStep {
    Trial,
    /// The checks have passed, but no other host could connect to this one, so an administrator has to.
    AwaitsConfirmation,
    Confirmed,
    /// The host is to roll back.
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeOutcome {
    #[schema(value_type = u64)]
    #[serde(rename = "order")]
    pub request_seq: Seq,
    /// Why the host has kept or restored its former configuration.
    pub failure: Option<String>,
}

impl HostNetworkStatus {
    pub const MAX_EDITED_FILES: usize = 8;
    pub const MAX_PATH_BYTES: usize = 256;
}

impl HostNetworkChange {
    /// Enough for a switch port that takes 50 s to forward, and for DHCP after that.
    pub const DEFAULT_TIMEOUT_S: u16 = 90;
    pub const TIMEOUTS_S: RangeInclusive<u16> = 10..=600;
}

impl State {
    pub fn network_change(&self, host: HostId) -> Option<&PendingChange> {
        self.host_networks.get(&host)?.pending.as_ref()
    }
}
