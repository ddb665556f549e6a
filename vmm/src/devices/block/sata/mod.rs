//! A SATA disk: an ATA8-ACS drive on the only port of its own [AHCI controller](crate::devices::ahci), for guests
//! without virtio drivers.
//!
//! This is a third front end of the [`engine`](super::engine), so the lease gate, the error policy, the rate limit and
//! the drain work as for virtio. The path of a command, by module:
//!
//! - [`device`]: the PCI function. A register write only wakes the disk thread.
//! - [`controller`]: the state that vCPU threads and the disk thread share.
//! - [`execution`]: the drive type, which starts and completes commands on the disk thread. [`ata`] decodes a command,
//!   and [`drive`] holds the drive's identity and settings.
//! - [`saved`]: the saved format.
//!
//! The saved state lists no requests. An incomplete command keeps its bit in `PxCI` or `PxSACT`, and its command table
//! stays valid until that bit clears, so the destination executes it again from the start.
//!
//! A port that is stopped with requests in flight keeps `PxCMD.CR` and Transactions Pending set until the last one has
//! ended, so that a canceled write cannot overwrite a later one. Drivers wait only 500 ms for that, so the disk thread
//! pauses the guest meanwhile.

mod ata;
mod controller;
mod device;
mod drive;
mod execution;
mod saved;

#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod exercise;
#[cfg(any(test, feature = "fuzzing"))]
mod fixture;
#[cfg(test)]
mod stall_tests;
#[cfg(test)]
mod tests;

pub(super) use controller::Controller;
pub(crate) use device::Sata;

pub(super) use crate::devices::ahci::SLOTS;
