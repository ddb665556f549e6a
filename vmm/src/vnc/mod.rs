//! A guest's graphical console: an RFB (VNC) server on a Unix socket, and screenshots.
//!
//! ```text
//! guest -> framebuffer -> scene -> session (tiles, zrle, pixels) -> socket -> hostd -> viewer
//! guest <- devices     <- hub   <- session (protocol)            <- socket <- hostd <- viewer
//! ```
//!
//! - [`hub`]: one guest's [`Screen`], which persists across resets, and its [`Viewer`]s. Start here.
//! - [`session`]: a viewer's connection as a pure state machine; [`protocol`] parses its messages.
//! - [`tiles`]: tracks what a viewer has not received yet. [`zrle`] and [`pixels`] encode it.
//! - [`scene`]: the display at one moment; [`screenshot`] encodes it as PNG.
//! - [`serve`]: the socket loop, with one thread per viewer.
//! - [`input`]: key and pointer events for the input devices.
//! - `cut_text`: the clipboard messages of a viewer.
//!
//! hostd authenticates the viewer and proxies the bytes, so this server uses no password. A viewer is still untrusted:
//! it can slow down only its thread, and use no more memory than its session.

pub(crate) mod cut_text;
pub mod hub;
pub mod input;
pub mod pixels;
pub mod protocol;
pub mod scene;
pub mod screenshot;
pub mod serve;
pub mod session;
pub mod tiles;
pub mod zrle;

#[cfg(test)]
mod desktop_tests;
#[cfg(test)]
mod screenshot_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod zrle_tests;

/// Whether a viewer's connection is new or continued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionOrigin {
    New,
    /// The source VMM did the handshake and sent updates until the guest migrated.
    Migrated,
}

pub use hub::{DamageTracker, DisplayHandles, Screen, TooManyViewers, Viewer};
pub use serve::{ViewerError, serve_viewer};
pub use tiles::PageBitmap;
