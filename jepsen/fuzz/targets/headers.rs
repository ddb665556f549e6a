//! Fuzzes the headers that hostd parses before sign-in: `Cookie`, `Authorization` and `X-Forwarded-For`.
#![no_main]

#[path = "../../../hostd/src/ovirt_api/basic_auth.rs"]
mod basic_auth;
#[path = "../../../hostd/node/src/headers.rs"]
mod headers;

use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use fuzz::write_accepted_samples;
use headers::{bearer, client_address, cookie_value};
use libfuzzer_sys::fuzz_target;

const SAMPLES: [&str; 4] = ["a=b; session=c", "Bearer qra1.abc", "YW5uOvw=", "[2001:db8::1]:443, ::ffff:192.0.2.1"];

fuzz_target!(init: write_accepted_samples(&SAMPLES, check), |data: &[u8]| {
    check(data);
});

fn check(data: &[u8]) -> bool {
    let decoded = basic_auth::decode(&BASE64_STANDARD.encode(data)).expect("it was encoded");
    let is_latin1 = decoded.chars().eq(data.iter().copied().map(char::from));
    assert!(decoded.as_bytes() == data || is_latin1, "Basic credentials lose no byte");
    let text = String::from_utf8_lossy(data);
    [check_cookie(&text), check_bearer(&text), check_forwarded_for(&text), basic_auth::decode(&text).is_some()]
        .contains(&true)
}

fn check_cookie(text: &str) -> bool {
    let (session_cookie, extended) = (cookie_value(text, "session"), format!("{text}; session=last"));
    assert_eq!(
        cookie_value(&extended, "session"),
        session_cookie.or(Some("last")),
        "no other cookie hides the session"
    );
    session_cookie.is_some()
}

fn check_bearer(text: &str) -> bool {
    let Some(token) = bearer(text) else { return false };
    assert!(text[..7].eq_ignore_ascii_case("bearer ") && !token.is_empty());
    assert_eq!(token, text[7..].trim());
    true
}

fn check_forwarded_for(text: &str) -> bool {
    let (proxy, client) = (IpAddr::from([192u8, 0, 2, 1]), IpAddr::from([192u8, 0, 2, 2]));
    assert_eq!(client_address(client, text, &[proxy]), client, "only a proxy is trusted");
    assert_eq!(client_address(proxy, &format!("{text}, {client}"), &[proxy]), client, "a forged prefix is ignored");
    client_address(proxy, text, &[proxy]) != proxy
}
