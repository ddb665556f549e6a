//! The objects that projects own, and the lookup of their owners.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::backup::BackupSchedule;
use crate::digest::KeyPrefix;
use crate::ids::{DiskId, JobId, ProjectId, Seq, VmId};
use crate::rejection::EntityKind;
use crate::state::{NetworkKey, PoolKey, Scope, State, TemplateKey, Vm};

const VARIANT_TAG_BITS: u32 = 2;
const DISK_VARIANT_TAG: u128 = 1 << (u128::BITS - VARIANT_TAG_BITS);

/// Append-only, because it is encoded by position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OwnedObject {
    Vm(VmId),
    /// A disk or an ISO image.
    Disk(DiskId),
    /// All versions of a template.
    Template(TemplateKey),
    Pool(PoolKey),
    Network(NetworkKey),
    SecurityGroup(String),
    #[schema(value_type = String)]
    FloatingIp(Ipv4Addr),
    BackupSchedule(String),
    Job(JobId),
    BackupTask(Seq),
}

impl KeyPrefix for OwnedObject {
    fn key_prefix(&self) -> u128 {
        // VMs and disks are the first two variants, and most of a large site's objects.
        match self {
            OwnedObject::Vm(id) => id.key_prefix() >> VARIANT_TAG_BITS,
            OwnedObject::Disk(id) => DISK_VARIANT_TAG | (id.key_prefix() >> VARIANT_TAG_BITS),
            _ => u128::MAX,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub project: ProjectId,
    /// Earlier events belong to a former owner, or to a deleted object with the same name.
    pub since: Seq,
}

impl OwnedObject {
    pub fn template(name: &str) -> OwnedObject {
        OwnedObject::Template(TemplateKey::from_name(name))
    }

    pub fn pool(name: &str) -> OwnedObject {
        OwnedObject::Pool(PoolKey::from_name(name))
    }

    pub fn network(name: &str) -> OwnedObject {
        OwnedObject::Network(NetworkKey::from_name(name))
    }

    pub fn security_group(name: &str) -> OwnedObject {
        OwnedObject::SecurityGroup(name.to_owned())
    }

    pub fn kind(&self) -> EntityKind {
        match self {
            Self::Vm(_) => EntityKind::Vm,
            Self::Disk(_) => EntityKind::Disk,
            Self::Template(_) => EntityKind::Template,
            Self::Pool(_) => EntityKind::Pool,
            Self::Network(_) => EntityKind::Network,
            Self::SecurityGroup(_) => EntityKind::SecurityGroup,
            Self::FloatingIp(_) => EntityKind::FloatingIp,
            Self::BackupSchedule(_) => EntityKind::BackupSchedule,
            Self::Job(_) => EntityKind::Job,
            Self::BackupTask(_) => EntityKind::BackupTask,
        }
    }

    /// `None` if the object does not exist.
    pub fn name(&self, state: &State) -> Option<String> {
        match self {
            Self::Vm(id) => state.vms.get(id).map(|vm| vm.name.clone()),
            Self::Disk(id) => state.disks.get(id).map(|disk| disk.name.clone()),
            Self::Template(key) => {
                state.templates.values().map(|it| &it.name).find(|it| TemplateKey::from_name(it) == *key).cloned()
            }
            Self::Pool(key) => state.pool_name(*key).map(str::to_owned),
            Self::Network(key) => state.network_name(*key).map(str::to_owned),
            Self::SecurityGroup(name) => state.security_groups.contains(name).then(|| name.clone()),
            Self::FloatingIp(ip) => state.floating_ips.contains(ip).then(|| ip.to_string()),
            Self::BackupSchedule(name) => state.backup_schedules.contains(name).then(|| name.clone()),
            Self::Job(id) => (state.jobs.contains(id) || state.ended_jobs.contains(id)).then(|| id.to_string()),
            Self::BackupTask(id) => {
                (state.backup_tasks.contains(id) || state.ended_backup_tasks.contains(id)).then(|| id.to_string())
            }
        }
    }

    /// Identifies an object that does not exist in an error.
    pub(crate) fn key_text(&self) -> String {
        match self {
            Self::Vm(VmId(id))
            | Self::Disk(DiskId(id))
            | Self::Template(TemplateKey(id))
            | Self::Pool(PoolKey(id))
            | Self::Network(NetworkKey(id)) => id.to_string(),
            Self::SecurityGroup(name) | Self::BackupSchedule(name) => {
                name.escape_debug().take(crate::names::MAX_VM_NAME_CHARS).collect()
            }
            Self::FloatingIp(ip) => ip.to_string(),
            Self::Job(JobId(seq)) | Self::BackupTask(Seq(seq)) => seq.to_string(),
        }
    }

    pub fn exists(&self, state: &State) -> bool {
        self.name(state).is_some()
    }

    /// Jobs and backup tasks end by themselves, so they neither move nor block the deletion of their project.
    pub fn is_task(&self) -> bool {
        matches!(self, Self::Job(_) | Self::BackupTask(_))
    }
}

impl State {
    /// `None` means the site.
    pub fn owner_of(&self, object: &OwnedObject) -> Option<ProjectId> {
        let cluster = || match object {
            OwnedObject::Vm(id) => self.vms.get(id).map(|vm| vm.cluster),
            OwnedObject::Disk(id) => self.disk_clusters.get(id).copied(),
            OwnedObject::Pool(_) => self.default_cluster(),
            _ => None,
        };
        self.recorded_owner(object).or_else(|| cluster().map(ProjectId::from))
    }

    /// `None` for an object that belongs to its cluster or to the site by default.
    pub fn recorded_owner(&self, object: &OwnedObject) -> Option<ProjectId> {
        self.owners.get(object).map(|it| it.project)
    }

    /// `None` if the VM does not exist.
    pub fn project_of_vm(&self, vm: VmId) -> Option<ProjectId> {
        self.owner_of(&OwnedObject::Vm(vm))
    }

    /// The scope from which the object inherits roles.
    pub fn owner_scope(&self, object: &OwnedObject) -> Scope {
        self.owner_of(object).map_or(Scope::Site, |project| self.project_scope(project))
    }

    /// The objects whose recorded owner is the project, including the disks of removed domains.
    pub fn objects_of(&self, project: ProjectId) -> impl Iterator<Item = &OwnedObject> {
        let entries = self.project_objects.iter_from((project, OwnedObject::Vm(VmId(uuid::Uuid::nil()))));
        entries.take_while(move |((owner, _), _)| *owner == project).map(|((_, object), _)| object)
    }

    /// The VMs of a project that is not built in.
    pub(crate) fn vms_of(&self, project: ProjectId) -> impl Iterator<Item = (VmId, &Vm)> {
        let ids = self.objects_of(project).map_while(|it| if let OwnedObject::Vm(id) = it { Some(*id) } else { None });
        ids.filter_map(|id| Some((id, self.vms.get(&id)?)))
    }

    /// A project's schedule selects only among the VMs of that project, and only while it may use the repository.
    pub fn schedule_selects(&self, name: &str, schedule: &BackupSchedule, vm: VmId) -> bool {
        schedule.selects(self, vm) && self.schedule_covers(name, schedule, self.project_of_vm(vm))
    }

    /// Whether the schedule may back up what belongs to `owner`.
    pub(crate) fn schedule_covers(&self, name: &str, schedule: &BackupSchedule, owner: Option<ProjectId>) -> bool {
        let covers = |project| {
            owner == Some(project)
                && self.projects.get(&project).is_none_or(|it| it.repositories.contains(&schedule.repository))
        };
        self.owners.is_empty() || self.recorded_owner(&OwnedObject::BackupSchedule(name.to_owned())).is_none_or(covers)
    }
}
