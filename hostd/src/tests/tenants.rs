//! Every route of the API, as seen by a tenant of an isolated cluster and by the holder of a custom role.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::{Body, BodyDataStream};
use axum::http::{Method, Request, StatusCode};
use futures::StreamExt;
use serde_json::{Value, json};
use statemachine::state::Permission;

use crate::test_host::{REQUEST_TIMEOUT, TestHost, TestResponse, anonymous_peer, root_peer};

const UNUSED_ID: &str = "11111111-2222-4333-8444-555555555555";

struct Site(TestHost);

impl Site {
    /// Sends a request as root, and waits for its jobs.
    async fn set_up(&self, method: Method, path: &str, body: Value) -> Value {
        let (status, response) = self.0.request(root_peer(), method, path, &[], &body.to_string()).await;
        assert_eq!(status, StatusCode::OK, "{path}: {response}");
        self.wait_for_jobs().await;
        response
    }

    async fn wait_for_jobs(&self) {
        let mut fold = self.0.daemon.host().unwrap().member.node().watch_fold();
        tokio::time::timeout(REQUEST_TIMEOUT, fold.wait_for(|it| it.state.jobs.is_empty())).await.unwrap().unwrap();
    }

    /// Creates a user, and returns their `Authorization` header.
    async fn user(&self, name: &str) -> String {
        self.set_up(Method::PATCH, &format!("/v1/users/{name}"), json!({})).await;
        let created = self.set_up(Method::POST, &format!("/v1/users/{name}/tokens"), json!({"ttl_ms": 600_000})).await;
        format!("Bearer {}", created["token"].as_str().unwrap())
    }

    async fn grant(&self, user: &str, role: &str, scope: &str, object: Option<&str>) {
        let body = json!({"user": user, "role": role, "scope": scope, "object": object});
        self.set_up(Method::POST, "/v1/role-assignments", body).await;
    }

    async fn call(&self, bearer: &str, method: &str, path: &str, body: &Value) -> TestResponse {
        let method = method.to_uppercase().parse().unwrap();
        self.0.request(anonymous_peer(), method, path, &[("authorization", bearer)], &body.to_string()).await
    }

    /// The method and path of every operation, except those of sessions, which would sign the caller out.
    async fn routes(&self) -> Vec<(String, String)> {
        let (_, description) = self.0.get("/v1/openapi.json").await;
        let paths =
            description["paths"].as_object().unwrap().iter().filter(|(path, _)| !path.starts_with("/v1/session"));
        paths
            .flat_map(|(path, item)| item.as_object().unwrap().keys().map(move |method| (method.clone(), path.clone())))
            .collect()
    }

    /// Gives a user an isolated cluster and the shared domain. The user then creates a disk and a VM, and root a template.
    /// All of these have the user's name.
    async fn tenant(&self, name: &str) -> String {
        let bearer = self.user(name).await;
        self.set_up(Method::POST, "/v1/clusters", json!({"name": name, "isolated": true})).await;
        self.set_up(Method::PUT, &format!("/v1/clusters/{name}/quota"), json!({"vcpus": 4})).await;
        self.set_up(Method::POST, "/v1/security-groups", json!({"name": name})).await;
        self.grant(name, "admin", "cluster", Some(name)).await;
        self.grant(name, "operator", "storage", Some("shared")).await;
        let spec = json!({"machine": "q-bios-1", "disks": [{"id": "root", "path": format!("disk:{name}")}]});
        for (path, body) in [
            ("/v1/disks".to_owned(), json!({"name": name, "bytes": 1 << 20})),
            ("/v1/disks".to_owned(), json!({"name": format!("{name}-spare"), "bytes": 1 << 20})),
            ("/v1/vms".to_owned(), json!({"name": name, "spec": spec})),
            (format!("/v1/vms/{name}/snapshots"), json!({"name": name})),
        ] {
            let (status, response) = self.call(&bearer, "post", &path, &body).await;
            assert_eq!(status, StatusCode::OK, "{path}: {response}");
            self.wait_for_jobs().await;
        }
        self.set_up(Method::POST, "/v1/templates", json!({"name": name, "from": {"vm": name}})).await;
        self.grant(name, "operator", "template", Some(name)).await;
        bearer
    }

