//! USB device emulation: turns control requests and pointer events into responses and reports.
//!
//! - [`control`]: control requests, common to all devices.
//! - [`descriptors`]: the tablet's descriptors.
//! - [`tablet`]: the only emulated device.
//! - `host`: devices of the host. Only this module does I/O.
//!
//! The supported requests come from Linux (`usbcore`, `usbhid`), edk2 (`UsbBusDxe`) and SeaBIOS.

pub mod control;
pub mod descriptors;
pub(crate) mod host;
pub mod tablet;

pub use control::{Setup, Stall};
pub use tablet::{InvalidTabletState, Tablet};
