//! Objects that only this API has, such as MAC pools and QoS entries. Each is JSON in one annotation of the site.

use serde_json::{Value, json};
use statemachine::state::Annotations;

use crate::call::{Call, with_prefix};
use crate::wire::Tree;
use crate::{Fault, Result};

const NAME_BYTES_MAX: usize = 255;

fn record_key(kind: &str, id: &str) -> String {
    format!("ovirt/records/{kind}/{id}")
}

/// Empty for a user without a role on the site.
pub(super) async fn list(call: &Call, kind: &str) -> Result<Vec<Value>> {
    Ok(from_annotations(&*call.site_annotations().await?, kind))
}

/// Each record has its `id`. An annotation that is not a JSON object was written by another client, and is skipped.
pub(super) fn from_annotations(annotations: &Annotations, kind: &str) -> Vec<Value> {
    let parse = |(id, text): (&str, &str)| {
        Some(serde_json::from_str::<Value>(text).ok().filter(Value::is_object)?.merged(json!({"id": id})))
    };
    with_prefix(annotations, &record_key(kind, "")).filter_map(parse).collect()
}

pub(super) async fn write(call: &Call, kind: &str, id: &str, record: &Value) -> Result {
    call.annotate_site(json!({record_key(kind, id): record.to_string()})).await
}

pub(super) async fn remove(call: &Call, kind: &str, id: &str) -> Result {
    call.annotate_site(json!({record_key(kind, id): ""})).await
}

/// The id of the item that a request updates, or one for the item that it adds.
pub(super) fn existing_or_new_id(call: &Call) -> String {
    call.item["id"].scalar().unwrap_or_else(|| call.backend.new_id().to_string())
}

/// Consumes `name`, which an update may omit. Clients look these objects up by name, so it must be unique.
pub(super) async fn read_unique_name(call: &Call) -> Result<String> {
    let name =
        call.input.trimmed_text("name")?.or(call.item["name"].scalar()).ok_or_else(|| call.input.missing("name"))?;
    if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(call.input.invalid("name", &format!("must be one line of at most {NAME_BYTES_MAX} bytes")));
    }
    match call.items().await?.iter().any(|it| it["name"] == name && it.id() != call.item.id()) {
        true => Err(Fault::conflict(format!("the {} {name} exists; choose another name", call.collection.singular))),
        false => Ok(name),
    }
}
