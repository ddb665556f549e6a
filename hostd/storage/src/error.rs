//! Storage errors, with messages for the administrator.

use std::io;
use std::path::{Path, PathBuf};

pub type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {operation} {path}: {cause}{}", advice(cause))]
    Io { operation: &'static str, path: PathBuf, cause: io::Error },
    #[error("{program} is not installed on this host; install the package {package}")]
    NotInstalled { program: &'static str, package: &'static str },
    #[error("{program} failed: {message}")]
    ProgramFailed { program: &'static str, message: String },
    /// The storage is not in the expected state. Nothing was changed.
    #[error("{0}")]
    Rejected(String),
    #[error("the domain has a metadata owner with a newer fencing token")]
    Stale,
    /// This host is no longer permitted to continue the operation.
    #[error("the operation was interrupted")]
    Interrupted,
}

/// hostd runs as root, so only a file server can deny it access.
fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => {
            "; on the file server, change the directory's owner to 36:36 and export it with anonuid=36,anongid=36"
        }
        _ => "",
    }
}

/// Adds the operation and the path to an I/O error.
pub trait PathContext<T> {
    fn io_context(self, verb: &'static str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> PathContext<T> for std::result::Result<T, E> {
    fn io_context(self, operation: &'static str, path: &Path) -> Result<T> {
        self.map_err(|cause| Error::Io { operation, path: path.to_owned(), cause: cause.into() })
    }
}

impl Error {
    pub(crate) fn has_io_kind(&self, kind: io::ErrorKind) -> bool {
        matches!(self, Error::Io { cause, .. } if cause.kind() == kind)
    }

    /// Whether the file was removed, by this host or another.
    pub(crate) fn is_missing(&self) -> bool {
        self.has_io_kind(io::ErrorKind::NotFound) || self.has_io_kind(io::ErrorKind::StaleNetworkFileHandle)
    }
}

pub(crate) fn reject<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::Rejected(message.into()))
}

/// Ignores an error of `kind`, which means that the operation was already done.
pub(crate) fn ignore_kind(kind: io::ErrorKind, result: Result) -> Result {
    result.or_else(|error| if error.has_io_kind(kind) { Ok(()) } else { Err(error) })
}
