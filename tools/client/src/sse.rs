//! Reads the Server-Sent Events of one connection.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::timeout;

use crate::{Download, Error};

/// Three missed bookmarks. TCP alone does not detect a host that lost power.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_MESSAGE_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct SseMessage {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) data: String,
}

pub(crate) struct SseReader {
    body: Download,
    unread: VecDeque<u8>,
    line: Vec<u8>,
    message: SseMessage,
}

impl SseReader {
    pub(crate) fn new(body: Download) -> SseReader {
        SseReader { body, unread: VecDeque::new(), line: Vec::new(), message: SseMessage::default() }
    }

    /// The next complete message. The end of the body is an error, because hostd announces a regular end.
    pub(crate) async fn next(&mut self) -> Result<SseMessage, Error> {
        loop {
            while let Some(byte) = self.unread.pop_front() {
                if byte != b'\n' {
                    self.line.push(byte);
                } else if let Some(message) = self.finish_line() {
                    return Ok(message);
                }
            }
            if self.line.len() + self.message.data.len() > MAX_MESSAGE_BYTES {
                return Err(Error::TooLarge(MAX_MESSAGE_BYTES));
            }
            let chunk = timeout(IDLE_TIMEOUT, self.body.chunk()).await.map_err(Error::transport)??;
            self.unread = chunk.ok_or_else(|| Error::transport("the event stream ended early"))?.into();
        }
    }

    fn finish_line(&mut self) -> Option<SseMessage> {
        let bytes = std::mem::take(&mut self.line);
        let line = String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(&bytes));
        if line.is_empty() {
            let mut message = std::mem::take(&mut self.message);
            // The last newline is not data, and a block without data is not a message.
            return message.data.pop().map(|_| message);
        }
        let (field, value) = line.split_once(':')?;
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => self.message.name = value.to_owned(),
            "id" => self.message.id = Some(value.to_owned()),
            "data" => self.message.data.extend([value, "\n"]),
            _ => {}
        }
        None
    }
}
