//! The commands that configure, filter, limit and observe the traffic of NICs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

use super::{Command, NetworkSettings, NicDestination, OverlayOptionsChange, ProfileOptionsChange, ProfileSettings};
use crate::ids::{HostId, VmId};
use crate::network::{DhcpOptions, FilterRule, PathFailures, Rule};
use crate::state::{Nic, NicPolicy};

/// Append-only, like [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrafficCommand {
    GroupCreate {
        name: String,
        rules: Vec<Rule>,
    },
    /// Fails unless the group has each rule of `revoke`.
    GroupChange {
        name: String,
        allow: Vec<Rule>,
        revoke: Vec<Rule>,
    },
    GroupRemove {
        name: String,
    },
    /// Changes a NIC, both in the definition and in the running or suspended guest.
    NicChange {
        vm: VmId,
        nic: String,
        change: NicPolicyChange,
    },
    /// Authorizes a packet capture, and records it.
    Capture {
        vm: VmId,
        nic: String,
    },
    /// Sets the security group that every NIC on the network must have. Level 13.
    GroupRequire {
        network: String,
        group: Option<String>,
    },
    /// Replaces the DHCP options of an overlay network. Level 13.
    DhcpSet {
        network: String,
        options: DhcpOptions,
    },
    /// Level 13.
    ReportPaths {
        host: HostId,
        failures: PathFailures,
    },
    /// Level 13.
    ReportAddresses {
        host: HostId,
        addresses: BTreeSet<Ipv4Addr>,
    },
    /// Like `GroupChange`, for rules of any kind. Level 13, like the commands below.
    GroupRulesChange {
        name: String,
        add: Vec<FilterRule>,
        remove: Vec<FilterRule>,
    },
    AddressSetCreate {
        name: String,
        addresses: Vec<IpNet>,
    },
    /// Fails unless the set has each entry of `remove`.
    AddressSetChange {
        name: String,
        add: Vec<IpNet>,
        remove: Vec<IpNet>,
    },
    AddressSetRemove {
        name: String,
    },
    /// Like [`Command::NetworkCreate`], with options.
    OverlayCreate {
        name: String,
        settings: NetworkSettings,
        options: OverlayOptionsChange,
    },
    /// Like [`Command::NetworkChange`], with options.
    OverlayChange {
        name: String,
        settings: NetworkSettings,
        options: OverlayOptionsChange,
    },
    /// Creates an overlay without addresses, DHCP, NAT and filter.
    Layer2Create {
        name: String,
        mtu: u16,
        encrypted: bool,
    },
    /// `None` leaves a field unchanged.
    Layer2Change {
        name: String,
        mtu: Option<u16>,
        encrypted: Option<bool>,
        required: Option<bool>,
    },
    /// Like [`Command::NicProfileSet`], with options.
    ProfileSet {
        network: String,
        name: String,
        settings: ProfileSettings,
        options: ProfileOptionsChange,
    },
    /// Replaces the further addresses of a NIC.
    NicAddressesSet {
        vm: VmId,
        nic: String,
        ranges: Vec<Ipv4Net>,
    },
    /// Moves a NIC to another network, both in the definition and in the running or suspended guest.
    NicMove {
        vm: VmId,
        nic: String,
        to: NicDestination,
    },
}

/// A change to a [`NicPolicy`]. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NicPolicyChange {
    /// Replaces all groups.
    pub security_groups: Option<BTreeSet<String>>,
    pub rate_in_kbps: Option<u32>,
    pub rate_out_kbps: Option<u32>,
    pub mirror: Option<bool>,
}

impl NicPolicyChange {
    pub(crate) fn applied_to(&self, nic: &Nic) -> NicPolicy {
        NicPolicy {
            security_groups: self.security_groups.as_ref().unwrap_or(&nic.security_groups).clone(),
            rate_in_kbps: self.rate_in_kbps.unwrap_or(nic.rate_in_kbps),
            rate_out_kbps: self.rate_out_kbps.unwrap_or(nic.rate_out_kbps),
            mirror: self.mirror.unwrap_or(nic.mirror),
        }
    }
}

impl From<TrafficCommand> for Command {
    fn from(command: TrafficCommand) -> Command {
        Command::Traffic(Box::new(command))
    }
}
