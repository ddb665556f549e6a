//! The tables of repositories, backups, schedules and backup tasks, and the recovery sheet.

use hostd_api::backup::{
    BackupDetails, BackupDirectory, BackupScheduleView, BackupStatus, BackupTaskView, DrillStatus, LiveRestoreStatus,
    ObjectBackupStatus, RecoveryKey, RepositoryView, SiteBackupStatus,
};
use hostd_api::read::{Item, List};
use statemachine::backup::{BackupObject, BackupRetention, BackupTiming, BackupWork, RepositoryLocation};
use statemachine::storage::{MIB, format_size};

use crate::output::{
    Show, Table, Tabular, format_interval, format_local_time, or_dash, pluralize, printable, serialized_name, yes_no,
};

const SHORT_ID_CHARS: usize = 8;

/// Precedes the key in a recovery sheet, which `--key-file` accepts.
pub(crate) const KEY_LABEL: &str = "Recovery key:";

/// As restic shortens it.
pub(crate) fn short_backup_id(id: &str) -> &str {
    id.get(..SHORT_ID_CHARS).unwrap_or(id)
}

pub(crate) fn join_or_dash(names: &[String]) -> String {
    or_dash((!names.is_empty()).then(|| names.join(", ")))
}

impl Tabular for List<RepositoryView> {
    fn to_table(&self) -> Table {
        let header = ["NAME", "LOCATION", "KEY CONFIRMED", "MAINTENANCE", "SIZE", "VERIFIED", "DAMAGED", "ERROR"];
        let mut table = Table::with_header(&header);
        for it in &self.items {
            table.row(vec![
                it.name.clone(),
                it.location.to_string(),
                yes_no(it.key_confirmed).to_owned(),
                if it.maintenance { "daily" } else { "off" }.to_owned(),
                or_dash(it.stored_bytes.map(format_size)),
                or_dash(it.verified.map(format_local_time)),
                it.damaged_backups.to_string(),
                or_dash(it.error.as_ref().or(it.problems.first())),
            ]);
        }
        table.sorted()
    }
}

