//! Roles on pools, storage domains and templates, through the REST routes of a single-host site.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::test_host::{REQUEST_TIMEOUT, TestHost, TestResponse, anonymous_peer, problem_message, root_peer};

const MIB: u64 = 1 << 20;

/// The domains `gold` and `iron`, the VM `web` with its disk on `gold`, and the user `ann`, who has no role.
struct Site {
    host: TestHost,
    bearer: String,
}

#[track_caller]
fn assert_ok(response: TestResponse) -> Value {
    assert_eq!(response.0, StatusCode::OK, "{}", response.1);
    response.1
}

#[track_caller]
fn assert_needs(response: TestResponse, role: &str) {
    assert_eq!(response.0, StatusCode::FORBIDDEN, "{}", response.1);
    assert!(problem_message(&response).contains(&format!("needs the role {role}")), "{}", response.1);
}

impl Site {
    async fn new() -> Site {
        let host = TestHost::with_new_site("h1").await;
        assert_ok(host.request(root_peer(), Method::PATCH, "/v1/users/ann", &[], "{}").await);
        let token = assert_ok(host.post("/v1/users/ann/tokens", r#"{"ttl_ms":600000}"#).await);
        let site = Site { host, bearer: format!("Bearer {}", token["token"].as_str().unwrap()) };
        for name in ["gold", "iron"] {
            let path = site.host.directory.path().join(name);
            std::fs::create_dir(&path).unwrap();
            let domain = json!({"name": name, "place": {"local": {"host": 1, "path": path}}});
            site.root(Method::POST, "/v1/storage", domain).await;
        }
        site.root(Method::POST, "/v1/disks", json!({"name": "web", "bytes": MIB, "storage": "gold"})).await;
        let spec = json!({"kernel": "/k", "memory_mib": 64, "disks": [{"id": "root", "path": "disk:web"}]});
        site.root(Method::POST, "/v1/vms", json!({"name": "web", "spec": spec})).await;
        site
    }

    /// Sends a request that must succeed, and waits for its job.
    async fn root(&self, method: Method, path: &str, body: Value) {
        assert_ok(self.host.request(root_peer(), method, path, &[], &body.to_string()).await);
        self.wait_until(|state| state.jobs.is_empty()).await;
    }

    async fn wait_until(&self, condition: impl Fn(&statemachine::State) -> bool) {
        let host = self.host.daemon.host().unwrap();
        let mut changes = host.member.node().watch_fold();
        while !condition(&host.member.current_fold().state) {
            tokio::time::timeout(REQUEST_TIMEOUT, changes.changed()).await.expect("a change of the state").unwrap();
        }
    }

    /// `object` is a path such as `storage/gold`.
    async fn set_role(&self, object: &str, role: Option<&str>) {
        self.root(Method::PUT, &format!("/v1/{object}/roles"), json!({"user": "ann", "role": role})).await;
    }

    async fn create_template(&self, name: &str) {
        self.root(Method::POST, "/v1/templates", json!({"name": name, "from": {"vm": "web"}})).await;
    }

    async fn ann(&self, method: Method, path: &str, body: Value) -> TestResponse {
        self.host.request(anonymous_peer(), method, path, &[("authorization", &self.bearer)], &body.to_string()).await
    }

    /// Sends a request of `ann` that must succeed, and checks that she can follow its job.
    async fn run_job(&self, path: &str, body: Value) {
        let response = assert_ok(self.ann(Method::POST, path, body).await);
        self.wait_until(|state| state.jobs.is_empty()).await;
        let job = assert_ok(self.ann(Method::GET, &format!("/v1/jobs/{}", response["seq"]), json!({})).await);
        assert_eq!(job["item"]["status"], "done", "{job}");
    }

    /// The names in a list, as `ann` sees it.
    async fn names(&self, path: &str) -> Vec<String> {
        let list = assert_ok(self.ann(Method::GET, path, json!({})).await);
        list["items"].as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap().to_owned()).collect()
    }

    async fn items(&self, path: &str) -> Value {
        assert_ok(self.host.get(path).await)["items"].clone()
    }
}

#[tokio::test]
async fn a_cluster_admin_lists_domains_and_clusters_but_changes_no_domain() {
    let site = Site::new().await;
    assert_eq!(site.names("/v1/storage").await, [""; 0]);
    assert_eq!(site.ann(Method::GET, "/v1/storage/gold", json!({})).await.0, StatusCode::NOT_FOUND);
    site.root(Method::PUT, "/v1/roles", json!({"user": "ann", "cluster": "Default", "role": "admin"})).await;
    assert_eq!(site.names("/v1/storage").await, ["gold", "iron"]);
    assert_eq!(site.names("/v1/clusters").await, ["Default"]);
    assert_ok(site.ann(Method::GET, "/v1/storage/gold", json!({})).await);
    let renamed = site.ann(Method::PATCH, "/v1/storage/gold", json!({"name": "mine"})).await;
    assert_needs(renamed, "admin on the storage domain");
}

#[tokio::test]
async fn each_role_on_a_domain_adds_its_operations_on_that_domain_only() {
    let site = Site::new().await;
    let new_disk = |storage: &str| json!({"name": "data", "bytes": MIB, "storage": storage});
    site.set_role("storage/gold", Some("viewer")).await;
    assert_eq!(site.names("/v1/storage").await, ["gold"]);
    assert_eq!(site.names("/v1/disks").await, ["web"]);
    assert_eq!(
        assert_ok(site.ann(Method::GET, "/v1/disks/web", json!({})).await)["item"]["vms"],
        json!(["(hidden VM)"])
    );
    assert_needs(site.ann(Method::POST, "/v1/disks", new_disk("gold")).await, "operator on the storage domain");

    site.set_role("storage/gold", Some("operator")).await;
    assert_eq!(site.ann(Method::POST, "/v1/disks", new_disk("iron")).await.0, StatusCode::FORBIDDEN);
    site.run_job("/v1/disks", new_disk("gold")).await;
    assert_needs(site.ann(Method::DELETE, "/v1/disks/data", json!({})).await, "admin on the storage domain");

    site.set_role("storage/gold", Some("admin")).await;
    site.run_job("/v1/disks/web/resize", json!({"bytes": 2 * MIB})).await;
    assert_ok(site.ann(Method::PATCH, "/v1/storage/gold", json!({"warning_percent": 30})).await);
    for (method, path, body) in [
        (Method::PATCH, "/v1/storage/iron", json!({"warning_percent": 30})),
        (Method::PATCH, "/v1/storage/gold", json!({"phase": "detached"})),
        (Method::PATCH, "/v1/storage/gold", json!({"password": "secret"})),
        (Method::DELETE, "/v1/storage/gold", json!({"force": true})),
        (Method::PUT, "/v1/storage/gold/roles", json!({"group": "friends", "role": "admin"})),
        (Method::GET, "/v1/disks/web/content", json!({})),
        (Method::POST, "/v1/disks/web/paths", json!({})),
        (Method::POST, "/v1/disks", json!({"name": "copy", "copy_of": "web", "storage": "gold"})),
        (Method::POST, "/v1/disks/data/move", json!({"storage": "iron"})),
    ] {
        let response = site.ann(method, path, body).await;
        assert_eq!(response.0, StatusCode::FORBIDDEN, "{path}: {}", response.1);
    }

    site.set_role("storage/iron", Some("admin")).await;
    site.run_job("/v1/disks/data/move", json!({"storage": "iron"})).await;
    site.set_role("storage/gold", None).await;
    assert_eq!(site.names("/v1/disks").await, ["data"]);
    let role = json!({
        "role": "admin", "user": "ann@local", "group": null, "storage": "iron", "template": null, "pool": null
    });
    assert_eq!(site.items("/v1/storage/iron/roles").await, json!([role]));
    assert_eq!(site.items("/v1/storage/gold/roles").await, json!([]));
    assert_eq!(site.items("/v1/roles").await, json!([]), "a released client would read it as a role on the site");
}

#[tokio::test]
async fn a_template_operator_creates_a_vm_and_becomes_its_admin() {
    let site = Site::new().await;
    for name in ["base", "private"] {
        site.create_template(name).await;
    }
    let clone = |template: &str, spec: Value| json!({"name": "dev", "from": {"template": template}, "spec": spec});
    let one_version =
        site.host.request(root_peer(), Method::PUT, "/v1/templates/base@1/roles", &[], r#"{"user":"ann"}"#).await;
    assert!(problem_message(&one_version).contains("all versions"), "{one_version:?}");
    site.set_role("templates/base", Some("viewer")).await;
    assert_eq!(site.names("/v1/templates").await, ["base"]);
    assert_needs(site.ann(Method::POST, "/v1/clones", clone("base", json!({}))).await, "operator on the template");

    site.set_role("templates/base", Some("operator")).await;
    for body in [clone("private", json!({})), clone("base", json!({"kernel": "/other"}))] {
        assert_needs(site.ann(Method::POST, "/v1/clones", body).await, "admin on the cluster");
    }
    site.run_job("/v1/clones", clone("base", json!({"memory_mib": 128}))).await;
    assert_eq!(site.names("/v1/vms").await, ["dev"]);
    assert_ok(site.ann(Method::DELETE, "/v1/vms/dev", json!({})).await);
    assert_needs(site.ann(Method::DELETE, "/v1/templates/base", json!({})).await, "admin on the template");

    site.set_role("templates/base", Some("admin")).await;
    assert_eq!(site.items("/v1/templates/base/roles").await[0]["template"], "base");
    assert_ok(site.ann(Method::DELETE, "/v1/templates/base", json!({})).await);
    site.create_template("base").await;
    assert_eq!(site.items("/v1/storage-roles").await, json!([]));
}

#[tokio::test]
async fn a_pool_operator_takes_one_vm_and_the_role_ends_with_the_pool() {
    let site = Site::new().await;
    site.create_template("base").await;
    let pool = || json!({"template": "base", "size": 2});
    site.root(Method::PUT, "/v1/pools/lab", pool()).await;
    site.wait_until(|state| state.pool_members.len() == 2 && state.jobs.is_empty()).await;
    assert_eq!(site.names("/v1/pools").await, [""; 0]);
    site.set_role("pools/lab", Some("viewer")).await;
    assert_eq!(site.names("/v1/pools").await, ["lab"]);
    assert_needs(site.ann(Method::POST, "/v1/pools/lab/take", json!({})).await, "operator on the pool");

    site.set_role("pools/lab", Some("operator")).await;
    let role = json!({"pool": "lab", "role": "operator", "user": "ann@local", "group": null});
    assert_eq!(site.items("/v1/pools/lab/roles").await, json!([role]));
    assert_eq!(site.items("/v1/storage-roles").await[0]["pool"], "lab");
    let first = assert_ok(site.ann(Method::POST, "/v1/pools/lab/take", json!({})).await);
    let taken = site.names("/v1/vms").await;
    assert_eq!(taken.len(), 1, "{taken:?}");
    let vm = assert_ok(site.ann(Method::GET, &format!("/v1/vms/{}", taken[0]), json!({})).await);
    assert_eq!(vm["item"]["id"], first["id"]);
    assert_needs(site.ann(Method::PUT, "/v1/pools/lab", pool()).await, "admin on the site");

    site.root(Method::DELETE, "/v1/pools/lab", json!({})).await;
    site.root(Method::PUT, "/v1/pools/lab", pool()).await;
    assert_eq!(site.items("/v1/pools/lab/roles").await, json!([]));
}
