//! One Server-Sent Event as bytes.

use bytes::Bytes;
use hostd_api::describe::NameHistory;
use hostd_api::event::{EventView, SSE_CLOSED, SSE_EVENT, SSE_STATE, StateItem, StreamPosition};
use hostd_api::{Cursor, Problem};
use serde::Serialize;

pub(crate) fn event(view: &EventView) -> Bytes {
    frame(SSE_EVENT, Some(view.cursor), view)
}

pub(crate) fn described_event(view: &EventView, names: &NameHistory) -> Bytes {
    let mut view = view.clone();
    view.describe(names);
    event(&view)
}

pub(crate) fn state(item: &StateItem) -> Bytes {
    frame(SSE_STATE, None, item)
}

/// `synced`, `bookmark`, `end`.
pub(crate) fn position_marker(name: &str, cursor: Cursor) -> Bytes {
    frame(name, Some(cursor), &StreamPosition { cursor, seq: cursor.seq })
}

/// The server's final frame. `cursor` resumes without a gap; it is `None` while a `from=state` snapshot is incomplete.
pub(crate) fn closed(problem: Problem, cursor: Option<Cursor>) -> Bytes {
    frame(SSE_CLOSED, cursor, &problem)
}

/// JSON has no raw line break, so one `data:` line is enough.
pub(crate) fn frame(name: &str, id: Option<Cursor>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_else(|_| "null".to_owned());
    let id = id.map(|cursor| format!("id: {cursor}\n")).unwrap_or_default();
    Bytes::from(format!("{id}event: {name}\ndata: {data}\n\n"))
}
