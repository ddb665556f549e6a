//! Stores the vote, the last committed ID and the purge marker in `redb`, with two-phase commit.
//!
//! With redb's default commit, a single bit flip could silently drop an acknowledged commit (ADR 4). Each value is also
//! a record with its own checksum, because redb verifies nothing on reads. The whole file is checked at each start.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use redb::{BackendError, Database, Durability, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::codec::{self, RecordKind};
use thiserror::Error;

use crate::store::disk::{Disk, DiskError, DiskFile};
use crate::types::{LogId, Vote};

const TABLE: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// The file has three small values, so redb's default cache of 1 GiB is far too large.
const CACHE_BYTES: usize = 256 << 10;
const MAX_VALUE_LEN: usize = 4096;

/// Version of the values below.
const META_FORMAT: u16 = 1;
const FORMAT_KEY: &str = "format";
const VOTE_KEY: &str = "vote";
const COMMITTED_KEY: &str = "committed";
const PURGED_KEY: &str = "purged";

#[derive(Debug, Error)]
pub enum MetaError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "{path} (vote and log markers) is damaged: {why}. This host may have lost a vote. {advice}",
        advice = super::REJOIN_ADVICE,
        path = path.display()
    )]
    Damaged { path: PathBuf, why: String },
    #[error("{path} has layout version {format}, unknown to this build; upgrade this host", path = path.display())]
    Format { path: PathBuf, format: u16 },
    #[error(
        "{path} is missing, but the write-ahead log exists: this host has lost its votes. {advice}",
        advice = super::REJOIN_ADVICE,
        path = path.display()
    )]
    Missing { path: PathBuf },
    #[error("{path}: cannot write {key}: {why}", path = path.display())]
    Write { path: PathBuf, key: &'static str, why: String },
}

pub struct Meta {
    database: Database,
    path: PathBuf,
}

/// What was stored when the host stopped.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct MetaValues {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
}

impl Meta {
    /// Opens or creates the file, checks all of it, and reads the values.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<(Meta, MetaValues), MetaError> {
        if disk.exists(path)? {
            return Self::open_guarded(disk.open(path)?, path);
        }
        // Create it under a temporary name, because a power cut during redb's initialization leaves a file that redb
        // cannot open.
        let staged = path.with_extension("new");
        let (meta, values) = Self::open_guarded(disk.create(&staged)?, path)?;
        meta.save(FORMAT_KEY, &META_FORMAT)?;
        disk.rename(&staged, path)?;
        if let Some(dir) = path.parent() {
            disk.sync_dir(dir)?;
        }
        Ok((meta, values))
    }

    /// redb panics on some damaged files (observed), so report a panic as damage.
    fn open_guarded(file: Arc<dyn DiskFile>, path: &Path) -> Result<(Meta, MetaValues), MetaError> {
        let opened = catch_unwind(AssertUnwindSafe(|| Self::open_checked(file, path)));
        opened.unwrap_or_else(|_| Err(damaged(path, "redb panicked while opening it")))
    }

    fn open_checked(file: Arc<dyn DiskFile>, path: &Path) -> Result<(Meta, MetaValues), MetaError> {
        let backend = Backend(file);
        let mut database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(backend)
            .map_err(|error| damaged(path, error))?;
        match database.check_integrity() {
            Ok(true) => {}
            Ok(false) => return Err(damaged(path, "its trees did not match their checksums")),
            Err(error) => return Err(damaged(path, error)),
        }
        let meta = Meta { database, path: path.to_owned() };
        if let Some(format) = meta.load::<u16>(FORMAT_KEY)?.filter(|format| *format != META_FORMAT) {
            return Err(MetaError::Format { path: path.to_owned(), format });
        }
        let values = MetaValues {
            vote: meta.load(VOTE_KEY)?,
            committed: meta.load(COMMITTED_KEY)?,
            purged: meta.load(PURGED_KEY)?,
        };
        Ok((meta, values))
    }

    /// Durable on return.
    pub fn save_vote(&self, vote: &Vote) -> Result<(), MetaError> {
        self.save(VOTE_KEY, vote)
    }

    /// Durable on return. Called lazily, because the quorum is the authority on what is committed.
    pub fn save_committed(&self, committed: &LogId) -> Result<(), MetaError> {
        self.save(COMMITTED_KEY, committed)
    }

    /// Durable on return.
    pub fn save_purged(&self, purged: &LogId) -> Result<(), MetaError> {
        self.save(PURGED_KEY, purged)
    }

    fn save<T: Serialize>(&self, key: &'static str, value: &T) -> Result<(), MetaError> {
        let record = codec::encode_record(RecordKind::RaftMeta, value);
        let write_error = |reason: String| MetaError::Write { path: self.path.clone(), key, why: reason };
        let mut transaction = self.database.begin_write().map_err(|e| write_error(e.to_string()))?;
        transaction.set_durability(Durability::Immediate).map_err(|e| write_error(e.to_string()))?;
        transaction.set_two_phase_commit(true);
        {
            let mut table = transaction.open_table(TABLE).map_err(|e| write_error(e.to_string()))?;
            table.insert(key, record.as_slice()).map_err(|e| write_error(e.to_string()))?;
        }
        transaction.commit().map_err(|e| write_error(e.to_string()))
    }

    fn load<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, MetaError> {
        let path = self.path.as_path();
        let transaction = self.database.begin_read().map_err(|error| damaged(path, error))?;
        let table = match transaction.open_table(TABLE) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(damaged(path, error)),
        };
        let Some(record) = table.get(key).map_err(|error| damaged(path, error))? else {
            return Ok(None);
        };
        let value = codec::decode_record(RecordKind::RaftMeta, record.value(), MAX_VALUE_LEN);
        value.map(Some).map_err(|error| damaged(path, format!("{key}: {error}")))
    }
}

fn damaged(path: &Path, reason: impl fmt::Display) -> MetaError {
    MetaError::Damaged { path: path.to_owned(), why: reason.to_string() }
}

/// redb over our disk, so that a simulated power cut reaches it too.
struct Backend(Arc<dyn DiskFile>);

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backend")
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len().map_err(io::Error::from)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_at(offset, out).map_err(io::Error::from)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len).map_err(io::Error::from)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data().map_err(io::Error::from)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_at(offset, data).map_err(io::Error::from)?)
    }
}
