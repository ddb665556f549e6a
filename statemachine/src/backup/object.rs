//! The backups of what no VM's backup contains: templates, ISO images, and unattached, shareable and read-only disks.
//!
//! Such an object has no checkpoint. Its task reads the top volumes while nothing writes to them, and any change
//! invalidates the attempt and outdates the last backup ([`State::mark_disk_changed`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::coverage::is_plausible_timestamp;
use super::{BackupPhase, BackupSchedule, BackupTaskOption, MINUTE_MS};
use crate::command::{SavedDisk, SavedObject};
use crate::digest::KeyPrefix;
use crate::ids::{DiskId, Seq, TemplateId};
use crate::project::OwnedObject;
use crate::reasons;
use crate::state::{State, VmSpec};
use crate::storage::{DiskOwner, VolumeId, disks_of, exclusive_disks_of};

/// A disk or a template version that has backups of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupObject {
    Disk(DiskId),
    Template(TemplateId),
}

impl KeyPrefix for BackupObject {}

/// The backups of one object in one repository. The entry outlives the storage domain of a disk, and is then the only
/// record of an unattached disk that was lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectProtection {
    /// The latest name of the object, which may differ from that in its backups.
    pub name: String,
    pub last: Option<LastObjectBackup>,
    /// The time and the cause of the last failure, unless a backup has succeeded since.
    pub failure: Option<(u64, String)>,
    /// The last backup of each schedule. Each needs its own, because the retention of another one may be shorter.
    pub scheduled: BTreeMap<String, LastObjectBackup>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastObjectBackup {
    pub id: String,
    /// When its task was ordered.
    pub at_ms: u64,
    /// The object has not changed since it was read.
    pub is_current: bool,
}

/// The ID in the label of a backup. The prefix keeps it apart from the ID of a VM, which a user can choose.
impl fmt::Display for BackupObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupObject::Disk(id) => write!(f, "disk:{id}"),
            BackupObject::Template(id) => write!(f, "template:{id}"),
        }
    }
}

impl BackupObject {
    /// `None` if the object does not exist. A template has its version, as in `debian@2`.
    pub fn name(self, state: &State) -> Option<String> {
        match self {
            BackupObject::Disk(id) => state.disks.get(&id).map(|it| it.name.clone()),
            BackupObject::Template(id) => state.templates.get(&id).map(|it| format!("{}@{}", it.name, it.version)),
        }
    }

    /// `None` for a template that does not exist. A lost disk keeps its owner.
    pub fn to_owned_object(self, state: &State) -> Option<OwnedObject> {
        match self {
            BackupObject::Disk(id) => Some(OwnedObject::Disk(id)),
            BackupObject::Template(id) => state.templates.get(&id).map(|it| OwnedObject::template(&it.name)),
        }
    }

    fn disks(self, state: &State) -> Vec<DiskId> {
        match self {
            BackupObject::Disk(id) => vec![id],
            BackupObject::Template(id) => {
                state.templates.get(&id).map(|it| exclusive_disks_of(&it.spec).collect()).unwrap_or_default()
            }
        }
    }
}

impl ObjectProtection {
    pub fn is_current(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_current)
    }
}

/// Lists the objects of a state. It indexes the disks of all VMs once, so that no object needs a scan of them.
pub struct BackupObjectIndex<'a> {
    state: &'a State,
    attached: BTreeSet<DiskId>,
    /// The disks that belong in the backups of their VM.
    exclusive: BTreeSet<DiskId>,
    excluded: BTreeSet<DiskId>,
    /// The name of a running or suspended VM that can write to the disk.
    writers: BTreeMap<DiskId, &'a str>,
}

