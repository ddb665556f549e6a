//! Chooses the host cores and NUMA nodes of a guest (ADR 46).
//!
//! Cores are booked whole, so two guests never share one. One core of each node is never booked, so the host, the VMMs'
//! other threads and shared guests always have CPUs on every node. More stay shared if the shared guests need them.

use std::cmp::Reverse;

use thiserror::Error;

use crate::ids::HostId;
use crate::reasons;
use crate::state::{CpuPolicy, Host, HostNode, MemoryPages, Pinning, SchedulingPolicy, State, VmSpec};

const PAGE_SIZES: [MemoryPages; 3] = [MemoryPages::Any, MemoryPages::Mib2, MemoryPages::Gib1];

/// Why a guest cannot be pinned on a host. The messages are stored in placement explanations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum PinningError {
    #[error("{}", reasons::NUMA_TOPOLOGY_NOT_REPORTED)]
    NoTopology,
    #[error("{}", reasons::host_lacks_dedicated_cpus(.requested, .free))]
    NotEnoughCores { requested: usize, free: usize },
    #[error("{}", reasons::no_numa_node_fits(.vcpus, .kind, .mib, .memory, .node))]
    NoNodeFits { node: u32, vcpus: usize, kind: &'static str, mib: u64, memory: &'static str },
    #[error("{}", reasons::shared_guest_lacks_cpus(.vcpus))]
    SharedGuestStarved { vcpus: usize },
}

/// The cores and the memory of a host that are not booked.
#[derive(Clone)]
pub(crate) struct FreeTopology<'a> {
    nodes: Vec<FreeNode<'a>>,
    /// The vCPUs of the host's largest shared guest.
    max_shared_vcpus: usize,
}

#[derive(Clone)]
struct FreeNode<'a> {
    id: u16,
    /// The first cores stay shared.
    cores: Vec<&'a [u16]>,
    /// In the order of [`PAGE_SIZES`].
    memory_mib_by_page_size: [u64; 3],
    bound_vcpus: BoundVcpus,
}

/// The shared vCPUs that run only on one host node, because their guest node is placed there.
#[derive(Clone, Copy)]
struct BoundVcpus {
    total: usize,
    /// The most that belong to one guest.
    max_per_guest: usize,
    overcommit_percent: usize,
}

impl BoundVcpus {
    fn with_guest(self, vcpus: usize) -> BoundVcpus {
        BoundVcpus { total: self.total + vcpus, max_per_guest: self.max_per_guest.max(vcpus), ..self }
    }

    /// The limits of a whole host apply to each node: one thread for each vCPU of a guest, and the overcommit ratio.
    fn threads_needed(self) -> usize {
        self.max_per_guest.max((self.total * 100).div_ceil(self.overcommit_percent.max(1)))
    }
}

impl<'a> FreeTopology<'a> {
    pub(crate) fn on_host(state: &'a State, host: HostId, policy: &SchedulingPolicy) -> FreeTopology<'a> {
        let dedicated = state.dedicated_cpus_on(host);
        let free_node = |node: &'a HostNode| FreeNode {
            id: node.id,
            cores: node.shared_cores(&dedicated).collect(),
            memory_mib_by_page_size: PAGE_SIZES.map(|pages| node.memory_mib_of(pages)),
            bound_vcpus: BoundVcpus {
                total: 0,
                max_per_guest: 0,
                overcommit_percent: policy.cpu_overcommit_percent as usize,
            },
        };
        let nodes = state.topologies.get(&host).into_iter().flat_map(|topology| &topology.nodes);
        let mut free = FreeTopology { nodes: nodes.map(free_node).collect(), max_shared_vcpus: 0 };
        state.pinnings_on(host).for_each(|(_, pinning)| free.reserve_memory(pinning));
        let incoming = state.active_migrations().filter(|(_, migration)| migration.to == host);
        let incoming = incoming.filter_map(|(id, _)| Some((id, state.vms.get(&id)?)));
        for (id, vm) in state.permits_on(host).map(|(id, vm, _)| (id, vm)).chain(incoming) {
            let Some(spec) = &vm.granted_spec else { continue };
            free.add_shared(spec, state.pinnings.get(&(host, id)).map_or(&[], |pinning| &pinning.host_nodes));
        }
        free
    }

