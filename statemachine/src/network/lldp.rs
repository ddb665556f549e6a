//! What a switch advertises to a host's NIC by LLDP (IEEE 802.1AB). Any device on the link can send it, so it is only
//! shown, and never enters the log.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LldpNeighbor {
    /// The host's NIC.
    pub interface: String,
    /// Usually the switch's MAC address.
    pub chassis_id: String,
    pub port_id: String,
    #[schema(required = true)]
    pub system_name: Option<String>,
    #[schema(required = true)]
    pub port_description: Option<String>,
    #[schema(required = true, value_type = Option<String>)]
    pub management_address: Option<IpAddr>,
    /// The VLAN of the port's untagged frames.
    #[schema(required = true)]
    pub vlan: Option<u16>,
}
