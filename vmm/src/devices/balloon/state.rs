//! The balloon's saved state. It does not list the released pages, which are saved as zeros with the guest's memory.

use serde::{Deserialize, Serialize};

use super::config::Registers;
use crate::state::Version;
use crate::virtio::device::DeviceError;

const DEVICE: &str = "balloon";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedBalloon {
    pub version: Version<1>,
    /// The registers.
    #[serde(rename = "wanted_pages")]
    pub target_pages: u32,
    #[serde(rename = "given_pages")]
    pub actual_pages: u32,
}

impl SavedBalloon {
    pub fn from_registers(registers: &Registers) -> Self {
        Self { version: Version, target_pages: registers.target_pages(), actual_pages: registers.actual_pages() }
    }

    /// Validates the state for a guest with `memory_pages` pages.
    pub fn check(&self, memory_pages: u64) -> Result<(), DeviceError> {
        if u64::from(self.target_pages) > memory_pages {
            let reason =
                format!("the saved target of {} pages exceeds the guest's {memory_pages} pages", self.target_pages);
            return Err(DeviceError::IncompatibleState { device: DEVICE, detail: reason });
        }
        Ok(())
    }
}