    /// Removes a further guest's booking from the free resources.
    pub(super) fn reserve(&mut self, spec: &VmSpec, pinning: &Pinning) {
        for node in &mut self.nodes {
            node.cores.retain(|core| !core.iter().any(|cpu| pinning.cpus.contains(cpu)));
        }
        self.reserve_memory(pinning);
        self.add_shared(spec, &pinning.host_nodes);
    }

    fn add_shared(&mut self, spec: &VmSpec, host_nodes: &[u16]) {
        if spec.cpu_policy != CpuPolicy::Shared {
            return;
        }
        self.max_shared_vcpus = self.max_shared_vcpus.max(spec.vcpus as usize);
        for node in &mut self.nodes {
            let use_count = host_nodes.iter().filter(|id| **id == node.id).count();
            node.bound_vcpus = node.bound_vcpus.with_guest(spec.vcpus as usize / host_nodes.len().max(1) * use_count);
        }
    }

    fn reserve_memory(&mut self, pinning: &Pinning) {
        for node in &mut self.nodes {
            for (free_mib, pages) in node.memory_mib_by_page_size.iter_mut().zip(PAGE_SIZES) {
                *free_mib = free_mib.saturating_sub(pinning.memory_mib_on(node.id, pages));
            }
        }
    }

    /// The booking that a guest would get.
    pub(crate) fn fit(&self, spec: &VmSpec) -> Result<Pinning, PinningError> {
        if self.nodes.is_empty() {
            return Err(PinningError::NoTopology);
        }
        let vcpus_per_core = match spec.cpu_policy {
            CpuPolicy::IsolateThreads => spec.topology().threads as usize,
            CpuPolicy::Shared | CpuPolicy::Dedicated => usize::MAX,
        };
        let pinning = match spec.numa_nodes {
            0 => self.fit_cores(spec, vcpus_per_core)?,
            _ => self.clone().fit_nodes(spec, vcpus_per_core)?,
        };
        let (threads, dedicated_count) =
            (self.nodes.iter().map(FreeNode::threads).sum(), pinning.dedicated_cpus().count());
        if dedicated_count > 0 && dedicated_count + self.max_shared_vcpus > threads {
            return Err(PinningError::SharedGuestStarved { vcpus: self.max_shared_vcpus });
        }
        Ok(pinning)
    }

    /// Starts with the node that has the most free cores, so that the vCPUs span as few nodes as possible.
    fn fit_cores(&self, spec: &VmSpec, vcpus_per_core: usize) -> Result<Pinning, PinningError> {
        let requested = spec.vcpus as usize;
        let free = self.nodes.iter().map(|node| node.dedicated_capacity(vcpus_per_core)).sum();
        if free < requested {
            return Err(PinningError::NotEnoughCores { requested, free });
        }
        let mut nodes: Vec<&FreeNode<'_>> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| Reverse(node.dedicated_capacity(vcpus_per_core)));
        let mut pinning = Pinning { pages: spec.pages, ..Pinning::default() };
        pin(&mut pinning, nodes.into_iter().flat_map(FreeNode::dedicatable_cores), requested, vcpus_per_core);
        Ok(pinning)
    }

