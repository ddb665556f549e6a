//! Backs up and restores the templates and disks that no VM's backup contains.

use hostd_api::backup::{
    BackupCreate, BackupKind, BackupRestore, BackupView, LedgerEntryView, NewestBackupQuery, ObjectBackupStatus,
    RestoreMode, RestoreResponse,
};
use hostd_api::display::{format_local_time, printable};
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use jiff::Timestamp;
use statemachine::backup::BackupObject;
use statemachine::names;

use super::args::{BackupRestoreArgs, RestoreLostArgs};
use super::ledger;
use super::tables::short_backup_id;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;

const CHOOSE_BACKUP_HINT: &str = "choose one from `quorate backup list` with `backup restore --backup`";

pub(crate) async fn status(context: &Context) -> Result<Vec<ObjectBackupStatus>, Failure> {
    Ok(context.client.call(routes::backup_objects_list_objects()).await?.items)
}

pub(crate) async fn create(
    context: &Context,
    kind: BackupKind,
    name: &str,
    repository: Option<String>,
) -> Result<WriteResponse, Failure> {
    let back_up = match kind == BackupKind::Template {
        true => routes::templates_backups_back_up_template,
        false => routes::disks_backups_back_up_disk,
    };
    Ok(context.client.call(back_up(name, &BackupCreate { repository, full: false })).await?)
}

pub(crate) async fn restore(context: &Context, args: BackupRestoreArgs) -> Result<(), Failure> {
    if args.overwrite || args.live || args.keep_tpm || args.cluster.is_some() || !args.network.is_empty() {
        let why = "--overwrite, --live, --keep-tpm, --cluster and --network apply only to VMs";
        return Err(Failure::Usage(why.to_owned()));
    }
    // A name alone must not hand another tenant's data to the selected project.
    let (name, in_project) = (Some(args.vm.clone()), args.backup.is_none());
    let mut entries = ledger::list_disks_and_templates(context, name, args.repository.clone(), in_project).await?;
    entries.retain(|it| it.kind == args.kind);
    let subject = format!("{} {}", args.kind.noun(), printable(&args.vm));
    let name = names::to_nfc(&args.vm);
    let existing_id = find(context, args.kind, &name).await?.map(|object| object.to_string());
    let existing_id = existing_id.or_else(|| renamed_lost_disk(&entries, &name));
    let mut backup = match &args.backup {
        Some(prefix) => find_by_prefix(entries, &subject, prefix)?,
        None => {
            let warning = retain_one_object(&mut entries, args.kind, &name, existing_id.as_deref())?;
            let chosen = newest_backup(context, &entries, &subject, args.repository.clone(), args.before).await?;
            let not_found = || Failure::NotFound(format!("{subject} has no such backup; see `quorate backup list`"));
            let chosen = chosen.ok_or_else(not_found)?;
            if let Some(warning) = warning {
                output::warn(&printable(&format!("warning: {warning}; see `quorate backup list {name}`")));
            }
            chosen
        }
    };
    if args.salvage {
        backup = ledger::salvage(context, &backup).await?;
    }
    let keeps_name = args.kind == BackupKind::Disk && existing_id.as_ref() == Some(&backup.vm_id);
    let restored_name = args.copy.as_ref().unwrap_or(if keeps_name { &name } else { &backup.vm });
    let subject = format!("{} {restored_name}", args.kind.noun());
    let mode = if args.copy.is_some() { RestoreMode::Copy } else { RestoreMode::Recreate };
    let body = BackupRestore { mode, name: args.copy, storage: args.storage, ..BackupRestore::default() };
    submit_restore(context, &subject, &backup, &body).await
}

/// The object that has the name now, even if it is lost. The name of a template alone means its newest version.
pub(crate) async fn find(context: &Context, kind: BackupKind, name: &str) -> Result<Option<BackupObject>, Failure> {
    if kind == BackupKind::Disk {
        match context.client.call(routes::disks_show(name)).await {
            Err(error) if error.is_not_found() => {}
            response => return Ok(Some(BackupObject::Disk(response?.item.id))),
        }
    }
    let mut objects = status(context).await?;
    objects.retain(|it| kind_of(it.object) == kind && matches_name_or_id(&it.name, &it.object.to_string(), name));
    let version = |it: &ObjectBackupStatus| it.name.split_once('@')?.1.parse::<u64>().ok();
    Ok(objects.into_iter().max_by_key(version).map(|it| it.object))
}

/// `name` and `id` are as in the label of a backup, where the name of a template ends with its version.
fn matches_name_or_id(name: &str, id: &str, name_or_id: &str) -> bool {
    [name, id].contains(&name_or_id)
        || name.split_once('@').is_some_and(|(stem, _)| stem == name_or_id)
        || id.split_once(':').is_some_and(|(_, uuid)| uuid == name_or_id)
}

/// [`find`] misses the lost disk of a VM. The host lists an ID without a backup of that name only if it has it now.
fn renamed_lost_disk(entries: &[LedgerEntryView], name: &str) -> Option<String> {
    let had_name =
        |id: &str| entries.iter().any(|it| it.backup.vm_id == id && matches_name_or_id(&it.backup.vm, id, name));
    entries.iter().map(|it| &it.backup.vm_id).find(|id| !had_name(id)).cloned()
}

