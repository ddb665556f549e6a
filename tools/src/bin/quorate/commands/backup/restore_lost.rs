//! `quorate backup restore-lost`.

use hostd_api::backup::{BackupRestore, BackupView, LedgerEntryView, RestoreMode, RestoreResponse, VmBackupStatus};
use hostd_api::display::{format_local_time, printable};
use hostd_api::read::Item;
use hostd_api::routes;
use hostd_client::client::ClientError;
use statemachine::backup::BackupObject;
use statemachine::reasons;
use statemachine::storage::{DiskId, exclusive_disks_of};

use super::args::RestoreLostArgs;
use super::tables::short_backup_id;
use super::{choice, ledger, object};
use crate::commands::{Context, events, job};
use crate::exit::Failure;
use crate::output;

/// A VM that fails does not keep the others from being restored. Templates and other disks come first, because the
/// restore of a VM ejects the ISO images that are still lost.
pub(crate) async fn restore_lost(context: &Context, args: RestoreLostArgs) -> Result<(), Failure> {
    let (mut vms, mut objects) = (Vec::new(), Vec::new());
    for vm in &args.selection.vms {
        let Item { item, .. } = context.client.call(routes::vms_show(vm)).await?;
        vms.push((item.id.to_string(), item.name));
    }
    if args.selection.all {
        let status = context.client.call(routes::backup_status_status()).await?;
        let lost = status.item.vms.into_iter().filter(|vm| vm.has_lost_disks);
        vms.extend(lost.map(|VmBackupStatus { id, name, .. }| (id.to_string(), name)));
        objects.extend(object::status(context).await?.into_iter().filter(|it| it.is_lost));
    }
    if vms.is_empty() && objects.is_empty() {
        output::advise(context.format, "no VM has lost disks");
    }
    let backups = ledger::list_restorable(context, None, args.repository.clone(), args.backup.is_some()).await?;
    let mut results = RestoreResults::default();
    let entries = ledger::list_disks_and_templates(context, None, args.repository.clone(), false).await?;
    for lost in objects {
        let subject = object::describe(&lost);
        let result = object::restore_lost(context, lost.object, &subject, &entries, &args).await;
        results.add(context, &subject, lost.name, result).await?;
    }
    for (id, name) in vms {
        let vm_backups = backups.items.iter().filter(|it| it.vm_id == id).cloned().collect();
        let result = restore_lost_vm(context, (&id, &name), vm_backups, &entries, &args).await;
        results.add(context, &format!("VM {name}"), name, result).await?;
    }
    match results.failed.is_empty() {
        true => results.timeout.map_or(Ok(()), Err),
        false => Err(Failure::OperationFailed(format!("not restored: {}", printable(&results.failed.join(", "))))),
    }
}

#[derive(Default)]
struct RestoreResults {
    failed: Vec<String>,
    timeout: Option<Failure>,
}

impl RestoreResults {
    async fn add(
        &mut self,
        context: &Context,
        subject: &str,
        name: String,
        result: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match result {
            Err(Failure::Client(ClientError::DryRunResult(response))) => {
                events::print_dry_run(context, &response).await?
            }
            Err(timeout_error @ Failure::WaitTimeout(_)) => self.timeout = Some(timeout_error),
            Err(failure) => {
                output::warn(&printable(&format!("cannot restore {subject}: {failure}")));
                self.failed.push(name);
            }
            Ok(()) => {}
        }
        Ok(())
    }
}

/// `entries` are the backups of all templates and disks, which supply the lost disks that the VM's backup lacks.
async fn restore_lost_vm(
    context: &Context,
    (id, name): (&str, &str),
    backups: Vec<BackupView>,
    entries: &[LedgerEntryView],
    args: &RestoreLostArgs,
) -> Result<(), Failure> {
    let backup = match choose_backup(context, name, backups, args).await {
        Err(not_found @ Failure::NotFound(_)) if args.backup.is_none() => Err(not_found),
        chosen => Ok(chosen?),
    };
    let (disk_backups, mut needs_vm_backup) =
        separately_backed_up_disks(context, id, backup.as_ref().ok(), entries, args).await?;
    let mut timeout = None;
    for (disk, disk_backup) in &disk_backups {
        let subject = format!("disk {} of VM {name}", disk_backup.vm);
        match object::restore_lost(context, BackupObject::Disk(*disk), &subject, entries, args).await {
            Ok(()) => {}
            Err(Failure::Client(ClientError::DryRunResult(response))) => {
                events::print_dry_run(context, &response).await?
            }
            Err(timeout_error @ Failure::WaitTimeout(_)) => timeout = Some(timeout_error),
            Err(failure) => {
                let copy_hint =
                    format!("for a copy, run `quorate backup restore {} --kind disk --as NAME`", disk_backup.vm_id);
                let outdated = format!("it has used the disk since that backup; {copy_hint}");
                let why = failure.to_string().replace(reasons::RESTORE_DISK_OF_VM, &outdated);
                output::warn(&printable(&format!("warning: {subject} is not restored from its own backup: {why}")));
                needs_vm_backup = true;
            }
        }
    }
    if needs_vm_backup || disk_backups.is_empty() {
        restore_from_vm_backup(context, name, &backup?, args).await?;
    }
    timeout.map_or(Ok(()), Err)
}

