//! What the other hosts accept from a witness, and what they send to it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Method, StatusCode};
use consensus::decider::{Leadership, ProposeError};
use consensus::pki::{ClientAuth, HostKey};
use consensus::transport::PeerKind;
use hostd_api::JoinToken;
use hostd_node::grants::wire::HEARTBEAT;
use hostd_node::peer::kind;
use serde_json::{Value, json};
use statemachine::HostId;
use statemachine::command::{Actor, Command, Request};
use statemachine::reasons::WITNESS_ONLY_VOTES;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::Instant;
use x509_parser::extensions::GeneralName;

use crate::auth::Peer;
use crate::member::Member;
use crate::test_host::{REQUEST_TIMEOUT, TestHost, anonymous_peer, problem_message};

/// One line for each route: its path, method and access rule.
const ROUTES: &str = include_str!("../../rest/tests/permissions.txt");

async fn join(first: &TestHost, name: &str, path: &str) -> TestHost {
    let (host, token) = (TestHost::uninitialized(name), first.create_token("join", 600_000).await);
    let (status, body) = host.post(path, &format!(r#"{{"token":"{token}"}}"#)).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    host
}

/// Sends a join request as a new machine does, but starts no host.
async fn request_join(host: &TestHost, token: &str, key: &HostKey, address: &str) -> (StatusCode, Value) {
    let facts = crate::facts::collect(host.daemon.config(), None).unwrap();
    let candidate = json!({"name": "new", "address": address, "public_key": key.fingerprint(), "facts": facts});
    let body = json!({"token": token, "csr": key.signing_request().unwrap(), "candidate": candidate}).to_string();
    host.request(anonymous_peer(), Method::POST, "/v1/hosts/join", &[], &body).await
}

/// The kinds of peer request that do not fail with `denial`, including numbers that are not assigned yet.
async fn passing_requests(from: &Member, to: HostId, denial: &str) -> Vec<PeerKind> {
    let mut passing = Vec::new();
    for request in (0x0100..0x0300).map(PeerKind) {
        let result = from.node().peer_call(to, request, Bytes::new(), REQUEST_TIMEOUT).await;
        if !result.is_err_and(|error| error.to_string().contains(denial)) {
            passing.push(request);
        }
    }
    passing
}

async fn next_poll(deadline: Instant, what: &str) {
    assert!(Instant::now() < deadline, "timed out waiting until {what}");
    tokio::time::sleep(Duration::from_millis(100)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_a_witness_opens_no_route_and_only_listed_peer_requests() {
    let first = TestHost::with_new_site("n1").await;
    let joined = join(&first, "w", "/v1/join-witness").await;
    let (host, witness) = (first.daemon.member().unwrap(), joined.daemon.member().unwrap());

    let peer = Peer::Remote { address: joined.address().parse().unwrap(), host: Some(witness.local_host_id()) };
    for line in ROUTES.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        // These rules ignore a client certificate.
        if matches!(fields[2], "Public" | "SignIn" | "LocalRoot") {
            continue;
        }
        let path: Vec<&str> = fields[0].split('/').map(|part| if part.starts_with('{') { "1" } else { part }).collect();
        let response = first.request(peer, fields[1].parse::<Method>().unwrap(), &path.join("/"), &[], "").await;
        assert_eq!(response.0, StatusCode::FORBIDDEN, "{line}: {}", response.1);
        assert!(problem_message(&response).contains(WITNESS_ONLY_VOTES), "{line}: {}", response.1);
    }

    let accepted = passing_requests(&witness, host.local_host_id(), WITNESS_ONLY_VOTES).await;
    assert_eq!(accepted, [HEARTBEAT, kind::RENEWAL, kind::HOST_NETWORK, kind::ADDRESS, kind::FAILING_TASKS]);
    let sent = passing_requests(&host, witness.local_host_id(), "is not sent").await;
    assert_eq!(sent, [HEARTBEAT, kind::HOST_NETWORK, kind::ADDRESS, kind::FAILING_TASKS]);

    // The leader takes the origin from the connection, whatever the request claims.
    first.create_token("admin", 600_000).await;
    let admin = host.current_fold().state.tokens.iter().map(|(id, _)| *id).max().unwrap();
    let command = Command::FencingSwitch { armed: false };
    let request = Request { actor: Actor::Token(admin), origin: host.local_host_id(), idempotency: None, command };
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let error = loop {
        match witness.node().propose(request.clone()).await.unwrap_err() {
            ProposeError::Rejected(rejection) => break rejection.to_string(),
            _ => next_poll(deadline, "the witness reaches the leader").await,
        }
    };
    assert!(error.contains(WITNESS_ONLY_VOTES), "{error}");

    let token = JoinToken::from_text(&first.create_token("join", 600_000).await).unwrap();
    assert_eq!(token.addresses, [first.address()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_that_leads_decides_nothing_gets_no_secret_and_hands_over() {
    let first = TestHost::with_new_site("n1").await;
    let second = join(&first, "n2", "/v1/join").await;
    let third = join(&first, "w", "/v1/join-witness").await;
    let [n1, n2, witness] = [&first, &second, &third].map(|host| host.daemon.member().unwrap());
    let token = first.create_token("join", 600_000).await;
    // Without its membership task, the witness stays the leader.
    third.daemon.host().unwrap().leader_tasks.shutdown();
    let (leadership, of_witness) = (n1.node().leadership(), witness.node().leadership());
    let witness_leads = || {
        *leadership.borrow() == (Leadership::Following { leader: Some(witness.local_host_id()) })
            && of_witness.borrow().ready_session().is_some()
    };
    let deadline = Instant::now() + 2 * REQUEST_TIMEOUT;
    while !witness_leads() {
        for host in [&n1, &n2] {
            // Fails on a follower, and until the witness is a voter.
            let _ = host.node().transfer_leader(witness.local_host_id()).await;
        }
        next_poll(deadline, "the witness leads").await;
    }

    let command = Command::HostMaintenance { host: witness.local_host_id() };
    for member in [&n1, &witness] {
        let origin = member.local_host_id();
        let request = Request { actor: Actor::Root(origin), origin, idempotency: None, command: command.clone() };
        assert_eq!(member.node().propose(request).await, Err(ProposeError::NoLeader));
    }
    let encrypted = hostd_node::power::secrets::encrypt_named(&n1, "webhook", "hook", "secret".to_owned()).await;
    let error = encrypted.map(drop).unwrap_err().detail_with_action();
    assert!(error.contains("is not sent"), "{error}");
    let rejected = request_join(&third, &token, &HostKey::generate().unwrap(), "127.0.0.2:1").await;
    assert!(problem_message(&rejected).contains("its leader is a witness"), "{rejected:?}");

    while n1.raft_view().leader.is_none_or(|leader| leader == witness.local_host_id()) {
        let _ = witness.node().reconcile_membership().await;
        next_poll(deadline, "a host leads").await;
    }
    n1.propose(Actor::Root(n1.local_host_id()), None, command).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_join_gets_a_certificate_only_for_the_recorded_address() {
    let first = TestHost::with_new_site("n1").await;
    let (token, key) = (first.create_token("join", 600_000).await, HostKey::generate().unwrap());
    // The leader replicates to the recorded address.
    let socket = std::net::UdpSocket::bind("127.0.0.2:0").unwrap();
    for address in [socket.local_addr().unwrap().to_string(), "127.0.0.3:1".to_owned()] {
        let (status, body) = request_join(&first, &token, &key, &address).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        let (_, pem) = x509_parser::pem::parse_x509_pem(body["certificate"].as_str().unwrap().as_bytes()).unwrap();
        let certificate = pem.parse_x509().unwrap();
        let names = certificate.subject_alternative_name().unwrap().unwrap().value;
        assert!(names.general_names.contains(&GeneralName::IPAddress(&[127, 0, 0, 2])), "{names:?}");
        assert!(!names.general_names.contains(&GeneralName::IPAddress(&[127, 0, 0, 3])), "{names:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_follows_no_redirect_of_another_host() {
    let first = TestHost::with_new_site("n1").await;
    let member = first.daemon.member().unwrap();
    let tls = member.identity().server_config(ClientAuth::Required, &[b"http/1.1"]).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut fold = statemachine::Fold::clone(&member.current_fold());
    fold.state.hosts.update(&member.local_host_id(), |host| host.address = listener.local_addr().unwrap().to_string());
    tokio::spawn(async move {
        for status in ["307 Temporary Redirect\r\nlocation: /target", "200 OK"] {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let mut headers = BufReader::new(&mut stream).lines();
            while headers.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 1\r\n\r\n7");
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
    });
    let peers = member.peers();
    peers.get_json::<u8>(&fold, member.local_host_id(), "/source").await.unwrap_err();
    assert_eq!(peers.get_json::<u8>(&fold, member.local_host_id(), "/target").await.unwrap(), 7);
}
