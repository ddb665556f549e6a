//! Converts the generated types from and to JSON. The logic is here, so that each type expands to little code.

use std::collections::BTreeMap;

use serde_json::Value;

pub(crate) type Object = serde_json::Map<String, Value>;

/// A type with a JSON form in the API.
pub trait Json: Sized {
    /// Ignores unknown fields, and keeps unknown enum values in `Unknown`. Anything else must match the schema.
    fn from_json(value: &Value) -> Result<Self, DecodeError>;
    fn to_json(&self) -> Value;
}

/// JSON that does not match its schema. The message has the path of the value, but not the value, which may be secret.
#[derive(Debug, Clone, thiserror::Error)]
#[error("expected {expected} at ${path}")]
#[non_exhaustive]
pub struct DecodeError {
    expected: &'static str,
    path: String,
}

impl DecodeError {
    fn expected(expected: &'static str) -> DecodeError {
        DecodeError { expected, path: String::new() }
    }
}

pub(crate) fn parse<T: Json>(bytes: &[u8]) -> Result<T, DecodeError> {
    let bytes = if bytes.is_empty() { b"null" } else { bytes };
    T::from_json(&serde_json::from_slice(bytes).map_err(|_| DecodeError::expected("JSON"))?)
}

pub(crate) fn object(value: &Value) -> Result<&Object, DecodeError> {
    value.as_object().ok_or(DecodeError::expected("an object"))
}

/// The name in the API of a Rust identifier such as `r#type`.
pub(crate) fn wire_name(identifier: &str) -> &str {
    identifier.trim_start_matches("r#")
}

/// Decodes the part `name` of a value. An absent part counts as `null`.
pub(crate) fn child<T: Json>(value: Option<&Value>, name: &str) -> Result<T, DecodeError> {
    let mut result = T::from_json(value.unwrap_or(&Value::Null));
    if let Err(error) = &mut result {
        error.path.insert_str(0, wire_name(name));
        error.path.insert(0, '.');
    }
    result
}

/// Reads a field. Each function is a mode of `object!`.
pub(crate) mod read {
    pub(crate) use self::{optional as optional_nullable, required as nullable};
    use super::*;

    pub(crate) fn required<T: Json>(fields: &Object, name: &str) -> Result<T, DecodeError> {
        child(fields.get(wire_name(name)), name)
    }

    pub(crate) fn optional<T: Json>(fields: &Object, name: &str) -> Result<Option<T>, DecodeError> {
        if fields.contains_key(wire_name(name)) { required(fields, name).map(Some) } else { Ok(None) }
    }

    pub(crate) fn flattened<T: Json>(fields: &Object, _name: &str) -> Result<T, DecodeError> {
        T::from_json(&Value::Object(fields.clone()))
    }

    /// An enum whose tag is the sibling field `kind`.
    pub(crate) fn by_kind<T: Json>(fields: &Object, name: &str) -> Result<T, DecodeError> {
        let kind: String = required(fields, "kind")?;
        child(Some(&Tagging::External.join(&kind, Some(required(fields, name)?))), name)
    }
}

/// The inverse of [`read`].
pub(crate) mod write {
    pub(crate) use self::{optional as optional_nullable, required as nullable};
    use super::*;

    pub(crate) fn required<T: Json>(fields: &mut Object, name: &str, value: &T) {
        fields.insert(wire_name(name).to_owned(), value.to_json());
    }

    pub(crate) fn optional<T: Json>(fields: &mut Object, name: &str, value: &Option<T>) {
        if let Some(value) = value {
            required(fields, name, value);
        }
    }

    pub(crate) fn flattened<T: Json>(fields: &mut Object, _name: &str, value: &T) {
        if let Value::Object(inner) = value.to_json() {
            fields.extend(inner);
        }
    }

    pub(crate) fn by_kind<T: Json>(fields: &mut Object, name: &str, value: &T) {
        if let Value::Object(tagged) = value.to_json() {
            fields.extend(tagged.into_values().map(|data| (name.to_owned(), data)));
        }
    }
}

