//! A disk's counters. Only the disk thread writes them; any thread may read them.

use serde::Serialize;

use crate::metrics::Counter;

/// Live counters.
#[derive(Debug, Default, Serialize)]
pub struct BlockMetrics {
    pub reads: Counter,
    pub writes: Counter,
    pub flushes: Counter,
    pub discards: Counter,
    pub bytes_read: Counter,
    pub bytes_written: Counter,
    /// Total latency from submission by the driver to completion, per request type.
    pub read_us: Counter,
    pub write_us: Counter,
    pub flush_us: Counter,
    /// Requests that ended with an error status.
    pub errors: Counter,
    /// Failed requests that the error policy completed as successful.
    pub ignored: Counter,
    /// How often an error paused the guest.
    pub stops: Counter,
    /// Requests that the rate limit delayed.
    pub throttled: Counter,
    /// Total delay of the throttled requests.
    pub throttled_us: Counter,
    /// Requests that used a bounce buffer because they were not aligned for O_DIRECT, or came through SATA.
    pub bounced: Counter,
    /// Requests currently in the kernel.
    pub in_flight: Counter,
    /// Requests waiting to be submitted again, for example after a cancellation.
    pub parked: Counter,
    /// Failed requests, held for a retry when the guest resumes.
    pub held: Counter,
}
