//! The names of the objects that commands refer to by UUID.

use std::collections::BTreeMap;

use serde_json::Value;
use statemachine::State;

pub(crate) fn mentioned_in<'a>(state: &'a State, text: &str) -> BTreeMap<String, &'a String> {
    let mut names: BTreeMap<_, _> = state.vms.iter().map(|(id, it)| (id.to_string(), &it.name)).collect();
    names.extend(state.disks.iter().map(|(id, it)| (id.to_string(), &it.name)));
    names.extend(state.domains.iter().map(|(id, it)| (id.to_string(), &it.name)));
    names.extend(state.templates.iter().map(|(id, it)| (id.to_string(), &it.name)));
    names.extend(state.snapshots.iter().map(|((_, id), it)| (id.to_string(), &it.name)));
    names.retain(|id, _| text.contains(id));
    names
}

/// The fields of a command with names in place of UUIDs, and without empty values.
pub(crate) fn format_with_names(state: &State, mut fields: Value) -> String {
    prune_empty(&mut fields);
    let text = fields.to_string().replace('"', "");
    mentioned_in(state, &text).iter().fold(text, |text, (id, name)| text.replace(id, name))
}

/// Returns whether anything is left.
fn prune_empty(value: &mut Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, it| prune_empty(it));
            !fields.is_empty()
        }
        Value::Array(items) => {
            items.retain_mut(prune_empty);
            !items.is_empty()
        }
        Value::String(text) => !text.is_empty(),
        _ => !matches!(value, Value::Null | Value::Bool(false)),
    }
}
