//! Memory overcommit: the ballooning and KSM policy of a cluster, and the guaranteed memory of guests (ADR 43).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Cluster, SchedulingPolicy, State, VmSpec};
use crate::ids::HostId;

/// How the hosts of a cluster free memory when they run low.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct MemoryPolicy {
    /// Hosts reclaim memory from guests with their balloons, down to the guaranteed memory of each.
    pub ballooning: bool,
    /// Hosts merge identical pages of guests with kernel same-page merging.
    pub ksm: bool,
}

/// The totals of those guests on a host whose definitions specify their guaranteed memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExplicitGuarantees {
    pub memory_mib: u64,
    pub guaranteed_mib: u64,
}

impl ExplicitGuarantees {
    /// The contribution of one guest. Huge pages are not part of a host's capacity, and so contribute nothing.
    pub(crate) fn for_spec(state: &State, spec: &VmSpec) -> ExplicitGuarantees {
        let guaranteed = state.explicit_guarantee_mib(spec);
        let memory_mib = if guaranteed == 0 { 0 } else { state.allocated_mib(spec) };
        ExplicitGuarantees { memory_mib, guaranteed_mib: guaranteed.min(memory_mib) }
    }

    /// The guaranteed memory of guests with `allocated_mib` in total, in MiB times the overcommit percentage. In this
    /// unit default guarantees add up without rounding, so that they never reject a guest that the overcommit limit
    /// admits.
    pub(crate) fn scaled_total(self, allocated_mib: u64, policy: &SchedulingPolicy) -> u64 {
        let implicit_guarantee = allocated_mib.saturating_sub(self.memory_mib).saturating_mul(100);
        self.guaranteed_mib.saturating_mul(policy.memory_overcommit_percent.into()).saturating_add(implicit_guarantee)
    }
}

impl SchedulingPolicy {
    /// Converts from the unit of [`ExplicitGuarantees::scaled_total`].
    pub(crate) fn unscaled_mib(&self, scaled: u64) -> u64 {
        scaled / u64::from(self.memory_overcommit_percent.max(1))
    }
}

impl State {
    /// 0 for a guest with the default. Memory that is mapped for DMA can be neither reclaimed nor swapped.
    fn explicit_guarantee_mib(&self, spec: &VmSpec) -> u64 {
        if self.has_pci_passthrough(spec) { spec.memory_mib } else { spec.guaranteed_memory_mib }
    }

    /// The memory below which automatic ballooning does not shrink a guest on this host, in MiB. As in oVirt, the
    /// default is the guest's memory divided by the overcommit ratio. If the host no longer has that much for all its
    /// guests, as after the ratio was lowered, the default shrinks: deflating their balloons would get one killed.
    pub fn guaranteed_mib(&self, id: HostId, spec: &VmSpec) -> Option<u64> {
        if let guaranteed @ 1.. = self.explicit_guarantee_mib(spec) {
            return Some(guaranteed);
        }
        let (host, explicit) = (self.hosts.get(&id)?, self.explicit_guarantees_on(id));
        let mib_by_ratio = self.clusters.get(&host.cluster)?.scheduling.unscaled_mib(spec.memory_mib * 100);
        let remaining_mib = host.facts.capacity.memory_mib.saturating_sub(explicit.guaranteed_mib);
        let mib_by_share =
            spec.memory_mib * remaining_mib / host.usage.memory_mib.saturating_sub(explicit.memory_mib).max(1);
        Some(mib_by_ratio.min(mib_by_share))
    }

    /// The guaranteed memory of the guests that run on a host or migrate to it, in MiB.
    pub fn guaranteed_mib_on(&self, id: HostId) -> u64 {
        let Some(host) = self.hosts.get(&id) else { return 0 };
        let Some(Cluster { scheduling, .. }) = self.clusters.get(&host.cluster) else { return 0 };
        scheduling.unscaled_mib(self.explicit_guarantees_on(id).scaled_total(host.usage.memory_mib, scheduling))
    }

    pub(crate) fn explicit_guarantees_on(&self, host: HostId) -> ExplicitGuarantees {
        self.explicit_guarantees.get(&host).copied().unwrap_or_default()
    }

    /// The policy of a host's cluster. `None` if no admin has ever changed it.
    pub fn memory_policy_on(&self, host: HostId) -> Option<MemoryPolicy> {
        self.memory_policies.get(&self.hosts.get(&host)?.cluster).copied()
    }
}
