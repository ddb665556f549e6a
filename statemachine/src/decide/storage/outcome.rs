//! Turns a host's report of a finished attempt into events.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::draft::Draft;
use super::{RuleResult, attempt, generation, job, pool};
use crate::collect::CollectMap;
use crate::decide::validate;
use crate::event::{
    AttemptEnded, DiskDefined, JobAdvanced, JobProgressed, PoolMemberChanged, SnapshotDefined, SnapshotRemoved,
    SnapshotRestored, StaleWriteRefused, VmSpecChanged, VolumeDefined, VolumeRemoved,
};
use crate::ids::{HostId, Seq, VmId};
use crate::mutant::{self, Mutant, SiteMutant};
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, DiskFormat, VmSpec};
use crate::storage::{
    Attempt, Consistency, DiskId, Job, JobStep, MirrorPhase, NewVolume, Outcome, PoolMember, Snapshot, SnapshotId,
    SnapshotKind, Source, StepEffect, StoredDisk, StoredVolume, Task, VolumeId, disk_paths_mut,
};

/// How often a merge tries to catch up with a guest's writes. After that, the disk keeps the extra layer until a later
/// merge.
const MAX_MERGE_ROUNDS: u8 = 4;

pub(super) fn report_attempt_ended(
    draft: &mut Draft<'_>,
    host: HostId,
    attempt_id: Seq,
    outcome: &Outcome,
) -> RuleResult {
    let state = draft.base.state;
    // A duplicate report.
    let Some(attempt) = state.attempts.get(&attempt_id).filter(|attempt| attempt.host == host) else { return Ok(()) };
    let failure = if let Outcome::Failed(why) = outcome { Some(why.clone()) } else { None };
    failure.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
    draft.emit(AttemptEnded { job: attempt.job, token: attempt_id, host, failure: failure.clone() });
    if super::overwrite::try_finish_cancel(draft, attempt.job) {
        return Ok(());
    }
    let is_current_attempt = |job: &&Job| job.attempt == Some(attempt_id) || mutant::is_on(Mutant::TokenNotCompared);
    let Some(job) = state.jobs.get(&attempt.job).filter(is_current_attempt) else {
        if let Some(volume) = attempt.written_volumes().find_map(|id| state.volumes.get(&id)).filter(|_| attempt.fenced)
        {
            draft.emit(StaleWriteRefused { domain: volume.domain, host, token: attempt_id.0, job: Some(attempt.job) });
        }
        return Ok(());
    };
    let (step, remaining) = job.steps.split_first().ok_or(Rejection::StaleReport)?;
    let next_steps = match (outcome, step) {
        (Outcome::Done { sizes, frozen }, _) => {
            CompletedAttempt { job, attempt, attempt_id, was_guest_frozen: *frozen }.apply(draft, step, sizes)
        }
        (Outcome::TooLarge, JobStep::Merge { disk, rounds }) => catch_up_steps(draft, *disk, *rounds),
        (Outcome::Failed(_), JobStep::Merge { disk, .. }) if !state.job_needs_merge(job, *disk) => Ok(Vec::new()),
        (Outcome::Failed(_), _) if !job.is_uncancelable() && !job.is_fetching() => {
            job::end(draft, attempt.job, failure);
            return Ok(());
        }
        // The next attempt starts again, and counts as stalled until it makes progress.
        (_, JobStep::Fetch { .. }) => {
            draft.emit(JobProgressed { job: attempt.job, progress: Default::default() });
            return Ok(());
        }
        (_, JobStep::Mirror { .. }) => {
            job::end(draft, attempt.job, Some(reasons::MIRROR_INTERRUPTED.to_owned()));
            return Ok(());
        }
        _ => return Ok(()),
    };
    match next_steps.map(|next_steps| [&next_steps, remaining].concat()) {
        Ok(steps) if steps.is_empty() => job::end(draft, attempt.job, None),
        Ok(steps) => draft.emit(JobAdvanced { job: attempt.job, steps }),
        Err(why) => job::end(draft, attempt.job, Some(why.job_error())),
    }
    Ok(())
}

