//! Validates user data by the first lines that cloud-init recognizes, and removes what editors add.

use crate::{Seed, SeedError};

/// cloud-init's table of first lines, in its lookup order, without the types that are valid only as MIME parts.
const FORMAT_MARKERS: [&str; 8] = [
    "#include-once",
    "#include",
    "#!",
    "#part-handler",
    "#cloud-boothook",
    "#cloud-config-archive",
    "#cloud-config-jsonp",
    "#cloud-config",
];
/// cloud-init renders the rest as a template, and then detects its type again.
const TEMPLATE_MARKER: &str = "## template: jinja";
/// How many bytes cloud-init searches for the MIME header.
const MIME_HEADER_SEARCH_BYTES: usize = 4096;

/// Removes what would make cloud-init ignore the user data: a BOM, leading blank lines, and Windows line endings, which
/// break the `#!` line.
pub(crate) fn normalize(text: &str) -> String {
    let mut text = text.replace("\r\n", "\n");
    if !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    text.trim_start_matches(|ch: char| ch == '\u{feff}' || ch.is_whitespace()).to_owned()
}

pub(crate) fn check(text: &str) -> Result<(), SeedError> {
    if text.len() > Seed::MAX_USER_DATA_BYTES {
        return Err(SeedError::UserDataLength { length: text.len() });
    }
    if has_format_marker(text) || is_mime(text) {
        return Ok(());
    }
    let (template_line, template_body) = text.split_once('\n').unwrap_or((text, ""));
    if has_marker(template_line, TEMPLATE_MARKER) && has_format_marker(template_body) {
        return Ok(());
    }
    let first_line = text.lines().next().unwrap_or_default();
    match first_line.trim_end() {
        "" if text.trim().is_empty() => Err(SeedError::UserDataEmpty),
        line if line.starts_with("```") => Err(SeedError::UserDataCodeFence),
        "---" => Err(SeedError::UserDataHeader),
        line if is_setting(line) => Err(SeedError::UserDataHeader),
        _ => Err(SeedError::UserDataKind),
    }
}

fn has_format_marker(text: &str) -> bool {
    let first_line = text.lines().next().unwrap_or_default();
    FORMAT_MARKERS.iter().any(|marker| has_marker(first_line, marker))
}

/// `#!` is followed directly by a path. The other markers must be followed by whitespace.
fn has_marker(line: &str, marker: &str) -> bool {
    let (prefix, rest) = line.as_bytes().split_at_checked(marker.len()).unwrap_or_default();
    prefix.eq_ignore_ascii_case(marker.as_bytes())
        && !prefix.is_empty()
        && (marker == "#!" || rest.first().is_none_or(u8::is_ascii_whitespace))
}

/// Whether the line is a YAML key such as `packages:` or `hostname: web1`, probably meant as cloud-config. MIME headers
/// start with a capital.
fn is_setting(line: &str) -> bool {
    let is_key_byte = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
    let key = line.split_once(':').filter(|(_, value)| value.is_empty() || value.starts_with(' '));
    key.is_some_and(|(key, _)| !key.is_empty() && key.bytes().all(is_key_byte))
}

/// cloud-init parses a message where it finds `MIME-Version:` near the start; without `Content-Type:` it would be plain text.
fn is_mime(text: &str) -> bool {
    let head: Vec<u8> = text.bytes().take(MIME_HEADER_SEARCH_BYTES).map(|byte| byte.to_ascii_lowercase()).collect();
    let head = String::from_utf8_lossy(&head);
    let headers: Vec<&str> = head.lines().take_while(|line| !line.is_empty()).collect();
    let has_header = |name: &str| headers.iter().any(|line| line.starts_with(name));
    let starts_with_header = ["mime-version:", "content-type:"].iter().any(|name| head.starts_with(name));
    starts_with_header && has_header("mime-version:") && has_header("content-type:")
}
