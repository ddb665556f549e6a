//! `/v1/disks`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::settings::{DiskSettings, DiskSettingsPatch};
use statemachine::storage::{Allocation, DiskContent, DiskId, DiskOwner, Image, JobId, VolumeId, disks_of, extents};
use utoipa::{IntoParams, ToSchema};

use crate::inventory::ChosenId;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DiskCreate {
    /// The id of the new object, which only a site admin may choose. Default: a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<uuid::Uuid>)]
    pub id: Option<ChosenId>,
    pub name: String,
    /// Default: the shared domain with the most free space, or else the local domain of the receiving host, which is
    /// created if needed.
    pub storage: Option<String>,
    /// Default: the size of the source.
    pub bytes: Option<u64>,
    pub allocation: Option<Allocation>,
    pub shareable: bool,
    /// Overwritten with zeros when it is deleted.
    pub wipe: bool,
    /// Deleted with the VM that it is attached to.
    pub with_vm: bool,
    /// The file that will be sent to `PUT /v1/disks/{disk}/content`.
    pub upload: Option<Image>,
    /// Name or id of a disk.
    pub copy_of: Option<String>,
    /// Copy the content that `copy_of` has in this snapshot of its VM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Create a thin overlay on the snapshot instead of a copy, if both are on one shared domain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overlay: bool,
    /// Encrypt the disk even if its domain does not by default. The copy of an encrypted disk is always encrypted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DiskPatch {
    pub name: Option<String>,
    pub wipe: Option<bool>,
    #[serde(skip_serializing_if = "DiskSettingsPatch::is_empty")]
    pub settings: DiskSettingsPatch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskResize {
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskMove {
    pub storage: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DiskAdopt {
    pub storage: Option<String>,
}

/// Selects a version of a disk's content.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ContentQuery {
    /// Read the disk as of this snapshot of its VM. Required while the guest runs.
    pub snapshot: Option<String>,
    /// For extents: mark only the changes since this older snapshot as `dirty`.
    pub since: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtentView {
    pub start: u64,
    pub length: u64,
    /// It reads as zeros, and need not be fetched.
    pub zero: bool,
    pub dirty: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskExtents {
    /// For `If-Match` of the requests that fetch them.
    pub etag: String,
    /// The extents of the whole disk, in order.
    pub extents: Vec<ExtentView>,
}

/// The paths of a disk's volumes on the responding host, top of the chain first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskPaths {
    pub paths: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UploadView {
    pub image: Image,
    /// Bytes written to the storage. The next request starts at this offset.
    pub received_bytes: u64,
}

/// A range of what an upload has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UploadRange {
    pub start: u64,
    /// At most 1 GiB.
    pub length: u64,
}

impl UploadRange {
    pub const MAX_BYTES: u64 = 1 << 30;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UploadChecksum {
    /// In hexadecimal.
    pub sha256: String,
}

/// oVirt's `ImageStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum DiskStatus {
    Ok,
    /// A job is using the disk.
    Locked,
    /// Part of the disk is on a domain that is not in this site, or its file is missing.
    Illegal,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LayerView {
    pub id: VolumeId,
    pub allocation: Allocation,
    /// Only for block domains.
    #[schema(required = true)]
    pub allocated_bytes: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    pub id: DiskId,
    pub name: String,
    pub content: DiskContent,
    pub storage: String,
    pub status: DiskStatus,
    pub bytes: u64,
    pub shareable: bool,
    pub wipe: bool,
    pub with_vm: bool,
    /// A host of 0.4 omits it.
    #[serde(default)]
    pub settings: DiskSettings,
    /// Names of the VMs that the disk is attached to.
    pub vms: BTreeSet<String>,
    #[schema(required = true)]
    pub template: Option<String>,
    /// The backing chain, top first.
    pub layers: Vec<LayerView>,
    #[schema(required = true)]
    pub job: Option<JobId>,
    #[schema(required = true)]
    pub upload: Option<UploadView>,
}

/// The response for a single disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskDetails {
    #[serde(flatten)]
    pub disk: DiskView,
    /// Every domain with a layer of the disk or of its snapshots, during a live move and after one that did not finish.
    /// Omitted if `storage` has them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub split_over: Vec<String>,
}

/// The names of the VMs of each disk that has any.
pub fn attachments(state: &State) -> BTreeMap<DiskId, BTreeSet<String>> {
    let mut vms_by_disk: BTreeMap<DiskId, BTreeSet<String>> = BTreeMap::new();
    for (id, vm) in state.vms.iter() {
        for disk in state.specs_of(id, vm).flat_map(disks_of) {
            vms_by_disk.entry(disk).or_default().insert(vm.name.clone());
        }
    }
    vms_by_disk
}

/// The oldest job of each disk that is locked.
pub fn locking_jobs(state: &State) -> BTreeMap<DiskId, JobId> {
    let mut jobs = BTreeMap::new();
    for (id, job) in state.jobs.iter() {
        for disk in &job.locks {
            jobs.entry(*disk).or_insert(*id);
        }
    }
    jobs
}

impl UploadView {
    pub fn of(state: &State, disk: DiskId) -> Option<UploadView> {
        let (_, job) = state.job_of_disk(disk)?;
        let image = job.image()?.clone();
        let received_bytes = match job.steps.len() {
            _ if job.waits_for_client() => job.progress.done_bytes,
            1 => image.bytes,
            _ => 0,
        };
        Some(UploadView { image, received_bytes })
    }
}

impl DiskView {
    pub fn of(state: &State, id: DiskId, vms: BTreeSet<String>) -> Option<DiskView> {
        DiskView::with_job(state, id, vms, state.job_of_disk(id).map(|(job, _)| job))
    }

    /// For lists, which take `job` from [`locking_jobs`] instead of scanning the jobs for each disk.
    pub fn with_job(state: &State, id: DiskId, vms: BTreeSet<String>, job: Option<JobId>) -> Option<DiskView> {
        let (disk, chain) = (state.disks.get(&id)?, state.chain_of_disk(id).unwrap_or_default());
        let template =
            if let DiskOwner::Template(template) = disk.owner { state.templates.get(&template) } else { None };
        let layers = chain.iter().map(|(id, volume)| {
            let allocated_bytes = Some(extents::total_bytes(&volume.extents)).filter(|bytes| *bytes > 0);
            LayerView { id: *id, allocation: volume.allocation, allocated_bytes }
        });
        Some(DiskView {
            id,
            name: disk.name.clone(),
            content: disk.content,
            storage: state.domains.get(&disk.domain).map_or_else(|| disk.domain.to_string(), |it| it.name.clone()),
            status: match job {
                Some(_) => DiskStatus::Locked,
                None if chain.is_empty() => DiskStatus::Illegal,
                None => DiskStatus::Ok,
            },
            bytes: chain.first().map_or(0, |(_, top)| top.bytes),
            shareable: disk.shareable,
            wipe: disk.wipe,
            with_vm: disk.owner == DiskOwner::Vm,
            settings: state.settings_of_disk(id),
            vms,
            template: template.map(|it| format!("{}@{}", it.name, it.version)),
            layers: layers.collect(),
            job,
            upload: job.and_then(|_| UploadView::of(state, id)),
        })
    }
}

/// One write of an overwrite.
#[derive(Debug, Clone, Copy, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct OverwriteRange {
    pub start: u64,
    pub length: u64,
    /// Write zeros. The request has no body.
    #[serde(default)]
    pub zero: bool,
}