    async fn rows(&self, bearer: &str) -> BodyDataStream {
        let request = Request::get("/v1/rows").header("authorization", bearer).body(Body::empty()).unwrap();
        self.0.send(anonymous_peer(), request).await.into_body().into_data_stream()
    }
}

async fn read_until(stream: &mut BodyDataStream, end: &str) -> String {
    let mut text = String::new();
    while !text.contains(end) {
        text += str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap();
    }
    text
}

/// `path` with `name` for each parameter that `numbers` lacks.
fn fill(path: &str, name: &str, numbers: &[(&str, String)]) -> String {
    let parts = path.split('/').map(|part| match numbers.iter().find(|(key, _)| *key == part) {
        Some((_, value)) => value,
        None if part.starts_with('{') => name,
        None => part,
    });
    parts.collect::<Vec<_>>().join("/")
}

#[tokio::test]
async fn a_tenant_neither_sees_nor_changes_the_other_through_any_route() {
    let site = Site(TestHost::with_new_site("h1").await);
    let path = site.0.directory.path().join("shared");
    std::fs::create_dir(&path).unwrap();
    site.set_up(Method::POST, "/v1/storage", json!({"name": "shared", "place": {"shared": {"path": path}}})).await;
    let (ann, canary) = (site.tenant("ann").await, site.tenant("canary").await);
    for (name, grant) in [("canary", json!(["canary"])), ("common", json!(["ann", "canary"]))] {
        let body = json!({"add_devices": [{"host": "h1", "selector": {"usb_port": "99-1"}}], "grant": grant});
        site.set_up(Method::POST, &format!("/v1/device-mappings/{name}"), body).await;
    }
    let views = ["vms", "disks", "jobs", "templates", "clusters", "quotas", "vms/canary/snapshots", "device-mappings"];
    let seen_by_canary = async || {
        let mut items = Vec::new();
        for view in views {
            let (_, response) = site.call(&canary, "get", &format!("/v1/{view}"), &json!({})).await;
            items.push(response.get("items").unwrap_or(&response["item"]).clone());
        }
        items
    };
    let before = seen_by_canary().await;
    assert!(before.iter().all(|items| items.to_string().contains("canary")), "{before:#?}");

    // Requests name the objects by id, so the word can only come from the site.
    let id = |list: usize, key: &str| before[list][0][key].to_string().replace('"', "");
    let ids = [
        ("{vm}", id(0, "id")),
        ("{disk}", id(1, "id")),
        ("{job}", id(2, "id")),
        ("{task}", format!("job-{}", id(2, "id"))),
        ("{template}", id(3, "id")),
        ("{cluster}", id(4, "id")),
        ("{domain}", "shared".to_owned()),
        ("{host}", "h1".to_owned()),
        ("{port}", "22".to_owned()),
    ];
    let (vm, disk, template) = (id(0, "id"), id(1, "id"), id(3, "id"));
    let mut requests: Vec<(String, String, Value)> = site
        .routes()
        .await
        .into_iter()
        .filter(|(_, path)| path != "/v1/rows")
        .map(|(method, path)| (method, fill(&path, "x", &ids), json!({})))
        .collect();
    let cluster: u64 = id(4, "id").parse().unwrap();
    let writes = [
        (
            "patch",
            "/v1/vms/ann".to_owned(),
            json!({"plug": {"disks": [{"id": "d", "path": format!("disk:{disk}"), "read_only": true}]}}),
        ),
        (
            "patch",
            "/v1/vms/ann".to_owned(),
            json!({"plug": {"disks": [{"id": "d", "path": format!("disk:{}", before[1][1]["id"].as_str().unwrap())}]}}),
        ),
        ("patch", "/v1/vms/ann".to_owned(), json!({"spec": {"cdroms": [path.join("any")]}})),
        ("post", "/v1/vms/ann/run-once".to_owned(), json!({"cdroms": [format!("disk:{disk}")]})),
        ("patch", "/v1/vms/ann".to_owned(), json!({"spec": {"smbios": {"uuid": vm}}})),
        ("put", "/v1/vms/ann/cluster".to_owned(), json!({"cluster": cluster.to_string()})),
        (
            "post",
            "/v1/vms".to_owned(),
            json!({"name": "a", "cluster": cluster, "spec": {"machine": "q-bios-1", "cdroms": [""]}}),
        ),
        ("post", "/v1/clones".to_owned(), json!({"name": "a", "from": {"vm": vm}})),
        ("post", "/v1/clones".to_owned(), json!({"name": "a", "from": {"template": template}})),
        ("post", "/v1/disks".to_owned(), json!({"name": "a", "copy_of": disk})),
        ("post", "/v1/templates".to_owned(), json!({"name": "a", "from": {"vm": vm}})),
        ("patch", format!("/v1/disks/{disk}"), json!({"name": "a"})),
        ("post", format!("/v1/disks/{disk}/resize"), json!({"bytes": 4 << 20})),
        ("post", format!("/v1/disks/{disk}/move"), json!({"storage": "shared"})),
    ];
    for (method, path, body) in &writes {
        let (status, response) = site.call(&ann, method, path, body).await;
        let is_about_the_body = response.to_string().contains("invalid request body");
        assert!(status.is_client_error() && !is_about_the_body, "{method} {path} {body}: {response}");
    }
    requests.extend(writes.map(|(method, path, body)| (method.to_owned(), path, body)));
    requests.extend(
        ["name=*", "cluster=c*", "name!=ann"]
            .map(|search| ("get".to_owned(), format!("/v1/vms?search={search}"), json!({}))),
    );
    // The other tenant's objects must look like objects that do not exist.
    let unused =
        |text: &str| [&vm, &disk, &template].iter().fold(text.to_owned(), |text, id| text.replace(*id, UNUSED_ID));
    let mut revealing = Vec::new();
    for (method, path, body) in requests {
        let (_, response) = site.call(&ann, &method, &path, &body).await;
        assert!(!response.to_string().contains("canary"), "{method} {path}: {response}");
        let (other_path, other_body) = (unused(&path), unused(&body.to_string()).parse().unwrap());
        if (&other_path, &other_body) != (&path, &body) && body["spec"]["smbios"].is_null() {
            let (_, expected) = site.call(&ann, &method, &other_path, &other_body).await;
            if response["detail"].as_str().map(unused).as_deref() != expected["detail"].as_str() {
                revealing.push(format!("{method} {path} {body}: {response}, but for an unused ID {expected}"));
            }
        }
    }
    assert_eq!(revealing, [""; 0]);
    let (_, response) = site.call(&ann, "post", "/v1/vms/ann/start", &json!({"host": "h1"})).await;
    assert_eq!(response["detail"], "host h1 does not exist; see `quorate host list`");
    assert_eq!(seen_by_canary().await, before);

    let mut rows = site.rows(&ann).await;
    let first = read_until(&mut rows, "event: synced").await;
    for (bearer, name) in [(&canary, "canary"), (&ann, "ann")] {
        let body = json!({"name": format!("{name}-renamed")});
        assert_eq!(site.call(bearer, "patch", &format!("/v1/vms/{name}"), &body).await.0, StatusCode::OK);
    }
    let later = read_until(&mut rows, "ann-renamed").await;
    assert!(first.contains("ann") && !format!("{first}{later}").contains("canary"), "{first}{later}");
    for path in ["/metrics", "/v1/events?follow=false&from=oldest", "/v1/log", "/v1/state"] {
        assert_eq!(site.call(&ann, "get", path, &json!({})).await.0, StatusCode::FORBIDDEN, "{path}");
    }
}

