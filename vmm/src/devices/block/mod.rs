//! Guest disks: a raw or qcow2 file or block device, attached through virtio-blk, [virtio-scsi](virtio_scsi) or SATA.
//!
//! Request path: [`thread`] wakes on the doorbell and runs the [`engine`]. The engine pops a chain, parses it with
//! [`request`] (pure), checks the rate [`limit`], submits it to the [`backend`] directly from guest memory
//! ([`pending`]), and returns the chain on completion. The backend is io_uring ([`uring`], [`qcow2`]), or [`worker`]
//! threads where it is unavailable. Each disk has one thread, which never blocks on storage, so it can
//! always handle a cancellation. That thread serves all request queues, whose number the [`profile`] determines.
//!
//! The disk's error policy ([`fault`]) handles a failed request: either the error is reported to the guest, or the
//! guest is paused and the request is held and retried on resume.
//!
//! Lease expiry (docs/design/hazards.md, *late write*): [`BlockHandle`] implements
//! [`Quiesce`](crate::lease::quiesce::Quiesce). The gate is checked before each submission. Canceled requests stay in
//! the engine and are resubmitted after `reopen`. The drain syncs the page cache, because dirty pages can reach a
//! shared disk long after their writer was fenced.
//!
//! ```ignore
//! let gate = DiskGate::new();                                             // one per guest
//! let files = DiskFiles::by_path();                                       // or passed descriptors
//! let (disk, handle) = Block::open(config, files, gate.clone(), faults)?; // Arc<Block>, Arc<BlockHandle>
//! let function = VirtioPci::new(disk, memory, &*msi, io_events)?;         // Arc<VirtioPci>
//! topology.add_root_port_device(slot, function)?;
//! ```

use std::path::PathBuf;

mod alignment;
pub mod backend;
mod busy_poll;
pub mod config;
pub mod device;
pub(crate) mod dirty;
pub mod disk;
pub mod engine;
pub mod fault;
pub mod files;
pub mod limit;
pub mod metrics;
mod pending;
mod pool;
pub(crate) mod profile;
pub mod qcow2;
pub mod request;
pub(crate) mod sata;
pub mod state;
pub mod thread;
pub mod uring;
pub mod virtio_scsi;
pub mod worker;
mod writeback;

#[cfg(test)]
mod driver_profile_tests;
#[cfg(test)]
mod engine_fixture;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
pub(crate) mod hung_disk_tests;
#[cfg(test)]
mod image_tests;
#[cfg(test)]
mod large_request_tests;
#[cfg(test)]
mod migration_tests;
#[cfg(test)]
mod model;
#[cfg(test)]
mod multiqueue_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod with_xfs;

pub use config::{BlockConfig, BlockSize};
pub use device::Block;
pub use fault::DiskFaults;
pub use files::DiskFiles;
pub use metrics::BlockMetrics;
#[cfg(any(test, feature = "fuzzing"))]
pub use sata::exercise::exercise_sata;
pub use thread::BlockHandle;

/// Why a disk cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error("disk {disk}: cannot open {path}")]
    Open {
        disk: String,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("disk {disk}: its file descriptors were not passed to the VMM")]
    FilesNotPassed { disk: String },
    #[error("disk {disk}: {path} is neither a regular file nor a block device")]
    UnsupportedFileType { disk: String, path: PathBuf },
    #[error("disk {disk}: {path} has {bytes} bytes, less than one sector")]
    Empty { disk: String, path: PathBuf, bytes: u64 },
    #[error("disk {disk}")]
    Image {
        disk: String,
        #[source]
        source: qcow2::ImageError,
    },
    #[error("disk {disk}: cannot start its I/O thread")]
    Thread {
        disk: String,
        #[source]
        source: std::io::Error,
    },
    #[error("disk {disk}: cannot set up io_uring or worker threads")]
    Backend {
        disk: String,
        #[source]
        source: std::io::Error,
    },
}
