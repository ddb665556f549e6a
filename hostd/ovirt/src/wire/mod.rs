//! XML and JSON as one tree, which has the shape of oVirt's JSON.
//!
//! An array is a repeated element. `id`, `href` and `rel` are attributes. `null` is left out, and so is a member whose
//! name starts with `_`: those carry what searches and handlers need.

mod read;
mod write;

use serde_json::{Value, json};

pub(crate) use self::read::parse;
pub use self::read::parse_response;
pub(crate) use self::write::escape;
use crate::ROOT;

const TIME_MS_KEY: &str = "_time";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Xml,
    Json,
}

impl Format {
    /// The first of the two formats that an `Accept` header names. The default is XML.
    pub fn from_accept_header(header: &str) -> Format {
        let position = |name| header.to_ascii_lowercase().find(name).unwrap_or(usize::MAX);
        if position("application/json") < position("application/xml") { Format::Json } else { Format::Xml }
    }

    pub fn media_type(self) -> &'static str {
        match self {
            Format::Xml => "application/xml",
            Format::Json => "application/json",
        }
    }
}

/// Times differ between the formats: text in XML, and milliseconds in JSON.
pub(crate) fn time(at: jiff::Timestamp) -> Value {
    json!({TIME_MS_KEY: at.as_millisecond()})
}

pub(crate) fn reference(collection: &str, id: impl ToString) -> Value {
    let id = id.to_string();
    json!({"href": format!("{ROOT}/{collection}/{id}"), "id": id})
}

/// Access to the elements of an object.
pub trait Tree {
    /// The member at a path such as `cpu/topology`, or `null`.
    fn at(&self, path: &str) -> &Value;
    fn set(&mut self, path: &str, value: impl Into<Value>);
    /// A text, number or boolean as text.
    fn scalar(&self) -> Option<String>;
    /// The elements of an array, or a single element as a list of one.
    fn elements(&self) -> &[Value];
    /// Adds the members of `other` at every depth.
    fn merged(self, other: Value) -> Value;

    fn text(&self, path: &str) -> &str {
        self.at(path).as_str().unwrap_or_default()
    }

    fn id(&self) -> &str {
        self.text("id")
    }

    /// What `/v1` calls the object.
    fn key(&self) -> &str {
        self.at("_key").as_str().unwrap_or(self.id())
    }

    fn time_ms(&self) -> Option<i64> {
        self.at(TIME_MS_KEY).as_i64()
    }
}

impl Tree for Value {
    fn at(&self, path: &str) -> &Value {
        path.split('/').fold(self, |node, name| &node[name])
    }

    fn set(&mut self, path: &str, value: impl Into<Value>) {
        *path.split('/').fold(self, |node, name| &mut node[name]) = value.into();
    }

    fn scalar(&self) -> Option<String> {
        match self {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => Some(self.to_string()),
            _ => None,
        }
    }

    fn elements(&self) -> &[Value] {
        match self {
            Value::Array(items) => items,
            Value::Null => &[],
            single => std::slice::from_ref(single),
        }
    }

    fn merged(mut self, other: Value) -> Value {
        match other {
            Value::Object(members) if self.is_object() => {
                for (name, value) in members {
                    self[&name] = self[&name].take().merged(value);
                }
                self
            }
            other => other,
        }
    }
}