    /// Spreads the guest's nodes over the host's. Two share a host node only if no other one fits.
    fn fit_nodes(mut self, spec: &VmSpec, vcpus_per_core: usize) -> Result<Pinning, PinningError> {
        let (vcpus, mib) = ((spec.vcpus / spec.numa_nodes) as usize, spec.memory_mib / u64::from(spec.numa_nodes));
        let is_shared = spec.cpu_policy == CpuPolicy::Shared;
        let page_size_index = PAGE_SIZES.iter().position(|pages| *pages == spec.pages).unwrap_or_default();
        let mut pinning = Pinning { node_memory_mib: mib, pages: spec.pages, ..Pinning::default() };
        for guest_node in 0..spec.numa_nodes {
            let use_count = |node: &FreeNode<'_>| pinning.host_nodes.iter().filter(|id| **id == node.id).count();
            let has_cpus = |node: &FreeNode<'_>| match is_shared {
                true => node.bound_vcpus.with_guest(vcpus * (use_count(node) + 1)).threads_needed() <= node.threads(),
                false => node.dedicated_capacity(vcpus_per_core) >= vcpus,
            };
            let fitting = self
                .nodes
                .iter_mut()
                .filter(|node| node.memory_mib_by_page_size[page_size_index] >= mib && has_cpus(node));
            let Some(node) =
                fitting.min_by_key(|node| (use_count(node), Reverse(node.memory_mib_by_page_size[page_size_index])))
            else {
                let kind = if is_shared { "shared" } else { "dedicated" };
                let memory = ["memory", "2 MiB huge pages", "1 GiB huge pages"][page_size_index];
                return Err(PinningError::NoNodeFits { node: guest_node, vcpus, kind, mib, memory });
            };
            node.memory_mib_by_page_size[page_size_index] -= mib;
            pinning.host_nodes.push(node.id);
            if !is_shared {
                let taken_cores = pin(&mut pinning, node.dedicatable_cores(), vcpus, vcpus_per_core);
                let first_dedicatable = node.cores_kept_shared();
                node.cores.drain(first_dedicatable..first_dedicatable + taken_cores);
            }
        }
        Ok(pinning)
    }
}

impl<'a> FreeNode<'a> {
    fn threads(&self) -> usize {
        self.cores.iter().map(|core| core.len()).sum()
    }

    fn cores_kept_shared(&self) -> usize {
        let mut missing_threads = self.bound_vcpus.threads_needed().max(1);
        let is_needed = |core: &&&[u16]| {
            let is_needed = missing_threads > 0;
            missing_threads = missing_threads.saturating_sub(core.len());
            is_needed
        };
        self.cores.iter().take_while(is_needed).count()
    }

    fn dedicatable_cores(&self) -> impl Iterator<Item = &'a [u16]> {
        self.cores.iter().skip(self.cores_kept_shared()).copied()
    }

    /// The number of dedicated vCPUs that the node can still hold.
    fn dedicated_capacity(&self, vcpus_per_core: usize) -> usize {
        self.dedicatable_cores().map(|core| core.len().min(vcpus_per_core)).sum()
    }
}

/// Pins the next `vcpus` vCPUs to the first of `cores`, which must hold them. Returns the number of cores that it took.
fn pin<'a>(
    pinning: &mut Pinning,
    cores: impl Iterator<Item = &'a [u16]>,
    mut vcpus: usize,
    vcpus_per_core: usize,
) -> usize {
    let mut taken_cores = 0;
    for core in cores {
        if vcpus == 0 {
            break;
        }
        let (used, idle) = core.split_at(core.len().min(vcpus_per_core).min(vcpus));
        pinning.cpus.extend(used);
        pinning.idle_cpus.extend(idle);
        vcpus -= used.len();
        taken_cores += 1;
    }
    taken_cores
}

/// The total of [`Pinning::forfeited_overcommit_vcpus`] on a host.
pub(super) fn extra_vcpus_on(state: &State, host: HostId, policy: &SchedulingPolicy) -> u64 {
    state.pinnings_on(host).map(|(_, pinning)| pinning.forfeited_overcommit_vcpus(policy)).sum()
}

/// The CPU threads of a host that are not dedicated. No new guest may have more vCPUs.
pub(super) fn shared_threads_on(state: &State, id: HostId, host: &Host) -> u32 {
    let dedicated = state.pinnings_on(id).flat_map(|(_, pinning)| pinning.dedicated_cpus()).count();
    host.facts.capacity.cpu_threads.saturating_sub(dedicated as u32)
}
