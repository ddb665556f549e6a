//! One session of appends on a long-lived stream. Requests are sent as openraft produces them, and responses return in
//! order.
//!
//! The stream that openraft holds polls everything, with no separate task. So when openraft drops a session, no part of
//! it keeps consuming entries that belong to the next session.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{AsyncRuntime, EntryPayload, OptionalSend};
use statemachine::{HostId, codec};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::messages::AppendStreamResponse;
use super::rpc_error;
use crate::transport::{PeerStream, RecordSink, RecordSource, TransportError};
use crate::types::{Entry, TypeConfig};

/// The maximum number of requests in flight to a follower.
const MAX_IN_FLIGHT: usize = 64;
/// A request is split into records of about this size, well below the record size limit.
const MAX_RECORD_BYTES: usize = 4 << 20;

/// Holds the long-lived stream between sessions. A session returns it only if every request has its response.
#[derive(Clone, Default)]
pub(super) struct IdleStreamSlot(Arc<Mutex<Option<PeerStream>>>);

impl IdleStreamSlot {
    pub(super) fn take(&self) -> Option<PeerStream> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn put(&self, stream: PeerStream) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(stream);
    }
}

/// The send time of each request in flight, and a notification for the next send.
#[derive(Default)]
struct InFlight {
    sent_at: Mutex<VecDeque<Instant>>,
    sent: Notify,
}

impl InFlight {
    fn push(&self) {
        self.sent_at.lock().unwrap_or_else(PoisonError::into_inner).push_back(Instant::now());
        self.sent.notify_one();
    }

    fn pop(&self) -> Option<Instant> {
        self.sent_at.lock().unwrap_or_else(PoisonError::into_inner).pop_front()
    }

    fn oldest(&self) -> Option<Instant> {
        self.sent_at.lock().unwrap_or_else(PoisonError::into_inner).front().copied()
    }
}

type SendResult = (Box<dyn RecordSink>, Result<(), TransportError>);
type ReceiveResult = (Box<dyn RecordSource>, Result<Option<Bytes>, TransportError>);

/// The read half. It is idle while no request is in flight, so that a finished session leaves no partly read record.
enum ReadHalf {
    Idle(Box<dyn RecordSource>),
    Busy(BoxFuture<'static, ReceiveResult>),
    Taken,
}

struct Exchange {
    host: HostId,
    idle_stream: IdleStreamSlot,
    /// Sends until openraft has no more to send.
    sending: BoxFuture<'static, SendResult>,
    /// The sink, once everything is sent.
    sink: Option<Box<dyn RecordSink>>,
    reading: ReadHalf,
    in_flight: Arc<InFlight>,
    window: Arc<Semaphore>,
    response_timeout: Duration,
}

/// The result of one request, as openraft receives it.
type RpcResult<R> = Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>;

enum ExchangeEvent {
    Response(AppendStreamResponse),
    /// All requests were sent and have their responses.
    Finished,
}

pub(super) fn exchange<R, S>(
    host: HostId,
    idle_stream: IdleStreamSlot,
    stream: PeerStream,
    input: S,
    response_timeout: Duration,
) -> BoxStream<'static, RpcResult<R>>
where
    R: AsyncRuntime,
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
{
    let in_flight = Arc::new(InFlight::default());
    let window = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let exchange = Exchange {
        host,
        idle_stream,
        sending: send_all(stream.sink, input, in_flight.clone(), window.clone()).boxed(),
        sink: None,
        reading: ReadHalf::Idle(stream.source),
        in_flight,
        window,
        response_timeout,
    };
    let responses = futures::stream::unfold(Some(exchange), |exchange| async move {
        let mut exchange = exchange?;
        match exchange.step().await {
            Ok(ExchangeEvent::Response(response @ AppendStreamResponse::Matching(_))) => {
                Some((Ok(response.into_result()), Some(exchange)))
            }
            // After any other response the follower has closed the stream, so it is not reused.
            Ok(ExchangeEvent::Response(response)) => Some((Ok(response.into_result()), None)),
            Ok(ExchangeEvent::Finished) => {
                exchange.return_stream();
                None
            }
            Err(error) => Some((Err(rpc_error(error)), None)),
        }
    });
    responses.boxed()
}

impl Exchange {
    async fn step(&mut self) -> Result<ExchangeEvent, TransportError> {
        loop {
            let oldest_sent_at = self.in_flight.oldest();
            if self.sink.is_some() && oldest_sent_at.is_none() {
                return Ok(ExchangeEvent::Finished);
            }
            if oldest_sent_at.is_some() {
                self.start_reading();
            }
            let deadline = oldest_sent_at.unwrap_or_else(Instant::now) + self.response_timeout;
            tokio::select! {
                biased;
                (source, received) = read(&mut self.reading) => {
                    self.reading = ReadHalf::Idle(source);
                    return self.decode_response(received?).map(ExchangeEvent::Response);
                }
                (sink, sent) = &mut self.sending, if self.sink.is_none() => {
                    sent?;
                    self.sink = Some(sink);
                }
                () = self.in_flight.sent.notified() => {}
                () = tokio::time::sleep_until(deadline), if oldest_sent_at.is_some() => {
                    return Err(TransportError::timeout(self.host, self.response_timeout));
                }
            }
        }
    }

