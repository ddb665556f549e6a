//! Formats an error and its chain of causes on one line.

use std::error::Error;

/// Formats `error` with its causes. Skips a cause that the message already ends with.
pub fn error_chain(error: &dyn Error) -> String {
    let mut message = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_message = cause.to_string();
        if !message.ends_with(&cause_message) {
            message = format!("{message}: {cause_message}");
        }
        next = cause.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use std::io;

    use thiserror::Error;

    use super::*;

    #[derive(Debug, Error)]
    #[error("the log cannot be read")]
    struct Outer(#[source] Inner);

    #[derive(Debug, Error)]
    #[error("a sector is gone: {0}")]
    struct Inner(#[source] io::Error);

    #[test]
    fn causes_are_appended_without_duplicates() {
        let error = Outer(Inner(io::Error::other("input/output error")));
        assert_eq!(error_chain(&error), "the log cannot be read: a sector is gone: input/output error");
        assert_eq!(
            error_chain(&io::Error::other(error)),
            "the log cannot be read: a sector is gone: input/output error"
        );
    }
}
