//! The tablet's USB 2 port (xHCI 1.1, 5.4.8). There is also an empty USB 3 port, because some old drivers require one.

use serde::{Deserialize, Serialize};

/// Ports are counted from 1.
pub const TABLET_PORT: u8 = 1;
pub const PORTS: u8 = 2;

mod bit {
    pub const CONNECTED: u32 = 1 << 0;
    pub const ENABLED: u32 = 1 << 1;
    pub const RESET: u32 = 1 << 4;
    pub const POWERED: u32 = 1 << 9;
    pub const LINK_SHIFT: u32 = 5;
    pub const HIGH_SPEED: u32 = 3 << 10;
    pub const WRITES_LINK: u32 = 1 << 16;
    pub const CONNECTION_CHANGED: u32 = 1 << 17;
    pub const RESET_ENDED: u32 = 1 << 21;
    pub const LINK_CHANGED: u32 = 1 << 22;
    pub const CHANGES: u32 = 0x7f << 17;
    /// Which changes would wake a sleeping machine.
    pub const WAKES: u32 = 7 << 25;
}

/// Link states.
mod link {
    pub const IN_USE: u32 = 0;
    pub const SUSPENDED: u32 = 3;
    pub const RX_DETECT: u32 = 5;
    /// USB 2: connected, but not reset yet.
    pub const POLLING: u32 = 7;
}

/// The register of a port without a device.
pub const EMPTY_PORT: u32 = bit::POWERED | link::RX_DETECT << bit::LINK_SHIFT;

/// The port. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Port {
    pub is_enabled: bool,
    link: u32,
    changes: u32,
    wakes: u32,
    /// A change has not been reported to the driver yet.
    pub has_news: bool,
}

impl Default for Port {
    /// The state after a controller reset: a connect change, which drivers check for at startup.
    fn default() -> Self {
        let changes = bit::CONNECTION_CHANGED;
        Self { is_enabled: false, link: link::POLLING, changes, wakes: 0, has_news: false }
    }
}

impl Port {
    pub fn read(&self) -> u32 {
        let enabled = if self.is_enabled { bit::ENABLED } else { 0 };
        let now = bit::CONNECTED | bit::POWERED | bit::HIGH_SPEED | enabled | self.link << bit::LINK_SHIFT;
        now | self.changes | self.wakes
    }

    /// True when the device was reset.
    pub fn write(&mut self, value: u32) -> bool {
        self.changes &= !value;
        self.wakes = value & bit::WAKES;
        if value & bit::RESET != 0 {
            // The reset completes before the driver can read the port.
            (self.is_enabled, self.link) = (true, link::IN_USE);
            self.changed(bit::RESET_ENDED);
            return true;
        }
        if value & bit::ENABLED != 0 {
            (self.is_enabled, self.link) = (false, link::POLLING);
        } else if value & bit::WRITES_LINK != 0 && self.is_enabled {
            match value >> bit::LINK_SHIFT & 0xf {
                link::IN_USE if self.link == link::SUSPENDED => {
                    self.link = link::IN_USE;
                    self.changed(bit::LINK_CHANGED);
                }
                link::SUSPENDED => self.link = link::SUSPENDED,
                _ => {}
            }
        }
        false
    }

    fn changed(&mut self, change: u32) {
        self.changes |= change;
        self.has_news = true;
    }

    /// Sanitizes an untrusted saved state.
    pub fn checked(self) -> Self {
        Self { link: self.link & 0xf, changes: self.changes & bit::CHANGES, wakes: self.wakes & bit::WAKES, ..self }
    }
}
