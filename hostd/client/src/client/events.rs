//! The event stream, resumed by its cursor: a lost connection, a restarted host or a slow reader leaves no gap.

use std::collections::VecDeque;
use std::time::Duration;

use hostd_api::describe::DESCRIBE_HEADER;
use hostd_api::event::{self, EventView, EventsQuery, StartFrom, StateItem, StreamPosition};
use hostd_api::problem::Code;
use hostd_api::{Cursor, Problem, routes};
use reqwest::{Response, header};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::sse::{SseEvent, SseParser};
use super::{Client, ClientError};

/// After three missed bookmarks, the connection counts as dead even if TCP reports no error.
const IDLE_TIMEOUT: Duration = Duration::from_millis(3 * event::BOOKMARK_INTERVAL_MS);
/// How long a following client tries to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq)]
pub enum StreamItem {
    Event(Box<EventView>),
    State(Box<StateItem>),
    Synced(StreamPosition),
    Bookmark(StreamPosition),
    /// The last item when `follow` is false.
    End(StreamPosition),
}

#[derive(Debug)]
pub struct EventStream<'a> {
    client: &'a Client,
    query: EventsQuery,
    response: Option<Response>,
    server: String,
    parser: SseParser,
    /// Items that were received but not yet returned. Errors are queued in order, because the stream resumes after the
    /// last returned item, so earlier items must be returned first.
    pending_items: VecDeque<Result<StreamItem, ClientError>>,
    /// Whether the host is to send the sentence of each event.
    with_descriptions: bool,
    /// The position after the last returned item.
    cursor: Option<Cursor>,
    has_ended: bool,
}

impl Client {
    /// Opens the stream. Fails if the query is rejected or no connection is possible.
    pub async fn events(&self, query: EventsQuery) -> Result<EventStream<'_>, ClientError> {
        self.open_events(query, false).await
    }

    /// Like [`Client::events`], but each event has its `description`.
    pub async fn described_events(&self, query: EventsQuery) -> Result<EventStream<'_>, ClientError> {
        self.open_events(query, true).await
    }

    async fn open_events(&self, query: EventsQuery, with_descriptions: bool) -> Result<EventStream<'_>, ClientError> {
        let mut stream = EventStream {
            client: self,
            query,
            response: None,
            server: String::new(),
            parser: SseParser::default(),
            pending_items: VecDeque::new(),
            with_descriptions,
            cursor: None,
            has_ended: false,
        };
        stream.connect().await?;
        Ok(stream)
    }
}

