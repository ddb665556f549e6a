//! Devices that occupy a slot: their configuration, and their status in a running VMM.
//!
//! To add a kind, add a variant to [`DeviceKind`] and [`DeviceConfig`], a list to [`VmmConfig`], and a line to each
//! function here.

use serde::{Deserialize, Serialize};

use crate::config::{MachineType, NicConfig, VmmConfig};
use crate::disk::DiskConfig;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceKind {
    Disk,
    Nic,
}

impl DeviceKind {
    /// Name of the configuration list for this kind.
    pub fn config_key(self) -> &'static str {
        match self {
            Self::Disk => "disks",
            Self::Nic => "nics",
        }
    }

    /// Slot allocation order for devices without an explicit slot. They are assigned in configuration order, which
    /// hostd takes from the VM's definition.
    pub fn slots_of(self, machine: MachineType) -> Box<dyn Iterator<Item = u8>> {
        match self {
            Self::Disk => Box::new(machine.disk_slots()),
            Self::Nic => Box::new(machine.nic_slots()),
        }
    }

    /// The allocation order of version 1 machine types.
    pub fn slots(self) -> Box<dyn Iterator<Item = u8>> {
        self.slots_of(MachineType::QDirect1)
    }
}

/// The configuration of one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceConfig {
    Disk(DiskConfig),
    Nic(NicConfig),
}

impl DeviceConfig {
    pub fn id(&self) -> &str {
        match self {
            Self::Disk(disk) => &disk.id,
            Self::Nic(nic) => &nic.id,
        }
    }

    pub fn kind(&self) -> DeviceKind {
        match self {
            Self::Disk(_) => DeviceKind::Disk,
            Self::Nic(_) => DeviceKind::Nic,
        }
    }

    pub fn slot(&self) -> Option<u8> {
        match self {
            Self::Disk(disk) => disk.slot,
            Self::Nic(nic) => nic.slot,
        }
    }

    /// Clears the slot and the link state, to compare devices regardless of them.
    pub fn without_slot(self) -> Self {
        match self {
            Self::Disk(disk) => Self::Disk(DiskConfig { slot: None, ..disk }),
            Self::Nic(nic) => Self::Nic(NicConfig { slot: None, link_down: false, ..nic }),
        }
    }
}

impl VmmConfig {
    pub fn devices(&self) -> impl Iterator<Item = DeviceConfig> {
        let nics = self.nics.iter().cloned().map(DeviceConfig::Nic);
        self.disks.iter().cloned().map(DeviceConfig::Disk).chain(nics)
    }

    pub fn without_devices(&self) -> Self {
        Self { disks: Vec::new(), nics: Vec::new(), ..self.clone() }
    }

    /// Returns the configuration with `device` added.
    pub fn with_device(mut self, device: DeviceConfig) -> Self {
        match device {
            DeviceConfig::Disk(disk) => self.disks.push(disk),
            DeviceConfig::Nic(nic) => self.nics.push(nic),
        }
        self
    }
}

/// Hot plug state of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceState {
    /// The slot is reserved, and the storage or tap is being opened.
    Plugging,
    Present,
    /// Removal was requested from the guest, or the device was removed and still has I/O in flight.
    Unplugging,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub id: String,
    pub kind: DeviceKind,
    /// Store this in the VM's definition to keep the device's address stable.
    pub slot: u8,
    /// Bus, device and function as numbered by firmware; the guest may renumber buses.
    pub address: String,
    pub state: DeviceState,
    /// NICs only: the link state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_up: Option<bool>,
}
