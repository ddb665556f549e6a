//! Long-running storage operations. A [`Job`] is a list of [`JobStep`]s. A host claims the next step, and the log
//! records an [`Attempt`]: the [`Task`]s to run, on volumes that are allocated for this attempt alone. The seq of that
//! batch is its fencing token.
//!
//! Only the report of a job's current attempt has any effect. An attempt whose host was fenced stays in the state until
//! that host reports its end, so that the volumes it might still write are not reused (S1).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    Allocation, DiskId, DomainId, DomainPhase, JobId, MIRROR_LEVEL, MirrorPhase, SnapshotId, SnapshotKind, TemplateId,
    VolumeCopy, VolumeId, disks_of,
};
use crate::ids::{Epoch, HostId, Seq, VmId};
use crate::state::{Disk, GuestStatus, State, SuspensionPhase, Vm};

pub(crate) const SPARSIFY_LEVEL: u32 = 13;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Job {
    pub kind: JobKind,
    /// The name of the job's object.
    pub subject: String,
    /// The VM, which cannot start or migrate during the job. While its guest runs, the guest's host runs the job.
    pub vm: Option<VmId>,
    /// Whether the guest was running when the job was ordered.
    pub live: bool,
    /// The only host that can run the job, if there is such a restriction.
    pub host: Option<HostId>,
    /// The locked disks. No other operation can use them, and no guest with one of them can start.
    pub locks: BTreeSet<DiskId>,
    pub domains: BTreeSet<DomainId>,
    /// The remaining steps.
    pub steps: Vec<JobStep>,
    /// The object that the job creates. It is removed if the job fails, as are incomplete disks.
    pub product: Option<JobProduct>,
    #[serde(rename = "ordered_ms")]
    pub created_ms: u64,
    /// The token of the current attempt.
    pub attempt: Option<Seq>,
    /// The progress of the current step.
    pub progress: Progress,
    /// The error of the last attempt, for a step that is retried until it succeeds.
    #[serde(rename = "trouble")]
    pub last_error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    Create,
    Upload,
    Adopt,
    Copy,
    Move,
    Resize,
    Snapshot,
    Restore,
    Merge,
    Template,
    Clone,
    /// Deletes the unused volumes of a domain.
    Cleanup,
    /// Merges what a backup checkpoint has left. It is canceled for a start or a migration of its VM. Level 12.
    CheckpointMerge,
    /// Copies the data of a backup underneath a guest that already runs from it. Level 12.
    LiveRestore,
    /// Takes writes for an existing disk. Level 12.
    Overwrite,
    /// Rewrites the top of a stopped disk without its zeros. Level 13.
    Sparsify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Product)]
#[serde(rename = "Product")]
pub enum JobProduct {
    Disk(DiskId),
    Vm(VmId),
    Template(TemplateId),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = JobProgress)]