impl EventStream<'_> {
    /// The cursor at which a new stream resumes without a gap.
    pub fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    /// The next item; `None` after [`StreamItem::End`].
    pub async fn next(&mut self) -> Result<Option<StreamItem>, ClientError> {
        loop {
            if self.has_ended {
                return Ok(None);
            }
            match self.pending_items.pop_front() {
                Some(Ok(item)) => {
                    self.record_cursor(&item);
                    return Ok(Some(item));
                }
                Some(Err(error)) if error.is_transient() => self.reconnect(error).await?,
                Some(Err(error)) => return Err(error),
                None => {
                    if let Err(error) = self.receive().await {
                        self.pending_items.push_back(Err(error));
                    }
                }
            }
        }
    }

    fn record_cursor(&mut self, item: &StreamItem) {
        match item {
            StreamItem::Event(event) => self.cursor = Some(event.cursor),
            StreamItem::State(_) => {}
            StreamItem::Synced(mark) | StreamItem::Bookmark(mark) => self.cursor = Some(mark.cursor),
            StreamItem::End(mark) => {
                self.cursor = Some(mark.cursor);
                self.has_ended = true;
            }
        }
    }

    async fn receive(&mut self) -> Result<(), ClientError> {
        let broken_stream_error =
            |server: &str, why: &str| ClientError::ConnectionLost { server: server.to_owned(), reason: why.to_owned() };
        let Some(response) = &mut self.response else {
            return Err(broken_stream_error(&self.server, "the stream ended"));
        };
        let chunk = match tokio::time::timeout(IDLE_TIMEOUT, response.chunk()).await {
            Ok(Ok(Some(chunk))) => chunk,
            Ok(Ok(None)) => return Err(broken_stream_error(&self.server, "the stream ended")),
            Ok(Err(error)) => return Err(broken_stream_error(&self.server, &error.to_string())),
            Err(_) => return Err(broken_stream_error(&self.server, "the stream timed out")),
        };
        let mut events = Vec::new();
        self.parser.push(&chunk, &mut events).map_err(|error| ClientError::Stream { reason: error.to_string() })?;
        for event in &events {
            self.pending_items.extend(parse_stream_item(event).transpose());
        }
        Ok(())
    }

    /// Reopens the stream after the last item. Returns `lost` if that is not possible.
    async fn reconnect(&mut self, disconnect_error: ClientError) -> Result<(), ClientError> {
        let has_fixed_start = self.query.after.is_some() || self.query.from == Some(StartFrom::Oldest);
        if self.cursor.is_none() && !has_fixed_start {
            // Without a cursor, `from=now` would leave a gap and `from=state` would repeat everything.
            return Err(match self.query.from {
                Some(StartFrom::State) => ClientError::StateStreamInterrupted { server: self.server.clone() },
                _ => disconnect_error,
            });
        }
        self.response = None;
        self.pending_items.clear();
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        loop {
            match self.connect().await {
                Ok(()) => return Ok(()),
                Err(error) if !error.is_transient() && !error.is_unreachable() => return Err(error),
                Err(_) if Instant::now() > deadline => return Err(disconnect_error),
                Err(_) => tokio::time::sleep(RECONNECT_INTERVAL).await,
            }
        }
    }

    async fn connect(&mut self) -> Result<(), ClientError> {
        if let Some(cursor) = self.cursor {
            self.query.after = Some(cursor.to_string());
            self.query.from = None;
        }
        let (request, describe) =
            (super::call::encode(routes::events_stream().query(&self.query))?, self.with_descriptions);
        let build = |endpoint: &super::connect::Endpoint| {
            let request = endpoint.build(&request);
            request.header(header::ACCEPT, "text/event-stream").header(DESCRIBE_HEADER, describe.to_string())
        };
        let pending_response = self.client.send(&build);
        let (endpoint, response) = match tokio::time::timeout(IDLE_TIMEOUT, pending_response).await {
            Ok(result) => result?,
            Err(_) => {
                return Err(ClientError::ConnectionLost {
                    server: self.server.clone(),
                    reason: "the request timed out".to_owned(),
                });
            }
        };
        self.server = endpoint.to_string();
        self.response = Some(response);
        self.parser = SseParser::default();
        Ok(())
    }
}

fn parse_stream_item(event: &SseEvent) -> Result<Option<StreamItem>, ClientError> {
    Ok(match event.name.as_str() {
        event::SSE_EVENT => Some(StreamItem::Event(Box::new(parse_data(event)?))),
        event::SSE_STATE => Some(StreamItem::State(Box::new(parse_data(event)?))),
        event::SSE_SYNCED => Some(StreamItem::Synced(parse_data(event)?)),
        event::SSE_BOOKMARK => Some(StreamItem::Bookmark(parse_data(event)?)),
        event::SSE_END => Some(StreamItem::End(parse_data(event)?)),
        event::SSE_CLOSED => {
            let problem: Problem = parse_data(event)?;
            // After an overflow or a host shutdown, the stream can resume elsewhere after the last item.
            let is_resumable = problem.is(Code::Overflow) || problem.is_transient();
            return Err(match is_resumable {
                true => ClientError::ConnectionLost {
                    server: "the stream".to_owned(),
                    reason: problem.detail_with_action(),
                },
                false => ClientError::Problem(Box::new(problem)),
            });
        }
        // Kinds of a newer version: skipped, as their cursors are covered by those that follow.
        _ => None,
    })
}

fn parse_data<T: DeserializeOwned>(event: &SseEvent) -> Result<T, ClientError> {
    serde_json::from_str(&event.data)
        .map_err(|error| ClientError::Stream { reason: format!("{} item: {error}", event.name) })
}
