//! Long work on storage. A [`Job`] says what is wanted, in [`Step`]s. A host takes the next step, and the log answers with an [`Attempt`]: the
//! [`Task`]s to do, on volumes that are allocated for this attempt alone. The seq of that batch is its token.
//!
//! Only the report of the attempt that a job has now changes anything. One whose host was fenced stays in the state all the same, until that
//! host says that it is over: so long nobody else gets what it might still write (S1).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    Allocation, DiskId, DomainId, DomainPhase, JobId, MIRROR_LEVEL, MirrorPhase, SnapshotId, SnapshotKind, TemplateId,
    VolumeCopy, VolumeId, disks_of,
};
use crate::ids::{Epoch, HostId, Seq, VmId};
use crate::state::{Disk, State, Vm};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Job {
    pub kind: JobKind,
    /// The name of what it is about.
    pub subject: String,
    /// It neither starts nor moves meanwhile. While its guest runs, that host works.
    pub vm: Option<VmId>,
    /// That guest ran when this was ordered.
    pub live: bool,
    /// The only one that reaches what it needs.
    pub host: Option<HostId>,
    /// Nothing else is done with these, and no guest that has one starts.
    pub locks: BTreeSet<DiskId>,
    pub domains: BTreeSet<DomainId>,
    /// Those that are left.
    pub steps: Vec<Step>,
    /// It is removed again if the job fails, as are disks that were not made.
    pub product: Option<Product>,
    pub ordered_ms: u64,
    /// The token of the attempt that counts.
    pub attempt: Option<Seq>,
    /// Of the first step.
    pub progress: Progress,
    /// Why the last attempt failed, of a step that is tried until it succeeds.
    pub trouble: Option<String>,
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
    /// Of a domain's volumes that nothing uses.
    Cleanup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Product {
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

/// What becomes true in one batch, or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = JobStep)]
pub enum Step {
    /// Disks get new tops.
    Make {
        volumes: Vec<NewVolume>,
        then: Then,
    },
    /// A client fills the disk's top, through any host.
    Receive {
        disk: DiskId,
    },
    /// The disk's volumes are copied there.
    Move {
        disk: DiskId,
        domain: DomainId,
    },
    /// The disk's volumes are merged until each has a use. A guest that writes too fast for that has won `rounds` times.
    Merge {
        disk: DiskId,
        rounds: u8,
    },
    /// Volumes give way to others that read the same. Headers change in place, so this is finished and never undone.
    Replace {
        disk: DiskId,
        by: BTreeMap<VolumeId, VolumeId>,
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
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NewVolume {
    pub disk: DiskId,
    pub domain: DomainId,
    pub allocation: Allocation,
    /// At least. Of an image, it is known when a host has looked.
    pub bytes: u64,
    pub source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = VolumeSource)]
pub enum Source {
    Zeros,
    /// Nothing: all of it is written before anything is read.
    Unwritten,
    /// An empty layer on this one.
    Over(VolumeId),
    /// What a guest would read of this one and those under it.
    Copy(VolumeId),
    /// The file that was received into the disk's top.
    Upload(Image),
    /// A file or device of the host.
    Path(Box<Disk>),
    /// The running guest.
    Memory,
}

/// A file that is uploaded, as its sender says.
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

/// What else follows from new tops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = StepEffect)]
pub enum Then {
    Nothing,
    /// The old ones are a snapshot of the job's VM. What is no layer is the snapshot's, and no top.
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
    /// The VM names the disks in the place of their paths.
    Adopt,
    /// The system on them loses what tells it from its copies.
    Seal,
    /// The VM is as new in its pool.
    Refresh,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attempt {
    pub job: JobId,
    pub host: HostId,
    /// The permit of the job's VM.
    pub epoch: Option<Epoch>,
    pub tasks: Vec<Task>,
    /// Its host was fenced meanwhile.
    pub fenced: bool,
}

/// What a host does, in order.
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
    /// Byte for byte, but for the name of its parent.
    CopyLayer {
        from: VolumeId,
        to: VolumeId,
    },
    /// Ends the attempt with [`Outcome::TooLarge`] unless little was written to this.
    Weigh(VolumeId),
    /// The guest's process closes these, until the log says what became of the attempt.
    Hold {
        disks: Vec<DiskId>,
        freeze: bool,
    },
    /// Writes to the parent only what the child hides.
    Commit {
        child: VolumeId,
        parent: VolumeId,
    },
    Rebase {
        volume: VolumeId,
        onto: VolumeId,
    },
    /// Becomes the file of a guest that is suspended here, under the attempt's token.
    LoadMemory(VolumeId),
    Delete(VolumeId),
}

/// How an attempt ended. Nothing of it is under way any more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done {
        sizes: BTreeMap<VolumeId, u64>,
        frozen: bool,
    },
    TooLarge,
    /// Another may go on.
    Interrupted,
    Failed(String),
}

/// What is kept of a job for a while, for whoever waits for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedJob {
    pub kind: JobKind,
    pub subject: String,
    pub vm: Option<VmId>,
    pub ordered_ms: u64,
    pub ended: Seq,
    pub failure: Option<String>,
}

impl Job {
    /// Under way, and as many that are over.
    pub const MAX: usize = 512;