/// The lost disks of the VM that `backup` lacks, each with a backup of its own, and whether it has lost other disks.
async fn separately_backed_up_disks<'a>(
    context: &Context,
    vm: &str,
    backup: Option<&BackupView>,
    entries: &'a [LedgerEntryView],
    args: &RestoreLostArgs,
) -> Result<(Vec<(DiskId, &'a BackupView)>, bool), Failure> {
    let latest_disk_backup = |disk: DiskId| {
        let id = BackupObject::Disk(disk).to_string();
        let mut unsalvaged = entries.iter().filter(|it| it.salvaged_from.is_none()).map(|it| &it.backup);
        unsalvaged.rfind(|it| it.vm_id == id && args.before.is_none_or(|time| it.at <= time))
    };
    let Item { item, .. } = context.client.call(routes::vms_show(vm)).await?;
    let disks: Vec<DiskId> = exclusive_disks_of(&item.spec).collect();
    let (mut disk_backups, mut needs_vm_backup) = (Vec::new(), false);
    if disks.iter().all(|disk| latest_disk_backup(*disk).is_none()) {
        return Ok((disk_backups, true));
    }
    let backed_up_disks = match backup {
        Some(backup) => {
            context
                .client
                .call(routes::repositories_backups_show_backup(&backup.repository, &backup.id))
                .await?
                .item
                .disks
        }
        None => Vec::new(),
    };
    for disk in disks {
        let id = disk.to_string();
        match context.client.call(routes::disks_show(&id)).await {
            Ok(_) => {}
            Err(error) if !error.is_not_found() => return Err(error.into()),
            Err(_) => {
                match latest_disk_backup(disk).filter(|_| !backed_up_disks.iter().any(|it| it.path.ends_with(&id))) {
                    Some(disk_backup) => disk_backups.push((disk, disk_backup)),
                    None => needs_vm_backup = true,
                }
            }
        }
    }
    Ok((disk_backups, needs_vm_backup))
}

async fn choose_backup(
    context: &Context,
    name: &str,
    backups: Vec<BackupView>,
    args: &RestoreLostArgs,
) -> Result<BackupView, Failure> {
    Ok(match &args.backup {
        Some(prefix) => choice::find_by_prefix(backups, name, prefix)?,
        None => {
            let until = args.before.map(|time| format!(" up to {}", format_local_time(time))).unwrap_or_default();
            let last = backups.iter().rfind(|it| args.before.is_none_or(|time| it.at <= time));
            let last = last.ok_or_else(|| Failure::NotFound(format!("it has no backup{until}")))?;
            let newest = choice::newest_backup(context, last, args.repository.clone()).await?;
            choice::check_project(context, &newest).await?;
            newest
        }
    })
}

async fn restore_from_vm_backup(
    context: &Context,
    name: &str,
    backup: &BackupView,
    args: &RestoreLostArgs,
) -> Result<(), Failure> {
    let (mode, storage) = (RestoreMode::Lost, args.storage.clone());
    let body = BackupRestore { mode, name: Some(backup.vm_id.clone()), storage, ..BackupRestore::default() };
    let request = routes::repositories_backups_restore_restore_backup(&backup.repository, &backup.id, &body);
    let RestoreResponse { write, warnings } = job::call_after_merges(context, request).await?;
    warnings.iter().for_each(|warning| output::warn(&printable(&format!("warning: VM {name}: {warning}"))));
    let (id, at) = (short_backup_id(&backup.id), format_local_time(backup.at));
    let message = format!("the disks of VM {name} are restored from backup {id} of {at}");
    job::wait_and_report(context, &write, &printable(&message)).await
}
