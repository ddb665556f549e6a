//! Creation and completion of storage jobs. Locks are part of the job, so they cannot outlive it.

use std::collections::{BTreeMap, BTreeSet};

use super::RuleResult;
use super::draft::{Draft, state_error};
use crate::decide::context::{check_no_disk_error, migration_in_progress, or_not_found, wrong_state};
use crate::decide::{Context, suspension, validate};
use crate::event::{AttemptEnded, AttemptFenced, DiskRemoved, Event, JobEnded, JobOrdered, TemplateRemoved, VmDeleted};
use crate::ids::{HostId, VmId};
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::State;
use crate::storage::{
    Allocation, DiskId, DomainId, DomainStatus, Job, JobId, JobKind, JobProduct, JobStep, NewVolume, Progress, Source,
    StepEffect, exclusive_disks_of, format_size,
};

/// A job that has not been submitted yet.
pub(super) struct JobRequest(pub(super) Job);

impl JobRequest {
    pub(super) fn new(kind: JobKind, subject: &str) -> JobRequest {
        JobRequest(Job {
            kind,
            subject: subject.to_owned(),
            vm: None,
            live: false,
            host: None,
            locks: BTreeSet::new(),
            domains: BTreeSet::new(),
            steps: Vec::new(),
            product: None,
            created_ms: 0,
            attempt: None,
            progress: Progress::default(),
            last_error: None,
        })
    }

    /// A job on the disks of a VM. Fails if another operation is about to change them.
    pub(super) fn on_vm(draft: &Draft<'_>, kind: JobKind, id: VmId) -> RuleResult<JobRequest> {
        let (vm, state) = (draft.vm(id)?, &draft.state);
        super::attach::check_idle(state, id, &vm)?;
        suspension::check_not_suspending(&draft.context(), id, &vm)?;
        if state.migrations.contains(&id) {
            return Err(migration_in_progress(&vm));
        }
        let frees_space = matches!(kind, JobKind::Move | JobKind::Merge) && state.is_paused_for_space(id, &vm);
        if !frees_space && !state.is_in_steady_state(id, &vm) {
            check_no_disk_error(&vm)?;
            let why = reasons::vm_in_transition(&vm.name);
            return Err(wrong_state(&vm, why));
        }
        let locks = state.specs_of(&id, &vm).flat_map(exclusive_disks_of).collect();
        Ok(JobRequest(Job { vm: Some(id), live: vm.permit.is_some(), locks, ..JobRequest::new(kind, &vm.name).0 }))
    }

    /// A job on one disk. A guest may keep using the disk if it has exclusive access.
    pub(super) fn on_disk(draft: &Draft<'_>, kind: JobKind, id: DiskId) -> RuleResult<JobRequest> {
        let (disk, state) = (draft.disk(id)?, &draft.state);
        check_unlocked(state, id)?;
        let mut request = JobRequest::new(kind, &disk.name);
        for (vm, stored_vm) in state.vms_using_disk(id) {
            if state.specs_of(&vm, stored_vm).flat_map(exclusive_disks_of).any(|own_disk| own_disk == id) {
                request = JobRequest(Job { subject: disk.name.clone(), ..JobRequest::on_vm(draft, kind, vm)?.0 });
            } else if state.active_or_suspended_spec(&vm, stored_vm).is_some() {
                let why = reasons::disk_shared_with_running_vm(&stored_vm.name);
                return Err(state_error(EntityKind::Disk, &disk.name, why));
            }
        }
        request.0.locks.insert(id);
        Ok(request)
    }

    pub(super) fn add_step(mut self, step: JobStep) -> JobRequest {
        self.0.steps.push(step);
        self
    }

    pub(super) fn create_volumes(mut self, volumes: Vec<NewVolume>, effect: StepEffect) -> JobRequest {
        self.0.locks.extend(volumes.iter().map(|new_volume| new_volume.disk));
        self.add_step(JobStep::CreateVolumes { volumes, effect })
    }

    /// Also the last step of every job that pauses a guest's disks, so that they are resumed by the time the job ends.
    pub(super) fn merge(self, disks: impl IntoIterator<Item = DiskId>) -> JobRequest {
        disks.into_iter().fold(self, |request, disk| request.add_step(JobStep::Merge { disk, rounds: 0 }))
    }

