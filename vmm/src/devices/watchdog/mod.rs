//! The guest watchdog: the timer of Intel's 6300ESB south bridge (datasheet 300641, chapter "Watchdog timer"), as in
//! QEMU, because every Linux has a driver for it (i6300esb). At 00:1b.0, if the guest's configuration enables it.
//!
//! - [`timer`]: the registers and both stages as a pure state machine with an external clock.
//! - [`device`]: the PCI function, and the thread that waits for expiry.
//!
//! The clock is the guest's run time ([`RunGate::run_time`](crate::cpu::gate::RunGate::run_time)), so the remaining
//! time does not change while a guest is paused for any reason or saved.
//!
//! Like the real chip, this is a conventional PCI function: its registers occupy the space that a PCI Express
//! capability would need.

pub mod device;
pub mod timer;

#[cfg(test)]
mod tests;

pub use device::{Watchdog, WatchdogHandle};

/// Why the watchdog cannot be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the watchdog's thread")]
pub struct WatchdogError(#[source] pub std::io::Error);
