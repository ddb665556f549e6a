//! oVirt's model: what Quorate does with each element of each type (ADR 82). The API and the importer share it.

mod table;
#[cfg(test)]
mod tests;
mod value_type;

use serde_json::{Value, json};

pub(crate) use self::table::{ElementHandling, ObjectType, Row};
pub(crate) use self::value_type::ValueType;
use crate::input::LINKS;
use crate::resources::is_valid_annotation;
use crate::wire::Tree;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Classified {
    /// The applied and the stored elements, as the body of a request.
    pub writable: Value,
    pub findings: Vec<Finding>,
}

/// An element whose effect in oVirt is lost in Quorate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub path: String,
    pub value: Value,
    pub kind: FindingKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingKind {
    /// With the reason.
    Rejected(&'static str),
    Unknown,
    Stored,
}

/// Sorts the elements of `object`, as an engine returns it. `type_name` is the name of its element, such as `vm`.
pub fn classify(type_name: &str, object: &Value) -> Classified {
    let Some(object_type) = ObjectType::find(type_name) else {
        let finding = Finding { path: String::new(), value: object.clone(), kind: FindingKind::Unknown };
        return Classified { writable: json!({}), findings: vec![finding] };
    };
    let mut findings = Vec::new();
    let writable = object_type.filter(object, &mut |element| {
        let (is_writable, kind) =
            element.row.map_or((false, Some(FindingKind::Unknown)), |it| classify_element(it, element.value));
        findings.extend(kind.map(|kind| Finding { path: element.path.to_owned(), value: element.value.clone(), kind }));
        is_writable
    });
    Classified { writable, findings }
}

/// Whether the element is writable, and its finding.
fn classify_element(row: &Row, value: &Value) -> (bool, Option<FindingKind>) {
    let unsupported = (false, Some(FindingKind::Rejected("Quorate does not support this value")));
    match &row.handling {
        ElementHandling::Applied(Some(value_type)) if value_type.normalize(value).is_err() => unsupported,
        ElementHandling::Applied(_) | ElementHandling::Nested(_) => (true, None),
        ElementHandling::ReadOnly | ElementHandling::Link => (false, None),
        ElementHandling::Rejected(reason) => {
            (false, (!row.is_empty_or_default(value)).then_some(FindingKind::Rejected(reason)))
        }
        ElementHandling::Stored(value_type) => match value_type.encode(value) {
            Ok(text) if is_valid_annotation(&text) => (
                true,
                (!text.is_empty() && value_type.decode(&text) != row.default_value()).then_some(FindingKind::Stored),
            ),
            _ => unsupported,
        },
    }
}

/// Whether an element has no text at any depth, apart from links.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.iter().all(|(name, it)| LINKS.contains(&name.as_str()) || is_empty(it)),
        Value::Array(items) => items.iter().all(is_empty),
        _ => value.scalar().is_none_or(|text| text.trim().is_empty()),
    }
}
