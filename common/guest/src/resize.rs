//! vCPUs and memory that are added to a running guest.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::VmSpec;

/// The part of a running guest's vCPUs and memory that was added after its start. The size at the start determines the
/// memory map and the number of queues, which every later host must reproduce.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HotplugResources {
    pub vcpus: u32,
    pub memory_mib: u64,
    /// Each increase of the memory uses one DIMM slot.
    pub dimms: u8,
}

impl VmSpec {
    /// Part of the version 3 machine types.
    pub const DIMM_SLOTS: u8 = 16;
    /// The smallest memory block that Linux can online.
    pub const DIMM_GRANULE_MIB: u64 = 128;
}
