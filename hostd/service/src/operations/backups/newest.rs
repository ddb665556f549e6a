//! Finds the backup with the last state of a VM. Its time does not identify it: a standby, a site that has lost the VM
//! in a failover, and a restored copy of this site all make recent backups of stale disks.

use std::collections::BTreeSet;

use backup_protocol::{LedgerEntry, Operation, Response, TIMELINE_KEY, in_timeline_order};
use consensus::backup::{Catalog, Timeline};
use hostd_api::backup::{BackupView, NewestBackupQuery};
use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::{Problem, time};
use serde_json::Value;
use statemachine::VmId;
use statemachine::backup::ClaimFile;

use super::lineage::{BackupChoice, FailoverRecords, PrimarySiteHistory};
use super::owner::VisibleBackups;
use super::{ledger, worker};
use crate::auth::Right;
use crate::backup::{RepositoryClient, claims};
use crate::operations::Reader;
use crate::operations::project_access::OwnerFilter;

const MESSAGE_BYTES_MAX: usize = 2048;

/// The claim of a backup without a provenance is in its manifest, and each of those takes a worker process.
const MANIFESTS_MAX: usize = 64;

pub async fn find(reader: &Reader, query: &NewestBackupQuery) -> Result<List<BackupView>, Problem> {
    let invalid = || Problem::new(Code::BadRequest, "vm_id is not a valid ID").action("see `quorate backup list`");
    let prefix = ["disk:", "template:"].into_iter().find(|it| query.vm_id.starts_with(it)).unwrap_or_default();
    let id: uuid::Uuid = query.vm_id[prefix.len()..].parse().map_err(|_| invalid())?;
    // Templates and disks have no failover claims, and no claim names the nil UUID.
    let (label_id, vm) = (format!("{prefix}{id}"), VmId(if prefix.is_empty() { id } else { uuid::Uuid::nil() }));
    let fold = reader.host.member.read_linearizable().await?;
    let repositories = match &query.repository {
        Some(name) => vec![name.clone()],
        None => {
            let filter = OwnerFilter::new(reader.caller, reader.project, &fold.state);
            fold.state
                .repositories
                .iter()
                .map(|(name, _)| name.clone())
                .filter(|it| filter.is_repository_visible(it))
                .collect()
        }
    };
    let (mut entries, mut claim_files, mut conflicts) = (Vec::new(), BTreeSet::new(), Vec::new());
    let mut histories = Vec::new();
    let mut records = FailoverRecords::from_state(&fold.state, vm);
    // A missing backup counts, so that no restore falls back to an older one silently.
    let is_candidate = |it: &LedgerEntry| {
        (it.is_whole_vm() || !prefix.is_empty() && it.salvaged_from.is_none())
            && !ledger::is_removed(it)
            && it.info.label.vm_id == label_id
            && query.before.is_none_or(|before| time::of_ms(it.info.label.at_ms) <= before)
    };
    for repository in &repositories {
        // The selected project of a site admin is the target of the restore, and need not own the backup.
        let visible =
            VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, repository).await?;
        let ledger = visible.ledger().await?;
        records.add_backups(&ledger);
        let candidates = ledger.into_iter().filter(|it| is_candidate(it));
        entries.extend(candidates.map(|entry| (entry, visible.repository.clone())));
        let Response::SiteFiles(names) = worker::call(&visible.access, Operation::SiteList).await? else {
            return Err(worker::unexpected_response());
        };
        let catalog = Catalog::from_names(&names);
        conflicts.extend(catalog.conflicting_timelines(&fold.state));
        histories.extend(catalog.timelines(fold.state.site_id()));
        let link = repository_link(reader, visible.repository);
        records.points.extend(claims::read_failover_points(&link, &names, vm).await.map_err(storage_failed)?);
        claim_files.extend(read_claims(&link, names, vm).await?);
    }
    if entries.is_empty() {
        return Ok(List { applied_seq: fold.head.seq, items: Vec::new() });
    }
    if !prefix.is_empty() && entries.iter().any(|(it, _)| it.info.label.site != entries[0].0.info.label.site) {
        return Err(ambiguous_backup_error("several sites have backed up this template or disk"));
    }
    entries.retain(|(entry, _)| entry.provenance.as_ref().is_none_or(|it| !it.is_standby));
    let entries = in_timeline_order(entries, |(entry, _)| entry);
    let view = |(entry, repository): &(LedgerEntry, String)| ledger::entry_view(&fold.state, repository, entry.clone());
    let backups: Vec<BackupView> = entries.iter().map(|it| view(it).backup).collect();
    let entries_in_order: Vec<&LedgerEntry> = entries.iter().map(|(entry, _)| entry).collect();
    let mut ownership = PrimarySiteHistory::from_claims(&fold.state, vm, claim_files);
    let replica_repository =
        fold.state.replicas.get(&vm).map(|it| &it.settings.repository).filter(|it| !repositories.contains(it));
    ownership.add_failovers(&records, &entries_in_order);
    // A copy may lack the record of a failover, or its backup. The choice is made without them if the source is lost.
    if let Some(repository) =
        replica_repository.filter(|_| ownership.lacks_failover_record(&records, &entries_in_order))
        && read_failover_records(reader, repository, vm, &mut records).await.is_ok()
    {
        ownership.add_failovers(&records, &entries_in_order);
    }
    let mut claim_by_position = ownership.recorded_claims(&entries_in_order);
    let max_known_claims = claim_by_position.len() + MANIFESTS_MAX;
    let position = loop {
        match ownership.choose_newest_backup(&backups, &claim_by_position) {
            BackupChoice::Backup(position) => break position,
            BackupChoice::NeedsClaimOf(position) if claim_by_position.len() < max_known_claims => {
                let definition = read_definition(reader, &backups[position]).await?;
                claim_by_position.insert(position, definition["replica"]["claim"].as_u64().unwrap_or(0));
            }
            _ => {
                return Err(ambiguous_backup_error(
                    "the failover claims do not show which was made by the site that ran the VM",
                ));
            }
        }
    };
    // An intact copy stands in for a damaged backup.
    let is_intact_copy =
        |it: &usize| entries[*it].0.original_id() == entries[position].0.original_id() && !backups[*it].damaged;
    let position = (0..=position).rfind(is_intact_copy).unwrap_or(position);
    let chosen = backups[position].clone();
    if chosen.site == fold.state.site_id().to_string() && !chosen.damaged {
        let recorded_history = match &entries[position].0.provenance {
            Some(provenance) => Some(provenance.timeline_id.clone()),
            None => read_definition(reader, &chosen).await?[TIMELINE_KEY].as_str().map(str::to_owned),
        };
        // The first history has the id of the site.
        let history = recorded_history.unwrap_or_else(|| chosen.site.clone());
        let is_in_log = history == chosen.site
            || fold.state.timelines.values().any(|local_history| local_history.to_string() == history);
        let generation = fold.state.site.as_ref().map_or(0, |site| site.generation);
        if !is_in_log && !is_predecessor(&history, generation, &histories) {
            return Err(ambiguous_backup_error(&format!(
                "another restored copy of this site has made backup {:.8}",
                chosen.id
            )));
        }
        // The original of a restored site may still run.
        if conflicts.iter().any(|it| it.id.to_string() == history) {
            let message =
                format!("backup {:.8} is from the original site, which kept running after the restore", chosen.id);
            return Err(ambiguous_backup_error(&message));
        }
    }
    Ok(List { applied_seq: fold.head.seq, items: vec![chosen] })
}