/// Adds a new top, so that the old one can be merged while the guest runs. The guest has less time to fill each new
/// top.
fn catch_up_steps(draft: &Draft<'_>, disk: DiskId, rounds: u8) -> RuleResult<Vec<JobStep>> {
    let add_layer =
        JobStep::CreateVolumes { volumes: vec![job::new_overlay(draft, disk)?], effect: StepEffect::Nothing };
    Ok(if rounds < MAX_MERGE_ROUNDS {
        vec![add_layer, JobStep::Merge { disk, rounds: rounds + 1 }]
    } else {
        Vec::new()
    })
}

/// A current attempt that has succeeded.
struct CompletedAttempt<'a> {
    job: &'a Job,
    attempt: &'a Attempt,
    attempt_id: Seq,
    was_guest_frozen: bool,
}

impl CompletedAttempt<'_> {
    /// Returns the steps that replace this one.
    fn apply(
        &self,
        draft: &mut Draft<'_>,
        step: &JobStep,
        sizes: &BTreeMap<VolumeId, u64>,
    ) -> RuleResult<Vec<JobStep>> {
        let tasks = &self.attempt.tasks;
        for (volume, bytes) in
            tasks.iter().filter_map(Task::created_volume).filter_map(|id| Some((id, *sizes.get(&id)?)))
        {
            change_volume(draft, volume, |stored_volume| stored_volume.bytes = bytes.min(StoredDisk::MAX_BYTES))?;
        }
        match (step, tasks.last()) {
            (JobStep::CreateVolumes { effect: StepEffect::Stage, .. }, Some(Task::Fill { volume, .. })) => {
                return Ok(vec![JobStep::Overwrite { disk: draft.volume(*volume)?.disk, staged: *volume }]);
            }
            (JobStep::Overwrite { .. } | JobStep::Drain, _) => return Ok(vec![step.clone()]),
            (JobStep::CreateVolumes { volumes, effect }, _) => {
                self.apply_create_volumes(draft, volumes, effect)?;
                if volumes.iter().any(|volume| matches!(volume.source, Source::Upload(_))) {
                    let project = draft.state.recorded_owner(&OwnedObject::Job(self.attempt.job));
                    crate::decide::quota::check_growth(draft.base.state, &draft.state, project)?;
                }
            }
            (JobStep::Fetch { base, copy }, _) => {
                let replacements =
                    tasks.iter().filter_map(Task::created_volume).map(|created| (*base, created)).collect_map();
                return Ok(vec![JobStep::Replace { disk: copy.disk, replacements }]);
            }
            (JobStep::Move { disk, .. }, _) => {
                let copy_pair =
                    |task: &Task| if let Task::CopyLayer { from, to } = task { Some((*from, *to)) } else { None };
                return Ok(vec![JobStep::Replace {
                    disk: *disk,
                    replacements: tasks.iter().filter_map(copy_pair).collect_map(),
                }]);
            }
            (JobStep::Merge { disk, .. }, Some(Task::Commit { child, parent })) => {
                let bytes = draft.volume(*child)?.bytes;
                change_volume(draft, *parent, |parent| parent.bytes = bytes)?;
                let replacements = BTreeMap::from([(*child, *parent)]);
                if !attempt::required_rebases(&draft.state, *disk, &replacements).is_empty() {
                    return Ok(vec![JobStep::Replace { disk: *disk, replacements }, step.clone()]);
                }
                replace_volumes(draft, *disk, &replacements)?;
                return Ok(vec![step.clone()]);
            }
            (JobStep::Replace { disk, replacements }, _) => {
                replace_volumes(draft, *disk, replacements)?;
                super::backup::fallback::remove_if_restored(draft, *disk);
                if draft.state.has_stale_header_risk(*disk) {
                    return Ok(vec![JobStep::CreateVolumes {
                        volumes: vec![job::new_overlay(draft, *disk)?],
                        effect: StepEffect::Nothing,
                    }]);
                }
            }
            (JobStep::Mirror { copies, .. }, _) => {
                return Ok(vec![JobStep::Mirror { copies: copies.clone(), phase: MirrorPhase::Complete }]);
            }
            (JobStep::Delete { .. }, _) => {
                self.attempt.written_volumes().for_each(|volume| draft.emit(VolumeRemoved { volume }))
            }
            (JobStep::Merge { .. }, _) if SiteMutant::MergeNeverEnds.is_on() => return Ok(vec![step.clone()]),
            (JobStep::Receive { .. } | JobStep::Merge { .. }, _) => {}
        }
        Ok(Vec::new())
    }

    fn apply_create_volumes(&self, draft: &mut Draft<'_>, volumes: &[NewVolume], effect: &StepEffect) -> RuleResult {
        let checkpoint_ms = super::backup::group::checkpoint_time(draft.base.state, self.attempt.job, self.attempt_id)?;
        let (mut snapshot_volumes, mut memory) = (BTreeMap::new(), None);
        for (new_volume, created_volume) in
            volumes.iter().zip(self.attempt.tasks.iter().filter_map(Task::created_volume))
        {
            match (&new_volume.source, effect) {
                (Source::Memory, _) => memory = Some(created_volume),
                (Source::Copy(_), StepEffect::Snapshot { .. }) => {
                    snapshot_volumes.insert(new_volume.disk, created_volume);
                }
                _ => snapshot_volumes
                    .extend(set_top(draft, new_volume.disk, created_volume)?.map(|old| (new_volume.disk, old))),
            }
        }
        let Some(vm) = self.job.vm else { return Ok(()) };
        let stored_vm = draft.vm(vm)?;
        let held_spec = draft.state.active_or_suspended_spec(&vm, &stored_vm);
        let base_snapshot = Snapshot {
            name: Snapshot::BEFORE_PREVIEW.to_owned(),
            note: String::new(),
            kind: SnapshotKind::BeforePreview,
            at_ms: checkpoint_ms.unwrap_or_else(|| draft.base.clock_ms()),
            consistency: match (self.job.live || held_spec.is_some(), self.was_guest_frozen) {
                (false, _) if stored_vm.has_shut_down_cleanly() => Consistency::Stopped,
                (true, true) => Consistency::Frozen,
                (false, _) | (true, false) => Consistency::Crash,
            },
            // Saved memory can be restored only with the definition that the guest was running.
            spec: held_spec.filter(|_| memory.is_some()).unwrap_or(&stored_vm.spec).clone(),
            volumes: snapshot_volumes,
            memory,
        };
        match effect.clone() {
            StepEffect::Snapshot { name, note, kind } => {
                define_snapshot(draft, vm, Snapshot { name, note, kind, ..base_snapshot })
            }
            StepEffect::Restore { snapshot, preview, memory } => {
                if preview {
                    define_snapshot(draft, vm, base_snapshot);
                }
                self.apply_restore(draft, vm, snapshot, memory)?;
            }
            StepEffect::Adopt => {
                draft.emit(VmSpecChanged { vm, spec: Arc::new(adopted_spec(&stored_vm.spec, volumes)) })
            }
            StepEffect::Refresh => {
                generation::renew(draft, vm);
                if let Some(member) = draft.state.pool_members.get(&vm).cloned() {
                    let taken = member.taken && stored_vm.desired == Desired::Running;
                    draft.emit(PoolMemberChanged {
                        vm,
                        member: PoolMember { taken, reset_at: draft.base.seq, ..member },
                    });
                    if !taken {
                        pool::revoke_stateless_roles(draft, vm);
                    }
                }
            }
            StepEffect::RenewGeneration => generation::renew(draft, vm),
            StepEffect::Start => {
                super::backup::fallback::create_fallback_snapshot(draft, vm, self.attempt.job, base_snapshot);
                generation::renew(draft, vm);
                draft.apply_rule(|context| crate::decide::vm::set_desired_running(context, vm))?;
            }
            StepEffect::UpdateStandby => {
                super::backup::standby::update::complete_replica_update(draft, vm, base_snapshot)?
            }
            StepEffect::Nothing | StepEffect::Seal | StepEffect::Stage => {}
        }
        Ok(())
    }

    fn apply_restore(&self, draft: &mut Draft<'_>, vm: VmId, snapshot: SnapshotId, with_memory: bool) -> RuleResult {
        let (stored_snapshot, old_spec) = (draft.snapshot(vm, snapshot)?, draft.vm(vm)?.spec);
        let spec = stored_snapshot.restored_spec(&old_spec);
        let spec = Arc::new(super::attach::without_lost_media(&draft.state, &spec).into_definition());
        let Snapshot { name, kind, memory, .. } = stored_snapshot;
        super::attach::clear_owner_of_replaced(&draft.state, vm, &old_spec, &spec)
            .into_iter()
            .for_each(|event| draft.emit(event));
        if old_spec != spec {
            draft.emit(VmSpecChanged { vm, spec });
        }
        generation::renew(draft, vm);
        let suspension = memory.filter(|_| with_memory).map(|_| self.attempt_id.into());
        draft.emit(SnapshotRestored { vm, snapshot, name: name.clone(), host: self.attempt.host, suspension });
        if kind == SnapshotKind::BeforePreview {
            draft.emit(SnapshotRemoved { vm, snapshot, name });
        }
        Ok(())
    }
}

