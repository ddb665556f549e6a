//! Users over a real single-host site. Directories are real ones too, in `portal/tests/people.test.ts`.

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use futures::StreamExt;
use hostd_api::snapshot::StateSnapshot;
use serde_json::json;
use statemachine::HostId;
use statemachine::command::Actor;
use statemachine::state::{RememberedKey, Sealed};

use crate::test_host::{Answered, TestHost, root, sentence, stranger};

/// A site with the VMs `mine` and `theirs`, and the bearer of a token of `ann`, who has this role on the first.
async fn site(role: &str) -> (TestHost, String) {
    let host = TestHost::first("h1").await;
    for name in ["mine", "theirs"] {
        host.post("/v1/vms", &json!({"name": name, "spec": {"kernel": "/images/k"}}).to_string()).await;
    }
    host.ask(root(), Method::PATCH, "/v1/users/ann", &[], "{}").await;
    host.ask(root(), Method::PUT, "/v1/roles", &[], &json!({"user": "ann", "vm": "mine", "role": role}).to_string())
        .await;
    let (_, created) = host.post("/v1/users/ann/tokens", r#"{"ttl_ms":600000}"#).await;
    (host, format!("Bearer {}", created["token"].as_str().unwrap()))
}

async fn ask((host, bearer): &(TestHost, String), method: Method, path: &str, body: &str) -> Answered {
    host.ask(stranger(), method, path, &[("authorization", bearer)], body).await
}

#[tokio::test]
async fn of_all_operations_none_serves_the_owner_of_one_vm_what_is_not_hers() {
    let site = site("admin").await;
    let (_, description) = site.0.get("/v1/openapi.json").await;
    let mut not_refused = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys().filter(|_| !path.starts_with("/v1/session")) {
            let asked = path.replace("{vm}", "theirs").replace("{host}", "h1").replace(['{', '}'], "");
            let asked = asked.replace("/rows", "/rows?at=1");
            let body = if path.ends_with("log-level") { r#"{"level":"info","seconds":1}"# } else { "{}" };
            let answered = ask(&site, method.to_uppercase().parse().unwrap(), &asked, body).await;
            if path.contains("{vm}") {
                assert!(sentence(&answered).starts_with("no vm is called theirs"), "{method} {path}: {answered:?}");
            } else if answered.0 != StatusCode::FORBIDDEN {
                not_refused.push(format!("{method} {path}"));
            }
        }
    }
    let open = [
        "get /healthz",
        "post /v1/hosts/join",
        "get /v1/jobs",
        "get /v1/jobs/{job}",
        "get /v1/openapi.json",
        "get /v1/vms",
        "post /v1/vms",
    ];
    assert_eq!(not_refused, open);
    let job = format!("/v1/jobs/{}", site.0.post("/v1/disks", r#"{"name":"theirs","bytes":1048576}"#).await.1["seq"]);
    assert_eq!(site.0.get(&job).await.0, StatusCode::OK);
    assert_eq!(ask(&site, Method::GET, &job, "").await.0, StatusCode::NOT_FOUND);
    assert_eq!(ask(&site, Method::GET, "/v1/jobs", "").await.1["items"], json!([]));
    let created = ask(&site, Method::POST, "/v1/vms", r#"{"name":"a","spec":{"kernel":"/k"}}"#).await;
    assert!(sentence(&created).contains("admin on the cluster"), "{created:?}");
    let request = Request::get("/v1/rows").header("authorization", &site.1).body(Body::empty()).unwrap();
    let (mut frames, mut rows) = (site.0.send(stranger(), request).await.into_body().into_data_stream(), String::new());
    while !rows.contains("event: synced") {
        rows += str::from_utf8(&frames.next().await.unwrap().unwrap()).unwrap();
    }
    for shown in [rows, ask(&site, Method::GET, "/v1/vms", "").await.1.to_string()] {
        assert!(shown.contains("mine") && !shown.contains("theirs") && !shown.contains(&site.0.address()), "{shown}");
    }
}

#[tokio::test]
async fn the_owner_of_a_vm_changes_it_under_her_name_and_is_not_shown_its_past() {
    let site = site("admin").await;
    let then = site.0.get("/v1/vms").await.1["applied_seq"].clone();
    site.0.delete("/v1/vms/theirs").await;
    assert_eq!(ask(&site, Method::PATCH, "/v1/vms/mine", r#"{"name":"theirs"}"#).await.0, StatusCode::OK);
    assert_eq!(ask(&site, Method::GET, "/v1/vms/theirs", "").await.0, StatusCode::OK);
    assert_eq!(ask(&site, Method::GET, &format!("/v1/vms/theirs?at={then}"), "").await.0, StatusCode::FORBIDDEN);
    let (_, events) = site.0.get("/v1/events?follow=false&from=oldest&actor=user/Ann").await;
    assert!(
        events.as_str().unwrap().contains("VmRenamed") && events.as_str().unwrap().contains("192.0.2.1"),
        "{events}"
    );
}

#[tokio::test]
async fn who_may_look_at_a_vm_neither_sits_at_it_nor_runs_programs_in_it() {
    let site = site("viewer").await;
    for (method, path, body, role) in [
        (Method::GET, "console", "", "operator"),
        (Method::GET, "picture", "", "operator"),
        (Method::POST, "start", "", "operator"),
        (Method::POST, "agent/reboot", "{}", "operator"),
        (Method::POST, "agent/exec", r#"{"path":"/bin/id"}"#, "admin"),
    ] {
        let refused = ask(&site, method, &format!("/v1/vms/mine/{path}"), body).await;
        assert!(sentence(&refused).contains(&format!("the role {role} on the VM")), "{path}: {refused:?}");
    }
}

#[tokio::test]
async fn nothing_that_is_shown_or_remembered_helps_to_guess_a_password() {
    let host = TestHost::first("h1").await;
    for (key, password) in [("1", "the first password"), ("2", "the second password")] {
        let body = json!({ "password": password }).to_string();
        assert_eq!(
            host.ask(root(), Method::PATCH, "/v1/users/ann", &[("idempotency-key", key)], &body).await.0,
            StatusCode::OK
        );
    }
    let state = &host.daemon.host().unwrap().member.fold().state;
    let hash = |key| state.remembered.get(&RememberedKey::of(&Actor::Root(HostId(1)), key)).unwrap().body_hash;
    assert_eq!(hash("1"), hash("2"));
    let snapshot: StateSnapshot = serde_json::from_value(host.get("/v1/state").await.1).unwrap();
    assert_eq!(snapshot.entries.state().unwrap().users.values().next().unwrap().password, Some(Sealed::default()));
}