    /// The job's id is the seq of this batch.
    pub(super) fn submit(self, draft: &mut Draft<'_>) -> RuleResult {
        let JobRequest(mut job) = self;
        if draft.state.jobs.len() >= Job::MAX {
            return Err(validate::invalid("job", reasons::too_many_jobs(&Job::MAX)));
        }
        job.locks.iter().try_for_each(|disk| check_unlocked(&draft.state, *disk))?;
        super::backup::live::check_job(&draft.state, &job)?;
        crate::decide::vm_import::check_job(&draft.state, &job)?;
        super::encryption::encrypt_new_disks(draft, &job);
        super::encryption::check_key_copies(draft, &job)?;
        let bytes_by_domain = required_space(&draft.state, &job);
        job.domains.extend(involved_domains(&draft.state, &job).into_iter().chain(bytes_by_domain.keys().copied()));
        job.created_ms = draft.base.clock_ms();
        job.host =
            job.host.or_else(|| job.domains.iter().find_map(|id| draft.state.domains.get(id)?.location.local_host()));
        // No domain selects a host if the VM has no stored disk, or has lost all of them.
        if job.domains.is_empty() && !job.live {
            job.host.get_or_insert(draft.base.request.origin);
        }
        for id in &job.domains {
            let worker = match job.mirror() {
                // Each host uses its own local domains, and the target has to reach the shared ones.
                Some(_) => draft.domain(*id)?.location.local_host().or(job.host),
                None => draft.state.worker_host(&job),
            };
            check_domain(draft, *id, worker, bytes_by_domain.get(id).copied())?;
        }
        draft.emit(JobOrdered { job: JobId(draft.base.seq.0), definition: Box::new(job) });
        Ok(())
    }
}

/// Checks that the domains can take these volumes now.
pub(super) fn check_space(draft: &Draft<'_>, volumes: Vec<NewVolume>) -> RuleResult {
    let JobRequest(job) = JobRequest::new(JobKind::Create, "").create_volumes(volumes, StepEffect::Nothing);
    required_space(&draft.state, &job)
        .into_iter()
        .try_for_each(|(domain, bytes)| check_domain(draft, domain, None, Some(bytes)))
}

/// The space that a job is known to need on each domain on which it creates volumes.
fn required_space(state: &State, job: &Job) -> BTreeMap<DomainId, u64> {
    let allocated_bytes = |new: &NewVolume| {
        let is_block = state.domains.get(&new.domain).is_some_and(|domain| domain.location.is_block());
        let is_fully_allocated = new.allocation == Allocation::Preallocated
            || new.allocation == Allocation::Sparse && (is_block || state.must_encrypt(new.disk, new.domain));
        if is_fully_allocated { new.bytes } else { 0 }
    };
    let mut bytes_by_domain = BTreeMap::new();
    for step in &job.steps {
        match step {
            JobStep::CreateVolumes { volumes, .. } => {
                volumes.iter().for_each(|new| *bytes_by_domain.entry(new.domain).or_default() += allocated_bytes(new))
            }
            JobStep::Fetch { copy, .. } => *bytes_by_domain.entry(copy.domain).or_default() += allocated_bytes(copy),
            JobStep::Move { domain, .. } => drop(bytes_by_domain.entry(*domain).or_default()),
            JobStep::Mirror { copies, .. } => {
                bytes_by_domain.extend(copies.iter().filter_map(|copy| Some((state.volumes.get(&copy.to)?.domain, 0))));
            }
            _ => {}
        }
    }
    bytes_by_domain
}

fn involved_domains(state: &State, job: &Job) -> BTreeSet<DomainId> {
    let mut domains = state.domains_of_disks(job.locks.iter().copied());
    let source_volumes = job.source_volumes().into_iter().filter_map(|source| state.backing_chain(source)).flatten();
    domains.extend(source_volumes.map(|(_, volume)| volume.domain));
    if let [JobStep::Delete { volumes }] = &job.steps[..] {
        domains.extend(volumes.iter().filter_map(|id| Some(state.volumes.get(id)?.domain)));
    }
    domains
}

fn check_domain(draft: &Draft<'_>, id: DomainId, worker: Option<HostId>, needed_bytes: Option<u64>) -> RuleResult {
    let (domain, state) = (draft.domain(id)?, &draft.state);
    let reject = |why: String| Err(state_error(EntityKind::Domain, &domain.name, why));
    let status = state.domain_status(id, &domain);
    if status != DomainStatus::Active {
        return reject(reasons::domain_unavailable(&format!("{status:?}"), &domain.name));
    }
    if let Some((host, why)) =
        worker.and_then(|host| Some((state.hosts.get(&host)?, state.domain_access_error(id, host)?)))
    {
        return reject(reasons::job_host_unusable(&host.name, &why));
    }
    match needed_bytes.and_then(|needed_bytes| Some((needed_bytes, state.domain_space(id)?))) {
        Some((needed_bytes, space))
            if space.free_bytes.saturating_sub(needed_bytes) <= domain.critical_threshold_bytes(space) =>
        {
            let why = reasons::domain_space_critical(
                &format_size(space.free_bytes),
                &format_size(domain.critical_threshold_bytes(space)),
            );
            reject(if needed_bytes == 0 { why } else { reasons::space_needed(&format_size(needed_bytes), &why) })
        }
        _ => Ok(()),
    }
}

/// An empty overlay on the disk's top, which becomes read-only.
pub(super) fn new_overlay(draft: &Draft<'_>, disk: DiskId) -> RuleResult<NewVolume> {
    let (top, volume) = draft.top_volume(disk)?;
    Ok(NewVolume {
        disk,
        domain: volume.domain,
        allocation: Allocation::Thin,
        bytes: volume.bytes,
        source: Source::Overlay(top),
    })
}

