//! The request hash in the log, as a reused idempotency key reveals it: 200 if it is the same, and 409 if not.

use serde_json::{Value, json};

use crate::site::TestDir;

#[test]
fn a_request_hash_covers_the_body_without_its_secrets() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    // The path is the key.
    let status = |method: &str, path: &str, body: Value| {
        dir.sh(&format!(
            "curl -so /dev/null -w '%{{http_code}}' --unix-socket n1/run/hostd.sock -X {method} \
             -H 'Idempotency-Key: {path}' --json '{body}' http://host/v1/{path}"
        ))
    };
    let (first, second) = ("the first long secret", "the second long secret");

    let user =
        |name: &str, password: &str| status("POST", "users/ann", json!({"full_name": name, "password": password}));
    assert_eq!([user("Ann", first), user("Ann", second), user("Anne", first)], ["200", "200", "409"]);

    let webhook = |port: u16, secret: &str| {
        let url = format!("http://127.0.0.1:{port}/");
        status("PUT", "webhooks/audit", json!({"url": url, "secret": secret, "kinds": ["HostFenced"]}))
    };
    assert_eq!([webhook(1, first), webhook(1, second), webhook(2, first)], ["200", "200", "409"]);
    assert_eq!(host.names("webhook"), ["audit"]);
}
