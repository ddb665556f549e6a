//! Sets and enforces quotas. The check compares the usage before and after a decision, so it covers every command that
//! adds to a cluster without a rule of its own.

use super::{Context, Decided};
use crate::command::{Actor, Command, StorageCommand};
use crate::event::{Event, QuotaChanged};
use crate::evolve::{At, evolve};
use crate::ids::ClusterId;
use crate::quota::{self, Quota, QuotaUsage};
use crate::rejection::Rejection;
use crate::storage::{MIB, format_size};

pub(super) fn set(context: &Context<'_>, cluster: ClusterId, quota: Quota) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    match context.state.quotas.get(&cluster).copied().unwrap_or_default() == quota {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(QuotaChanged { cluster, quota })),
    }
}

/// Rejects events that raise a usage above its limit. A cluster that is above a lowered limit can still do all else.
pub(super) fn check(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let state = context.state;
    if state.quotas.is_empty() || is_exempt(context) || !events.iter().any(can_raise_usage) {
        return Ok(());
    }
    let mut after = state.clone();
    events.iter().for_each(|event| evolve(&mut after, event, At { seq: context.seq, at_ms: context.stamp.at_ms }));
    let limits = |cluster: &ClusterId| state.quotas.get(cluster).copied().unwrap_or_default();
    let mut exceeded = quota::usage(&after, state.quotas.iter().map(|(cluster, _)| *cluster));
    exceeded.retain(|cluster, usage| excess(limits(cluster), QuotaUsage::default(), *usage).is_some());
    for (cluster, before) in quota::usage(state, exceeded.keys().copied()) {
        if let Some((resource, [used, requested, limit])) = excess(limits(&cluster), before, exceeded[&cluster]) {
            let (name, resource) = (context.cluster(cluster)?.name.clone(), resource.to_owned());
            return Err(Rejection::QuotaExceeded { name, resource, used, requested, limit });
        }
    }
    Ok(())
}

/// Hosts and leader tasks only finish what was accepted before, and the import of a domain recovers existing data.
fn is_exempt(context: &Context<'_>) -> bool {
    let is_import = |command: &StorageCommand| matches!(command, StorageCommand::DomainStock { .. });
    matches!(context.request.actor, Actor::Host(_) | Actor::Duty(_))
        || matches!(&context.request.command, Command::Storage(command) if is_import(command))
}

fn can_raise_usage(event: &Event) -> bool {
    matches!(
        event,
        Event::VmDefined(_)
            | Event::VmSpecChanged(_)
            | Event::VmClusterChanged(_)
            | Event::JobOrdered(_)
            | Event::PoolDefined(_)
            | Event::SnapshotScheduleChanged(_)
    )
}

type Formatter = fn(u64) -> String;

/// The first resource that grows beyond its limit, with the amount in use, the growth and the limit.
fn excess(quota: Quota, before: QuotaUsage, after: QuotaUsage) -> Option<(&'static str, [String; 3])> {
    let resources: [(_, _, _, _, Formatter); 3] = [
        ("vCPU", quota.vcpus, before.vcpus, after.vcpus, |count| count.to_string()),
        ("memory", quota.memory_mib, before.memory_mib, after.memory_mib, |mib| format_size(mib.saturating_mul(MIB))),
        ("storage", quota.storage_bytes, before.storage_bytes, after.storage_bytes, format_size),
    ];
    resources.into_iter().find_map(|(resource, limit, before, after, format)| {
        let limit = limit.filter(|limit| after > before.max(*limit))?;
        Some((resource, [before, after - before, limit].map(format)))
    })
}
