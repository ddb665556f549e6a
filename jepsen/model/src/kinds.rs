//! The kinds of commands, such as `Storage.DiskCreate`. They are read from the enums that the command tables match
//! exhaustively, so a new command appears here without an edit.

use serde::Serialize;
use serde_json::{Value, json};
use statemachine::Command;

pub(crate) fn all() -> Vec<String> {
    variants_under("")
}

/// serde lists the variants of an enum in its error for an unknown one.
fn variants_under(prefix: &str) -> Vec<String> {
    let error = parse(&format!("{prefix}?"), Value::Null).err().map(|it| it.to_string()).unwrap_or_default();
    if !error.starts_with("unknown variant") {
        return vec![prefix.trim_end_matches('.').to_owned()];
    }
    error.split('`').skip(3).step_by(2).flat_map(|variant| variants_under(&format!("{prefix}{variant}."))).collect()
}

fn parse(kind: &str, fields: Value) -> serde_json::Result<Command> {
    serde_json::from_value(kind.rsplit('.').fold(fields, |inner, variant| json!({ variant: inner })))
}

/// Optional fields can be omitted. Panics if the fields do not match the kind, which is a bug in the caller.
pub(crate) fn build(kind: &str, fields: Value) -> Command {
    parse(kind, fields).unwrap_or_else(|error| panic!("the fields of {kind} are malformed: {error}"))
}

/// The kind and the fields of a command.
pub(crate) fn split(command: &Command) -> (String, Value) {
    let (mut path, mut value) = (Vec::new(), json!(command));
    loop {
        let (variant, inner) = match &mut value {
            Value::String(variant) => (variant.clone(), Value::Null),
            Value::Object(map) => match map.iter_mut().find(|(key, _)| key.starts_with(char::is_uppercase)) {
                Some((variant, inner)) => (variant.clone(), inner.take()),
                None => break,
            },
            _ => break,
        };
        path.push(variant);
        value = inner;
    }
    (path.join("."), value)
}

/// The default of `T` with some fields replaced.
pub(crate) fn with_defaults<T: Default + Serialize>(fields: Value) -> Value {
    merged(json!(T::default()), fields)
}

pub(crate) fn merged(mut base: Value, fields: Value) -> Value {
    if let (Some(base), Value::Object(fields)) = (base.as_object_mut(), fields) {
        base.extend(fields);
    }
    base
}
