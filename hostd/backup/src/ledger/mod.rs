//! The ledger: every backup that a repository has or had (ADR 77).
//!
//! A backup exists if its snapshot file does. The ledger adds what that file lacks: that the backup should exist,
//! who has removed it, and its note. It is recorded after the snapshot file is written, and its removal before that file
//! is deleted, so a crash never makes a backup look missing.

mod files;

use std::collections::{HashMap, HashSet};

use backup_protocol::{FailureKind, Hold, LedgerEntry, PROTECTION_HOLDER, Presence, in_timeline_order};
use jiff::Timestamp;
use rustic_core::{FileType, Id};

use self::files::{Record, Records};
use crate::catalog::{self, Catalog};
use crate::error::Result;
use crate::parallel::{self, REQUEST_THREADS};
use crate::repository::Repository;
use crate::site;

/// The ledger is merged once a reader without a cache has to read this many files.
const MERGE_THRESHOLD: usize = 64;
/// The removals that a merge keeps.
const MAX_REMOVAL_RECORDS: usize = 10_000;
/// A recorded removal that has not happened after this time has failed.
const REMOVAL_TIMEOUT_MS: u64 = 24 * 3_600_000;
const REMOVED_BY_RENAME: &str = "a program that gave it a new id";

pub(crate) struct Ledger {
    /// Includes the backups that no ledger file has.
    records: Records,
    unrecorded_count: usize,
    present_ids: HashSet<Id>,
    missing_ids: HashSet<Id>,
    /// The removals that only the existence of another backup shows, and the notes that this one inherits.
    rewritten_records: Vec<Record>,
}

/// Ignores a failed write, because the backup is complete. The next merge records it.
pub(crate) fn record_backup(repository: &Repository, entry: &LedgerEntry) {
    let _ = files::write(repository, &[entry.clone().into()]);
}

/// Removes nothing unless all names are found.
pub(crate) fn delete(repository: &Repository, names: &[String], removed_by: &str) -> Result<()> {
    let ledger = Ledger::load(repository)?;
    let resolve = |name: &String| match name.parse() {
        Ok(id) if ledger.missing_ids.contains(&id) => Ok(id),
        _ => catalog::find_removable(repository, name),
    };
    ledger.remove(repository, &names.iter().map(resolve).collect::<Result<Vec<_>>>()?, removed_by)
}

pub(crate) fn annotate(
    repository: &Repository,
    name: &str,
    note: Option<&str>,
    is_protected: Option<bool>,
) -> Result<()> {
    let id = catalog::find_removable(repository, name)?.to_hex();
    let hold = Hold { backup: &id, site: PROTECTION_HOLDER }.to_string();
    match is_protected {
        Some(true) => {
            site::write_empty(repository, &hold)?;
            // A retention may have listed the holds just before.
            catalog::find_removable(repository, &id)?;
        }
        Some(false) => {
            for former_id in Ledger::load(repository)?.former_ids().remove(id.as_str()).unwrap_or_default() {
                site::remove(repository, &Hold { backup: &former_id, site: PROTECTION_HOLDER }.to_string())?;
            }
            site::remove(repository, &hold)?;
        }
        None => {}
    }
    let Some(note) = note else { return Ok(()) };
    let backup = catalog::find(repository, &id)?;
    let mut records = Records::default();
    records.refresh(repository)?;
    let note_revision = records.by_backup.get(&backup.id).map_or(0, |it| it.note_revision).saturating_add(1);
    files::write(repository, &[Record { entry: LedgerEntry { note: note.to_owned(), ..backup.entry }, note_revision }])
}

/// One line for each file of the ledger that cannot be read.
pub(crate) fn problems(repository: &Repository) -> Result<Vec<String>> {
    let mut records = Records::default();
    records.refresh(repository)?;
    let advice = "run `quorate backup repository rebuild-ledger`";
    Ok(records.unreadable.iter().map(|id| format!("ledger/{} is damaged; {advice}", id.to_hex().as_str())).collect())
}

/// `restic tag` replaces a snapshot file with one that has another id, and the same identity.
fn identity(record: &Record) -> Option<(&str, (&str, u64), Option<&str>)> {
    let entry = &record.entry;
    Some((&entry.info.label.vm_id, entry.log_position()?, entry.salvaged_from.as_deref()))
}

