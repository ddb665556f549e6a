//! Machine-wide settings: machine type, operating system, memory pages and release class.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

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
}

impl MachineType {
    /// The feature level that a site needs for machines with firmware.
    pub const FIRMWARE_LEVEL: u32 = 8;

    pub fn as_str(self) -> &'static str {
        match self {
            MachineType::QDirect1 => "q-direct-1",
            MachineType::QBios1 => "q-bios-1",
            MachineType::QUefi1 => "q-uefi-1",
        }
    }

    /// Whether the machine boots from its disks, rather than a kernel file on the host.
    pub fn has_firmware(self) -> bool {
        self != MachineType::QDirect1
    }

    /// Whether the firmware stores UEFI variables, such as the boot order.
    pub fn has_variables(self) -> bool {
        self == MachineType::QUefi1
    }

    pub fn feature_level(self) -> u32 {
        match self {
            MachineType::QDirect1 => 1,
            MachineType::QBios1 | MachineType::QUefi1 => Self::FIRMWARE_LEVEL,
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
    /// Accepted but not implemented: no storage fencing exists, so the VM waits for an operator.
    Storage,
    Operator,
}
