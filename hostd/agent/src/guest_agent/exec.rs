//! Runs an administrator's commands in a guest through its agent. Arguments, input and output have size limits. A
//! running command is polled until its timeout and then left running, because the agent cannot kill it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};

use super::AgentError;
use super::client::GuestAgent;
use super::commands::{Command, RESPONSE_TIMEOUT};

/// Limit on the path, arguments and environment together.
const MAX_ARGUMENT_BYTES: usize = 32 << 10;
const MAX_INPUT_BYTES: usize = 64 << 10;
/// Limit on each of stdout and stderr.
pub const MAX_OUTPUT_BYTES: usize = 64 << 10;

/// A command with its arguments, environment and input.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecRequest {
    pub path: String,
    pub arguments: Vec<String>,
    /// `NAME=value` entries. If empty, the agent's environment is inherited.
    pub environment: Vec<String>,
    pub input: Vec<u8>,
}

/// A process that the agent started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestPid(i64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecStatus {
    Running,
    Exited(ExecOutcome),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecOutcome {
    /// `None` if a signal terminated the process.
    pub exit_code: Option<i64>,
    pub signal: Option<i64>,
    pub stdout: Output,
    pub stderr: Output,
}

/// The raw output of a process. It must be escaped before it is printed to a terminal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Output {
    pub bytes: Vec<u8>,
    /// The output was truncated.
    pub is_truncated: bool,
}

impl ExecRequest {
    pub fn check(&self) -> Result<(), AgentError> {
        let strings = || std::iter::once(&self.path).chain(&self.arguments).chain(&self.environment);
        let bytes: usize = strings().map(|string| string.len() + 1).sum();
        if bytes > MAX_ARGUMENT_BYTES || strings().any(|string| string.contains('\0')) || self.path.is_empty() {
            return Err(AgentError::BadArgument { what: "the command", limit: MAX_ARGUMENT_BYTES });
        }
        if self.input.len() > MAX_INPUT_BYTES {
            return Err(AgentError::BadArgument { what: "the command's input", limit: MAX_INPUT_BYTES });
        }
        Ok(())
    }

    fn encode(&self) -> Value {
        let mut request = json!({ "path": self.path, "arg": self.arguments, "capture-output": true });
        if !self.environment.is_empty() {
            request["env"] = json!(self.environment);
        }
        if !self.input.is_empty() {
            request["input-data"] = json!(STANDARD.encode(&self.input));
        }
        request
    }
}

/// `guest-exec`.
#[derive(Debug, Deserialize)]
struct RawExec {
    pid: i64,
}

/// `guest-exec-status`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct RawStatus {
    exited: bool,
    exitcode: Option<i64>,
    signal: Option<i64>,
    #[serde(default)]
    out_data: String,
    #[serde(default)]
    err_data: String,
    #[serde(default)]
    out_truncated: bool,
    #[serde(default)]
    err_truncated: bool,
}

fn decode_output(encoded: &str, truncated: bool) -> Result<Output, AgentError> {
    let invalid = |reason: String| AgentError::InvalidResponse { command: Command::ExecStatus, why: reason };
    let mut bytes = STANDARD.decode(encoded).map_err(|error| invalid(error.to_string()))?;
    let is_truncated = truncated || bytes.len() > MAX_OUTPUT_BYTES;
    bytes.truncate(MAX_OUTPUT_BYTES);
    Ok(Output { bytes, is_truncated })
}

impl<S: AsyncRead + AsyncWrite + Unpin> GuestAgent<S> {
    pub async fn exec(&mut self, request: &ExecRequest) -> Result<GuestPid, AgentError> {
        request.check()?;
        let raw: RawExec = self.send_command(Command::Exec, Some(request.encode()), RESPONSE_TIMEOUT).await?;
        Ok(GuestPid(raw.pid))
    }

    /// The agent forgets a process once it has reported its exit.
    pub async fn exec_status(&mut self, process: GuestPid) -> Result<ExecStatus, AgentError> {
        let arguments = json!({ "pid": process.0 });
        let raw: RawStatus = self.send_command(Command::ExecStatus, Some(arguments), RESPONSE_TIMEOUT).await?;
        if !raw.exited {
            return Ok(ExecStatus::Running);
        }
        Ok(ExecStatus::Exited(ExecOutcome {
            exit_code: raw.exitcode,
            signal: raw.signal,
            stdout: decode_output(&raw.out_data, raw.out_truncated)?,
            stderr: decode_output(&raw.err_data, raw.err_truncated)?,
        }))
    }
}
