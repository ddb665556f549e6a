//! Placement: filters, then weights, then the sum of ranks, as in oVirt.
//!
//! A pure function of the state at [`Explanation::state_seq`] and of the hosts' preflight check failures, so it gives
//! the same result everywhere and at any time. Ranks let units with different scales combine safely: each unit orders
//! the hosts, a host's rank is the number of hosts it beats, ranks are multiplied by the unit's factor and summed, the
//! highest total wins, and the lowest host id breaks ties.

mod affinity;
mod balance;
mod explanation;
mod failover;
mod filters;
mod growth;
mod host_devices;
mod pinning;
mod reservation;
mod weights;

pub use affinity::{AffinityViolation, find_violations};
pub use balance::next_migration;
pub use explanation::{Explanation, FilterCount, RankedHost, UnitRank};
pub use filters::FilterName;
pub use growth::exceeds_every_host;
pub use reservation::{FailoverShortage, failover_shortage};
pub use weights::WeightName;

pub(crate) use balance::{improves_balance, is_misplaced};
pub(crate) use failover::has_eligible_host;
pub(crate) use filters::{is_within_limits, memory_limit_mib, vcpu_limit};
pub(crate) use growth::growth_failure;
pub(crate) use host_devices::{FreeDevices, device_problems, device_requests};
pub(crate) use pinning::FreeTopology;

use crate::command::PreflightFailure;
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::state::{Cluster, CpuModel, Host, State, Vm, VmSpec};

/// The inputs of every filter and weight unit.
pub(crate) struct PlacementQuery<'a> {
    pub state: &'a State,
    pub cluster: &'a Cluster,
    pub id: VmId,
    pub vm: &'a Vm,
    /// The host that the operator requested.
    pub pinned_host: Option<HostId>,
    /// The preflight check failures of the hosts that were queried.
    pub preflight_failures: &'a [PreflightFailure],
    pub affinity: affinity::Rules<'a>,
    /// The guest's CPU model, or the one that it gets when it starts.
    pub cpu_model: CpuModel,
}

impl PlacementQuery<'_> {
    /// The spec that determines the guest's resource needs: the granted one if it is running.
    fn spec(&self) -> &VmSpec {
        self.vm.granted_spec.as_ref().unwrap_or(&self.vm.spec)
    }
}

pub(crate) struct Candidate<'a> {
    pub id: HostId,
    pub host: &'a Host,
}

/// Chooses a host for `vm`, other than its current one, or explains why none fits. `state_seq` is the seq of `state`.
pub fn place(state: &State, vm: &Vm, pinned: Option<HostId>, state_seq: Seq) -> Result<Explanation, Explanation> {
    place_with_preflight(state, vm, pinned, &[], state_seq)
}

/// Like [`place`], excluding the hosts that failed a preflight check.
pub fn place_with_preflight(
    state: &State,
    vm: &Vm,
    pinned: Option<HostId>,
    preflight_failures: &[PreflightFailure],
    state_seq: Seq,
) -> Result<Explanation, Explanation> {
    let (explanation, _) = rank_hosts(state, vm, pinned, preflight_failures, state_seq);
    match explanation.chosen {
        Some(_) => Ok(explanation),
        None => Err(explanation),
    }
}

/// Like [`place`], and also returns the rank of every host that passed the filters.
pub fn place_with_ranking(
    state: &State,
    vm: &Vm,
    pinned: Option<HostId>,
    state_seq: Seq,
) -> (Explanation, Vec<RankedHost>) {
    rank_hosts(state, vm, pinned, &[], state_seq)
}

/// Like [`place_with_ranking`], excluding the hosts that failed a preflight check.
pub fn rank_hosts(
    state: &State,
    vm: &Vm,
    pinned_host: Option<HostId>,
    preflight_failures: &[PreflightFailure],
    state_seq: Seq,
) -> (Explanation, Vec<RankedHost>) {
    let Some(cluster) = state.clusters.get(&vm.cluster) else {
        return (Explanation::empty(state_seq), Vec::new());
    };
    let id = state.vm_names.get(&vm.name).copied().unwrap_or_default();
    let affinity = affinity::Rules::for_vm(state, id);
    let cpu_model = match &vm.granted_spec {
        Some(granted) => granted.cpu.model,
        None => state.resolved_cpu_model(vm.cluster, vm.spec.cpu.model),
    };
    let query = PlacementQuery { state, cluster, id, vm, pinned_host, preflight_failures, affinity, cpu_model };
    let members = state.hosts.iter().filter(|(_, host)| host.cluster == vm.cluster);
    let mut considered = 0;
    let mut filtered = explanation::FilterTally::default();
    let mut passed = Vec::new();
    for (id, host) in members {
        considered += 1;
        let candidate = Candidate { id: *id, host };
        match filters::first_failure(&query, &candidate) {
            Some((filter, reason)) => filtered.record(filter, &host.name, reason),
            None => passed.push(candidate),
        }
    }
    for candidate in filters::exclude_failed(&query, &mut passed) {
        filtered.record(FilterName::StartFailed, &candidate.host.name, reasons::START_FAILED_ON_HOST.to_owned());
    }
    for candidate in filters::exclude_isolated(&query, &mut passed) {
        let why = filters::isolation_reason(&query, candidate.id).unwrap_or_default();
        filtered.record(FilterName::Network, &candidate.host.name, why);
    }
    for candidate in filters::exclude_busy(&query, &mut passed) {
        filtered.record(FilterName::Busy, &candidate.host.name, reasons::HOST_OVERLOADED.to_owned());
    }
    let mut ranked = weights::rank(&query, &passed);
    for host in reservation::exclude_reserved(&query, &mut ranked) {
        let why = reasons::HOST_RESERVED_FOR_HA;
        filtered.record(FilterName::HaReservation, &host.name, why.to_owned());
    }
    let explanation = Explanation {
        policy: cluster.scheduling.policy,
        state_seq,
        considered,
        chosen: ranked.first().map(|best| best.host),
        filtered: filtered.into_counts(),
        best: ranked.iter().take(Explanation::MAX_RANKED_HOSTS).cloned().collect(),
    };
    (explanation, ranked)
}
