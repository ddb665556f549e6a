//! Bookmarks: named searches, which only clients evaluate.

use serde_json::json;

use super::{read_annotation_value, records};
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::wire::Tree;

const KIND: &str = "bookmark";

pub(super) fn collections() -> Vec<Collection> {
    let list = |call: Call| async move { records::list(&call, KIND).await };
    let bookmarks = Collection::new("bookmarks", KIND, list)
        .on_add(write)
        .on_update(|call: Call| async move { write(call).await.map(drop) })
        .on_remove(|call: Call| async move { records::remove(&call, KIND, call.item.id()).await });
    vec![bookmarks]
}

async fn write(call: Call) -> Result<String> {
    let value = read_annotation_value(&call.input, "value")?.or(call.item["value"].scalar());
    let value = value.ok_or_else(|| call.input.missing("value"))?;
    let (id, name) = (records::existing_or_new_id(&call), records::read_unique_name(&call).await?);
    records::write(&call, KIND, &id, &json!({"name": name, "value": value})).await.map(|()| id)
}