pub struct Progress {
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// A part of a job whose result is committed atomically in one batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = JobStep)]
#[serde(rename = "Step")]
pub enum JobStep {
    /// Create new top volumes for disks.
    #[serde(rename = "make")]
    CreateVolumes {
        volumes: Vec<NewVolume>,
        #[serde(rename = "then")]
        effect: StepEffect,
    },
    /// A client uploads to the disk's top volume, through any host.
    Receive {
        disk: DiskId,
    },
    /// Copy the disk's volumes to another domain.
    Move {
        disk: DiskId,
        domain: DomainId,
    },
    /// Merge the disk's unreferenced layers. `rounds` counts how often the merge failed to catch up with the guest's
    /// writes.
    Merge {
        disk: DiskId,
        rounds: u8,
    },
    /// Replace volumes with others of the same content. Headers change in place, so this step is always finished and
    /// never undone.
    Replace {
        disk: DiskId,
        #[serde(rename = "by")]
        replacements: BTreeMap<VolumeId, VolumeId>,
    },
    Delete {
        volumes: Vec<VolumeId>,
    },
    /// The target of a live migration copies the guest's local volumes. It has one attempt, because the record of what
    /// the guest wrote meanwhile does not survive it.
    Mirror {
        copies: Vec<VolumeCopy>,
        phase: MirrorPhase,
    },
    /// Copy the backup volume `base` from its repository. Retried until it succeeds or is canceled. Level 12.
    Fetch {
        base: VolumeId,
        copy: NewVolume,
    },
    /// A client writes to `staged` until it commits the job: a raw copy of the disk, or from level 13 an image file or
    /// the disk's top. Level 12.
    Overwrite {
        disk: DiskId,
        staged: VolumeId,
    },
    /// The job was canceled during a write to the disk's top, and ends with that write. Level 13.
    Drain,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NewVolume {
    pub disk: DiskId,
    pub domain: DomainId,
    pub allocation: Allocation,
    /// The minimum size. The size of an image is known only after a host has inspected it.
    pub bytes: u64,
    pub source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = VolumeSource)]
pub enum Source {
    Zeros,
    /// No initial content: the volume is fully written before it is read.
    Unwritten,
    /// An empty overlay on this volume.
    #[serde(rename = "over")]
    Overlay(VolumeId),
    /// A flattened copy of this volume and its backing chain.
    Copy(VolumeId),
    /// The file that was uploaded to the disk's top volume.
    Upload(Image),
    /// A file or device of the host.
    Path(Box<Disk>),
    /// The memory of the running guest.
    Memory,
    /// Level 12.
    Backup(Box<BackupSource>),
    /// Level 12.
    Changes(Box<BackupChanges>),
    /// The image file of an overwrite. Level 13.
    Staged(Box<super::StagedImage>),
    /// A copy of this overlay alone, on the same parent. Level 13.
    Layer(VolumeId),
}

impl JobStep {
    /// The highest feature level of the steps and of their disk definitions.
    pub(crate) fn required_feature_level(steps: &[JobStep]) -> u32 {
        let volumes = steps.iter().flat_map(|step| match step {
            JobStep::CreateVolumes { volumes, .. } => &volumes[..],
            JobStep::Fetch { copy, .. } => std::slice::from_ref(copy),
            _ => &[],
        });
        let drain_level = steps.contains(&JobStep::Drain).then_some(super::OVERWRITE_MODE_LEVEL);
        volumes.map(|new| new.source.required_feature_level()).chain(drain_level).max().unwrap_or(1)
    }
}

/// One disk of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSource {
    pub repository: String,
    pub backup: String,
    /// The id that the disk had when it was backed up.
    pub disk: DiskId,
}

/// An overlay on a volume that equals the backup `base`, with the differences to a later backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupChanges {
    #[serde(rename = "over")]
    pub backing_volume: VolumeId,
    pub base: String,
    pub to: BackupSource,
}

