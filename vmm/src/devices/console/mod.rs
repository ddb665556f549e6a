//! virtio-console with two ports: the guest's `hvc0`, connected to the same
//! [`ConsoleHub`](crate::console_hub::ConsoleHub) as the serial port, and `org.qemu.guest_agent.0`, connected to the
//! [`AgentChannel`](crate::agent_channel::AgentChannel). A guest with a shared clipboard has a third port,
//! `com.redhat.spice.0`.
//!
//! - [`port`] transfers bytes between a queue pair and the host side, independently of the port number and queue
//!   indexes.
//! - [`control`] is the state machine for control messages.
//! - [`active`] holds the queues while the device is active; [`device`] connects everything to the transport and a
//!   thread ([`Worker`](crate::virtio::worker::Worker)).
//!
//! A driver without MULTIPORT has only `hvc0`.
//!
//! ```ignore
//! let console = Console::open(Arc::new(hub.device()?), agent, gate)?;     // Arc<Console>
//! let function = VirtioPci::new(console, memory, &*msi, io_events)?;      // Arc<VirtioPci>
//! topology.add_root_port_device(slot, function)?;
//! ```

mod active;
pub mod config;
pub mod control;
pub mod device;
pub mod metrics;
pub mod port;
pub mod state;

#[cfg(test)]
mod agent_tests;
#[cfg(test)]
mod tests;

pub use device::Console;
pub use metrics::ConsoleMetrics;

/// Why a console cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the thread of the virtio console")]
pub struct ConsoleDeviceError(#[source] pub std::io::Error);
