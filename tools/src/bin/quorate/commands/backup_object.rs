//! Backs up and restores the templates and disks that no VM's backup contains.

use hostd_api::backup::{
    BackupCreate, BackupKind, BackupRestore, BackupView, LedgerEntryView, ObjectBackupStatus, RestoreMode,
    RestoreResponse,
};
use hostd_api::display::{moment, printable};
use hostd_api::read::List;
use hostd_api::write::WriteResponse;
use jiff::Timestamp;
use statemachine::backup::BackupObject;

use super::{Context, backup_ledger, job};
use crate::args::{BackupRestoreArgs, Follow, RestoreLostArgs};
use crate::exit::Failure;
use crate::output;

/// Empty for a hostd of release 0.3.
pub async fn status(context: &Context) -> Result<Vec<ObjectBackupStatus>, Failure> {
    match context.client.get::<List<ObjectBackupStatus>>(&["v1", "backup-objects"], &()).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

pub async fn create(
    context: &Context,
    kind: BackupKind,
    name: &str,
    repository: Option<String>,
) -> Result<WriteResponse, Failure> {
    let collection = if kind == BackupKind::Template { "templates" } else { "disks" };
    Ok(context.client.post(&["v1", collection, name, "backups"], &BackupCreate { repository }).await?)
}

pub async fn restore(context: &Context, args: BackupRestoreArgs) -> Result<(), Failure> {
    if args.overwrite || args.live || args.keep_tpm || args.cluster.is_some() || !args.network.is_empty() {
        let why = "--overwrite, --live, --keep-tpm, --cluster and --network apply only to VMs";
        return Err(Failure::Usage(why.to_owned()));
    }
    // A name alone must not hand another tenant's data to the selected project.
    let (name, in_project) = (Some(args.vm.clone()), args.backup.is_none());
    let mut entries = backup_ledger::list_of_objects(context, name, args.repository.clone(), in_project).await?;
    entries.retain(|it| it.kind == args.kind);
    let what = format!("{} {}", args.kind.noun(), printable(&args.vm));
    let mut backup = match &args.backup {
        Some(prefix) => by_prefix(entries, &what, prefix)?,
        None => newest(&entries, &what, args.before)?
            .ok_or_else(|| Failure::NotFound(format!("{what} has no such backup; see `quorate backup list`")))?,
    };
    if args.salvage {
        backup = backup_ledger::salvage(context, &backup).await?;
    }
    let what = format!("{} {}", args.kind.noun(), args.copy.as_ref().unwrap_or(&backup.vm));
    let mode = if args.copy.is_some() { RestoreMode::Copy } else { RestoreMode::Recreate };
    let body = BackupRestore { mode, name: args.copy, storage: args.storage, ..BackupRestore::default() };
    submit(context, &what, &backup, &body, args.follow).await
}

pub fn describe(status: &ObjectBackupStatus) -> String {
    let kind = if matches!(status.object, BackupObject::Disk(_)) { BackupKind::Disk } else { BackupKind::Template };
    format!("{} {}", kind.noun(), status.name)
}

/// `entries` are the backups of all templates and disks. An object without one is only a warning, because schedules for
/// selected VMs make none.
pub async fn restore_lost(
    context: &Context,
    lost: &ObjectBackupStatus,
    entries: &[LedgerEntryView],
    args: &RestoreLostArgs,
) -> Result<(), Failure> {
    let (what, id) = (describe(lost), lost.object.to_string());
    let own: Vec<_> = entries.iter().filter(|it| it.backup.vm_id == id).cloned().collect();
    let Some(backup) = newest(&own, &what, args.before)? else {
        output::warn(&printable(&format!("warning: {what} has no backup, and is not restored")));
        return Ok(());
    };
    let body = BackupRestore { mode: RestoreMode::Lost, storage: args.storage.clone(), ..BackupRestore::default() };
    submit(context, &what, &backup, &body, context.waiting.follow()).await
}

async fn submit(
    context: &Context,
    what: &str,
    backup: &BackupView,
    body: &BackupRestore,
    follow: Follow,
) -> Result<(), Failure> {
    let path = ["v1", "repositories", &backup.repository, "backups", &backup.id, "restore"];
    let RestoreResponse { write, warnings } = context.client.post(&path, body).await?;
    warnings.iter().for_each(|warning| output::warn(&printable(&format!("warning: {what}: {warning}"))));
    let (id, at) = (output::short_backup_id(&backup.id), moment(backup.at));
    job::finish(context, &write, follow, &printable(&format!("{what} restored from backup {id} of {at}"))).await
}

fn by_prefix(mut entries: Vec<LedgerEntryView>, what: &str, prefix: &str) -> Result<BackupView, Failure> {
    entries.retain(|it| it.backup.id.starts_with(&prefix.to_lowercase()));
    match (entries.pop(), entries.is_empty()) {
        (Some(chosen), true) => Ok(chosen.backup),
        (Some(_), false) => Err(Failure::Usage("several backups have this prefix; give more digits".to_owned())),
        (None, _) => Err(Failure::NotFound(format!("{what} has no backup {prefix}; see `quorate backup list`"))),
    }
}

/// The last backup in the history of the site, or an intact copy of it. Never falls back to an older one.
fn newest(entries: &[LedgerEntryView], what: &str, before: Option<Timestamp>) -> Result<Option<BackupView>, Failure> {
    let candidates =
        || entries.iter().filter(|it| it.salvaged_from.is_none() && before.is_none_or(|time| it.backup.at <= time));
    let position = |it: &LedgerEntryView| it.provenance.as_ref().map(|made| (made.generation, made.seq));
    let Some(chosen) = candidates().max_by_key(|it| (position(it), !it.backup.damaged)) else { return Ok(None) };
    let (chosen, see) = (&chosen.backup, "choose one from `quorate backup list` with `backup restore --backup`");
    if candidates().any(|it| it.backup.vm_id != chosen.vm_id || it.backup.site != chosen.site) {
        return Err(Failure::Usage(format!("the backups of {what} are of several versions, disks or sites; {see}")));
    }
    if chosen.damaged {
        return Err(Failure::OperationFailed(format!("the newest backup of {what} is damaged or missing; {see}")));
    }
    Ok(Some(chosen.clone()))
}
