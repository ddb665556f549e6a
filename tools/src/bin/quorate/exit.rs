//! CLI failures and their exit codes.
//!
//! ```text
//! 0  success
//! 1  rejected or failed; stderr has the cause and the next step
//! 2  usage error
//! 3  the object does not exist
//! 4  hostd is unreachable
//! 5  `--wait` timed out; the operation continues
//! ```

use std::io;
use std::process::ExitCode;

use hostd_api::Problem;
use hostd_client::client::ClientError;
use serde::Serialize;
use thiserror::Error;

use crate::args::Format;
use crate::output::{self, Show};

const EXIT_NOT_FOUND: u8 = 3;
const EXIT_UNREACHABLE: u8 = 4;
const EXIT_USAGE: u8 = 2;
const EXIT_FAILURE: u8 = 1;
const EXIT_WAIT_TIMEOUT: u8 = 5;

#[derive(Debug, Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A client-side error: a file, the terminal or a value.
    #[error("{0}")]
    Local(String),
    /// The request was accepted, but the operation failed later.
    #[error("{0}")]
    OperationFailed(String),
    /// A name that the CLI resolves itself does not exist.
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    WaitTimeout(String),
    /// A command for several objects failed for some, whose errors are already printed.
    #[error("{why}")]
    Partial { why: String, code: u8 },
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

impl Failure {
    pub(crate) fn code(&self) -> u8 {
        match self {
            Failure::Client(error) if error.is_not_found() => EXIT_NOT_FOUND,
            Failure::Client(ClientError::Problem(problem)) if names_missing_object(problem) => EXIT_NOT_FOUND,
            Failure::Client(ClientError::Unreachable { .. } | ClientError::ConnectionLost { .. }) => EXIT_UNREACHABLE,
            Failure::Client(ClientError::InvalidServerUrl { .. } | ClientError::NoServer) => EXIT_USAGE,
            Failure::Client(_) | Failure::Local(_) | Failure::OperationFailed(_) | Failure::Output(_) => EXIT_FAILURE,
            Failure::Usage(_) => EXIT_USAGE,
            Failure::NotFound(_) => EXIT_NOT_FOUND,
            Failure::WaitTimeout(_) => EXIT_WAIT_TIMEOUT,
            Failure::Partial { code, .. } => *code,
        }
    }

    /// Prints the error to stderr in `format`. A broken pipe (`quorate vm list | head -1`) is not a failure.
    pub(crate) fn report(&self, format: Format) -> ExitCode {
        if matches!(self, Failure::Output(error) if error.kind() == io::ErrorKind::BrokenPipe) {
            return ExitCode::SUCCESS;
        }
        let text =
            output::render(format, &FailureView::from_failure(self)).unwrap_or_else(|_| format!("quorate: {self}\n"));
        eprint!("{text}");
        ExitCode::from(self.code())
    }
}

/// A host of 0.4 reports some missing objects, such as webhooks, with status 409 or 422.
fn names_missing_object(problem: &Problem) -> bool {
    problem.param("why.code").is_some_and(hostd_api::problem::is_about_missing_object)
}

/// The machine-readable form of a failure.
#[derive(Debug, Serialize)]
struct FailureView<'a> {
    error: String,
    exit_code: u8,
    /// The API's problem document, if the API rejected the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<&'a Problem>,
}

impl FailureView<'_> {
    fn from_failure(failure: &Failure) -> FailureView<'_> {
        let problem = match failure {
            Failure::Client(ClientError::Problem(problem)) => Some(&**problem),
            _ => None,
        };
        FailureView { error: failure.to_string(), exit_code: failure.code(), problem }
    }
}

impl Show for FailureView<'_> {
    fn table(&self) -> String {
        format!("quorate: {}\n", self.error)
    }
}

#[cfg(test)]
mod tests {
    use hostd_api::problem::Code;
    use statemachine::Rejection;
    use statemachine::rejection::EntityKind;

    use super::*;

    fn rejected(problem: Problem) -> Failure {
        Failure::Client(ClientError::Problem(Box::new(problem)))
    }

    #[test]
    fn exit_codes_distinguish_failure_kinds() {
        let no_vm = Rejection::NotFound { noun: EntityKind::Vm, name: "web1".into() };
        assert_eq!(rejected(Problem::from(&no_vm)).code(), 3);
        assert_eq!(rejected(Problem::from(&Rejection::AlreadyInitialised)).code(), 1);
        assert_eq!(rejected(Problem::new(Code::NotFound, "no such token")).code(), 3);
        let unreachable =
            ClientError::Unreachable { server: "x".into(), reason: "refused".into(), next_step: "start it" };
        assert_eq!(Failure::Client(unreachable).code(), 4);
        assert_eq!(Failure::WaitTimeout(String::new()).code(), 5);
        assert_eq!(Failure::Usage(String::new()).code(), 2);
    }

    #[test]
    fn a_missing_webhook_on_a_host_of_0_4_has_exit_code_3() {
        let problem = serde_json::json!({
            "type": "urn:quorate:problem:invalid", "title": "Invalid request", "status": 422, "detail": "",
            "params": {"field": "webhook", "why.code": "webhook-not-found"},
        });
        assert_eq!(rejected(serde_json::from_value(problem).unwrap()).code(), 3);
    }

    #[test]
    fn failure_is_printed_in_the_requested_format() {
        let failure = rejected(Problem::new(Code::NotFound, "no such token"));
        let text = output::render(Format::Json, &FailureView::from_failure(&failure)).unwrap();
        let read: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&read["error"], &read["exit_code"]), (&"no such token".into(), &3.into()));
        assert_eq!(read["problem"]["type"], "urn:quorate:problem:not-found");
        let late = Failure::WaitTimeout("gave up".to_owned());
        assert_eq!(
            output::render(Format::Yaml, &FailureView::from_failure(&late)).unwrap(),
            "error: gave up\nexit_code: 5\n"
        );
        assert_eq!(output::render(Format::Table, &FailureView::from_failure(&late)).unwrap(), "quorate: gave up\n");
    }

    #[test]
    fn rejection_shows_only_the_server_message() {
        let failure = rejected(Problem::new(Code::NoLeader, "no leader is known").action("try again in a second"));
        assert_eq!(failure.to_string(), "no leader is known; try again in a second");
    }
}
