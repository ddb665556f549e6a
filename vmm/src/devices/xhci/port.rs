//! The root hub's ports (xHCI 1.1, 5.4.8): the tablet's USB 2 port, an empty USB 3 port that some old drivers need,
//! and in version 3 machine types a pair for each host device.

use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vmm_control::config::USB_PORTS;

use crate::devices::usb::host::Speed;
use crate::devices::usb::host::link::DeviceLink;

const LINK_STATE_MASK: u32 = 0xf;

/// Ports are counted from 1.
pub const TABLET_PORT: u8 = 1;
pub const PORTS: u8 = 2;
/// The port numbers of `attach_usb`.
pub(super) const PASSTHROUGH_PORTS: RangeInclusive<u8> = 1..=USB_PORTS;

mod bit {
    pub(crate) const CONNECTED: u32 = 1 << 0;
    pub(crate) const ENABLED: u32 = 1 << 1;
    pub(crate) const RESET: u32 = 1 << 4;
    pub(crate) const POWERED: u32 = 1 << 9;
    pub(crate) const LINK_SHIFT: u32 = 5;
    pub(crate) const SPEED_SHIFT: u32 = 10;
    pub(crate) const HIGH_SPEED: u32 = 3 << SPEED_SHIFT;
    pub(crate) const LINK_WRITE_STROBE: u32 = 1 << 16;
    pub(crate) const CONNECTION_CHANGED: u32 = 1 << 17;
    pub(crate) const WARM_RESET_ENDED: u32 = 1 << 19;
    pub(crate) const RESET_ENDED: u32 = 1 << 21;
    pub(crate) const LINK_CHANGED: u32 = 1 << 22;
    pub(crate) const CHANGES: u32 = 0x7f << 17;
    /// Which changes would wake a sleeping machine.
    pub(crate) const WAKE_ENABLES: u32 = 7 << 25;
    pub(crate) const WARM_RESET: u32 = 1 << 31;
}

/// Link states.
mod link {
    pub(crate) const U0: u32 = 0;
    pub(crate) const SUSPENDED: u32 = 3;
    pub(crate) const DISABLED: u32 = 4;
    pub(crate) const RX_DETECT: u32 = 5;
    /// USB 2: connected, but not reset yet.
    pub(crate) const POLLING: u32 = 7;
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
    #[serde(rename = "wakes")]
    wake_enables: u32,
    /// A change has not been reported to the driver yet.
    #[serde(rename = "has_news")]
    pub has_pending_event: bool,
}

impl Default for Port {
    /// The state after a controller reset: a connect change, which drivers check for at startup.
    fn default() -> Self {
        let changes = bit::CONNECTION_CHANGED;
        Self { is_enabled: false, link: link::POLLING, changes, wake_enables: 0, has_pending_event: false }
    }
}

impl Port {
    pub fn read(&self) -> u32 {
        let enabled = if self.is_enabled { bit::ENABLED } else { 0 };
        let status_bits = bit::CONNECTED | bit::POWERED | bit::HIGH_SPEED | enabled | self.link << bit::LINK_SHIFT;
        status_bits | self.changes | self.wake_enables
    }

    /// True when the device was reset.
    pub fn write(&mut self, value: u32) -> bool {
        self.changes &= !value;
        self.wake_enables = value & bit::WAKE_ENABLES;
        if value & bit::RESET != 0 {
            // The reset completes before the driver can read the port.
            (self.is_enabled, self.link) = (true, link::U0);
            self.flag_change(bit::RESET_ENDED);
            return true;
        }
        if value & bit::ENABLED != 0 {
            (self.is_enabled, self.link) = (false, link::POLLING);
        } else if value & bit::LINK_WRITE_STROBE != 0 && self.is_enabled {
            match value >> bit::LINK_SHIFT & LINK_STATE_MASK {
                link::U0 if self.link == link::SUSPENDED => {
                    self.link = link::U0;
                    self.flag_change(bit::LINK_CHANGED);
                }
                link::SUSPENDED => self.link = link::SUSPENDED,
                _ => {}
            }
        }
        false
    }

