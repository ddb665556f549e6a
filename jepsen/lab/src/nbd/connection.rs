//! One NBD connection: handshake, then requests until the client leaves or its host loses power.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, Semaphore, watch};

use super::Incarnation;
use super::export::{Export, PowerStatus};
use super::proto::{self, Command, OptionKind, ReplyError, Request};
use crate::state::HostId;

type Exports = BTreeMap<&'static str, Arc<Export>>;
type Reader = BufReader<OwnedReadHalf>;

/// Maximum of requests per connection that wait for a hung disk. A virtio queue holds 256.
const MAX_WAITING_REQUESTS: usize = 512;
/// Maximum of options that a client may negotiate before it is disconnected.
const MAX_OPTIONS: usize = 32;

/// A host and its power generation at connection time.
#[derive(Clone)]
struct Client {
    host: HostId,
    connected_as: Incarnation,
    incarnation: watch::Receiver<Incarnation>,
}

impl PowerStatus for Client {
    fn is_powered(&self) -> bool {
        *self.incarnation.borrow() == self.connected_as
    }
}

pub(crate) async fn serve(
    host: HostId,
    stream: UnixStream,
    exports: Exports,
    mut incarnation: watch::Receiver<Incarnation>,
) -> Result<()> {
    let connected_as = *incarnation.borrow_and_update();
    let client = Client { host, connected_as, incarnation: incarnation.clone() };
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::with_capacity(1 << 16, reader);
    let session = async {
        match handshake(&mut reader, &mut writer, &exports).await? {
            Some(export) => serve_requests(client, export, reader, writer).await,
            None => Ok(()),
        }
    };
    tokio::select! {
        result = session => result,
        _ = incarnation.changed() => Ok(()),
    }
}

/// Handles options until the client selects an export (GO) or aborts.
async fn handshake(reader: &mut Reader, writer: &mut OwnedWriteHalf, exports: &Exports) -> Result<Option<Arc<Export>>> {
    writer.write_all(&proto::greeting()).await?;
    let mut flags = [0; 4];
    reader.read_exact(&mut flags).await?;
    proto::check_client_flags(flags)?;
    for _ in 0..MAX_OPTIONS {
        let mut header = [0; proto::OPTION_HEADER_BYTES];
        reader.read_exact(&mut header).await?;
        let option = proto::parse_option_header(&header)?;
        let mut data = vec![0; option.length as usize];
        reader.read_exact(&mut data).await?;
        match option.kind {
            OptionKind::Abort => {
                writer.write_all(&proto::option_reply(option.code, proto::REPLY_ACK, &[])).await?;
                return Ok(None);
            }
            OptionKind::Info | OptionKind::Go => {
                let lookup = proto::parse_export_name(&data).map(|name| exports.get(name));
                let Ok(Some(export)) = lookup else {
                    let error = if lookup.is_ok() { proto::ERROR_UNKNOWN } else { proto::ERROR_INVALID };
                    writer.write_all(&proto::option_reply(option.code, error, b"no such export")).await?;
                    continue;
                };
                for information in proto::export_information(export.size()) {
                    writer.write_all(&proto::option_reply(option.code, proto::REPLY_INFO, &information)).await?;
                }
                writer.write_all(&proto::option_reply(option.code, proto::REPLY_ACK, &[])).await?;
                if option.kind == OptionKind::Go {
                    return Ok(Some(Arc::clone(export)));
                }
            }
            OptionKind::Other(_) => {
                writer.write_all(&proto::option_reply(option.code, proto::ERROR_UNSUPPORTED, &[])).await?;
            }
        }
    }
    bail!("the client sent {MAX_OPTIONS} options without selecting an export");
}

/// Serves requests in order. While the disk hangs they wait in separate tasks, so that the connection stays readable
/// and, after recovery, reads are not queued behind writes.
async fn serve_requests(client: Client, export: Arc<Export>, mut reader: Reader, writer: OwnedWriteHalf) -> Result<()> {
    let writer = Arc::new(Mutex::new(writer));
    let waiting_slots = Arc::new(Semaphore::new(MAX_WAITING_REQUESTS));
    let mut waiters = tokio::task::JoinSet::new();
    loop {
        let mut header = [0; proto::REQUEST_HEADER_BYTES];
        if let Err(error) = reader.read_exact(&mut header).await {
            // EOF between requests is a normal disconnect: the emulator exited.
            return if error.kind() == std::io::ErrorKind::UnexpectedEof { Ok(()) } else { Err(error.into()) };
        }
        let request = proto::parse_request(&header)?;
        if request.command == Command::Disconnect {
            return Ok(());
        }
        let mut data = Vec::new();
        if matches!(request.command, Command::Write { .. }) {
            data.resize(request.length as usize, 0);
            reader.read_exact(&mut data).await.context("read the write payload")?;
        }
        let data = Bytes::from(data);
        if !export.is_hung(client.host) {
            let reply = build_reply(&client, &export, request, &data);
            writer.lock().await.write_all(&reply).await?;
            continue;
        }
        let permit = Arc::clone(&waiting_slots).acquire_owned().await?;
        let (client, export, writer) = (client.clone(), Arc::clone(&export), Arc::clone(&writer));
        while waiters.try_join_next().is_some() {}
        waiters.spawn(async move {
            export.wait_until_responsive(client.host).await;
            let reply = build_reply(&client, &export, request, &data);
            // If the client has disconnected meanwhile, the connection loop notices too.
            let _ = writer.lock().await.write_all(&reply).await;
            drop(permit);
        });
    }
}

fn build_reply(client: &Client, export: &Export, request: Request, data: &Bytes) -> Vec<u8> {
    match execute_request(client, export, request, data) {
        Ok(read) => [&proto::reply_header(request.cookie, None)[..], &read].concat(),
        Err(error) => proto::reply_header(request.cookie, Some(error)).to_vec(),
    }
}

fn execute_request(client: &Client, export: &Export, request: Request, data: &Bytes) -> Result<Vec<u8>, ReplyError> {
    let failed = |error: std::io::Error| {
        tracing::warn!(host = %client.host, ?request, %error, "disk request failed");
        ReplyError::Io
    };
    match request.command {
        Command::Read => {
            request.check_range(export.size())?;
            export.read(client, request.offset, request.length as usize).map_err(failed)
        }
        Command::Write { force_unit_access } => {
            request.check_range(export.size())?;
            export.write(client.host, client, request.offset, data, force_unit_access).map_err(failed)?;
            Ok(Vec::new())
        }
        Command::Flush => {
            export.flush(client.host, client).map_err(failed)?;
            Ok(Vec::new())
        }
        Command::Disconnect | Command::Other(_) => Err(ReplyError::Unsupported),
    }
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod tests;