#[tokio::test]
async fn each_permission_opens_only_its_own_routes() {
    let site = Site(TestHost::with_new_site("h1").await);
    site.set_up(Method::POST, "/v1/vms", json!({"name": "x", "spec": {"kernel": "/images/k"}})).await;
    let ann = site.user("ann").await;
    site.set_up(Method::POST, "/v1/custom-roles/own", json!({"permissions": ["vm.power"]})).await;
    site.grant("ann", "viewer", "site", None).await;
    let mut routes = site.routes().await;
    routes.retain(|(_, path)| !["/v1/rows", "/v1/events"].contains(&path.as_str()));
    // A route checks the permission before it reads the body, so this body reaches the check and changes nothing.
    let denied = async |routes: &[(String, String)]| {
        let mut denied = BTreeSet::new();
        for (method, path) in routes {
            let target = fill(path, "x", &[("{host}", "h1".to_owned()), ("{port}", "22".to_owned())]);
            let body = if path.ends_with("/agent/exec") {
                json!({"path": "/bin/id"})
            } else if path.ends_with("/agent/set-password") {
                json!({"user": "root", "password": "secret"})
            } else if path.ends_with("/list-ssh-keys") {
                json!({"user": "root"})
            } else if path.ends_with("-ssh-keys") {
                let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl9g";
                json!({"user": "root", "keys": [key]})
            } else if path.contains("/agent/") {
                json!({})
            } else {
                json!({"unknown": 1})
            };
            if site.call(&ann, method, &target, &body).await.0 == StatusCode::FORBIDDEN {
                denied.insert((method.clone(), path.clone()));
            }
        }
        denied
    };
    let to_viewer = denied(&routes).await;
    let closed: Vec<_> = to_viewer.iter().cloned().collect();
    site.grant("ann", "own", "site", None).await;
    let mut opened = BTreeMap::new();
    for (_, name, _) in Permission::ALL {
        site.set_up(Method::PATCH, "/v1/custom-roles/own", json!({"permissions": [name]})).await;
        let short = |(method, path): &(String, String)| {
            format!("{method} {}", path.replace("/v1/", "").replace("vms/{vm}/", ""))
        };
        opened.insert(name, to_viewer.difference(&denied(&closed).await).map(short).collect::<Vec<_>>().join(", "));
    }
    // The routes that create VMs and disks leave the check to the state machine, whose own tests cover them.
    let expected = [
        (
            "vm.power",
            "post agent/reboot, post pause, post reboot, post reset, post resume, post start, post stop, post suspend",
        ),
        ("vm.migrate", "post cancel-migration, post migrate"),
        ("vm.console", "get console, get picture, get rdp, get screen, get serial-log"),
        ("vm.connect", "get ports/{port}"),
        (
            "vm.agent",
            "get memory-dump, post agent/add-ssh-keys, post agent/exec, post agent/freeze, post agent/list-ssh-keys, \
             post agent/remove-ssh-keys, post agent/set-password, post agent/set-time, post agent/thaw, post agent/trim",
        ),
        (
            "vm.snapshot",
            "delete snapshot-schedule, delete snapshots/{snapshot}, delete snapshots/{snapshot}/disks/{disk}, \
             post snapshots, post snapshots/{snapshot}/restore, put snapshot-schedule",
        ),
        (
            "vm.edit",
            "patch vms/{vm}, patch annotations, patch metadata, patch nics/{nic}, post memory, post run-once, post update, \
             put disks/{device}/backup, put nics/{nic}/addresses, put nics/{nic}/link, put nics/{nic}/network",
        ),
        ("vm.create", ""),
        ("vm.delete", "delete vms/{vm}"),
        ("disk.manage", ""),
        ("template.manage", "post templates"),
        (
            "security-group.manage",
            "delete address-sets/{set}, delete security-groups/{group}, patch address-sets/{set}, \
             patch security-groups/{group}, patch security-groups/{group}/rules, post address-sets, \
             post security-groups",
        ),
        ("host.maintenance", "post hosts/{host}/activate, post hosts/{host}/call-back, post hosts/{host}/maintenance"),
        ("host.power", "post hosts/{host}/power"),
    ];
    assert_eq!(opened, expected.map(|(name, routes)| (name, routes.to_owned())).into());
}

