//! The commands that list and show backups, and the salvage of a damaged one.

use hostd_api::backup::{
    BackupDetails, BackupGap, BackupKind, BackupView, LedgerEntryView, LedgerQuery, RepositorySettingsView,
    RetentionQuery,
};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_client::client::ClientError;
use serde::Serialize;
use statemachine::Seq;
use statemachine::backup::BackupRetention;
use statemachine::storage::format_size;

use super::tables::{format_retention, join_or_dash, short_backup_id};
use super::{group, object};
use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Show, Table, format_local_time, or_dash, pluralize, yes_no};

const SHORT_SITE_ID_CHARS: usize = 8;

async fn read(context: &Context, repository: &str, query: &LedgerQuery) -> Result<List<LedgerEntryView>, ClientError> {
    context.client.call_once(routes::repositories_ledger_list_ledger(repository).query(query)).await
}

/// By time. A repository that fails does not hide the backups in the others, so its error is returned separately.
async fn read_all(
    context: &Context,
    repository: Option<String>,
    query: &LedgerQuery,
) -> Result<(List<LedgerEntryView>, Option<Failure>), Failure> {
    let (mut entries, mut failure) = (List { applied_seq: Seq(0), items: Vec::new() }, None);
    let names = super::repository_names(context, repository).await?;
    for name in &names {
        match read(context, name, query).await {
            Ok(list) => {
                entries.applied_seq = list.applied_seq;
                entries.items.extend(list.items);
            }
            Err(error) if names.len() == 1 => return Err(error.into()),
            Err(error) => {
                let why = format!("cannot list repository {name}: {error}; choose another with --repository");
                failure = Some(Failure::OperationFailed(why));
            }
        }
    }
    entries.items.sort_by_key(|entry| entry.backup.at);
    Ok((entries, failure))
}

pub(crate) async fn list(
    context: &Context,
    vm: Option<String>,
    repository: Option<String>,
    removed: bool,
    group: Option<u64>,
) -> Result<(), Failure> {
    let query = LedgerQuery { vm, removed: removed.then_some(true) };
    let (mut entries, failure) = read_all(context, repository, &query).await?;
    // A deleted VM may have backups, so its name is unknown only if there are none.
    if let Some(vm) = query.vm.filter(|_| entries.items.is_empty() && failure.is_none())
        && let Err(error) = context.client.call(routes::vms_show(&vm)).await
        && error.is_not_found()
        && object::find(context, BackupKind::Disk, &vm).await?.is_none()
        && object::find(context, BackupKind::Template, &vm).await?.is_none()
    {
        return Err(error.into());
    }
    entries.items.retain(|entry| group.is_none_or(|group| group::is_in_group(entry, group)));
    output::show(context.format, &entries).and(failure.map_or(Ok(()), Err))
}

/// The complete backups of VMs in the repositories that respond.
pub(crate) async fn list_readable(context: &Context) -> Result<Vec<BackupView>, Failure> {
    let entries = read_all(context, None, &LedgerQuery::default()).await?.0.items.into_iter();
    let entries = entries.filter(|entry| entry.kind == BackupKind::Vm);
    Ok(entries.filter(|entry| !entry.missing && entry.salvaged_from.is_none()).map(|entry| entry.backup).collect())
}

/// Ignores --project, because a backup may be that of a deleted project, or predate the assignment of its VM.
fn without_project(context: &Context) -> Context {
    Context { client: context.client.without_project(), project: None, socket: context.socket.clone(), ..*context }
}

/// A salvaged backup is restored only if the user has chosen it `by_id`.
pub(crate) async fn list_restorable(
    context: &Context,
    vm: Option<String>,
    repository: Option<String>,
    by_id: bool,
) -> Result<List<BackupView>, Failure> {
    let (List { applied_seq, items }, failure) =
        read_all(&without_project(context), repository, &LedgerQuery { vm, removed: None }).await?;
    let usable =
        items.into_iter().filter(|entry| entry.kind == BackupKind::Vm && (by_id || entry.salvaged_from.is_none()));
    failure.map_or(Ok(List { applied_seq, items: usable.map(|entry| entry.backup).collect() }), Err)
}

