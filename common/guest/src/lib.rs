//! The VM definition, shared by the log (`statemachine`), the API (`hostd-api`), the CLI and the VMM (`vmm-control`).
//!
//! [`VmSpec`] is the root type. [`layout`](VmSpec) defines its binary form: specs are part of events, snapshots and the
//! digest, and hosts of two releases must agree on the bytes of all three (ADR 0015). To add a field to a VM, a disk or
//! a NIC, add it to the struct and to the `tagged_fields!` table below that struct (ADR 0031).
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod action;
#[cfg(test)]
mod bytes;
mod cpu;
mod device;
mod disk;
mod first_boot;
mod host_device;
mod ids;
mod layout;
mod machine;
mod migration_policy;
mod nic;
mod nic_policy;
mod numa;
mod resize;
mod secret;
mod smbios;
mod spec;
mod sysprep;
mod tagged;

pub use action::{OnPanic, OnWatchdog};
pub use cpu::{Cpu, CpuModel, Topology};
pub use device::{Device, Devices};
pub use disk::{BackingImage, BlockSize, Discard, Disk, DiskBus, DiskFormat, OnError, RateLimit, Volume};
pub use first_boot::{FirstBoot, FirstUser, Interface};
pub use host_device::HostDeviceRequest;
pub use ids::VmId;
pub use machine::{MachineType, MemoryPages, OsKind, ReleaseClass};
pub use migration_policy::MigrationPolicy;
pub use nic::{Nic, NicModel};
pub use nic_policy::NicPolicy;
pub use numa::CpuPolicy;
pub use resize::{HotplugBlocker, HotplugResources};
pub use secret::GuestSecret;
pub use smbios::Smbios;
pub use spec::*;
pub use sysprep::Sysprep;
pub use tagged::TAGGED_FIELDS_LEVEL;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
