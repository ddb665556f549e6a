//! Tests of the client against a minimal fake hostd, over a real Unix socket.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hostd_api::Cursor;
use hostd_api::event::{EventsQuery, StartFrom, StreamPosition};
use hostd_api::problem::Code;
use hostd_api::vm::VmStart;
use serde_json::json;
use statemachine::{Seq, SiteId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::events::StreamItem;
use super::forward::{ForwardedRequest, Forwarder};
use super::*;

/// Serves one response per connection, in order, and records the requests.
struct FakeHostd {
    requests: Arc<Mutex<Vec<String>>>,
    socket: PathBuf,
    _directory: tempfile::TempDir,
}

impl FakeHostd {
    /// An empty response simulates a broken connection.
    fn with_responses(responses: Vec<String>) -> FakeHostd {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("hostd.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();
        tokio::spawn(async move {
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let request = read_request(&mut stream).await;
                let upgrades = request.contains("quorate-console");
                seen.lock().unwrap().push(request);
                stream.write_all(response.as_bytes()).await.unwrap();
                if upgrades {
                    let mut typed = [0; 3];
                    stream.read_exact(&mut typed).await.unwrap();
                    stream.write_all(&typed).await.unwrap();
                }
            }
        });
        FakeHostd { requests, socket, _directory: directory }
    }

    fn client(&self) -> Client {
        Client::new(&Options::Socket(self.socket.clone())).unwrap()
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

async fn read_request(stream: &mut UnixStream) -> String {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = header_of(head, "content-length").and_then(|value| value.parse().ok()).unwrap_or(0);
            if body.len() >= length {
                return text;
            }
        }
        assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0, "the request is truncated: {text}");
    }
}

fn header_of(request: &str, name: &str) -> Option<String> {
    let lines = request.lines().filter_map(|line| line.split_once(": "));
    lines.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned()).next()
}

fn response(status: u16, media_type: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\ncontent-type: {media_type}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    )
}

fn ok(body: &str) -> String {
    response(200, "application/json", body)
}

fn problem(code: Code) -> String {
    let problem = Problem::new(code, "no");
    response(problem.status, PROBLEM_MEDIA_TYPE, &serde_json::to_string(&problem).unwrap())
}

