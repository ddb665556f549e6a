//! PCI addresses: bus, device and function.

use std::fmt;

use serde::{Deserialize, Serialize};

const CONFIG_PORT_ENABLE: u32 = 0x8000_0000;
const CONFIG_PORT_REGISTER_MASK: u32 = 0xfc;
const ECAM_REGISTER_MASK: u64 = 0xfff;

/// The address of a function in the guest's only PCI segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PciAddress {
    bus: u8,
    device: u8,
    function: u8,
}

impl PciAddress {
    /// `None` when the device (0..31) or the function (0..7) is out of range.
    pub const fn new(bus: u8, device: u8, function: u8) -> Option<Self> {
        if device < 32 && function < 8 { Some(Self { bus, device, function }) } else { None }
    }

    /// Function 0 of a device on bus 0. `device` is taken modulo 32.
    pub const fn on_root_bus(device: u8) -> Self {
        Self { bus: 0, device: device & 31, function: 0 }
    }

    /// Another function of the same device. `function` is taken modulo 8.
    pub(crate) const fn with_function(self, function: u8) -> Self {
        Self { function: function & 7, ..self }
    }

    pub const fn bus(self) -> u8 {
        self.bus
    }

    pub const fn device(self) -> u8 {
        self.device
    }

    pub const fn function(self) -> u8 {
        self.function
    }

    /// From the value latched at port 0xCF8: (address, register), `None` while the enable bit is clear.
    pub fn from_config_port(latched: u32) -> Option<(Self, u16)> {
        let enabled = latched & CONFIG_PORT_ENABLE != 0;
        enabled.then_some((
            Self { bus: (latched >> 16) as u8, device: (latched >> 11) as u8 & 31, function: (latched >> 8) as u8 & 7 },
            (latched & CONFIG_PORT_REGISTER_MASK) as u16,
        ))
    }

    /// From an offset into the ECAM window: (address, register).
    pub fn from_ecam_offset(offset: u64) -> (Self, u16) {
        (
            Self { bus: (offset >> 20) as u8, device: (offset >> 15) as u8 & 31, function: (offset >> 12) as u8 & 7 },
            (offset & ECAM_REGISTER_MASK) as u16,
        )
    }
}

impl fmt::Display for PciAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02x}:{:02x}.{}", self.bus, self.device, self.function)
    }
}