/// An uploaded file, as the client describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = UploadedImage)]
pub struct Image {
    pub format: ImageFormat,
    pub bytes: u64,
    /// In hexadecimal.
    pub sha256: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageFormat {
    Raw,
    Qcow2,
    Vmdk,
    Vhdx,
    Vdi,
    Iso,
}

/// The additional effect of a step that creates new top volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = StepEffect)]
#[serde(rename = "Then")]
pub enum StepEffect {
    Nothing,
    /// The old top volumes become a snapshot of the job's VM. A new volume that is not an overlay belongs to the
    /// snapshot instead of becoming a top.
    Snapshot {
        name: String,
        note: String,
        kind: SnapshotKind,
    },
    Restore {
        snapshot: SnapshotId,
        preview: bool,
        memory: bool,
    },
    /// The VM's definition references the new disks in place of its files.
    Adopt,
    /// Seal the volumes: remove the machine identity from the system on them.
    Seal,
    /// The pool VM is reset to its template.
    Refresh,
    /// The VM gets a new generation ID, because its disks are now older than what the guest last wrote. Level 12.
    RenewGeneration,
    /// The VM gets a new generation ID, and starts. Level 12.
    Start,
    /// The pending update of a standby VM takes effect. Level 12.
    UpdateStandby,
    /// The volume does not become a top, but takes the writes of [`JobStep::Overwrite`]. Level 12.
    Stage,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attempt {
    pub job: JobId,
    pub host: HostId,
    /// The permit of the job's VM.
    pub epoch: Option<Epoch>,
    pub tasks: Vec<Task>,
    /// Whether the host was fenced during the attempt.
    pub fenced: bool,
}

/// An operation that a host runs as part of an attempt, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = StorageTask)]
pub enum Task {
    Fill {
        volume: VolumeId,
        source: Source,
    },
    Convert {
        from: VolumeId,
        image: Image,
        to: VolumeId,
    },
    Receive(VolumeId),
    Seal(Vec<VolumeId>),
    /// Copy a volume byte for byte, except for the name of its backing volume.
    CopyLayer {
        from: VolumeId,
        to: VolumeId,
    },
    /// End the attempt with [`Outcome::TooLarge`] unless little was written to this volume.
    #[serde(rename = "weigh")]
    CheckWrittenSize(VolumeId),
    /// The VMM closes these disks until the log records the result of the attempt.
    #[serde(rename = "hold")]
    CloseDisks {
        disks: Vec<DiskId>,
        freeze: bool,
    },
    /// Write the child's data to the parent, changing only what the child overrides.
    Commit {
        child: VolumeId,
        parent: VolumeId,
    },
    Rebase {
        volume: VolumeId,
        onto: VolumeId,
    },
    /// Turn the volume into the suspend file of a guest on this host, under the attempt's token.
    LoadMemory(VolumeId),
    Delete(VolumeId),
}

/// The result of an attempt, none of whose tasks is still running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done {
        sizes: BTreeMap<VolumeId, u64>,
        frozen: bool,
    },
    TooLarge,
    /// Another attempt may continue the step.
    Interrupted,
    Failed(String),
}

/// The result of a finished job, kept for a while for clients that wait for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedJob {
    pub kind: JobKind,
    pub subject: String,
    pub vm: Option<VmId>,
    #[serde(rename = "ordered_ms")]
    pub created_ms: u64,
    pub ended: Seq,
    pub failure: Option<String>,
}

impl Job {
    /// The most active jobs, and the most finished jobs that are kept.
    pub const MAX: usize = 512;

    /// The volumes that its steps will read.
    pub fn source_volumes(&self) -> Vec<VolumeId> {
        let sources_of_step = |step: &JobStep| match step {
            JobStep::CreateVolumes { volumes, .. } => volumes.iter().filter_map(|new| new.source.volume()).collect(),
            JobStep::Overwrite { staged, .. } => vec![*staged],
            JobStep::Replace { replacements, .. } => replacements.iter().flat_map(|(old, new)| [*old, *new]).collect(),
            JobStep::Mirror { copies, .. } => copies.iter().flat_map(|copy| [copy.from, copy.to]).collect(),
            _ => Vec::new(),
        };
        self.steps.iter().flat_map(sources_of_step).collect()
    }

    pub(crate) fn feature_level(&self) -> u32 {
        let kind_level = match self.kind {
            JobKind::CheckpointMerge | JobKind::LiveRestore => crate::backup::FEATURE_LEVEL,
            JobKind::Overwrite => super::OVERWRITE_LEVEL,
            JobKind::Sparsify => SPARSIFY_LEVEL,
            _ if self.mirror().is_some() => MIRROR_LEVEL,
            _ => super::FEATURE_LEVEL,
        };
        kind_level.max(JobStep::required_feature_level(&self.steps))
    }

    pub fn waits_for_client(&self) -> bool {
        matches!(self.steps.first(), Some(JobStep::Receive { .. } | JobStep::Overwrite { .. }))
    }

    pub fn is_uncancelable(&self) -> bool {
        matches!(self.steps.first(), Some(JobStep::Replace { .. }))
    }

