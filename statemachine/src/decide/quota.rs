//! Sets and enforces quotas. The check compares the usage before and after a decision, so it covers every command that
//! adds to a project without a rule of its own.

use std::collections::BTreeSet;

use super::project::placement;
use super::{Context, Decided};
use crate::command::{Actor, Command, StorageCommand};
use crate::event::{Event, QuotaChanged};
use crate::ids::{ClusterId, ProjectId};
use crate::quota::{self, Quota, QuotaUsage};
use crate::rejection::Rejection;
use crate::state::State;
use crate::storage::{MIB, format_size};

pub(super) fn set(context: &Context<'_>, cluster: ClusterId, quota: Quota) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    match context.state.quotas.get(&cluster).copied().unwrap_or_default() == quota {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(QuotaChanged { cluster, quota })),
    }
}

/// Rejects events that raise a usage above its limit. A project that is above a lowered limit can still do all else.
pub(super) fn check(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let state = context.state;
    if state.quotas.is_empty() && state.projects.is_empty()
        || is_exempt(context)
        || !events.iter().any(|event| can_raise_usage(context, event))
    {
        return Ok(());
    }
    let after = context.state_after(events);
    let owners: BTreeSet<_> =
        events.iter().filter_map(placement::affected_object).map(|it| after.recorded_owner(&it)).collect();
    // An object without a recorded owner can count toward any cluster, such as a job on a shared disk.
    let built_in_projects =
        state.quotas.iter().filter(|_| owners.contains(&None)).map(|(cluster, _)| ProjectId::from(*cluster));
    let projects_with_quota =
        owners.iter().flatten().copied().filter(|project| state.project_quota(*project) != Quota::default());
    check_growth(state, &after, projects_with_quota.chain(built_in_projects))
}

/// Also for the end of an upload, because only then is the virtual size of the image known.
pub(super) fn check_growth(
    state: &State,
    after: &State,
    projects: impl IntoIterator<Item = ProjectId>,
) -> Result<(), Rejection> {
    let mut exceeded = quota::project_usage(after, projects);
    exceeded.retain(|project, usage| {
        exceeded_resource(state.project_quota(*project), QuotaUsage::default(), *usage).is_some()
    });
    for (project, before) in quota::project_usage(state, exceeded.keys().copied()) {
        if let Some((resource, [used, requested, limit])) =
            exceeded_resource(state.project_quota(project), before, exceeded[&project])
        {
            let (name, resource) = (state.project_name(project).unwrap_or_default().to_owned(), resource.to_owned());
            return Err(match state.projects.contains(&project) {
                true => Rejection::ProjectQuotaExceeded { name: name.into(), resource, used, requested, limit },
                false => Rejection::QuotaExceeded { name, resource, used, requested, limit },
            });
        }
    }
    Ok(())
}

/// Hosts and leader tasks only finish what was accepted before, and the import of a domain recovers existing data.
fn is_exempt(context: &Context<'_>) -> bool {
    let is_import = |command: &StorageCommand| matches!(command, StorageCommand::DomainImportRecords { .. });
    matches!(context.request.actor, Actor::Host(_) | Actor::LeaderTask(_))
        || matches!(&context.request.command, Command::Storage(command) if is_import(command))
}

fn can_raise_usage(context: &Context<'_>, event: &Event) -> bool {
    match event {
        Event::VmSpecChanged(e) => context.state.vms.get(&e.vm).is_none_or(|vm| {
            e.spec.vcpus > vm.spec.vcpus
                || e.spec.memory_mib > vm.spec.memory_mib
                || !e.spec.volumes().eq(vm.spec.volumes())
        }),
        Event::OwnerChanged(_) | Event::DiskClusterAssigned(_) => {
            matches!(context.request.command, Command::Project(_))
        }
        Event::VmDefined(_)
        | Event::VmClusterChanged(_)
        | Event::JobOrdered(_)
        | Event::PoolDefined(_)
        | Event::SnapshotScheduleChanged(_) => true,
        _ => false,
    }
}

type Formatter = fn(u64) -> String;

/// The first resource that grows beyond its limit, with the amount in use, the growth and the limit.
fn exceeded_resource(quota: Quota, before: QuotaUsage, after: QuotaUsage) -> Option<(&'static str, [String; 3])> {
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
