//! The 8042 controller at ports 0x60 and 0x64, with a PS/2 keyboard and a PS/2 wheel mouse.
//!
//! - [`controller`]: the 8042, which selects the next byte for the guest. Pure.
//! - [`keyboard`], [`mouse`]: the attached devices. Pure; each buffers a bounded number of bytes for a guest that does
//!   not read.
//! - [`scancode`]: scan code sets 1 and 2; [`keysym`]: maps keysyms to keys.
//! - [`device`]: the ports, IRQs 1 and 12, and the machine reset that the 8042 can request.
//!
//! The supported commands come from SeaBIOS, edk2, Linux (`i8042`, `atkbd`, `psmouse`) and FreeBSD (`atkbdc`).

pub mod controller;
pub mod device;
pub mod keyboard;
pub mod keysym;
pub mod mouse;
pub mod scancode;

#[cfg(test)]
mod tests;

pub use device::{CommandPort, DataPort, Ps2, SavedPs2};

/// The controller's two ports. The timer's port lies between them.
pub const DATA_PORT: u16 = 0x60;
pub const COMMAND_PORT: u16 = 0x64;

/// Command responses common to both devices.
mod reply {
    pub(crate) const ACK: u8 = 0xfa;
    pub(crate) const RESEND: u8 = 0xfe;
    pub(crate) const SELF_TEST_PASSED: u8 = 0xaa;
}

/// A saved keyboard controller state that cannot be restored.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the saved keyboard or mouse has {found} bytes waiting, which exceeds its buffer")]
pub struct InvalidPs2State {
    found: usize,
}