    /// The backups that the job has yet to restore from.
    pub fn backup_sources(&self) -> impl Iterator<Item = &BackupSource> {
        let steps = self.steps.iter();
        let volumes =
            steps.flat_map(|step| if let JobStep::CreateVolumes { volumes, .. } = step { &volumes[..] } else { &[] });
        volumes.filter_map(|new| match &new.source {
            Source::Backup(source) => Some(&**source),
            Source::Changes(changes) => Some(&changes.to),
            _ => None,
        })
    }

    /// The image of an upload job.
    pub fn image(&self) -> Option<&Image> {
        let JobStep::CreateVolumes { volumes, .. } = self.steps.last()? else { return None };
        match &volumes.first()?.source {
            Source::Upload(image) => Some(image),
            _ => None,
        }
    }

    /// The image of an overwrite that takes an image file.
    pub fn staged_image(&self) -> Option<&Image> {
        let JobStep::CreateVolumes { volumes, .. } = self.steps.last()? else { return None };
        match &volumes.first()?.source {
            Source::Staged(staged) => Some(&staged.image),
            _ => None,
        }
    }
}

impl JobKind {
    pub fn name(self) -> String {
        match self {
            JobKind::CheckpointMerge => "merge".to_owned(),
            JobKind::LiveRestore => "live restore".to_owned(),
            _ => format!("{self:?}").to_lowercase(),
        }
    }
}

impl Source {
    fn required_feature_level(&self) -> u32 {
        match self {
            Source::Path(disk) => disk.feature_level(),
            Source::Staged(_) => super::OVERWRITE_MODE_LEVEL,
            Source::Layer(_) => SPARSIFY_LEVEL,
            _ => 1,
        }
    }

    pub(crate) fn volume(&self) -> Option<VolumeId> {
        match self {
            Source::Overlay(volume) | Source::Copy(volume) | Source::Layer(volume) => Some(*volume),
            Source::Changes(changes) => Some(changes.backing_volume),
            Source::Staged(staged) => staged.volume,
            _ => None,
        }
    }
}

impl Task {
    /// The volume that the task creates.
    pub fn created_volume(&self) -> Option<VolumeId> {
        match self {
            Task::Fill { volume: to, .. } | Task::Convert { to, .. } | Task::CopyLayer { to, .. } => Some(*to),
            _ => None,
        }
    }

    /// The volumes that it opens to write.
    pub fn written_volumes(&self) -> Vec<VolumeId> {
        match self {
            Task::Receive(volume) | Task::Rebase { volume, .. } | Task::Delete(volume) => vec![*volume],
            Task::Commit { child, parent } => vec![*child, *parent],
            task => task.created_volume().into_iter().collect(),
        }
    }
}

impl Attempt {
    /// The highest feature level of the disk definitions in its tasks.
    pub(crate) fn required_feature_level(&self) -> u32 {
        let level =
            |task: &Task| if let Task::Fill { source, .. } = task { source.required_feature_level() } else { 1 };
        self.tasks.iter().map(level).max().unwrap_or(1)
    }

    pub fn written_volumes(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.tasks.iter().flat_map(Task::written_volumes)
    }
}

impl State {
    pub fn job_of_disk(&self, disk: DiskId) -> Option<(JobId, &Job)> {
        self.jobs.iter().find(|(_, job)| job.locks.contains(&disk)).map(|(id, job)| (*id, job))
    }

    /// The domains that hold these disks, or will hold them after the moves in progress.
    pub(crate) fn present_and_target_domains(&self, disks: impl Iterator<Item = DiskId>) -> BTreeSet<DomainId> {
        let disks: Vec<_> = disks.collect();
        let moves_disk = |job: &&Job| job.kind == JobKind::Move && disks.iter().any(|disk| job.locks.contains(disk));
        let mut domains = self.domains_of_disks(disks.iter().copied());
        domains.extend(self.jobs.values().filter(moves_disk).flat_map(|job| job.domains.iter().copied()));
        domains
    }

