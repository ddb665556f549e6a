//! Weights: which of the hosts that fit is best. Factors follow oVirt's internal policies.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::pinning::extra_vcpus_on;
use super::reservation::Resources;
use super::{Candidate, PlacementQuery, RankedHost, UnitRank, filters};
use crate::state::PolicyName;

const PEERS_DO_NOT_FIT_PENALTY: u64 = 100;

/// Append-only: it is stored in explanations. Names are oVirt's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub enum WeightName {
    OptimalForEvenDistributionCpu,
    OptimalForEvenDistributionMemory,
    OptimalForPowerSavingCpu,
    OptimalForPowerSavingMemory,
    OptimalForEvenGuestDistribution,
    /// Level 5: preferences of affinity groups.
    Affinity,
}

impl fmt::Display for WeightName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Lower is better.
type Score = fn(&PlacementQuery<'_>, &Candidate<'_>) -> u64;

struct WeightUnit {
    name: WeightName,
    factor: u32,
    score: Score,
}

const EVEN_CPU: WeightUnit =
    WeightUnit { name: WeightName::OptimalForEvenDistributionCpu, factor: 2, score: allocated_cpu_permille };
const EVEN_MEMORY: WeightUnit =
    WeightUnit { name: WeightName::OptimalForEvenDistributionMemory, factor: 1, score: allocated_memory_permille };
const SAVING_CPU: WeightUnit =
    WeightUnit { name: WeightName::OptimalForPowerSavingCpu, factor: 2, score: free_cpu_permille };
const SAVING_MEMORY: WeightUnit =
    WeightUnit { name: WeightName::OptimalForPowerSavingMemory, factor: 1, score: free_memory_permille };
const EVEN_GUESTS: WeightUnit =
    WeightUnit { name: WeightName::OptimalForEvenGuestDistribution, factor: 1, score: guest_count_score };

fn units(policy: PolicyName) -> &'static [WeightUnit] {
    match policy {
        PolicyName::None => &[],
        PolicyName::EvenlyDistributed | PolicyName::ClusterMaintenance => &[EVEN_CPU, EVEN_MEMORY],
        PolicyName::PowerSaving => &[SAVING_CPU, SAVING_MEMORY],
        PolicyName::VmEvenlyDistributed => &[EVEN_GUESTS],
    }
}

/// Soft affinity rules take precedence: one of their ranks outweighs all ranks of the policy.
fn affinity_unit(
    query: &PlacementQuery<'_>,
    candidate_count: usize,
    policy_units: &[WeightUnit],
) -> Option<WeightUnit> {
    let policy_factors: u32 = policy_units.iter().map(|unit| unit.factor).sum();
    let factor = 1 + policy_factors * candidate_count as u32;
    let score: Score = |query, candidate| {
        // VMs that must share its host need capacity there too.
        let policy = &query.cluster.scheduling;
        let needed =
            Resources::required_by(query.state, policy, query.spec()).plus(query.affinity.pending_peer_resources);
        let fits = Resources::free_on(query.state, candidate.id, candidate.host, policy).can_fit(needed);
        query.affinity.soft_rule_penalty(candidate.id) + if fits { 0 } else { PEERS_DO_NOT_FIT_PENALTY }
    };
    query.affinity.has_preferences().then_some(WeightUnit { name: WeightName::Affinity, factor, score })
}

/// Hosts from best to worst.
pub(super) fn rank(query: &PlacementQuery<'_>, candidates: &[Candidate<'_>]) -> Vec<RankedHost> {
    let mut ranked: Vec<RankedHost> = candidates
        .iter()
        .map(|it| RankedHost { host: it.id, name: it.host.name.clone(), total: 0, units: Vec::new() })
        .collect();
    let policy_units = units(query.cluster.scheduling.policy);
    for unit in affinity_unit(query, candidates.len(), policy_units).iter().chain(policy_units) {
        let scores: Vec<u64> = candidates.iter().map(|it| (unit.score)(query, it)).collect();
        let mut sorted = scores.clone();
        sorted.sort_unstable();
        for (host, score) in ranked.iter_mut().zip(scores) {
            let at_most_count = sorted.partition_point(|other| *other <= score);
            let rank = (sorted.len() - at_most_count) as u32;
            host.total += u64::from(rank) * u64::from(unit.factor);
            host.units.push(UnitRank { unit: unit.name, factor: unit.factor, score, rank });
        }
    }
    ranked.sort_by_key(|host| (Reverse(host.total), host.host));
    ranked
}

/// Allocated vCPUs, including this VM's, in thousandths of the host's limit.
fn allocated_cpu_permille(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> u64 {
    let limit = filters::vcpu_limit(candidate.host, &query.cluster.scheduling).max(1);
    let extra = extra_vcpus_on(query.state, candidate.id, &query.cluster.scheduling);
    (u64::from(candidate.host.usage.vcpus) + extra + u64::from(query.vm.spec.vcpus)) * 1000 / limit
}

fn allocated_memory_permille(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> u64 {
    let limit = filters::memory_limit_mib(candidate.host, &query.cluster.scheduling).max(1);
    candidate.host.usage.memory_mib.saturating_add(query.state.allocated_mib(&query.vm.spec)).saturating_mul(1000)
        / limit
}

fn free_cpu_permille(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> u64 {
    1000u64.saturating_sub(allocated_cpu_permille(query, candidate))
}

fn free_memory_permille(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> u64 {
    1000u64.saturating_sub(allocated_memory_permille(query, candidate))
}

/// The number of guests on the host. The SPM counts as additional guests (oVirt `SpmVmGrace`).
fn guest_count_score(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> u64 {
    let is_spm = query.state.data_centers.values().any(|dc| dc.spm.is_some_and(|spm| spm.host == candidate.id));
    let grace = if is_spm { query.cluster.scheduling.spm_vm_grace } else { 0 };
    u64::from(candidate.host.usage.vms) + u64::from(grace)
}
