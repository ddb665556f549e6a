//! The quotas of authenticated clients, and their sizes.

use std::net::IpAddr;

use statemachine::HostId;

use crate::config::Limits;

const LOCAL_CONNECTIONS_MAX: u32 = 2048;
/// Connections of another host beyond the streams that it forwards, so that those never block a migration.
const HOST_CONNECTIONS_RESERVED: u32 = 1024;

/// Selects the quotas and deadlines of a request. Every kind but `Plain` is a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RequestKind {
    #[default]
    Plain,
    /// Server-Sent Events.
    Subscription,
    /// A console, or a connection to a guest's port.
    Tunnel,
    Capture,
    /// An upload or a download.
    Transfer,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quota {
    Connections,
    AddressConnections(IpAddr),
    CallerConnections(String),
    HostConnections(HostId),
    LocalConnections,
    Requests,
    CallerRequests(String),
    HostRequests(HostId),
    Streams,
    CallerStreams(String),
    ForwardedStreams,
    Transfers,
}

impl Quota {
    /// The reason of a rejection, and the size.
    pub(super) fn setting_and_limit(&self, limits: &Limits) -> (&'static str, u32) {
        match self {
            Quota::Connections => ("connections", limits.connections),
            Quota::AddressConnections(_) => ("connections_per_address", limits.connections_per_address),
            Quota::CallerConnections(_) => {
                ("connections_per_caller", limits.requests_per_caller + limits.streams_per_caller)
            }
            Quota::HostConnections(_) => ("host_connections", limits.streams + HOST_CONNECTIONS_RESERVED),
            Quota::LocalConnections => ("local_connections", LOCAL_CONNECTIONS_MAX),
            Quota::Requests | Quota::HostRequests(_) => ("requests", limits.requests),
            Quota::CallerRequests(_) => ("requests_per_caller", limits.requests_per_caller),
            Quota::Streams | Quota::ForwardedStreams => ("streams", limits.streams),
            Quota::CallerStreams(_) => ("streams_per_caller", limits.streams_per_caller),
            Quota::Transfers => ("transfers", limits.transfers),
        }
    }

    /// The label in `quorate_admission_open`. `None` for a share of another quota.
    pub(super) fn gauge_label(&self) -> Option<&'static str> {
        match self {
            Quota::Connections => Some("connections"),
            Quota::HostConnections(_) => Some("host_connections"),
            Quota::LocalConnections => Some("local_connections"),
            Quota::Requests | Quota::HostRequests(_) => Some("requests"),
            Quota::Streams | Quota::ForwardedStreams => Some("streams"),
            Quota::Transfers => Some("transfers"),
            Quota::AddressConnections(_)
            | Quota::CallerConnections(_)
            | Quota::CallerRequests(_)
            | Quota::CallerStreams(_) => None,
        }
    }
}
