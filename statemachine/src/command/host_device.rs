//! Commands for host devices and device mappings (ADR 70).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{BootId, HostId, ProjectId};
use crate::state::{DeviceSelector, HostDevices};

/// Encoded by position: add variants at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HostDeviceCommand {
    /// A host reports all of its devices.
    Report {
        host: HostId,
        boot: BootId,
        devices: HostDevices,
    },
    /// Sets the number of VFs of the physical function at this address.
    SetVfCount {
        host: HostId,
        address: String,
        count: u16,
    },
    CreateMapping {
        name: String,
        change: DeviceMappingChange,
    },
    ChangeMapping {
        name: String,
        change: DeviceMappingChange,
    },
    DeleteMapping {
        name: String,
    },
    /// Makes the NICs of a new or unused profile VFs from this mapping.
    SetVfProfile {
        network: String,
        profile: String,
        mapping: String,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMappingChange {
    pub description: Option<String>,
    /// Adding an existing entry accepts the card that now has its address.
    pub add: Vec<(HostId, DeviceSelector)>,
    pub remove: Vec<(HostId, DeviceSelector)>,
    pub grant: BTreeSet<ProjectId>,
    pub revoke: BTreeSet<ProjectId>,
}

impl From<HostDeviceCommand> for Command {
    fn from(command: HostDeviceCommand) -> Command {
        Command::HostDevice(Box::new(command))
    }
}