    pub fn job_of_vm(&self, id: VmId, vm: &Vm) -> Option<(JobId, &Job)> {
        let vm_job = self.jobs.iter().find(|(_, job)| job.vm == Some(id)).map(|(id, job)| (*id, job));
        vm_job.or_else(|| self.specs_of(&id, vm).flat_map(disks_of).find_map(|disk| self.job_of_disk(disk)))
    }

    /// The job of the VM, if it may be canceled in favor of a start or a migration. The leader orders it again later.
    pub fn optional_merge_of(&self, id: VmId) -> Option<JobId> {
        let (job, stored_job) = self.job_of_vm(id, self.vms.get(&id)?)?;
        (stored_job.kind == JobKind::CheckpointMerge && !stored_job.is_uncancelable()).then_some(job)
    }

    /// Whether a host is still merging layers of the VM's disks, for example for a job that was just canceled.
    pub fn is_merging(&self, id: VmId) -> bool {
        let is_vm_disk =
            |disk: DiskId| self.vms.get(&id).is_some_and(|vm| disks_of(&vm.spec).any(|vm_disk| vm_disk == disk));
        let mut tasks = self.attempts.values().filter(|attempt| !attempt.fenced).flat_map(|attempt| &attempt.tasks);
        tasks.any(|task| match task {
            Task::Commit { parent, .. } => self.volumes.get(parent).is_some_and(|volume| is_vm_disk(volume.disk)),
            _ => false,
        })
    }

    /// Whether the VM is up or down, and no other operation is changing it or its disks.
    pub(crate) fn is_ready_for_job(&self, id: VmId) -> bool {
        let Some(vm) = self.vms.get(&id) else { return false };
        let is_settled = self.suspensions.get(&id).is_none_or(|it| matches!(it.phase, SuspensionPhase::Suspended(_)));
        self.job_of_vm(id, vm).is_none()
            && is_settled
            && !self.migrations.contains(&id)
            && self.is_in_steady_state(id, vm)
    }

    /// False while the guest starts or stops, is paused on an error, or has a disk hot-plug in progress.
    pub(crate) fn is_in_steady_state(&self, id: VmId, vm: &Vm) -> bool {
        let is_up =
            vm.observed.is_some_and(|observed| matches!(observed.status, GuestStatus::Up | GuestStatus::PausedUser));
        vm.permit.is_none() || is_up && !self.has_pending_disk_hot_plug(id)
    }

    /// Whether the guest is paused because its storage is full, and has no hot-plug in progress. Each retry clears the
    /// fault for a moment, so only another known cause counts against that.
    pub(crate) fn is_paused_for_space(&self, id: VmId, vm: &Vm) -> bool {
        vm.observed.is_some_and(|observed| observed.status == GuestStatus::PausedIo)
            && self.disk_faults.get(&id).is_none_or(|fault| fault.no_space)
            && !self.has_pending_disk_hot_plug(id)
    }

    /// A guest may ignore an unplug request forever, so a NIC must not block its snapshots and backups.
    pub(crate) fn has_pending_disk_hot_plug(&self, id: VmId) -> bool {
        let (Some(plugs), Some(vm)) = (self.hotplugs.get(&id), self.vms.get(&id)) else { return false };
        let mut disks = vm.granted_spec.iter().flat_map(|spec| &spec.disks);
        disks.any(|disk| plugs.plugging.contains(&disk.id) || plugs.unplugging.contains(&disk.id))
    }

    pub(crate) fn has_pending_hot_plug(&self, id: VmId) -> bool {
        // A saved guest records its actual size, and the host that loads it retries the rest.
        let rejected_resize = self.rejected_resize_id(id);
        self.hotplugs.get(&id).is_some_and(|plugs| {
            plugs.plugging.iter().any(|it| Some(it) != rejected_resize.as_ref()) || !plugs.unplugging.is_empty()
        })
    }

