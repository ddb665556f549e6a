//! The NUMA nodes of a host, with the CPUs and the memory that are booked for guests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::state::{HostNode, MemoryPages, cpu_list};
use statemachine::{HostId, State};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NumaNodeView {
    pub id: u16,
    /// The CPUs that guests may use, as a Linux CPU list.
    #[schema(example = "0-15,32-47")]
    pub cpus: String,
    /// The CPUs of the cores that are dedicated to VMs, in the same form.
    pub dedicated_cpus: String,
    /// One entry for each page size that the node has.
    pub memory: Vec<NodeMemoryView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMemoryView {
    pub pages: MemoryPages,
    pub total_mib: u64,
    /// The memory of the guest NUMA nodes that are placed here. VMs without NUMA nodes do not count.
    pub booked_mib: u64,
}

impl NumaNodeView {
    /// Empty until the host has reported its topology.
    pub fn of_host(state: &State, host: HostId) -> Vec<NumaNodeView> {
        let dedicated = state.dedicated_cpus_on(host);
        let view = |node: &HostNode| {
            let cpus: BTreeSet<u16> = node.cores.iter().flatten().copied().collect();
            let memory = [MemoryPages::Any, MemoryPages::Mib2, MemoryPages::Gib1].map(|pages| NodeMemoryView {
                pages,
                total_mib: node.memory_mib_of(pages),
                booked_mib: state.allocated_mib_on_node(host, node.id, pages),
            });
            NumaNodeView {
                id: node.id,
                cpus: cpu_list(&cpus),
                dedicated_cpus: cpu_list(&(&cpus - &node.shared_cpus(&dedicated))),
                memory: memory.into_iter().filter(|memory| memory.total_mib + memory.booked_mib > 0).collect(),
            }
        };
        state.topologies.get(&host).into_iter().flat_map(|topology| &topology.nodes).map(view).collect()
    }
}