/// The backups of all VMs, templates and disks, whatever --project is.
pub(crate) async fn list_all(context: &Context, repository: Option<String>) -> Result<Vec<LedgerEntryView>, Failure> {
    let (entries, failure) = read_all(&without_project(context), repository, &LedgerQuery::default()).await?;
    failure.map_or(Ok(entries.items), Err)
}

/// The backups of templates and disks. --project applies only with `in_project`.
pub(crate) async fn list_disks_and_templates(
    context: &Context,
    name: Option<String>,
    repository: Option<String>,
    in_project: bool,
) -> Result<Vec<LedgerEntryView>, Failure> {
    let (site_context, query) = (without_project(context), LedgerQuery { vm: name, removed: None });
    let (mut entries, failure) = read_all(if in_project { context } else { &site_context }, repository, &query).await?;
    entries.items.retain(|entry| entry.kind != BackupKind::Vm);
    failure.map_or(Ok(entries.items), Err)
}

#[derive(Serialize)]
struct BackupOutput {
    #[serde(flatten)]
    details: BackupDetails,
    ledger: Option<LedgerEntryView>,
    gaps: Vec<BackupGap>,
}

/// A missing or removed backup, of which only the ledger entry is left.
#[derive(Serialize)]
struct LedgerEntryOutput<'a> {
    backup: &'a BackupView,
    ledger: &'a LedgerEntryView,
}

/// Fails with `not_found` unless the ledger has exactly one such backup.
async fn show_entry(context: &Context, repository: &str, prefix: &str, not_found: ClientError) -> Result<(), Failure> {
    let query = LedgerQuery { vm: None, removed: Some(true) };
    let Ok(mut entries) = read(&without_project(context), repository, &query).await else {
        return Err(not_found.into());
    };
    entries.items.retain(|entry| entry.backup.id.starts_with(prefix) && (entry.missing || entry.removed.is_some()));
    let [entry] = &entries.items[..] else { return Err(not_found.into()) };
    let text = format!("{}{}", entries.table(), ledger_details(entry, &[]));
    let item = LedgerEntryOutput { backup: &entry.backup, ledger: entry };
    output::print_result(context.format, &Item { applied_seq: entries.applied_seq, item }, text.trim_end())
}

pub(crate) async fn show(context: &Context, repository: &str, backup: &str) -> Result<(), Failure> {
    let details = match context.client.call(routes::repositories_backups_show_backup(repository, backup)).await {
        Err(error) if error.is_not_found() => return show_entry(context, repository, backup, error).await,
        details => details?,
    };
    let BackupView { id, vm_id, .. } = &details.item.backup;
    let entries =
        read(&without_project(context), repository, &LedgerQuery { vm: Some(vm_id.clone()), removed: None }).await?;
    let (ledger, mut gaps) = (entries.items.into_iter().find(|entry| entry.backup.id == *id), Vec::new());
    if ledger.as_ref().is_some_and(|entry| entry.salvaged_from.is_some()) {
        gaps = context.client.call(routes::repositories_backups_gaps_list_gaps(repository, id)).await?.items;
    }
    let text =
        format!("{}{}", details.table(), ledger.as_ref().map(|it| ledger_details(it, &gaps)).unwrap_or_default());
    let item = BackupOutput { details: details.item, ledger, gaps };
    output::print_result(context.format, &Item { applied_seq: details.applied_seq, item }, text.trim_end())
}

pub(crate) async fn preview(context: &Context, schedule: &str, keep: Option<BackupRetention>) -> Result<(), Failure> {
    let query = keep.map_or_else(RetentionQuery::default, |it| RetentionQuery {
        last: Some(it.last),
        daily: Some(it.daily),
        weekly: Some(it.weekly),
        monthly: Some(it.monthly),
        yearly: Some(it.yearly),
    });
    let expired =
        context.client.call_once(routes::backup_schedules_expired_list_expired(schedule).query(&query)).await?;
    output::show(context.format, &expired)?;
    let count = output::pluralize(expired.items.len() as u64, "backup");
    output::advise(context.format, &format!("the retention would remove {count}; nothing was changed"));
    Ok(())
}

