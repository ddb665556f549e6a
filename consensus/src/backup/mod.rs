//! The log as files for a backup repository (ADR 49). The caller encrypts and transfers them.
//!
//! - [`catalog`]: the names of the files, and what a list of them can restore.
//! - [`history`]: the logs of a site and of its restored copies, and which of them conflict.
//! - [`content`]: the bytes of a state file and of a log file.
//! - [`export`]: the files that a repository lacks.
//! - [`replay`]: the state at a point in time, from those files.
//! - [`install`]: a data directory that continues the site from that state.

mod catalog;
mod content;
mod export;
mod history;
mod install;
mod replay;

use std::path::{Path, PathBuf};

use statemachine::Seq;
use thiserror::Error;

pub use self::catalog::Catalog;
pub use self::export::{Export, Upload};
pub use self::history::Timeline;
pub use self::install::NewSite;
pub use self::replay::{Fetch, Replay, RestorePoint};
use crate::pki::PkiError;
use crate::store::StoreError;
use crate::store::event_store::EventStoreError;

#[derive(Debug, Error)]
pub enum SiteBackupError {
    #[error("cannot access {path}", path = path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("{0}")]
    Transfer(String),
    #[error("the backup of the site is invalid: {0}")]
    Invalid(String),
    #[error("a newer release has made this backup of the site; upgrade quorate on this host")]
    TooNew,
    #[error("the repository has no intact backup of the site that is that old")]
    NoState,
    #[error("the backup of the site ends at seq {end}; omit --at to restore that")]
    Ahead { end: Seq },
    #[error(
        "the log after seq {end} is missing or damaged in the repository; restore the site as it was before that, \
         with `--at {end}`"
    )]
    Gap { end: Seq },
    #[error(transparent)]
    Events(#[from] EventStoreError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Identity(#[from] PkiError),
}

type Result<T> = std::result::Result<T, SiteBackupError>;

fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> SiteBackupError {
    move |source| SiteBackupError::File { path: path.to_owned(), source }
}

fn invalid_backup(reason: impl ToString) -> SiteBackupError {
    SiteBackupError::Invalid(reason.to_string())
}
