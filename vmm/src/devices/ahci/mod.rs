//! An AHCI host bus adapter (AHCI 1.3.1) modeled on Intel's ICH9, which every firmware and OS installer supports, and
//! its CD-ROM drives. The other drive type is the disk in `block::sata`. See docs/design/ahci.md.
//!
//! The controller, for both drive types:
//!
//! - `function`: the driver writes registers in BAR 5, and receives INTx or one MSI vector ([`msi`](crate::pci::msi)).
//! - [`hba`], [`port`]: the registers and the resets. Writing `PxCI` only issues a command.
//! - [`request`]: a command in guest memory and its data buffers. [`fis`] encodes the response.
//! - `drive_type`: the parameters in which the drive types differ.
//!
//! The CD-ROM drives:
//!
//! - [`device`]: the device that the machine creates, and its saved state.
//! - [`controller`]: the thread that executes commands, step by step.
//! - [`execution`] runs a command, and [`identify`] describes the drive.
//! - [`drive`]: the drive, which outlives the machine, and its medium. [`scsi::cdrom`](super::scsi::cdrom) emulates its
//!   commands.
//!
//! Each step that accesses guest memory holds a pass of the guest's [`DiskGate`](crate::lease::quiesce::DiskGate), so
//! memory does not change while the gate is closed. A command in progress when the guest is saved stays in `PxCI` and
//! restarts on resume. This is safe because only reads take more than one step.
//!
//! A vCPU never blocks on the medium. Stopping a port cancels its command immediately, because data is copied to guest
//! memory only under the register lock, and only for a command that is still active.

pub mod controller;
pub mod device;
pub mod drive;
pub(crate) mod drive_type;
pub mod execution;
pub mod fis;
pub(crate) mod function;
pub mod hba;
pub mod identify;
pub mod port;
pub mod request;

#[cfg(test)]
pub(crate) mod driver_profiles;
#[cfg(test)]
mod hostile_driver_tests;
#[cfg(test)]
mod media_change_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use device::{Ahci, AhciHandle};
pub use drive::{Drive, Ejection, Medium};

/// The number of ports per controller, each for one drive.
pub const PORTS: usize = 6;
/// The number of command slots per port, and of NCQ tags.
pub(crate) const SLOTS: u8 = 32;

/// A controller's drives by port. A port without a drive is not implemented.
pub type Drives = [Option<std::sync::Arc<Drive>>; PORTS];

/// Why the controller cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum AhciError {
    #[error("cannot set up the PCI configuration space of the CD-ROM controller")]
    Config(#[from] crate::pci::config_space::ConfigError),
    #[error("cannot set up the interrupt of the CD-ROM controller")]
    Interrupt(#[from] crate::interrupt::InterruptError),
    #[error("cannot start the thread of the CD-ROM controller")]
    Thread(#[source] std::io::Error),
}
