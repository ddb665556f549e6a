//! What a host measures of itself and of its guests: `GET /v1/hosts/{host}/samples`.
//!
//! Counters only grow, from the start of their *series*: of a host that is its boot, of a guest its epoch, of a device the epoch as well. So a
//! reader that missed samples loses detail and nothing of the sum; [`crate::usage`] has what happened between two of them. Fields that a
//! kernel or a guest does not fill are left out.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::{BootId, Epoch, VmId};
use utoipa::{IntoParams, ToSchema};

/// Between two samples, by the wall clock: all hosts measure at the same moments.
pub const SAMPLE_EVERY_MS: u64 = 15_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct SamplesQuery {
    /// Those behind the sample with this id; without it, from the oldest that is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// At most so many; an answer may have fewer although there are more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct SamplePage {
    /// Oldest first. None: there is nothing newer yet.
    pub samples: Vec<Sample>,
}

/// One moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Sample {
    /// Rises from sample to sample, whatever the clock does.
    pub id: u64,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    #[schema(value_type = String, format = Uuid)]
    pub boot: BootId,
    /// Since the host started, times of standstill included.
    pub uptime_ms: u64,
    pub host: HostSample,
    /// By name; cards, bonds, VLANs and bridges, without the taps of guests.
    #[serde(default)]
    pub nics: BTreeMap<String, NicSample>,
    /// File systems that disks of VMs may be on, by directory.
    #[serde(default)]
    pub storage: BTreeMap<String, StorageSample>,
    /// Guests that run here.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, VmSample>)]
    pub vms: BTreeMap<VmId, VmSample>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HostSample {
    pub cpu: CpuTimes,
    pub load_1min: f64,
    pub memory_total_bytes: u64,
    /// What programs and guests could still have.
    pub memory_available_bytes: u64,
    pub swap_total_bytes: u64,
    pub swap_free_bytes: u64,
    pub swapped_in_pages: u64,
    pub swapped_out_pages: u64,
    /// Time in which something waited for processors, for memory, for disks. Kernels may be built without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_pressure_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_pressure_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io_pressure_us: Option<u64>,
}

/// Of all processors together. What guests take is a part of `user_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CpuTimes {
    pub user_ms: u64,
    /// The kernel's own work, interrupts included.
    pub system_ms: u64,
    pub idle_ms: u64,
    /// Idle while a disk was waited for.
    pub iowait_ms: u64,
    /// Ready to run, and the host under this host ran something else.
    pub steal_ms: u64,
}

impl CpuTimes {
    pub fn busy_ms(&self) -> u64 {
        self.user_ms + self.system_ms + self.steal_ms
    }

    pub fn all_ms(&self) -> u64 {
        self.busy_ms() + self.idle_ms + self.iowait_ms
    }
}

/// A network card, of a host or a guest: received is what came to its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NicSample {
    pub received_bytes: u64,
    pub received_packets: u64,
    pub received_dropped: u64,
    pub sent_bytes: u64,
    pub sent_packets: u64,
    pub sent_dropped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub speed_mbps: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct StorageSample {
    pub total_bytes: u64,
    pub available_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct VmSample {
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    /// Of its whole process: vCPUs, and the work of its devices.
    pub user_ms: u64,
    pub system_ms: u64,
    /// Memory of the host that it has in use.
    pub memory_resident_bytes: u64,
    /// In the order of their numbers.
    pub vcpus: Vec<VcpuSample>,
    /// By the disk's id.
    pub disks: BTreeMap<String, DiskSample>,
    /// By the card's id.
    pub nics: BTreeMap<String, NicSample>,
    /// What the guest says of its memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<GuestMemorySample>,
    /// What its agent says, by mount point.
    pub filesystems: BTreeMap<String, FilesystemSample>,
}

impl VmSample {
    /// The process exists and has no vCPU that may run. hostd leaves `vcpus` empty while a guest's lease is expired.
    pub fn is_halted(&self) -> bool {
        self.vcpus.is_empty() && self.memory_resident_bytes > 0
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct VcpuSample {
    pub run_ms: u64,
    /// Ready to run, and the host ran something else.
    pub wait_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DiskSample {
    pub reads: u64,
    pub writes: u64,
    pub flushes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Spent on all of these, from the guest's word to the answer. Guests that began under an older release do not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flush_us: Option<u64>,
    pub errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// What it takes of its storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocated_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct GuestMemorySample {
    pub total_bytes: u64,
    pub available_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caches_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct FilesystemSample {
    pub total_bytes: u64,
    pub used_bytes: u64,
}