    /// Whether the VM must wait for storage work before it gets a permit.
    pub fn waits_for_storage(&self, id: VmId, vm: &Vm) -> bool {
        self.job_of_vm(id, vm).is_some_and(|(_, job)| !job.is_fetching())
            || self.needs_stateless_reset(id)
            || disks_of(&vm.spec).any(|disk| self.has_stale_header_risk(disk))
    }

    /// A fenced host may still write back the qcow2 header of the disk's top as it read it. That would undo a guest's
    /// changes to the header, so the disk gets a new top before a guest opens it.
    pub(crate) fn has_stale_header_risk(&self, disk: DiskId) -> bool {
        self.disks_with_stale_header_risk().any(|it| it == disk)
    }

    pub(crate) fn disks_with_stale_header_risk(&self) -> impl Iterator<Item = DiskId> + '_ {
        let tasks = self.attempts.values().filter(|attempt| attempt.fenced).flat_map(|attempt| &attempt.tasks);
        tasks.filter_map(|task| {
            let Task::Rebase { volume, .. } = task else { return None };
            let disk = self.volumes.get(volume)?.disk;
            (self.disks.get(&disk)?.top == Some(*volume)).then_some(disk)
        })
    }

    /// A move waits for earlier jobs on other disks of its VM, and a complete mirror for the commit of its migration.
    /// A live restore switches volumes only after a starting guest has opened them. A draining job has no work left.
    pub fn is_queued(&self, job: &Job) -> bool {
        let has_earlier_job = || self.jobs.values().find(|it| it.vm == job.vm).is_some_and(|first| first != job);
        let is_starting =
            |vm: &Vm| vm.permit.is_some() && vm.observed.is_none_or(|it| it.status == GuestStatus::PoweringUp);
        match job.mirror() {
            Some((_, phase)) => phase != MirrorPhase::Copying,
            None if job.is_draining() => true,
            // LUNs may have no space for another copy until that of the failed attempt is deleted.
            None if let Some(JobStep::Fetch { copy, .. }) = job.steps.first() => {
                self.domains.get(&copy.domain).is_some_and(|domain| domain.location.is_block())
                    && super::usage::VolumeUsage::from_state(self)
                        .unused_volumes()
                        .map(|(_, volume)| volume)
                        .chain(self.volumes_in_deletion())
                        .any(|volume| volume.disk == copy.disk)
            }
            None if job.kind == JobKind::LiveRestore => {
                job.is_uncancelable() && job.vm.and_then(|vm| self.vms.get(&vm)).is_some_and(is_starting)
            }
            None => job.kind == JobKind::Move && job.vm.is_some() && has_earlier_job(),
        }
    }

    fn volumes_in_deletion(&self) -> impl Iterator<Item = &super::StoredVolume> {
        let tasks = self.attempts.values().filter(|attempt| !attempt.fenced).flat_map(|attempt| &attempt.tasks);
        tasks.filter_map(|task| if let Task::Delete(volume) = task { self.volumes.get(volume) } else { None })
    }

    /// The host that should run the job's next step.
    pub fn worker_host(&self, job: &Job) -> Option<HostId> {
        let guest_host = job.vm.filter(|_| job.mirror().is_none()).and_then(|vm| Some(self.vms.get(&vm)?.permit?.host));
        guest_host.or(job.host).or_else(|| self.metadata_owner(*job.domains.first()?))
    }

    /// Whether a domain of the job is not active. A recovery puts domains into maintenance even if they have jobs.
    pub fn has_inactive_domain(&self, job: &Job) -> bool {
        job.domains.iter().filter_map(|id| self.domains.get(id)).any(|domain| domain.phase != DomainPhase::Active)
    }

    /// The attempt with this token and its job, if it is the job's current attempt.
    pub fn current_attempt(&self, attempt_id: Seq) -> Option<(&Attempt, &Job)> {
        let attempt = self.attempts.get(&attempt_id)?;
        Some((attempt, self.jobs.get(&attempt.job).filter(|job| job.attempt == Some(attempt_id))?))
    }
}
