//! The scheduling policy of a cluster.

use super::{Context, Decided, form};
use crate::command::ClusterSchedulingChange;
use crate::event::ClusterSchedulingChanged;
use crate::ids::ClusterId;
use crate::rejection::Rejection;
use crate::state::{ClusterOptions, SchedulingPolicy};

pub(super) fn schedule(
    context: &Context<'_>,
    cluster: ClusterId,
    change: &ClusterSchedulingChange,
) -> Result<Decided, Rejection> {
    let known = &context.cluster(cluster)?.scheduling;
    let scheduling = SchedulingPolicy {
        policy: change.policy.unwrap_or(known.policy),
        memory_overcommit_percent: change.memory_overcommit_percent.unwrap_or(known.memory_overcommit_percent),
        cpu_overcommit_percent: change.cpu_overcommit_percent.unwrap_or(known.cpu_overcommit_percent),
        spm_vm_grace: known.spm_vm_grace,
    };
    let percent = |field, value, max| match (100..=max).contains(&value) {
        true => Ok(()),
        false => Err(form::invalid(field, format!("must be 100 to {max} percent"))),
    };
    percent("memory overcommit", scheduling.memory_overcommit_percent, SchedulingPolicy::MAX_MEMORY_PERCENT)?;
    percent("CPU overcommit", scheduling.cpu_overcommit_percent, SchedulingPolicy::MAX_CPU_PERCENT)?;
    let before = context.state.cluster_options.get(&cluster).copied().unwrap_or_default();
    let options = ClusterOptions {
        balance: change.balance.unwrap_or(before.balance),
        ha_reservation: change.ha_reservation.unwrap_or(before.ha_reservation),
    };
    match (&scheduling, options) == (known, before) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(ClusterSchedulingChanged { cluster, scheduling, options })),
    }
}
