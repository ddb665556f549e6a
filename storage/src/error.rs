//! Why storage did not do something, in words for an administrator.

use std::io;
use std::path::{Path, PathBuf};

pub type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {verb} {path}: {cause}{}", advice(cause))]
    Io { verb: &'static str, path: PathBuf, cause: io::Error },
    #[error("this host has no {program}; install the package {package}")]
    NotInstalled { program: &'static str, package: &'static str },
    #[error("{program} failed: {words}")]
    Program { program: &'static str, words: String },
    /// What is there is not what it should be. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    #[error("the domain has a keeper with a newer token")]
    Stale,
    /// The host may not go on.
    #[error("the work was interrupted")]
    Interrupted,
}

/// Only a file server says no to root.
fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => {
            "; on the file server, give the directory to 36:36 and export it with anonuid=36,anongid=36"
        }
        _ => "",
    }
}

/// Says which file an error is of.
pub trait At<T> {
    fn at(self, verb: &'static str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> At<T> for std::result::Result<T, E> {
    fn at(self, verb: &'static str, path: &Path) -> Result<T> {
        self.map_err(|cause| Error::Io { verb, path: path.to_owned(), cause: cause.into() })
    }
}

impl Error {
    pub(crate) fn is(&self, kind: io::ErrorKind) -> bool {
        matches!(self, Error::Io { cause, .. } if cause.kind() == kind)
    }

    /// Somebody has removed it, on this host or another.
    pub(crate) fn is_gone(&self) -> bool {
        self.is(io::ErrorKind::NotFound) || self.is(io::ErrorKind::StaleNetworkFileHandle)
    }
}

pub(crate) fn refused<T>(words: impl Into<String>) -> Result<T> {
    Err(Error::Refused(words.into()))
}

/// An error of this kind means that it was done before.
pub(crate) fn unless(kind: io::ErrorKind, done: Result) -> Result {
    done.or_else(|error| if error.is(kind) { Ok(()) } else { Err(error) })
}
