//! The client against a scripted server. `tools/tests/cli/rust_client.rs` tests it against hostd.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::sync::mpsc;
use std::time::Duration;

use quorate_client::types::*;
use quorate_client::{Client, Error, EventStream, Json, StreamItem};
use serde_json::{Value, json};

const COMMITTED: &str = r#"{"seq":9,"id":null}"#;

struct MockServer {
    client: Client,
    requests: mpsc::Receiver<String>,
    _directory: tempfile::TempDir,
}

impl MockServer {
    /// Sends each response on its own connection, which it then closes.
    fn new(responses: Vec<String>) -> MockServer {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let (sender, requests) = mpsc::channel();
        std::thread::spawn(move || {
            for response in responses {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let mut request = String::new();
                while stream.read_line(&mut request).unwrap() > 2 {}
                let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
                sender.send(request).unwrap();
                stream.get_mut().write_all(response.as_bytes()).unwrap();
            }
        });
        MockServer { client: Client::unix(socket).unwrap(), requests, _directory: directory }
    }

    /// The path and query of each request so far.
    fn targets(&self) -> Vec<String> {
        self.requests.try_iter().map(|request| request.split(' ').nth(1).unwrap().to_owned()).collect()
    }
}

fn ok(body: impl std::fmt::Display) -> String {
    format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}")
}

fn problem(status: u16, code: &str) -> Value {
    json!({"type": format!("urn:quorate:problem:{code}"), "status": status, "title": "",
        "detail": "why", "action": "how"})
}

fn rejection(status: u16, code: &str, retry_after_s: u64) -> String {
    format!(
        "HTTP/1.1 {status} Error\r\nconnection: close\r\nretry-after: {retry_after_s}\r\n\r\n{}",
        problem(status, code)
    )
}

fn event(seq: u64, kind: &str, data: Value) -> String {
    let event = json!({"cursor": format!("c{seq}"), "seq": seq, "position": 0, "at": "", "entities": [], "actor": "",
        "origin": 1, "kind": kind, "data": data, "new_field": 1});
    format!("event: event\nid: c{seq}\ndata: {event}\n\n")
}

fn renamed(seq: u64) -> String {
    event(seq, "VmRenamed", json!({"vm": "1", "name": "web", "new_field": 1}))
}

fn mark(name: &str, seq: u64) -> String {
    format!("event: {name}\nid: c{seq}\ndata: {}\n\n", json!({"cursor": format!("c{seq}"), "seq": seq}))
}

async fn next_event(stream: &mut EventStream) -> EventData {
    let Some(StreamItem::Event(event)) = stream.next().await.unwrap() else { panic!("expected an event") };
    event.data
}

async fn remaining_seqs(mut stream: EventStream) -> Vec<u64> {
    let mut seqs = Vec::new();
    while let Some(item) = stream.next().await.unwrap() {
        if let StreamItem::Event(event) = item {
            seqs.push(event.seq);
        }
    }
    seqs
}

#[tokio::test]
async fn unknown_fields_are_ignored_and_unknown_statuses_are_kept() {
    for (text, status) in [("Frozen", VmStatus::Unknown(json!("Frozen"))), ("Unknown", VmStatus::ReportedUnknown)] {
        let item = json!({"vm": "1", "name": "web", "status": text, "new_field": {}});
        let server = MockServer::new(vec![ok(json!({"applied_seq": 1, "item": item, "new_field": 1}))]);
        assert_eq!(server.client.vms_explain_placement("web").send().await.unwrap().item.status, status);
        assert_eq!(status.to_json(), text);
    }
}

