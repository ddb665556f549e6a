//! Carries one byte stream over several connections, because a single one is limited by one CPU, one TCP window and one
//! NIC.
//!
//! ```text
//!            scatter                                            gather
//!  vmm ──► records 0 1 2 3 … ──► channel 0: 0 3 4 … end ──► at most WINDOW ahead ──► 0 1 2 3 … ──► vmm
//!                            └─► channel 1: 1 2 5 … end ──►
//! record   number u64 | length u32 | bytes
//! end      record count u64 | 0 u32
//! ```
//!
//! Numbers are little endian. A channel takes the next record when it is ready, so a slow channel takes fewer, and its
//! record numbers only increase. Channels belong to one migration and are authenticated by TLS, but their data is still
//! validated as untrusted. A missing, duplicate or oversized record ends the stream, and the guest stays on the source.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, copy, sink, split};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;

pub use crate::config::MAX_CHANNELS;

/// Maximum size of a record.
const RECORD_BYTES: usize = 256 << 10;
/// Maximum number of records buffered while an earlier one is missing: 8 MiB.
const WINDOW: u64 = 32;
const HEAD_BYTES: usize = 12;
/// Limit on the data that the peer sends back, which is discarded.
const RESPONSE_MAX_BYTES: u64 = 64 << 10;

/// An item for a channel to send. Each channel gets one `End`.
enum ChannelItem {
    Record { number: u64, bytes: Bytes },
    End { records: u64 },
}

fn head(number: u64, length: usize) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..8].copy_from_slice(&number.to_le_bytes());
    // A record is far shorter than 4 GiB.
    head[8..].copy_from_slice(&(length as u32).to_le_bytes());
    head
}

fn invalid_data(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message.into())
}

/// Sends all of `input`, and returns when the peer has then closed every channel. Fails immediately if the peer closes
/// one earlier.
pub async fn scatter<L>(mut input: impl AsyncRead + Unpin, channels: Vec<L>) -> io::Result<()>
where
    L: AsyncRead + AsyncWrite + Send + 'static,
{
    let count = channels.len();
    if count == 0 {
        return Err(invalid_data("a stream needs a channel"));
    }
    let (tx, rx) = mpsc::channel(1);
    let rx = Arc::new(Mutex::new(rx));
    // One task per channel, because encryption is the main cost. The tasks are aborted with this future.
    let mut tasks = JoinSet::new();
    for channel in channels {
        tasks.spawn(send_channel(channel, rx.clone()));
    }
    drop(rx);
    let split_input = async {
        let mut records = 0;
        loop {
            let mut bytes = BytesMut::with_capacity(RECORD_BYTES);
            if (&mut input).take(RECORD_BYTES as u64).read_buf(&mut bytes).await? == 0 {
                break;
            }
            if tx.send(ChannelItem::Record { number: records, bytes: bytes.freeze() }).await.is_err() {
                break;
            }
            records += 1;
        }
        for _ in 0..count {
            if tx.send(ChannelItem::End { records }).await.is_err() {
                break;
            }
        }
        io::Result::Ok(())
    };
    tokio::pin!(split_input);
    let mut is_split = false;
    loop {
        tokio::select! {
            ended = &mut split_input, if !is_split => {
                is_split = true;
                ended?;
            }
            channel = tasks.join_next() => match channel {
                Some(channel) => channel.map_err(io::Error::other)??,
                None => return Ok(()),
            },
        }
    }
}

async fn send_channel<L: AsyncRead + AsyncWrite>(
    channel: L,
    rx: Arc<Mutex<mpsc::Receiver<ChannelItem>>>,
) -> io::Result<()> {
    let (mut reader, mut out) = split(channel);
    let hung_up = |what: io::Result<u64>| match what {
        Ok(peer_data) if peer_data >= RESPONSE_MAX_BYTES => invalid_data("the peer sent too much data"),
        Ok(_) => io::Error::new(ErrorKind::ConnectionReset, "the peer closed the connection"),
        Err(error) => error,
    };
    let mut peer_data = Box::pin(drain_until_closed(&mut reader));
    tokio::select! {
        biased;
        sent = send_pieces(&mut out, rx) => sent?,
        what = &mut peer_data => return Err(hung_up(what)),
    }
    // This channel is done, while others may not be. How it closes is irrelevant, because the target validates what
    // arrived.
    let _ = peer_data.await;
    Ok(())
}

