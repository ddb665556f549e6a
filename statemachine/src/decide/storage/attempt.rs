//! Turns the next step of a job into tasks for one host, and allocates the volumes that they need.

use std::collections::BTreeMap;

use super::draft::{Draft, state_error};
use super::{RuleResult, encryption, job};
use crate::event::{AttemptBegan, JobProgressed, VolumeDefined};
use crate::ids::{HostId, Seq};
use crate::mutant::{self, Mutant, SiteMutant};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Disk, Liveness, State};
use crate::storage::usage::VolumeUsage;
use crate::storage::{
    Allocation, Attempt, DiskContent, DiskId, DomainId, Job, JobId, JobStep, NewVolume, Progress, Source, StepEffect,
    StoredDisk, StoredVolume, Task, VolumeId, exclusive_disks_of, extents, format_size,
};

const MAX_VOLUME_ALLOCATION_BYTES: u64 = 2 * StoredDisk::MAX_BYTES;

pub(super) fn begin_attempt(draft: &mut Draft<'_>, host: HostId, id: JobId) -> RuleResult {
    let job = draft.state.jobs.get(&id).cloned().ok_or(Rejection::StaleReport)?;
    // A client that reconnects has abandoned its previous request, which would only write the same bytes.
    let is_assigned_host =
        job.waits_for_client() || job.attempt.is_none() && draft.state.worker_host(&job) == Some(host);
    let is_reachable =
        draft.context().host(host)?.liveness != Liveness::Unreachable && !draft.state.is_power_off_requested(host);
    let is_written = |step: &JobStep| matches!(step, JobStep::Overwrite { staged, .. } if super::overwrite::is_being_written(&draft.state, id, *staged));
    let must_wait =
        job.steps.iter().any(is_written) || draft.state.has_inactive_domain(&job) || draft.state.is_queued(&job);
    if !(is_assigned_host || mutant::is_on(Mutant::TakeoverBeforeEvidence)) || !is_reachable || must_wait {
        return Err(Rejection::StaleReport);
    }
    let permit = job.vm.and_then(|vm| draft.state.vms.get(&vm)?.permit);
    let must_finish =
        job.is_uncancelable() || job.steps.first().is_some_and(|step| covers_unsettled_header(&draft.state, step));
    if job.live && permit.is_none() && !must_finish || super::backup::live::defers_merge(&draft.state, &job) {
        // The VM may be waiting for this job before it restarts.
        let is_done = job.steps.iter().all(|step| matches!(step, JobStep::Merge { .. }));
        job::end(draft, id, (!is_done).then(|| reasons::JOB_GUEST_STOPPED.to_owned()));
        return Ok(());
    }
    match plan_tasks(draft, &job) {
        Ok(tasks) => {
            let epoch = permit.filter(|permit| permit.host == host && !job.is_fetching()).map(|permit| permit.epoch);
            draft.emit(AttemptBegan { attempt: Attempt { job: id, host, epoch, tasks, fenced: false } });
        }
        Err(why) => job::end(draft, id, Some(why.job_error())),
    }
    Ok(())
}

fn covers_unsettled_header(state: &State, step: &JobStep) -> bool {
    matches!(step, JobStep::CreateVolumes { volumes, .. } if volumes.iter().any(|new| state.has_stale_header_risk(new.disk)))
}

fn plan_tasks(draft: &mut Draft<'_>, job: &Job) -> RuleResult<Vec<Task>> {
    let state = draft.base.state;
    Ok(match job.steps.first().ok_or(Rejection::StaleReport)? {
        JobStep::CreateVolumes { volumes, effect } => volume_creation_tasks(draft, job, volumes, effect)?,
        JobStep::Fetch { copy, .. } => {
            volume_creation_tasks(draft, job, std::slice::from_ref(copy), &StepEffect::Nothing)?
        }
        JobStep::Overwrite { staged, .. } => vec![Task::Receive(*staged)],
        JobStep::Drain => Vec::new(),
        JobStep::Receive { disk } => vec![Task::Receive(draft.top_volume(*disk)?.0)],
        JobStep::Move { disk, domain } => move_tasks(draft, *disk, *domain)?,
        JobStep::Merge { disk, .. } => merge_tasks(state, job, *disk),
        JobStep::Replace { disk, replacements } => {
            let rebases = required_rebases(state, *disk, replacements)
                .into_iter()
                .map(|(volume, onto)| Task::Rebase { volume, onto });
            close_disks_task(state, job, [*disk], false).into_iter().chain(rebases).collect()
        }
        JobStep::Mirror { copies, .. } => {
            copies.iter().map(|it| Task::CopyLayer { from: it.from, to: it.to }).collect()
        }
        JobStep::Delete { volumes } => {
            let usage = VolumeUsage::from_state(state);
            let unused = volumes.iter().filter(|id| state.volumes.contains(id) && !usage.is_needed(**id));
            unused.map(|id| Task::Delete(*id)).collect()
        }
    })
}

