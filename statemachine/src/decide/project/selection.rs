//! The project in which a request acts.

use crate::command::{
    BackupCommand, CloneSource, Command, DiskOrigin, InboundCommand, InventoryCommand, NewObject, RestoreTarget,
    SavedObject, StorageCommand, TrafficCommand, VmSubject,
};
use crate::decide::{Context, composite};
use crate::names;
use crate::project::{OwnedObject, ProjectId};
use crate::rejection::Rejection;
use crate::state::State;

enum Subject {
    Existing(OwnedObject),
    /// With the source, if the new object is a copy.
    New(Option<OwnedObject>),
    /// A command that creates the object with this name, or changes it if it exists.
    Named {
        object: OwnedObject,
        source: Option<OwnedObject>,
    },
}

/// Resolves `context.project`, which so far is the project that the request names.
pub(in crate::decide) fn resolve(context: &Context<'_>) -> Result<Option<ProjectId>, Rejection> {
    let (state, requested_project, command) = (context.state, context.project, &context.request.command);
    if requested_project.is_none() && !state.has_projects() || composite::is_composite(command) {
        return Ok(requested_project);
    }
    let project_for_new = |source: Option<OwnedObject>| {
        let source_owner = || state.recorded_owner(source.as_ref()?);
        requested_project.or_else(source_owner).or_else(|| context.roles_unless_site_admin()?.default_project(state))
    };
    Ok(match subject(state, command) {
        None => None,
        Some(Subject::Existing(object)) => state.recorded_owner(&object),
        Some(Subject::New(source)) => project_for_new(source),
        Some(Subject::Named { object, source }) => match (object.name(state), project_for_new(source)) {
            (None, target_project) => target_project,
            (Some(name), Some(target_project)) if state.owner_of(&object) != Some(target_project) => {
                return Err(Rejection::NameTaken { noun: object.kind(), name });
            }
            (Some(_), _) => state.recorded_owner(&object),
        },
    })
}

pub(in crate::decide) fn creates_object(context: &Context<'_>) -> bool {
    matches!(subject(context.state, &context.request.command), Some(Subject::New(_) | Subject::Named { .. }))
}

pub(in crate::decide) fn source_of(state: &State, from: CloneSource) -> Option<OwnedObject> {
    match from {
        CloneSource::Vm(vm) | CloneSource::Snapshot(vm, _) => Some(OwnedObject::Vm(vm)),
        CloneSource::Template(id) => state.templates.get(&id).map(|it| OwnedObject::template(&it.name)),
    }
}

/// Only commands that can create an owned object, or whose scope is `owner()`, need a subject.
fn subject(state: &State, command: &Command) -> Option<Subject> {
    Some(match command {
        Command::VmDefine { .. }
        | Command::VmSchedule { subject: VmSubject::Define { .. }, .. }
        | Command::NetworkCreate { .. }
        | Command::PhysicalNetworkCreate { .. } => Subject::New(None),
        Command::VmChange { vm, .. } | Command::VmSchedule { subject: VmSubject::Change { vm, .. }, .. } => {
            Subject::Existing(OwnedObject::Vm(*vm))
        }
        Command::Storage(command) => storage_subject(state, command)?,
        Command::Backup(command) => backup_subject(state, command)?,
        Command::Inventory(command) => match &**command {
            InventoryCommand::VmClone { from, .. }
            | InventoryCommand::CreateWithId { object: NewObject::Clone { from, .. }, .. } => {
                Subject::New(source_of(state, *from))
            }
            InventoryCommand::CreateWithId { object: NewObject::Disk { from, .. }, .. } => new_disk_subject(from),
            InventoryCommand::CreateWithId { .. } => Subject::New(None),
            _ => return None,
        },
        Command::Traffic(command) => match &**command {
            TrafficCommand::GroupCreate { .. }
            | TrafficCommand::OverlayCreate { .. }
            | TrafficCommand::Layer2Create { .. } => Subject::New(None),
            TrafficCommand::GroupChange { name, .. }
            | TrafficCommand::GroupRulesChange { name, .. }
            | TrafficCommand::GroupRemove { name } => Subject::Existing(OwnedObject::security_group(name)),
            _ => return None,
        },
        Command::Inbound(command) => match &**command {
            InboundCommand::FloatingCreate { to, .. } => Subject::New(to.as_ref().map(|to| OwnedObject::Vm(to.vm))),
            InboundCommand::FloatingAttach { ip, .. } | InboundCommand::FloatingRemove { ip } => {
                Subject::Existing(OwnedObject::FloatingIp(*ip))
            }
            _ => return None,
        },
        _ => return None,
    })
}