/// Returns the new backup that has the readable data of `damaged`.
pub(crate) async fn salvage(context: &Context, damaged: &BackupView) -> Result<BackupView, Failure> {
    let (context, query) = (&without_project(context), LedgerQuery { vm: Some(damaged.vm_id.clone()), removed: None });
    let earlier_entries = read(context, &damaged.repository, &query).await?.items;
    let response = context
        .client
        .call(routes::repositories_backups_salvage_salvage_backup(&damaged.repository, &damaged.id))
        .await?;
    super::wait(context, response.seq.0, Some(response.seq)).await?;
    let is_new = |entry: &LedgerEntryView| {
        entry.salvaged_from.as_ref() == Some(&damaged.id)
            && earlier_entries.iter().all(|old| old.backup.id != entry.backup.id)
    };
    let salvaged = read(context, &damaged.repository, &query).await?.items.into_iter().find(is_new);
    let removed_error = || Failure::OperationFailed("the salvaged backup was removed meanwhile; try again".to_owned());
    salvaged.map(|entry| entry.backup).ok_or_else(removed_error)
}

const COLUMNS: [&str; 11] =
    ["ID", "VM", "VM ID", "TIME", "REPOSITORY", "SCHEDULE", "CONSISTENCY", "SIZE", "ADDED", "STATUS", "SITE"];

fn row(backup: &BackupView, status: Option<&str>) -> Vec<String> {
    vec![
        short_backup_id(&backup.id).to_owned(),
        backup.vm.clone(),
        backup.vm_id.clone(),
        format_local_time(backup.at),
        backup.repository.clone(),
        or_dash(backup.schedule.as_ref()),
        backup.consistency.clone(),
        format_size(backup.size_bytes),
        format_size(backup.added_bytes),
        status.unwrap_or(if backup.damaged { "DAMAGED" } else { "complete" }).to_owned(),
        backup.site.chars().take(SHORT_SITE_ID_CHARS).collect(),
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
                it.removed
                    .as_ref()
                    .map(|removal| format!("removed {} by {}", format_local_time(removal.at), removal.by)),
                it.protected.then(|| "protected".to_owned()),
                it.group.map(|group| format!("group {}", group.id)),
                Some(it.note.clone()).filter(|note| !note.is_empty()),
            ];
            let notes: Vec<_> = notes.into_iter().flatten().collect();
            table.row([row(&it.backup, status), vec![join_or_dash(&notes)]].concat());
        }
        table.render()
    }
}

/// Follows the disks in `backup show`.
pub(crate) fn ledger_details(entry: &LedgerEntryView, gaps: &[BackupGap]) -> String {
    let mut fields = Table::without_header();
    fields.field("Note", or_dash(Some(&entry.note).filter(|note| !note.is_empty())));
    fields.field("Protected", yes_no(entry.protected));
    fields.field("In use by sites", join_or_dash(&entry.held_by));
    if let Some(group) = entry.group {
        fields.field("Group", format!("{}, of {}", group.id, pluralize(group.size.into(), "VM")));
    }
    if let Some(provenance) = &entry.provenance {
        fields.field("Retention", or_dash(provenance.keep.map(format_retention)));
        fields.field("Position", format!("seq {} in generation {}", provenance.seq, provenance.generation));
        let claim = (provenance.claim > 0).then(|| provenance.claim.to_string());
        fields.field("Failover claim", or_dash(provenance.standby.then(|| "none, as a standby".to_owned()).or(claim)));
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

fn copy_cells(repository: &RepositorySettingsView) -> Vec<String> {
    let job = repository.settings.copy.as_ref();
    vec![
        or_dash(job.map(|job| &job.source)),
        or_dash(job.map(|job| format_retention(job.keep))),
        or_dash(repository.copied.map(format_local_time)),
        or_dash(repository.copy_error.as_ref()),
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
pub(crate) fn copy_jobs_table(repositories: &[RepositorySettingsView]) -> String {
    let jobs: Vec<_> = repositories.iter().filter(|it| it.settings.copy.is_some()).collect();
    let mut table = Table::with_header(&[&["REPOSITORY"], &COPY_COLUMNS[..]].concat());
    for it in &jobs {
        table.row([vec![it.name.clone()], copy_cells(it)].concat());
    }
    if jobs.is_empty() { String::new() } else { format!("\n{}", table.render()) }
}
