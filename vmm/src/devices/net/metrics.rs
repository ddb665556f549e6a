//! A NIC's counters. Its threads write them, and any thread may read them. Byte counts exclude the virtio header.

use serde::Serialize;

use crate::metrics::Counter;

/// Live counters.
#[derive(Debug, Default, Serialize)]
pub struct NetMetrics {
    /// To the guest.
    pub rx_frames: Counter,
    pub rx_bytes: Counter,
    /// Frames to the guest that did not fit its buffers or violated the negotiated features.
    pub rx_dropped: Counter,
    /// Receive buffers too small for a header, returned empty.
    pub rx_bad_buffers: Counter,
    /// From the guest.
    pub tx_frames: Counter,
    pub tx_bytes: Counter,
    /// Guest frames with an invalid length or header, and all guest frames while the link is down.
    pub tx_dropped: Counter,
    /// Guest frames that the host kernel rejected.
    pub tx_refused: Counter,
    /// Protocol violations by the driver.
    pub driver_errors: Counter,
}
