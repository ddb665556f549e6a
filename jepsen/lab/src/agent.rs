//! Client of a host's qemu-guest-agent, which runs commands there (`guest-exec`). The daemon keeps one connection per
//! host, because the port serves one client. Callers share it per request, and none holds it while its command runs.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::clock;

const SYNC_DELIMITER: u8 = 0xff;
const SIGNAL_EXIT_BASE: i64 = 128;

/// The result of a command, as `lab exec` reports it.
#[derive(Debug)]
pub(crate) struct ExecResult {
    pub exit_code: i32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// Maximum size of one response. The agent limits output to 16 MiB, sent as base64.
const MAX_RESPONSE_BYTES: u64 = 48 << 20;
/// Timeout of one request. A loaded emulated host is slow, and a stalled one never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECTION_ENDED: &str = "the agent connection closed: check whether the host lost power (`lab status`)";
/// Bytes per `guest-file-write`.
const FILE_CHUNK_BYTES: usize = 1 << 20;

pub(crate) struct Agent {
    socket: PathBuf,
    connection: Mutex<Option<Connection>>,
}

struct Connection {
    reader: BufReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
}

impl Agent {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self { socket, connection: Mutex::new(None) }
    }

    /// Drops the connection; the next command reconnects.
    pub(crate) async fn disconnect(&self) {
        *self.connection.lock().await = None;
    }

    /// Whether the agent responds within `timeout`.
    pub(crate) async fn is_responsive(&self, timeout: Duration) -> bool {
        self.call_with_timeout(json!({"execute": "guest-ping"}), timeout).await.is_ok()
    }

    /// Runs a command to completion. On timeout, it keeps running on the host.
    pub(crate) async fn run(&self, argv: &[String], input: &[u8], timeout: Duration) -> Result<ExecResult> {
        let (program, arguments) = argv.split_first().context("no command to run")?;
        let mut request = json!({"path": program, "arg": arguments, "capture-output": true});
        if !input.is_empty() {
            request["input-data"] = BASE64.encode(input).into();
        }
        let started_at = Instant::now();
        let exec_response = self.call(json!({"execute": "guest-exec", "arguments": request})).await?;
        let pid = exec_response["pid"].as_i64().context("guest-exec returned no pid")?;
        loop {
            tokio::time::sleep(clock::poll_delay(started_at.elapsed())).await;
            let status = self.call(json!({"execute": "guest-exec-status", "arguments": {"pid": pid}})).await?;
            if status["exited"] == true {
                return parse_exec_result(&status);
            }
            if started_at.elapsed() >= timeout {
                bail!(
                    "{program} is still running after {} s (pid {pid} on the host); see --timeout",
                    timeout.as_secs()
                );
            }
        }
    }

    /// Writes a file on the host.
    pub(crate) async fn push(&self, content: &[u8], path: &str, mode: u32) -> Result<()> {
        let open = json!({"path": path, "mode": "w"});
        let handle = self.call(json!({"execute": "guest-file-open", "arguments": open})).await?;
        for chunk in content.chunks(FILE_CHUNK_BYTES) {
            let write = json!({"handle": handle, "buf-b64": BASE64.encode(chunk)});
            let written = self.call(json!({"execute": "guest-file-write", "arguments": write})).await?;
            if written["count"] != chunk.len() {
                bail!(
                    "the host wrote {} of {} bytes of {path}: check whether its disk is full",
                    written["count"],
                    chunk.len()
                );
            }
        }
        self.call(json!({"execute": "guest-file-close", "arguments": {"handle": handle}})).await?;
        let chmod = ["chmod".to_owned(), format!("{mode:o}"), path.to_owned()];
        let chmod_result = self.run(&chmod, &[], RESPONSE_TIMEOUT).await?;
        if chmod_result.exit_code != 0 {
            bail!("chmod of {path} failed: {}", String::from_utf8_lossy(&chmod_result.stderr).trim());
        }
        Ok(())
    }

    async fn call(&self, request: Value) -> Result<Value> {
        self.call_with_timeout(request, RESPONSE_TIMEOUT).await
    }

