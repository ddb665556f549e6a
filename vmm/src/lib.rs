//! Quorate's virtual machine monitor (VMM). One process runs one guest on KVM.
//!
//! [`process`] implements the process lifecycle: load the configuration, take the lock, write the start marker, then
//! run one [`machine`] per guest boot until the guest stops. The data path through a machine:
//!
//! - A vCPU thread ([`cpu::vcpu`]) exits on a port or MMIO access, and [`bus`] dispatches it to the device.
//! - Doorbells bypass that path: each is an ioeventfd that the device's thread waits on.
//! - The device accesses guest RAM through [`memory`] and raises interrupts through [`interrupt`].
//! - hostd sends requests over [`control`], and the [`lease`] pauses the guest if hostd does not renew it.
//!
//! [`saved`] implements live migration and saving to a file.
//!
//! Threads: the main thread owns the machine, `control` serves the socket, `lease` quiesces the disks, and `vcpu-N` run
//! the guest. Each I/O device has a thread. `plug` handles hot plug and spawns a thread for each open and teardown.
//! `log` and `console-log` write to disk. A vCPU never waits for any of them.
//!
//! Start reading at [`process`] for an overview, or at [`bus`] and [`interrupt`] for devices. Those two modules
//! separate the devices from KVM, so every device can be tested against fakes.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod acpi;
pub mod agent_channel;
pub mod boot;
pub mod bus;
pub mod check;
pub mod console_hub;
pub mod control;
pub mod cpu;
pub mod devices;
pub mod error;
pub mod event_notifier;
pub mod firmware;
pub mod incident;
pub mod interrupt;
pub mod io_stop;
pub mod lease;
pub mod log;
pub mod machine;
pub mod memory;
pub mod metrics;
pub mod pci;
pub mod probe;
pub mod process;
pub mod program_pages;
pub mod sandbox;
pub mod saved;
pub mod smbios;
pub mod start_once;
pub mod state;
pub mod sync;
pub mod sys;
pub mod token_bucket;
mod vdagent;
pub mod virtio;
pub mod vnc;

#[cfg(any(test, feature = "fuzzing"))]
pub use vdagent::exercise::exercise_vdagent;
