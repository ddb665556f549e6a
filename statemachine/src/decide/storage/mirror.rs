//! The rules of a live migration with local disks ([`crate::storage::mirror`]).

use std::collections::BTreeMap;

use super::draft::{Draft, state_error};
use super::job::{self, JobRequest};
use super::{RuleResult, attempt, outcome};
use crate::collect::CollectMap;
use crate::command::{Command, StorageCommand};
use crate::decide::context::wrong_state;
use crate::decide::{Context, migration};
use crate::event::{Event, JobAdvanced, JobEnded, MigrationAborted};
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{AbortReason, State, Vm};
use crate::storage::{DiskContent, JobId, JobKind, JobStep, MirrorPhase, StoredVolume, VolumeCopy, disks_of};

/// Rejects the migration of a VM that also uses a local disk which is not its own, because other VMs may need that disk.
pub(in crate::decide) fn check_only_own_disks(state: &State, id: VmId, vm: &Vm) -> RuleResult {
    let local_disks = state.local_disks(id, vm);
    let mut other_disks = state.specs_of(&id, vm).flat_map(disks_of).filter(|disk| !local_disks.contains(disk));
    let Some(disk) = other_disks.find(|disk| state.has_local_layer(*disk)).and_then(|disk| state.disks.get(&disk))
    else {
        return Ok(());
    };
    let (name, vm_name) = (&disk.name, &vm.name);
    let (disk_kind, remove_command) = match disk.content {
        DiskContent::Iso => ("ISO image", format!("quorate vm set {vm_name} --cdrom none")),
        _ => ("read-only or shareable disk", format!("quorate disk detach {name} {vm_name}")),
    };
    let why = reasons::migration_local_disk_stays(&format!("{disk_kind} {name}"), &remove_command);
    Err(wrong_state(vm, why))
}

/// Allocates the copies on `target`, and orders their job.
pub(in crate::decide) fn submit_job(context: &Context<'_>, id: VmId, target: HostId) -> RuleResult<Vec<Event>> {
    let (state, vm) = (context.state, context.vm(id)?);
    let domain = state.mirror_target(target).ok_or(Rejection::StaleReport)?;
    let source = vm.permit.map(|permit| permit.host);
    let decided = Draft::decide(context, |draft| {
        let (mut job_request, mut copies) = (JobRequest::on_vm(draft, JobKind::Move, id)?, Vec::new());
        for disk in state.local_disks(id, vm) {
            let (name, mut copy_of) = (draft.disk(disk)?.name, BTreeMap::new());
            for (from, volume) in attempt::referenced_volumes_of(state, disk) {
                let parent = volume.parent.and_then(|parent| copy_of.get(&parent).copied());
                match draft.domain(volume.domain)?.location.local_host() {
                    None if parent.is_none() => continue,
                    host if host == source => {}
                    _ => {
                        let why = reasons::migration_layers_not_copyable(&name);
                        return Err(state_error(EntityKind::Disk, &name, why));
                    }
                }
                let copy = StoredVolume { domain, disk, parent: parent.or(volume.parent), ..volume.clone() };
                // A mirror copies the files as they are.
                let to = attempt::allocate(draft, copy, from.is_encrypted())?;
                copy_of.insert(from, to);
                copies.push(VolumeCopy { from, to });
            }
            job_request.0.locks.insert(disk);
        }
        job_request.0.host = Some(target);
        job_request.add_step(JobStep::Mirror { copies, phase: MirrorPhase::Copying }).submit(draft)
    });
    decided.map(|decided| decided.events)
}

pub(super) fn report_synchronized(draft: &mut Draft<'_>, host: HostId, attempt_id: Seq) -> RuleResult {
    let current = draft.base.state.current_attempt(attempt_id).filter(|(attempt, _)| attempt.host == host);
    let (attempt, job) = current.ok_or(Rejection::StaleReport)?;
    if let Some((copies, MirrorPhase::Copying)) = job.mirror() {
        let steps = vec![JobStep::Mirror { copies: copies.to_vec(), phase: MirrorPhase::Synchronized }];
        draft.emit(JobAdvanced { job: attempt.job, steps });
    }
    Ok(())
}

/// The events that go with the commit of the VM's migration: the copies replace the originals.
pub(in crate::decide) fn switch_to_copies(context: &Context<'_>, vm: VmId) -> RuleResult<Vec<Event>> {
    let Some((id, job)) = context.state.mirror_job(vm) else { return Ok(Vec::new()) };
    let Some((copies, MirrorPhase::Complete)) = job.mirror() else {
        return Err(wrong_state(context.vm(vm)?, reasons::MIRROR_NOT_SYNCHRONIZED));
    };
    let decided = Draft::decide(context, |draft| {
        for disk in &job.locks {
            if let Some(top) = context.state.mirrored_top(*disk) {
                outcome::set_top(draft, *disk, top)?;
            }
        }
        outcome::replace_in_snapshots(draft, &copies.iter().map(|copy| (copy.from, copy.to)).collect_map());
        job::end(draft, id, None);
        Ok(())
    });
    decided.map(|decided| decided.events)
}

/// Completes a batch that aborts a migration with the end of its mirror job, and the reverse. Many rules do one or the
/// other.
pub(in crate::decide) fn end_job_with_migration(context: &Context<'_>, events: &mut Vec<Event>) {
    let state = context.state;
    for (vm, active_migration) in state.active_migrations() {
        let Some((id, job)) = state.mirror_job(vm) else { continue };
        let is_aborted = events.iter().any(|event| matches!(event, Event::MigrationAborted(e) if e.vm == vm));
        let job_result = events.iter().find_map(|event| match event {
            Event::JobEnded(e) if e.job == id => Some(e.failure.clone()),
            _ => None,
        });
        match (is_aborted, job_result) {
            (true, None) => {
                let failure = Some(reasons::job_migration_aborted(&job.subject));
                events.push(
                    JobEnded { job: id, kind: job.kind, subject: job.subject.clone(), vm: job.vm, failure }.into(),
                );
            }
            (false, Some(Some(_))) if is_cancel(&context.request.command, id) => {
                events.extend(migration::abort(state, vm, AbortReason::Cancelled));
            }
            (false, Some(Some(detail))) => {
                let (migration, from, to, reason) =
                    (active_migration.id, active_migration.from, active_migration.to, AbortReason::Failed);
                events.push(MigrationAborted { vm, migration, from, to, reason, detail }.into());
            }
            _ => {}
        }
    }
}

fn is_cancel(command: &Command, id: JobId) -> bool {
    matches!(command, Command::Storage(it) if matches!(**it, StorageCommand::JobCancel { job } if job == id))
}
