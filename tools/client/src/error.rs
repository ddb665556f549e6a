use crate::DecodeError;
use crate::types::Problem;

/// Why a request or a stream failed, after any retries.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The host rejected the request. Match on [`Problem::code`].
    #[error("{}{}", .0.detail, .0.action.as_ref().map(|action| format!("; {action}")).unwrap_or_default())]
    Problem(Box<Problem>),
    /// An error response that is not a problem, as from a proxy.
    #[error("the server returned HTTP status {0} without problem details; check the URL and any proxy")]
    Status(u16),
    /// A write may or may not have been committed.
    #[error("{}; check the address, the CA and that hostd is running", describe_transport(.0.as_ref()))]
    Transport(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the response does not match the API's schema; check that the host is not older than this client")]
    Decode(#[from] DecodeError),
    #[error("the response is larger than {0} bytes; narrow the request, or read a download in chunks")]
    TooLarge(usize),
    /// Nothing was sent.
    #[error("{0}")]
    InvalidArgument(String),
    #[error("the event stream ended within its snapshot; discard the received state and open a new stream")]
    SnapshotInterrupted,
}

/// Many programs print an error without its sources, and only the last of those names the cause.
fn describe_transport(error: &(dyn std::error::Error + 'static)) -> String {
    let url = error.downcast_ref().and_then(reqwest::Error::url).filter(|url| url.scheme() == "https");
    let server = url.map_or_else(|| "hostd".to_owned(), |url| url.origin().ascii_serialization());
    let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
    format!("the connection to {server} failed: {cause}")
}

impl Error {
    /// The [code](Problem::code) of the problem, if the host returned one.
    pub fn code(&self) -> Option<&str> {
        match self {
            Error::Problem(problem) => Some(problem.code()),
            _ => None,
        }
    }

    pub(crate) fn transport(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::Transport(source.into())
    }

    pub(crate) fn is_connect(&self) -> bool {
        matches!(self, Error::Transport(source) if source.downcast_ref().is_some_and(reqwest::Error::is_connect))
    }

    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Error::Problem(problem) => {
                matches!(problem.status, 503 | 504) || matches!(problem.code(), "cursor-future" | "overflow")
            }
            Error::Status(502..=504) | Error::Transport(_) => true,
            _ => false,
        }
    }
}
