//! Turns the method and path of an audit record into a phrase, such as `start VM web1`.

use serde_json::Value;

use super::rows;

/// Whether `requests.txt` has a row for an operation such as `POST /v1/vms/{vm}/start`.
pub fn has_request_phrase(operation: &str) -> bool {
    find_phrase(operation).is_some()
}

/// The template of an operation, and its fields.
pub(super) fn phrase(operation: &str) -> (&'static str, Value) {
    let fallback = if operation.contains(" /ovirt-engine/") { "use the oVirt API" } else { "use the API" };
    find_phrase(operation).unwrap_or((fallback, Value::Null))
}

fn find_phrase(operation: &str) -> Option<(&'static str, Value)> {
    let (method, path) = operation.split_once(' ')?;
    let path = path.strip_prefix("/v1/").or_else(|| path.strip_prefix("/ovirt-engine/api/"))?;
    let segments: Vec<&str> = path.split('/').collect();
    let (_, _, template) = rows(include_str!("requests.txt")).find(|(row_method, pattern, _)| {
        (*row_method == "*" || *row_method == method) && matches(pattern, &segments)
    })?;
    let verb = match method {
        "POST" => "create",
        "PUT" | "PATCH" => "change",
        "DELETE" => "delete",
        _ => "open",
    };
    // The record of an anonymous request has the route's placeholders instead of its arguments.
    let fields = std::iter::once(verb).chain(segments).enumerate().filter(|(_, text)| !text.starts_with('{'));
    let fields = fields.map(|(index, text)| (index.to_string(), Value::String(percent_decode(text))));
    Some((template, Value::Object(fields.collect())))
}

fn matches(pattern: &str, segments: &[&str]) -> bool {
    let mut segments = segments.iter();
    let has_prefix =
        pattern.split('/').all(|it| it == "**" || segments.next().is_some_and(|segment| it == "*" || it == *segment));
    has_prefix && (pattern.ends_with("**") || segments.next().is_none())
}

fn percent_decode(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let decoded = piece.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
