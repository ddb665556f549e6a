//! Fence devices, which power hosts off and on, and the last power order for a host.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::ids::{HostId, Seq};

/// A fence device of one host, such as a BMC or a switched outlet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceDevice {
    /// Unique on its host.
    pub name: String,
    /// The fence agent that controls the device, such as `fence_ipmilan`.
    pub agent: String,
    /// The options for the agent: `ip`, `username`, `plug`, ...
    pub options: BTreeMap<String, String>,
    /// Encrypted options, which are never displayed: `password`.
    pub secrets: BTreeMap<String, Sealed>,
    /// Lower numbers are tried first. Devices with the same number are switched together, as for two power supplies.
    pub order: u8,
}

impl FenceDevice {
    /// The most fence devices of one host.
    pub const MAX: usize = 8;
    pub const MAX_OPTIONS: usize = 32;
    pub const MAX_VALUE: usize = 256;

    /// Whether an option of the fence agents holds a credential. The names are those of fence-agents 4.12; the URL of
    /// a `proxy` can contain a password.
    pub fn is_credential(option: &str) -> bool {
        const CREDENTIAL_OPTIONS: [&str; 7] =
            ["community", "hexadecimal_kg", "access_key", "apikey", "api_key", "token", "proxy"];
        option.contains("passw")
            || option.contains("secret")
            || CREDENTIAL_OPTIONS.contains(&option.replace('-', "_").as_str())
    }
}

/// What the fence devices of one host reported while that host was known to be running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceDeviceChecks {
    /// The last batch that changed the host's devices or these results. An older power order may have used other
    /// devices than those that are verified now, so its outcome is not evidence.
    pub changed_at: Seq,
    /// By device name. `On` verifies the device; `Off` shows that it controls another machine. A device that was not
    /// checked as it is defined now has no entry.
    pub reported: BTreeMap<String, PowerAction>,
}

/// An encrypted secret that only hosts with the CA key can decrypt. JSON omits its contents.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Sealed(pub Vec<u8>);

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealed")
    }
}

impl Serialize for Sealed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str("sealed"),
            false => serde_bytes::serialize(&self.0, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Sealed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Sealed, D::Error> {
        match deserializer.is_human_readable() {
            true => String::deserialize(deserializer).map(|_| Sealed::default()),
            false => serde_bytes::deserialize(deserializer).map(Sealed),
        }
    }
}

impl utoipa::PartialSchema for Sealed {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        String::schema()
    }
}

impl ToSchema for Sealed {}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    Off,
    On,
}

/// The last power order for a host, kept until that host responds again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "PowerOrder")]
pub struct PowerOperation {
    /// The batch that issued the order.
    pub at: Seq,
    pub action: PowerAction,
    /// The proxy host that executes the order.
    #[serde(rename = "by")]
    pub proxy_host: HostId,
    /// Whether an operator or power saving issued the order. Fencing never powers such a host on.
    #[serde(rename = "asked")]
    pub is_requested: bool,
    /// The number of orders that failed before this one.
    #[serde(rename = "failed_before")]
    pub previous_failures: u32,
    pub outcome: Option<PowerOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerOutcome {
    /// The devices executed the action, and a status query confirmed it.
    Done,
    Failed(String),
}