/// The task that pauses I/O on those of `disks` that the job's guest has open.
fn close_disks_task(state: &State, job: &Job, disks: impl IntoIterator<Item = DiskId>, freeze: bool) -> Option<Task> {
    let spec = state.vms.get(&job.vm?)?.granted_spec.as_ref()?;
    let disks: Vec<_> = disks.into_iter().filter(|id| spec.disks.iter().any(|disk| disk.path == id.path())).collect();
    (!disks.is_empty()).then_some(Task::CloseDisks { disks, freeze })
}

fn volume_creation_tasks(
    draft: &mut Draft<'_>,
    job: &Job,
    volumes: &[NewVolume],
    effect: &StepEffect,
) -> RuleResult<Vec<Task>> {
    let mut tasks = Vec::new();
    let mut data_volumes = Vec::new();
    for new_volume in volumes {
        let is_encrypted = encryption::needs_encryption(&draft.state, new_volume);
        let NewVolume { disk, domain, allocation, bytes, source } = new_volume.clone();
        let stored_disk = draft.disk(disk)?;
        let parent = match &source {
            Source::Overlay(backing_volume) => Some(*backing_volume),
            Source::Changes(changes) => Some(changes.backing_volume),
            Source::Layer(layer) => draft.volume(*layer)?.parent,
            _ => None,
        };
        if parent
            .and_then(|backing_volume| draft.state.backing_chain(backing_volume))
            .is_some_and(|chain| chain.len() > Disk::MAX_BACKING)
        {
            return Err(state_error(EntityKind::Disk, &stored_disk.name, reasons::TOO_MANY_LAYERS));
        }
        let definition =
            StoredVolume { domain, disk, parent, allocation, bytes, extents: Vec::new(), wipe: stored_disk.wipe };
        let volume = allocate(draft, definition, is_encrypted)?;
        // An empty overlay is space for the guest that writes to it.
        if parent.is_none() || matches!(source, Source::Layer(_)) {
            check_critical_space(draft, domain)?;
        }
        data_volumes.extend((stored_disk.content == DiskContent::Data).then_some(volume));
        tasks.push(match source {
            Source::Upload(image) => Task::Convert { from: draft.top_volume(disk)?.0, image, to: volume },
            Source::Staged(it) => {
                Task::Convert { from: it.volume.ok_or(Rejection::StaleReport)?, image: it.image, to: volume }
            }
            source => Task::Fill { volume, source },
        });
    }
    if job.live {
        let overlays = tasks.iter().filter(|task| matches!(task, Task::Fill { source: Source::Overlay(_), .. }));
        overlays.filter_map(Task::created_volume).try_for_each(|volume| add_headroom(draft, volume))?;
    }
    // Overlays come first, and are created while the guest runs. Copies capture the moment at which its disks are
    // paused.
    let layers: Vec<_> =
        volumes.iter().take_while(|new_volume| matches!(new_volume.source, Source::Overlay(_))).collect();
    let freeze = match effect {
        StepEffect::Snapshot { .. } => volumes.iter().all(|new_volume| new_volume.source != Source::Memory),
        _ => job::is_creating(&draft.state, job),
    };
    if let Some(close_disks) =
        close_disks_task(&draft.state, job, layers.iter().map(|new_volume| new_volume.disk), freeze)
    {
        tasks.insert(layers.len(), close_disks);
    }
    match (effect, job.vm) {
        (StepEffect::Seal, _) => tasks.push(Task::Seal(data_volumes)),
        (StepEffect::Restore { snapshot, memory: true, .. }, Some(vm)) => {
            tasks.extend(draft.snapshot(vm, *snapshot)?.memory.map(Task::LoadMemory));
        }
        _ => {}
    }
    Ok(tasks)
}