#[test]
fn only_an_unknown_tag_makes_a_variant_unknown() {
    let probe = json!({"icmp": {"address": "a"}});
    assert_eq!(Probe::from_json(&probe).unwrap(), Probe::Unknown(probe));
    let probe = json!({"new_field": 1, "tcp": {"address": "a"}});
    assert_eq!(Probe::from_json(&probe).unwrap(), Probe::Tcp(ProbeTcp::new("a")));
    for malformed in [json!({"tcp": {"address": 1}}), json!("tcp"), json!({"agent": 1}), json!({}), json!(1)] {
        assert!(Probe::from_json(&malformed).is_err(), "{malformed}");
    }
    let mut network = json!({"kind": "mesh", "hops": 3, "name": "n", "mtu": 1500, "problems": []});
    assert_eq!(NetworkView::from_json(&network).unwrap().to_json(), network);
    network["kind"] = json!("overlay");
    assert!(NetworkView::from_json(&network).is_err());
}

#[test]
fn absent_and_null_stay_distinct() {
    let mut patch = DomainPatch::new().warning_percent(5);
    patch.critical_bytes = Some(None);
    assert_eq!(patch.to_json(), json!({"warning_percent": 5, "critical_bytes": null}));
    assert_eq!(DomainPatch::from_json(&patch.to_json()).unwrap(), patch);
}

#[test]
fn debug_omits_secrets() {
    let client = Client::unix("unused").unwrap().with_token("hunter2\n").unwrap();
    let created = TokenCreated::from_json(&json!({"id": 1, "seq": 1, "expires": "", "token": "hunter2"})).unwrap();
    let printed = format!("{client:?} {created:?} {:?}", UserPatch::new().full_name("Alice").password("hunter2"));
    assert!(printed.contains("Alice") && !printed.contains("hunter2"), "{printed}");
}

#[test]
fn https_needs_an_https_url_and_a_ca() {
    assert!(Client::https(&["http://127.0.0.1"], b"").unwrap_err().to_string().contains("URL"));
    assert!(Client::https(&["https://127.0.0.1"], b"ca.pem").unwrap_err().to_string().contains("PEM"));
}

#[tokio::test]
async fn values_cannot_change_the_route_or_the_query() {
    let server = MockServer::new(vec![rejection(404, "not-found", 0)]);
    for name in ["", ".", ".."] {
        assert!(matches!(server.client.vms_snapshots_remove("web", name).send().await, Err(Error::InvalidArgument(_))));
    }
    let error = server.client.vms_explain_placement("a/b?%é").at("1+2&x=#").send().await.err().unwrap();
    assert_eq!((error.code(), error.to_string().as_str()), (Some("not-found"), "why; how"));
    assert_eq!(server.targets(), ["/v1/vms/a%2Fb%3F%25%C3%A9/why?at=1%2B2%26x%3D%23"]);
}