impl<'a> BackupObjectIndex<'a> {
    pub fn new(state: &'a State) -> BackupObjectIndex<'a> {
        let (attached, exclusive, excluded, writers) = Default::default();
        let mut index = BackupObjectIndex { state, attached, exclusive, excluded, writers };
        for (id, vm) in state.vms.iter() {
            index.attached.extend(state.specs_of(id, vm).flat_map(disks_of));
            index.exclusive.extend(state.specs_of(id, vm).flat_map(exclusive_disks_of));
            let excluded = vm.spec.disks.iter().filter(|disk| disk.no_backup);
            index.excluded.extend(excluded.filter_map(|disk| DiskId::from_path(&disk.path)));
            if let Some(held_spec) = state.active_or_suspended_spec(id, vm) {
                let written_disks =
                    held_spec.volumes().filter(|it| !it.read_only).filter_map(|it| DiskId::from_path(it.path));
                index.writers.extend(written_disks.map(|disk| (disk, vm.name.as_str())));
            }
        }
        index
    }

    fn is_standalone_disk(&self, disk: DiskId) -> bool {
        let is_of_template = self.state.disks.get(&disk).is_some_and(|it| matches!(it.owner, DiskOwner::Template(_)));
        !is_of_template && !self.exclusive.contains(&disk) && !self.excluded.contains(&disk)
    }

    /// Includes the lost objects.
    pub fn all_objects(&self) -> BTreeSet<BackupObject> {
        let state = self.state;
        let mut disks = self.attached.clone();
        disks.extend(state.disks.iter().map(|(id, _)| *id));
        for ((object, _), protection) in state.object_protections.iter() {
            if let (BackupObject::Disk(id), Some(_)) = (object, &protection.last) {
                disks.insert(*id);
            }
        }
        let disks = disks.into_iter().filter(|disk| self.is_standalone_disk(*disk)).map(BackupObject::Disk);
        disks.chain(state.templates.iter().map(|(id, _)| BackupObject::Template(*id))).collect()
    }

    /// Why the object cannot be read now.
    pub fn backup_blocker(&self, object: BackupObject) -> Option<String> {
        let state = self.state;
        if state.is_object_lost(object) || object.name(state).is_none() {
            return Some(reasons::BACKUP_OBJECT_GONE.to_owned());
        }
        if let BackupObject::Disk(disk) = object {
            if self.excluded.contains(&disk) {
                return Some(reasons::BACKUP_OBJECT_EXCLUDED.to_owned());
            }
            if !self.is_standalone_disk(disk) {
                return Some(reasons::BACKUP_OBJECT_HAS_OWNER.to_owned());
            }
            if let Some(vm) = self.writers.get(&disk) {
                return Some(reasons::backup_object_written(vm));
            }
            // `vm create` and imports create their disks before the VM.
            if !self.attached.contains(&disk) && state.disks.get(&disk).is_some_and(|it| it.owner == DiskOwner::Vm) {
                return Some(reasons::BACKUP_OBJECT_AWAITS_VM.to_owned());
            }
            if state.backing_backup(disk).is_some() {
                return Some(reasons::LIVE_RESTORE_DISK_DETACHED.to_owned());
            }
        }
        if let Some((id, job)) = object.disks(state).into_iter().find_map(|disk| state.job_of_disk(disk)) {
            return Some(reasons::job_in_progress(&id, &job.kind.name()));
        }
        match state.volumes_of_object(object) {
            None => Some(reasons::BACKUP_OBJECT_UNAVAILABLE.to_owned()),
            Some(volumes) => volumes.is_empty().then(|| reasons::NO_DISK_TO_BACK_UP.to_owned()),
        }
    }
}

impl State {
    pub fn object_of_task(&self, task: Seq) -> Option<BackupObject> {
        match self.backup_task_options.get(&task)? {
            BackupTaskOption::Object(object) => Some(*object),
            _ => None,
        }
    }

    pub fn object_protections_of(&self, object: BackupObject) -> impl Iterator<Item = (&String, &ObjectProtection)> {
        let entries = self.object_protections.iter_from((object, String::new()));
        entries
            .take_while(move |((entry_object, _), _)| *entry_object == object)
            .map(|((_, repository), it)| (repository, it))
    }

    pub fn has_object_backup(&self, object: BackupObject) -> bool {
        self.object_protections_of(object).any(|(_, it)| it.last.is_some())
    }

    /// Whether a disk of the object is not in the site.
    pub fn is_object_lost(&self, object: BackupObject) -> bool {
        object.disks(self).iter().any(|disk| !self.disks.contains(disk))
    }

    /// True for a disk whose restore has failed: a VM, a template or the record of a backup still refers to it, and an
    /// import of its domain must not open it to other tenants.
    pub(crate) fn keeps_owner_while_lost(&self, object: &OwnedObject) -> bool {
        let &OwnedObject::Disk(disk) = object else { return false };
        self.owners.contains(object)
            && (self.has_object_backup(BackupObject::Disk(disk))
                || self.vms_using_disk(disk).next().is_some()
                || self.templates.values().any(|it| disks_of(&it.spec).any(|template_disk| template_disk == disk)))
    }

    /// The schedules for all VMs, except those of other projects.
    pub fn object_schedules_of(&self, object: BackupObject) -> impl Iterator<Item = (&String, &BackupSchedule)> {
        let owner = object.to_owned_object(self).and_then(|it| self.owner_of(&it));
        self.backup_schedules.iter().filter(move |(name, it)| it.all && self.schedule_covers(name, it, owner))
    }

    /// The objects that lack a current backup because their schedule's last attempt has failed, and will be repeated.
    pub fn objects_with_failed_backups(&self) -> BTreeSet<BackupObject> {
        let failed = self.object_protections.iter().filter(|((object, repository), it)| {
            it.failure.is_some()
                && !it.is_current()
                && self.object_schedules_of(*object).any(|(_, schedule)| schedule.repository == *repository)
        });
        let mut failed: BTreeSet<BackupObject> = failed.map(|((object, _), _)| *object).collect();
        if !failed.is_empty() {
            let index = BackupObjectIndex::new(self);
            failed.retain(|object| index.backup_blocker(*object).is_none());
        }
        failed
    }

