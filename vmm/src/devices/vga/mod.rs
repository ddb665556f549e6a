//! The guest's display adapter: QEMU's standard VGA (1234:1111), which every firmware and OS supports. At 00:01.0.
//!
//! It has two interfaces. A modern OS sets a linear mode, in which the framebuffer holds consecutive pixels:
//!
//! - [`modes`]: the Bochs mode registers, which set the size, depth and offset of the image.
//! - [`edid`]: the monitor's EDID.
//!
//! A BIOS, boot loaders and old systems use it as IBM's VGA of 1987, mostly for text:
//!
//! - [`registers`]: the VGA registers. They have meaning only in combination, so the other modules interpret them.
//! - [`planes`]: the planar memory, and the effect of CPU accesses on it.
//! - [`raster`]: the image size and the memory behind each scan line; [`text`] and [`bitmap`] render the pixels.
//!
//! These modules are pure. The others connect them:
//!
//! - [`device`]: the PCI function and its ports. [`window`]: the legacy memory window.
//! - [`display`]: read access to the image for viewers.
//!
//! BAR 0 is the framebuffer, which the guest writes without VM exits. The machine maps it wherever the guest places the
//! BAR ([`FramebufferSlot`]). Its start is also the memory of the legacy modes, as on real adapters. BAR 2 has the EDID
//! and all registers, which are also available at their ports: OVMF uses the ports, Linux the BAR.

pub mod bitmap;
pub mod device;
pub mod display;
pub mod edid;
pub mod modes;
pub mod planes;
pub mod raster;
pub mod registers;
pub mod text;
pub mod window;

#[cfg(test)]
pub mod legacy_mode_tests;
#[cfg(test)]
mod tests;

pub use device::{FramebufferSlot, VbePorts, Vga, VgaPorts};
pub use display::{Display, Linear, Mode, PixelFormat, Source};
pub use window::LegacyWindow;

/// The framebuffer's size, and BAR 0's.
pub const FRAMEBUFFER_BYTES: usize = 16 << 20;
/// The size of BAR 2.
pub const REGISTER_BYTES: u64 = 4096;
/// The first port and port count of [`VbePorts`].
pub const VBE_PORTS: (u16, u16) = (0x1ce, 4);
/// The first port and port count of [`VgaPorts`].
pub const VGA_PORTS: (u16, u16) = (0x3c0, 0x20);
/// The address and size of [`LegacyWindow`].
pub const LEGACY_WINDOW: (u64, u64) = (0xa_0000, 0x2_0000);

/// Why the display adapter cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum VgaError {
    #[error("cannot map {FRAMEBUFFER_BYTES} bytes for the guest's framebuffer")]
    Memory(#[source] vm_memory::mmap::MmapRegionError),
    #[error("the guest's framebuffer has {found} bytes, expected {FRAMEBUFFER_BYTES}")]
    Size { found: usize },
}
