//! Client of QEMU's guest agent, which runs in the guest as `qemu-ga`.
//!
//! Data flow: a byte stream from the VMM ([`crate::vmm_client::raw_stream`]) -> [`wire`] (bounded lines, sync markers)
//! -> [`client`] (one request at a time, with a resync after any error) -> [`commands`] (typed) -> [`answers`]
//! (sanitized and bounded facts) -> [`observer`] (pure: polling schedule and change detection) -> [`task`] (one per
//! guest), which reports facts.
//!
//! The guest is untrusted. Each response has a timeout, a length limit and an item limit, and control characters are
//! removed from its text. Guest data is displayed and recorded, but no decision depends on it.
//!
//! [`freeze`] ensures that a guest is never left with frozen file systems. [`exec`] runs commands for administrators.
//! The API finds a guest's agent in [`agents`].
//!
//! Start reading at [`task::GuestAgentTask`].

pub mod accounts;
#[cfg(test)]
mod accounts_tests;
pub mod agents;
pub mod client;
#[cfg(test)]
mod client_tests;
pub mod commands;
pub mod exec;
#[cfg(test)]
mod fake_guest;
pub mod freeze;
pub mod observer;
#[cfg(test)]
mod observer_tests;
pub mod responses;
pub mod task;
#[cfg(test)]
mod task_tests;
mod trim;
pub mod wire;

use std::io;
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use thiserror::Error;

use self::commands::Command;

/// An error of a guest agent request.
#[derive(Debug, Error)]
pub enum AgentError {
    #[error("the guest agent is not connected; check that qemu-guest-agent is installed and running in the guest")]
    NotConnected,
    #[error("the connection to the guest agent closed; the guest may be restarting, so try again in a few seconds")]
    Closed,
    #[error("cannot read from or write to the guest agent; try again in a few seconds")]
    Io(#[source] io::Error),
    #[error("the guest agent did not respond to {command} within {} s; check whether the guest is hung", timeout.as_secs())]
    Timeout { command: Command, timeout: Duration },
    #[error("the guest agent's response to {command} exceeds {limit} bytes and was discarded; request less output")]
    TooLong { command: Command, limit: usize },
    #[error(
        "invalid response from the guest agent to {command} ({why}); check which process serves the agent port in \
         the guest"
    )]
    InvalidResponse { command: Command, why: String },
    /// With the guest's sanitized error message.
    #[error("the guest agent rejected {command}: {message}")]
    Rejected { command: Command, message: String },
    #[error("the guest agent does not support {command}; upgrade it, or allow the command in its configuration")]
    Unsupported { command: Command },
    #[error("the input is not base64; encode it")]
    NotBase64,
    #[error("the guest's file systems are frozen for a snapshot; try again when it has finished")]
    Frozen,
    #[error(
        "the guest's file systems are not frozen: they were never frozen, or thawed too early; data captured during \
         such a freeze is not consistent"
    )]
    ThawedEarly,
    #[error("{what} is longer than {limit} bytes or contains a NUL; shorten it")]
    BadArgument { what: &'static str, limit: usize },
    #[error("the guest agent is still trimming the file systems; try again when it has finished")]
    Trimming,
    #[error("SSH key {number} is not authorized for this user, so no key was removed; list the user's keys")]
    UnknownSshKey { number: usize },
}

impl AgentError {
    /// Whether a new connection is needed.
    pub fn needs_reconnect(&self) -> bool {
        matches!(self, AgentError::Closed | AgentError::Io(_))
    }
}

/// Maps errors of the agent or its connection to API problems.
impl From<AgentError> for Problem {
    fn from(error: AgentError) -> Problem {
        let code = match &error {
            AgentError::BadArgument { .. } | AgentError::NotBase64 | AgentError::UnknownSshKey { .. } => {
                Code::BadRequest
            }
            AgentError::NotConnected | AgentError::Closed | AgentError::Io(_) => Code::NotRunning,
            _ => Code::GuestAgentFailed,
        };
        Problem::new(code, error.to_string())
    }
}