fn define_snapshot(draft: &mut Draft<'_>, vm: VmId, definition: Snapshot) {
    let snapshot = SnapshotId(draft.new_id());
    draft.emit(SnapshotDefined { vm, snapshot, definition });
}

fn adopted_spec(spec: &VmSpec, volumes: &[NewVolume]) -> VmSpec {
    let mut spec = spec.clone();
    for (path, _) in disk_paths_mut(&mut spec) {
        if let Some(new_volume) =
            volumes.iter().find(|new_volume| matches!(&new_volume.source, Source::Path(disk) if disk.path == *path))
        {
            *path = new_volume.disk.path();
        }
    }
    for disk in spec.disks.iter_mut().filter(|disk| DiskId::from_path(&disk.path).is_some()) {
        (disk.format, disk.backing) = (DiskFormat::default(), Vec::new());
    }
    spec
}

/// Returns the previous top.
pub(super) fn set_top(draft: &mut Draft<'_>, disk: DiskId, top: VolumeId) -> RuleResult<Option<VolumeId>> {
    let (before, domain) = (draft.disk(disk)?, draft.volume(top)?.domain);
    draft.emit(DiskDefined { disk, definition: StoredDisk { top: Some(top), domain, ..before.clone() } });
    Ok(before.top)
}

fn change_volume(draft: &mut Draft<'_>, volume: VolumeId, change: impl FnOnce(&mut StoredVolume)) -> RuleResult {
    let mut definition = draft.volume(volume)?;
    change(&mut definition);
    if draft.state.volumes.get(&volume) != Some(&definition) {
        draft.emit(VolumeDefined { volume, definition });
    }
    Ok(())
}

