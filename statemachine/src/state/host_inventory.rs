//! A host's hardware and operating system inventory, for display and reports.

use std::collections::BTreeSet;

use ipnet::IpNet;
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A host's inventory. Unknown strings are empty, and unknown numbers are zero.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HostMachine {
    pub manufacturer: String,
    pub product: String,
    pub product_version: String,
    pub serial: String,
    /// The display name of the operating system: `Debian GNU/Linux 13 (trixie)`.
    pub os: String,
    /// Release of the kernel.
    pub kernel: String,
    pub sockets: u16,
    /// The total across all sockets.
    pub cores: u16,
    /// The total memory. The part available to guests is in the host's capacity.
    pub memory_mib: u64,
    pub swap_mib: u64,
    pub nics: BTreeSet<HostNic>,
}

/// A physical NIC, a bond, a VLAN or a bridge.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HostNic {
    pub name: String,
    #[schema(value_type = Option<String>, example = "52:54:00:12:34:56")]
    pub mac: Option<MacAddr>,
    /// Absent if the driver does not report a speed.
    pub speed_mbps: Option<u32>,
    /// The bond or bridge that the interface belongs to.
    pub master: Option<String>,
    #[schema(value_type = Vec<String>, example = json!(["192.0.2.11/24"]))]
    pub addresses: BTreeSet<IpNet>,
}

impl HostMachine {
    pub const MAX_TEXT_BYTES: usize = 128;
    pub const MAX_NICS: usize = 64;
    pub const MAX_ADDRESSES: usize = 32;
}
