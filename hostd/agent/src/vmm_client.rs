//! A connection to the control socket of one VMM ([`vmm_control::protocol`]).

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use vmm_control::descriptor::send_line;
use vmm_control::protocol::MAX_LINE_BYTES;
use vmm_control::{Call, Fault, Hello, Message, Notice, Request, Status};

/// The VMM responds from a dedicated thread.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of notices buffered while waiting for a response. Each triggers a status query, so the oldest may be
/// dropped.
const NOTICES_MAX: usize = 64;

#[derive(Debug, Error)]
pub enum ClientError {
    #[error("cannot reach the VMM at {path}: {source}")]
    Connect {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the VMM closed the connection")]
    Closed,
    #[error("cannot write to the VMM: {0}")]
    Write(#[source] io::Error),
    #[error("cannot read from the VMM: {0}")]
    Read(#[source] io::Error),
    #[error("invalid response from the VMM: {0}")]
    InvalidResponse(String),
    #[error("the VMM did not respond within {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    /// The connection is still usable.
    #[error("the VMM rejected the request: {0}")]
    Rejected(#[source] Fault),
}

impl ClientError {
    pub fn is_rejection(&self) -> bool {
        matches!(self, ClientError::Rejected(_))
    }

    /// An I/O error on the socket. When the VMM exits, a write gets EPIPE, and a read gets ECONNRESET if the VMM left a
    /// request unread.
    fn from_io_error(error: io::Error, wrap_error: fn(io::Error) -> ClientError) -> ClientError {
        match error.kind() {
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => ClientError::Closed,
            _ => wrap_error(error),
        }
    }
}

/// Turns a new connection into the byte stream that `call` requests, such as the guest's console or its agent's port.
pub async fn raw_stream(socket: &Path, call: Call) -> Result<BufReader<UnixStream>, ClientError> {
    raw_stream_with_fds(socket, call, &[]).await
}

/// Like [`raw_stream`], and passes file descriptors with the request.
pub(crate) async fn raw_stream_with_fds(
    socket: &Path,
    call: Call,
    descriptors: &[BorrowedFd<'_>],
) -> Result<BufReader<UnixStream>, ClientError> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, async {
        let connected = UnixStream::connect(socket).await;
        let stream = connected.map_err(|source| ClientError::Connect { path: socket.to_owned(), source })?;
        let stream = stream.into_std().map_err(ClientError::Write)?;
        // One line always fits into the buffer of a new socket.
        send_line(&stream, &Request { id: 1, call }.encode(), descriptors).map_err(ClientError::Write)?;
        let mut stream = BufReader::new(UnixStream::from_std(stream).map_err(ClientError::Write)?);
        loop {
            let mut line = Vec::new();
            // Bytes after the reply line already belong to the stream and stay in the reader's buffer.
            let read = (&mut stream).take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line).await;
            match read {
                Ok(0) => return Err(ClientError::Closed),
                Ok(_) => {}
                Err(source) => return Err(ClientError::Read(source)),
            }
            match Message::decode(&line) {
                Ok(Message::Notice(_)) => {}
                Ok(Message::Reply(reply)) => match reply.error {
                    None => return Ok(stream),
                    Some(fault) => return Err(ClientError::Rejected(fault)),
                },
                Err(error) => return Err(ClientError::InvalidResponse(error.to_string())),
            }
        }
    });
    response.await.unwrap_or(Err(ClientError::Timeout))
}

#[derive(Debug)]
pub struct VmmClient {
    lines: FramedRead<OwnedReadHalf, LinesCodec>,
    writer: OwnedWriteHalf,
    next_id: u64,
    notices: std::collections::VecDeque<Notice>,
    pid: Option<i32>,
}

impl VmmClient {
    pub async fn connect(socket: &Path) -> Result<VmmClient, ClientError> {
        let connected = UnixStream::connect(socket).await;
        let stream = connected.map_err(|source| ClientError::Connect { path: socket.to_owned(), source })?;
        let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
        let (reader, writer) = stream.into_split();
        let lines = FramedRead::new(reader, LinesCodec::new_with_max_length(MAX_LINE_BYTES));
        Ok(VmmClient { lines, writer, next_id: 1, notices: Default::default(), pid })
    }

    /// The VMM's pid, from the socket's peer credentials.
    pub fn pid(&self) -> Option<i32> {
        self.pid
    }

    pub async fn hello(&mut self) -> Result<Hello, ClientError> {
        self.call(Call::Hello).await
    }

    pub async fn status(&mut self) -> Result<Status, ClientError> {
        self.call(Call::Status).await
    }

    /// Sends a request and waits for the response. Notices that arrive in between are buffered.
    pub async fn call<T: DeserializeOwned>(&mut self, call: Call) -> Result<T, ClientError> {
        let value = self.request(call).await?;
        serde_json::from_value(value).map_err(|error| ClientError::InvalidResponse(error.to_string()))
    }

    /// Sends a request and discards its result value.
    pub async fn execute(&mut self, call: Call) -> Result<(), ClientError> {
        self.request(call).await.map(|_| ())
    }

    async fn request(&mut self, call: Call) -> Result<serde_json::Value, ClientError> {
        let id = self.next_id;
        self.next_id += 1;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, async {
            let written = self.writer.write_all(&Request { id, call }.encode()).await;
            written.map_err(|error| ClientError::from_io_error(error, ClientError::Write))?;
            loop {
                match self.receive().await? {
                    Message::Notice(notice) => {
                        if self.notices.len() == NOTICES_MAX {
                            self.notices.pop_front();
                        }
                        self.notices.push_back(notice);
                    }
                    Message::Reply(reply) if reply.id == id => {
                        return match reply.error {
                            Some(fault) => Err(ClientError::Rejected(fault)),
                            None => Ok(reply.result.unwrap_or_default()),
                        };
                    }
                    Message::Reply(reply) => {
                        return Err(ClientError::InvalidResponse(format!(
                            "a response to request {} instead of {id}",
                            reply.id
                        )));
                    }
                }
            }
        });
        response.await.unwrap_or(Err(ClientError::Timeout))
    }

    /// The next notice. Cancel-safe.
    pub async fn next_notice(&mut self) -> Result<Notice, ClientError> {
        if let Some(notice) = self.notices.pop_front() {
            return Ok(notice);
        }
        match self.receive().await? {
            Message::Notice(notice) => Ok(notice),
            Message::Reply(reply) => {
                Err(ClientError::InvalidResponse(format!("an unsolicited response to request {}", reply.id)))
            }
        }
    }

    async fn receive(&mut self) -> Result<Message, ClientError> {
        let line = self.lines.next().await.ok_or(ClientError::Closed)?;
        let line = line.map_err(|error| match error {
            LinesCodecError::Io(error) => ClientError::from_io_error(error, ClientError::Read),
            too_long => ClientError::InvalidResponse(too_long.to_string()),
        })?;
        Message::decode(line.as_bytes()).map_err(|error| ClientError::InvalidResponse(error.to_string()))
    }
}
