//! Bounds the length and the rate of log lines, many of which a client can cause.
//!
//! journald limits the rate of a whole service, so a flood of one message would also drop those about fencing. The
//! limit here applies to each logging statement.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Map, Value};

use crate::text::abridged;

const WINDOW: Duration = Duration::from_secs(60);
/// A twentieth of journald's default rate.
const WINDOW_LINES_MAX: u64 = 1000;
/// Of a text line, or of each field of a JSON line.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The start of each call site's window, and its lines since then.
pub(super) struct RateLimiter {
    windows_by_call_site: BTreeMap<&'static str, (Instant, u64)>,
}

impl RateLimiter {
    pub(super) const fn new() -> RateLimiter {
        RateLimiter { windows_by_call_site: BTreeMap::new() }
    }

    /// The line to write, if any. The lines before and after a gap each get a field that shows it.
    pub(super) fn admit(&mut self, call_site: &'static str, line: String, now: Instant) -> Option<String> {
        let (window_start, line_count) = self.windows_by_call_site.entry(call_site).or_insert((now, 0));
        let mut suppressed = 0;
        if now.duration_since(*window_start) >= WINDOW {
            *window_start = now;
            suppressed = std::mem::take(line_count).saturating_sub(WINDOW_LINES_MAX);
        }
        *line_count += 1;
        match *line_count {
            _ if suppressed > 0 => Some(with_field(&line, "suppressed_lines", suppressed)),
            ..WINDOW_LINES_MAX => Some(line),
            WINDOW_LINES_MAX => Some(with_field(&line, "rate_limit_reached", WINDOW_LINES_MAX)),
            _ => None,
        }
    }
}

fn with_field(line: &str, name: &str, value: u64) -> String {
    match line.strip_suffix('}').filter(|_| line.starts_with('{')) {
        Some(json) => format!("{json},\"{name}\":{value}}}"),
        None => format!("{line} {name}={value}"),
    }
}

/// Cuts the middle out of a long line. A JSON line stays valid.
pub(super) fn shortened(line: &str) -> String {
    if line.len() <= TEXT_BYTES_MAX {
        return line.to_owned();
    }
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return abridged(line, TEXT_BYTES_MAX);
    };
    for value in fields.values_mut() {
        if let Value::String(text) = value {
            *text = abridged(text, TEXT_BYTES_MAX);
        }
    }
    Value::Object(fields).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_suppresses_no_other_call_site() {
        let (mut limiter, now) = (RateLimiter::new(), Instant::now());
        let mut admit =
            |call_site: &'static str, line: &str, at: Instant| limiter.admit(call_site, line.to_owned(), at);
        let written: Vec<String> = (0..1500).filter_map(|_| admit("flood", "rejected", now)).collect();
        assert_eq!(written[998..], ["rejected", "rejected rate_limit_reached=1000"]);
        assert_eq!(admit("other", "fenced", now).unwrap(), "fenced");
        assert_eq!(admit("flood", r#"{"a":1}"#, now + WINDOW).unwrap(), r#"{"a":1,"suppressed_lines":500}"#);
        assert_eq!(admit("flood", "rejected", now + WINDOW).unwrap(), "rejected");
    }

    #[test]
    fn a_long_line_keeps_its_format_and_its_other_fields() {
        let name = "é".repeat(TEXT_BYTES_MAX);
        let text = shortened(&format!("INFO vm={name} who=ann"));
        assert!(text.len() <= TEXT_BYTES_MAX && text.starts_with("INFO") && text.ends_with("who=ann"));
        let json: Value = serde_json::from_str(&shortened(&format!(r#"{{"vm":"{name}","who":"ann"}}"#))).unwrap();
        assert!(json["vm"].as_str().unwrap().len() <= TEXT_BYTES_MAX);
        assert_eq!(json["who"], "ann");
    }
}
