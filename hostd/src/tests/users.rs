//! Users on a real single-host site. `portal/tests/users.test.ts` tests real directories.

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use futures::StreamExt;
use hostd_api::snapshot::StateSnapshot;
use serde_json::json;
use statemachine::HostId;
use statemachine::command::Actor;
use statemachine::state::{IdempotencyCacheKey, Sealed};

use crate::test_host::{REQUEST_TIMEOUT, TestHost, TestResponse, anonymous_peer, problem_message, root_peer};

/// A site with the VMs `mine` and `theirs`, and the bearer of a token of `ann`, who has this role on the first.
async fn site(role: &str) -> (TestHost, String) {
    let host = TestHost::with_new_site("h1").await;
    for name in ["mine", "theirs"] {
        host.post("/v1/vms", &json!({"name": name, "spec": {"kernel": "/images/k"}}).to_string()).await;
    }
    host.request(root_peer(), Method::PATCH, "/v1/users/ann", &[], "{}").await;
    host.request(
        root_peer(),
        Method::PUT,
        "/v1/roles",
        &[],
        &json!({"user": "ann", "vm": "mine", "role": role}).to_string(),
    )
    .await;
    let (_, created) = host.post("/v1/users/ann/tokens", r#"{"ttl_ms":600000}"#).await;
    (host, format!("Bearer {}", created["token"].as_str().unwrap()))
}

async fn call_as_ann((host, bearer): &(TestHost, String), method: Method, path: &str, body: &str) -> TestResponse {
    host.request(anonymous_peer(), method, path, &[("authorization", bearer)], body).await
}

#[tokio::test]
async fn no_operation_exposes_other_objects_to_the_owner_of_one_vm() {
    let site = site("admin").await;
    let (_, description) = site.0.get("/v1/openapi.json").await;
    let mut not_denied = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys().filter(|_| !path.starts_with("/v1/session")) {
            let target = path.replace("{vm}", "theirs").replace("{host}", "h1").replace(['{', '}'], "");
            let query = if path.contains("{backup}/file") { "?path=/" } else { "" };
            let target = target.replace("/rows", "/rows?at=1") + query;
            let body = if path.ends_with("log-level") { r#"{"level":"info","seconds":1}"# } else { "{}" };
            let result = call_as_ann(&site, method.to_uppercase().parse().unwrap(), &target, body).await;
            if path.contains("{vm}") {
                assert!(
                    problem_message(&result).starts_with("VM theirs does not exist"),
                    "{method} {path}: {result:?}"
                );
            } else if result.0 != StatusCode::FORBIDDEN {
                not_denied.push(format!("{method} {path}"));
            }
        }
    }
    let open = [
        "get /healthz",
        "get /v1/annotations",
        "post /v1/clones",
        "get /v1/clusters",
        "post /v1/clusters/{cluster}/clones",
        "get /v1/data-centers",
        "get /v1/device-mappings",
        "get /v1/disks",
        "get /v1/disks/{disk}",
        "get /v1/disks/{disk}/encryption",
        "post /v1/disks/{disk}/move",
        "post /v1/disks/{disk}/resize",
        "post /v1/hosts/join",
        "get /v1/instance-types",
        "get /v1/jobs",
        "get /v1/jobs/{job}",
        "post /v1/jobs/{job}/cancel",
        "get /v1/luns",
        "get /v1/luns/{lun}",
        "get /v1/openapi.json",
        "get /v1/pools",
        "get /v1/projects",
        "get /v1/projects/{project}",
        "get /v1/projects/{project}/objects",
        "get /v1/quotas",
        "get /v1/reason",
        "get /v1/search/vms",
        "get /v1/storage",
        "get /v1/storage/{domain}",
        "get /v1/tasks",
        "get /v1/tasks/{task}",
        "post /v1/tasks/{task}/cancel",
        "get /v1/templates",
        "get /v1/templates/{template}/devices",
        "get /v1/vms",
        "post /v1/vms",
    ];
    assert_eq!(not_denied, open);
    let job = format!("/v1/jobs/{}", site.0.post("/v1/disks", r#"{"name":"theirs","bytes":1048576}"#).await.1["seq"]);
    assert_eq!(site.0.get(&job).await.0, StatusCode::OK);
    assert_eq!(call_as_ann(&site, Method::GET, &job, "").await.0, StatusCode::NOT_FOUND);
    for path in ["/v1/annotations", "/v1/vms/theirs/annotations", "/v1/disks/theirs/annotations"] {
        assert_eq!(
            site.0.request(root_peer(), Method::PATCH, path, &[], r#"{"values":{"a":"b"}}"#).await.0,
            StatusCode::OK
        );
    }
    let lists = [
        "annotations",
        "clusters",
        "data-centers",
        "disks",
        "jobs",
        "pools",
        "projects",
        "quotas",
        "search/vms?search=theirs",
        "storage",
        "tasks",
        "templates",
    ];
    for list in lists.map(|list| format!("/v1/{list}")) {
        assert_eq!(call_as_ann(&site, Method::GET, &list, "").await.1["items"], json!([]), "{list}");
    }
    // The response must not depend on whether the name exists.
    for name in ["theirs", "nothing"] {
        assert_eq!(call_as_ann(&site, Method::GET, &format!("/v1/disks/{name}"), "").await.0, StatusCode::NOT_FOUND);
        for (method, path, body) in [
            (Method::POST, "/v1/clones".to_owned(), json!({"name": "a", "from": {"vm": name}})),
            (Method::POST, "/v1/clusters/Default/clones".to_owned(), json!({"name": "a", "from": {"vm": name}})),
            (Method::POST, "/v1/disks".to_owned(), json!({"name": "a", "copy_of": name})),
            (Method::POST, format!("/v1/disks/{name}/resize"), json!({"bytes": 2_097_152})),
            (Method::DELETE, format!("/v1/disks/{name}"), json!({})),
        ] {
            let response = call_as_ann(&site, method, &path, &body.to_string()).await;
            assert_eq!(response.0, StatusCode::FORBIDDEN, "{path}: {response:?}");
        }
    }
    let created = call_as_ann(&site, Method::POST, "/v1/vms", r#"{"name":"a","spec":{"kernel":"/k"}}"#).await;
    assert!(problem_message(&created).contains("admin on the cluster"), "{created:?}");
    let request = Request::get("/v1/rows").header("authorization", &site.1).body(Body::empty()).unwrap();
    let (mut frames, mut rows) =
        (site.0.send(anonymous_peer(), request).await.into_body().into_data_stream(), String::new());
    while !rows.contains("event: synced") {
        rows += str::from_utf8(&frames.next().await.unwrap().unwrap()).unwrap();
    }
    for shown in [rows, call_as_ann(&site, Method::GET, "/v1/vms", "").await.1.to_string()] {
        assert!(shown.contains("mine") && !shown.contains("theirs") && !shown.contains(&site.0.address()), "{shown}");
    }
}

#[tokio::test]
async fn the_owner_of_a_vm_changes_it_under_her_name_and_is_not_shown_its_past() {
    let site = site("admin").await;
    let then = site.0.get("/v1/vms").await.1["applied_seq"].clone();
    site.0.delete("/v1/vms/theirs").await;
    assert_eq!(call_as_ann(&site, Method::PATCH, "/v1/vms/mine", r#"{"name":"theirs"}"#).await.0, StatusCode::OK);
    assert_eq!(call_as_ann(&site, Method::GET, "/v1/vms/theirs", "").await.0, StatusCode::OK);
    assert_eq!(
        call_as_ann(&site, Method::GET, &format!("/v1/vms/theirs?at={then}"), "").await.0,
        StatusCode::FORBIDDEN
    );
    let (_, events) = site.0.get("/v1/events?follow=false&from=oldest&actor=user/Ann").await;
    assert!(
        events.as_str().unwrap().contains("VmRenamed") && events.as_str().unwrap().contains("192.0.2.1"),
        "{events}"
    );
}

#[tokio::test]
async fn a_vm_viewer_has_no_console_or_exec_access() {
    let site = site("viewer").await;
    for (method, path, body, role) in [
        (Method::GET, "console", "", "operator"),
        (Method::GET, "picture", "", "operator"),
        (Method::POST, "start", "", "operator"),
        (Method::POST, "agent/reboot", "{}", "operator"),
        (Method::POST, "agent/exec", r#"{"path":"/bin/id"}"#, "admin"),
        (Method::POST, "agent/set-password", r#"{"user":"root","password":"secret"}"#, "admin"),
        (Method::POST, "agent/list-ssh-keys", r#"{"user":"root"}"#, "admin"),
        (Method::POST, "agent/trim", "{}", "admin"),
        (Method::GET, "memory-dump", "", "admin"),
        (Method::GET, "serial-log", "", "operator"),
        (Method::GET, "rdp", "", "operator"),
    ] {
        let rejected = call_as_ann(&site, method, &format!("/v1/vms/mine/{path}"), body).await;
        assert!(problem_message(&rejected).contains(&format!("the role {role} on the VM")), "{path}: {rejected:?}");
    }
}

#[tokio::test]
async fn the_serial_log_of_a_former_owner_needs_a_site_role() {
    let site = site("operator").await;
    let host = &site.0;
    host.post("/v1/projects", r#"{"name":"shop","clusters":["Default"]}"#).await;
    let (status, assigned) = host.post("/v1/projects/shop/objects", r#"{"kind":"vm","name":"mine"}"#).await;
    assert_eq!(status, StatusCode::OK, "{assigned}");
    host.request(root_peer(), Method::PUT, "/v1/roles", &[], r#"{"user":"ann","vm":"mine","role":"operator"}"#).await;
    let (seq, (_, vm)) = (assigned["seq"].as_u64().unwrap(), host.get("/v1/vms/mine").await);
    let directory = host.daemon.config().data_dir.join("serial").join(vm["item"]["id"].as_str().unwrap());
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join((seq - 1).to_string()), "former").unwrap();
    std::fs::write(directory.join((seq + 1).to_string()), "\x1b[2Jcurrent\r\n").unwrap();
    let former = json!({"seq": seq - 1, "host_name": "h1", "text": "former"});
    let current = json!({"seq": seq + 1, "host_name": "h1", "text": "current\n"});
    let path = "/v1/vms/mine/serial-log";
    assert_eq!(host.get(path).await.1["segments"], json!([former, current]));
    assert_eq!(call_as_ann(&site, Method::GET, path, "").await.1["segments"], json!([current]));
}

#[tokio::test]
async fn no_exposed_or_stored_hash_helps_to_guess_a_password() {
    let host = TestHost::with_new_site("h1").await;
    for (key, password) in [("1", "the first password"), ("2", "the second password")] {
        let body = json!({ "password": password }).to_string();
        assert_eq!(
            host.request(root_peer(), Method::PATCH, "/v1/users/ann", &[("idempotency-key", key)], &body).await.0,
            StatusCode::OK
        );
    }
    let state = &host.daemon.host().unwrap().member.current_fold().state;
    let hash =
        |key| state.idempotency_cache.get(&IdempotencyCacheKey::new(&Actor::Root(HostId(1)), key)).unwrap().body_hash;
    assert_eq!(hash("1"), hash("2"));
    let snapshot: StateSnapshot = serde_json::from_value(host.get("/v1/state").await.1).unwrap();
    assert_eq!(snapshot.entries.state().unwrap().users.values().next().unwrap().password, Some(Sealed::default()));
}

/// Waits for an event of `kind`, and returns all audit events up to then, one a line.
async fn audit_events(host: &TestHost, kind: &str) -> Vec<String> {
    let path = "/v1/events?follow=false&from=oldest&kind=RequestFailed,SignInFailed,AuditRecordsDropped";
    let mut fold = host.daemon.host().unwrap().member.node().watch_fold();
    loop {
        let (_, events) = host.get(path).await;
        let lines = events.as_str().unwrap_or_default().lines().filter(|line| line.contains(r#""kind":"#));
        let lines: Vec<String> = lines.map(str::to_owned).collect();
        if lines.iter().any(|line| line.contains(kind)) {
            return lines;
        }
        tokio::time::timeout(REQUEST_TIMEOUT, fold.changed()).await.expect("an audit event").unwrap();
    }
}

#[tokio::test]
async fn failed_writes_and_sign_ins_are_audited_without_secrets() {
    let site = site("viewer").await;
    let host = &site.0;
    assert_eq!(call_as_ann(&site, Method::POST, "/v1/vms/mine/start", "").await.0, StatusCode::FORBIDDEN);
    assert_eq!(call_as_ann(&site, Method::GET, "/v1/hosts", "").await.0, StatusCode::FORBIDDEN);
    assert_eq!(host.post("/v1/vms/nothing/start", r#"{"dry_run":true}"#).await.0, StatusCode::NOT_FOUND);
    let quoted = host.request(root_peer(), Method::PATCH, "/v1/users/ann", &[], r#"{"disabled":"hunter2"}"#).await;
    assert!(problem_message(&quoted).contains("hunter2"), "{quoted:?}");
    for user in ["hunter2", "ann"] {
        let body = json!({"directory": "local", "user": user, "password": "hunter2"}).to_string();
        let result = host.request(anonymous_peer(), Method::POST, "/v1/session/password", &[], &body).await;
        assert_eq!(result.0, StatusCode::UNAUTHORIZED);
    }
    host.delete("/v1/vms/last-request").await;

    let events = audit_events(host, "last-request").await;
    let expected: [&[&str]; 5] = [
        &["RequestFailed", "user/ann@local", "POST /v1/vms/mine/start", "the role operator", "192.0.2.1", "\"vm/"],
        &["RequestFailed", "root@host/1", "PATCH /v1/users/ann"],
        &["SignInFailed", r#""user":null"#, "192.0.2.1"],
        &["SignInFailed", "user/ann@local", "password is wrong"],
        &["RequestFailed", "DELETE /v1/vms/last-request"],
    ];
    assert_eq!(events.len(), expected.len(), "{events:#?}");
    for (event, parts) in events.iter().zip(expected) {
        assert!(parts.iter().all(|part| event.contains(*part)) && !event.contains("hunter2"), "{parts:?}: {event}");
    }
    assert_eq!(call_as_ann(&site, Method::GET, "/v1/events?follow=false", "").await.0, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_flood_of_failed_requests_leaves_a_few_records_and_a_count() {
    let host = TestHost::with_new_site("h1").await;
    for _ in 0..200 {
        assert_eq!(
            host.request(anonymous_peer(), Method::DELETE, "/v1/vms/web", &[], "").await.0,
            StatusCode::UNAUTHORIZED
        );
    }
    let events = audit_events(&host, "AuditRecordsDropped").await;
    assert_eq!(events.iter().filter(|event| event.contains("DELETE /v1/vms/{vm}")).count(), 20, "{events:#?}");
}
