//! Executes storage jobs: takes each step from the log, runs its tasks and reports the outcome.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use statemachine::backup::BackupGroupStage;
use statemachine::command::StorageReport;
use statemachine::state::{Disk, VmSpec};
use statemachine::storage::{
    Attempt, DiskContent, Job, JobId, JobStep, MIB, Outcome, Progress, Source, Task, VolumeId, extents,
};
use statemachine::{Seq, State, VmId};
use storage::volumes::Layer;
use storage::work::{JobExecutor, JobPermit};
use storage::{Error, PathContext, Result};

use super::guest::Guest;
use super::{Storage, backup, locked, mirror, write_ahead};
use crate::reconcile::guest_files;
use crate::reconcile::path_binding::PathCheck;
use crate::reconcile::suspension::SavedStateStore;
use crate::text;

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay of a live restore doubles up to this, because its repository may be unreachable for hours.
const FETCH_RETRY_DELAY_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum amount of data copied while a guest's disks are closed.
const CLOSED_DISK_COPY_MAX_BYTES: u64 = 32 * MIB;
/// How long to wait for the metadata to show a volume as unused before it is deleted. On a full file system it cannot
/// be written.
const METADATA_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether the job's next step belongs to this host, and the reachability of its domains is known.
pub(super) fn is_due(storage: &Storage, state: &State, job: &Job) -> bool {
    job.attempt.is_none()
        && !job.waits_for_client()
        && state.worker_host(job) == Some(storage.log.host())
        && job.domains.iter().all(|id| storage.has_probed(state, *id))
        && !state.has_inactive_domain(job)
        && !state.is_queued(job)
}

/// Ends an attempt that has no thread.
pub(super) fn report_interrupted_attempt(storage: &Storage, attempt_id: Seq) {
    storage.log.report_attempt_end(attempt_id, &Outcome::Interrupted);
}

/// Returns when [`Job::is_fetching`] changes, because the thread then needs other claims.
pub(super) fn run_job(storage: &Storage, id: JobId, is_fetching: bool) {
    let (log, mut delay) = (&storage.log, RETRY_DELAY);
    loop {
        let fold = log.fold();
        let job = fold.state.jobs.get(&id).filter(|job| job.is_fetching() == is_fetching);
        let Some(job) = job.filter(|job| is_due(storage, &fold.state, job)) else { return };
        let Ok(token) = log.report_blocking(StorageReport::RequestAttempt { job: id }) else {
            log.sleep_unless_shutdown(RETRY_DELAY / 4);
            return;
        };
        let Some(attempt) = log.fold().state.attempts.get(&token).cloned() else { return };
        let guest = job.vm.zip(attempt.epoch).map(|(vm, epoch)| Guest::of(storage, vm, epoch));
        let run =
            AttemptRunner { storage, attempt_id: token, vm: job.vm, guest, reported_at: Cell::new(Instant::now()) };
        let outcome = match run.run_tasks(&attempt) {
            Ok(outcome) => outcome,
            Err(Error::Interrupted) => Outcome::Interrupted,
            Err(why) => {
                tracing::warn!(job = %id, %token, subject = job.subject, "storage work failed: {why}");
                // Name the host, because the user may be connected to another one.
                let host = fold.state.hosts.get(&log.host()).filter(|_| !matches!(why, Error::Rejected(_)));
                let host_message = host.map(|host| statemachine::reasons::failed_on_host(&host.name, &why));
                Outcome::Failed(text::detail(&host_message.unwrap_or_else(|| why.to_string())))
            }
        };
        log.report_attempt_end(token, &outcome);
        run.clean_up();
        if matches!(outcome, Outcome::Interrupted | Outcome::Failed(_))
            && log.fold().state.jobs.contains(&id)
            && !log.sleep_unless_shutdown(delay)
        {
            return;
        }
        if is_fetching {
            delay = FETCH_RETRY_DELAY_MAX.min(2 * delay);
        }
    }
}

/// One attempt.
pub(super) struct AttemptRunner<'a> {
    storage: &'a Storage,
    attempt_id: Seq,
    vm: Option<VmId>,
    guest: Option<Guest<'a>>,
    reported_at: Cell<Instant>,
}

/// Checks that the attempt with this token may write now.
pub(super) fn check_attempt_current(storage: &Storage, attempt_id: Seq) -> Result {
    let is_current = storage.log.is_current() && storage.log.fold().state.current_attempt(attempt_id).is_some();
    is_current.ok_or(Error::Interrupted)
}

impl JobPermit for AttemptRunner<'_> {
    fn state(&self) -> State {
        self.storage.log.fold().state.clone()
    }

    fn report_progress(&self, progress: Progress) -> Result {
        let log = &self.storage.log;
        if progress.total_bytes > 0 && self.reported_at.get().elapsed() >= PROGRESS_INTERVAL {
            self.reported_at.set(Instant::now());
            // Do not wait for the report, because this thread must stop its child process when the lease expires.
            log.runtime.spawn(log.clone().report(StorageReport::Progress { attempt_id: self.attempt_id, progress }));
        }
        check_attempt_current(self.storage, self.attempt_id)
    }

    fn grow_volume(&self, volume: VolumeId, bytes: u64) -> Result {
        match self.state().volumes.get(&volume).is_some_and(|it| extents::total_bytes(&it.extents) >= bytes) {
            true => Ok(()),
            false => self
                .storage
                .log
                .report_blocking(StorageReport::RequestExtend { volume, bytes })
                .and_then(|_| self.check_merge_allowed()),
        }
    }
}

