//! The request layer of the guest agent client: one request at a time, each with a deadline. It resyncs before a
//! request unless the previous response is known to have been read.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

use super::commands::Command;
use super::wire::{ReceiveBuffer, SYNC_DELIMITER, WireError};
use super::{AgentError, responses};

/// Maximum response size. The largest legitimate response is the output of `guest-exec`.
pub const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The response to `guest-sync-delimited` is only a number.
const MAX_SYNC_BYTES: usize = 256;
/// An agent responds to a sync immediately, unless it is busy with an earlier request.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// Every agent's JSON parser can represent 53-bit integers.
const SYNC_ID_MASK: u64 = (1 << 53) - 1;

/// The agent of one guest over one connection.
#[derive(Debug)]
pub struct GuestAgent<S> {
    stream: S,
    received: ReceiveBuffer,
    /// The next byte from the guest starts the response to the next request.
    is_synced: bool,
    next_sync_id: u64,
    /// The supported commands. Unknown before `guest-info`.
    supported: Option<BTreeSet<Command>>,
}

/// One response line. `T` limits how much of it is kept.
#[derive(Deserialize)]
struct Response<T> {
    #[serde(rename = "return")]
    value: Option<T>,
    error: Option<ErrorResponse>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    #[serde(default)]
    class: String,
    #[serde(default)]
    desc: String,
}

/// A response whose content is ignored.
#[derive(Debug, Deserialize)]
pub struct IgnoredResponse {}

impl<S: AsyncRead + AsyncWrite + Unpin> GuestAgent<S> {
    /// `stream` may still contain data from earlier exchanges.
    pub fn new(stream: S) -> GuestAgent<S> {
        // Start at a random id, so that the response to an earlier hostd's sync does not match.
        let next_sync_id = rand::random::<u64>() & SYNC_ID_MASK;
        GuestAgent { stream, received: ReceiveBuffer::default(), is_synced: false, next_sync_id, supported: None }
    }

    pub fn supports(&self, command: Command) -> bool {
        self.supported.as_ref().is_none_or(|supported| supported.contains(&command))
    }

    pub(super) fn set_supported(&mut self, supported: BTreeSet<Command>) {
        self.supported = Some(supported);
    }

    /// Sends a request and waits for the response. If it is canceled or fails, the next request resyncs.
    pub async fn send_command<T: DeserializeOwned>(
        &mut self,
        command: Command,
        arguments: Option<Value>,
        timeout: Duration,
    ) -> Result<T, AgentError> {
        if !self.supports(command) {
            return Err(AgentError::Unsupported { command });
        }
        self.sync().await?;
        // The stream is out of sync until the response has been read.
        self.is_synced = false;
        let exchange = async {
            self.send(command, arguments).await?;
            self.read_response(command).await
        };
        let line = timeout_at(Instant::now() + timeout, exchange).await;
        let line = line.map_err(|_| AgentError::Timeout { command, timeout })??;
        let invalid = |reason: String| AgentError::InvalidResponse { command, why: reason };
        let response: Response<T> = serde_json::from_slice(&line).map_err(|error| invalid(error.to_string()))?;
        match response {
            Response { error: Some(ErrorResponse { class, desc }), .. } => {
                self.is_synced = true;
                let message = responses::sanitize_text(&desc, responses::MAX_ERROR_BYTES);
                let message = message.or_else(|| responses::sanitize_text(&class, responses::MAX_ERROR_BYTES));
                Err(AgentError::Rejected { command, message: message.unwrap_or_else(|| "no reason given".to_owned()) })
            }
            Response { value: Some(value), error: None } => {
                self.is_synced = true;
                Ok(value)
            }
            Response { value: None, error: None } => Err(invalid("neither a result nor an error".to_owned())),
        }
    }

    /// Resyncs if needed, which discards any pending responses to earlier requests.
    pub async fn sync(&mut self) -> Result<(), AgentError> {
        if self.is_synced {
            return Ok(());
        }
        let command = Command::Sync;
        let id = self.next_sync_id;
        self.next_sync_id = (id + 1) & SYNC_ID_MASK;
        let exchange = async {
            // The marker makes the agent drop a partial request. Its error response, if any, is skipped.
            self.stream.write_all(&[SYNC_DELIMITER]).await.map_err(AgentError::Io)?;
            self.send(command, Some(json!({ "id": id }))).await?;
            loop {
                let line = self.received.read_delimited_line(&mut self.stream, MAX_SYNC_BYTES).await;
                let line = line.map_err(|error| wire_error(error, command, MAX_SYNC_BYTES))?;
                // Another id belongs to an earlier sync, so keep reading.
                if serde_json::from_slice::<Response<u64>>(&line).is_ok_and(|response| response.value == Some(id)) {
                    return Ok(());
                }
            }
        };
        match timeout_at(Instant::now() + SYNC_TIMEOUT, exchange).await {
            Ok(result) => result?,
            Err(_) => return Err(AgentError::Timeout { command, timeout: SYNC_TIMEOUT }),
        }
        self.is_synced = true;
        Ok(())
    }

    async fn send(&mut self, command: Command, arguments: Option<Value>) -> Result<(), AgentError> {
        let mut request = json!({ "execute": command.name() });
        if let Some(arguments) = arguments {
            request["arguments"] = arguments;
        }
        let mut line = request.to_string().into_bytes();
        line.push(b'\n');
        self.stream.write_all(&line).await.map_err(AgentError::Io)?;
        self.stream.flush().await.map_err(AgentError::Io)
    }

    async fn read_response(&mut self, command: Command) -> Result<Vec<u8>, AgentError> {
        loop {
            let line = self.received.read_line(&mut self.stream, MAX_RESPONSE_BYTES).await;
            let line = line.map_err(|error| wire_error(error, command, MAX_RESPONSE_BYTES))?;
            if !line.trim_ascii().is_empty() {
                return Ok(line);
            }
        }
    }
}

fn wire_error(error: WireError, command: Command, limit: usize) -> AgentError {
    match error {
        WireError::Closed => AgentError::Closed,
        WireError::Io(error) => AgentError::Io(error),
        WireError::TooLong => AgentError::TooLong { command, limit },
    }
}
