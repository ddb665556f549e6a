//! The commands for the networks of the hosts themselves.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{ClusterId, HostId, Seq, VmId};
use crate::network::{
    ChangeOutcome, HostNetworkChange, HostNetworkConfig, HostNetworkOptions, HostNetworkStatus, NetworkRole,
};

/// Append-only, like [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostNetworkCommand {
    /// Fails if the host's configuration is not the `expected` one.
    Change {
        host: HostId,
        change: HostNetworkChange,
        expected: Option<HostNetworkConfig>,
    },
    Confirm {
        host: HostId,
    },
    Cancel {
        host: HostId,
    },
    /// `None` deletes the role.
    RoleSet {
        cluster: ClusterId,
        role: NetworkRole,
        subnet: Option<IpNet>,
    },
    /// The host's checks have passed, and the change needs a confirmation.
    ReportChecked {
        host: HostId,
        #[serde(rename = "order")]
        request_seq: Seq,
    },
    /// The host's configuration, with the outcome of its pending change.
    Report {
        host: HostId,
        status: HostNetworkStatus,
        outcome: Option<ChangeOutcome>,
    },
    /// `host` has connected to the target of a migration over the management network.
    #[serde(rename = "ReportBypass")]
    ReportMigrationBypass {
        host: HostId,
        vm: VmId,
        why: String,
    },
    /// Like `Change`, which is rejected on a host that has options, because its sender cannot have seen them.
    ChangeWithOptions {
        host: HostId,
        change: HostNetworkChange,
        options: HostNetworkOptions,
        expected: Option<HostNetworkConfig>,
        expected_options: Option<HostNetworkOptions>,
    },
    /// Like `Report`, which implies that the configuration has no options.
    ReportWithOptions {
        host: HostId,
        status: HostNetworkStatus,
        options: HostNetworkOptions,
        outcome: Option<ChangeOutcome>,
    },
}

impl From<HostNetworkCommand> for Command {
    fn from(command: HostNetworkCommand) -> Command {
        Command::HostNetwork(Box::new(command))
    }
}
