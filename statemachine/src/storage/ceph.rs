//! How hosts reach a Ceph cluster (ADR 93).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(crate) const CEPH_LEVEL: u32 = 13;
/// The monitors' port for messenger v2. The kernel must be told which protocol to use.
pub(crate) const MSGR2_PORT: u16 = 3300;

/// The client's cephx key is the secret of the domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CephAccess {
    /// Each is `address:port`. Port 3300 selects messenger v2.
    pub monitors: Vec<String>,
    /// The cephx user, without `client.`.
    pub client: String,
}

impl CephAccess {
    pub fn uses_msgr2(&self) -> bool {
        self.monitors.iter().any(|monitor| is_msgr2(monitor))
    }
}

pub(crate) fn is_msgr2(monitor: &str) -> bool {
    monitor.parse::<SocketAddr>().is_ok_and(|address| address.port() == MSGR2_PORT)
}

/// Whether this is the `address:port/nonce` of one Ceph client. With the nonce 0, a blocklist entry would cover every
/// client and daemon at that address.
pub fn is_ceph_client_address(text: &str) -> bool {
    text.split_once('/').is_some_and(|(address, nonce)| {
        address.parse::<SocketAddr>().is_ok_and(|it| !it.ip().is_unspecified())
            && nonce.parse::<u32>().is_ok_and(|it| it != 0)
    })
}
