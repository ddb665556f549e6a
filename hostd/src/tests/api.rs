//! The API over a real single-host site.

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use futures::StreamExt;

use crate::samples::ring::SampleRing;
use crate::test_host::{REQUEST_TIMEOUT, TestHost, anonymous_peer, problem_message, root_peer};
use crate::test_site::sample;

const WEB1: &str = r#"{"name":"web1","spec":{"kernel":"/images/vmlinuz"}}"#;

#[tokio::test]
async fn an_uninitialized_host_suggests_init_and_accepts_only_local_root() {
    let host = TestHost::uninitialized("h1");
    let (status, body) = host.get("/v1/status").await;
    assert_eq!((status, &body["member"]), (StatusCode::OK, &serde_json::Value::Null));
    let rejected = host.get("/v1/vms").await;
    assert_eq!(rejected.0, StatusCode::CONFLICT);
    assert!(problem_message(&rejected).contains("quorate init"));
    for path in ["/v1/init", "/v1/join", "/v1/join-witness", "/v1/leave"] {
        let rejected = host.request(anonymous_peer(), Method::POST, path, &[], "{}").await;
        assert_eq!(rejected.0, StatusCode::FORBIDDEN, "{path}");
        assert!(problem_message(&rejected).contains("Unix socket"));
    }
    let rejected = host.post("/v1/init", r#"{"name":"No such Name"}"#).await;
    assert_eq!(rejected.0, StatusCode::UNPROCESSABLE_ENTITY);
    assert!(!host.daemon.config().identity_dir().exists(), "a rejected init leaves nothing behind");
}

#[tokio::test]
async fn a_starting_host_does_not_suggest_init() {
    let host = TestHost::uninitialized("h1");
    crate::bootstrap::init::prepare(host.daemon.config(), "lab", 1_800_000_000_000).unwrap();
    let rejected = host.get("/v1/vms").await;
    assert_eq!(
        (rejected.0, problem_message(&rejected).contains("is starting")),
        (StatusCode::SERVICE_UNAVAILABLE, true)
    );
}

#[tokio::test]
async fn a_vm_is_defined_read_changed_and_deleted() {
    let host = TestHost::with_new_site("h1").await;
    let (status, created) = host.post("/v1/vms", WEB1).await;
    assert_eq!(status, StatusCode::OK, "{created}");
    let id = created["id"].as_str().unwrap();
    let path = format!("/v1/vms/web1?min_seq={}", created["seq"]);
    let (_, shown) = host.get(&path).await;
    assert_eq!((shown["item"]["id"].as_str(), shown["item"]["status"].as_str()), (Some(id), Some("Down")));
    assert!(shown["applied_seq"].as_u64() >= created["seq"].as_u64());

    let (status, changed) =
        host.request(root_peer(), Method::PATCH, "/v1/vms/web1", &[], r#"{"spec":{"vcpus":2}}"#).await;
    assert_eq!(status, StatusCode::OK, "{changed}");
    let (_, shown) = host.get(&format!("/v1/vms/{id}?consistency=linearizable")).await;
    assert_eq!(shown["item"]["spec"]["vcpus"], 2);
    assert_eq!(shown["item"]["spec"]["kernel"], "/images/vmlinuz");

    let (status, _) = host.delete("/v1/vms/web1").await;
    assert_eq!(status, StatusCode::OK);
    let missing = host.get("/v1/vms/web1").await;
    assert_eq!(missing.0, StatusCode::NOT_FOUND);
    assert!(problem_message(&missing).contains("quorate vm list"));
}

#[tokio::test]
async fn a_vm_without_a_machine_type_gets_the_current_one() {
    let host = TestHost::with_new_site("h1").await;
    let body = r#"{"name":"web1","spec":{"disks":[{"id":"root","path":"/images/web1.raw"}]}}"#;
    let (status, created) = host.post("/v1/vms", body).await;
    assert_eq!(status, StatusCode::OK, "{created}");
    let (_, shown) = host.get(&format!("/v1/vms/web1?min_seq={}", created["seq"])).await;
    assert_eq!(shown["item"]["spec"]["machine"], "q-uefi-3");
}

#[tokio::test]
async fn a_repeated_key_is_idempotent_and_a_different_body_is_rejected() {
    let host = TestHost::with_new_site("h1").await;
    let key = [("idempotency-key", "k-1")];
    let create = async |body: &str| host.request(root_peer(), Method::POST, "/v1/vms", &key, body).await;
    let first = create(WEB1).await;
    assert_eq!(first.0, StatusCode::OK);
    assert_eq!(create(WEB1).await, first);
    let other = create(r#"{"name":"web2","spec":{"kernel":"/images/vmlinuz"}}"#).await;
    assert_eq!(other.0, StatusCode::CONFLICT);
    assert!(problem_message(&other).contains("idempotency key"));
    // Without a key the same request is a new one.
    let again = host.post("/v1/vms", WEB1).await;
    assert_eq!((again.0, problem_message(&again).contains("already exists")), (StatusCode::CONFLICT, true));
}

#[tokio::test]
async fn the_events_of_a_dry_run_are_described_only_on_request() {
    let host = TestHost::with_new_site("h1").await;
    let body = r#"{"name":"web1","spec":{"kernel":"/images/vmlinuz"},"dry_run":true}"#;
    let (_, described) =
        host.request(root_peer(), Method::POST, "/v1/vms", &[("quorate-describe", "true")], body).await;
    let sentence_of = |event: &serde_json::Value| event["description"]["text"].as_str().unwrap().to_owned();
    let sentences: Vec<_> = described["events"].as_array().unwrap().iter().map(sentence_of).collect();
    assert!(sentences.iter().any(|text| text == "VM web1 created"), "{described}");
    let (_, plain) = host.post("/v1/vms", body).await;
    assert!(plain["events"][0].is_object() && plain["events"][0].get("description").is_none(), "{plain}");
}

#[tokio::test]
async fn a_token_has_the_permissions_of_its_purpose_until_revoked() {
    let host = TestHost::with_new_site("h1").await;
    let (admin, viewer) = (host.create_token("admin", 60_000).await, host.create_token("viewer", 60_000).await);
    let call_with = async |token: &str, method: Method, path: &str, body: &str| {
        let bearer = format!("Bearer {token}");
        host.request(anonymous_peer(), method, path, &[("authorization", &bearer)], body).await
    };
    assert_eq!(call_with(&viewer, Method::GET, "/v1/vms", "").await.0, StatusCode::OK);
    let rejected = call_with(&viewer, Method::POST, "/v1/vms", WEB1).await;
    assert_eq!((rejected.0, problem_message(&rejected).contains("is read-only")), (StatusCode::FORBIDDEN, true));
    assert_eq!(call_with(&admin, Method::POST, "/v1/vms", WEB1).await.0, StatusCode::OK);

    let (_, tokens) = host.get("/v1/tokens").await;
    let id = &tokens["items"][0]["id"];
    assert_eq!(host.delete(&format!("/v1/tokens/{id}")).await.0, StatusCode::OK);
    let rejected = call_with(&admin, Method::GET, "/v1/vms", "").await;
    assert_eq!((rejected.0, problem_message(&rejected).contains("revoked")), (StatusCode::UNAUTHORIZED, true));
}

#[tokio::test]
async fn an_anonymous_client_gets_an_authentication_challenge() {
    let host = TestHost::with_new_site("h1").await;
    for path in ["/v1/status", "/v1/vms", "/v1/events", "/v1/rows", "/metrics", "/v1/tokens", "/v1/vms/web1/console"] {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response = host.send(anonymous_peer(), request).await;
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{path}");
        assert_eq!(response.headers()[header::CONTENT_TYPE], hostd_api::PROBLEM_MEDIA_TYPE);
        assert_eq!(response.headers()[header::WWW_AUTHENTICATE], "Bearer");
    }
    assert_eq!(host.request(anonymous_peer(), Method::GET, "/healthz", &[], "").await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_bad_request_gets_a_descriptive_error() {
    let host = TestHost::with_new_site("h1").await;
    let huge = format!(r#"{{"name":"{}"}}"#, "x".repeat(hostd_api::MAX_BODY_BYTES));
    for (method, path, body, status, expected) in [
        (Method::GET, "/v1/vms?colour=blue", "", 400, "colour"),
        (Method::GET, "/v1/events?colour=blue", "", 400, "colour"),
        (Method::GET, "/v1/events?kind=NoSuchKind", "", 400, "NoSuchKind"),
        (Method::GET, "/v1/events?after=qrc1.xyz", "", 400, "cursor is invalid"),
        (Method::GET, "/v1/vms?min_seq=many", "", 400, ""),
        (Method::GET, "/v1/vms/web1/console", "", 426, "Upgrade"),
        (Method::POST, "/v1/vms", "{", 400, "line 1"),
        (Method::POST, "/v1/vms", r#"{"name":"a","spec":{},"more":1}"#, 400, "more"),
        (Method::POST, "/v1/vms", &huge, 413, "bytes"),
        (Method::POST, "/v1/vms", r#"{"name":"a","spec":{}}"#, 422, "kernel"),
        (Method::POST, "/v1/vms/none/start", "", 404, "none"),
        (Method::DELETE, "/v1/tokens/x", "", 400, "number"),
        (Method::GET, "/v1/cats", "", 404, "openapi.json"),
        (Method::PUT, "/v1/vms", "", 405, "openapi.json"),
    ] {
        let response = host.request(root_peer(), method.clone(), path, &[], body).await;
        assert_eq!(response.0.as_u16(), status, "{method} {path}: {}", response.1);
        assert!(problem_message(&response).contains(expected), "{method} {path}: {}", response.1);
    }
    let (_, problem) = host.get("/v1/events?colour=blue").await;
    assert_eq!(problem["type"], "urn:quorate:problem:unknown-parameter");
}

#[tokio::test]
async fn a_426_names_the_protocol() {
    let host = TestHost::with_new_site("h1").await;
    let request = Request::builder().uri("/v1/vms/web1/console").body(Body::empty()).unwrap();
    let response = host.send(root_peer(), request).await;
    assert_eq!(response.status(), StatusCode::UPGRADE_REQUIRED);
    assert_eq!(response.headers()[header::UPGRADE], hostd_api::CONSOLE_PROTOCOL);
    assert_eq!(response.headers()[header::CONNECTION], "upgrade");
    assert_eq!(response.headers()[header::CONTENT_TYPE], hostd_api::PROBLEM_MEDIA_TYPE);
}

#[tokio::test]
async fn everything_that_the_description_lists_is_served() {
    let host = TestHost::with_new_site("h1").await;
    let (_, description) = host.get("/v1/openapi.json").await;
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.len() >= 20, "{}", paths.len());
    for (path, methods) in paths {
        for method in methods.as_object().unwrap().keys() {
            let method: Method = method.to_uppercase().parse().unwrap();
            // Anonymous, so nothing is changed. An unknown path or method would fail before authentication.
            let path = path.replace(['{', '}'], "");
            let (status, problem) = host.request(anonymous_peer(), method.clone(), &path, &[], "").await;
            let unknown = status == StatusCode::NOT_FOUND || status == StatusCode::METHOD_NOT_ALLOWED;
            assert!(!unknown, "{method} {path}: {problem}");
        }
    }
}

#[tokio::test]
async fn the_stream_carries_what_was_written_and_resumes_by_its_ids() {
    let host = TestHost::with_new_site("h1").await;
    let (_, created) = host.post("/v1/vms", WEB1).await;
    let read = async |query: &str, last: &str| {
        let request = Request::builder().uri(format!("/v1/events?follow=false{query}")).header("last-event-id", last);
        let request =
            if last.is_empty() { Request::builder().uri(format!("/v1/events?follow=false{query}")) } else { request };
        let response = host.send(root_peer(), request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.headers()[header::CONTENT_TYPE], "text/event-stream");
        assert_eq!(response.headers()["x-accel-buffering"], "no");
        let mut body = response.into_body().into_data_stream();
        let mut text = String::new();
        while let Some(chunk) = tokio::time::timeout(REQUEST_TIMEOUT, body.next()).await.unwrap() {
            text.push_str(std::str::from_utf8(&chunk.unwrap()).unwrap());
        }
        text
    };
    let whole = read("&from=oldest", "").await;
    for kind in ["SiteInitialised", "HostJoined", "CertificateIssued", "VmDefined"] {
        assert!(whole.contains(&format!("\"kind\":\"{kind}\"")), "{kind}");
    }
    let first_id = whole.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    let rest = read("", first_id).await;
    assert!(!rest.contains("SiteInitialised") && rest.contains("HostJoined"));
    let only = read("&from=oldest&kind=VmDefined", "").await;
    assert_eq!(only.matches("event: event").count(), 1);
    assert!(only.contains(created["id"].as_str().unwrap()));
    let state = read("&from=state", "").await;
    assert!(state.contains("event: state") && state.contains("event: synced"));
}

#[tokio::test]
async fn a_scrape_shows_this_host() {
    let host = TestHost::with_new_site("h1").await;
    let (_, text) = host.get("/metrics").await;
    let text = text.as_str().unwrap().to_owned();
    for line in ["quorate_raft_is_leader 1", "quorate_raft_voters 1", "quorate_events_oldest_seq 1", "name=\"h1\""] {
        assert!(text.contains(line), "{line} in\n{text}");
    }
    for path in ["/metrics/vms", "/metrics?old_names=false", "/metrics/vms?old_names=false"] {
        assert_eq!(host.get(path).await.0, StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn samples_can_be_read_through_any_host() {
    let first = TestHost::with_new_site("h1").await;
    let second = TestHost::uninitialized("h2");
    assert_eq!(second.join(&first.create_token("join", 60_000).await).await.0, StatusCode::OK);
    let config = second.daemon.config();
    let mut ring = SampleRing::open(config.samples_dir(), config.samples.retention());
    for uptime_ms in [1000, 2000, 3000] {
        ring.append(&mut sample(uptime_ms)).unwrap();
    }
    let ids = async |host: &TestHost, query: &str| {
        let (status, body) = host.get(&format!("/v1/hosts/h2/samples{query}")).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        let samples = body["samples"].as_array().unwrap().iter();
        samples.map(|sample| sample["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    for host in [&first, &second] {
        let all = ids(host, "").await;
        assert_eq!(all[..3], [1000, 2000, 3000]);
        assert_eq!(ids(host, "?after=1000&limit=1").await, [2000]);
    }
    let rejected = first.get("/v1/hosts/h2/samples?afer=1").await;
    assert!(problem_message(&rejected).contains("afer"), "{rejected:?}");
    assert_eq!(first.get("/v1/hosts/h3/samples").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn no_secret_reaches_the_log_the_stream_or_the_snapshot() {
    let host = TestHost::with_new_site("h1").await;
    let text = host.create_token("join", 60_000).await;
    let secret = *hostd_api::JoinToken::from_text(&text).unwrap().secret.expose();
    let key = std::fs::read_to_string(host.daemon.config().identity_dir().join("ca.key")).unwrap();
    let key_line = key.lines().nth(1).unwrap().to_owned();
    let mut files = vec![host.daemon.config().raft_dir()];
    let mut searched = 0;
    while let Some(path) = files.pop() {
        if path.is_dir() {
            files.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let bytes = std::fs::read(&path).unwrap();
        searched += bytes.len();
        for needle in [&secret[..], text.as_bytes(), key_line.as_bytes()] {
            assert!(!bytes.windows(needle.len()).any(|window| window == needle), "{}", path.display());
        }
    }
    assert!(searched > 1000, "the log was searched");
}

#[tokio::test]
async fn rows_follow_changes() {
    let host = TestHost::with_new_site("h1").await;
    let request = Request::builder().uri("/v1/rows").body(Body::empty()).unwrap();
    let response = host.send(root_peer(), request).await;
    assert_eq!(response.headers()[header::CONTENT_TYPE], "text/event-stream");
    let mut body = response.into_body().into_data_stream();
    let mut text = String::new();
    let mut read_until = async |what: &str| {
        while !text.contains(what) {
            let more = tokio::time::timeout(REQUEST_TIMEOUT, body.next())
                .await
                .expect("a frame")
                .expect("the stream continues")
                .unwrap();
            text.push_str(std::str::from_utf8(&more).unwrap());
        }
        std::mem::take(&mut text)
    };
    let whole = read_until("event: synced").await;
    assert!(whole.contains(r#""leads":true"#) && whole.contains(r#""can_write":true"#), "{whole}");
    assert_eq!(host.post("/v1/vms", WEB1).await.0, StatusCode::OK);
    let change = read_until("web1").await;
    assert!(change.contains("event: rows") && !change.contains(r#""site""#), "{change}");
    let rejected = host.get("/v1/rows?colour=blue").await;
    assert_eq!((rejected.0, problem_message(&rejected).contains("colour")), (StatusCode::BAD_REQUEST, true));
}

#[tokio::test]
async fn rows_of_a_past_moment_end_with_it() {
    let host = TestHost::with_new_site("h1").await;
    let (_, created) = host.post("/v1/vms", WEB1).await;
    let (status, deleted) = host.delete("/v1/vms/web1").await;
    assert_eq!(status, StatusCode::OK);
    let read = async |at: u64| {
        let request = Request::builder().uri(format!("/v1/rows?at={at}")).body(Body::empty()).unwrap();
        let body = axum::body::to_bytes(host.send(root_peer(), request).await.into_body(), 1 << 20);
        let bytes = tokio::time::timeout(REQUEST_TIMEOUT, body).await.expect("an end").unwrap();
        String::from_utf8(bytes.to_vec()).unwrap()
    };
    let (then, later) = (read(created["seq"].as_u64().unwrap()).await, read(deleted["seq"].as_u64().unwrap()).await);
    assert!(then.contains("web1") && !later.contains("web1"), "{then}{later}");
    assert!(then.lines().rev().any(|line| line == "event: synced"), "{then}");
    let rejected = host.get("/v1/rows?at=999999").await;
    assert_eq!(rejected.0, StatusCode::BAD_REQUEST, "{}", rejected.1);
}

#[tokio::test]
async fn actions_depend_on_the_callers_permissions() {
    let host = TestHost::with_new_site("h1").await;
    assert_eq!(host.post("/v1/vms", WEB1).await.0, StatusCode::OK);
    let (_, root) = host.get("/v1/vms/web1/actions").await;
    let start = &root["item"]["start"]["refused"];
    assert_eq!((&root["item"]["delete"], &root["item"]["shut_down"]), (&"possible".into(), &"pointless".into()));
    assert!(start.is_null() || start["params"]["name"] == "web1", "{start}");
    let viewer = host.create_token("viewer", 60_000).await;
    let bearer = format!("Bearer {viewer}");
    for path in ["/v1/vms/web1/actions", "/v1/hosts/h1/actions"] {
        let (status, actions) =
            host.request(anonymous_peer(), Method::GET, path, &[("authorization", &bearer)], "").await;
        assert_eq!(status, StatusCode::OK, "{actions}");
        let all = actions["item"].as_object().unwrap();
        assert!(all.values().all(|it| it["refused"]["status"] == 403), "{actions}");
    }
}
