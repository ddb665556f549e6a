//! HA reservation: capacity for the highly available guests of any one failed host (N+1).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::Sum;

use super::filters::{memory_limit_mib, vcpu_limit};
use super::pinning::{FreeTopology, extra_vcpus_on, shared_threads_on};
use super::{FreeDevices, PlacementQuery, RankedHost};
use crate::ids::{ClusterId, HostId, VmId};
use crate::state::{CpuPolicy, ExplicitGuarantees, Host, Pinning, SchedulingPolicy, State, VmSpec};

const MAX_HOSTS_TRIED: usize = 16;

/// The host whose failure would leave the most guests without capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailoverShortage {
    pub worst_host: HostId,
    /// The number of guests that could not restart.
    pub unplaced_vms: u32,
    /// That number summed over all hosts, each failing alone.
    pub total_unplaced: u32,
}

/// Checks whether the highly available guests of each host would fit on the others, by first-fit decreasing.
pub fn failover_shortage(state: &State, cluster: ClusterId) -> Option<FailoverShortage> {
    failover_shortage_with(state, cluster, None)
}

/// Like [`failover_shortage`], with the guest in `more` added to its host.
fn failover_shortage_with(
    state: &State,
    cluster: ClusterId,
    added_guest: Option<(HostId, &VmSpec)>,
) -> Option<FailoverShortage> {
    let policy = &state.clusters.get(&cluster)?.scheduling;
    let available_hosts = state.hosts.iter().filter(|(id, host)| host.cluster == cluster && state.accepts_guests(**id));
    let mut free: Vec<Capacity> =
        available_hosts.map(|(id, host)| Capacity::on_host(state, *id, host, policy)).collect();
    let mut guests: Vec<(HostId, Resources, VmId, &VmSpec)> = state
        .vms
        .iter()
        .filter(|(_, vm)| vm.cluster == cluster)
        // A restart applies the pending changes.
        .filter_map(|(id, vm)| Some((vm.permit?.host, &*vm.spec, *id)))
        .filter(|(_, spec, _)| spec.highly_available)
        .map(|(host, spec, vm)| (host, Resources::required_by(state, policy, spec), vm, spec))
        .collect();
    let mut topologies = Topologies::new();
    let mut devices = BTreeMap::new();
    if let Some((host, spec)) = added_guest {
        let resources = Resources::required_by(state, policy, spec);
        let mut pinning = Pinning::default();
        if spec.needs_pinning() {
            let topology = topologies.entry(host).or_insert(FreeTopology::on_host(state, host, policy));
            pinning = topology.fit(spec).unwrap_or_default();
            topology.reserve(spec, &pinning);
        }
        devices.extend(devices_after(state, &devices, host, VmId::default(), spec).map(|remaining| (host, remaining)));
        let taken = resources.with_pinning(&pinning, policy);
        free.iter_mut().filter(|free| free.host == host).for_each(|free| free.reserve(taken, spec, &pinning));
        if spec.highly_available {
            guests.push((host, resources, VmId::default(), spec));
        }
    }
    guests
        .sort_by_key(|(host, resources, vm, _)| (*host, Reverse(resources.memory_mib), Reverse(resources.vcpus), *vm));
    // The guests of a host that has already failed need their capacity now.
    let shortages = guests.chunk_by(|a, b| a.0 == b.0).filter_map(|host_guests| {
        let host = host_guests[0].0;
        let remaining = free.iter().filter(|free| free.host != host).copied().collect();
        let (changed_topologies, devices) = (BTreeMap::new(), devices.clone());
        let mut failover = FailoverSimulation {
            state,
            policy,
            free_capacity: remaining,
            topologies: &mut topologies,
            changed_topologies,
            devices,
        };
        let unplaced = host_guests.iter().filter(|(_, needed, vm, spec)| !failover.try_restart(*needed, *vm, spec));
        let unplaced_vms = unplaced.count() as u32;
        (unplaced_vms > 0).then_some(FailoverShortage { worst_host: host, unplaced_vms, total_unplaced: unplaced_vms })
    });
    shortages.reduce(|worst, other| {
        let total = worst.total_unplaced + other.total_unplaced;
        FailoverShortage {
            total_unplaced: total,
            ..if other.unplaced_vms > worst.unplaced_vms { other } else { worst }
        }
    })
}