#[tokio::test]
async fn a_write_is_retried_with_the_same_key_until_a_leader_responds() {
    let responses = vec![problem(Code::NoLeader), String::new(), ok(r#"{"seq": 12, "id": null}"#)];
    let hostd = FakeHostd::with_responses(responses);
    let response = hostd.client().call(routes::vms_start("web1", &VmStart::default())).await.unwrap();
    assert_eq!(response.seq, Seq(12));
    let keys: Vec<_> = hostd.requests().iter().map(|request| header_of(request, IDEMPOTENCY_KEY_HEADER)).collect();
    assert_eq!(keys.len(), 3);
    assert!(keys[0].is_some() && keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

#[tokio::test]
async fn a_dry_run_marks_every_write_and_leaves_other_requests_alone() {
    let hostd = FakeHostd::with_responses(vec![ok(r#"{"seq": 12, "id": null}"#); 5]);
    let client = hostd.client().with_dry_run();
    let start = routes::vms_start("web1", &VmStart { host: Some("a".to_owned()) });
    assert!(matches!(client.call(start.clone()).await, Err(ClientError::DryRunResult(_))));
    assert!(matches!(client.call_once(start.clone()).await, Err(ClientError::DryRunResult(_))));
    assert!(matches!(client.call(routes::vms_delete("web1")).await, Err(ClientError::DryRunResult(_))));
    client.call_read_only(start).await.unwrap();
    client.call(routes::status().decode_as::<Value>()).await.unwrap();
    let body = |request: &String| serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap_or_default();
    let bodies: Vec<Value> = hostd.requests().iter().map(body).collect();
    let tried = json!({"host": "a", "dry_run": true});
    assert_eq!(bodies, [tried.clone(), tried, json!({"dry_run": true}), json!({"host": "a"}), Value::Null]);
}

#[tokio::test]
async fn a_busy_server_is_skipped_and_stays_a_transient_error() {
    let busy = FakeHostd::with_responses(vec![problem(Code::Busy); 2]);
    let idle = FakeHostd::with_responses(vec![ok("7")]);
    let absent = busy.socket.with_file_name("absent.sock");
    let client_of = |sockets: [&PathBuf; 3]| {
        let endpoints = sockets.into_iter().flat_map(|it| Client::new(&Options::Socket(it.clone())).unwrap().endpoints);
        Client { endpoints: endpoints.collect(), ..busy.client() }
    };
    let request = routes::status().decode_as::<u32>();
    let client = client_of([&absent, &busy.socket, &idle.socket]);
    assert_eq!(client.call_once(request.clone()).await.unwrap(), 7);
    let client = client_of([&absent, &busy.socket, &absent]);
    let error = client.call_once(request).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
}

#[tokio::test]
async fn a_rejection_is_final_and_keeps_its_message() {
    let hostd = FakeHostd::with_responses(vec![problem(Code::NotFound)]);
    let error = hostd.client().call(routes::vms_show("web1")).await.unwrap_err();
    assert!(error.is_not_found(), "{error}");
    assert_eq!(error.to_string(), "no");
}

#[tokio::test]
async fn names_are_escaped_and_never_become_another_path() {
    let hostd = FakeHostd::with_responses(vec![problem(Code::NotFound)]);
    let _ = hostd.client().call(routes::vms_show("../hosts/1?x#y").min_seq(Seq(7))).await;
    let request = hostd.requests().remove(0);
    assert!(request.starts_with("GET /v1/vms/..%2Fhosts%2F1%3Fx%23y?min_seq=7 HTTP/1.1\r\n"), "{request}");
}

#[tokio::test]
async fn a_server_that_is_not_hostd_is_detected() {
    let hostd = FakeHostd::with_responses(vec![response(404, "text/html", "<h1>nginx</h1>")]);
    let error = hostd.client().call(routes::status()).await.unwrap_err();
    assert!(matches!(error, ClientError::UnexpectedResponse { status: 404, .. }), "{error}");
}

#[tokio::test]
async fn without_hostd_the_error_names_the_socket_and_the_next_step() {
    let options = Options::Socket("/nonexistent/hostd.sock".into());
    let error = Client::new(&options).unwrap().call(routes::status()).await.unwrap_err();
    assert!(error.is_unreachable());
    let message = error.to_string();
    assert!(message.contains("/nonexistent/hostd.sock") && message.contains("systemctl start hostd"), "{message}");
}

fn sse(frames: &[(&str, String)]) -> String {
    let body: String = frames.iter().map(|(name, data)| format!("event: {name}\ndata: {data}\n\n")).collect();
    response(200, "text/event-stream", &body)
}

fn mark(seq: u64) -> String {
    serde_json::to_string(&StreamPosition::after(SiteId::default(), Seq(seq))).unwrap()
}

#[tokio::test]
async fn a_broken_stream_resumes_after_its_last_item() {
    let overflow = serde_json::to_string(&Problem::new(Code::Overflow, "too slow")).unwrap();
    let responses = vec![
        sse(&[("bookmark", mark(4))]),
        sse(&[("bookmark", mark(9)), ("closed", overflow)]),
        sse(&[("kind of a newer version", "1".into()), ("end", mark(11))]),
    ];
    let hostd = FakeHostd::with_responses(responses);
    let client = hostd.client();
    let query = EventsQuery { from: Some(StartFrom::Oldest), ..Default::default() };
    let mut stream = client.events(query).await.unwrap();
    let mut seqs = Vec::new();
    while let Some(item) = stream.next().await.unwrap() {
        match item {
            StreamItem::Bookmark(mark) | StreamItem::End(mark) => seqs.push(mark.seq.0),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(seqs, [4, 9, 11]);
    let requests = hostd.requests();
    assert!(requests[0].starts_with("GET /v1/events?from=oldest HTTP"), "{}", requests[0]);
    for (request, seq) in requests[1..].iter().zip([4, 9]) {
        let cursor = Cursor::after_batch(SiteId::default(), Seq(seq));
        assert!(request.starts_with(&format!("GET /v1/events?after={cursor} HTTP")), "{request}");
    }
}

#[tokio::test]
async fn a_trimmed_cursor_ends_the_stream_with_the_reason() {
    let hostd = FakeHostd::with_responses(vec![problem(Code::CursorTrimmed)]);
    let error = hostd.client().events(EventsQuery::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Problem(problem) if problem.is(Code::CursorTrimmed)));
}

#[tokio::test]
async fn a_console_is_a_stream_of_bytes_both_ways() {
    let switching = "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: quorate-console\r\n\r\n";
    let hostd = FakeHostd::with_responses(vec![switching.to_owned()]);
    let mut console = hostd.client().open_console("web1").await.unwrap();
    console.write_all(b"ls\n").await.unwrap();
    let mut echoed = [0; 3];
    console.read_exact(&mut echoed).await.unwrap();
    assert_eq!(&echoed, b"ls\n");
}

fn forwarder(hosts: &[&FakeHostd]) -> Forwarder {
    let endpoints = hosts.iter().flat_map(|host| connect::endpoints(&Options::Socket(host.socket.clone())).unwrap());
    Forwarder::from_endpoints(endpoints.collect())
}

fn forwarded(method: Method, headers: &[(&'static str, &'static str)]) -> ForwardedRequest {
    let header = |(name, value): &(&'static str, &'static str)| {
        (header::HeaderName::from_static(name), header::HeaderValue::from_static(value))
    };
    ForwardedRequest {
        method,
        path: "/v1/vms/%C3%A4".to_owned(),
        query: Some("at=7".to_owned()),
        headers: headers.iter().map(header).collect(),
        body: Bytes::new(),
        with_token: true,
    }
}

#[tokio::test]
async fn forwarding_fails_over_to_the_next_host() {
    let ok = || response(200, "text/plain", "ok");
    // A host stops listening after its last response.
    let hosts = [FakeHostd::with_responses(vec![ok()]), FakeHostd::with_responses(vec![ok(), ok()])];
    let forwarder = forwarder(&[&hosts[0], &hosts[1]]);
    let mut by = Vec::new();
    for _ in 0..3 {
        by.push(forwarder.send(&forwarded(Method::GET, &[("accept", "text/plain")])).await.unwrap().endpoint_index);
    }
    assert_eq!(by, [0, 1, 1]);
    let requests = hosts[1].requests();
    assert!(
        requests[0].starts_with("GET /v1/vms/%C3%A4?at=7 HTTP/1.1\r\n") && requests[0].contains("accept: text/plain")
    );
    let lost = forwarder.send(&forwarded(Method::GET, &[])).await.unwrap_err();
    assert!(lost.is_unreachable(), "{lost}");
}

#[tokio::test]
async fn a_write_is_forwarded_again_only_with_a_key() {
    let broken = String::new;
    for (headers, is_repeated) in [(&[][..], false), (&[("idempotency-key", "k")][..], true)] {
        let hosts = [
            FakeHostd::with_responses(vec![broken()]),
            FakeHostd::with_responses(vec![response(200, "text/plain", "ok")]),
        ];
        let forwarder = forwarder(&[&hosts[0], &hosts[1]]);
        let result = forwarder.send(&forwarded(Method::POST, headers)).await;
        assert_eq!((result.is_ok(), hosts[1].requests().len()), (is_repeated, usize::from(is_repeated)));
    }
}
