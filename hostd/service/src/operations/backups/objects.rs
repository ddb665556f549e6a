//! The backups of templates, ISO images and the other disks that no VM's backup contains.

use std::sync::Arc;

use backup_protocol::{BackupInfo, ENCRYPTED_KEY, OBJECT_KEY, PROJECT_KEY};
use hostd_api::Problem;
use hostd_api::backup::{BackupCreate, BackupRestore, ObjectBackupStatus, RestoreMode, RestoreResponse, global_id};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::storage::find;
use hostd_api::write::WriteResponse;
use serde_json::Value;
use statemachine::backup::BackupObject;
use statemachine::command::{BackupCommand, Command, ObjectRestoreParams, SavedObject};
use statemachine::project::OwnedObject;
use statemachine::state::Scope;
use statemachine::storage::{DiskId, exclusive_disks_of, without_excluded_disks};
use statemachine::{ProjectId, State, names, reasons};

use super::{restore, tasks};
use crate::operations::project_access::OwnerFilter;
use crate::operations::{Reader, Writer, templates};

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<ObjectBackupStatus>, Problem> {
    let visible_statuses = |state: &State| {
        let mut statuses = ObjectBackupStatus::all(state, reader.host.member.now_ms());
        let filter = OwnerFilter::new(reader.caller, reader.project, state);
        statuses.retain(|it| it.object.to_owned_object(state).is_some_and(|object| filter.is_visible(&object)));
        statuses
    };
    reader.list(query, visible_statuses).await
}

/// The disks and template versions that have this name or ID now, including lost ones.
pub(super) fn find_by_name(state: &State, text: &str) -> Vec<BackupObject> {
    let name = names::to_nfc(text);
    let recorded = state.object_protections.iter().filter(|(_, it)| it.name == name).map(|((object, _), _)| *object);
    let lost = recorded.filter(|object| state.is_object_lost(*object));
    let versions = state.versions_of(&name).into_iter().map(|(id, _)| id);
    let templates = versions.chain(find::template(state, text).ok()).map(BackupObject::Template);
    lost.chain(state.find_disk(text).map(BackupObject::Disk)).chain(templates).collect()
}

pub async fn back_up_disk(writer: &Writer, disk: &str, body: BackupCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    let disk = writer.resolve_disk(disk).await?;
    create(writer, BackupObject::Disk(disk), body).await
}

pub async fn back_up_template(writer: &Writer, template: &str, body: BackupCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    let template = templates::resolve_template(writer, template).await?;
    create(writer, BackupObject::Template(template), body).await
}

async fn create(writer: &Writer, object: BackupObject, body: BackupCreate) -> Result<WriteResponse, Problem> {
    let repository = match body.repository {
        Some(name) => names::to_nfc(&name),
        None => tasks::sole_repository(writer).await?,
    };
    writer.write(BackupCommand::ObjectCreate { object, repository, schedule: None }.into()).await
}

/// `None` for the backup of a VM.
pub(super) fn parse_saved_object(info: &BackupInfo, definition: &Value) -> Result<Option<SavedObject>, Problem> {
    definition.get(OBJECT_KEY).map(|saved| restore::parse_definition(info, saved)).transpose()
}

