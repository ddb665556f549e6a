//! Chooses the backup that `quorate backup restore` uses. A VM can have had several names, and a name can have belonged
//! to several VMs: earlier ones, and those of other sites.

use std::collections::BTreeSet;

use hostd_api::backup::{BackupQuery, BackupView, NewestBackupQuery};
use hostd_api::display::{format_local_time, printable};
use hostd_api::project::ProjectObjectKind;
use statemachine::names;

use super::args::BackupRestoreArgs;
use super::tables::short_backup_id;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

/// Prefers the VMs that have a backup in the selected project, because another project may have reused the name.
pub(crate) async fn candidates(
    context: &Context,
    backups: &[BackupView],
    existing_vm_id: Option<&str>,
    args: &BackupRestoreArgs,
) -> Result<Vec<BackupView>, Failure> {
    let mut project_vm_ids = BTreeSet::new();
    if context.project.is_some() && args.backup.is_none() && backups.iter().any(|it| it.vm_id != backups[0].vm_id) {
        let query = BackupQuery { vm: Some(args.vm.clone()) };
        for repository in backups.iter().map(|it| &it.repository).collect::<BTreeSet<_>>() {
            project_vm_ids
                .extend(context.client.backups(repository, &query).await?.items.into_iter().map(|it| it.vm_id));
        }
    }
    Ok(filter_by_vms(backups, &project_vm_ids, existing_vm_id.filter(|_| args.overwrite)))
}

/// A name alone must not hand another tenant's data to the selected project.
pub(crate) async fn check_project(context: &Context, chosen: &BackupView) -> Result<(), Failure> {
    let Some(project) = &context.project else { return Ok(()) };
    let query = BackupQuery { vm: Some(chosen.vm_id.clone()) };
    if project.objects.iter().any(|it| it.kind == ProjectObjectKind::Vm && it.id == chosen.vm_id)
        || context.client.backups(&chosen.repository, &query).await?.items.iter().any(|it| it.id == chosen.id)
    {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "the newest backup of VM {} does not belong to project {}; to restore it there, add --backup {}",
        printable(&chosen.vm),
        project.name,
        short_backup_id(&chosen.id)
    )))
}

/// The VM that is `overwritten` keeps its own backups, which may predate its move into the project.
fn filter_by_vms(backups: &[BackupView], vms: &BTreeSet<String>, overwritten_vm_id: Option<&str>) -> Vec<BackupView> {
    let is_candidate = |id: &str| vms.is_empty() || vms.contains(id) || overwritten_vm_id == Some(id);
    backups.iter().filter(|it| is_candidate(&it.vm_id)).cloned().collect()
}

/// For a backup that has only the name of the existing VM. Returns a warning, unless the restore would overwrite that VM.
pub(crate) fn other_vm_warning(args: &BackupRestoreArgs) -> Result<String, Failure> {
    let vm = names::to_nfc(&args.vm);
    let scope = args.group.map(|group| format!(" in group {group}")).unwrap_or_default();
    let message = format!("all backups named {vm}{scope} are of another VM, or of this one before it was restored");
    match args.overwrite {
        true => Err(Failure::Usage(format!("{message}; choose one with --backup, see `quorate backup list {vm}`"))),
        false => Ok(message),
    }
}

/// `backups` are those of all VMs that had the name, oldest first. `existing` is the id of the VM that has it now.
/// Returns warnings too. Without `--backup`, the result is the VM's last backup by time, which [`newest_backup`] must
/// confirm.
pub(crate) fn choose_backup(
    mut backups: Vec<BackupView>,
    existing_vm_id: Option<&str>,
    args: &BackupRestoreArgs,
) -> Result<(BackupView, Vec<String>), Failure> {
    let (vm, mut warnings) = (names::to_nfc(&args.vm), Vec::new());
    let hint = format!("see `quorate backup list {vm}`");
    if backups.is_empty() {
        let why =
            format!("VM {vm} has no backup; see `quorate backup list`, and give the ID of a backup with --backup");
        return Err(Failure::NotFound(why));
    }
    if let Some(prefix) = &args.backup {
        return Ok((find_by_prefix(backups, &vm, prefix)?, warnings));
    }
    let backed_up_id = existing_vm_id.filter(|id| backups.iter().any(|it| it.vm_id == *id));
    let latest_id_with_name = backups.iter().rfind(|it| it.vm == vm || it.vm_id == vm).map(|it| it.vm_id.as_str());
    let id = backed_up_id.or(latest_id_with_name).unwrap_or_default().to_owned();
    match existing_vm_id {
        Some(_) if backed_up_id.is_some() => {}
        Some(_) => warnings.push(other_vm_warning(args)?),
        None if backups.iter().any(|it| it.vm_id != id) => {
            warnings.push(format!("several VMs had the name {vm}, and the latest one is restored; {hint}"));
        }
        None => {}
    }
    backups.retain(|it| it.vm_id == id && args.before.is_none_or(|time| it.at <= time));
    let no_backup_message =
        || format!("VM {vm} has no backup up to {}; {hint}", args.before.map(format_local_time).unwrap_or_default());
    let chosen = backups.pop().ok_or_else(|| Failure::NotFound(no_backup_message()))?;
    if existing_vm_id.is_none() && chosen.vm != vm && chosen.vm_id != vm {
        warnings.push(format!("the VM was renamed, and has the name {} in this backup", chosen.vm));
    }
    Ok((chosen, warnings))
}