pub(super) fn check_unlocked(state: &State, disk: DiskId) -> RuleResult {
    match state.job_of_disk(disk).zip(state.disks.get(&disk)) {
        Some((job, disk)) => Err(state_error(EntityKind::Disk, &disk.name, busy_message(state, job))),
        None => Ok(()),
    }
}

/// The owner of the source reads this, and must not learn the name of a copy in another project.
pub(super) fn busy_message(state: &State, (id, job): (JobId, &Job)) -> String {
    match copies_between_projects(state, job) {
        true => reasons::job_in_progress(&id, &job.kind.name()),
        false => reasons::job_in_progress(&id, &format!("{} {}", job.kind.name(), job.subject)),
    }
}

fn copies_between_projects(state: &State, job: &Job) -> bool {
    let source_disks = job.source_volumes().into_iter().filter_map(|id| Some(state.volumes.get(&id)?.disk));
    let objects =
        job.locks.iter().copied().chain(source_disks).map(OwnedObject::Disk).chain(job.vm.map(OwnedObject::Vm));
    let product = job.product.map(|product| match product {
        JobProduct::Vm(vm) => OwnedObject::Vm(vm),
        JobProduct::Disk(disk) => OwnedObject::Disk(disk),
        JobProduct::Template(_) => OwnedObject::template(&job.subject),
    });
    let Some(product_owner) = product.and_then(|it| state.owner_of(&it)) else { return false };
    objects.filter_map(|it| state.owner_of(&it)).any(|owner| owner != product_owner)
}

/// Ends the job immediately. A running attempt becomes stale, and its host stops it.
pub(super) fn cancel(draft: &mut Draft<'_>, id: JobId) -> RuleResult {
    if draft.state.ended_jobs.contains(&id) {
        return Ok(());
    }
    if or_not_found(draft.state.jobs.get(&id), EntityKind::Job, id)?.is_uncancelable() {
        return Err(state_error(EntityKind::Job, &id.to_string(), reasons::JOB_SWITCHING_VOLUMES));
    }
    if !super::overwrite::try_defer_cancel(draft, id) {
        end(draft, id, Some(reasons::JOB_CANCELED.to_owned()));
    }
    Ok(())
}

/// Whether one of the job's disks is still incomplete.
pub(super) fn is_creating(state: &State, job: &Job) -> bool {
    job.kind == JobKind::Upload || job.locks.iter().any(|id| state.disks.get(id).is_some_and(|disk| disk.top.is_none()))
}

pub(super) fn end(draft: &mut Draft<'_>, id: JobId, failure: Option<String>) {
    let Some(job) = draft.state.jobs.get(&id).cloned() else { return };
    // A failure in the final merge does not invalidate what the job has created.
    let needs_rollback = failure.is_some() && is_creating(&draft.state, &job);
    draft.emit(JobEnded { job: id, kind: job.kind, subject: job.subject.clone(), vm: job.vm, failure });
    if !needs_rollback {
        return;
    }
    for disk in job.locks {
        let is_product = job.product == Some(JobProduct::Disk(disk));
        if let Some(stored_disk) = draft.disk(disk).ok().filter(|stored_disk| is_product || stored_disk.top.is_none()) {
            draft.emit(DiskRemoved { disk, name: stored_disk.name });
        }
    }
    match job.product {
        Some(JobProduct::Vm(vm)) => draft.emit(VmDeleted { vm }),
        Some(JobProduct::Template(template)) => draft.emit(TemplateRemoved { template, name: job.subject }),
        Some(JobProduct::Disk(_)) | None => {}
    }
}

/// Fences the attempts of a host that is proven to have stopped, so that other hosts can take over its jobs.
pub(in crate::decide) fn fence_attempts(state: &State, host: HostId) -> impl Iterator<Item = Event> {
    let host_attempts = state.attempts.iter().filter(move |(_, attempt)| attempt.host == host && !attempt.fenced);
    host_attempts.map(move |(attempt_id, attempt)| AttemptFenced { job: attempt.job, token: *attempt_id, host }.into())
}

/// Ends the attempts and jobs of a host that is permanently removed from the site.
pub(in crate::decide) fn host_removal_events(context: &Context<'_>, host: HostId) -> RuleResult<Vec<Event>> {
    let decided = Draft::decide(context, |draft| {
        for (attempt_id, attempt) in context.state.attempts.iter().filter(|(_, attempt)| attempt.host == host) {
            draft.emit(AttemptEnded { job: attempt.job, token: *attempt_id, host, failure: None });
            super::overwrite::try_finish_cancel(draft, attempt.job);
        }
        for (id, _) in context.state.jobs.iter().filter(|(_, job)| job.host == Some(host)) {
            end(draft, *id, Some(reasons::JOB_HOST_REMOVED.to_owned()));
        }
        Ok(())
    });
    decided.map(|decided| decided.events)
}
