//! Joins between real hosts over TLS and QUIC on loopback: which machines are admitted, and the errors for the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::{Method, StatusCode};
use hostd_api::{JoinToken, Secret};
use statemachine::HostId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::auth::Peer;
use crate::test_host::{REQUEST_TIMEOUT, TestHost, problem_message, root_peer};

const HOUR_MS: u64 = 60 * 60 * 1000;

/// Polls until the condition holds.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "{what}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_joins_with_one_token_and_sees_what_the_site_sees() {
    let first = TestHost::with_new_site("h1").await;
    let second = TestHost::uninitialized("h2");
    let token = first.create_token("join", HOUR_MS).await;
    let (status, membership) = second.join(&token).await;
    assert_eq!(status, StatusCode::OK, "{membership}");
    assert_eq!((membership["site_name"].as_str(), membership["host_name"].as_str()), (Some("lab"), Some("h2")));
    for host in [&first, &second] {
        let record = host.daemon.config().identity_dir().join("machine");
        assert!(record.exists(), "a clone of {} could not be detected", host.address());
    }

    // A write through the new host, read on the other.
    let (status, created) = second.post("/v1/vms", r#"{"name":"web1","spec":{"kernel":"/images/k"}}"#).await;
    assert_eq!(status, StatusCode::OK, "{created}");
    let (status, _) = first.get(&format!("/v1/vms/web1?min_seq={}", created["seq"])).await;
    assert_eq!(status, StatusCode::OK);

    until("both report the same digest at one seq", async || {
        let (_, digests) = second.get("/v1/state/digest").await;
        let hosts = digests["hosts"].as_array().unwrap();
        assert_eq!(hosts.len(), 2);
        hosts.iter().all(|host| host["digest"].is_object()) && hosts[0]["digest"] == hosts[1]["digest"]
    })
    .await;

    let again = second.join(&token).await;
    assert_eq!(
        (again.0, problem_message(&again).contains("belongs to site lab already")),
        (StatusCode::CONFLICT, true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_used_expired_revoked_altered_or_foreign_token_is_rejected() {
    let first = TestHost::with_new_site("h1").await;
    let used = first.create_token("join", HOUR_MS).await;
    let second = TestHost::uninitialized("h2");
    assert_eq!(second.join(&used).await.0, StatusCode::OK);
    let third = TestHost::uninitialized("h3");

    let expired = first.create_token("join", 1).await;
    let revoked = first.create_token("join", HOUR_MS).await;
    let (_, tokens) = first.get("/v1/tokens").await;
    let id = tokens["items"].as_array().unwrap().last().unwrap()["id"].clone();
    first.delete(&format!("/v1/tokens/{id}")).await;
    let admin = first.create_token("admin", HOUR_MS).await;
    let mut altered = first.create_token("join", HOUR_MS).await;
    let last = altered.pop().unwrap();
    altered.push(if last == 'A' { 'B' } else { 'A' });
    let mut forged = JoinToken::from_text(&used).unwrap();
    forged.secret = Secret::from_bytes([7; 32]);

    // A token of another site with this site's addresses: the pinned CA does not match.
    let elsewhere = TestHost::with_new_site("x1").await;
    let mut misdirected = JoinToken::from_text(&elsewhere.create_token("join", HOUR_MS).await).unwrap();
    misdirected.addresses = vec![first.address()];

    for (token, expected) in [
        (used.as_str(), "used by another host"),
        (&expired, "expired"),
        (&revoked, "revoked"),
        (&altered, "damaged"),
        (&admin, "API token"),
        (forged.to_text().expose(), "never issued it"),
        (misdirected.to_text().expose(), "not of the site that the token names"),
        ("hello", "not a token"),
    ] {
        let rejected = third.join(token).await;
        assert!(rejected.0.is_client_error() || rejected.0.is_server_error());
        let sentence = problem_message(&rejected);
        assert!(sentence.contains(expected), "{expected}: {sentence}");
        assert!(
            sentence.contains("token") && !sentence.contains(token),
            "must have a next step, but not the secret: {sentence}"
        );
    }
    assert!(third.daemon.member().is_none());
    // The rejected machine can still join with a valid token.
    assert_eq!(third.join(&first.create_token("join", HOUR_MS).await).await.0, StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_receiving_site_detects_a_foreign_token() {
    let (ours, theirs) = (TestHost::with_new_site("h1").await, TestHost::with_new_site("x1").await);
    let token = theirs.create_token("join", HOUR_MS).await;
    let key = consensus::pki::HostKey::generate().unwrap();
    let request = serde_json::json!({
        "token": token,
        "csr": key.signing_request().unwrap(),
        "candidate": {
            "name": "h2",
            "address": "192.0.2.2:7443",
            "public_key": key.fingerprint(),
            "facts": crate::facts::collect(ours.daemon.config(), None).unwrap(),
        },
    });
    let stranger = crate::test_host::anonymous_peer();
    let rejected = ours.request(stranger, Method::POST, "/v1/hosts/join", &[], &request.to_string()).await;
    assert_eq!(rejected.0, StatusCode::FORBIDDEN);
    assert!(problem_message(&rejected).contains("create a token on a host of this site"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_can_be_retried_with_the_same_key() {
    let first = TestHost::with_new_site("h1").await;
    let second = TestHost::uninitialized("h2");
    let token = hostd_api::SecretText::new(first.create_token("join", HOUR_MS).await);
    let clock = consensus::platform::Platform::real().clock;
    let one = super::join::request_join(second.daemon.config(), &clock, &token).await.unwrap();
    std::fs::remove_file(second.daemon.config().identity_dir().join("host.pem")).unwrap();
    let two = super::join::request_join(second.daemon.config(), &clock, &token).await.unwrap();
    assert_eq!(one.host(), two.host());
    assert_eq!(first.daemon.member().unwrap().current_fold().state.hosts.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_host_is_rejected_despite_a_valid_certificate() {
    let first = TestHost::with_new_site("h1").await;
    let second = TestHost::uninitialized("h2");
    let token = first.create_token("join", HOUR_MS).await;
    let (_, membership) = second.join(&token).await;
    let host = HostId(membership["host"].as_u64().unwrap());
    let certified = Peer::Remote { address: "192.0.2.2:1".parse().unwrap(), host: Some(host) };
    assert_eq!(first.request(certified, Method::GET, "/v1/vms", &[], "").await.0, StatusCode::OK);

    assert_eq!(first.post("/v1/hosts/h2/maintenance", "").await.0, StatusCode::OK);
    let (status, removed) = first.delete("/v1/hosts/h2").await;
    assert_eq!(status, StatusCode::OK, "{removed}");
    let rejected = first.request(certified, Method::GET, "/v1/vms", &[], "").await;
    assert_eq!(rejected.0, StatusCode::FORBIDDEN);
    let sentence = problem_message(&rejected);
    assert!(sentence.contains("was removed from this site at seq") && sentence.contains("new token"), "{sentence}");

    // Over its own TLS connection, too.
    let identity = second.daemon.member().unwrap().identity().clone();
    let fold = first.daemon.member().unwrap().current_fold();
    let clients = crate::peer::PeerClients::new(identity);
    let problem = clients.get_json::<serde_json::Value>(&fold, HostId(1), "/v1/hosts").await.unwrap_err();
    assert!(problem.detail.contains("was removed from this site"), "{problem:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_from_a_host_share_a_connection_and_survive_its_loss() {
    let host = TestHost::with_new_site("h1").await;
    let (member, address) = (host.daemon.member().unwrap(), host.address());
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut fold = statemachine::Fold::clone(&member.current_fold());
    let mut relayed = fold.state.hosts.get(&HostId(1)).unwrap().clone();
    relayed.address = relay.local_addr().unwrap().to_string();
    fold.state.hosts.insert(HostId(1), relayed);
    let (accepted, reboot) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let (count, rebooted) = (accepted.clone(), reboot.clone());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = relay.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            let (mut server, rebooted) = (TcpStream::connect(&address).await.unwrap(), rebooted.clone());
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    // As after a reboot, the client notices only when it sends the next request.
                    () = rebooted.notified() => drop(client.peek(&mut [0]).await),
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    let read = async || member.peers().get_json::<serde_json::Value>(&fold, HostId(1), "/v1/hosts").await.unwrap();
    for _ in 0..20 {
        read().await;
    }
    // A request may start before the previous connection is back in the pool.
    assert!(accepted.load(Ordering::SeqCst) <= 4, "{accepted:?} connections");
    reboot.notify_waiters();
    assert_eq!(read().await["items"][0]["name"], "h1");
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_for_the_only_host_keeps_its_disks() {
    let host = TestHost::with_new_site("h1").await;
    let repeated = problem_message(&host.post("/v1/init", r#"{"name":"lab"}"#).await);
    assert!(repeated.contains("`quorate leave`, which keeps the disks"), "{repeated}");
    let rejected = problem_message(&host.post("/v1/leave", "").await);
    let state = format!("only `identity`, `raft` and `marks` in {}", host.daemon.config().data_dir.display());
    assert!(rejected.contains(&state), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_never_received_the_log_can_leave() {
    let (first, second) = (TestHost::with_new_site("h1").await, TestHost::uninitialized("h2"));
    let clock = consensus::platform::Platform::real().clock;
    // The second round must not collide with the state that the first has set aside.
    for is_site_reachable in [true, false] {
        let token = hostd_api::SecretText::new(first.create_token("join", HOUR_MS).await);
        super::join::request_join(second.daemon.config(), &clock, &token).await.unwrap();
        first.post("/v1/hosts/h2/maintenance", "").await;
        assert_eq!(first.delete("/v1/hosts/h2").await.0, StatusCode::OK);
        if !is_site_reachable {
            first.daemon.host().unwrap().stop().await;
        }
        second.daemon.resume().await.unwrap();
        until("the host leaves", async || second.post("/v1/leave", "").await.0 == StatusCode::OK).await;
        assert!(second.daemon.member().is_none() && !second.daemon.config().identity_dir().exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_leaves_can_join_again() {
    let first = TestHost::with_new_site("h1").await;
    let second = TestHost::uninitialized("h2");
    assert_eq!(second.join(&first.create_token("join", HOUR_MS).await).await.0, StatusCode::OK);
    let rejected = second.request(root_peer(), Method::POST, "/v1/leave", &[], "").await;
    assert!(problem_message(&rejected).contains("maintenance first"));
    second.post("/v1/hosts/h2/maintenance", "").await;
    let (status, response) = second.post("/v1/leave", "").await;
    assert_eq!(status, StatusCode::OK, "{response}");
    assert!(second.daemon.member().is_none());
    assert!(!second.daemon.config().identity_dir().exists());
    until("the host is removed from the site", async || first.get("/v1/hosts/h2").await.0 == StatusCode::NOT_FOUND)
        .await;
    let (status, again) = second.join(&first.create_token("join", HOUR_MS).await).await;
    assert_eq!(status, StatusCode::OK, "{again}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_begins_a_site_before_its_daemon_has_started_is_not_started_twice() {
    let host = TestHost::with_new_site("h1").await;
    host.daemon.resume().await.expect("there is nothing left to do");
    assert_eq!(host.get("/v1/status").await.0, StatusCode::OK);
}
