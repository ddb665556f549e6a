//! qcow2 images. An image is untrusted input: it may come from any source, and its header names other files.
//!
//! The guest runs only after these steps have succeeded:
//! 1. [`chain`] opens only the files that the configuration lists. A header that names another file is an error.
//! 2. [`header`] and [`tables`] validate each image's header and top-level tables. They reject metadata that is
//!    malformed, exceeds the file, or would let guest data overwrite the image's tables.
//! 3. [`repair`] fixes refcounts that a power loss left too low.
//!
//! `driver` then executes the requests on the disk thread, with its I/O in io_uring or on worker threads (ADR 44).
//! [`image`] is a blocking interface to the same driver.

pub mod chain;
pub mod counts;
pub(super) mod driver;
pub mod exercise;
pub mod image;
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
mod repair_tests;
#[cfg(test)]
mod zeroing_tests;

pub use image::Image;
pub use vmm_control::image::{ImageError, header};
