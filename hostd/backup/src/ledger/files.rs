//! The files in `ledger/`. Each is a list of records that never changes, and is named by its checksum. The ledger is the
//! union of all files, so writers need no lock, and files can be merged at any time.
//!
//! A file is the encryption of a version byte and of JSON that is compressed with zstd.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::io::{BufReader, Read};

use backup_protocol::{FailureKind, LedgerEntry, Presence};
use rustic_core::Id;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::parallel::{self, REQUEST_THREADS};
use crate::repository::Repository;
use crate::reserve;
use crate::store::{Directory, MAX_FILE_BYTES, checksum};

const KEY_PURPOSE: &str = "quorate ledger";
const FORMAT_VERSION: u8 = 1;
/// How often loading starts over because files were merged.
const MAX_ATTEMPTS: usize = 5;
/// About 10 MiB of JSON.
const MAX_RECORDS_PER_FILE: usize = 16_384;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// Has no holders, and is never [`Presence::Missing`].
    pub entry: LedgerEntry,
    /// The note with the highest revision is the current one.
    pub note_revision: u64,
}

impl From<LedgerEntry> for Record {
    fn from(entry: LedgerEntry) -> Self {
        Self { entry, note_revision: 0 }
    }
}

impl Record {
    pub(crate) fn removed_ms(&self) -> Option<u64> {
        if let Presence::Removed { at_ms, .. } = self.entry.presence { Some(at_ms) } else { None }
    }

    /// The result does not depend on the order of the files.
    fn merge(&mut self, other: Self) {
        if other.removed_ms() > self.removed_ms() {
            self.entry.presence = other.entry.presence;
        }
        if (other.note_revision, &other.entry.note) > (self.note_revision, &self.entry.note) {
            (self.note_revision, self.entry.note) = (other.note_revision, other.entry.note);
        }
    }
}

#[derive(Default)]
pub(super) struct Records {
    pub by_backup: HashMap<Id, Record>,
    /// The files that these records came from.
    pub files: BTreeSet<Id>,
    pub unreadable: BTreeSet<Id>,
}

impl Records {
    pub(crate) fn add(&mut self, record: Record) {
        let Ok(id) = record.entry.info.id.parse() else { return };
        match self.by_backup.entry(id) {
            Entry::Occupied(existing) => existing.into_mut().merge(record),
            Entry::Vacant(slot) => _ = slot.insert(record),
        }
    }

    /// Adds the files that have not been read yet.
    pub(crate) fn refresh(&mut self, repository: &Repository) -> Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            let names = repository.store.named_files().list_names(Directory::Ledger)?;
            let mut ids: Vec<Id> = names.iter().filter_map(|name| name.parse().ok()).collect();
            if let Some(cache) = &repository.cache {
                cache.evict_unlisted(Directory::Ledger.name(), ids.iter().copied());
            }
            ids.retain(|id| !self.files.contains(id) && !self.unreadable.contains(id));
            let results = parallel::map(REQUEST_THREADS, &ids, |id| match read(repository, id) {
                // The backups do not depend on the ledger, so no single file of it may block them.
                Err(error) if !error.is_damage() && !error.is_eio && !error.is_newer_format => Err(error),
                result => Ok(result),
            })?;
            let mut is_complete = true;
            for (id, result) in ids.into_iter().zip(results) {
                match result {
                    Ok(records) => {
                        records.into_iter().for_each(|record| self.add(record));
                        self.files.insert(id);
                    }
                    Err(error) if error.is_missing_file => is_complete = false,
                    Err(error) if error.is_newer_format => {}
                    Err(_) => _ = self.unreadable.insert(id),
                }
            }
            if is_complete {
                return Ok(());
            }
        }
        Err(Error::other("the ledger keeps changing while it is read").next_step("retry"))
    }
}

fn read(repository: &Repository, id: &Id) -> Result<Vec<Record>> {
    let (directory, cache) = (Directory::Ledger, repository.cache.as_ref());
    let encrypted = match cache.and_then(|cache| cache.get(directory.name(), id)) {
        Some(encrypted) => encrypted,
        None => {
            let encrypted = repository.store.named_files().read_named(directory, &id.to_hex())?;
            cache.iter().for_each(|cache| cache.insert(directory.name(), id, &encrypted));
            encrypted
        }
    };
    repository.store.record_cache_read();
    match repository.cipher.derive(KEY_PURPOSE).decrypt(encrypted)?.split_first() {
        Some((&FORMAT_VERSION, compressed)) => {
            let json = zstd::Decoder::with_buffer(compressed).map_err(|error| Error::damaged(error.to_string()))?;
            serde_json::from_reader(BufReader::new(json.take(MAX_FILE_BYTES)))
                .map_err(|error| Error::damaged(error.to_string()))
        }
        _ => Err(Error::newer_format("the ledger file has an unknown format".to_owned())),
    }
}

pub(super) fn write(repository: &Repository, records: &[Record]) -> Result<()> {
    let encode_error = |error: std::io::Error| Error::other(format!("failed to encode the ledger: {error}"));
    for records in records.chunks(MAX_RECORDS_PER_FILE) {
        let json = serde_json::to_vec(records).map_err(|error| encode_error(error.into()))?;
        let compressed = zstd::bulk::compress(&json, zstd::DEFAULT_COMPRESSION_LEVEL).map_err(encode_error)?;
        let encrypted = repository.cipher.derive(KEY_PURPOSE).encrypt(&[&[FORMAT_VERSION], &compressed])?;
        let name = checksum(&encrypted).to_hex();
        repository.store.named_files().write_named(Directory::Ledger, &name, encrypted)?;
        repository.store.record_cache_read();
    }
    Ok(())
}

/// For the records of removals, without which a full repository would stay full.
pub(super) fn write_with_reserve(repository: &Repository, records: &[Record]) -> Result<()> {
    match write(repository, records) {
        Err(error) if error.kind == FailureKind::Full => {
            reserve::release(repository)?;
            write(repository, records)
        }
        result => result,
    }
}

pub(super) fn remove(repository: &Repository, files: &BTreeSet<Id>) -> Result<()> {
    parallel::for_each(REQUEST_THREADS, files.iter(), |id| {
        repository.store.named_files().remove_named(Directory::Ledger, &id.to_hex())?;
        repository.store.record_cache_read();
        Ok(())
    })
}