/// Quotes a word for a POSIX shell, if it needs that.
fn shell_quote(text: &str) -> String {
    match text.chars().all(|it| it.is_ascii_alphanumeric() || "/:._-".contains(it)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

impl Show for RecoveryKey {
    fn table(&self) -> String {
        let RepositoryView { name, location, .. } = &self.repository;
        let options = match location {
            RepositoryLocation::Directory { path } => format!("--directory {}", shell_quote(path)),
            RepositoryLocation::Nfs { export, version } => {
                let version = version.as_ref().map(|it| format!(" --nfs-version {it}")).unwrap_or_default();
                format!("--nfs {}{version}", shell_quote(export))
            }
            RepositoryLocation::S3 { url, region, access_key_id, ca } => {
                let [url, region, id] = [url, region, access_key_id].map(|it| shell_quote(it));
                let ca = if ca.is_some() { " --s3-ca-file CA_FILE" } else { "" };
                format!("--s3 {url} --region {region} --access-key-id {id} --secret-key-file SECRET_FILE{ca}")
            }
        };
        format!(
            "Recovery sheet of the backup repository {name}

Location: {location}
{KEY_LABEL} {key}

Anyone with this key and access to the location can read every backup, and every secret of the site. Without the key,
nothing can be restored after the site is lost. To rebuild the site, save this sheet as a file on a new host and run:

  quorate site restore {options} --site {site} --key-file SHEET_FILE

To restore single VMs on another site:

  quorate backup repository import {name} {options} --key-file SHEET_FILE
  quorate backup list
  quorate backup restore VM

Without Quorate, the key is the password for `restic --repo {restic}`.
The file /README in each backup has the commands that restore a disk.
",
            restic = match location {
                RepositoryLocation::Nfs { .. } => "MOUNT_POINT".to_owned(),
                _ => shell_quote(&location.to_string()),
            },
            site = self.site,
            key = self.key.expose(),
        )
    }
}

impl Show for Item<BackupDetails> {
    fn table(&self) -> String {
        let BackupDetails { backup, cluster, vcpus, memory_mib, disks, networks } = &self.item;
        let mut fields = Table::without_header();
        fields.field("ID", &backup.id);
        fields.field("Repository", &backup.repository);
        let (is_disk, is_template) = (backup.vm_id.starts_with("disk:"), backup.vm_id.starts_with("template:"));
        let subject = match () {
            () if is_disk => "Disk",
            () if is_template => "Template",
            () => "VM",
        };
        fields.field(subject, format!("{} ({})", backup.vm, backup.vm_id));
        fields.field("Site", &backup.site);
        fields.field("Time", format_local_time(backup.at));
        fields.field("Consistency", &backup.consistency);
        fields.field("Schedule", or_dash(backup.schedule.as_ref()));
        fields.field("Damaged", yes_no(backup.damaged));
        if !is_disk && !is_template {
            fields.field("Cluster", cluster);
        }
        if !is_disk {
            fields.field("vCPUs", vcpus);
            fields.field("Memory", format_size(memory_mib.saturating_mul(MIB)));
            fields.field("Networks", join_or_dash(networks));
        }
        let mut table = Table::with_header(&["DEVICE", "DISK", "SIZE", "PATH IN THE BACKUP"]);
        for disk in disks {
            table.row(vec![disk.device.clone(), disk.name.clone(), format_size(disk.size_bytes), disk.path.clone()]);
        }
        format!("{}\n{}", fields.render(), table.render())
    }
}

/// In the syntax of `--keep`.
pub(crate) fn format_retention(BackupRetention { last, daily, weekly, monthly, yearly }: BackupRetention) -> String {
    let counts = [(last, ""), (daily, "d"), (weekly, "w"), (monthly, "m"), (yearly, "y")];
    let parts: Vec<_> = counts.iter().filter(|(count, _)| *count > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    parts.join(",")
}

pub(crate) fn format_timing(schedule: &BackupScheduleView) -> String {
    match schedule.timing {
        BackupTiming::Every { minutes } => format!("every {}", format_interval(minutes)),
        BackupTiming::Daily { hour, minute } => format!("daily at {hour:02}:{minute:02} {}", schedule.zone),
    }
}

impl Tabular for List<BackupScheduleView> {
    fn to_table(&self) -> Table {
        let mut table =
            Table::with_header(&["NAME", "REPOSITORY", "SELECTION", "EXCLUDED", "VMS", "WHEN", "KEEP", "RPO", "DRILL"]);
        for it in &self.items {
            let tags = it.tags.iter().map(|tag| format!("tag {tag}"));
            let selection: Vec<_> =
                it.all.then(|| "all".to_owned()).into_iter().chain(it.vms.clone()).chain(tags).collect();
            table.row(vec![
                it.name.clone(),
                it.repository.clone(),
                format!("{}{}", join_or_dash(&selection), if it.group { " (as a group)" } else { "" }),
                join_or_dash(&it.excluded),
                it.selected.to_string(),
                format_timing(it),
                format_retention(it.keep),
                format_interval(it.rpo_minutes),
                or_dash(it.drill.as_ref().map(|drill| format_interval(drill.interval_minutes))),
            ]);
        }
        table.sorted()
    }
}

fn last_drill_cell(drill: &DrillStatus) -> String {
    let last = drill.last.as_ref().map(|last| match last.failure {
        Some(_) => format!("FAILED {}", format_local_time(last.ordered)),
        None => format!("passed {} ({} s)", format_local_time(last.ordered), last.duration_ms.div_ceil(1000)),
    });
    or_dash(drill.phase.as_ref().map(serialized_name).or(last))
}

impl Show for Item<BackupStatus> {
    fn table(&self) -> String {
        let BackupStatus { site, vms, templates, other_disks } = &self.item;
        let mut table =
            Table::with_header(&["VM", "COVERAGE", "SCHEDULES", "LAST BACKUP", "CONSISTENCY", "LAST DRILL", "DETAIL"]);
        for vm in vms {
            let excluded =
                (!vm.excluded_disks.is_empty()).then(|| format!("not backed up: {}", join_or_dash(&vm.excluded_disks)));
            let drill = vm.drill.last.as_ref().and_then(|last| Some(format!("drill: {}", last.failure.as_ref()?)));
            let restore = vm.live_restore.map(|status| match status {
                LiveRestoreStatus::Copying => "live restore in progress: see `quorate job list`".to_owned(),
                LiveRestoreStatus::Stopped => {
                    format!("live restore stopped: run `quorate backup resume {}`, or restore a snapshot", vm.name)
                }
            });
            table.row(vec![
                vm.name.clone(),
                serialized_name(&vm.coverage),
                join_or_dash(&vm.schedules),
                or_dash(vm.last.as_ref().map(|last| format_local_time(last.at))),
                or_dash(vm.last.as_ref().map(|last| serialized_name(&last.consistency))),
                last_drill_cell(&vm.drill),
                vm.error.iter().cloned().chain(restore).chain(drill).chain(excluded).collect::<Vec<_>>().join("; "),
            ]);
        }
        let mut text = format!("{}\n{}", table.sorted().render(), site_backup_table(site));
        for (what, names) in [("Templates", &Vec::from_iter(templates.clone())), ("Other disks", other_disks)] {
            if !names.is_empty() {
                text += &format!("\n{what} that are in no backup: {}\n", printable(&join_or_dash(names)));
            }
        }
        text
    }
}

/// Follows the VMs in `backup status`, and is empty without templates and other disks.
pub(crate) fn backup_objects_table(objects: &[ObjectBackupStatus]) -> String {
    let mut table = Table::with_header(&["TEMPLATE OR DISK", "KIND", "BACKUP", "SCHEDULES", "LAST BACKUP", "DETAIL"]);
    for status in objects {
        let backup = match &status.last {
            _ if status.is_overdue => "overdue",
            Some(_) if status.is_current => "current",
            Some(_) => "outdated",
            None => "none",
        };
        table.row(vec![
            status.name.clone(),
            if matches!(status.object, BackupObject::Disk(_)) { "disk" } else { "template" }.to_owned(),
            backup.to_owned(),
            join_or_dash(&status.schedules),
            or_dash(status.last.as_ref().map(|last| format_local_time(last.at))),
            status.error.clone().unwrap_or_default(),
        ]);
    }
    if objects.is_empty() { String::new() } else { format!("\n{}", table.render()) }
}

pub(crate) fn describe_backup_work(task: &BackupTaskView) -> String {
    match &task.work {
        BackupWork::Backup { vm_name: name, .. } | BackupWork::ObjectBackup { name, .. } => {
            format!("back up {name} to {}", task.repository)
        }
        BackupWork::Maintain(work) if work.verify.is_none() && !work.expire && !work.prune => {
            format!("read one backup in {}", task.repository)
        }
        BackupWork::Maintain(work) => {
            let steps = [(work.verify.is_some(), "verify"), (work.expire, "expire"), (work.prune, "prune")];
            let steps: Vec<_> = steps.into_iter().filter_map(|(is_enabled, step)| is_enabled.then_some(step)).collect();
            format!("{} {}", steps.join(", "), task.repository)
        }
    }
}

/// Empty unless the task has succeeded.
pub(crate) fn describe_backup_result(task: &BackupTaskView) -> String {
    // A host of 0.4 gives the backup of a template or a disk the nil UUID.
    let is_vm_backup = matches!(&task.work, BackupWork::Backup { vm, .. } if !vm.0.is_nil());
    match (&task.work, &task.stored, &task.maintained) {
        (BackupWork::Backup { vm_name: name, .. } | BackupWork::ObjectBackup { name, .. }, Some(outcome), _) => {
            format!(
                "backup {} of {}{name} is complete: {} read, {} added{}",
                short_backup_id(&outcome.id),
                if is_vm_backup { "VM " } else { "" },
                format_size(outcome.read_bytes),
                format_size(outcome.added_bytes),
                outcome.full_read_reason.as_ref().map(|why| format!(" ({why})")).unwrap_or_default()
            )
        }
        (BackupWork::Maintain(work), _, Some(outcome)) => {
            let results = [
                work.verify.map(|_| match outcome.verified_bytes {
                    0 => "structure checked, no damage".to_owned(),
                    bytes => format!("{} verified, no damage", format_size(bytes)),
                }),
                (work.verify.is_none() && !work.expire && !work.prune).then(|| "done".to_owned()),
                work.expire.then(|| format!("{} expired", pluralize(outcome.expired_backups.into(), "backup"))),
                work.prune.then(|| format!("{} freed", format_size(outcome.freed_bytes))),
            ];
            format!("repository {}: {}", task.repository, results.into_iter().flatten().collect::<Vec<_>>().join(", "))
        }
        _ => String::new(),
    }
}

impl Show for List<BackupTaskView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["TASK", "CREATED", "WHAT", "STATUS", "HOST", "DETAIL"]);
        for it in &self.items {
            let percent = it.progress.done_bytes.saturating_mul(100).checked_div(it.progress.total_bytes);
            table.row(vec![
                it.id.to_string(),
                format_local_time(it.ordered),
                describe_backup_work(it),
                serialized_name(&it.status) + &percent.map(|percent| format!(" {percent} %")).unwrap_or_default(),
                or_dash(it.host.as_ref()),
                it.detail.clone().unwrap_or_else(|| describe_backup_result(it)),
            ]);
        }
        table.render()
    }
}

