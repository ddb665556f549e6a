//! Streams a list as JSON. 20,000 VMs with their user data take hundreds of megabytes, which a host should not buffer
//! for each client.

use std::sync::{Arc, OnceLock};

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use statemachine::Seq;

/// The size of one chunk.
const PIECE_BYTES: usize = 64 << 10;

type Conversion = Box<dyn Fn(Value) -> Value + Send + Sync>;

/// A response extension with which middleware converts each item without buffering the list.
#[derive(Clone, Default)]
pub(super) struct ItemConverter(Arc<OnceLock<Conversion>>);

impl ItemConverter {
    pub(super) fn set(&self, convert: impl Fn(Value) -> Value + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(convert));
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum ListItem<T> {
    Unchanged(T),
    Converted(Value),
}

/// The same JSON as that of [`hostd_api::read::List`].
pub fn streamed<T: Serialize + 'static>(applied_seq: Seq, items: impl Iterator<Item = T> + Send + 'static) -> Response {
    let converter = ItemConverter::default();
    let extension = Extension(converter.clone());
    let items = items.map(move |item| match converter.0.get() {
        None => ListItem::Unchanged(item),
        Some(convert) => ListItem::Converted(convert(json!(item))),
    });
    let body = Body::from_stream(futures::stream::iter(pieces(applied_seq, items)));
    ([(header::CONTENT_TYPE, "application/json")], extension, body).into_response()
}

fn pieces<T: Serialize>(
    applied_seq: Seq,
    mut items: impl Iterator<Item = T>,
) -> impl Iterator<Item = serde_json::Result<Bytes>> {
    let mut begin = format!("{{\"applied_seq\":{applied_seq},\"items\":[");
    let (mut is_first, mut is_over) = (true, false);
    std::iter::from_fn(move || {
        if is_over {
            return None;
        }
        let mut piece = std::mem::take(&mut begin).into_bytes();
        while piece.len() < PIECE_BYTES {
            let Some(item) = items.next() else {
                piece.extend_from_slice(b"]}");
                is_over = true;
                break;
            };
            if !std::mem::take(&mut is_first) {
                piece.push(b',');
            }
            if let Err(error) = serde_json::to_writer(&mut piece, &item) {
                is_over = true;
                return Some(Err(error));
            }
        }
        Some(Ok(Bytes::from(piece)))
    })
}

#[cfg(test)]
mod tests {
    use hostd_api::read::List;

    use super::*;

    #[test]
    fn a_list_in_pieces_is_the_list() {
        for (count, several) in [(0, false), (1, false), (2, false), (500, true)] {
            let items: Vec<String> = (0..count).map(|number| format!("{number:\"<400}")).collect();
            let sent: Vec<Bytes> = pieces(Seq(7), items.clone().into_iter()).collect::<Result<_, _>>().unwrap();
            assert_eq!(sent.len() > 1, several);
            assert_eq!(sent.concat(), serde_json::to_vec(&List { applied_seq: Seq(7), items }).unwrap());
        }
    }
}
