//! Placement: filters, then weights, then the sum of ranks, as in oVirt.
//!
//! A pure function of the state at [`Explanation::decided_on`] and of the hosts' preflight check failures, so it gives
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

pub use affinity::{AffinityViolation, breaches};
pub use balance::next_move;
pub use explanation::{Explanation, FilterCount, RankedHost, UnitRank};
pub use filters::FilterName;
pub use growth::exceeds_every_host;
pub use reservation::{Shortage, shortage};
pub use weights::WeightName;

pub(crate) use balance::{is_better, is_misplaced};
pub(crate) use failover::has_eligible_host;
pub(crate) use filters::{memory_limit_mib, vcpu_limit, within_limits};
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
    pub pinned: Option<HostId>,
    /// The preflight check failures of the hosts that were queried.
    pub objections: &'a [PreflightFailure],
    pub affinity: affinity::Rules<'a>,
    /// The guest's CPU model, or the one that it gets when it starts.
    pub model: CpuModel,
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

/// Chooses a host for `vm`, other than its current one, or explains why none fits. `decided_on` is the seq of `state`.
pub fn place(state: &State, vm: &Vm, pinned: Option<HostId>, decided_on: Seq) -> Result<Explanation, Explanation> {
    place_among(state, vm, pinned, &[], decided_on)
}

/// Like [`place`], excluding the hosts that failed a preflight check.
pub fn place_among(
    state: &State,
    vm: &Vm,
    pinned: Option<HostId>,
    objections: &[PreflightFailure],
    decided_on: Seq,
) -> Result<Explanation, Explanation> {
    let (explanation, _) = rank_among(state, vm, pinned, objections, decided_on);
    match explanation.chosen {
        Some(_) => Ok(explanation),
        None => Err(explanation),
    }
}

/// Like [`place`], and also returns the rank of every host that passed the filters.
pub fn place_in_full(
    state: &State,
    vm: &Vm,
    pinned: Option<HostId>,
    decided_on: Seq,
) -> (Explanation, Vec<RankedHost>) {
    rank_among(state, vm, pinned, &[], decided_on)
}

/// Like [`place_in_full`], excluding the hosts that failed a preflight check.
pub fn rank_among(
    state: &State,
    vm: &Vm,
    pinned: Option<HostId>,
    objections: &[PreflightFailure],
    decided_on: Seq,
) -> (Explanation, Vec<RankedHost>) {
    let Some(cluster) = state.clusters.get(&vm.cluster) else {
        return (Explanation::nowhere(decided_on), Vec::new());
    };
    let id = state.vm_names.get(&vm.name).copied().unwrap_or_default();
    let affinity = affinity::Rules::of(state, id);
    let model = match &vm.granted_spec {
        Some(granted) => granted.cpu.model,
        None => state.settled_model(vm.cluster, vm.spec.cpu.model),
    };
    let query = PlacementQuery { state, cluster, id, vm, pinned, objections, affinity, model };
    let members = state.hosts.iter().filter(|(_, host)| host.cluster == vm.cluster);
    let mut considered = 0;
    let mut filtered = explanation::FilterTally::default();
    let mut passed = Vec::new();
    for (id, host) in members {
        considered += 1;
        let candidate = Candidate { id: *id, host };
        match filters::first_failure(&query, &candidate) {
            Some((filter, reason)) => filtered.count(filter, &host.name, reason),
            None => passed.push(candidate),
        }
    }
    for candidate in filters::leave_out_failed(&query, &mut passed) {
        filtered.count(FilterName::StartFailed, &candidate.host.name, reasons::START_FAILED_ON_HOST.to_owned());
    }
    for candidate in filters::leave_out_isolated(&query, &mut passed) {
        let why = filters::isolation(&query, candidate.id).unwrap_or_default();
        filtered.count(FilterName::Network, &candidate.host.name, why);
    }
    for candidate in filters::leave_out_busy(&query, &mut passed) {
        filtered.count(FilterName::Busy, &candidate.host.name, reasons::HOST_OVERLOADED.to_owned());
    }
    let mut ranked = weights::rank(&query, &passed);
    for host in reservation::leave_out_reserved(&query, &mut ranked) {
        let why = reasons::HOST_RESERVED_FOR_HA;
        filtered.count(FilterName::HaReservation, &host.name, why.to_owned());
    }
    let explanation = Explanation {
        policy: cluster.scheduling.policy,
        decided_on,
        considered,
        chosen: ranked.first().map(|best| best.host),
        filtered: filtered.into_counts(),
        best: ranked.iter().take(Explanation::BEST_KEPT).cloned().collect(),
    };
    (explanation, ranked)
}