    /// The shareable disks that a schedule cannot back up because a guest can write to them, and that have no backup
    /// within its recovery point objective.
    pub fn overdue_shareable_disks(&self, now_ms: u64) -> BTreeSet<BackupObject> {
        let exceeds_rpo = |object: BackupObject, schedule: &BackupSchedule| {
            let protection = self.object_protections.get(&(object, schedule.repository.clone()));
            let rpo_ms = u64::from(schedule.rpo_minutes) * MINUTE_MS;
            let last = protection.and_then(|it| it.last.as_ref());
            last.is_none_or(|it| !is_plausible_timestamp(it.at_ms, now_ms) || now_ms.saturating_sub(it.at_ms) > rpo_ms)
        };
        if !self.backup_schedules.values().any(|it| it.all) {
            return BTreeSet::new();
        }
        let mut overdue: Vec<DiskId> = self.disks.iter().filter(|(_, it)| it.shareable).map(|(id, _)| *id).collect();
        overdue.retain(|disk| {
            let object = BackupObject::Disk(*disk);
            self.object_schedules_of(object).any(|(_, schedule)| exceeds_rpo(object, schedule))
        });
        if !overdue.is_empty() {
            let index = BackupObjectIndex::new(self);
            overdue.retain(|disk| index.is_standalone_disk(*disk) && index.writers.contains_key(disk));
        }
        overdue.into_iter().map(BackupObject::Disk).collect()
    }

    /// The definition that a backup of the object stores. `None` if a part of the object is missing.
    pub fn saved_object(&self, object: BackupObject) -> Option<SavedObject> {
        let saved_disk = |id: DiskId| {
            let (disk, chain) = (self.disks.get(&id)?, self.chain_of_disk(id)?);
            let (bytes, allocation) = (chain.first()?.1.bytes, chain.last()?.1.allocation);
            Some(SavedDisk {
                name: Some(disk.name.clone()),
                bytes,
                wipe: disk.wipe,
                allocation,
                settings: self.settings_of_disk(id),
            })
        };
        Some(match object {
            BackupObject::Disk(id) => {
                let stored_disk = self.disks.get(&id)?;
                SavedObject::Disk {
                    id,
                    content: stored_disk.content,
                    shareable: stored_disk.shareable,
                    disk: saved_disk(id)?,
                }
            }
            BackupObject::Template(id) => {
                let definition = self.templates.get(&id)?.clone();
                let disks = object.disks(self).into_iter().map(|disk| Some((disk, saved_disk(disk)?)));
                SavedObject::Template { id, definition, disks: disks.collect::<Option<_>>()? }
            }
        })
    }

    pub(super) fn volumes_of_object(&self, object: BackupObject) -> Option<Vec<VolumeId>> {
        object.name(self)?;
        let tops = object.disks(self).into_iter().map(|disk| self.disks.get(&disk)?.top);
        self.readable_chains(tops.collect::<Option<Vec<_>>>()?.into_iter())
    }

    /// The content, the definition or the owner of the disk changes. A guest can start and stop between two passes of
    /// the planner, so a running attempt loses its volumes here, and never becomes valid again.
    pub(crate) fn mark_disk_changed(&mut self, disk: DiskId) {
        let Some(stored_disk) = self.disks.get(&disk).filter(|it| it.top.is_some()) else { return };
        let object = match stored_disk.owner {
            DiskOwner::Template(id) => BackupObject::Template(id),
            DiskOwner::Nobody | DiskOwner::Vm => BackupObject::Disk(disk),
        };
        let name = object.name(self);
        for key in self.object_protection_keys(object) {
            self.object_protections.update(&key, |it| {
                if let Some(name) = &name {
                    it.name.clone_from(name);
                }
                it.last.iter_mut().chain(it.scheduled.values_mut()).for_each(|last| last.is_current = false);
            });
        }
        let reading_tasks = self.backup_task_options.iter().filter(|(_, it)| **it == BackupTaskOption::Object(object));
        for id in reading_tasks.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.backup_tasks.update(&id, |task| {
                if let BackupPhase::Running(attempt) = &mut task.phase {
                    attempt.volumes.clear();
                }
            });
        }
    }

    /// A guest may write to its disks from now on. Its exclusive ones belong in the backups of its VM.
    pub(crate) fn mark_disks_opened(&mut self, spec: &VmSpec) {
        if self.object_protections.is_empty() && self.backup_task_options.is_empty() {
            return;
        }
        for disk in spec.volumes().filter(|it| !it.read_only).filter_map(|it| DiskId::from_path(it.path)) {
            self.mark_disk_changed(disk);
        }
        for disk in exclusive_disks_of(spec) {
            self.remove_object_protections(BackupObject::Disk(disk));
        }
    }

    pub(crate) fn remove_object_protections(&mut self, object: BackupObject) {
        for key in self.object_protection_keys(object) {
            self.object_protections.remove(&key);
        }
    }

    fn object_protection_keys(&self, object: BackupObject) -> Vec<(BackupObject, String)> {
        self.object_protections_of(object).map(|(repository, _)| (object, repository.clone())).collect()
    }
}