type Topologies<'a> = BTreeMap<HostId, FreeTopology<'a>>;

/// The free devices of a host once it also has this guest. `None` if it lacks one of the guest's devices.
fn devices_after<'a>(
    state: &'a State,
    changed: &BTreeMap<HostId, FreeDevices<'a>>,
    host: HostId,
    vm: VmId,
    spec: &VmSpec,
) -> Option<FreeDevices<'a>> {
    let mut free = changed.get(&host).cloned().unwrap_or_else(|| FreeDevices::on_host(state, host));
    free.reserve(free.fit(vm, spec).ok()?);
    Some(free)
}

/// What one host can still take during a simulation.
#[derive(Clone, Copy)]
struct Capacity {
    host: HostId,
    resources: Resources,
    shared_threads: u32,
    /// The vCPUs of the largest shared guest that the simulation has added.
    largest_added_guest_vcpus: u32,
}

impl Capacity {
    fn on_host(state: &State, id: HostId, host: &Host, policy: &SchedulingPolicy) -> Capacity {
        let (resources, shared_threads) =
            (Resources::free_on(state, id, host, policy), shared_threads_on(state, id, host));
        Capacity { host: id, resources, shared_threads, largest_added_guest_vcpus: 0 }
    }

    fn can_fit(&self, needed: Resources, spec: &VmSpec, pinning: &Pinning) -> bool {
        let dedicated_count = pinning.dedicated_cpus().count() as u32;
        self.resources.can_fit(needed)
            && spec.vcpus.max(dedicated_count + self.largest_added_guest_vcpus) <= self.shared_threads
    }

    fn reserve(&mut self, taken: Resources, spec: &VmSpec, pinning: &Pinning) {
        self.resources = self.resources.minus(taken);
        self.shared_threads = self.shared_threads.saturating_sub(pinning.dedicated_cpus().count() as u32);
        if spec.cpu_policy == CpuPolicy::Shared {
            self.largest_added_guest_vcpus = self.largest_added_guest_vcpus.max(spec.vcpus);
        }
    }
}

/// The capacity of the surviving hosts during the simulated failure of one host.
struct FailoverSimulation<'a, 'b> {
    state: &'a State,
    policy: &'a SchedulingPolicy,
    free_capacity: Vec<Capacity>,
    /// Filled on demand, and shared by the simulations of all hosts.
    topologies: &'b mut Topologies<'a>,
    /// Replaces the entries of `topologies` for the hosts that got a pinned guest.
    changed_topologies: Topologies<'a>,
    /// The hosts that got a guest with host devices.
    devices: BTreeMap<HostId, FreeDevices<'a>>,
}

impl FailoverSimulation<'_, '_> {
    /// Places a guest on the first host that fits. Returns whether there is one.
    fn try_restart(&mut self, needed: Resources, vm: VmId, spec: &VmSpec) -> bool {
        let unpinned = Pinning::default();
        for capacity in self.free_capacity.iter_mut().filter(|capacity| capacity.can_fit(needed, spec, &unpinned)) {
            let mut devices = None;
            if self.state.first_host_device(spec).is_some() {
                let Some(free) = devices_after(self.state, &self.devices, capacity.host, vm, spec) else { continue };
                devices = Some((capacity.host, free));
            }
            if !spec.needs_pinning() {
                self.devices.extend(devices);
                capacity.reserve(needed, spec, &unpinned);
                return true;
            }
            let host = capacity.host;
            let original_topology =
                &*self.topologies.entry(host).or_insert_with(|| FreeTopology::on_host(self.state, host, self.policy));
            let topology = self.changed_topologies.get(&host).unwrap_or(original_topology);
            let Ok(pinning) = topology.fit(spec) else { continue };
            let needed = needed.with_pinning(&pinning, self.policy);
            if capacity.can_fit(needed, spec, &pinning) {
                let mut topology = topology.clone();
                topology.reserve(spec, &pinning);
                self.changed_topologies.insert(host, topology);
                self.devices.extend(devices);
                capacity.reserve(needed, spec, &pinning);
                return true;
            }
        }
        false
    }
}