/// Keeps the backups of the `existing` object, or else those of the one that had the name last. Returns a warning.
fn retain_one_object(
    entries: &mut Vec<LedgerEntryView>,
    kind: BackupKind,
    name: &str,
    existing_id: Option<&str>,
) -> Result<Option<String>, Failure> {
    if let Some(id) = existing_id.filter(|id| entries.iter().any(|it| it.backup.vm_id == *id)) {
        entries.retain(|it| it.backup.vm_id == id);
        return Ok(None);
    }
    let mut backups = entries.iter().map(|it| &it.backup);
    let Some(last) = backups.rfind(|it| matches_name_or_id(&it.vm, &it.vm_id, name)).cloned() else { return Ok(None) };
    let (noun, count) = (kind.noun(), entries.len());
    if entries.iter().any(|it| it.backup.site != last.site || kind == BackupKind::Template && it.backup.vm != last.vm) {
        let subject = format!("{noun} {}", printable(name));
        return Err(Failure::Usage(format!(
            "the backups of {subject} are of several versions or sites; {CHOOSE_BACKUP_HINT}"
        )));
    }
    entries.retain(|it| it.backup.vm_id == last.vm_id);
    Ok(if existing_id.is_some() {
        Some(format!("all backups named {name} are of another {noun}, or of this one before it was restored"))
    } else if entries.len() < count {
        Some(format!("several {noun}s had the name {name}, and the latest one is restored"))
    } else {
        let renamed = entries.last().filter(|it| it.backup.vm != last.vm);
        renamed.map(|it| format!("the {noun} was renamed, and has the name {} in its newest backup", it.backup.vm))
    })
}

fn kind_of(object: BackupObject) -> BackupKind {
    if matches!(object, BackupObject::Disk(_)) { BackupKind::Disk } else { BackupKind::Template }
}

pub(crate) fn describe(status: &ObjectBackupStatus) -> String {
    format!("{} {}", kind_of(status.object).noun(), status.name)
}

/// `entries` are the backups of all templates and disks. An object without one is only a warning, because schedules for
/// selected VMs make none.
pub(crate) async fn restore_lost(
    context: &Context,
    lost: BackupObject,
    subject: &str,
    entries: &[LedgerEntryView],
    args: &RestoreLostArgs,
) -> Result<(), Failure> {
    let id = lost.to_string();
    let object_entries: Vec<_> = entries.iter().filter(|it| it.backup.vm_id == id).cloned().collect();
    let Some(backup) = newest_backup(context, &object_entries, subject, args.repository.clone(), args.before).await?
    else {
        output::warn(&printable(&format!("warning: {subject} has no backup, and is not restored")));
        return Ok(());
    };
    let body = BackupRestore { mode: RestoreMode::Lost, storage: args.storage.clone(), ..BackupRestore::default() };
    submit_restore(context, subject, &backup, &body).await
}

async fn submit_restore(
    context: &Context,
    subject: &str,
    backup: &BackupView,
    body: &BackupRestore,
) -> Result<(), Failure> {
    let request = routes::repositories_backups_restore_restore_backup(&backup.repository, &backup.id, body);
    let RestoreResponse { write, warnings } = job::call_after_merges(context, request).await?;
    warnings.iter().for_each(|warning| output::warn(&printable(&format!("warning: {subject}: {warning}"))));
    let (id, at) = (short_backup_id(&backup.id), format_local_time(backup.at));
    job::wait_and_report(context, &write, &printable(&format!("{subject} restored from backup {id} of {at}"))).await
}

fn find_by_prefix(mut entries: Vec<LedgerEntryView>, subject: &str, prefix: &str) -> Result<BackupView, Failure> {
    entries.retain(|it| it.backup.id.starts_with(&prefix.to_lowercase()));
    match (entries.pop(), entries.is_empty()) {
        (Some(chosen), true) => Ok(chosen.backup),
        (Some(_), false) => Err(Failure::Usage("several backups have this prefix; give more digits".to_owned())),
        (None, _) => Err(Failure::NotFound(format!("{subject} has no backup {prefix}; see `quorate backup list`"))),
    }
}

/// The backup that the host selects for the one object of `entries`. Never falls back to an older one.
async fn newest_backup(
    context: &Context,
    entries: &[LedgerEntryView],
    subject: &str,
    repository: Option<String>,
    before: Option<Timestamp>,
) -> Result<Option<BackupView>, Failure> {
    let is_candidate =
        |it: &&LedgerEntryView| it.salvaged_from.is_none() && before.is_none_or(|time| it.backup.at <= time);
    let candidates: Vec<&BackupView> = entries.iter().filter(is_candidate).map(|it| &it.backup).collect();
    let Some(first) = candidates.first() else { return Ok(None) };
    // No claim shows which site has the current content.
    if candidates.iter().any(|it| it.site != first.site) {
        return Err(Failure::Usage(format!("the backups of {subject} are of several sites; {CHOOSE_BACKUP_HINT}")));
    }
    let query = NewestBackupQuery { vm_id: first.vm_id.clone(), repository, before };
    let Some(chosen) = context.client.newest_backup(&query).await?.items.pop() else { return Ok(None) };
    if candidates.iter().all(|it| it.id != chosen.id) {
        let why = format!(
            "the newest backup of {subject} belongs to another project, or was made just now; {CHOOSE_BACKUP_HINT}"
        );
        return Err(Failure::Usage(why));
    }
    if chosen.damaged {
        return Err(Failure::OperationFailed(format!(
            "the newest backup of {subject} is damaged or missing; {CHOOSE_BACKUP_HINT}"
        )));
    }
    Ok(Some(chosen))
}
