//! A USB controller with a tablet, so that the guest's pointer matches the viewer's. At 00:02.0, if the guest's
//! configuration enables it. The controller is xHCI 1.0, the only type that all current firmware and operating systems
//! support.
//!
//! The path of a report, by module:
//!
//! - [`device`]: the PCI function, and the thread that delivers viewer input to guest memory.
//! - [`controller`]: the state behind the [`registers`], and the work that a register write causes. This and the
//!   following modules are pure.
//! - [`command`]: the commands that set up slots and endpoints. [`context`]: their contexts in guest memory.
//! - [`transfer`]: control requests to the [tablet](crate::devices::usb), and its reports.
//! - [`ring`], [`trb`]: the driver's rings. [`event`]: the event ring and interrupts. [`port`]: the root hub port.
//! - `host_command`, `host_transfer`, `td`: the slots and asynchronous transfers of host devices (docs/design/usb.md).
//!
//! For the tablet, a register write completes all its work before it returns, so nothing is ever in flight: an awaited
//! report is only a TRB in the driver's ring, and a guest without host devices can be saved at any moment.
//!
//! A driver error produces a completion code, or stops the controller until the driver resets it. No write processes
//! more than a few thousand TRBs per ring, and all queues are bounded.

pub mod command;
pub mod context;
pub mod controller;
pub mod device;
pub mod event;
mod host_command;
mod host_transfer;
pub mod port;
pub mod registers;
pub mod ring;
mod td;
pub mod transfer;
pub mod trb;

#[cfg(any(test, feature = "fuzzing"))]
pub mod exercise;
#[cfg(any(test, feature = "fuzzing"))]
mod host_testing;
#[cfg(test)]
mod host_tests;
#[cfg(test)]
mod hostile_driver_tests;
#[cfg(test)]
mod migration_tests;
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code))]
mod testing;
#[cfg(test)]
mod tests;

pub use device::Xhci;

/// The number of device slots. A driver needs one per device, and a spare while it releases another.
pub const SLOTS: u8 = 8;

/// Why the controller cannot be created or restored.
#[derive(Debug, thiserror::Error)]
pub enum XhciError {
    #[error("cannot set up the PCI configuration space of the USB controller")]
    Config(#[from] crate::pci::config_space::ConfigError),
    #[error("cannot set up the interrupt of the USB controller")]
    Interrupt(#[from] crate::interrupt::InterruptError),
    #[error("cannot start the thread of the USB controller")]
    Thread(#[source] std::io::Error),
    #[error("the saved USB controller has an invalid event ring")]
    EventRing,
    #[error("the saved USB controller has invalid slots")]
    Slots,
    #[error(transparent)]
    Tablet(#[from] crate::devices::usb::InvalidTabletState),
}
