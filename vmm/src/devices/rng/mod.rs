//! virtio-rng: supplies the guest with entropy from the host kernel. Every guest has one, at 00:1c.0.
//!
//! [`engine`] serves the queue and is pure except for its entropy source; [`device`] connects it to the transport and a
//! thread ([`Worker`](crate::virtio::worker::Worker)).
//!
//! A request gets at most [`MAX_REQUEST_BYTES`](engine::MAX_REQUEST_BYTES), regardless of its buffer size (virtio 1.2,
//! 5.4.6.1 lets the device choose). The total is limited to [`BYTES_PER_SECOND`](engine::BYTES_PER_SECOND): far more
//! than a kernel requests, and a small fraction of what a host CPU can generate. Entropy is not prefetched, so none is
//! held in this process or saved.

pub mod device;
pub mod engine;
pub mod metrics;

#[cfg(test)]
mod tests;

pub use device::Rng;
pub use metrics::RngMetrics;

/// Why the device cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the thread of the entropy device")]
pub struct RngError(#[source] pub std::io::Error);
