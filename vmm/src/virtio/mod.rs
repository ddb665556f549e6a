//! Virtio 1.x over PCI: the transport and virtqueues that all virtio devices share.
//!
//! Path of a request: the driver fills a ring in guest RAM and rings a doorbell, which is an ioeventfd that the
//! device's thread waits on. The thread pops a [`chain::Chain`] from its [`queue::DeviceQueue`], processes and
//! completes it, and raises an interrupt through [`device::VirtioInterrupt`]. No vCPU exits to the VMM on this path.
//!
//! - [`registers`]: the common configuration as a pure state machine (features, status, queues), including the legacy
//!   interface.
//! - [`pci`]: the transport: capabilities, BAR, interrupts and doorbells.
//! - [`device`]: the trait that devices implement, and what they receive on activation.
//! - [`worker`]: a generic thread for simple devices.
//! - [`queue`], [`chain`]: rings and descriptor chains. Every length is checked, because guest input is untrusted.
//!
//! A driver error (a chain that loops, leaves memory or changes direction) never panics: it sets DEVICE_NEEDS_RESET and
//! stops the device until the driver resets it. Start reading at [`device::VirtioDevice`].

mod access;
pub mod chain;
mod descriptors;
pub mod device;
mod doorbells;
mod irq;
pub mod pci;
pub mod queue;
pub mod registers;
pub mod worker;

#[cfg(test)]
pub(crate) mod driver_profiles;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;

pub use chain::{Chain, Segments};
pub use device::{Activation, ActiveQueue, DeviceKind, VirtioDevice, VirtioInterrupt};
pub use pci::{PciAttachment, VirtioPci};
pub use queue::{DeviceQueue, QueueError};
