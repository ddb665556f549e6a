//! The tables of backups, and of the settings of repositories.

use hostd_api::backup::{BackupGap, BackupView, LedgerEntryView, RepositorySettingsView};
use hostd_api::read::List;
use statemachine::storage::format_size;

use super::Show;
use super::backup::{joined, retention, short_backup_id};
use super::fields::moment;
use super::table::{Table, or_dash, pluralize, yes_no};

const COLUMNS: [&str; 11] =
    ["ID", "VM", "VM ID", "TIME", "REPOSITORY", "SCHEDULE", "CONSISTENCY", "SIZE", "ADDED", "STATUS", "SITE"];

fn row(it: &BackupView, status: Option<&str>) -> Vec<String> {
    vec![
        short_backup_id(&it.id).to_owned(),
        it.vm.clone(),
        it.vm_id.clone(),
        moment(it.at),
        it.repository.clone(),
        or_dash(it.schedule.as_ref()),
        it.consistency.clone(),
        format_size(it.size_bytes),
        format_size(it.added_bytes),
        status.unwrap_or(if it.damaged { "DAMAGED" } else { "complete" }).to_owned(),
        it.site.chars().take(8).collect(),
    ]
}

impl Show for List<BackupView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&COLUMNS);
        for it in &self.items {
            table.row(row(it, None));
        }
        table.render()
    }
}

impl Show for List<LedgerEntryView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&[&COLUMNS[..], &["NOTE"]].concat());
        for it in &self.items {
            let status = match it {
                _ if it.removed.is_some() => Some("removed"),
                _ if it.missing => Some("MISSING"),
                _ => (it.salvaged_from.is_some() && !it.backup.damaged).then_some("salvaged"),
            };
            let notes = [
                it.removed.as_ref().map(|removal| format!("removed {} by {}", moment(removal.at), removal.by)),
                it.protected.then(|| "protected".to_owned()),
                it.group.map(|group| format!("group {}", group.id)),
                Some(it.note.clone()).filter(|note| !note.is_empty()),
            ];
            let notes: Vec<_> = notes.into_iter().flatten().collect();
            table.row([row(&it.backup, status), vec![joined(&notes)]].concat());
        }
        table.render()
    }
}

/// Follows the disks in `backup show`.
pub(crate) fn ledger_details(entry: &LedgerEntryView, gaps: &[BackupGap]) -> String {
    let mut fields = Table::bare();
    fields.field("Note", or_dash(Some(&entry.note).filter(|note| !note.is_empty())));
    fields.field("Protected", yes_no(entry.protected));
    fields.field("In use by sites", joined(&entry.held_by));
    if let Some(group) = entry.group {
        fields.field("Group", format!("{}, of {}", group.id, pluralize(group.size.into(), "VM")));
    }
    if let Some(made) = &entry.provenance {
        fields.field("Retention", or_dash(made.keep.map(retention)));
        fields.field("Position", format!("seq {} in generation {}", made.seq, made.generation));
        let claim = (made.claim > 0).then(|| made.claim.to_string());
        fields.field("Failover claim", or_dash(made.standby.then(|| "none, as a standby".to_owned()).or(claim)));
    }
    for (name, id) in [("Copy of", &entry.original), ("Salvaged from", &entry.salvaged_from)] {
        if let Some(id) = id {
            fields.field(name, id);
        }
    }
    let mut table = Table::with_header(&["DISK WITH A GAP", "OFFSET", "BYTES"]);
    for gap in gaps {
        table.row(vec![gap.disk.clone(), gap.offset_bytes.to_string(), gap.length_bytes.to_string()]);
    }
    format!("\n{}\n{}", fields.render(), if gaps.is_empty() { String::new() } else { table.render() })
}

const COPY_COLUMNS: [&str; 4] = ["COPY FROM", "KEEP", "COPIED", "ERROR"];

fn copy_cells(it: &RepositorySettingsView) -> Vec<String> {
    let job = it.settings.copy.as_ref();
    vec![
        or_dash(job.map(|job| &job.source)),
        or_dash(job.map(|job| retention(job.keep))),
        or_dash(it.copied.map(moment)),
        or_dash(it.copy_error.as_ref()),
    ]
}

impl Show for List<RepositorySettingsView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&[["NAME", "APPEND-ONLY", "BANDWIDTH", "PROXY"], COPY_COLUMNS].concat());
        for it in &self.items {
            let transfer = vec![
                it.name.clone(),
                yes_no(it.settings.append_only).to_owned(),
                or_dash(it.settings.bandwidth_mib_per_s.map(|mib| format!("{mib} MiB/s"))),
                or_dash(it.settings.proxy.as_ref()),
            ];
            table.row([transfer, copy_cells(it)].concat());
        }
        table.render()
    }
}

/// Follows the other tables of `backup status`, and is empty without copy jobs.
pub(crate) fn copy_jobs(all: &[RepositorySettingsView]) -> String {
    let jobs: Vec<_> = all.iter().filter(|it| it.settings.copy.is_some()).collect();
    let mut table = Table::with_header(&[&["REPOSITORY"], &COPY_COLUMNS[..]].concat());
    for it in &jobs {
        table.row([vec![it.name.clone()], copy_cells(it)].concat());
    }
    if jobs.is_empty() { String::new() } else { format!("\n{}", table.render()) }
}