/// Where the JSON of an enum names its variant.
pub(crate) enum Tagging {
    /// `"tag"`, or `{"tag": payload}`.
    External,
    /// `{"kind": "tag", ...payload}`.
    Internal,
}

impl Tagging {
    /// Returns the tag and the payload. A `known` tag takes precedence over unknown fields beside it.
    pub(crate) fn split<'a>(
        self,
        value: &'a Value,
        known: &[&str],
    ) -> Result<(&'a str, Option<&'a Value>), DecodeError> {
        let parts = match (self, value) {
            (Tagging::Internal, _) => value["kind"].as_str().map(|tag| (tag, Some(value))),
            (Tagging::External, Value::Object(fields)) => {
                let entry = fields.iter().find(|(tag, _)| known.contains(&tag.as_str())).or(fields.iter().next());
                entry.map(|(tag, payload)| (tag.as_str(), Some(payload)))
            }
            (Tagging::External, _) => value.as_str().map(|tag| (tag, None)),
        };
        parts.ok_or(DecodeError::expected("an enum value"))
    }

    pub(crate) fn join(self, tag: &str, payload: Option<Value>) -> Value {
        match (self, payload) {
            (_, None) => tag.into(),
            (Tagging::External, Some(payload)) => Value::from_iter([(tag, payload)]),
            (Tagging::Internal, Some(mut payload)) => {
                payload["kind"] = tag.into();
                payload
            }
        }
    }
}

macro_rules! scalars {
    ($($type:ty: $convert:expr,)*) => {$(
        impl Json for $type {
            fn from_json(value: &Value) -> Result<Self, DecodeError> {
                let convert: fn(&Value) -> Option<Self> = $convert;
                convert(value).ok_or(DecodeError::expected(concat!("a value of type ", stringify!($type))))
            }

            fn to_json(&self) -> Value {
                self.to_owned().into()
            }
        }
    )*};
}

scalars! {
    (): Value::as_null,
    bool: Value::as_bool,
    f64: Value::as_f64,
    i64: Value::as_i64,
    u64: Value::as_u64,
    i32: |value| value.as_i64()?.try_into().ok(),
    u32: |value| value.as_u64()?.try_into().ok(),
    String: |value| value.as_str().map(str::to_owned),
    Value: |value| Some(value.clone()),
}

impl<T: Json> Json for Option<T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        if value.is_null() { Ok(None) } else { T::from_json(value).map(Some) }
    }

    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }
}

impl<T: Json> Json for Box<T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        T::from_json(value).map(Box::new)
    }

    fn to_json(&self) -> Value {
        T::to_json(self)
    }
}

// The collections use loops, because iterator adapters would be compiled again for each element type.
impl<T: Json> Json for Vec<T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        let mut items = Vec::new();
        for item in value.as_array().ok_or(DecodeError::expected("an array"))? {
            items.push(child(Some(item), &items.len().to_string())?);
        }
        Ok(items)
    }

    fn to_json(&self) -> Value {
        let mut items = Vec::new();
        for item in self {
            items.push(item.to_json());
        }
        Value::Array(items)
    }
}

impl<T: Json> Json for BTreeMap<String, T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        let mut map = BTreeMap::new();
        for (key, item) in object(value)? {
            map.insert(key.clone(), child(Some(item), key)?);
        }
        Ok(map)
    }

    fn to_json(&self) -> Value {
        let mut fields = Object::new();
        for (key, item) in self {
            fields.insert(key.clone(), item.to_json());
        }
        Value::Object(fields)
    }
}

impl<A: Json, B: Json> Json for (A, B) {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        Ok((child(value.get(0), "0")?, child(value.get(1), "1")?))
    }

    fn to_json(&self) -> Value {
        Value::Array(vec![self.0.to_json(), self.1.to_json()])
    }
}
