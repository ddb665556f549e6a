//! Streams a list as JSON. 20,000 VMs with their user data take hundreds of megabytes, which a host should not buffer
//! for each client.

use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::read::List;
use hostd_node::work_limit::WorkLimit;
use serde::Serialize;
use statemachine::Seq;

use super::paging::Paging;
use super::paging_fields::Pageable;

/// A page builds the view of every item. Few slots leave the other CPUs to commits and guests.
static PAGE_READS: WorkLimit = WorkLimit::new("reads of list pages", 2, Duration::from_secs(20));
/// The size of one chunk.
const CHUNK_BYTES: usize = 64 << 10;

impl<T: Pageable> Paging<T> {
    pub(super) async fn respond(self, list: List<T>) -> Result<Response, Problem> {
        if !self.is_requested {
            return Ok(Json(list).into_response());
        }
        self.stream((list.applied_seq, list.items.into_iter())).await
    }

    /// For an operation that builds its views lazily.
    pub(super) async fn stream(
        self,
        (applied_seq, items): (Seq, impl Iterator<Item = T> + Send + 'static),
    ) -> Result<Response, Problem> {
        if !self.is_requested {
            return Ok(streamed_response(applied_seq, None, items));
        }
        let (page, total) = PAGE_READS.run_blocking(move || self.select(items)).await?;
        Ok(streamed_response(applied_seq, Some(total), page.into_iter()))
    }
}

/// The same JSON as that of [`List`], with the `total` of a page.
fn streamed_response<T: Serialize + 'static>(
    applied_seq: Seq,
    total: Option<usize>,
    items: impl Iterator<Item = T> + Send + 'static,
) -> Response {
    let body = Body::from_stream(futures::stream::iter(json_chunks(applied_seq, total, items)));
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

fn json_chunks<T: Serialize>(
    applied_seq: Seq,
    total: Option<usize>,
    mut items: impl Iterator<Item = T>,
) -> impl Iterator<Item = serde_json::Result<Bytes>> {
    let total = total.map(|total| format!("\"total\":{total},")).unwrap_or_default();
    let mut json_prefix = format!("{{\"applied_seq\":{applied_seq},{total}\"items\":[");
    let (mut is_first, mut is_finished) = (true, false);
    std::iter::from_fn(move || {
        if is_finished {
            return None;
        }
        let mut chunk = std::mem::take(&mut json_prefix).into_bytes();
        while chunk.len() < CHUNK_BYTES {
            let Some(item) = items.next() else {
                chunk.extend_from_slice(b"]}");
                is_finished = true;
                break;
            };
            if !std::mem::take(&mut is_first) {
                chunk.push(b',');
            }
            if let Err(error) = serde_json::to_writer(&mut chunk, &item) {
                is_finished = true;
                return Some(Err(error));
            }
        }
        Some(Ok(Bytes::from(chunk)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_in_pieces_is_the_list() {
        for (count, several) in [(0, false), (1, false), (2, false), (500, true)] {
            let items: Vec<String> = (0..count).map(|number| format!("{number:\"<400}")).collect();
            let sent: Vec<Bytes> =
                json_chunks(Seq(7), None, items.clone().into_iter()).collect::<Result<_, _>>().unwrap();
            assert_eq!(sent.len() > 1, several);
            assert_eq!(sent.concat(), serde_json::to_vec(&List { applied_seq: Seq(7), items }).unwrap());
        }
    }
}
