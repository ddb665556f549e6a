//! CPU pinning policies and the NUMA nodes of a guest (ADR 46).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Topology, VmSpec};

/// Whether the vCPUs get host CPUs of their own. The scheduler chooses them. Append-only: it is stored by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CpuPolicy {
    /// The vCPUs run on any host CPU that is not dedicated to a VM.
    #[default]
    Shared,
    /// Each vCPU is pinned to one host CPU thread, on cores that no other VM uses.
    Dedicated,
    /// Like `dedicated`, and no two virtual cores share a host core.
    IsolateThreads,
}

impl VmSpec {
    pub const MAX_NUMA_NODES: u32 = 16;

    /// Whether the scheduler must choose host CPUs or host NUMA nodes for the guest.
    pub fn needs_pinning(&self) -> bool {
        self.cpu_policy != CpuPolicy::Shared || self.numa_nodes != 0
    }

    /// The CPU topology that the guest sees. The default has one socket for each NUMA node.
    pub fn topology(&self) -> Topology {
        let sockets = self.numa_nodes.max(1);
        self.cpu.topology.unwrap_or(Topology { sockets, cores: self.vcpus / sockets, threads: 1 })
    }

    /// Checks that the sockets and the memory divide evenly among the NUMA nodes. A node that split a socket would
    /// contradict CPUID, in which a socket shares its last-level cache.
    pub fn check_numa(&self) -> Result<(), String> {
        let (nodes, topology) = (self.numa_nodes, self.topology());
        if nodes == 0 {
            return Ok(());
        }
        if nodes > Self::MAX_NUMA_NODES {
            return Err(format!("{nodes} is out of range; use 0 to {}", Self::MAX_NUMA_NODES));
        }
        if !self.vcpus.is_multiple_of(nodes) {
            return Err(format!(
                "{} vCPUs cannot be divided among {nodes} nodes; use a multiple of {nodes}",
                self.vcpus
            ));
        }
        if !topology.sockets.is_multiple_of(nodes) {
            return Err(format!(
                "{} sockets cannot be divided among {nodes} nodes; use a multiple of {nodes}, or `--topology none`",
                topology.sockets
            ));
        }
        if topology.highest_apic_id() > Topology::MAX_APIC_ID {
            return Err(format!(
                "with {nodes} sockets, the last vCPU would have an APIC ID above {}; use fewer vCPUs",
                Topology::MAX_APIC_ID
            ));
        }
        let granule = u64::from(nodes) * self.pages.mib();
        if !self.memory_mib.is_multiple_of(granule) {
            return Err(format!(
                "{} MiB of memory cannot be divided among {nodes} nodes; use a multiple of {granule} MiB",
                self.memory_mib
            ));
        }
        Ok(())
    }
}