pub(crate) fn find_by_prefix(mut backups: Vec<BackupView>, vm: &str, prefix: &str) -> Result<BackupView, Failure> {
    let hint = format!("see `quorate backup list {vm}`");
    backups.retain(|it| it.id.starts_with(&prefix.to_lowercase()));
    match (backups.pop(), backups.is_empty()) {
        (Some(chosen), true) => Ok(chosen),
        (Some(_), false) => Err(Failure::Usage(format!("several backups have this prefix; {hint}"))),
        (None, _) => Err(Failure::NotFound(format!("VM {vm} has no backup {prefix}; {hint}"))),
    }
}

/// The backup with the VM's real state at the time of `last`. Never falls back from a damaged
/// backup to an older one, because that would silently lose more data.
pub(crate) async fn newest_backup(
    context: &Context,
    last: &BackupView,
    repository: Option<String>,
) -> Result<BackupView, Failure> {
    let query = NewestBackupQuery { vm_id: last.vm_id.clone(), repository, before: Some(last.at) };
    let chosen = context.client.newest_backup(&query).await?.items.pop();
    let vm = printable(&last.vm);
    let hint = format!("see `quorate backup list {vm}`");
    let chosen = chosen.ok_or_else(|| Failure::NotFound(format!("the backup of VM {vm} was just removed; {hint}")))?;
    if chosen.damaged {
        let why = format!("the newest backup of VM {vm} is damaged or missing; choose one with --backup, {hint}");
        return Err(Failure::OperationFailed(why));
    }
    // A backup and its copy have the same site and time.
    if (&chosen.site, chosen.at) != (&last.site, last.at) {
        let (id, site) = (short_backup_id(&last.id), printable(&last.site));
        output::warn(&match chosen.site == last.site {
            true => format!("warning: backup {id} has a later time, but is not the last state of VM {vm}; {hint}"),
            false => format!(
                "warning: the later backup {id} is skipped, because site {site} was not the primary of VM {vm}; {hint}"
            ),
        });
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::commands::backup::args::BackupCommand;

    /// VM 1 was `web` and then `old`. VM 2 was `web` later, and VM 1 has the newest backup.
    fn backups() -> Vec<BackupView> {
        let backup = |(second, (id, vm, vm_id)): (i64, (&str, &str, &str))| BackupView {
            id: id.to_owned(),
            repository: String::new(),
            vm: vm.to_owned(),
            vm_id: vm_id.to_owned(),
            site: String::new(),
            at: jiff::Timestamp::from_second(second * 86_400).unwrap(),
            consistency: String::new(),
            schedule: None,
            size_bytes: 0,
            added_bytes: 0,
            damaged: false,
        };
        let all = [("a0", "first", "1"), ("a1", "web", "1"), ("b2", "web", "2"), ("a3", "old", "1")];
        (0..).zip(all).map(backup).collect()
    }

    fn chosen(line: &str, existing: Option<&str>) -> Result<(String, usize), String> {
        let cli = Cli::parse_from(format!("quorate backup restore {line}").split(' '));
        let Command::Backup(BackupCommand::Restore(args)) = cli.command else { panic!("{line}") };
        let is_listed = |it: &BackupView| args.vm == "web" || it.vm_id == "1";
        let result = choose_backup(backups().into_iter().filter(is_listed).collect(), existing, &args);
        result.map(|(backup, warnings)| (backup.id, warnings.len())).map_err(|error| error.to_string())
    }

    #[test]
    fn a_name_that_another_project_reused_means_the_vm_of_the_selected_project() {
        let ids = |vms: &BTreeSet<String>, overwritten: Option<&str>| -> Vec<String> {
            filter_by_vms(&backups(), vms, overwritten).into_iter().map(|it| it.id).collect()
        };
        let of_project = BTreeSet::from(["1".to_owned()]);
        assert_eq!(ids(&of_project, None), ["a0", "a1", "a3"]);
        assert_eq!(ids(&of_project, Some("2")), ["a0", "a1", "b2", "a3"]);
        assert_eq!(ids(&BTreeSet::new(), None), ["a0", "a1", "b2", "a3"]);
    }

    #[test]
    fn a_name_means_the_newest_backup_of_the_vm_that_has_it_or_had_it_last() {
        for (line, existing, id, warnings) in [
            ("old", None, "a3", 0),
            ("first", None, "a3", 1),
            ("old --before 1970-01-03T12:00:00Z", None, "a1", 1),
            ("web", None, "b2", 1),
            ("web --overwrite", Some("1"), "a3", 0),
            ("web --as copy", Some("3"), "b2", 1),
            ("web --overwrite --backup A1", Some("3"), "a1", 0),
        ] {
            assert_eq!(chosen(line, existing), Ok((id.to_owned(), warnings)), "{line}");
        }
        assert!(chosen("web --overwrite", Some("3")).unwrap_err().contains("--backup"));
        assert!(chosen("web --backup a", None).unwrap_err().contains("several"));
    }
}
