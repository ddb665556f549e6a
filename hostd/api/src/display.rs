//! Formats events and times for terminals, email and SNMP managers.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use crate::time;

const HASH_HEX_DIGITS: usize = 64;

/// Maximum length of an event summary.
const SUMMARY_MAX_CHARS: usize = 160;
/// Number of hash characters shown, enough to compare by eye. JSON output has the full hash.
const HASH_PREFIX_CHARS: usize = 12;

/// Formats a time in the local time zone.
pub fn format_local_time(at: Timestamp) -> String {
    at.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// Replaces control characters, so that user input prints on one line.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Summarizes an event's scalar fields, down to one level of nesting, without those that repeat its entities.
pub fn summary(data: &Value, entities: &[String]) -> String {
    let mut parts = Vec::new();
    collect_fields(&mut parts, "", data, entities, 0);
    let text = parts.join(" ");
    match text.char_indices().nth(SUMMARY_MAX_CHARS) {
        Some((cut_offset, _)) => format!("{}...", &text[..cut_offset]),
        None => text,
    }
}

/// Formats a log stamp as a time. Returns `None` for small values, which are durations.
fn format_timestamp_ms(ms: Option<u64>) -> Option<String> {
    const YEAR_2001_MS: u64 = 1_000_000_000_000;
    ms.filter(|ms| *ms > YEAR_2001_MS).map(|ms| format_local_time(time::of_ms(ms)).replace(' ', "T"))
}

fn is_hash(text: &str) -> bool {
    text.len() == HASH_HEX_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn collect_fields(parts: &mut Vec<String>, prefix: &str, data: &Value, entities: &[String], depth: usize) {
    let Value::Object(fields) = data else { return };
    for (name, value) in fields {
        let value = match value {
            Value::String(text) if text.is_empty() => continue,
            Value::String(text) if text.contains(' ') => format!("{text:?}"),
            Value::String(text) if is_hash(text) => format!("{}..", &text[..HASH_PREFIX_CHARS]),
            Value::String(text) => text.clone(),
            Value::Number(number) if name.ends_with("_ms") => {
                format_timestamp_ms(number.as_u64()).unwrap_or(number.to_string())
            }
            Value::Number(number) => number.to_string(),
            Value::Bool(flag) => flag.to_string(),
            Value::Object(_) if depth == 0 => {
                collect_fields(parts, &format!("{name}."), value, entities, depth + 1);
                continue;
            }
            Value::Null | Value::Array(_) | Value::Object(_) => continue,
        };
        // `vm=<id>` and `host=<id>` are already in the entities column.
        if prefix.is_empty() && entities.iter().any(|entity| *entity == format!("{name}/{value}")) {
            continue;
        }
        parts.push(format!("{prefix}{name}={value}"));
    }
}