pub(super) fn allocate(
    draft: &mut Draft<'_>,
    mut definition: StoredVolume,
    is_encrypted: bool,
) -> RuleResult<VolumeId> {
    let volume = VolumeId(draft.new_id());
    let volume = if is_encrypted { volume.marked_as_encrypted() } else { volume };
    // A thin volume has more space than it needs at first.
    let header_bytes = if definition.allocation == Allocation::Thin { 0 } else { volume.header_bytes() };
    let needed_bytes = definition.initial_bytes() + header_bytes;
    if !extents::try_allocate(&draft.state, &mut definition, needed_bytes) {
        return Err(domain_full_error(draft, definition.domain, needed_bytes)?);
    }
    draft.emit(VolumeDefined { volume, definition });
    Ok(volume)
}

/// For the next top of a running guest. Its host would extend it too, but only while the guest's disks are paused.
/// Comes after all volumes of the step have their minimum, so it never makes the step fail.
fn add_headroom(draft: &mut Draft<'_>, volume: VolumeId) -> RuleResult {
    let mut definition = draft.volume(volume)?;
    if definition
        .growth_target_before_open(0)
        .is_some_and(|bytes| extents::try_allocate(&draft.state, &mut definition, bytes))
    {
        draft.emit(VolumeDefined { volume, definition });
    }
    Ok(())
}

/// After extents were allocated for a job. On a file domain the host checks the reserve (`storage::reserve`).
fn check_critical_space(draft: &Draft<'_>, id: DomainId) -> RuleResult {
    let domain = draft.domain(id)?;
    match draft.state.domain_space(id).filter(|_| domain.location.is_block()) {
        Some(space) if space.free_bytes < domain.critical_threshold_bytes(space) => {
            let why =
                reasons::job_needs_reserved_space(&format_size(domain.critical_threshold_bytes(space)), &domain.name);
            Err(state_error(EntityKind::Domain, &domain.name, why))
        }
        _ => Ok(()),
    }
}

fn domain_full_error(draft: &Draft<'_>, domain: DomainId, needed_bytes: u64) -> RuleResult<Rejection> {
    let name = draft.domain(domain)?.name;
    let why = reasons::domain_full(&format_size(needed_bytes), &name);
    Ok(state_error(EntityKind::Domain, &name, why))
}

/// The volumes of the disk's top and of its snapshots, with their backing chains. Parents precede their children.
pub(super) fn referenced_volumes_of(state: &State, disk: DiskId) -> Vec<(VolumeId, &StoredVolume)> {
    let snapshot_volumes = state.snapshots.values().flat_map(|snapshot| snapshot.all_volumes());
    let referenced_volumes = snapshot_volumes.chain(state.disks.get(&disk).and_then(|disk| disk.top));
    let referenced_volumes =
        referenced_volumes.filter(|id| state.volumes.get(id).is_some_and(|volume| volume.disk == disk));
    let mut volumes: Vec<(VolumeId, &StoredVolume)> = Vec::new();
    for (id, volume) in
        referenced_volumes.filter_map(|id| state.backing_chain(id)).flat_map(|chain| chain.into_iter().rev())
    {
        if volumes.iter().all(|(listed_id, _)| *listed_id != id) {
            volumes.push((id, volume));
        }
    }
    volumes
}

