//! The storage of a repository's files. A store does not interpret their content.

pub(crate) mod cache;
pub(crate) mod directory;
pub(crate) mod eio;
mod http;
pub(crate) mod rate;
pub(crate) mod s3;
pub(crate) mod versions;

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use backup_protocol::{Location, TransferSettings};
use bytes::Bytes;
use rustic_core::{FileType, Id};

use self::rate::RateLimit;
use crate::Environment;
use crate::error::{Error, Result};

/// The largest file that is read into memory. restic's packs have at most 128 MiB, and Quorate's about 64 MiB.
pub(crate) const MAX_FILE_BYTES: u64 = 512 << 20;

/// The directories that Quorate adds to a repository. restic ignores them.
#[derive(Clone, Copy)]
pub(crate) enum Directory {
    Site,
    Ledger,
}

impl Directory {
    const ALL: [Self; 2] = [Self::Site, Self::Ledger];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Site => "site",
            Self::Ledger => "ledger",
        }
    }

    fn file_name(self, name: &str) -> String {
        format!("{}/{name}", self.name())
    }
}

/// A store reports a file as missing only while the repository's config file exists. Otherwise an unmounted share
/// would look like a repository that lost all its files.
pub(crate) trait Store: Send + Sync {
    /// The path or URL, without credentials.
    fn location(&self) -> String;

    /// Returns whether there is a repository. Fails if there is none and the location is not empty and writable.
    fn probe_repository_exists(&self) -> Result<bool>;

    /// Creates the directories of a repository.
    fn create(&self) -> Result<()>;

    /// The ids and sizes of all files of a type other than `Config`.
    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>>;

    /// Like [`Self::list`], and calls `on_progress` as the pages of a long listing arrive.
    fn list_with_progress(&self, kind: FileType, _on_progress: &dyn Fn()) -> Result<Vec<(Id, u32)>> {
        self.list(kind)
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes>;

    /// Returns exactly `length` bytes.
    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes>;

    /// Writes a file atomically and durably.
    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()>;

    /// Succeeds if the file does not exist.
    fn remove(&self, kind: FileType, id: &Id) -> Result<()>;

    fn named_files(&self) -> &dyn NamedStore;

    /// Removes the temporary files that killed processes left behind.
    fn remove_temporary_files(&self, _min_age: Duration) -> Result<()> {
        Ok(())
    }

    /// Called when a cache has served a read in place of the store, which also counts as progress.
    fn record_cache_read(&self) {}
}

/// The files in a [`Directory`], with the guarantees of [`Store`]. The caller validates the names, and writes no empty
/// file.
pub(crate) trait NamedStore {
    fn list_names(&self, directory: Directory) -> Result<Vec<String>>;

    fn read_named(&self, directory: Directory, name: &str) -> Result<Bytes>;

    fn write_named(&self, directory: Directory, name: &str, content: Bytes) -> Result<()>;

    /// Works with append-only credentials too.
    fn remove_named(&self, directory: Directory, name: &str) -> Result<()>;

    /// Whether the credentials can remove the files of [`Store`].
    fn allows_deletion(&self) -> Result<bool> {
        Ok(true)
    }
}

/// Returns a location other than [`Location::Configured`].
pub(crate) fn split_settings(location: &Location) -> (&Location, TransferSettings) {
    match location {
        Location::Configured(location, settings) => (location, settings.clone()),
        location => (location, TransferSettings::default()),
    }
}

pub(crate) fn connect(
    location: &Location,
    limits: s3::RequestLimits,
    environment: &dyn Environment,
) -> Result<Arc<dyn Store>> {
    let (location, TransferSettings { proxy, bytes_per_second }) = split_settings(location);
    let rate = RateLimit::new(bytes_per_second.filter(|_| limits.is_rate_limited));
    Ok(match location {
        Location::Directory(root) => Arc::new(directory::DirectoryStore::new(root, root.display().to_string(), rate)),
        Location::Nfs { export, version } => {
            let root = environment.mount_nfs(export, version.as_deref()).map_err(|error| {
                Error::unreachable(format!("failed to mount {export}: {error}"))
                    .next_step("check that the server exports this directory to every host")
            })?;
            Arc::new(directory::DirectoryStore::new(&root, export.clone(), rate))
        }
        Location::S3(location) => Arc::new(s3::S3Store::connect(location, limits, proxy.as_deref(), rate)?),
        Location::Configured(..) => return Err(Error::invalid("the location has two sets of settings")),
    })
}

/// The path of a file below the repository's root, in restic's default layout.
pub(crate) fn file_name(kind: FileType, id: &Id) -> String {
    let hex = id.to_hex();
    match kind {
        FileType::Config => "config".into(),
        FileType::Pack => format!("data/{}/{}", &hex[..2], hex.as_str()),
        _ => format!("{}/{}", kind.dirname(), hex.as_str()),
    }
}

/// The SHA-256 digest, which is the id of a blob and of every file except the config.
pub(crate) fn checksum(data: &[u8]) -> Id {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, data).as_ref());
    Id::new(bytes)
}

/// Cuts a range out of a file that is in memory.
pub(crate) fn slice(file: &Bytes, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
    let range = offset as usize..offset as usize + length as usize;
    if range.end > file.len() { Err(truncated_error(kind, id)) } else { Ok(file.slice(range)) }
}

fn truncated_error(kind: FileType, id: &Id) -> Error {
    Error::damaged(format!("{} is truncated", file_name(kind, id)))
}

fn not_empty_error(entry: &str) -> Error {
    let error = Error::other(format!("the location has no config file, but contains {entry:?}"));
    if ["data", "index", "keys", "locks", "snapshots"].contains(&entry) {
        return error.next_step("restore the config file if the location holds backups, otherwise empty the location");
    }
    error.next_step("give the location of a repository, or an empty one for a new repository")
}
