//! A connection to a VMM control socket or a QEMU monitor: JSON lines, timestamped on arrival. Both protocols match
//! responses by `id` and interleave events.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// Long enough for a migration step on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(240);
const MAX_LINE_BYTES: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const REQUEST_ID: u64 = 7;

pub(crate) struct ControlConnection {
    writer: UnixStream,
    messages: Receiver<(Instant, Value)>,
    /// Messages received while waiting for another.
    unmatched_messages: VecDeque<(Instant, Value)>,
}

impl ControlConnection {
    /// Connects, once the program listens.
    pub(crate) fn connect(socket: &Path) -> Result<Self> {
        let writer = connect(socket)?;
        let mut reader = BufReader::new(writer.try_clone().context("duplicate a connection")?);
        let (sender, messages) = mpsc::channel();
        std::thread::spawn(move || {
            let mut line = Vec::new();
            while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
                let at = Instant::now();
                let Ok(value) = serde_json::from_slice(&line) else { return };
                if sender.send((at, value)).is_err() {
                    return;
                }
                line.clear();
            }
        });
        Ok(Self { writer, messages, unmatched_messages: VecDeque::new() })
    }

    /// Sends a request and returns its result. Requests are sequential, so one ID suffices.
    pub(crate) fn request(&mut self, mut request: Value) -> Result<Value> {
        request["id"] = REQUEST_ID.into();
        self.writer.write_all(format!("{request}\n").as_bytes()).with_context(|| format!("send {request}"))?;
        let (_, mut response) =
            self.wait_for_message(&format!("the answer to {request}"), |message| message["id"] == REQUEST_ID)?;
        match response.get("error") {
            Some(error) => bail!("{request} was refused: {error}"),
            None => Ok(match response["result"].take() {
                // QEMU's name for the result field.
                Value::Null => response["return"].take(),
                result => result,
            }),
        }
    }

    /// Returns the next matching message, buffered or new, and its arrival time.
    pub(crate) fn wait_for_message(
        &mut self,
        what: &str,
        is_match: impl Fn(&Value) -> bool,
    ) -> Result<(Instant, Value)> {
        if let Some(index) = self.unmatched_messages.iter().position(|(_, message)| is_match(message)) {
            return self.unmatched_messages.remove(index).context("a message that is there");
        }
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let message =
                self.messages.recv_timeout(remaining).with_context(|| format!("timed out waiting for {what}"))?;
            if is_match(&message.1) {
                return Ok(message);
            }
            self.unmatched_messages.push_back(message);
        }
    }
}

impl Drop for ControlConnection {
    /// Ends the reader thread too. QEMU's monitor accepts the next client only after this one has disconnected.
    fn drop(&mut self) {
        let _ = self.writer.shutdown(std::net::Shutdown::Both);
    }
}

/// Sends a request on a new connection, which carries raw bytes after the response.
pub(crate) fn attach(socket: &Path, mut request: Value) -> Result<UnixStream> {
    let mut stream = connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    request["id"] = REQUEST_ID.into();
    stream.write_all(format!("{request}\n").as_bytes()).with_context(|| format!("send {request}"))?;
    loop {
        let response: Value = serde_json::from_slice(&read_line(&mut stream)?).context("the response is not JSON")?;
        if response["id"] == REQUEST_ID {
            return match response.get("error") {
                Some(error) => bail!("{request} was refused: {error}"),
                None => Ok(stream),
            };
        }
    }
}

/// Reads byte by byte, so as not to consume the stream after the line.
fn read_line(stream: &mut UnixStream) -> Result<Vec<u8>> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    for _ in 0..MAX_LINE_BYTES {
        stream.read_exact(&mut byte).context("the connection closed in the middle of a response")?;
        match byte {
            [b'\n'] => return Ok(line),
            [other] => line.push(other),
        }
    }
    bail!("the response exceeds {MAX_LINE_BYTES} bytes")
}

pub(crate) fn connect(socket: &Path) -> Result<UnixStream> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match UnixStream::connect(socket) {
            Ok(stream) => return Ok(stream),
            Err(error) if Instant::now() > deadline => {
                return Err(error).with_context(|| format!("connect to {}", socket.display()));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    /// A server that reads one line and replies with `script`.
    fn program(script: &'static str) -> (tempfile::TempDir, std::path::PathBuf) {
        let directory = tempfile::tempdir().expect("a directory");
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).expect("a socket");
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            read_line(&mut stream).expect("a request");
            stream.write_all(script.as_bytes()).expect("write the script");
        });
        (directory, socket)
    }

    #[test]
    fn events_before_an_answer_are_kept_with_their_time() {
        let (_directory, socket) =
            program("{\"event\":\"STOP\"}\n{\"id\":7,\"return\":{\"status\":\"active\"}}\n{\"event\":\"RESUME\"}\n");
        let mut wire = ControlConnection::connect(&socket).expect("a connection");
        let response = wire.request(json!({"execute": "query-migrate"})).expect("an answer");
        assert_eq!(response["status"], "active");
        let (resumed, _) = wire.wait_for_message("RESUME", |message| message["event"] == "RESUME").expect("an event");
        let (stopped, _) = wire.wait_for_message("STOP", |message| message["event"] == "STOP").expect("an event");
        assert!(stopped <= resumed);
        wire.wait_for_message("more", |_| true).expect_err("the program has gone");
    }

    #[test]
    fn bytes_behind_the_answer_of_an_attached_connection_are_not_taken() {
        let (_directory, socket) = program("{\"notice\":\"resumed\"}\n{\"id\":7,\"result\":{}}\nrest");
        let mut stream = attach(&socket, json!({"method": "save_attach"})).expect("a stream");
        let mut rest = String::new();
        stream.read_to_string(&mut rest).expect("the rest");
        assert_eq!(rest, "rest");
    }

    #[test]
    fn error_response_includes_message() {
        let (_directory, socket) = program("{\"id\":7,\"error\":{\"message\":\"not now\"}}\n");
        let error = attach(&socket, json!({"method": "save_attach"})).expect_err("refused");
        assert!(error.to_string().contains("not now"), "{error}");
    }
}