/// Excludes the best-ranked hosts on which the VM would use reserved capacity. Each check scans all guests, so after
/// `MAX_HOSTS_TRIED` full hosts the remaining ones count as full too. Highly available VMs that restart after a failure may
/// use the reservation.
pub(super) fn exclude_reserved(query: &PlacementQuery<'_>, ranked: &mut Vec<RankedHost>) -> Vec<RankedHost> {
    let PlacementQuery { state, vm, .. } = *query;
    let has_reservation = state.cluster_options.get(&vm.cluster).is_some_and(|options| options.ha_reservation);
    let is_restarting = vm.spec.highly_available && vm.last_exit.as_ref().is_some_and(|exit| exit.at > vm.desired_at);
    if !has_reservation || is_restarting || vm.permit.is_some() {
        return Vec::new();
    }
    let total_of = |found_shortage: Option<FailoverShortage>| {
        found_shortage.map_or(0, |found_shortage| found_shortage.total_unplaced)
    };
    // An existing shortage does not block a VM that does not increase it.
    let before = total_of(failover_shortage(state, vm.cluster));
    let breaks_reservation =
        |host: &RankedHost| total_of(failover_shortage_with(state, vm.cluster, Some((host.host, &vm.spec)))) > before;
    let full_count = ranked.iter().take(MAX_HOSTS_TRIED).take_while(|host| breaks_reservation(host)).count();
    let excluded_count = if full_count == MAX_HOSTS_TRIED { ranked.len() } else { full_count };
    ranked.drain(..excluded_count).collect()
}

/// vCPUs, memory in MiB, and guaranteed memory.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Resources {
    vcpus: u64,
    memory_mib: u64,
    /// In the unit of [`ExplicitGuarantees::scaled_total`].
    pub(super) scaled_guarantee: u64,
}

impl Sum for Resources {
    fn sum<I: Iterator<Item = Resources>>(items: I) -> Resources {
        items.fold(Resources::default(), |a, b| Resources {
            vcpus: a.vcpus + b.vcpus,
            memory_mib: a.memory_mib + b.memory_mib,
            scaled_guarantee: a.scaled_guarantee + b.scaled_guarantee,
        })
    }
}

impl Resources {
    pub(crate) fn required_by(state: &State, policy: &SchedulingPolicy, spec: &VmSpec) -> Resources {
        let memory_mib = state.allocated_mib(spec);
        let scaled_guarantee = ExplicitGuarantees::for_spec(state, spec).scaled_total(memory_mib, policy);
        Resources { vcpus: u64::from(spec.vcpus), memory_mib, scaled_guarantee }
    }

    /// The capacity that can still be allocated on a host.
    pub(crate) fn free_on(state: &State, id: HostId, host: &Host, policy: &SchedulingPolicy) -> Resources {
        let used_vcpus = u64::from(host.usage.vcpus) + extra_vcpus_on(state, id, policy);
        let vcpus = vcpu_limit(host, policy).saturating_sub(used_vcpus);
        let memory_mib = memory_limit_mib(host, policy).saturating_sub(host.usage.memory_mib);
        let capacity = host.facts.capacity.memory_mib.saturating_mul(policy.memory_overcommit_percent.into());
        let guaranteed = state.explicit_guarantees_on(id).scaled_total(host.usage.memory_mib, policy);
        Resources { vcpus, memory_mib, scaled_guarantee: capacity.saturating_sub(guaranteed) }
    }

    /// Adds the vCPU capacity that a guest's dedicated cores take from the shared pool.
    pub(super) fn with_pinning(self, pinning: &Pinning, policy: &SchedulingPolicy) -> Resources {
        Resources { vcpus: self.vcpus + pinning.forfeited_overcommit_vcpus(policy), ..self }
    }

    pub(crate) fn can_fit(self, needed: Resources) -> bool {
        self.vcpus >= needed.vcpus
            && self.memory_mib >= needed.memory_mib
            && self.scaled_guarantee >= needed.scaled_guarantee
    }

    pub(crate) fn plus(self, other: Resources) -> Resources {
        [self, other].into_iter().sum()
    }

    fn minus(self, taken: Resources) -> Resources {
        Resources {
            vcpus: self.vcpus.saturating_sub(taken.vcpus),
            memory_mib: self.memory_mib.saturating_sub(taken.memory_mib),
            scaled_guarantee: self.scaled_guarantee.saturating_sub(taken.scaled_guarantee),
        }
    }
}