impl AttemptRunner<'_> {
    fn run_tasks(&self, attempt: &Attempt) -> Result<Outcome> {
        let work = JobExecutor { volumes: &self.storage.volumes, permit: self };
        match self.state().current_attempt(self.attempt_id).map(|(_, job)| job.mirror().is_some()) {
            Some(true) => {
                let done = Outcome::Done { sizes: BTreeMap::new(), frozen: false };
                mirror::receive(self.storage, self.attempt_id)?;
                // The guest is paused now. The mirror has set each file's size and allocation, and checked each write.
                return attempt.written_volumes().try_for_each(|volume| work.check_format(volume)).map(|()| done);
            }
            Some(false) => {}
            None => return Ok(Outcome::Interrupted),
        }
        if let Some(guest) = self.guest.as_ref().filter(|_| !attempt.tasks.is_empty()) {
            guest.check_protocol()?;
            guest.wait_for_resume()?;
            guest.reopen_and_thaw();
        }
        match attempt.tasks.last() {
            Some(Task::Delete(volume)) => self.wait_for_metadata(*volume)?,
            // These can take long, so they are done before a guest's disks are closed.
            Some(Task::Commit { child, parent }) => {
                self.check_merge_allowed()?;
                work.extend_for_commit(*child, *parent)?;
                work.restore_preallocation(*parent)?;
            }
            _ => {}
        }
        // Before the first step of a live move, after which the disk needs both domains.
        if let Some(JobStep::Move { disk, domain }) =
            self.state().jobs.get(&attempt.job).and_then(|job| job.steps.get(1))
        {
            work.check_move(*disk, *domain)?;
        }
        if let Some(job) = self.state().jobs.get(&attempt.job) {
            backup::mounts::check_copies_fit(self.storage, &work, job)?;
        }
        let (mut sizes, mut frozen) = (BTreeMap::new(), false);
        for task in &attempt.tasks {
            check_attempt_current(self.storage, self.attempt_id)?;
            match task {
                Task::Fill { volume, source } => {
                    sizes.extend(self.fill(&work, *volume, source)?.map(|bytes| (*volume, bytes)));
                    if self.state().tpm_resets.contains(&attempt.job) {
                        work.erase_tpm_state(*volume)?;
                    }
                }
                Task::Convert { from, image, to } => drop(sizes.insert(*to, work.convert(*from, image, *to)?)),
                Task::Seal(volumes) => work.seal(volumes)?,
                Task::CopyLayer { from, to } => work.copy_layer(*from, *to)?,
                Task::CheckWrittenSize(top)
                    if work.used_bytes(*top)?.max(self.guest()?.written_bytes(*top)?) > CLOSED_DISK_COPY_MAX_BYTES =>
                {
                    return Ok(Outcome::TooLarge);
                }
                Task::CheckWrittenSize(_) => {}
                Task::CloseDisks { disks, freeze } => {
                    backup::group::synchronize(self.storage, self.attempt_id, BackupGroupStage::Ready)?;
                    frozen = self.guest()?.close_disks(disks, *freeze)?;
                    backup::group::synchronize(self.storage, self.attempt_id, BackupGroupStage::Held)?;
                    // The guest's next flush may go to another file.
                    disks
                        .iter()
                        .filter_map(|disk| self.state().disks.get(disk)?.top)
                        .try_for_each(|top| work.sync(top))?;
                }
                Task::Commit { child, parent } => work.commit(*child, *parent)?,
                Task::Rebase { volume, onto } => work.rebase(*volume, *onto)?,
                Task::LoadMemory(volume) => self.load_memory(&work, *volume)?,
                Task::Delete(volume) => work.delete(*volume)?,
                // An upload request performs this task.
                Task::Receive(_) => return Ok(Outcome::Interrupted),
            }
            work.check_result(task, &sizes)?;
        }
        // A stopped VM has no disks to close. Its job keeps it from starting.
        backup::group::synchronize(self.storage, self.attempt_id, BackupGroupStage::Ready)?;
        backup::group::synchronize(self.storage, self.attempt_id, BackupGroupStage::Held)?;
        Ok(Outcome::Done { sizes, frozen })
    }

    fn guest(&self) -> Result<&Guest<'_>> {
        self.guest.as_ref().ok_or(Error::Interrupted)
    }

    /// Fills a volume, and returns its size if the log did not have it.
    fn fill(&self, work: &JobExecutor<'_>, volume: VolumeId, source: &Source) -> Result<Option<u64>> {
        match source {
            Source::Zeros => work.create_empty(volume).map(|()| None),
            Source::Overlay(parent) => {
                // Also proves that the backup still exists, now that the log protects it, before any top is replaced.
                self.state().backup_volumes.get(parent).map_or(Ok(()), |it| backup::mounts::mount(self.storage, it))?;
                work.create_overlay(volume, *parent).map(Some)
            }
            Source::Unwritten | Source::Upload(_) | Source::Staged(_) => work.create_unwritten(volume).map(|_| None),
            Source::Copy(from) => work.copy(*from, volume).map(Some),
            Source::Layer(from) => work.copy_overlay(*from, volume).map(|()| None),
            Source::Path(disk) => {
                self.check_binding(disk)?;
                match self.is_new_variables(volume, disk) {
                    true => work.create_empty(volume).map(|()| None),
                    false => self.adopt(work, disk, volume).map(Some),
                }
            }
            Source::Changes(it) => backup::restore(self.storage, work, volume, &it.to, Some(&it.base)).map(|()| None),
            Source::Memory => self.guest()?.save(&work.create_unwritten(volume)?.path, self).map(Some),
            Source::Backup(source) => backup::restore(self.storage, work, volume, source, None).map(|()| None),
        }
    }

    /// An adoption runs on the host that got the request, which may have another file than the VM has written.
    fn check_binding(&self, disk: &Disk) -> Result {
        let (Some(vm), Storage { log, config, .. }) = (self.vm, self.storage) else { return Ok(()) };
        let (spec, _runtime) = (VmSpec { disks: vec![disk.clone()], ..VmSpec::default() }, log.runtime.enter());
        PathCheck::new(&*log.cluster, &config.allowed_paths, vm).before_open(&spec).map_err(Error::Rejected)
    }

    /// Whether these are the not yet created UEFI variables of a VM that has never run.
    fn is_new_variables(&self, volume: VolumeId, file: &Disk) -> bool {
        let state = self.state();
        let content = state.volumes.get(&volume).and_then(|it| state.disks.get(&it.disk)).map(|disk| disk.content);
        content == Some(DiskContent::Variables)
            && !self.vm.is_some_and(|vm| state.has_run(vm))
            && !std::path::Path::new(&file.path).exists()
    }

    /// Imports a disk from a path. Only paths that a guest of this host may use are accepted.
    fn adopt(&self, work: &JobExecutor<'_>, disk: &Disk, volume: VolumeId) -> Result<u64> {
        let config = guest_files::disk_config(disk, &self.storage.config.allowed_paths)
            .map_err(|why| Error::Rejected(why.to_string()))?;
        vmm_control::image::validate_images(&config, true).map_err(|why| Error::Rejected(why.to_string()))?;
        let _read_lock = vmm_control::lock::open(&config.path, false, vmm_control::lock::LockMode::Read)
            .io_context("open", &config.path)?;
        let backing_layers = config.backing.into_iter().map(|image| Layer { path: image.path, format: image.format });
        work.adopt(
            &[Layer { path: config.path, format: config.format }].into_iter().chain(backing_layers).collect::<Vec<_>>(),
            volume,
        )
    }

    fn suspended_guests(&self) -> SavedStateStore {
        SavedStateStore::new(self.storage.config.suspended_dir())
    }

    fn load_memory(&self, work: &JobExecutor<'_>, volume: VolumeId) -> Result {
        let path = self.suspended_guests().path(self.vm.ok_or(Error::Interrupted)?, self.attempt_id.into());
        self.suspended_guests().create_dir().io_context("create", &path)?;
        work.export_to_file(volume, &path)
    }

    /// If this attempt merges, waits until the metadata allows it and lists all current extents of the parent.
    fn check_merge_allowed(&self) -> Result {
        let state = self.state();
        if let Some(Task::Commit { child, parent }) =
            state.attempts.get(&self.attempt_id).and_then(|it| it.tasks.last())
        {
            write_ahead::wait_for_merge_metadata(&self.storage.volumes, &state, *child, *parent)?;
        }
        check_attempt_current(self.storage, self.attempt_id)
    }

    fn wait_for_metadata(&self, volume: VolumeId) -> Result {
        let (domain, is_file) =
            self.state().volumes.get(&volume).map(|it| (it.domain, it.extents.is_empty())).ok_or(Error::Interrupted)?;
        let is_behind =
            || locked(&self.storage.health).get(&domain).is_none_or(|health| health.metadata_seq < self.attempt_id);
        let started = Instant::now();
        while is_behind()
            && started.elapsed() < METADATA_TIMEOUT
            && self.storage.log.sleep_unless_shutdown(POLL_INTERVAL)
        {}
        (is_file || !is_behind()).ok_or(Error::Interrupted)
    }

    /// Cleans up after the log has recorded the outcome.
    fn clean_up(&self) {
        self.guest.iter().for_each(Guest::reopen_and_thaw);
        let is_unused = |vm: &VmId| self.state().suspensions.get(vm).is_none_or(|it| it.id != self.attempt_id.into());
        if let Some(vm) = self.vm.filter(|vm| is_unused(vm) && !self.state().attempts.contains(&self.attempt_id)) {
            // This file exists only after a restore with memory that did not take effect.
            let _ = std::fs::remove_file(self.suspended_guests().path(vm, self.attempt_id.into()));
        }
    }
}
