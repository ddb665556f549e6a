//! Live rows for all subscribers on this host (docs/reference/rows.md). `api::rows` serves them.
//!
//! ```text
//! fold, leader, alarms --> Scene --Rows::between--> frame, rendered once --> each subscriber's stream
//! ```
//!
//! [`SharedRowFeed`] is the shared subscription, which `crate::row_feed` updates. [`latest`] is the state that
//! subscribers share, and [`stream`] serves one of them. [`waits`] determines why VMs wait, and [`batch_times`] when
//! they entered their status. [`hostd_api::rows`] defines the content of a row.

pub(crate) mod batch_times;
mod latest;
pub mod stream;
pub(crate) mod waits;

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

pub use self::latest::LatestRows;

/// The shared subscription, which is active only while there are subscribers.
#[derive(Default)]
pub struct SharedRowFeed(Mutex<Option<Arc<watch::Sender<LatestRows>>>>);

impl SharedRowFeed {
    pub(crate) fn lock_feed_sender(&self) -> MutexGuard<'_, Option<Arc<watch::Sender<LatestRows>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