pub(crate) fn site_backup_table(status: &SiteBackupStatus) -> String {
    if status.repositories.is_empty() {
        return "The site's configuration is in no backup that you can see; a site admin can create a repository, or \
                run `quorate backup repository set NAME --site-backup true`.\n"
            .to_owned();
    }
    let mut table = Table::with_header(&["SITE BACKUP IN", "STATUS", "VERIFIED", "DETAIL"]);
    for repository in &status.repositories {
        let (state, detail) = match (&repository.error, repository.verified) {
            _ if status.is_on_hold => ("on hold", "run `quorate site resume`"),
            (Some(why), _) => ("failing", why.as_str()),
            (None, None) => ("pending", ""),
            (None, Some(_)) => ("current", ""),
        };
        table.row(vec![
            repository.repository.clone(),
            state.to_owned(),
            or_dash(repository.verified.map(format_local_time)),
            detail.to_owned(),
        ]);
    }
    table.render()
}

impl Show for BackupDirectory {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "TYPE", "SIZE", "MODIFIED"]);
        for it in self.entries.iter().flatten() {
            let size = or_dash((it.kind == "file").then(|| format_size(it.size_bytes)));
            table.row(vec![it.name.clone(), it.kind.clone(), size, format_local_time(it.modified)]);
        }
        table.render()
    }
}
