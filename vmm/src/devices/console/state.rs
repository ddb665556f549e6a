//! The console's saved state: undelivered host input and the control state of the ports.

use serde::{Deserialize, Serialize};

use super::config::BASE_PORT_COUNT;
use super::control::PortControl;
use super::port::MAX_UNREAD_BYTES;
use crate::state::Version;
use crate::vdagent::ClipboardBridge;
use crate::virtio::device::DeviceError;

const DEVICE: &str = "console";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedConsole {
    /// Version 2 added the agent port and control messages.
    pub version: Version<2>,
    /// One entry per port.
    pub ports: Vec<SavedPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPort {
    pub unread: Vec<u8>,
    pub control: PortControl,
}

impl SavedConsole {
    /// Validates the state against this machine type and returns its ports.
    pub fn into_ports(self) -> Result<[SavedPort; BASE_PORT_COUNT], DeviceError> {
        let unfit_error = |detail: String| DeviceError::IncompatibleState { device: DEVICE, detail };
        if let Some(oversized_port) = self.ports.iter().find(|port| port.unread.len() > MAX_UNREAD_BYTES) {
            return Err(unfit_error(format!("{} bytes of unread input", oversized_port.unread.len())));
        }
        let count = self.ports.len();
        self.ports
            .try_into()
            .map_err(|_| unfit_error(format!("the saved state has {count} ports, expected {BASE_PORT_COUNT}")))
    }
}

/// Encoded like [`SavedConsole`] for a guest without a shared clipboard.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedDevice {
    #[serde(flatten)]
    pub console: SavedConsole,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vdagent: Option<SavedVdagent>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedVdagent {
    pub port: SavedPort,
    pub bridge: ClipboardBridge,
}

impl SavedDevice {
    pub(crate) fn check_vdagent(&self, is_expected: bool) -> Result<(), DeviceError> {
        let reason = match &self.vdagent {
            saved if saved.is_some() != is_expected => "the saved guest has another clipboard setting",
            Some(saved) if saved.port.unread.len() > MAX_UNREAD_BYTES || !saved.bridge.is_within_bounds() => {
                "the saved clipboard exceeds its limits"
            }
            _ => return Ok(()),
        };
        Err(DeviceError::IncompatibleState { device: DEVICE, detail: reason.to_owned() })
    }
}
