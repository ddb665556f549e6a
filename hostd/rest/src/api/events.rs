//! `GET /v1/events`: the log as Server-Sent Events, made by [`crate::stream`] (docs/reference/events.md).

use axum::http::HeaderMap;
use axum::response::Response;
use hostd_api::Problem;
use hostd_api::event::{EventFilter, EventsQuery};
use hostd_api::problem::Code;
use tokio_util::sync::CancellationToken;

use super::failure::Failure;
use super::route::routes;
use super::{extract, sse};
use crate::operations::{Reader, external_events, subscriptions};

const LAST_EVENT_ID: &str = "last-event-id";

routes! {
    tag: "events";

    /// The event log as Server-Sent Events, after a cursor or from a given position.
    [ProjectRead]
    events_stream(reader, api: Api, query: Query, headers: Headers, revocation: Revocation)
        -> Content("text/event-stream")
        => subscribe(reader, query, headers, revocation.or_shutdown(&api.process.shutdown_token())).await?;

    /// Writes a message of another program to the event log.
    [Administer]
    external_events_record(writer, body: Body)
        => external_events::record(&writer, body).await?;
}

async fn subscribe(
    reader: Reader,
    query: EventsQuery,
    headers: HeaderMap,
    cancel: CancellationToken,
) -> Result<Response, Failure> {
    let filter = EventFilter::from_query(&query).map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let last_event_id = match headers.get(LAST_EVENT_ID).map(|value| value.to_str()) {
        None => None,
        Some(Ok(text)) => Some(text),
        Some(Err(_)) => return Err(Failure::new(Code::BadRequest, "the header Last-Event-ID is not a cursor")),
    };
    let describe = extract::wants_descriptions(&headers);
    Ok(sse::response(subscriptions::events(reader, describe, &query, filter, last_event_id, cancel).await?))
}