#[tokio::test]
async fn a_retry_repeats_the_key_and_the_body() {
    let truncated = "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{".to_owned();
    let failures = vec![rejection(503, "no-leader", 0), String::new(), truncated];
    let server = MockServer::new([failures, vec![ok(COMMITTED); 3]].concat());
    let start = || server.client.vms_start("web", &VmStart::new().host("n1"));
    for request in [start(), start(), start().idempotency_key("mine")] {
        assert_eq!(tokio::spawn(request.send()).await.unwrap().unwrap().seq, 9);
    }
    let requests: Vec<_> = server.requests.try_iter().collect();
    assert!(requests[0].ends_with(r#"{"host":"n1"}"#));
    assert_eq!(requests[..4], [requests[0].as_str(); 4]);
    assert_ne!(requests[4], requests[0], "each write has its own key");
    assert!(requests[5].contains("idempotency-key: mine\r\n"));
}

#[tokio::test]
async fn a_write_without_a_key_is_not_retried() {
    for failure in [rejection(503, "busy", 0), String::new()] {
        let server = MockServer::new(vec![failure, ok("{}")]);
        assert!(server.client.vms_agent_reboot("web", &EmptyBody::new()).send().await.is_err());
        assert_eq!(server.targets().len(), 1);
    }
}

#[tokio::test]
async fn retry_after_beyond_the_retry_timeout_ends_the_request() {
    let server = MockServer::new(vec![rejection(503, "busy", 20), ok(COMMITTED)]);
    let client = server.client.clone().with_retry_timeout(Duration::from_secs(10));
    assert_eq!(client.vms_delete("web").send().await.err().unwrap().code(), Some("busy"));
}

#[tokio::test]
async fn a_stream_continues_after_unknown_and_malformed_events() {
    let messages = [
        event(1, "VmFrozen", json!({"vm": "1"})),
        ": comment\r\n\r\nevent: notice\r\ndata: a\r\ndata:b\r\n\r\n".to_owned(),
        event(2, "VmRenamed", json!({"vm": "1"})),
        renamed(3),
    ];
    let server = MockServer::new(vec![ok(messages.concat())]);
    let mut stream = server.client.events_stream().from("oldest").send().await.unwrap();
    assert!(matches!(next_event(&mut stream).await, EventData::Unknown(it) if it == json!({"VmFrozen": {"vm": "1"}})));
    assert!(matches!(stream.next().await, Ok(Some(StreamItem::Unknown { data, .. })) if data == "a\nb"));
    assert!(matches!(stream.next().await, Err(Error::Decode(it)) if it.to_string().ends_with("$.data.VmRenamed.name")));
    assert!(matches!(next_event(&mut stream).await, EventData::VmRenamed(it) if it.name == "web"));
}

#[tokio::test]
async fn a_cut_stream_resumes_after_its_last_complete_message() {
    let server = MockServer::new(vec![
        ok(renamed(1) + renamed(2).strip_suffix('\n').unwrap()),
        rejection(409, "cursor-future", 0),
        ok(renamed(2) + &mark("bookmark", 5) + &renamed(6)[..40]),
        ok(renamed(6) + &format!("event: closed\nid: c6\ndata: {}\n\n", problem(429, "overflow"))),
        ok(renamed(7) + &mark("end", 7)),
    ]);
    let stream = server.client.events_stream().after_seq(0).kind("VmRenamed").send().await.unwrap();
    assert_eq!(tokio::spawn(remaining_seqs(stream)).await.unwrap(), [1, 2, 6, 7]);
    let starts = ["after_seq=0", "after=c1", "after=c1", "after=c5", "after=c6"];
    assert_eq!(server.targets(), starts.map(|start| format!("/v1/events?{start}&kind=VmRenamed")));
}

#[tokio::test]
async fn a_stream_from_now_has_no_gap_before_its_first_message() {
    let server = MockServer::new(vec![ok(mark("end", 4)), ok(""), ok(renamed(5) + &mark("end", 5))]);
    assert_eq!(remaining_seqs(server.client.events_stream().send().await.unwrap()).await, [5]);
    assert_eq!(server.targets(), ["/v1/events?follow=false", "/v1/events?after=c4", "/v1/events?after=c4"]);
}

#[tokio::test]
async fn a_stream_that_cannot_resume_fails() {
    let state = format!("event: state\ndata: {}\n\n", json!({"seq": 1, "entity": "", "kind": "New", "data": {}}));
    let trimmed = format!("event: closed\nid: c9\ndata: {}\n\n", problem(410, "cursor-trimmed"));
    let server = MockServer::new(vec![ok(&state), ok(state + &mark("synced", 1)), ok(trimmed)]);
    let mut stream = server.client.events_stream().from("state").send().await.unwrap();
    assert!(matches!(stream.next().await, Ok(Some(StreamItem::State(_)))));
    assert!(matches!(stream.next().await, Err(Error::SnapshotInterrupted)));

    let mut stream = server.client.events_stream().from("state").send().await.unwrap();
    stream.next().await.unwrap();
    assert!(matches!(stream.next().await, Ok(Some(StreamItem::Synced(_)))));
    assert_eq!(stream.next().await.err().unwrap().code(), Some("cursor-trimmed"));
    assert_eq!(stream.cursor(), Some("c1"), "only the program may skip the gap");
}