/// Whether the history `id` was the whole site in its time, and has ended. A restore to a point before its start leaves
/// it out of the log. `all` has an entry for each repository with the log of a history.
fn is_predecessor(id: &str, own_generation: u32, histories: &[Timeline]) -> bool {
    let matching = histories.iter().filter(|it| it.id.to_string() == id && it.generation < own_generation);
    matching.min_by_key(|it| it.start_ms).is_some_and(|it| {
        let had_ended = |other: &Timeline| other.generation < it.generation && other.end_ms <= it.start_ms;
        histories.iter().all(|other| other.id == it.id || other.generation > it.generation || had_ended(other))
    })
}

fn ambiguous_backup_error(message: &str) -> Problem {
    Problem::new(Code::BadRequest, format!("cannot determine the newest backup: {message}"))
        .action("choose one from `quorate backup list` with --backup")
}

fn repository_link(reader: &Reader, name: String) -> RepositoryClient {
    RepositoryClient { member: reader.host.member.clone(), storage: reader.host.storage.clone(), name }
}

fn storage_failed(message: String) -> Problem {
    Problem::new(Code::StorageFailed, crate::text::one_line(&message, MESSAGE_BYTES_MAX))
}

async fn read_claims(
    link: &RepositoryClient,
    mut names: Vec<String>,
    id: VmId,
) -> Result<BTreeSet<ClaimFile>, Problem> {
    names.retain(
        |name| matches!(ClaimFile::parse(name), Some(ClaimFile::Claim(vm, _) | ClaimFile::End { vm, .. }) if vm == id),
    );
    claims::verify_claim_files(link, names, &mut BTreeSet::new()).await.map_err(storage_failed)
}

async fn read_failover_records(
    reader: &Reader,
    repository: &str,
    vm: VmId,
    records: &mut FailoverRecords,
) -> Result<(), Problem> {
    let visible = VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, repository).await?;
    let Response::SiteFiles(names) = worker::call(&visible.access, Operation::SiteList).await? else {
        return Err(worker::unexpected_response());
    };
    records.add_backups(&visible.ledger().await?);
    let link = repository_link(reader, visible.repository);
    records.points.extend(claims::read_failover_points(&link, &names, vm).await.map_err(storage_failed)?);
    Ok(())
}

async fn read_definition(reader: &Reader, backup: &BackupView) -> Result<Value, Problem> {
    let (_, access) = worker::open(&reader.host, &backup.repository).await?;
    match worker::call(&access, Operation::Show { backup: backup.id.clone() }).await? {
        Response::Manifest { manifest, .. } => Ok(manifest.definition),
        _ => Err(worker::unexpected_response()),
    }
}