/// `warnings` are those about the backup itself.
pub(super) async fn restore(
    writer: &Writer,
    mut order: ObjectRestoreParams,
    (info, definition): (&BackupInfo, &Value),
    body: BackupRestore,
    mut warnings: Vec<String>,
) -> Result<RestoreResponse, Problem> {
    if body.mode == RestoreMode::Overwrite || body.live || body.cluster.is_some() || !body.networks.is_empty() {
        let message =
            format!("backup {:.8} is of a template or a disk, whose restore takes only a name and a domain", info.id);
        return Err(Problem::new(Code::BadRequest, message));
    }
    let fold = writer.host.member.current_fold();
    let state = &fold.state;
    order.name = body.name.filter(|_| body.mode != RestoreMode::Lost);
    let is_known = order.existing_object(state).is_some();
    let project = if is_known { None } else { project_of_backup(state, definition, writer.project)? };
    if order.name.is_none() && has_changed_since(state, order.saved.object(), info.label.at_ms) {
        warnings.push(reasons::RESTORE_OBJECT_CHANGED.to_owned());
        if let SavedObject::Disk { id, .. } = &order.saved {
            warnings.push(newer_vm_backup_warning(writer, state, *id, info.label.at_ms));
        }
    }
    match &mut order.saved {
        // Only a site admin can bring back an ID without a recorded owner.
        SavedObject::Disk { disk, .. } if order.name.is_none() && !is_known && writer.require_site_admin().is_err() => {
            order.name.clone_from(&disk.name);
        }
        SavedObject::Disk { id, disk, .. } => {
            // The disk may have been renamed between the backup and its loss.
            if let Some((_, recorded)) = state.object_protections_of(BackupObject::Disk(*id)).next() {
                disk.name = Some(recorded.name.clone());
            }
            let is_taken = |name: &&String| order.name.is_none() && state.disk_names.contains(name);
            let rename_warning = |name: &String| reasons::restore_object_renamed(name);
            warnings.extend(disk.name.as_ref().filter(is_taken).map(rename_warning));
        }
        SavedObject::Template { .. } if is_known => {}
        SavedObject::Template { definition, .. } => {
            let same_name_template = OwnedObject::template(&definition.name);
            if order.name.is_none()
                && same_name_template.exists(state)
                && state.owner_of(&same_name_template) != project
            {
                let message =
                    "cannot restore the backup: the template with that name has another owner than the backup";
                return Err(Problem::new(Code::BadRequest, message).action("restore a copy with --as"));
            }
            let spec = Arc::make_mut(&mut definition.spec);
            warnings.extend(restore::remove_missing_disks(state, spec, true));
            let lost_documents =
                Box::pin(hostd_node::guest_documents::encrypt_saved_documents(&writer.host.member, spec, None)).await?;
            for document in lost_documents {
                warnings.push(format!(
                    "the template's {} in the backup cannot be decrypted, so its VMs do not start until you set it \
                     again or remove it with `quorate vm set`",
                    document.field_name()
                ));
            }
        }
    }
    let command_for_domain = |domain| {
        let command = Command::from(BackupCommand::ObjectRestore(Box::new(ObjectRestoreParams { domain, ..order })));
        let command = command.encrypted_if(definition[ENCRYPTED_KEY] == true);
        match project {
            Some(project) => command.in_project(project),
            None => command,
        }
    };
    Ok(RestoreResponse { write: writer.write_on_domain(body.storage.as_deref(), command_for_domain).await?, warnings })
}

/// `None` means the site, whose images and templates its tenants can use.
fn project_of_backup(
    state: &State,
    definition: &Value,
    selected: Option<ProjectId>,
) -> Result<Option<ProjectId>, Problem> {
    let recorded_id = definition[PROJECT_KEY].as_str();
    let recorded_project = state.project_ids().find(|id| recorded_id == Some(global_id(state, id.0).as_str()));
    match selected.or(recorded_project) {
        None if recorded_id.is_some() && state.has_tenants() => {
            let message = "cannot restore the backup: this site cannot identify the project that it belongs to";
            Err(Problem::new(Code::BadRequest, message).action("choose one with --project"))
        }
        project => Ok(project),
    }
}

/// The log shows the disks of a VM's last backup only while its checkpoint exists.
fn newer_vm_backup_warning(writer: &Writer, state: &State, disk: DiskId, at_ms: u64) -> String {
    let filter = OwnerFilter::new(writer.caller.with_scope(state, Scope::Site), writer.project, state);
    let backups = state.protections.iter().filter_map(|((vm, _), it)| Some((*vm, it.last.as_ref()?)));
    let newer = backups.filter(|(vm, last_backup)| {
        let checkpoint = state.snapshots.get(&(*vm, last_backup.checkpoint));
        last_backup.at_ms > at_ms
            && checkpoint
                .is_some_and(|it| exclusive_disks_of(&without_excluded_disks(&it.spec)).any(|vm_disk| vm_disk == disk))
            && filter.is_visible(&OwnedObject::Vm(*vm))
    });
    let newest = newer.max_by_key(|(_, last_backup)| last_backup.at_ms);
    match newest.and_then(|(vm, last_backup)| Some((&state.vms.get(&vm)?.name, &last_backup.id))) {
        Some((vm, id)) => format!(
            "backup {id:.8} of VM {vm} has a newer state of it; for a copy of that VM with the disk, run \
             `quorate backup restore {vm} --backup {id:.8} --as NAME`"
        ),
        None => "a backup of a VM that had the disk may be newer; `quorate backup show` lists its disks".to_owned(),
    }
}

fn has_changed_since(state: &State, object: BackupObject, at_ms: u64) -> bool {
    let backups = state.object_protections_of(object).filter_map(|(_, it)| it.last.as_ref());
    let newest = backups.max_by_key(|last| last.at_ms);
    matches!(object, BackupObject::Disk(_))
        && newest.is_some_and(|last| last.at_ms > at_ms || last.at_ms == at_ms && !last.is_current)
}
