//! Listing, annotating and deleting the backups in a repository's ledger.

use std::collections::BTreeSet;

use backup_protocol::{
    BackupInfo, Hold, LedgerEntry, Operation, PROTECTION_HOLDER, Presence, Provenance, Response, Retention,
    RetentionOrder,
};
use hostd_api::backup::{
    BackupGroupLabel, BackupKind, BackupPatch, BackupProvenance, BackupQuery, BackupRemoval, BackupView,
    LedgerEntryView, LedgerQuery, RetentionQuery,
};
use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find, time};
use statemachine::backup::{BackupRetention, Maintenance, daily_maintenance};
use statemachine::command::BackupCommand;
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::{State, names};

use super::owner::{VisibleBackups, unique_match};
use super::{objects, worker};
use crate::auth::Right;
use crate::operations::project_access::OwnerFilter;
use crate::operations::{Reader, Writer};
use crate::storage::backup::retention_of_schedule;

pub async fn list(reader: &Reader, repository: &str, query: &LedgerQuery) -> Result<List<LedgerEntryView>, Problem> {
    let visible = VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, repository).await?;
    let visible = visible.in_selected_project(&reader.host.member.current_fold().state, reader.project);
    let mut entries = visible.ledger().await?;
    let fold = reader.host.member.current_fold();
    entries.retain(|it| query.removed == Some(true) || !is_removed(it));
    if let Some(vm) = &query.vm {
        let (name, id) = (names::to_nfc(vm), find::vm(&fold.state, vm).map_or(vm.clone(), |id| id.to_string()));
        // A renamed VM has backups under several names. The name in a template's backup ends with its version.
        let has_name = |text: &str| text == name || text.split_once('@').is_some_and(|(stem, _)| stem == name);
        let matching_labels = entries.iter().map(|it| &it.info.label).filter(|label| has_name(&label.vm_name));
        let mut ids: BTreeSet<String> = matching_labels.map(|label| label.vm_id.clone()).chain([id]).collect();
        ids.extend(objects::find_by_name(&fold.state, vm).iter().map(ToString::to_string));
        entries.retain(|it| ids.contains(&it.info.label.vm_id));
    }
    let items = entries.into_iter().map(|entry| entry_view(&fold.state, &visible.repository, entry)).collect();
    Ok(List { applied_seq: fold.head.seq, items })
}

/// The backups of VMs from which a client may choose by itself.
pub async fn list_whole_vm_backups(
    reader: &Reader,
    repository: &str,
    query: &BackupQuery,
) -> Result<List<BackupView>, Problem> {
    let query = LedgerQuery { vm: query.vm.clone(), removed: None };
    let List { applied_seq, items } = list(reader, repository, &query).await?;
    let whole_vm_backups =
        items.into_iter().filter(|it| it.kind == BackupKind::Vm && !it.missing && it.salvaged_from.is_none());
    Ok(List { applied_seq, items: whole_vm_backups.map(|it| it.backup).collect() })
}

pub(super) fn is_removed(entry: &LedgerEntry) -> bool {
    matches!(entry.presence, Presence::Removed { .. })
}

pub(super) fn view(state: &State, repository: &str, info: BackupInfo) -> BackupView {
    let BackupInfo { id, label, size_bytes, added_bytes } = info;
    BackupView {
        damaged: state.repository_health.get(repository).is_some_and(|health| health.damaged_backups.contains(&id)),
        id,
        repository: repository.to_owned(),
        vm: label.vm_name,
        vm_id: label.vm_id,
        site: label.site,
        at: time::of_ms(label.at_ms),
        consistency: label.consistency,
        schedule: label.schedule,
        size_bytes,
        added_bytes,
    }
}

pub(super) fn entry_view(state: &State, repository: &str, entry: LedgerEntry) -> LedgerEntryView {
    let group = entry.group().map(|it| BackupGroupLabel { id: it.id, size: it.size });
    let mut result = LedgerEntryView::from(view(state, repository, entry.info));
    result.group = group;
    result.kind = match entry.kind {
        backup_protocol::BackupKind::Vm => BackupKind::Vm,
        backup_protocol::BackupKind::Disk => BackupKind::Disk,
        backup_protocol::BackupKind::Template => BackupKind::Template,
    };
    result.missing = entry.presence == Presence::Missing;
    result.backup.damaged |= result.missing;
    result.provenance = entry.provenance.map(
        |Provenance { timeline_id, generation, seq, failover_claim, is_standby, retention, .. }| {
            let keep = retention.map(|Retention { last, daily, weekly, monthly, yearly, .. }| BackupRetention {
                last,
                daily,
                weekly,
                monthly,
                yearly,
            });
            BackupProvenance { history: timeline_id, generation, seq, claim: failover_claim, standby: is_standby, keep }
        },
    );
    (result.original, result.salvaged_from, result.note) = (entry.original, entry.salvaged_from, entry.note);
    result.protected = entry.holders.iter().any(|holder| holder == PROTECTION_HOLDER);
    result.held_by = entry.holders.into_iter().filter(|holder| holder != PROTECTION_HOLDER).collect();
    if let Presence::Removed { by, at_ms } = entry.presence {
        result.removed = Some(BackupRemoval { by, at: time::of_ms(at_ms) });
    }
    result
}