    async fn call_with_timeout(&self, request: Value, timeout: Duration) -> Result<Value> {
        let mut slot = self.connection.lock().await;
        let exchange = async {
            let connection = match slot.as_mut() {
                Some(connection) => connection,
                None => slot.insert(Connection::open(&self.socket).await?),
            };
            connection.call(&request).await
        };
        let outcome = match tokio::time::timeout(timeout, exchange).await {
            Ok(outcome) => outcome,
            Err(_) => Err(anyhow::anyhow!(
                "the host's agent did not respond within {} s: check that the host is up (`lab status`, `lab logs`)",
                timeout.as_secs_f32()
            )),
        };
        // Unless the agent returned an error, the stream may hold a partial response, so reconnect next time.
        if outcome.as_ref().is_err_and(|error| !error.is::<AgentError>()) {
            *slot = None;
        }
        outcome
    }
}

/// An error response from the agent.
#[derive(Debug, thiserror::Error)]
#[error("the host's agent returned an error: {0}")]
struct AgentError(String);

impl Connection {
    async fn open(socket: &PathBuf) -> Result<Self> {
        let stream = UnixStream::connect(socket)
            .await
            .context("connect to the host's agent (check that the host is powered on)")?;
        let (reader, writer) = stream.into_split();
        Ok(Self { reader: BufReader::new(reader), writer })
    }

    /// Precedes every request with a sync that has a new id, so that output from a restarted agent or an abandoned
    /// request cannot be mistaken for the response.
    async fn call(&mut self, request: &Value) -> Result<Value> {
        let id = rand::random::<u32>();
        let sync = json!({"execute": "guest-sync-delimited", "arguments": {"id": id}});
        let mut bytes = vec![SYNC_DELIMITER];
        bytes.extend_from_slice(sync.to_string().as_bytes());
        bytes.push(b'\n');
        bytes.extend_from_slice(request.to_string().as_bytes());
        bytes.push(b'\n');
        self.writer.write_all(&bytes).await.context(CONNECTION_ENDED)?;
        loop {
            let line = self.read_line().await?;
            // 0xff marks the start of a sync response; anything before it is stale.
            let response = line.rsplit(|byte| *byte == SYNC_DELIMITER).next().unwrap_or(&line);
            if serde_json::from_slice::<Value>(response).is_ok_and(|response| response["return"] == id) {
                break;
            }
        }
        let line = self.read_line().await?;
        let response: Value = serde_json::from_slice(&line).context("the agent's response is not JSON")?;
        if let Some(error) = response.get("error") {
            return Err(AgentError(error["desc"].as_str().unwrap_or("no reason given").to_owned()).into());
        }
        Ok(response["return"].clone())
    }

    async fn read_line(&mut self) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        let length =
            (&mut self.reader).take(MAX_RESPONSE_BYTES).read_until(b'\n', &mut line).await.context(CONNECTION_ENDED)?;
        if length == 0 || line.last() != Some(&b'\n') {
            bail!(CONNECTION_ENDED);
        }
        Ok(line)
    }
}

fn parse_exec_result(status: &Value) -> Result<ExecResult> {
    let output = |name: &str| -> Result<Vec<u8>> {
        let text = status[name].as_str().unwrap_or_default();
        BASE64.decode(text).with_context(|| format!("{name} is not base64"))
    };
    // A process killed by a signal has no exit code; report 128 + signal, as a shell does.
    let exit_code = match (status["exitcode"].as_i64(), status["signal"].as_i64()) {
        (Some(code), _) => code,
        (None, Some(signal)) => SIGNAL_EXIT_BASE + signal,
        (None, None) => bail!("the agent reported an exit without an exit code or signal"),
    };
    Ok(ExecResult { exit_code: i32::try_from(exit_code)?, stdout: output("out-data")?, stderr: output("err-data")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_is_reported_as_in_a_shell() {
        let done =
            parse_exec_result(&json!({"exited": true, "signal": 9, "out-data": "aGk="})).expect("an exit status");
        assert_eq!((done.exit_code, done.stdout.as_slice()), (137, &b"hi"[..]));
    }

    #[test]
    fn invalid_exit_status_is_rejected() {
        assert!(parse_exec_result(&json!({"exited": true})).is_err());
        assert!(parse_exec_result(&json!({"exited": true, "exitcode": 0, "out-data": "%"})).is_err());
    }
}
