//! Counters of the entropy device.

use serde::Serialize;

use crate::metrics::Counter;

#[derive(Debug, Default, Serialize)]
pub struct RngMetrics {
    pub requests: Counter,
    /// Bytes delivered to the guest.
    pub bytes: Counter,
    /// How often the rate limit delayed the device.
    pub limited: Counter,
    /// Protocol violations by the driver, and failures of the host's entropy source.
    pub errors: Counter,
}