#[tokio::test]
async fn a_tenant_reads_only_the_luns_of_its_vms_and_changes_none() {
    let site = Site(TestHost::with_new_site("h1").await);
    let (ann, none) = (site.user("ann").await, json!({}));
    for (name, wwid) in [("mine", "36001405aabbccdd"), ("theirs", "36001405aabbccde")] {
        site.set_up(Method::POST, "/v1/luns", json!({"name": name, "wwid": wwid})).await;
        let spec = json!({"machine": "q-bios-1", "disks": [{"id": "root", "path": format!("lun:{wwid}")}]});
        site.set_up(Method::POST, "/v1/vms", json!({"name": name, "spec": spec})).await;
    }
    site.grant("ann", "admin", "vm", Some("mine")).await;
    let (_, luns) = site.call(&ann, "get", "/v1/luns", &none).await;
    assert_eq!(luns["items"].as_array().unwrap().len(), 1, "{luns}");
    assert_eq!((&luns["items"][0]["name"], &luns["items"][0]["vms"]), (&json!("mine"), &json!(["mine"])));
    assert_eq!(site.call(&ann, "get", "/v1/luns/theirs", &none).await.0, StatusCode::NOT_FOUND);
    assert_eq!(site.call(&ann, "patch", "/v1/luns/mine", &json!({"name": "x"})).await.0, StatusCode::FORBIDDEN);
    assert_eq!(site.0.get("/v1/luns").await.1["items"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_tenant_reads_only_the_address_sets_of_its_groups_and_no_foreign_dropped_packets() {
    let site = Site(TestHost::with_new_site("h1").await);
    let (ann, none) = (site.user("ann").await, json!({}));
    site.set_up(Method::POST, "/v1/projects", json!({"name": "shop"})).await;
    site.grant("ann", "admin", "project", Some("shop")).await;
    assert_eq!(site.call(&ann, "post", "/v1/security-groups", &json!({"name": "own"})).await.0, StatusCode::OK);
    site.set_up(Method::POST, "/v1/security-groups", json!({"name": "foreign"})).await;
    for (set, groups) in [("shared", &["own", "foreign"][..]), ("hidden", &["foreign"])] {
        site.set_up(Method::POST, "/v1/address-sets", json!({"name": set})).await;
        let rule = json!({"action": "deny", "traffic": {"direction": "in", "protocol": "any"}, "address_set": set});
        for group in groups {
            site.set_up(Method::PATCH, &format!("/v1/security-groups/{group}/rules"), json!({"add": [rule]})).await;
        }
    }
    let (_, sets) = site.call(&ann, "get", "/v1/address-sets", &none).await;
    assert_eq!(sets["items"], json!([{"name": "shared", "addresses": [], "groups": ["own"]}]));
    assert_eq!(site.call(&ann, "get", "/v1/address-sets/hidden", &none).await.0, StatusCode::NOT_FOUND);

    site.set_up(Method::POST, "/v1/vms", json!({"name": "x", "spec": {"kernel": "/images/k"}})).await;
    for (role, scope, object, expected) in [
        ("admin", "vm", Some("x"), "forbidden"),
        ("operator", "site", None, "forbidden"),
        ("admin", "cluster", Some("Default"), "not-running"),
    ] {
        site.grant("ann", role, scope, object).await;
        let (_, response) = site.call(&ann, "get", "/v1/vms/x/dropped-packets", &none).await;
        assert!(response["type"].as_str().unwrap().ends_with(expected), "{role} on {scope}: {response}");
    }
}
