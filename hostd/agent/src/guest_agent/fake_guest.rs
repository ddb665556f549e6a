//! A scripted guest agent for tests: the far end of a stream, which reads requests and writes the test's responses.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};

use super::wire::SYNC_DELIMITER;

pub(crate) struct FakeGuest {
    stream: BufReader<DuplexStream>,
}

/// A stream for a client, and the guest at its other end.
pub(crate) fn pair() -> (DuplexStream, FakeGuest) {
    let (host_end, guest_end) = tokio::io::duplex(16 << 10);
    (host_end, FakeGuest { stream: BufReader::new(guest_end) })
}

impl FakeGuest {
    /// The next request, or `None` if the client has disconnected. Sync markers are skipped, as by a real agent.
    pub(crate) async fn try_request(&mut self) -> Option<Value> {
        let mut line = Vec::new();
        self.stream.read_until(b'\n', &mut line).await.ok().filter(|count| *count > 0)?;
        let request = line.rsplit(|byte| *byte == SYNC_DELIMITER).next().unwrap_or_default();
        Some(serde_json::from_slice(request).expect("a request is JSON"))
    }

    pub(crate) async fn request(&mut self) -> Value {
        self.try_request().await.expect("the client sends a request")
    }

    /// Asserts that the next request is `command`, and returns its arguments.
    pub(crate) async fn expect(&mut self, command: &str) -> Value {
        let request = self.request().await;
        assert_eq!(request["execute"], command, "{request}");
        request["arguments"].clone()
    }

    pub(crate) async fn write_raw(&mut self, bytes: &[u8]) {
        // The client may have disconnected.
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.flush().await;
    }

    pub(crate) async fn respond(&mut self, value: Value) {
        self.write_raw(format!("{}\n", json!({ "return": value })).as_bytes()).await;
    }

    pub(crate) async fn respond_with_error(&mut self, message: &str) {
        let error = json!({ "error": { "class": "GenericError", "desc": message } });
        self.write_raw(format!("{error}\n").as_bytes()).await;
    }

    pub(crate) async fn respond_to_sync(&mut self, arguments: &Value) {
        let mut line = vec![SYNC_DELIMITER];
        line.extend(format!("{}\n", json!({ "return": arguments["id"] })).as_bytes());
        self.write_raw(&line).await;
    }

    pub(crate) async fn sync(&mut self) {
        let arguments = self.expect("guest-sync-delimited").await;
        self.respond_to_sync(&arguments).await;
    }

    /// Handles a sync and then expects `command`.
    pub(crate) async fn sync_and_expect(&mut self, command: &str) -> Value {
        self.sync().await;
        self.expect(command).await
    }
}