    fn start_reading(&mut self) {
        self.reading = match std::mem::replace(&mut self.reading, ReadHalf::Taken) {
            ReadHalf::Idle(mut source) => ReadHalf::Busy(Box::pin(async move {
                let received = source.next().await;
                (source, received)
            })),
            busy => busy,
        };
    }

    fn decode_response(&mut self, record: Option<Bytes>) -> Result<AppendStreamResponse, TransportError> {
        let host = self.host;
        let record =
            record.ok_or_else(|| TransportError::Closed { host, why: "it ended a stream of appends".to_owned() })?;
        let response = codec::decode(&record).map_err(|source| TransportError::BadRecord { host, source })?;
        self.in_flight.pop();
        self.window.add_permits(1);
        Ok(response)
    }

    fn return_stream(self) {
        if let (Some(sink), ReadHalf::Idle(source)) = (self.sink, self.reading) {
            self.idle_stream.put(PeerStream { sink, source });
        }
    }
}

async fn read(reading: &mut ReadHalf) -> ReceiveResult {
    match reading {
        ReadHalf::Busy(receiving) => receiving.await,
        ReadHalf::Idle(_) | ReadHalf::Taken => std::future::pending().await,
    }
}

async fn send_all<R, S>(
    mut sink: Box<dyn RecordSink>,
    mut input: S,
    in_flight: Arc<InFlight>,
    window: Arc<Semaphore>,
) -> SendResult
where
    R: AsyncRuntime,
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
{
    // Acquire the window first: a request that waited for it would be stale when sent.
    let mut has_permit = acquire_permit(&window).await;
    while let Some(request) = input.next().await {
        for part in split_request(request) {
            if !std::mem::take(&mut has_permit) {
                acquire_permit(&window).await;
            }
            in_flight.push();
            if let Err(error) = sink.send(Bytes::from(codec::encode(&part))).await {
                return (sink, Err(error));
            }
        }
        has_permit = acquire_permit(&window).await;
    }
    (sink, Ok(()))
}

async fn acquire_permit(window: &Semaphore) -> bool {
    match window.acquire().await {
        Ok(permit) => permit.forget(),
        // The window is never closed.
        Err(_) => std::future::pending().await,
    }
    true
}

/// Splits a request whose entries exceed one record. Each part has its own `prev_log_id`, so it is a complete request.
fn split_request<R: AsyncRuntime>(
    request: AppendEntriesRequest<TypeConfig<R>>,
) -> Vec<AppendEntriesRequest<TypeConfig<R>>> {
    let AppendEntriesRequest { vote, mut prev_log_id, entries, leader_commit } = request;
    let mut parts = Vec::with_capacity(1);
    let mut part = Vec::with_capacity(entries.len());
    let mut part_bytes = 0;
    for entry in entries {
        let entry_bytes = match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.size_bytes(),
            _ => 0,
        };
        if !part.is_empty() && part_bytes + entry_bytes > MAX_RECORD_BYTES {
            let last_log_id = part.last().map(|entry: &Entry| entry.log_id);
            let entries = std::mem::take(&mut part);
            parts.push(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit });
            prev_log_id = last_log_id;
            part_bytes = 0;
        }
        part_bytes += entry_bytes;
        part.push(entry);
    }
    parts.push(AppendEntriesRequest { vote, prev_log_id, entries: part, leader_commit });
    parts
}