    fn flag_change(&mut self, change: u32) {
        self.changes |= change;
        self.has_pending_event = true;
    }

    /// Sanitizes an untrusted saved state.
    pub fn sanitized(self) -> Self {
        Self {
            link: self.link & LINK_STATE_MASK,
            changes: self.changes & bit::CHANGES,
            wake_enables: self.wake_enables & bit::WAKE_ENABLES,
            ..self
        }
    }
}

/// The USB 2 and the USB 3 root port of a host port. The ports of each protocol start with the tablet's.
pub(super) fn root_ports(host_port: u8) -> [u8; 2] {
    let usb2 = TABLET_PORT + host_port;
    [usb2, usb2 + TABLET_PORT + USB_PORTS]
}

/// A root port for host devices. It is only saved without a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PassthroughPort {
    pub status: Port,
    #[serde(skip)]
    device: Option<Arc<DeviceLink>>,
    /// Set while the driver sees the device.
    #[serde(skip)]
    speed: Option<Speed>,
}

impl Default for PassthroughPort {
    fn default() -> Self {
        Self { status: Port { changes: 0, ..Port::default() }, device: None, speed: None }
    }
}

impl PassthroughPort {
    pub(crate) fn read(&self) -> u32 {
        match self.speed {
            Some(speed) => self.status.read() & !bit::HIGH_SPEED | (speed as u32) << bit::SPEED_SHIFT,
            None => EMPTY_PORT | self.status.changes | self.status.wake_enables,
        }
    }

    /// True when the device was reset. The physical reset follows, and delays the next transfer.
    pub(crate) fn write(&mut self, mut value: u32) -> bool {
        let Some(speed) = self.speed else {
            self.status.write(value & (bit::CHANGES | bit::WAKE_ENABLES));
            self.connect();
            return false;
        };
        let is_warm_reset = speed == Speed::Super && value & bit::WARM_RESET != 0;
        let requests_rx_detect =
            value & bit::LINK_WRITE_STROBE != 0 && value >> bit::LINK_SHIFT & LINK_STATE_MASK == link::RX_DETECT;
        value |= if is_warm_reset { bit::RESET } else { 0 };
        let was_reset = self.status.write(value);
        self.status.changes |= if is_warm_reset { bit::WARM_RESET_ENDED } else { 0 };
        if speed == Speed::Super && !self.status.is_enabled {
            self.status.link = link::DISABLED;
            if requests_rx_detect {
                (self.status.is_enabled, self.status.link) = (true, link::U0);
                self.status.flag_change(bit::CONNECTION_CHANGED);
            }
        }
        self.device.iter().filter(|_| was_reset).for_each(|device| device.reset());
        was_reset
    }

    /// Replaces the device. Returns false if it is the same.
    pub(crate) fn plug(&mut self, device: Option<Arc<DeviceLink>>) -> bool {
        if self.device == device {
            return false;
        }
        if self.speed.take().is_some() {
            self.status.flag_change(bit::CONNECTION_CHANGED);
        }
        self.device = device;
        self.connect();
        true
    }

    /// Shows the device once the driver has acknowledged the last disconnect. Otherwise the driver could take it for
    /// the previous device, with its mounted file system.
    fn connect(&mut self) {
        let Some(device) = self.device.as_ref().filter(|_| self.status.changes & bit::CONNECTION_CHANGED == 0) else {
            return;
        };
        // The previous driver or machine may have used it.
        device.reset();
        self.speed = device.speed();
        // A USB 3 link is enabled without a port reset.
        self.status.is_enabled = self.speed == Some(Speed::Super);
        self.status.link = if self.status.is_enabled { link::U0 } else { link::POLLING };
        self.status.flag_change(bit::CONNECTION_CHANGED);
    }

    /// Handles a controller reset, which keeps the device.
    pub(crate) fn reset(&mut self) {
        let device = std::mem::take(self).device;
        self.plug(device);
        self.status.has_pending_event = false;
    }

    pub(crate) fn enabled_device(&self) -> Option<Arc<DeviceLink>> {
        self.device.clone().filter(|_| self.speed.is_some() && self.status.is_enabled)
    }
}
