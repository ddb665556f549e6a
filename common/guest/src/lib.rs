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
mod document;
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
pub use document::{GuestDocument, SealedDocument};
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

/// `==` calls `memcmp` for empty values too. Their pointers dangle, which costs its AVX-512 version a suppressed page
/// fault, and each encoding of a spec compares dozens of them.
fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && (one.is_empty() || one == other)
}

/// Implements `PartialEq` with [`same_bytes`] for a struct of texts. It does not compile unless all fields are listed.
macro_rules! compare_texts {
    ($name:ident { $($text:ident),+ $(; $other_field:ident)? }) => {
        impl PartialEq for $name {
            fn eq(&self, other: &$name) -> bool {
                let $name { $($text,)+ $($other_field)? } = self;
                $(*$other_field == other.$other_field &&)?
                    $($crate::same_bytes($text.as_bytes(), other.$text.as_bytes()))&&+
            }
        }
    };
}
use compare_texts;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_differ_in_one_text_are_unequal() {
        fn check<T: Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug>() {
            let fields = serde_json::to_value(T::default()).unwrap();
            let texts: Vec<_> = fields.as_object().unwrap().iter().filter(|(_, value)| value.is_string()).collect();
            assert!(!texts.is_empty());
            for (field, _) in texts {
                let with = |text: &str| serde_json::from_value::<T>(json!({ field: text })).unwrap();
                for (one, other) in [("", ""), ("a", "a"), ("", "a"), ("a", ""), ("a", "b"), ("a", "ab")] {
                    assert_eq!(with(one) == with(other), one == other, "{field}: {one:?}, {other:?}");
                }
            }
        }
        check::<Sysprep>();
        check::<Smbios>();
        assert_ne!(Smbios { uuid: Some(uuid::Uuid::nil()), ..Smbios::default() }, Smbios::default());
    }
}
