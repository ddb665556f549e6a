//! Site membership and settings: `init`, `join`, `leave` and upgrades.

use serde::{Deserialize, Serialize};
use statemachine::command::HostCandidate;
use statemachine::{HostId, SiteId};
use utoipa::ToSchema;

use crate::secret::SecretText;

/// `POST /v1/init`, Unix socket only: this host becomes the first of a new site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InitRequest {
    /// Name of the site.
    pub name: String,
}

/// `POST /v1/join`, Unix socket only: this host joins a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// Text of a join token.
    #[schema(value_type = String)]
    pub token: SecretText,
}

/// Response to `init` and `join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Membership {
    #[schema(value_type = String, format = Uuid)]
    pub site: SiteId,
    pub site_name: String,
    #[schema(value_type = u64)]
    pub host: HostId,
    pub host_name: String,
}

/// `POST /v1/hosts/join`, from the joining hostd to a host of the site, over TLS pinned by the token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostJoinRequest {
    /// The full join token. The receiving site checks the site id before the secret.
    #[schema(value_type = String)]
    pub token: SecretText,
    /// PKCS#10, PEM.
    pub csr: String,
    #[schema(inline)]
    pub candidate: HostCandidate,
}

/// A repeated request with the same key pair gets the same response, except for the peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HostJoinAnswer)]
pub struct HostJoinResponse {
    #[schema(value_type = String, format = Uuid)]
    pub site: SiteId,
    pub site_name: String,
    #[schema(value_type = u64)]
    pub host: HostId,
    /// PEM.
    pub certificate: String,
    /// PEM.
    pub ca_certificate: String,
    pub peers: Vec<Peer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Peer {
    #[schema(value_type = u64)]
    pub host: HostId,
    pub name: String,
    /// `ip:port`, QUIC on udp and HTTPS on tcp.
    pub address: String,
}

/// `PATCH /v1/site`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SitePatch {
    /// The number of voters, 3 or 5, provided that the site has enough hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<u8>,
    /// Whether the guests of unreachable hosts restart elsewhere automatically. A request can change only one field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fencing_armed: Option<bool>,
}

/// `POST /v1/site/upgrade`: upgrades hosts one at a time. Each host's `upgrade` field shows its progress.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SiteUpgrade {
    /// Names or ids. Default: all hosts that are up.
    pub hosts: Vec<String>,
    /// Reboot each host after its upgrade. The host is evacuated first.
    pub reboot: bool,
}

/// `POST /v1/leave`, Unix socket only: this host removes itself. It must be in maintenance, and without guests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaveRequest {}
