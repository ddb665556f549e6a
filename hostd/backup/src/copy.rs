//! Copying the backups of one site from another repository, which has its own key.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use backup_protocol::{
    FAILOVER_POINT_PREFIX, FailureKind, LedgerEntry, PROVENANCE_KEY, Response, Retention, Stored, in_timeline_order,
};
use jiff::Timestamp;

use crate::backup::rewrite;
use crate::blobs::BlobReader;
use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::repository::Repository;
use crate::tags::ORIGINAL_KEY;
use crate::tree::BackupTree;
use crate::{Environment, catalog, expire, suspects};

/// A backup that is damaged in the source does not keep the others from being copied.
pub(crate) fn run(
    target: &Repository,
    source: &Repository,
    site: &str,
    retention: &Retention,
    environment: &Arc<dyn Environment>,
) -> Result<Response> {
    let add_source_context = |error: Error| error.context(format_args!("the source {}", source.store.location()));
    let site_entries = |ledger: Ledger| {
        let is_copyable =
            |it: &LedgerEntry| it.is_present() && it.info.label.site == site && it.salvaged_from.is_none();
        ledger.entries().into_iter().filter(is_copyable).collect::<Vec<_>>()
    };
    let (source_entries, target_entries) =
        (site_entries(Ledger::load(source).map_err(add_source_context)?), site_entries(Ledger::load(target)?));
    // Without them, a restore from the copy could take a backup of the site that has lost a VM.
    let site_files = crate::site::list(source).map_err(add_source_context)?;
    crate::site::copy_empty(target, source, &site_files, FAILOVER_POINT_PREFIX)?;
    let entries_to_copy = select_entries_to_copy(source_entries, &target_entries, retention, Timestamp::now())?;
    let (mut copied_count, mut problems) = (0, Vec::new());
    if entries_to_copy.is_empty() {
        return Ok(Response::Copied { backups: copied_count, problems });
    }
    let reader = Arc::new(BlobReader::open(source).map_err(add_source_context)?);
    let mut parents: BTreeMap<_, _> = target_entries.into_iter().map(|it| (it.info.label.vm_id, it.info.id)).collect();
    for entry in entries_to_copy {
        let parent = parents.get(&entry.info.label.vm_id).map(String::as_str);
        match copy_backup(target, parent, (source, &reader), &entry, retention, environment.clone())? {
            Ok(copy) => {
                parents.insert(entry.info.label.vm_id, copy.info.id);
                copied_count += 1;
            }
            // The source's retention has removed it meanwhile.
            Err(error) if error.kind == FailureKind::NotFound => {}
            Err(error) if error.is_damage() || error.is_newer_format => {
                suspects::record(source, &error);
                let problem =
                    format!("backup {} of {} is unreadable: {error}", entry.info.id, entry.info.label.subject());
                problems.push(problem.replace(char::is_control, " "));
            }
            Err(error) => return Err(add_source_context(error)),
        }
    }
    Ok(Response::Copied { backups: copied_count, problems })
}

/// The backups to copy, oldest first. Those that the retention would remove at once are left out, and so are those that
/// it has removed.
fn select_entries_to_copy(
    mut source_entries: Vec<LedgerEntry>,
    target_entries: &[LedgerEntry],
    retention: &Retention,
    now: Timestamp,
) -> Result<Vec<LedgerEntry>> {
    let copied_identities: HashSet<&str> = target_entries.iter().map(LedgerEntry::original_id).collect();
    source_entries.retain(|entry| !copied_identities.contains(entry.original_id()));
    let ordered_entries = in_timeline_order(
        target_entries.iter().filter(|it| it.original.is_some()).chain(&source_entries).collect(),
        |it| *it,
    );
    let mut by_vm = BTreeMap::<&str, Vec<&LedgerEntry>>::new();
    for entry in ordered_entries.into_iter().filter(|entry| entry.info.label.schedule.is_some()) {
        by_vm.entry(&entry.info.label.vm_id).or_default().push(entry);
    }
    let mut expired_ids = HashSet::new();
    for series in by_vm.into_values() {
        let positions = expire::expired_positions(&series, retention, &|_| true, now)?;
        expired_ids.extend(positions.into_iter().map(|position| series[position].info.id.clone()));
    }
    source_entries.retain(|entry| !expired_ids.contains(&entry.info.id));
    Ok(source_entries)
}

/// The inner error is one of the source.
fn copy_backup(
    target: &Repository,
    parent: Option<&str>,
    (source, reader): (&Repository, &Arc<BlobReader>),
    entry: &LedgerEntry,
    retention: &Retention,
    environment: Arc<dyn Environment>,
) -> Result<Result<Stored>> {
    let read_source = || {
        let tree = BackupTree::read(reader, catalog::find(source, &entry.info.id)?.tree)?;
        Ok((rewrite::data_chunks(reader, &tree)?, tree.manifest))
    };
    let (chunks, mut manifest) = match read_source() {
        Ok(content) => content,
        Err(error) => return Ok(Err(error)),
    };
    let Some(definition) = manifest.definition.as_object_mut() else {
        return Ok(Err(Error::damaged("its definition is no JSON object")));
    };
    definition.insert(ORIGINAL_KEY.to_owned(), entry.original_id().into());
    if let Some(mut provenance) = entry.provenance.clone() {
        provenance.retention = entry.info.label.schedule.is_some().then(|| retention.clone());
        definition.insert(PROVENANCE_KEY.to_owned(), serde_json::json!(provenance));
    }
    rewrite::run(target, parent, manifest, (reader, &chunks), environment)
}
