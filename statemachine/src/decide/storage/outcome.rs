//! Turns a host's report of a finished attempt into events.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::draft::Draft;
use super::{RuleResult, attempt, generation, job, pool};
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
    SnapshotKind, Source, StepEffect, StoredDisk, StoredVolume, Task, VolumeId, places_of,
};

/// How often a merge tries to catch up with a guest's writes. After that, the disk keeps the extra layer until a later
/// merge.
const ROUNDS_MAX: u8 = 4;

pub(super) fn ended(draft: &mut Draft<'_>, host: HostId, token: Seq, outcome: &Outcome) -> RuleResult {
    let state = draft.base.state;
    // A duplicate report.
    let Some(attempt) = state.attempts.get(&token).filter(|attempt| attempt.host == host) else { return Ok(()) };
    let failure = if let Outcome::Failed(why) = outcome { Some(why.clone()) } else { None };
    failure.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
    draft.emit(AttemptEnded { job: attempt.job, token, host, failure: failure.clone() });
    if super::overwrite::finish_cancel(draft, attempt.job) {
        return Ok(());
    }
    let counts = |job: &&Job| job.attempt == Some(token) || mutant::is_on(Mutant::TokenNotCompared);
    let Some(job) = state.jobs.get(&attempt.job).filter(counts) else {
        if let Some(volume) = attempt.written().find_map(|id| state.volumes.get(&id)).filter(|_| attempt.fenced) {
            draft.emit(StaleWriteRefused { domain: volume.domain, host, token: token.0, job: Some(attempt.job) });
        }
        return Ok(());
    };
    let (step, remaining) = job.steps.split_first().ok_or(Rejection::StaleReport)?;
    let next = match (outcome, step) {
        (Outcome::Done { sizes, frozen }, _) => {
            CompletedAttempt { job, attempt, token, frozen: *frozen }.apply(draft, step, sizes)
        }
        (Outcome::TooLarge, JobStep::Merge { disk, rounds }) => catch_up(draft, *disk, *rounds),
        (Outcome::Failed(_), JobStep::Merge { disk, .. }) if !state.job_needs_merge(job, *disk) => Ok(Vec::new()),
        (Outcome::Failed(_), _) if !job.must_finish() && !job.is_fetching() => {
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
    match next.map(|next| [&next, remaining].concat()) {
        Ok(steps) if steps.is_empty() => job::end(draft, attempt.job, None),
        Ok(steps) => draft.emit(JobAdvanced { job: attempt.job, steps }),
        Err(why) => job::end(draft, attempt.job, Some(why.job_error())),
    }
    Ok(())
}

/// Adds a new top, so that the old one can be merged while the guest runs. The guest has less time to fill each new
/// top.
fn catch_up(draft: &Draft<'_>, disk: DiskId, rounds: u8) -> RuleResult<Vec<JobStep>> {
    let push = JobStep::Make { volumes: vec![job::layer_on(draft, disk)?], then: StepEffect::Nothing };
    Ok(if rounds < ROUNDS_MAX { vec![push, JobStep::Merge { disk, rounds: rounds + 1 }] } else { Vec::new() })
}

/// A current attempt that has succeeded.
struct CompletedAttempt<'a> {
    job: &'a Job,
    attempt: &'a Attempt,
    token: Seq,
    frozen: bool,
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
        for (volume, bytes) in tasks.iter().filter_map(Task::made).filter_map(|id| Some((id, *sizes.get(&id)?))) {
            change_volume(draft, volume, |known| known.bytes = bytes.min(StoredDisk::MAX_BYTES))?;
        }
        match (step, tasks.last()) {
            (JobStep::Make { then: StepEffect::Stage, .. }, Some(Task::Fill { volume, .. })) => {
                return Ok(vec![JobStep::Overwrite { disk: draft.volume(*volume)?.disk, staged: *volume }]);
            }
            (JobStep::Overwrite { .. } | JobStep::Drain, _) => return Ok(vec![step.clone()]),
            (JobStep::Make { volumes, then }, _) => {
                self.made(draft, volumes, then)?;
                if volumes.iter().any(|volume| matches!(volume.source, Source::Upload(_))) {
                    let project = draft.state.recorded_owner(&OwnedObject::Job(self.attempt.job));
                    crate::decide::quota::check_growth(draft.base.state, &draft.state, project)?;
                }
            }
            (JobStep::Fetch { base, copy }, _) => {
                let by = tasks.iter().filter_map(Task::made).map(|made| (*base, made)).collect();
                return Ok(vec![JobStep::Replace { disk: copy.disk, by }]);
            }
            (JobStep::Move { disk, .. }, _) => {
                let pair =
                    |task: &Task| if let Task::CopyLayer { from, to } = task { Some((*from, *to)) } else { None };
                return Ok(vec![JobStep::Replace { disk: *disk, by: tasks.iter().filter_map(pair).collect() }]);
            }
            (JobStep::Merge { disk, .. }, Some(Task::Commit { child, parent })) => {
                let bytes = draft.volume(*child)?.bytes;
                change_volume(draft, *parent, |parent| parent.bytes = bytes)?;
                let by = BTreeMap::from([(*child, *parent)]);
                if !attempt::rebases(&draft.state, *disk, &by).is_empty() {
                    return Ok(vec![JobStep::Replace { disk: *disk, by }, step.clone()]);
                }
                replace(draft, *disk, &by)?;
                return Ok(vec![step.clone()]);
            }
            (JobStep::Replace { disk, by }, _) => {
                replace(draft, *disk, by)?;
                super::backup::fallback::remove_if_restored(draft, *disk);
                if draft.state.has_unsettled_header(*disk) {
                    return Ok(vec![JobStep::Make {
                        volumes: vec![job::layer_on(draft, *disk)?],
                        then: StepEffect::Nothing,
                    }]);
                }
            }
            (JobStep::Mirror { copies, .. }, _) => {
                return Ok(vec![JobStep::Mirror { copies: copies.clone(), phase: MirrorPhase::Complete }]);
            }
            (JobStep::Delete { .. }, _) => {
                self.attempt.written().for_each(|volume| draft.emit(VolumeRemoved { volume }))
            }
            (JobStep::Merge { .. }, _) if SiteMutant::MergeNeverEnds.is_on() => return Ok(vec![step.clone()]),
            (JobStep::Receive { .. } | JobStep::Merge { .. }, _) => {}
        }
        Ok(Vec::new())
    }

    fn made(&self, draft: &mut Draft<'_>, volumes: &[NewVolume], then: &StepEffect) -> RuleResult {
        let cut_ms = super::backup::group::checkpoint_time(draft.base.state, self.attempt.job, self.token)?;
        let (mut kept, mut memory) = (BTreeMap::new(), None);
        for (new, made) in volumes.iter().zip(self.attempt.tasks.iter().filter_map(Task::made)) {
            match (&new.source, then) {
                (Source::Memory, _) => memory = Some(made),
                (Source::Copy(_), StepEffect::Snapshot { .. }) => drop(kept.insert(new.disk, made)),
                _ => kept.extend(set_top(draft, new.disk, made)?.map(|old| (new.disk, old))),
            }
        }
        let Some(vm) = self.job.vm else { return Ok(()) };
        let known = draft.vm(vm)?;
        let held = draft.state.held_spec(&vm, &known);
        let before = Snapshot {
            name: Snapshot::BEFORE_PREVIEW.to_owned(),
            note: String::new(),
            kind: SnapshotKind::BeforePreview,
            at_ms: cut_ms.unwrap_or_else(|| draft.base.clock_ms()),
            consistency: match (self.job.live || held.is_some(), self.frozen) {
                (false, _) if known.has_shut_down_cleanly() => Consistency::Stopped,
                (true, true) => Consistency::Frozen,
                (false, _) | (true, false) => Consistency::Crash,
            },
            // Saved memory can be restored only with the definition that the guest was running.
            spec: held.filter(|_| memory.is_some()).unwrap_or(&known.spec).clone(),
            volumes: kept,
            memory,
        };
        match then.clone() {
            StepEffect::Snapshot { name, note, kind } => {
                define_snapshot(draft, vm, Snapshot { name, note, kind, ..before })
            }
            StepEffect::Restore { snapshot, preview, memory } => {
                if preview {
                    define_snapshot(draft, vm, before);
                }
                self.restored(draft, vm, snapshot, memory)?;
            }
            StepEffect::Adopt => draft.emit(VmSpecChanged { vm, spec: Arc::new(adopted(&known.spec, volumes)) }),
            StepEffect::Refresh => {
                generation::renew(draft, vm);
                if let Some(member) = draft.state.pool_members.get(&vm).cloned() {
                    let taken = member.taken && known.desired == Desired::Running;
                    draft.emit(PoolMemberChanged {
                        vm,
                        member: PoolMember { taken, fresh_at: draft.base.seq, ..member },
                    });
                    if !taken {
                        pool::revoke_stateless_roles(draft, vm);
                    }
                }
            }
            StepEffect::RenewGeneration => generation::renew(draft, vm),
            StepEffect::Start => {
                super::backup::fallback::create(draft, vm, self.attempt.job, before);
                generation::renew(draft, vm);
                draft.apply_rule(|context| crate::decide::vm::want_running(context, vm))?;
            }
            StepEffect::UpdateStandby => super::backup::standby::update::completed(draft, vm, before)?,
            StepEffect::Nothing | StepEffect::Seal | StepEffect::Stage => {}
        }
        Ok(())
    }

    fn restored(&self, draft: &mut Draft<'_>, vm: VmId, snapshot: SnapshotId, with_memory: bool) -> RuleResult {
        let (known, before) = (draft.snapshot(vm, snapshot)?, draft.vm(vm)?.spec);
        let spec = known.spec_over(&before);
        let spec = Arc::new(super::attach::without_lost_media(&draft.state, &spec).into_definition());
        let Snapshot { name, kind, memory, .. } = known;
        super::attach::disown_replaced(&draft.state, vm, &before, &spec)
            .into_iter()
            .for_each(|event| draft.emit(event));
        if before != spec {
            draft.emit(VmSpecChanged { vm, spec });
        }
        generation::renew(draft, vm);
        let suspension = memory.filter(|_| with_memory).map(|_| self.token.into());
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

fn adopted(spec: &VmSpec, volumes: &[NewVolume]) -> VmSpec {
    let mut spec = spec.clone();
    for (path, _) in places_of(&mut spec) {
        if let Some(new) = volumes.iter().find(|new| matches!(&new.source, Source::Path(disk) if disk.path == *path)) {
            *path = new.disk.path();
        }
    }
    for disk in spec.disks.iter_mut().filter(|disk| DiskId::of_path(&disk.path).is_some()) {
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

fn replace(draft: &mut Draft<'_>, disk: DiskId, by: &BTreeMap<VolumeId, VolumeId>) -> RuleResult {
    for (volume, onto) in attempt::rebases(&draft.state, disk, by) {
        change_volume(draft, volume, |volume| volume.parent = Some(onto))?;
    }
    if let Some(top) = by.get(&draft.top(disk)?.0) {
        set_top(draft, disk, *top)?;
    }
    replace_in_snapshots(draft, by);
    Ok(())
}

pub(super) fn replace_in_snapshots(draft: &mut Draft<'_>, by: &BTreeMap<VolumeId, VolumeId>) {
    // A moved overlay gets its own copies of another disk's volumes. The snapshots of that disk keep the originals.
    let disk_of = |id: &VolumeId| draft.state.volumes.get(id).map(|volume| volume.disk);
    let by: BTreeMap<_, _> =
        by.iter().filter(|(old, new)| disk_of(old) == disk_of(new)).map(|(old, new)| (*old, *new)).collect();
    let snapshots = draft.base.state.snapshots.iter();
    for ((vm, snapshot), known) in snapshots.filter(|(_, it)| it.all_volumes().any(|id| by.contains_key(&id))) {
        let mut definition = known.clone();
        for volume in definition.volumes.values_mut().chain(&mut definition.memory) {
            *volume = by.get(volume).copied().unwrap_or(*volume);
        }
        draft.emit(SnapshotDefined { vm: *vm, snapshot: *snapshot, definition });
    }
}
