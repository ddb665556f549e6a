//! The storage background tasks that are due, as a function of the state and the leader's clock. `decide` validates
//! each again.

use std::collections::BTreeSet;

use super::usage::VolumeUsage;
use super::{DomainId, DomainPhase, JobKind, SnapshotKind, SnapshotSchedule, VmPool};
use crate::command::{Command, StorageCommand};
use crate::ids::VmId;
use crate::state::{Desired, ExitReason, State, Vm};

/// An abandoned upload is canceled this long after it was ordered.
pub const UPLOAD_LIFETIME_MS: u64 = 7 * 24 * 3_600_000;
/// Pool VMs have no restart backoff, because a crash leaves them stopped.
const PRESTART_RETRY_MS: u64 = 60_000;

pub fn pending_commands(state: &State, now_ms: u64) -> Vec<Command> {
    let mut commands = cleanup_commands(state);
    let abandoned_jobs = state.jobs.iter().filter(|(_, job)| job.waits_for_client() && job.attempt.is_none());
    let abandoned_jobs = abandoned_jobs.filter(|(_, job)| now_ms.saturating_sub(job.created_ms) > UPLOAD_LIFETIME_MS);
    // No other host can finish these jobs, and they block their guests from restarting elsewhere.
    let stranded_jobs = state.jobs.iter().filter(|(_, job)| {
        let has_guest_ended =
            job.live && job.vm.and_then(|vm| state.vms.get(&vm)).is_some_and(|vm| vm.permit.is_none());
        has_guest_ended && job.host.is_some_and(|host| state.lost_hosts.contains(&host)) && !job.is_uncancelable()
    });
    commands.extend(abandoned_jobs.chain(stranded_jobs).map(|(job, _)| StorageCommand::JobCancel { job: *job }));
    if state.is_paused_after_restore() {
        return commands.into_iter().map(Command::from).collect();
    }
    commands.extend(
        state
            .snapshot_schedules
            .iter()
            .filter_map(|(vm, schedule)| scheduled_snapshot_command(state, *vm, *schedule, now_ms)),
    );
    let needing_reset =
        state.pool_members.iter().filter(|(vm, _)| state.needs_stateless_reset(**vm) && is_idle(state, **vm));
    let needing_reset = needing_reset.filter(|(vm, _)| !state.is_locked_by_import(**vm));
    commands.extend(needing_reset.map(|(vm, _)| StorageCommand::PoolResetVm { vm: *vm }));
    let pools_to_fill = state
        .pools
        .iter()
        .filter(|(name, pool)| lacks_members(state, name, pool) || next_vm_to_prestart(state, name).is_some());
    commands.extend(pools_to_fill.map(|(name, _)| StorageCommand::PoolFill { name: name.clone() }));
    commands.into_iter().map(Command::from).collect()
}

fn cleanup_commands(state: &State) -> Vec<StorageCommand> {
    let usage = VolumeUsage::from_state(state);
    let is_active = |id: &DomainId| state.domains.get(id).is_some_and(|domain| domain.phase == DomainPhase::Active);
    let has_cleanup_job =
        |id: &DomainId| state.jobs.values().any(|job| job.kind == JobKind::Cleanup && job.domains.contains(id));
    let domains: BTreeSet<_> = usage.unused_volumes().map(|(_, volume)| volume.domain).collect();
    let domain_cleanups = domains.into_iter().filter(|id| is_active(id) && !has_cleanup_job(id));
    let disks: BTreeSet<_> =
        usage.mergeable_pairs().map(|(disk, ..)| disk).chain(state.disks_with_stale_header_risk()).collect();
    let merges = disks.into_iter().filter(|disk| {
        state.job_of_disk(*disk).is_none() && state.disks.get(disk).is_some_and(|disk| is_active(&disk.domain))
    });
    let domain_cleanups = domain_cleanups.map(|domain| StorageCommand::DomainDeleteUnused { domain });
    domain_cleanups.chain(merges.map(|disk| StorageCommand::DiskMerge { disk })).collect()
}

fn is_idle(state: &State, id: VmId) -> bool {
    state.vms.get(&id).is_some_and(|vm| state.job_of_vm(id, vm).is_none())
}

/// The oldest scheduled snapshot is deleted only after a new one exists.
fn scheduled_snapshot_command(
    state: &State,
    vm: VmId,
    schedule: SnapshotSchedule,
    now_ms: u64,
) -> Option<StorageCommand> {
    let mut snapshots = state.snapshots_of(vm);
    snapshots.retain(|(_, snapshot)| snapshot.kind == SnapshotKind::Scheduled);
    let is_due =
        snapshots.last().is_none_or(|(_, last)| now_ms >= last.at_ms + u64::from(schedule.every_minutes) * 60_000);
    match snapshots.first() {
        _ if !is_idle(state, vm) || state.is_locked_by_import(vm) => None,
        Some((oldest, _)) if snapshots.len() > usize::from(schedule.keep) => {
            Some(StorageCommand::SnapshotRemove { vm, snapshot: *oldest })
        }
        _ => is_due.then_some(StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory: false }),
    }
}

/// Members are created one at a time, so that a pool whose VMs cannot be created does not try them all.
pub(crate) fn lacks_members(state: &State, name: &str, pool: &VmPool) -> bool {
    state.members_of(name).count() < pool.size as usize && state.members_of(name).all(|(vm, _)| is_idle(state, vm))
}

pub(crate) fn next_vm_to_prestart(state: &State, name: &str) -> Option<VmId> {
    let free_members = state.members_of(name).filter(|(id, member)| !member.taken && !state.is_locked_by_import(*id));
    let free_members = free_members.filter_map(|(id, _)| Some((id, state.vms.get(&id)?)));
    let (running, down): (Vec<_>, Vec<_>) = free_members.partition(|(_, vm)| vm.desired == Desired::Running);
    let startable = down.into_iter().filter(|(id, vm)| vm.permit.is_none() && !state.waits_for_storage(*id, vm));
    let candidate = startable.min_by_key(|(_, vm)| has_crashed(vm))?;
    (running.len() < state.pools.get(name)?.prestarted as usize).then_some(candidate.0)
}

fn has_crashed(vm: &Vm) -> bool {
    let reason = vm.last_exit.as_ref().map(|exit| exit.reason);
    matches!(reason, Some(ExitReason::GuestFault | ExitReason::StartFailed | ExitReason::Lost))
}

/// The delay before the first attempt of a due command.
pub(crate) fn retry_delay_ms(state: &State, command: &StorageCommand) -> u64 {
    let StorageCommand::PoolFill { name } = command else { return 0 };
    let next_vm = next_vm_to_prestart(state, name).and_then(|vm| state.vms.get(&vm));
    if next_vm.is_some_and(has_crashed) { PRESTART_RETRY_MS } else { 0 }
}
