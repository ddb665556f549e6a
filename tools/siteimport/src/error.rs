//! The errors of an import.

use hostd_client::client::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error response of the source. The status is 0 if there was no response.
    #[error("{detail}")]
    Source { status: u16, detail: String },
    #[error(transparent)]
    Client(#[from] ClientError),
    /// This site's translation of oVirt's API has rejected a request.
    #[error("{detail}")]
    Target { status: u16, detail: String },
    /// Another importer has claimed the VM, so this one must not even clean up.
    #[error("another importer is working on this VM; wait for it, or stop it")]
    Superseded,
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn failed(detail: impl Into<String>) -> Error {
        Error::Failed(detail.into())
    }

    /// The HTTP status, or 0.
    pub(crate) fn status(&self) -> u16 {
        match self {
            Error::Source { status, .. } | Error::Target { status, .. } => *status,
            Error::Client(ClientError::Problem(problem)) => problem.status,
            _ => 0,
        }
    }
}

/// `None` for a 404.
pub(crate) fn if_found<T>(result: crate::Result<T>) -> crate::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.status() == 404 { Ok(None) } else { Err(error) })
}
