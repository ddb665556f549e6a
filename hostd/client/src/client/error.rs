//! Client errors, with messages for command-line users.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use common::certificate_time::ValidityError;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::token_text::TokenTextError;
use hostd_api::write::WriteResponse;
use thiserror::Error;

use super::connect::Endpoint;

#[derive(Debug, Error)]
pub enum ClientError {
    /// The server returned an error response.
    #[error("{}", .0.detail_with_action())]
    Problem(Box<Problem>),
    /// The result of a dry run: nothing was changed, and these events would follow.
    #[error("nothing was changed: this was a dry run")]
    DryRunResult(Box<WriteResponse>),
    #[error("cannot reach hostd at {server}: {reason}; {next_step}")]
    Unreachable { server: String, reason: String, next_step: &'static str },
    /// The connection was established, then closed or timed out. The outcome of the request is unknown.
    #[error("incomplete response from {server}: {reason}; check the current state before you retry")]
    ConnectionLost { server: String, reason: String },
    #[error("{server} returned HTTP status {status} without an error description; is it hostd?")]
    UnexpectedResponse { server: String, status: u16 },
    #[error("cannot parse the response from {server}; do the client and server versions differ? ({source})")]
    InvalidResponse { server: String, source: serde_json::Error },
    #[error("the response from {server} is larger than {limit_bytes} bytes; narrow the request")]
    ResponseTooLarge { server: String, limit_bytes: usize },
    #[error("cannot parse the next events in the stream: {reason}")]
    Stream { reason: String },
    #[error("the stream from {server} ended before the state was complete; start again with `--from state`")]
    StateStreamInterrupted { server: String },
    #[error("cannot read {path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("{path} holds no certificate in PEM form; use the site's CA, /var/lib/quorate/identity/ca.pem on any host")]
    NotACertificate { path: PathBuf },
    #[error("the token in {path} is invalid: {source}")]
    Token { path: PathBuf, source: TokenTextError },
    #[error("{url:?} is not a server URL; use https://ADDRESS:7443")]
    InvalidServerUrl { url: String },
    #[error("no server is specified; use --server https://ADDRESS:7443")]
    NoServer,
    #[error("cannot encode the request: {0}")]
    InvalidRequest(String),
    #[error("cannot initialize the HTTP client: {0}")]
    Setup(reqwest::Error),
}

impl ClientError {
    pub(super) fn from_transport(endpoint: &Endpoint, error: reqwest::Error) -> ClientError {
        let server = endpoint.to_string();
        if !error.is_connect() {
            let reason = match error.is_timeout() {
                true => "the request timed out".to_owned(),
                false => root_cause(&error),
            };
            return ClientError::ConnectionLost { server, reason };
        }
        let reason = ValidityError::find_in_chain(&error)
            .map_or_else(|| root_cause(&error), |time_error| time_error.to_string());
        let next_step = match (endpoint.is_socket(), io_kind(&error)) {
            (true, Some(io::ErrorKind::PermissionDenied)) => {
                "run it as root, or use --server with --ca and --token-file"
            }
            (true, _) => {
                "start it with `systemctl start hostd` (on a new host: `quorate init` or `quorate join`), or name \
                 another host with --server"
            }
            (false, _) if endpoint.has_dns_name() && reason.contains("certificate") => {
                "a DNS name needs a valid site certificate (`quorate site certificate show`), whose CA is in --ca or, \
                 without --ca, trusted by this machine; otherwise use a host's IP address and the site's CA"
            }
            (false, _) if ValidityError::find_in_chain(&error).is_some() => {
                "compare `date -u` here and on that host, and correct the wrong clock; hosts renew their \
                 certificates automatically"
            }
            (false, _) if reason.contains("not valid for name") => {
                "use the address in the host's hostd.toml, for which its certificate is issued"
            }
            (false, _) if reason.contains("certificate") => {
                "its certificate is not signed by the CA in --ca; check the server and the CA file"
            }
            (false, _) => {
                "check the address and the network, or specify another host: any host of the site serves the API"
            }
        };
        ClientError::Unreachable { server, reason, next_step }
    }

    /// No connection was established, so no request was sent.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, ClientError::Unreachable { .. })
    }

    /// The same request may succeed a moment later.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Problem(problem) => problem.is_transient(),
            ClientError::ConnectionLost { .. } => true,
            _ => false,
        }
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, ClientError::Problem(problem) if problem.is(Code::NotFound))
    }
}

/// This client sends only declared routes and fields, so the host's advice to read the API's description does not apply.
pub(super) fn with_upgrade_advice(problem: Problem) -> Problem {
    let is_unknown_input = ["unknown field `", "unknown variant `"].iter().any(|text| problem.detail.contains(text));
    let is_unsupported = problem.status == 405
        || problem.is(Code::UnknownParameter)
        || problem.is(Code::NotFound) && problem.detail == "the API has no such path"
        || problem.is(Code::BadRequest) && problem.action.is_none() && is_unknown_input;
    match is_unsupported {
        true => problem.action(
            "the host probably runs an older release than this program: upgrade it, or use an upgraded host \
             (`quorate host list` shows versions)",
        ),
        false => problem,
    }
}

fn root_cause(error: &reqwest::Error) -> String {
    let mut inner: &dyn Error = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

fn io_kind(error: &reqwest::Error) -> Option<io::ErrorKind> {
    let mut current: Option<&dyn Error> = Some(error);
    while let Some(error) = current {
        if let Some(io) = error.downcast_ref::<io::Error>() {
            return Some(io.kind());
        }
        current = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_route_or_field_that_the_host_lacks_needs_an_upgrade() {
        for (code, detail, needs_upgrade) in [
            (Code::NotFound, "the API has no such path", true),
            (Code::BadRequest, "invalid request body: unknown field `settings`, expected `name` or `wipe`", true),
            (Code::UnknownParameter, "unknown field `follow`", true),
            (Code::NotFound, "no such token", false),
            (Code::BadRequest, "a copy needs a name", false),
        ] {
            let message = with_upgrade_advice(Problem::new(code, detail)).detail_with_action();
            assert_eq!(message.contains("upgrade it"), needs_upgrade, "{message}");
        }
    }
}
