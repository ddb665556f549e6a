//! virtio-balloon: reclaims guest memory on request, collects memory statistics, and supports free page reporting.
//! Every guest has one, at 00:1d.0. It stays deflated until hostd sets a target.
//!
//! - [`ram`]: which memory the guest may release, and how the host reclaims it. Page numbers are untrusted: pages that
//!   are not RAM according to ACPI and E820, such as tables, are rejected and counted, so a guest can harm only its own
//!   memory.
//! - [`stats`]: decodes the guest's statistics, requested every [`STATS_INTERVAL`](engine::STATS_INTERVAL).
//! - [`engine`]: serves the queues, without a thread or clock; [`device`] connects it to the transport and a thread.
//!
//! The host drops a released page immediately. The page then reads as zeros, also after deflation, so the guest can
//! rely only on what it has written since. The page is marked dirty, so that a migration sends the zeros instead of the
//! old data. If userfaultfd backs the memory, the host sees the removal as an event.
//!
//! Huge pages are never reclaimed: no target is set for such a guest, and pages that its driver releases anyway are
//! neither touched nor counted.
//!
//! The driver may deflate when it runs out of memory (DEFLATE_ON_OOM), and may use pages before it notifies the device
//! (MUST_TELL_HOST is not offered). Nothing here depends on a page staying in the balloon.

pub mod config;
pub mod device;
pub mod engine;
pub mod metrics;
pub mod ram;
pub mod state;
pub mod stats;

#[cfg(test)]
mod hostile_driver_tests;
#[cfg(test)]
mod tests;

pub use device::{Balloon, BalloonHandle};
pub use ram::ReclaimableRam;

/// Why the device cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the thread of the balloon device")]
pub struct BalloonError(#[source] pub std::io::Error);