fn new_disk_subject(from: &DiskOrigin) -> Subject {
    Subject::New(from.source_disk().map(OwnedObject::Disk))
}

fn storage_subject(state: &State, command: &StorageCommand) -> Option<Subject> {
    Some(match command {
        StorageCommand::DomainImportRecords { .. } => Subject::New(None),
        StorageCommand::DiskCreate { from, .. } => new_disk_subject(from),
        StorageCommand::VmClone { from, .. } => Subject::New(source_of(state, *from)),
        StorageCommand::TemplateCreate { name, from, .. } => Subject::Named {
            object: OwnedObject::template(&names::normalize_vm(name).unwrap_or_default()),
            source: source_of(state, *from),
        },
        StorageCommand::PoolSet { name, pool } => {
            let object = OwnedObject::pool(&names::normalize_vm(name).unwrap_or_default());
            let source = source_of(state, CloneSource::Template(pool.template)).filter(|_| !object.exists(state));
            Subject::Named { object, source }
        }
        StorageCommand::PoolRemove { name } | StorageCommand::PoolFill { name } => {
            Subject::Existing(OwnedObject::pool(name))
        }
        StorageCommand::DiskChange { disk, .. }
        | StorageCommand::DiskSettingsChange { disk, .. }
        | StorageCommand::DiskMove { disk, .. }
        | StorageCommand::DiskOverwriteWith { disk, .. }
        | StorageCommand::DiskOverwrite { disk } => Subject::Existing(OwnedObject::Disk(*disk)),
        StorageCommand::DiskAdopt { vm, .. } => Subject::Existing(OwnedObject::Vm(*vm)),
        StorageCommand::DiskOverwriteCommit { job } => Subject::Existing(OwnedObject::Job(*job)),
        _ => return None,
    })
}

fn backup_subject(state: &State, command: &BackupCommand) -> Option<Subject> {
    Some(Subject::Existing(match command {
        BackupCommand::ScheduleSet { name, .. } | BackupCommand::GroupScheduleSet { name, .. } => {
            let object = OwnedObject::BackupSchedule(names::normalize_vm(name).unwrap_or_default());
            return Some(Subject::Named { object, source: None });
        }
        BackupCommand::ScheduleRemove { name } => OwnedObject::BackupSchedule(name.clone()),
        BackupCommand::Create { vm, .. }
        | BackupCommand::CreateFull { vm, .. }
        | BackupCommand::DiskInclude { vm, .. }
        | BackupCommand::RestoreResume { vm }
        | BackupCommand::DrillReport { vm, .. } => OwnedObject::Vm(*vm),
        BackupCommand::GroupCreate { vms, .. } => OwnedObject::Vm(*vms.first()?),
        BackupCommand::TaskCancel { task } => OwnedObject::BackupTask(*task),
        BackupCommand::Restore(order) | BackupCommand::RestoreLive(order) => match order.target {
            RestoreTarget::NewVm { .. } => return Some(Subject::New(None)),
            RestoreTarget::Disks { vm, .. } | RestoreTarget::LostDisks { vm, .. } => OwnedObject::Vm(vm),
        },
        BackupCommand::ObjectCreate { object, .. } => object.to_owned_object(state)?,
        BackupCommand::ObjectRestore(order) => match (order.existing_object(state), &order.saved) {
            (Some(object), _) => object,
            (None, SavedObject::Disk { .. }) => return Some(Subject::New(None)),
            (None, SavedObject::Template { definition, .. }) => {
                let name = names::normalize_vm(order.name.as_ref().unwrap_or(&definition.name)).unwrap_or_default();
                return Some(Subject::Named { object: OwnedObject::template(&name), source: None });
            }
        },
        _ => return None,
    }))
}