    /// The volumes that its steps will read.
    pub fn sources(&self) -> Vec<VolumeId> {
        let of = |step: &Step| match step {
            Step::Make { volumes, .. } => volumes.iter().filter_map(|new| new.source.volume()).collect(),
            Step::Replace { by, .. } => by.iter().flat_map(|(old, new)| [*old, *new]).collect(),
            Step::Mirror { copies, .. } => copies.iter().flat_map(|copy| [copy.from, copy.to]).collect(),
            _ => Vec::new(),
        };
        self.steps.iter().flat_map(of).collect()
    }

    pub(crate) fn feature_level(&self) -> u32 {
        if self.mirror().is_some() { MIRROR_LEVEL } else { super::FEATURE_LEVEL }
    }

    pub fn waits_for_client(&self) -> bool {
        matches!(self.steps.first(), Some(Step::Receive { .. }))
    }

    pub fn must_finish(&self) -> bool {
        matches!(self.steps.first(), Some(Step::Replace { .. }))
    }

    /// What an upload is of.
    pub fn image(&self) -> Option<&Image> {
        let Step::Make { volumes, .. } = self.steps.last()? else { return None };
        match &volumes.first()?.source {
            Source::Upload(image) => Some(image),
            _ => None,
        }
    }
}

impl JobKind {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

impl Source {
    fn volume(&self) -> Option<VolumeId> {
        match self {
            Source::Over(volume) | Source::Copy(volume) => Some(*volume),
            _ => None,
        }
    }
}

impl Task {
    /// The volume that it makes.
    pub fn made(&self) -> Option<VolumeId> {
        match self {
            Task::Fill { volume: to, .. } | Task::Convert { to, .. } | Task::CopyLayer { to, .. } => Some(*to),
            _ => None,
        }
    }

    /// The volumes that it opens to write.
    pub fn written(&self) -> Vec<VolumeId> {
        match self {
            Task::Receive(volume) | Task::Rebase { volume, .. } | Task::Delete(volume) => vec![*volume],
            Task::Commit { child, parent } => vec![*child, *parent],
            task => task.made().into_iter().collect(),
        }
    }
}

impl Attempt {
    pub fn written(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.tasks.iter().flat_map(Task::written)
    }
}

impl State {
    pub fn job_of_disk(&self, disk: DiskId) -> Option<(JobId, &Job)> {
        self.jobs.iter().find(|(_, job)| job.locks.contains(&disk)).map(|(id, job)| (*id, job))
    }

    pub fn job_of_vm(&self, id: VmId, vm: &Vm) -> Option<(JobId, &Job)> {
        let own = self.jobs.iter().find(|(_, job)| job.vm == Some(id)).map(|(id, job)| (*id, job));
        own.or_else(|| self.specs_of(&id, vm).flat_map(disks_of).find_map(|disk| self.job_of_disk(disk)))
    }

    /// It gets no permit before storage is done with it.
    pub fn waits_for_storage(&self, id: VmId, vm: &Vm) -> bool {
        self.job_of_vm(id, vm).is_some()
            || self.is_used_up(id)
            || disks_of(&vm.spec).any(|disk| self.has_unsettled_header(disk))
    }

    /// A fenced host may still write back the qcow2 header of the disk's top as it read it. That would undo a guest's
    /// changes to the header, so the disk gets a new top before a guest opens it.
    pub(crate) fn has_unsettled_header(&self, disk: DiskId) -> bool {
        self.unsettled_headers().any(|it| it == disk)
    }

    pub(crate) fn unsettled_headers(&self) -> impl Iterator<Item = DiskId> + '_ {
        let tasks = self.attempts.values().filter(|attempt| attempt.fenced).flat_map(|attempt| &attempt.tasks);
        tasks.filter_map(|task| {
            let Task::Rebase { volume, .. } = task else { return None };
            let disk = self.volumes.get(volume)?.disk;
            (self.disks.get(&disk)?.top == Some(*volume)).then_some(disk)
        })
    }

    /// A move waits for earlier jobs on other disks of its VM, and a complete mirror for the commit of its migration.
    pub fn is_queued(&self, job: &Job) -> bool {
        let is_behind = || self.jobs.values().find(|it| it.vm == job.vm).is_some_and(|first| first != job);
        match job.mirror() {
            Some((_, phase)) => phase != MirrorPhase::Copying,
            None => job.kind == JobKind::Move && job.vm.is_some() && is_behind(),
        }
    }

    /// Who is to take a job's next step.
    pub fn worker(&self, job: &Job) -> Option<HostId> {
        let of_guest = job.vm.filter(|_| job.mirror().is_none()).and_then(|vm| Some(self.vms.get(&vm)?.permit?.host));
        of_guest.or(job.host).or_else(|| self.keeper(*job.domains.first()?))
    }

    /// A recovery puts domains into maintenance under their jobs.
    pub fn is_held_up(&self, job: &Job) -> bool {
        job.domains.iter().filter_map(|id| self.domains.get(id)).any(|domain| domain.phase != DomainPhase::Active)
    }

    /// The attempt of this token and its job, as long as it counts.
    pub fn current_attempt(&self, token: Seq) -> Option<(&Attempt, &Job)> {
        let attempt = self.attempts.get(&token)?;
        Some((attempt, self.jobs.get(&attempt.job).filter(|job| job.attempt == Some(token))?))
    }
}
