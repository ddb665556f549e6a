//! Saving and restoring a guest. Suspend to a file and live migration use the same stream format.
//!
//! How a guest gets from one process to another:
//!
//! 1. hostd calls `save_attach`. [`session`] pauses the guest and sends the state that [`parts`] reads from the
//!    machine. For a live save, [`live`] first copies memory in rounds while the guest runs: [`precopy`] decides when
//!    to stop, [`dirty`] tracks the guest's writes, and [`throttle`] slows a guest that writes too fast.
//! 2. [`stream`] orders the header, memory and states, and [`frame`] splits them into checksummed frames. In a migration
//!    between current VMMs, each [`round`] of memory bypasses that stream and uses direct [`channel`]s.
//! 3. hostd calls `restore_attach` on a process started with `--incoming`. [`incoming`] checks the [`header`] against
//!    the host and the configuration before it accepts any [`memory`].
//! 4. [`parts`] restores the states in order. `run` supplies the permit, and the guest resumes at the instruction where
//!    it stopped.
//!
//! State formats:
//! - Each part of the machine is a JSON [`payload`] with an independent version, so that saved state can survive an
//!   upgrade.
//! - Emulated devices use structs with named fields, defined next to the device.
//! - Kernel structs are stored as bytes (see [`Blob`](crate::state::Blob) for why) inside the structs of [`vcpu`] and
//!   [`vm`].
//! - CPUID is stored leaf by leaf ([`cpu_model`]), because hosts are compared by it.
//!
//! The design is in docs/design/machine.md, *A guest as bytes*.

pub mod channel;
pub mod cpu_model;
pub mod dirty;
pub(crate) mod dump;
pub mod frame;
pub mod header;
pub mod incoming;
pub mod live;
pub mod memory;
mod output;
pub(crate) mod pagemap;
pub mod parts;
pub mod payload;
pub mod precopy;
pub mod round;
pub mod session;
pub mod stream;
pub mod throttle;
pub mod vcpu;
pub mod vm;

#[cfg(test)]
mod convergence_tests;
#[cfg(test)]
mod dirty_tests;
