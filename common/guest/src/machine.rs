//! Machine-wide settings: machine type, operating system, memory pages and release class.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::VmSpec;

const VERSION_2_MAX_VCPUS: u32 = 254;
const VERSION_2_MAX_DISKS: usize = 64;
const VERSION_2_SLOTS: u8 = 71;

/// The version of the virtual hardware. A machine type never changes, and a VM keeps the one that it was defined with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub enum MachineType {
    #[default]
    #[serde(rename = "q-direct-1")]
    QDirect1,
    /// Boots from disk with SeaBIOS.
    #[serde(rename = "q-bios-1")]
    QBios1,
    /// Boots from disk with OVMF (UEFI).
    #[serde(rename = "q-uefi-1")]
    QUefi1,
    /// Like `q-bios-1`, with hardware that is closer to QEMU's `q35`, one queue per vCPU and higher limits.
    #[serde(rename = "q-bios-2")]
    QBios2,
    /// The UEFI counterpart of `q-bios-2`.
    #[serde(rename = "q-uefi-2")]
    QUefi2,
    /// Like `q-bios-2`, with vCPU and memory hot plug, host devices and the clipboard.
    #[serde(rename = "q-bios-3")]
    QBios3,
    /// The UEFI counterpart of `q-bios-3`.
    #[serde(rename = "q-uefi-3")]
    QUefi3,
}

impl MachineType {
    /// The feature level that a site needs for machines with firmware.
    pub const FIRMWARE_LEVEL: u32 = 8;
    /// The feature level that a site needs for `q-bios-2` and `q-uefi-2`.
    pub const VERSION_2_LEVEL: u32 = 12;
    /// The feature level that a site needs for `q-bios-3` and `q-uefi-3`.
    pub const VERSION_3_LEVEL: u32 = 13;

    pub fn as_str(self) -> &'static str {
        match self {
            MachineType::QDirect1 => "q-direct-1",
            MachineType::QBios1 => "q-bios-1",
            MachineType::QUefi1 => "q-uefi-1",
            MachineType::QBios2 => "q-bios-2",
            MachineType::QUefi2 => "q-uefi-2",
            MachineType::QBios3 => "q-bios-3",
            MachineType::QUefi3 => "q-uefi-3",
        }
    }

    /// Whether the machine boots from its disks, rather than a kernel file on the host.
    pub fn has_firmware(self) -> bool {
        self != MachineType::QDirect1
    }

    /// Whether the firmware stores UEFI variables, such as the boot order.
    pub fn has_uefi_variables(self) -> bool {
        matches!(self, MachineType::QUefi1 | MachineType::QUefi2 | MachineType::QUefi3)
    }

    pub fn is_bios(self) -> bool {
        matches!(self, MachineType::QBios1 | MachineType::QBios2 | MachineType::QBios3)
    }

    /// Also true for version 3, which only adds to the hardware of version 2.
    pub fn is_at_least_version_2(self) -> bool {
        matches!(self, MachineType::QBios2 | MachineType::QUefi2) || self.is_version_3()
    }

    pub fn is_version_3(self) -> bool {
        matches!(self, MachineType::QBios3 | MachineType::QUefi3)
    }

    /// The newest type with the same firmware that a site at this feature level supports.
    pub fn newest_at(self, feature_level: u32) -> MachineType {
        let versions = match self {
            MachineType::QDirect1 => return self,
            _ if self.is_bios() => [MachineType::QBios3, MachineType::QBios2, MachineType::QBios1],
            _ => [MachineType::QUefi3, MachineType::QUefi2, MachineType::QUefi1],
        };
        versions.into_iter().find(|version| version.feature_level() <= feature_level).unwrap_or(versions[2])
    }

    /// The version 2 type with the same firmware. Direct kernel boot has none.
    pub fn version_2(self) -> Option<MachineType> {
        match self {
            MachineType::QDirect1 => None,
            MachineType::QBios1 | MachineType::QBios2 | MachineType::QBios3 => Some(MachineType::QBios2),
            MachineType::QUefi1 | MachineType::QUefi2 | MachineType::QUefi3 => Some(MachineType::QUefi2),
        }
    }

    pub fn max_vcpus(self) -> u32 {
        // APIC IDs have 8 bits, and 255 is the broadcast ID.
        if self.is_at_least_version_2() { VERSION_2_MAX_VCPUS } else { VmSpec::MAX_VCPUS }
    }

    pub fn max_disks(self) -> usize {
        if self.is_at_least_version_2() { VERSION_2_MAX_DISKS } else { VmSpec::MAX_DISKS }
    }

    /// The number of slots that disks, NICs and the cloud-init seed share. They are numbered from 1.
    pub fn slot_count(self) -> u8 {
        if self.is_at_least_version_2() { VERSION_2_SLOTS } else { VmSpec::SLOTS }
    }

    /// The order in which disks without an explicit slot get one.
    pub fn disk_slots(self) -> impl Iterator<Item = u8> {
        1..=self.slot_count()
    }

    /// The order in which NICs without an explicit slot get one. It starts with the slots of version 1, so that a
    /// guest's interface names survive a change of the machine type.
    pub fn nic_slots(self) -> impl Iterator<Item = u8> {
        (1..=VmSpec::SLOTS).rev().chain(VmSpec::SLOTS + 1..=self.slot_count())
    }

    pub fn feature_level(self) -> u32 {
        match self {
            MachineType::QDirect1 => 1,
            MachineType::QBios1 | MachineType::QUefi1 => Self::FIRMWARE_LEVEL,
            MachineType::QBios2 | MachineType::QUefi2 => Self::VERSION_2_LEVEL,
            MachineType::QBios3 | MachineType::QUefi3 => Self::VERSION_3_LEVEL,
        }
    }
}

/// The guest's operating system, where it matters to hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OsKind {
    #[default]
    Other,
    /// Enables the Hyper-V enlightenments for timekeeping and hypercalls.
    Windows,
}

impl OsKind {
    pub fn as_str(self) -> &'static str {
        match self {
            OsKind::Other => "other",
            OsKind::Windows => "windows",
        }
    }
}

/// The host page size that backs guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub enum MemoryPages {
    /// Any page size; huge pages where the kernel can provide them.
    #[default]
    #[serde(rename = "any")]
    Any,
    /// Huge pages that the host has reserved for guests.
    #[serde(rename = "2MiB")]
    Mib2,
    #[serde(rename = "1GiB")]
    Gib1,
}

impl MemoryPages {
    pub fn as_str(self) -> &'static str {
        match self {
            MemoryPages::Any => "any",
            MemoryPages::Mib2 => "2MiB",
            MemoryPages::Gib1 => "1GiB",
        }
    }

    /// The granularity of guest memory, in MiB.
    pub fn mib(self) -> u64 {
        match self {
            MemoryPages::Any | MemoryPages::Mib2 => 2,
            MemoryPages::Gib1 => 1024,
        }
    }
}

/// The evidence needed to end a VM's permit without confirmation from its host. Only a `lease` guest stops by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseClass {
    Lease,
    Power,
    /// The other hosts have evicted its host from the storage. That stops the guest's writes, not its network.
    Storage,
    Operator,
}
