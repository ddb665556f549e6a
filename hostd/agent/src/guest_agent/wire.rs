//! Reads length-limited lines from a guest agent, and finds the sync marker.
//!
//! The protocol is one line of JSON in each direction, with nothing that matches a response to its request. To resync,
//! the client sends `guest-sync-delimited`. Its response follows a 0xff byte, which JSON never contains, and everything
//! before that byte is stale.

use std::io;

use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Never part of UTF-8.
pub const SYNC_DELIMITER: u8 = 0xff;
const CHUNK_BYTES: usize = 4096;

#[derive(Debug, Error)]
pub enum WireError {
    #[error("the stream ended")]
    Closed,
    #[error("cannot read from the stream")]
    Io(#[source] io::Error),
    /// The part that was read is dropped. The remainder of the line may still follow.
    #[error("a line is too long")]
    TooLong,
}

/// The receive buffer. Reading is cancel-safe.
#[derive(Debug, Default)]
pub struct ReceiveBuffer {
    bytes: Vec<u8>,
    /// The length of the prefix that is known to contain no newline.
    searched_bytes: usize,
}

impl ReceiveBuffer {
    /// The next line without its newline, at most `limit` bytes long.
    pub async fn read_line(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        limit: usize,
    ) -> Result<Vec<u8>, WireError> {
        loop {
            let newline_offset = self.bytes[self.searched_bytes..].iter().position(|byte| *byte == b'\n');
            let end = newline_offset.map(|at| self.searched_bytes + at);
            if end.unwrap_or(self.bytes.len()) > limit {
                self.consume(end.map_or(self.bytes.len(), |end| end + 1));
                return Err(WireError::TooLong);
            }
            if let Some(end) = end {
                let line = self.bytes[..end].to_vec();
                self.consume(end + 1);
                return Ok(line);
            }
            self.searched_bytes = self.bytes.len();
            self.fill(reader).await?;
        }
    }

    /// The line after a marker, at most `limit` bytes long. Data before the marker is dropped, and so is a marker whose
    /// line is too long or contains another marker, because that response was interrupted.
    pub async fn read_delimited_line(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        limit: usize,
    ) -> Result<Vec<u8>, WireError> {
        loop {
            let Some(delimiter_offset) = self.bytes.iter().position(|byte| *byte == SYNC_DELIMITER) else {
                self.consume(self.bytes.len());
                self.fill(reader).await?;
                continue;
            };
            self.consume(delimiter_offset);
            let line = &self.bytes[1..];
            match line.iter().position(|byte| matches!(*byte, b'\n' | SYNC_DELIMITER)) {
                Some(end) if line[end] == b'\n' && end <= limit => {
                    let line = line[..end].to_vec();
                    self.consume(1 + end + 1);
                    return Ok(line);
                }
                None if line.len() <= limit => self.fill(reader).await?,
                _ => self.consume(1),
            }
        }
    }

    fn consume(&mut self, count: usize) {
        self.bytes.drain(..count);
        self.searched_bytes = 0;
        if self.bytes.is_empty() {
            // One large response must not pin its memory for the guest's lifetime.
            self.bytes.shrink_to(CHUNK_BYTES);
        }
    }

    async fn fill(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> Result<(), WireError> {
        self.bytes.reserve(CHUNK_BYTES);
        match reader.read_buf(&mut self.bytes).await {
            Ok(0) => Err(WireError::Closed),
            Ok(_) => Ok(()),
            Err(error) => Err(WireError::Io(error)),
        }
    }
}
