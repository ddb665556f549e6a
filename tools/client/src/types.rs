//! The bodies of requests and responses, and the data of events.
//!
//! In a field of type `Option<Option<T>>`, `None` is an absent field and `Some(None)` is `null`.

use serde_json::{Value, json};

pub use crate::generated::types::*;
use crate::json::{DecodeError, Json, object, read};

/// One object, as of `applied_seq`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Item<T> {
    pub applied_seq: Seq,
    pub item: T,
}

/// A list or one page of it, as of `applied_seq`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct List<T> {
    pub applied_seq: Seq,
    pub items: Vec<T>,
    /// The number of matches on all pages, if the request has a paging parameter.
    pub total: Option<u64>,
}

impl<T: Json> Json for Item<T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        let fields = object(value)?;
        Ok(Item { applied_seq: read::required(fields, "applied_seq")?, item: read::required(fields, "item")? })
    }

    fn to_json(&self) -> Value {
        json!({ "applied_seq": self.applied_seq, "item": self.item.to_json() })
    }
}

impl<T: Json> Json for List<T> {
    fn from_json(value: &Value) -> Result<Self, DecodeError> {
        let fields = object(value)?;
        Ok(List {
            applied_seq: read::required(fields, "applied_seq")?,
            items: read::required(fields, "items")?,
            total: read::optional(fields, "total")?,
        })
    }

    fn to_json(&self) -> Value {
        let mut list = json!({ "applied_seq": self.applied_seq, "items": self.items.to_json() });
        if let Some(total) = self.total {
            list["total"] = total.into();
        }
        list
    }
}

impl Problem {
    /// The stable last part of `type`, such as `not-found`.
    pub fn code(&self) -> &str {
        self.r#type.strip_prefix("urn:quorate:problem:").unwrap_or(&self.r#type)
    }
}

/// The argument of a builder: a `T`, or a `&str` for a `String`. With `Into`, integer literals would need a suffix.
pub trait IntoField<T> {
    fn into_field(self) -> T;
}

impl<T> IntoField<T> for T {
    fn into_field(self) -> T {
        self
    }
}

impl<T: AsRef<str> + ?Sized> IntoField<String> for &T {
    fn into_field(self) -> String {
        self.as_ref().to_owned()
    }
}