fn now_ms() -> u64 {
    Timestamp::now().as_millisecond().try_into().unwrap_or(0)
}

fn is_renamed(record: &Record) -> bool {
    matches!(&record.entry.presence, Presence::Removed { by, .. } if by == REMOVED_BY_RENAME)
}

fn mark_removed(mut record: Record, removed_by: &str) -> Record {
    record.entry.presence = Presence::Removed { by: removed_by.to_owned(), at_ms: now_ms() };
    record
}

impl Ledger {
    pub(crate) fn load(repository: &Repository) -> Result<Self> {
        let mut records = Records::default();
        records.refresh(repository)?;
        let snapshot_ids = repository.list(FileType::Snapshot)?;
        let unrecorded_ids: Vec<Id> =
            snapshot_ids.iter().copied().filter(|id| !records.by_backup.contains_key(id)).collect();
        let unrecorded_backups = catalog::load_by_ids(repository, &unrecorded_ids)?.backups;
        let unrecorded_count = unrecorded_backups.len();
        unrecorded_backups.into_iter().for_each(|backup| records.add(backup.entry.into()));
        let mut ledger = Self {
            records,
            unrecorded_count,
            present_ids: snapshot_ids.into_iter().collect(),
            missing_ids: HashSet::new(),
            rewritten_records: Vec::new(),
        };
        ledger.find_missing(repository)?;
        Ok(ledger)
    }

    /// Only a backup with a provenance can be missing, because earlier releases remove theirs without a record.
    fn find_missing(&mut self, repository: &Repository) -> Result<()> {
        let is_expected = |record: &Record| record.entry.provenance.is_some() && record.entry.is_present();
        let absent_ids =
            self.records.by_backup.iter().filter(|(id, it)| is_expected(it) && !self.present_ids.contains(*id));
        let mut absent_ids: Vec<Id> = absent_ids.map(|(id, _)| *id).collect();
        if absent_ids.is_empty() {
            return Ok(());
        }
        // A listing may lag behind, for example in an NFS client's cache.
        let Catalog { backups, unreadable } = catalog::load_by_ids(&repository.without_cache(), &absent_ids)?;
        self.present_ids.extend(backups.iter().map(|it| it.id).chain(unreadable.iter().map(|(id, _)| *id)));
        // The removal may have begun after the ledger was read.
        self.records.refresh(repository)?;
        absent_ids
            .retain(|id| !self.present_ids.contains(id) && self.records.by_backup.get(id).is_some_and(is_expected));

        let present_records = self.present_ids.iter().filter_map(|id| self.records.by_backup.get(id));
        let records_by_identity: HashMap<_, _> =
            present_records.filter_map(|record| Some((identity(record)?, record))).collect();
        for (id, record) in absent_ids.into_iter().filter_map(|id| Some((id, self.records.by_backup.get(&id)?))) {
            let Some(successor) = identity(record).and_then(|it| records_by_identity.get(&it)) else {
                self.missing_ids.insert(id);
                continue;
            };
            self.rewritten_records.push(mark_removed(record.clone(), REMOVED_BY_RENAME));
            if record.note_revision > successor.note_revision {
                let entry = LedgerEntry { note: record.entry.note.clone(), ..successor.entry.clone() };
                self.rewritten_records.push(Record { entry, note_revision: record.note_revision });
            }
        }
        self.rewritten_records.iter().for_each(|record| self.records.add(record.clone()));
        Ok(())
    }

    /// The ids that a backup had before, by its present one.
    fn former_ids(&self) -> HashMap<String, Vec<String>> {
        let mut by_identity = HashMap::<_, Vec<String>>::new();
        for record in self.records.by_backup.values().filter(|it| is_renamed(it)) {
            by_identity.entry(identity(record)).or_default().push(record.entry.info.id.clone());
        }
        let present_records = self.present_ids.iter().filter_map(|id| self.records.by_backup.get(id));
        present_records
            .filter_map(|it| Some((it.entry.info.id.clone(), by_identity.get(&identity(it))?.clone())))
            .collect()
    }

