//! Counters of the virtio console.

use super::config::BASE_PORT_COUNT;
use crate::metrics::Counter;

#[derive(Debug, Default)]
pub struct ConsoleMetrics {
    pub ports: [PortMetrics; BASE_PORT_COUNT],
    /// Invalid control messages from the driver, and driver buffers too small for a device message.
    pub control_ignored: Counter,
    /// Protocol violations by the driver.
    pub driver_errors: Counter,
}

#[derive(Debug, Default)]
pub struct PortMetrics {
    /// Bytes from the guest.
    pub bytes_out: Counter,
    /// Bytes to the guest.
    pub bytes_in: Counter,
    /// Bytes dropped because a chain exceeded the length limit.
    pub bytes_truncated: Counter,
}