fn replace_volumes(draft: &mut Draft<'_>, disk: DiskId, replacements: &BTreeMap<VolumeId, VolumeId>) -> RuleResult {
    for (volume, onto) in attempt::required_rebases(&draft.state, disk, replacements) {
        change_volume(draft, volume, |volume| volume.parent = Some(onto))?;
    }
    if let Some(top) = replacements.get(&draft.top_volume(disk)?.0) {
        set_top(draft, disk, *top)?;
    }
    replace_in_snapshots(draft, replacements);
    Ok(())
}

pub(super) fn replace_in_snapshots(draft: &mut Draft<'_>, replacements: &BTreeMap<VolumeId, VolumeId>) {
    // A moved overlay gets its own copies of another disk's volumes. The snapshots of that disk keep the originals.
    let disk_of = |id: &VolumeId| draft.state.volumes.get(id).map(|volume| volume.disk);
    let replacements: BTreeMap<_, _> = replacements
        .iter()
        .filter(|(old, new)| disk_of(old) == disk_of(new))
        .map(|(old, new)| (*old, *new))
        .collect_map();
    let snapshots = draft.base.state.snapshots.iter();
    for ((vm, snapshot), stored_snapshot) in
        snapshots.filter(|(_, it)| it.all_volumes().any(|id| replacements.contains_key(&id)))
    {
        let mut definition = stored_snapshot.clone();
        for volume in definition.volumes.values_mut().chain(&mut definition.memory) {
            *volume = replacements.get(volume).copied().unwrap_or(*volume);
        }
        draft.emit(SnapshotDefined { vm: *vm, snapshot: *snapshot, definition });
    }
}
