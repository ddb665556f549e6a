//! qcow2 images, using the `imago` crate. An image is untrusted input: it may come from any source, and its header
//! names other files.
//!
//! An image is opened in this order, and the guest runs only after every step has succeeded:
//! 1. [`chain`] opens only the files that the configuration lists. A header that names another file is an error.
//! 2. [`header`] and [`tables`] validate each image's header and tables, which `imago` trusts. They reject metadata
//!    that is malformed, exceeds the file, or would let guest data overwrite the image's tables.
//! 3. `imago` opens the image on [`storage`], our file wrapper, which has a fence that blocks all writes. Tables are
//!    written in a crash-safe [`order`]; [`repair`] fixes any refcounts that are still too low when the image is
//!    opened. `overlap` keeps guest data from overwriting the tables.
//! 4. [`image`] executes requests. A panic in `imago` disables the image, not the process: every later request fails.
//!
//! `imago` uses blocking I/O, so the [`worker`](super::worker) threads serve an image.

pub mod chain;
pub mod counts;
pub mod exercise;
pub mod image;
pub mod order;
mod overlap;
pub mod repair;
pub mod storage;
pub mod tables;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
pub(in crate::devices::block) mod hostile_tests;
#[cfg(test)]
mod interop_tests;
#[cfg(test)]
mod overlap_tests;
#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod zeroing_tests;

pub use image::Image;
pub use vmm_control::image::{ImageError, header};
