//! Copies the volume files of a running guest to another host, byte for byte (ADR 33).
//!
//! The source sends rounds: first every file, then the ranges that the guest has changed since the previous round. The
//! target syncs and acknowledges each round. The last round starts after the guest is paused and its disks are flushed.

mod encrypted;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod wire;

pub use encrypted::EncryptedCopy;
pub use source::{ChangeTracking, Limits, RunningGuest, SourceFile, send};
pub use target::{Observer, TargetFile, receive};
