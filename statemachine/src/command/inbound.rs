//! The commands for access from outside: port forwards, floating IP addresses and the site's API address.

use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{HostId, Seq, VmId};
use crate::network::{FloatingRange, HostPort, IpProtocol, PortRange};

/// Append-only, like [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InboundCommand {
    ForwardCreate {
        port: HostPort,
        to: NicSelector,
        target_port: u16,
    },
    ForwardRemove {
        port: HostPort,
    },
    /// `None` deletes the range.
    RangeSet {
        network: String,
        range: Option<FloatingRange>,
    },
    /// The defaults are the only network that has a range, and a free address of it.
    FloatingCreate {
        network: Option<String>,
        ip: Option<Ipv4Addr>,
        to: Option<NicSelector>,
    },
    /// `None` detaches the address.
    FloatingAttach {
        ip: Ipv4Addr,
        to: Option<NicSelector>,
    },
    FloatingRemove {
        ip: Ipv4Addr,
    },
    /// `None` deletes the API address.
    ApiSet {
        address: Option<SocketAddr>,
    },
    ApiAssign {
        host: HostId,
    },
    /// About the assignment at `since`.
    ApiReport {
        host: HostId,
        since: Seq,
        report: ApiReport,
    },
    /// Forwards each port, and the first one to `target_port`. Level 13.
    ForwardRangeCreate {
        protocol: IpProtocol,
        ports: PortRange,
        to: NicSelector,
        target_port: u16,
    },
    /// Removes the forwards within `ports`. Level 13.
    ForwardRangeRemove {
        protocol: IpProtocol,
        ports: PortRange,
    },
}

/// A NIC on an overlay network. Without `nic`, the VM must have exactly one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "NicChoice")]
pub struct NicSelector {
    pub vm: VmId,
    pub nic: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiReport {
    /// The former holder has removed the address.
    Released,
    Active,
    Failed(String),
}

impl From<InboundCommand> for Command {
    fn from(command: InboundCommand) -> Command {
        Command::Inbound(Box::new(command))
    }
}