async fn drain_until_closed<L: AsyncRead>(reader: &mut ReadHalf<L>) -> io::Result<u64> {
    copy(&mut reader.take(RESPONSE_MAX_BYTES), &mut sink()).await
}

async fn send_pieces<L: AsyncWrite>(
    out: &mut WriteHalf<L>,
    rx: Arc<Mutex<mpsc::Receiver<ChannelItem>>>,
) -> io::Result<()> {
    loop {
        let piece = rx.lock().await.recv().await;
        match piece {
            Some(ChannelItem::Record { number, bytes }) => {
                out.write_all(&head(number, bytes.len())).await?;
                out.write_all(&bytes).await?;
                out.flush().await?;
            }
            Some(ChannelItem::End { records }) => {
                out.write_all(&head(records, 0)).await?;
                return out.shutdown().await;
            }
            None => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the stream ended unexpectedly")),
        }
    }
}

/// Reassembles what [`scatter`] sent, and returns when all of it is in `output`. After an error, `output` holds a
/// prefix of the stream.
pub async fn gather<L>(channels: Vec<L>, output: &mut (impl AsyncWrite + Unpin)) -> io::Result<()>
where
    L: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    if channels.is_empty() {
        return Err(invalid_data("a stream needs a channel"));
    }
    let (tx, mut rx) = mpsc::channel(1);
    let mut due = 0;
    let (next, _) = watch::channel(due);
    let mut tasks = JoinSet::new();
    for channel in channels {
        tasks.spawn(receive_channel(channel, tx.clone(), next.subscribe()));
    }
    drop(tx);
    let mut early: BTreeMap<u64, Bytes> = BTreeMap::new();
    let mut ends = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some((number, bytes)) = rx.recv() => {
                if number < due || early.insert(number, bytes).is_some() {
                    return Err(invalid_data(format!("received record {number} twice")));
                }
                while let Some(bytes) = early.remove(&due) {
                    output.write_all(&bytes).await?;
                    due += 1;
                    next.send_replace(due);
                }
            }
            channel = tasks.join_next() => match channel {
                Some(channel) => ends.push(channel.map_err(io::Error::other)??),
                None => break,
            },
        }
    }
    if !early.is_empty() || ends.iter().any(|records| *records != due) {
        return Err(invalid_data(format!(
            "received {due} records in order, but the channels report {ends:?}: some are missing"
        )));
    }
    output.flush().await
}

/// Forwards the records of one channel, and returns the total count from its end marker.
async fn receive_channel(
    mut channel: impl AsyncRead + AsyncWrite + Unpin,
    tx: mpsc::Sender<(u64, Bytes)>,
    mut next: watch::Receiver<u64>,
) -> io::Result<u64> {
    let mut least = 0;
    let broke_off = |error: io::Error, least: u64| match error.kind() {
        ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), format!("a channel closed before record {least} or a later one"))
        }
        _ => error,
    };
    loop {
        let number = channel.read_u64_le().await.map_err(|error| broke_off(error, least))?;
        let length = channel.read_u32_le().await? as usize;
        if length == 0 {
            // The sender may have disconnected, and needs no response.
            let _ = channel.shutdown().await;
            return Ok(number);
        }
        if length > RECORD_BYTES {
            return Err(invalid_data(format!("record {number} has {length} bytes; the limit is {RECORD_BYTES}")));
        }
        if number < least {
            return Err(invalid_data(format!("record {number} is out of order; expected at least {least}")));
        }
        least = number.saturating_add(1);
        // This cannot deadlock: the next due record is always within the window, and each channel's numbers only
        // increase.
        if next.wait_for(|next| number.saturating_sub(*next) < WINDOW).await.is_err() {
            return Err(invalid_data("the stream was aborted"));
        }
        let mut bytes = BytesMut::with_capacity(length);
        let mut remaining = (&mut channel).take(length as u64);
        while bytes.len() < length {
            if remaining.read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        if tx.send((number, bytes.freeze())).await.is_err() {
            return Err(invalid_data("the stream was aborted"));
        }
    }
}

#[cfg(test)]
#[path = "channels_tests.rs"]
mod tests;
