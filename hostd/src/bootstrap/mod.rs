//! How a machine becomes a host: the first one by `init`, all others with a join token.
//!
//! - [`init`]: the CA, identity and first command of a new site.
//! - [`pin`], [`join`]: the joining side. The token pins the CA's key; nothing else is trusted.
//! - [`admit`]: the leader's side, which consumes the token and certifies the key.
//! - [`known_peers`]: the peers that a host connects to first.
//! - [`ca`]: the CA's key, a file on voters only.
//!
//! Both paths store a [`consensus::pki::Identity`] on disk, which makes the machine a host at its next start. A machine
//! that loses power during a join retries with the same key pair and gets the same response.

pub mod init;
pub mod join;
mod pin;

#[cfg(test)]
mod tests;

use consensus::node::NodeError;
use consensus::pki::{PkiError, ValidityError};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::token_text::TokenTextError;
pub use hostd_node::{admit, ca, known_peers};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::facts::FactsError;
use crate::host::HostError;
use crate::serve::ServeError;
use common::causes::error_chain;

#[derive(Debug, Error)]
pub enum BootstrapError {
    #[error(
        "this host belongs to site {site} already; to use it elsewhere, run `quorate leave`, which keeps the disks in \
         {data_dir}"
    )]
    AlreadyMember { site: String, data_dir: String },
    #[error(transparent)]
    Token(#[from] TokenTextError),
    #[error(transparent)]
    Facts(#[from] FactsError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Serve(#[from] ServeError),
    #[error(transparent)]
    Host(#[from] HostError),
    /// The site, or a rule of the log, rejected the request.
    #[error("{}", .0.detail_with_action())]
    Rejected(Box<Problem>),
    #[error(
        "no host of the site responds ({failures}); check that one of them is running and reachable from this host, or \
         create a new token there"
    )]
    NoHostReachable { failures: String },
    #[error("{}", clock_message(.address, .time_error, .remote_time.as_ref()))]
    ClockSkew { address: String, time_error: ValidityError, remote_time: Option<Timestamp> },
    #[error("invalid response from the site: {why}; nothing was stored; create a new token on a host that you trust")]
    InvalidResponse { why: &'static str },
    #[error("{path} exists: a recovery of this host was started but not completed; run `quorate site recover` or `quorate site restore` again", path = path.display())]
    IncompleteRecovery { path: std::path::PathBuf },
    #[error(transparent)]
    Recover(#[from] consensus::recover::RecoverError),
    #[error(transparent)]
    Machine(#[from] consensus::machine::MachineError),
    #[error(
        "this host joined as host {host}, but received nothing from the site within {timeout_s} s; it keeps trying: \
         check that udp port {port} is open between the hosts"
    )]
    ReplicationTimeout { host: u64, timeout_s: u64, port: u16 },
}

/// The message for a site certificate that is invalid by this host's clock. `there` is the site's time, if known.
fn clock_message(address: &str, time_error: &ValidityError, remote_time: Option<&Timestamp>) -> String {
    const NEXT_STEP: &str = "then run `quorate join` again with the same token";
    match remote_time {
        Some(remote_time) if remote_time.duration_since(time_error.now()).abs() > SignedDuration::from_hours(1) => {
            format!(
                "the clock of this host or that of the site is wrong: it is {} here and {remote_time} at {address}; \
             set the wrong one (`timedatectl set-ntp true`), {NEXT_STEP}",
                time_error.now()
            )
        }
        _ => format!(
            "{address} presents a certificate that is not valid now: {time_error}; if that clock is wrong, set it \
             (`timedatectl set-ntp true`), otherwise give the host a minute to renew it, {NEXT_STEP}"
        ),
    }
}

impl From<Problem> for BootstrapError {
    fn from(problem: Problem) -> BootstrapError {
        BootstrapError::Rejected(Box::new(problem))
    }
}

impl From<BootstrapError> for Problem {
    fn from(error: BootstrapError) -> Problem {
        let code = match error {
            BootstrapError::Rejected(problem) => return *problem,
            BootstrapError::AlreadyMember { .. } => {
                return Problem { status: 409, ..Problem::new(Code::Forbidden, error.to_string()) };
            }
            BootstrapError::Token(_) => Code::BadRequest,
            BootstrapError::NoHostReachable { .. } | BootstrapError::ReplicationTimeout { .. } => Code::HostUnreachable,
            BootstrapError::InvalidResponse { .. } | BootstrapError::ClockSkew { .. } => Code::Forbidden,
            BootstrapError::IncompleteRecovery { .. }
            | BootstrapError::Recover(_)
            | BootstrapError::Machine(_)
            | BootstrapError::Facts(_)
            | BootstrapError::Pki(_)
            | BootstrapError::Node(_)
            | BootstrapError::Serve(_)
            | BootstrapError::Host(_) => Code::Internal,
        };
        Problem::new(code, error_chain(&error))
    }
}