pub async fn preview_retention(
    reader: &Reader,
    schedule: &str,
    query: &RetentionQuery,
) -> Result<List<BackupView>, Problem> {
    let (name, fold) = (names::to_nfc(schedule), reader.host.member.read_linearizable().await?);
    let counts = [query.last, query.daily, query.weekly, query.monthly, query.yearly];
    let [last, daily, weekly, monthly, yearly] = counts.map(Option::unwrap_or_default);
    let keep = counts.iter().any(Option::is_some).then_some(BackupRetention { last, daily, weekly, monthly, yearly });
    let is_visible = OwnerFilter::new(reader.caller, reader.project, &fold.state)
        .is_visible(&OwnedObject::BackupSchedule(name.clone()));
    let schedule_and_order =
        fold.state.backup_schedules.get(&name).zip(retention_of_schedule(&fold.state, &name, keep));
    let missing = || hostd_api::storage::find::not_found(EntityKind::BackupSchedule, schedule);
    let (definition, retention_order) = schedule_and_order.filter(|_| is_visible).ok_or_else(missing)?;

    let visible =
        VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, &definition.repository).await?;
    let operation = Operation::ApplyRetention(Box::new(RetentionOrder { is_preview: true, ..retention_order }));
    let Response::Expired { backups } = worker::call(&visible.access, operation).await? else {
        return Err(worker::unexpected_response());
    };
    let expired: BTreeSet<String> = backups.into_iter().collect();
    let entries = visible.ledger().await?.into_iter().filter(|it| expired.contains(&it.info.id));
    let items = entries.map(|it| view(&fold.state, &visible.repository, it.info)).collect();
    Ok(List { applied_seq: fold.head.seq, items })
}

/// The repository is changed first, so that the log never shows a protection that does not exist.
pub async fn annotate(
    writer: &Writer,
    repository: &str,
    backup: &str,
    BackupPatch { note, protected: is_protected }: BackupPatch,
) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    if note.is_none() && is_protected.is_none() {
        return Err(Problem::new(Code::BadRequest, "the request body specifies nothing to change"));
    }
    let visible =
        VisibleBackups::open(&writer.host, writer.caller, writer.project, Right::Administer, repository).await?;
    let backup = visible.resolve(backup).await?;
    let operation = Operation::Annotate { backup: backup.clone(), note: note.clone(), is_protected };
    let command = BackupCommand::Annotate { repository: visible.repository, backup, note, is_protected };
    if !writer.dry_run {
        writer.host.member.dry_run_command(writer.actor(), command.clone().into()).await?;
        worker::call(&visible.access, operation).await?;
    }
    writer.write(command.into()).await
}

pub async fn verify_or_salvage(
    writer: &Writer,
    repository: &str,
    backup: &str,
    salvage: bool,
) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let visible =
        VisibleBackups::open(&writer.host, writer.caller, writer.project, Right::Administer, repository).await?;
    let backup = visible.resolve(backup).await?;
    writer.write(BackupCommand::VerifyOrSalvage { repository: visible.repository, backup, salvage }.into()).await
}

/// The verification that follows clears the alarm for the missing backups.
pub async fn rebuild(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (repository, access) = worker::open(&writer.host, repository).await?;
    let member = &writer.host.member;
    let daily = daily_maintenance(&member.current_fold().state, &repository, member.now_ms());
    let command =
        BackupCommand::Maintain { repository, maintenance: Maintenance { expire: false, prune: false, ..daily } };
    if !writer.dry_run {
        member.dry_run_command(writer.actor(), command.clone().into()).await?;
        worker::call(&access, Operation::RebuildLedger { by: member.caller_name(writer.caller) }).await?;
    }
    writer.write(command.into()).await
}

/// Finds the backup in the ledger, because the manifest of a damaged one may be unreadable.
pub async fn remove(writer: &Writer, repository: &str, backup: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let visible =
        VisibleBackups::open(&writer.host, writer.caller, writer.project, Right::Administer, repository).await?;
    let (entries, repository, fold) = (visible.ledger().await?, visible.repository, writer.host.member.current_fold());
    let mut ids =
        fold.state.repository_health.get(&repository).map(|it| it.damaged_backups.clone()).unwrap_or_default();
    ids.extend(entries.iter().filter(|it| !is_removed(it)).map(|it| it.info.id.clone()));
    let id = unique_match(&repository, backup, &mut ids.into_iter().filter(|id| id.starts_with(backup)))?;
    let mut present_entries = entries.iter().filter(|it| it.info.id == id && it.is_present());
    present_entries.try_for_each(|entry| check_not_held(entry, &fold.state))?;
    let response = writer.write(BackupCommand::Delete { repository, backup: id.clone() }.into()).await?;
    if !writer.dry_run {
        let operation = Operation::Remove { backups: vec![id], by: writer.host.member.caller_name(writer.caller) };
        let deleted = worker::call(&visible.access, operation).await;
        deleted.map(drop).or_else(|problem| if problem.status == 404 { Ok(()) } else { Err(problem) })?;
    }
    Ok(response)
}

/// The log protects the backups of this site's own live restores.
fn check_not_held(entry: &LedgerEntry, state: &State) -> Result<(), Problem> {
    let (backup, own_site) =
        (&entry.info.id, (!state.may_have_lost_live_restores()).then(|| state.site_id().to_string()));
    let (reason, action) = match entry.holders.iter().find(|site| Some(*site) != own_site.as_ref()) {
        None => return Ok(()),
        Some(site) if site == PROTECTION_HOLDER => {
            ("it is protected".to_owned(), format!("run `quorate backup set {backup:.8} --protected false`"))
        }
        Some(site) => (
            format!("a restore or drill on site {site} uses it"),
            format!("wait for its end; if that site is lost, delete site/{} in the repository", Hold { backup, site }),
        ),
    };
    Err(Problem::new(Code::BadRequest, format!("cannot delete the backup: {reason}")).action(action))
}