    /// The sites with a hold, by the id of the backup.
    pub(crate) fn holders(&self, repository: &Repository) -> Result<HashMap<String, Vec<String>>> {
        let mut holders = HashMap::<String, Vec<String>>::new();
        for hold in site::list(repository)?.iter().filter_map(|name| Hold::parse(name)) {
            holders.entry(hold.backup.to_owned()).or_default().push(hold.site.to_owned());
        }
        for (id, former_ids) in self.former_ids() {
            let inherited_holders: Vec<String> =
                former_ids.iter().filter_map(|it| holders.get(it)).flatten().cloned().collect();
            if !inherited_holders.is_empty() {
                holders.entry(id).or_default().extend(inherited_holders);
            }
        }
        Ok(holders)
    }

    /// Oldest first, and without the holders.
    pub(crate) fn entries(&self) -> Vec<LedgerEntry> {
        let entries = self.records.by_backup.iter().filter_map(|(id, Record { entry, .. })| {
            let presence = match &entry.presence {
                _ if self.present_ids.contains(id) => Presence::Present,
                _ if self.missing_ids.contains(id) => Presence::Missing,
                Presence::Present if entry.provenance.is_none() => return None,
                // This includes a backup that was made after the listing.
                recorded => recorded.clone(),
            };
            Some(LedgerEntry { presence, ..entry.clone() })
        });
        in_timeline_order(entries.collect(), |entry| entry)
    }

    pub(crate) fn remove(&self, repository: &Repository, ids: &[Id], removed_by: &str) -> Result<()> {
        let records = ids.iter().filter_map(|id| self.records.by_backup.get(id));
        let records: Vec<_> =
            records.map(|it| mark_removed(it.clone(), removed_by)).chain(self.rewritten_records.clone()).collect();
        files::write_with_reserve(repository, &records)?;
        parallel::for_each(REQUEST_THREADS, ids.iter(), |id| repository.store.remove(FileType::Snapshot, id))
    }

    /// A full repository is left as it is, so that the removal of backups can proceed.
    pub(crate) fn merge_if_fragmented(&self, repository: &Repository) -> Result<()> {
        if self.records.files.len() + self.unrecorded_count < MERGE_THRESHOLD {
            return Ok(());
        }
        match self.merge(repository) {
            Err(error) if error.kind == FailureKind::Full => Ok(()),
            result => result,
        }
    }

    pub(crate) fn rebuild(mut self, repository: &Repository, removed_by: &str) -> Result<()> {
        for id in std::mem::take(&mut self.missing_ids) {
            if let Some(record) = self.records.by_backup.remove(&id) {
                self.records.add(mark_removed(record, removed_by));
            }
        }
        self.merge(repository)?;
        files::remove(repository, &self.records.unreadable)
    }

    fn merge(&self, repository: &Repository) -> Result<()> {
        let (now_ms, mut retained_records, mut removals) = (now_ms(), Vec::new(), Vec::new());
        for (id, record) in &self.records.by_backup {
            let mut record = record.clone();
            match (record.removed_ms(), self.present_ids.contains(id)) {
                // The record of a failed removal would hide a later loss.
                (Some(at_ms), true) if now_ms.abs_diff(at_ms) > REMOVAL_TIMEOUT_MS => {
                    record.entry.presence = Presence::Present;
                    retained_records.push(record);
                }
                // A hold may name the former id.
                (Some(_), false) if is_renamed(&record) => retained_records.push(record),
                (Some(_), false) => removals.push(record),
                (None, false) if record.entry.provenance.is_none() => {}
                _ => retained_records.push(record),
            }
        }
        removals.sort_unstable_by_key(|record| std::cmp::Reverse(record.removed_ms()));
        // The files that are merged may still record a recently removed backup as present.
        let is_recent =
            |record: &Record| record.removed_ms().is_some_and(|at| now_ms.abs_diff(at) <= REMOVAL_TIMEOUT_MS);
        let removals =
            removals.into_iter().enumerate().filter(|(rank, it)| *rank < MAX_REMOVAL_RECORDS || is_recent(it));
        files::write(repository, &removals.map(|(_, record)| record).chain(retained_records).collect::<Vec<_>>())?;
        files::remove(repository, &self.records.files)
    }
}
