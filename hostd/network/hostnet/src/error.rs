//! The errors of this crate.

use std::io;

use thiserror::Error;

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, Error)]
pub enum Error {
    #[error("cannot {operation}: {source}")]
    System {
        operation: String,
        #[source]
        source: io::Error,
    },
    #[error("`{command}` failed: {reason}")]
    Program { command: String, reason: String },
    #[error(transparent)]
    Netlink(#[from] overlay::Error),
    /// The change does not fit this host, and nothing was touched.
    #[error("{0}")]
    Rejected(String),
    #[error("{0}")]
    Check(String),
}

pub(crate) trait OperationContext<T> {
    fn with_operation(self, operation: impl Into<String>) -> Result<T>;
}

impl<T, E: Into<io::Error>> OperationContext<T> for std::result::Result<T, E> {
    fn with_operation(self, operation: impl Into<String>) -> Result<T> {
        self.map_err(|source| Error::System { operation: operation.into(), source: source.into() })
    }
}

/// The first few items, for a message.
pub(crate) fn format_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    const MAX_SHOWN: usize = 6;
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match items.len().saturating_sub(MAX_SHOWN) {
        0 => items.join(", "),
        hidden_count => format!("{} and {hidden_count} more", items[..MAX_SHOWN].join(", ")),
    }
}
