//! The NUMA topology of hosts, and the host CPUs and nodes that are booked for guests (ADR 46).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{MemoryPages, SchedulingPolicy, State};
use crate::ids::{HostId, VmId};

/// The CPUs and the memory that guests may use on a host, by NUMA node. All numbers are the kernel's, and may have gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostTopology {
    pub nodes: Vec<HostNode>,
}

/// A NUMA node of a host. It may lack CPUs or memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNode {
    pub id: u16,
    /// The CPU threads of each core.
    pub cores: Vec<Vec<u16>>,
    /// The memory that is not reserved as huge pages.
    pub memory_mib: u64,
    /// The memory that is reserved as pages of 2 MiB, whether or not they are in use.
    pub huge_2m_mib: u64,
    /// The same for pages of 1 GiB.
    pub huge_1g_mib: u64,
}

impl HostTopology {
    /// The limits of Linux on x86-64.
    pub(crate) const MAX_NODES: u16 = 1024;
    pub(crate) const MAX_CPUS: u16 = 8192;
}

impl HostNode {
    /// The node's memory with this page size.
    pub fn memory_mib_of(&self, pages: MemoryPages) -> u64 {
        match pages {
            MemoryPages::Any => self.memory_mib,
            MemoryPages::Mib2 => self.huge_2m_mib,
            MemoryPages::Gib1 => self.huge_1g_mib,
        }
    }

    /// The cores that have none of the `dedicated` CPUs.
    pub(crate) fn shared_cores<'a>(&'a self, dedicated: &BTreeSet<u16>) -> impl Iterator<Item = &'a [u16]> {
        self.cores.iter().map(Vec::as_slice).filter(move |core| !core.iter().any(|cpu| dedicated.contains(cpu)))
    }

    /// The CPUs of the cores that have none of the `dedicated` CPUs.
    pub fn shared_cpus(&self, dedicated: &BTreeSet<u16>) -> BTreeSet<u16> {
        self.shared_cores(dedicated).flatten().copied().collect()
    }
}

/// The host CPUs and NUMA nodes that are booked for one guest on one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pinning {
    /// The host CPU of each vCPU. Empty with the CPU policy `shared`.
    pub cpus: Vec<u16>,
    /// The other threads of the same cores, which no guest uses.
    pub idle_cpus: Vec<u16>,
    /// The host node of each NUMA node of the guest.
    pub host_nodes: Vec<u16>,
    /// The memory of each NUMA node of the guest.
    pub node_memory_mib: u64,
    pub pages: MemoryPages,
}

impl Pinning {
    /// All threads of the booked cores.
    pub fn dedicated_cpus(&self) -> impl Iterator<Item = u16> {
        self.cpus.iter().chain(&self.idle_cpus).copied()
    }

    /// The memory with this page size that is booked on a host node.
    pub fn memory_mib_on(&self, node: u16, pages: MemoryPages) -> u64 {
        let count = self.host_nodes.iter().filter(|id| **id == node && self.pages == pages).count();
        self.node_memory_mib.saturating_mul(count as u64)
    }

    /// The vCPU capacity that the host loses beyond the guest's own vCPUs, because dedicated CPUs are not overcommitted.
    pub(crate) fn forfeited_overcommit_vcpus(&self, policy: &SchedulingPolicy) -> u64 {
        let threads = (self.cpus.len() + self.idle_cpus.len()) as u64;
        (threads * u64::from(policy.cpu_overcommit_percent)).div_ceil(100).saturating_sub(self.cpus.len() as u64)
    }
}

impl State {
    /// The bookings of the guests that run on a host or migrate to it.
    pub fn pinnings_on(&self, host: HostId) -> impl Iterator<Item = (VmId, &Pinning)> {
        let entries = self.pinnings.iter_from((host, VmId::default()));
        entries.take_while(move |((entry_host, _), _)| *entry_host == host).map(|((_, vm), pinning)| (*vm, pinning))
    }

    pub fn dedicated_cpus_on(&self, host: HostId) -> BTreeSet<u16> {
        self.pinnings_on(host).flat_map(|(_, pinning)| pinning.dedicated_cpus()).collect()
    }

    /// The memory with this page size that is booked on a NUMA node of a host.
    pub fn allocated_mib_on_node(&self, host: HostId, node: u16, pages: MemoryPages) -> u64 {
        self.pinnings_on(host).map(|(_, pinning)| pinning.memory_mib_on(node, pages)).sum()
    }
}

/// Formats CPU numbers as the kernel does: `0-3,8`.
pub fn cpu_list(cpus: &BTreeSet<u16>) -> String {
    let cpus: Vec<u16> = cpus.iter().copied().collect();
    let format_range = |run: &[u16]| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single[0].to_string(),
    };
    cpus.chunk_by(|low, high| low + 1 == *high).map(format_range).collect::<Vec<_>>().join(",")
}
