//! The emulated guest devices, one directory each.

pub mod ahci;
pub mod balloon;
pub mod block;
pub mod console;
pub mod legacy;
pub mod net;
pub mod ps2;
pub mod rng;
pub mod scsi;
pub mod tpm;
pub mod usb;
pub(crate) mod vfio;
pub mod vga;
pub mod watchdog;
pub mod xhci;

#[cfg(any(test, feature = "fuzzing"))]
pub use vfio::exercise::{exercise as exercise_vfio, sample as vfio_sample};
