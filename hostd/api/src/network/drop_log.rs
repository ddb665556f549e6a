//! `/v1/vms/{vm}/dropped-packets`.

use std::net::IpAddr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::network::TrafficDirection;
use utoipa::ToSchema;

/// The packets that the security groups of a NIC have dropped, with the same addresses, protocol and destination port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DroppedPackets {
    /// The time of the first packet. The entry expires 10 minutes later.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    pub nic: String,
    /// `in` for packets to the guest.
    pub direction: TrafficDirection,
    /// `tcp`, `udp`, `icmp`, `icmpv6`, or the number of another IP protocol.
    pub protocol: String,
    #[schema(value_type = String)]
    pub source: IpAddr,
    #[schema(value_type = String)]
    pub destination: IpAddr,
    /// The destination port of TCP and UDP.
    pub port: Option<u16>,
    pub packets: u64,
}
