//! Fuzzes oVirt's search language, and what is parsed before sign-in: the URL, the form, the user name and `Accept`.
#![no_main]

use std::sync::LazyLock;

use fuzz::write_accepted_samples;
use libfuzzer_sys::fuzz_target;
use ovirt::fuzzing::{read_url, search_vms};
use ovirt::{Fault, Format, parse_form, split_user_name};
use serde_json::{Value, json};

const SEARCHES: [&str; 4] = [
    "name=web* and status=up sortby name desc page 2",
    "(name=w*b*1 or name=\"u\u{308}\") and memory>=64",
    "Clusters.name!=Default web",
    "w*b*",
];
const URLS: [&str; 2] = [
    "/ovirt-engine/api/v4//vms;max=5/1/nics?search=name%3Dweb+page+1&follow=nics,disk_attachments.disk",
    "/ovirt-engine/sso/oauth/token?grant_type=password&password=%C3%BC&username=admin@ovirt@internalsso",
];
const NAMES: [&str; 3] = ["web1", "aba", ""];

static VMS: LazyLock<[Value; 3]> =
    LazyLock::new(|| NAMES.map(|name| json!({"name": name, "status": "up", "_memory_mib": 64})));

fuzz::mutate_text!();

fuzz_target!(init: write_accepted_samples(&[&SEARCHES[..], &URLS].concat(), check), |data: &[u8]| {
    check(data);
});

fn check(data: &[u8]) -> bool {
    let text = String::from_utf8_lossy(data);
    if text.starts_with('/') { check_url(&text) } else { check_search(&text) }
}

fn check_search(text: &str) -> bool {
    let search = |text: &str| search_vms(text, &*VMS).inspect_err(check_fault);
    if text.len() <= 12 && text.is_ascii() && !text.contains('"') {
        let expected = NAMES.map(|name| glob(text.to_lowercase().as_bytes(), name.as_bytes()));
        assert_eq!(search(&format!("name=\"{text}\"")), Ok(expected.into()));
        assert_eq!(search(&format!("name!=\"{text}\"")), Ok(expected.map(|is_match| !is_match).into()));
    }
    let Ok(matches) = search(text) else { return false };
    // Clients append conditions, and act on the first result.
    if let Ok(narrowed) = search(&format!("{text} and name=web1")) {
        assert_eq!(narrowed, [matches[0], false, false], "`and` intersects");
    }
    if let Ok(widened) = search(&format!("({text}) or name=web1")) {
        assert_eq!(widened, [true, matches[1], matches[2]], "`or` unites");
    }
    true
}

/// A reference for patterns, which backtracks.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).any(|skipped| glob(rest, &text[skipped..])),
        [first, rest @ ..] => text.first() == Some(first) && glob(rest, &text[1..]),
    }
}

fn check_url(text: &str) -> bool {
    assert!(text.trim().starts_with(split_user_name(text).0), "the user is the start of the name");
    assert!(
        Format::from_accept_header(text) == Format::Xml || text.to_lowercase().contains("json"),
        "XML is the default"
    );
    let Ok((segments, parameters)) = read_url(text).inspect_err(check_fault) else { return false };
    let encode = |text: &String| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat();
    let path = segments.iter().map(encode).collect::<Vec<_>>().join("/");
    let pairs = parameters.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let query = pairs.collect::<Vec<_>>().join("&");
    assert!(parse_form(&query).eq(parameters.clone()), "a form is decoded exactly once");
    assert_eq!(read_url(&format!("/v4/{path}?{query}")), Ok((segments, parameters)));
    true
}

fn check_fault(fault: &Fault) {
    assert!(fault.status == 400 && fault.detail.chars().count() <= 1024, "{fault:?}");
}
