//! A virtual TPM 2.0, in which an OS stores its disk encryption keys. Windows 11 requires one.
//!
//! - [`registers`]: the TCG Command Response Buffer (CRB) interface that drivers use;
//! - [`emulator`]: starts `swtpm`, which implements the TPM in a separate process, and speaks its protocol;
//! - [`device`]: connects the two and saves their state.
//!
//! ```text
//! driver -> registers -> thread "tpm" -> swtpm
//!                             |  has the permanent state changed?
//!                             v
//!                        write and sync the UEFI variables file; then deliver the response
//! ```
//!
//! A key whose storage was acknowledged therefore survives any power loss, on any host. swtpm has no file that outlives
//! it.

pub mod device;
pub mod emulator;
pub mod registers;

#[cfg(test)]
mod tests;

pub use device::{SavedTpm, Tpm, TpmError, TpmMmio};
pub use emulator::{Emulator, EmulatorError};
pub use registers::{BASE, CONTROL_AREA, MMIO_BYTES};
