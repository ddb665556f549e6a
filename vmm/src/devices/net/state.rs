//! A NIC's saved state: the properties that the guest relies on, so that it resumes only on a matching NIC. Frames in
//! transit are not saved; they are lost, as on any network.

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};

use super::config::NetConfig;
use super::control::ControlState;
use crate::state::Version;
use crate::virtio::device::DeviceError;

const DEVICE: &str = "net";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedNet {
    pub version: Version<1>,
    pub mac: MacAddr,
    pub mtu: u16,
    pub link_up: bool,
}

/// The saved state of a NIC with a control queue.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedMultiqueueNet {
    pub version: Version<1>,
    pub nic: SavedNet,
    /// `None` if no queue is served. Such a NIC is not activated by a restore, so the transport would not pass on the
    /// reset that clears the settings.
    pub control: Option<ControlState>,
}

impl SavedNet {
    pub fn new(nic: &NetConfig, link_up: bool) -> Self {
        Self { version: Version, mac: nic.mac, mtu: nic.mtu, link_up }
    }

    /// Checks that `nic` matches the saved NIC.
    pub fn check(&self, nic: &NetConfig) -> Result<(), DeviceError> {
        let current = Self::new(nic, self.link_up);
        if *self != current {
            return Err(DeviceError::IncompatibleState {
                device: DEVICE,
                detail: format!("saved {self:?}, current {current:?}"),
            });
        }
        Ok(())
    }
}