/// The template volume that backs a thin clone is copied too, and the copy belongs to the clone.
fn move_tasks(draft: &mut Draft<'_>, disk: DiskId, domain: DomainId) -> RuleResult<Vec<Task>> {
    let (mut copies, mut tasks) = (BTreeMap::new(), Vec::new());
    for (from, volume) in
        referenced_volumes_of(draft.base.state, disk).into_iter().filter(|(_, volume)| volume.domain != domain)
    {
        let parent = volume.parent.map(|parent| copies.get(&parent).copied().unwrap_or(parent));
        let parent = parent.filter(|_| !SiteMutant::MoveDropsBackingVolume.is_on());
        let is_encrypted = from.is_encrypted() || draft.state.must_encrypt(disk, domain);
        let copy = StoredVolume { domain, disk, parent, extents: Vec::new(), ..volume.clone() };
        let to = allocate(draft, copy, is_encrypted)?;
        copies.insert(from, to);
        tasks.push(Task::CopyLayer { from, to });
    }
    check_critical_space(draft, domain).map(|()| tasks)
}

/// The top is merged last, because the guest's writes are blocked while it is copied.
fn merge_tasks(state: &State, job: &Job, disk: DiskId) -> Vec<Task> {
    let top = state.disks.get(&disk).and_then(|disk| disk.top);
    let next_merge = VolumeUsage::from_state(state)
        .mergeable_pairs()
        .filter(|(merge_disk, ..)| *merge_disk == disk)
        .min_by_key(|(_, child, _)| Some(*child) == top);
    let Some((_, child, parent)) = next_merge else { return Vec::new() };
    let commit = Task::Commit { child, parent };
    match close_disks_task(state, job, [disk], false).filter(|_| Some(child) == top) {
        Some(close_disks) => vec![Task::CheckWrittenSize(child), close_disks, commit],
        None => vec![commit],
    }
}

/// The remaining volumes whose parents are replaced, each with its new parent.
pub(super) fn required_rebases(
    state: &State,
    disk: DiskId,
    replacements: &BTreeMap<VolumeId, VolumeId>,
) -> Vec<(VolumeId, VolumeId)> {
    let unreplaced = referenced_volumes_of(state, disk).into_iter().filter(|(id, _)| !replacements.contains_key(id));
    unreplaced.filter_map(|(id, volume)| Some((id, *replacements.get(&volume.parent?)?))).collect()
}

pub(super) fn record_progress(draft: &mut Draft<'_>, host: HostId, attempt_id: Seq, progress: Progress) -> RuleResult {
    let current = draft.state.current_attempt(attempt_id).filter(|(attempt, _)| attempt.host == host);
    let job = current.ok_or(Rejection::StaleReport)?.0.job;
    draft.emit(JobProgressed { job, progress });
    Ok(())
}

/// Extends a volume. An attempt gets the full size or nothing; a guest gets as much as is free. A repeated request
/// allocates nothing more.
pub(super) fn extend_volume(draft: &mut Draft<'_>, host: HostId, volume: VolumeId, bytes: u64) -> RuleResult {
    let state = draft.base.state;
    let before = state.volumes.get(&volume).ok_or(Rejection::StaleReport)?;
    if state.paddable_top(before.disk) == Some((volume, bytes)) && state.metadata_owner(before.domain) == Some(host) {
        draft.emit(VolumeDefined { volume, definition: StoredVolume { bytes, ..before.clone() } });
        return Ok(());
    }
    let mut attempts = state.attempts.iter().filter_map(|(attempt_id, _)| state.current_attempt(*attempt_id));
    let is_written_by_attempt =
        attempts.any(|(attempt, _)| attempt.host == host && attempt.written_volumes().any(|id| id == volume));
    let is_written_by_guest = || {
        let mut open_disks =
            state.permits_on(host).filter_map(|(_, vm, _)| vm.granted_spec.as_deref()).flat_map(exclusive_disks_of);
        open_disks.any(|disk| state.disks.get(&disk).is_some_and(|disk| disk.top == Some(volume)))
    };
    if !(is_written_by_attempt || is_written_by_guest()) || bytes > MAX_VOLUME_ALLOCATION_BYTES {
        return Err(Rejection::StaleReport);
    }
    let mut definition = before.clone();
    if !extents::try_allocate(state, &mut definition, bytes) && (is_written_by_attempt || definition == *before) {
        return Err(domain_full_error(draft, before.domain, bytes)?);
    }
    if definition == *before {
        return Ok(());
    }
    draft.emit(VolumeDefined { volume, definition });
    if is_written_by_attempt { check_critical_space(draft, before.domain) } else { Ok(()) }
}
