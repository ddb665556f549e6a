//! The crate's error type, and its conversion to a one-line [`Failure`].

use std::panic::{AssertUnwindSafe, catch_unwind};

use backup_protocol::{Failure, FailureKind};
use rustic_core::{Id, RusticError};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, Clone, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct Error {
    pub kind: FailureKind,
    /// Names the object and what is wrong with it.
    cause: String,
    next_step: &'static str,
    /// A file does not exist, although the repository is reachable.
    pub is_missing_file: bool,
    /// A later release wrote the backup.
    pub is_newer_format: bool,
    /// The file system returned EIO, which means either a bad sector or an outage.
    pub is_eio: bool,
    /// The server has accepted the credentials, but they lack the permission.
    pub is_denied: bool,
    /// The server does not implement the request.
    pub is_unsupported: bool,
    /// The live pack whose content is damaged.
    pub pack: Option<Id>,
}

impl Error {
    pub(crate) fn new(kind: FailureKind, cause: impl Into<String>) -> Self {
        let next_step = match kind {
            FailureKind::Unreachable => "check that the storage is mounted or reachable, and retry",
            FailureKind::WrongKey => {
                "use the newest recovery sheet of this repository, because a rotation replaces the key"
            }
            FailureKind::Full => "add capacity; deleting backups frees their space only after one to three days",
            FailureKind::Damaged => "verify the repository to find the damaged backups",
            FailureKind::NotFound => "list the backups and check the id",
            FailureKind::Disk => "check the disk's storage domain, and retry",
            FailureKind::Aborted => "start the backup again",
            FailureKind::Other => "retry, and report a bug if the error persists",
        };
        let (is_missing_file, is_newer_format, is_eio, is_denied, is_unsupported) = Default::default();
        Self {
            kind,
            cause: cause.into(),
            next_step,
            is_missing_file,
            is_newer_format,
            is_eio,
            is_denied,
            is_unsupported,
            pack: None,
        }
    }

    pub(crate) fn damaged(cause: impl Into<String>) -> Self {
        Self::new(FailureKind::Damaged, cause)
    }

    pub(crate) fn unreachable(cause: impl Into<String>) -> Self {
        Self::new(FailureKind::Unreachable, cause)
    }

    pub(crate) fn other(cause: impl Into<String>) -> Self {
        Self::new(FailureKind::Other, cause)
    }

    pub(crate) fn invalid(cause: impl Into<String>) -> Self {
        Self::other(cause).next_step("correct the request")
    }

    pub(crate) fn missing_file(name: &str) -> Self {
        Self { is_missing_file: true, ..Self::damaged(format!("{name} is missing")) }
    }

    pub(crate) fn eio(cause: String) -> Self {
        Self { is_eio: true, ..Self::unreachable(cause) }
    }

    pub(crate) fn into_damage(self) -> Self {
        Self { is_eio: self.is_eio, ..Self::damaged(self.cause) }
    }

    pub(crate) fn newer_format(cause: String) -> Self {
        Self { is_newer_format: true, ..Self::other(cause).next_step("upgrade Quorate on this host") }
    }

    pub(crate) fn no_repository() -> Self {
        Self::unreachable("the location has no repository (its config file does not exist)")
            .next_step("check the location, and that the storage is mounted")
    }

    pub(crate) fn next_step(self, next_step: &'static str) -> Self {
        Self { next_step, ..self }
    }

    pub(crate) fn into_unsupported(self) -> Self {
        Self { is_unsupported: true, ..self }
    }

    pub(crate) fn denied_if(self, is_denied: bool) -> Self {
        Self { is_denied, ..self }
    }

    pub(crate) fn in_pack(self, pack: Option<Id>) -> Self {
        Self { pack: pack.filter(|_| self.is_damage()), ..self }
    }

    pub(crate) fn context(self, context: impl std::fmt::Display) -> Self {
        Self { cause: format!("{context}: {}", self.cause), ..self }
    }

    pub(crate) fn is_damage(&self) -> bool {
        self.kind == FailureKind::Damaged
    }

    /// Finds an error of this crate that a library has wrapped.
    pub(crate) fn find_in(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref()).cloned()
    }

    /// Converts an error of `rustic_core`. An error that did not come from a store gets the given kind.
    pub(crate) fn from_library(error: &RusticError, kind: FailureKind) -> Self {
        Self::find_in(error).unwrap_or_else(|| {
            let text = error.display_log();
            let summary = text.trim_start_matches("Error: ").split(" (kind: ").next().unwrap_or_default();
            Self::new(kind, summary.trim_end_matches('.'))
        })
    }

    pub(crate) fn into_failure(self, operation: &str) -> Failure {
        Self::failure(self.kind, &format!("{operation}: {}; {}", self.cause, self.next_step))
    }

    pub(crate) fn failure(kind: FailureKind, message: &str) -> Failure {
        // Names from a repository or a server may contain line breaks and terminal escapes.
        Failure { kind, message: message.replace(char::is_control, " ") }
    }
}

/// When the store delivered a file and `rustic_core` rejects it, its content is damaged.
impl From<Box<RusticError>> for Error {
    fn from(error: Box<RusticError>) -> Self {
        Self::from_library(&error, FailureKind::Damaged)
    }
}

/// Separates damage, which the caller handles, from all other errors, which end the operation.
pub(crate) fn catch_damage<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if !error.is_damage() => Err(error),
        result => Ok(result),
    }
}

/// Converts a panic to an error. `rustic_core` joins its threads, so their panics arrive here too.
pub(crate) fn catch_panic<T>(function: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(function)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(Error::other(format!("internal error: {}", text.unwrap_or("a thread panicked"))))
    })
}
