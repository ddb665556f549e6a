//! Follows the event stream across connections, as `docs/reference/events.md` describes.

use std::pin::Pin;
use std::time::Duration;

use crate::json::parse;
use crate::request::RequestParts;
use crate::sse::{SseMessage, SseReader};
use crate::types::{EventView, StateItem, StreamPosition};
use crate::{Client, Error};

/// A message of the event stream.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum StreamItem {
    Event(Box<EventView>),
    /// A part of the snapshot for `from("state")`.
    State(StateItem),
    /// The snapshot is complete.
    Synced(StreamPosition),
    /// All matching events up to this cursor have been returned.
    Bookmark(StreamPosition),
    /// A type of message that is newer than this crate. A new kind of event is an `Event` with `EventData::Unknown`.
    #[non_exhaustive]
    Unknown {
        name: String,
        data: String,
    },
}

type PendingRead = Pin<Box<dyn Future<Output = Result<(SseReader, SseMessage), Error>> + Send>>;

/// The events of a site, in order. After a lost connection the stream resumes without loss or repetition.
#[non_exhaustive]
pub struct EventStream {
    client: Client,
    /// The request that continues after the last returned item.
    request: RequestParts,
    reader: Option<SseReader>,
    /// Outlives a cancelled `next`, so that frequent cancellation restarts neither a timeout nor a reconnection.
    pending: Option<PendingRead>,
    in_snapshot: bool,
    ended: bool,
}

impl EventStream {
    pub(crate) async fn open(client: Client, request: RequestParts) -> Result<EventStream, Error> {
        let query = &request.query;
        let starts_now = query.get("from").is_none_or(|from| from == "now")
            && !query.contains_key("after")
            && !query.contains_key("after_seq");
        let mut stream = EventStream { client, request, reader: None, pending: None, in_snapshot: false, ended: false };
        if starts_now {
            // Without a cursor for "now", a connection that drops before its first message would leave a gap.
            let probe = stream.request.clone().query("follow", false);
            let reader = SseReader::new(probe.open(&stream.client).await?);
            let (_, message) = read_message(stream.client.clone(), Some(probe), Some(reader)).await?;
            stream.resume_after(parse::<StreamPosition>(message.data.as_bytes())?.cursor);
        }
        stream.reader = Some(SseReader::new(stream.request.open(&stream.client).await?));
        Ok(stream)
    }

    /// The position after the last returned item. Pass it to `after` to continue in a new stream.
    pub fn cursor(&self) -> Option<&str> {
        self.request.query.get("after").map(String::as_str)
    }

    /// The next item, or `None` at the end of a stream with `follow(false)`. This method is cancel safe.
    ///
    /// A call after an error reconnects at the cursor, or continues after a message that could not be decoded.
    pub async fn next(&mut self) -> Result<Option<StreamItem>, Error> {
        if self.ended {
            return Ok(None);
        }
        let pending = self.pending.get_or_insert_with(|| {
            let resume = (!self.in_snapshot).then(|| self.request.clone());
            Box::pin(read_message(self.client.clone(), resume, self.reader.take()))
        });
        let result = pending.await;
        self.pending = None;
        let (reader, SseMessage { name, id, data }) = result?;
        self.reader = Some(reader);
        if let Some(cursor) = id {
            self.resume_after(cursor);
        }
        Ok(Some(match name.as_str() {
            "event" => StreamItem::Event(parse(data.as_bytes())?),
            "bookmark" => StreamItem::Bookmark(parse(data.as_bytes())?),
            "state" => {
                self.in_snapshot = true;
                StreamItem::State(parse(data.as_bytes())?)
            }
            "synced" => {
                self.in_snapshot = false;
                StreamItem::Synced(parse(data.as_bytes())?)
            }
            "end" => {
                self.ended = true;
                return Ok(None);
            }
            _ => StreamItem::Unknown { name, data },
        }))
    }

    fn resume_after(&mut self, cursor: String) {
        // hostd rejects a request with two start positions.
        self.request.query.remove("from");
        self.request.query.remove("after_seq");
        self.request.query.insert("after", cursor);
    }
}

/// Reads one message, and reconnects with `resume` if necessary. Within a snapshot there is no such request.
async fn read_message(
    client: Client,
    resume: Option<RequestParts>,
    mut reader: Option<SseReader>,
) -> Result<(SseReader, SseMessage), Error> {
    let mut backoff = client.backoff();
    loop {
        let attempt = async {
            let mut reader = match reader.take() {
                Some(reader) => reader,
                None => SseReader::new(resume.as_ref().ok_or(Error::SnapshotInterrupted)?.open(&client).await?),
            };
            let message = reader.next().await?;
            if message.name == "closed" {
                return Err(Error::Problem(parse(message.data.as_bytes())?));
            }
            Ok((reader, message))
        };
        match attempt.await {
            Err(error) if error.is_transient() && backoff.wait(Duration::ZERO).await => {}
            result => return result,
        }
    }
}
