//! virtio-net: a guest NIC backed by a host tap, with checksum and TCP segmentation offload.
//!
//! Transmit: [`thread`] wakes on the doorbell and runs the [`engine`]. [`transmit`] pops a batch of chains, validates
//! their headers ([`header`], pure) and writes them to the [`tap`], directly from guest memory. Receive: when the tap
//! is readable, [`receive`] reads each frame into as many driver buffers as it needs (MRG_RXBUF) and completes them
//! together. Without buffers the frame stays in the tap's queue, and the host kernel drops frames when that overflows,
//! like a physical NIC.
//!
//! `batch` wraps the tap, so that a batch of frames takes one system call (`uring`, `read_ahead`; ADR 45).
//!
//! Version 1 machine types have one queue pair and no control queue. Version 2 adds a control queue (`control`) and one
//! pair per vCPU (`multiqueue`). On a multiqueue tap, each further pair has a thread and a tap queue (`pair_thread`,
//! `pair_threads`, `tap_queues`), and the kernel steers the frames. On a single descriptor, which an older hostd
//! passes, one thread serves all pairs (`steering`).
//!
//! USO is not offered, because a machine type must offer the same features on every host and older
//! kernels lack it.
//!
//! A paused guest (on request, after lease expiry or during shutdown) neither sends nor receives: each pass enters the
//! guest's [`RunGate`](crate::cpu::gate::RunGate), and `RunGate::wait_parked` returns when no frame is in progress. The
//! saved queue positions treat uncompleted chains as not yet popped, so no frame data is saved.
//!
//! After a ring protocol violation the device needs a reset, like every device. A frame is dropped and counted if it is
//! too long, if its header requests an offload that was not negotiated, or if the host kernel rejects it.
//!
//! The `e1000e` module is a second NIC model on the same tap and thread.
//!
//! ```ignore
//! let taps = tap::adopt_all(&config.nics, &options.tap_fds, options.lock_fd)?;  // before anything starts
//! let (nic, handle) = Net::open(config, Box::new(tap), gate.clone())?;          // Arc<Net>, Arc<NetHandle>
//! let function = VirtioPci::new(nic, memory, &*msi, io_events)?;                // Arc<VirtioPci>
//! topology.add_root_port_device(slot, function)?;
//! ```

pub mod announce;
mod batch;
pub mod config;
mod control;
pub mod device;
pub(crate) mod e1000e;
pub mod engine;
mod flows;
pub mod header;
pub mod metrics;
mod multiqueue;
mod pair_thread;
mod pair_threads;
mod read_ahead;
mod receive;
pub mod state;
mod steering;
pub mod tap;
mod tap_queues;
pub mod thread;
mod transmit;
mod uring;

#[cfg(test)]
mod batch_tests;
#[cfg(test)]
mod driver_tests;
#[cfg(test)]
mod hostile_driver_tests;
#[cfg(test)]
mod multiqueue_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod with_tun;

pub use config::NetConfig;
pub use device::Net;
#[cfg(any(test, feature = "fuzzing"))]
pub use e1000e::exercise::{exercise as exercise_e1000e, sample as e1000e_sample};
pub use metrics::NetMetrics;
pub use tap::{KernelTap, Tap, TapError, TapFd};
pub use thread::NetHandle;

/// Why a NIC cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    #[error(transparent)]
    Tap(#[from] TapError),
    #[error("NIC {nic}: cannot start its thread")]
    Thread {
        nic: String,
        #[source]
        source: std::io::Error,
    },
}
