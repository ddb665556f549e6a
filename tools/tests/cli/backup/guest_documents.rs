//! User data and unattend files: only those who may change a VM read them, and every copy keeps them.

use std::fs;

use serde_json::{Value, json};

use super::{add_repository, back_up, id_of};
use crate::access::user_options;
use crate::site::{Host, TestDir};

const MARKER: &str = "c4nary";
const MASK: &str = "******";
const USER_DATA: &str = "#cloud-config\nruncmd: [echo c4nary]\n";
const UNATTEND: &str = "<unattend><Password>c4nary</Password></unattend>";
const IGNITION: &str = r#"{"systemd":{"units":[{"name":"c4nary.service"}]}}"#;

fn documents(host: &Host, options: &str, vm: &str) -> Value {
    let spec = host.json(format!("{options} vm show {vm}").trim())["item"]["spec"].take();
    json!([spec["first_boot"]["user_data"], spec["unattend"]])
}

/// The documented `GET` routes whose parameters are all in `values`.
fn readable_paths(dir: &TestDir, values: &[(&str, &str)]) -> Vec<String> {
    let document = dir.sh("curl -sSf --unix-socket n1/run/hostd.sock http://host/v1/openapi.json");
    let document: Value = serde_json::from_str(&document).unwrap();
    let routes = document["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods.get("get").is_some());
    let filled = |path: &String| values.iter().fold(path.clone(), |path, (name, value)| path.replace(name, value));
    // Without a query, the event stream is empty and does not end.
    routes.map(|(path, _)| filled(path)).filter(|path| !path.contains('{') && path != "/v1/events").collect()
}

/// The responses of `paths` to the token in the file `user`. The time limit ends the streams.
fn read_as(dir: &TestDir, host: &Host, ovirt: &str, user: &str, paths: &[String]) -> Vec<String> {
    let address = host.json("host show n1")["item"]["address"].take();
    let read = |path: &String| {
        let (address, credentials) = match path.starts_with("/ovirt-engine") {
            true => (ovirt, format!("-u \"{user}:$(cat {user})\"")),
            false => (address.as_str().unwrap(), format!("-H \"Authorization: Bearer $(cat {user})\"")),
        };
        let url = format!("https://{address}{path}");
        dir.sh(&format!("curl -sN -m 3 --noproxy '*' --cacert n1/data/identity/ca.pem {credentials} '{url}' || true"))
    };
    paths.iter().map(read).collect()
}

#[test]
fn no_viewer_and_no_file_has_user_data_or_an_unattend_file() {
    let dir = TestDir::new();
    let (host, ovirt) = dir.site_with_ovirt("n1");
    for (name, text) in [("user-data", USER_DATA), ("unattend.xml", UNATTEND), ("config.ign", IGNITION)] {
        fs::write(dir.path(name), text).unwrap();
    }
    fs::write(dir.path("invalid"), format!("password: {MARKER}\n")).unwrap();
    add_repository(&dir, &host);
    host.ok("storage create one --shared ~/one");
    let create = "--size 1MiB --firmware bios --storage one";
    let before = host.json("vm list")["applied_seq"].take();
    host.ok(&format!("vm create web {create} --user-data user-data --unattend unattend.xml"));
    host.ok(&format!("vm create core {create} --user-data config.ign"));
    let why = host.try_to("vm set web --user-data invalid").unwrap_err();
    assert!(why.contains("#cloud-config") && !why.contains(MARKER), "{why}");
    host.when_idle("snapshot create web early");
    host.when_idle("vm clone web copy");
    host.when_idle("template create copy base");
    host.when_idle("vm create heir --template base");
    let backup = back_up(&host, "web");
    let (both, backup) = (json!([USER_DATA, UNATTEND]), id_of(&backup));

    let viewer = user_options(&dir, &host, "vera", "viewer");
    let operator = user_options(&dir, &host, "otto", "operator --vm web");
    let admin = user_options(&dir, &host, "ada", "admin --vm web");
    assert_eq!(documents(&host, &admin, "web"), both);
    for options in [&viewer, &operator] {
        assert_eq!(documents(&host, options, "web"), json!([MASK, MASK]));
    }
    let now = host.json("vm list")["applied_seq"].take();
    let values =
        [("{vm}", "web"), ("{template}", "base"), ("{host}", "n1"), ("{repository}", "vault"), ("{backup}", backup)];
    let routes = readable_paths(&dir, &values);
    assert!(routes.len() > 80, "{routes:?}");
    let with_documents = [
        "/v1/vms".to_owned(),
        "/v1/events?follow=false&from=oldest".to_owned(),
        "/v1/events?follow=false&from=state".to_owned(),
        format!("/v1/vms/web?at={now}"),
        "/ovirt-engine/api/vms?all_content=true".to_owned(),
    ];
    let paths = [with_documents.to_vec(), routes].concat();
    for (path, response) in paths.iter().zip(read_as(&dir, &host, &ovirt, "vera", &paths)) {
        assert!(!response.contains(MARKER) && !response.contains("!sealed:"), "{path}: {response}");
        assert!(response.contains(MASK) || !with_documents.contains(path), "{path}: {response}");
    }
    let changes = host.ok(&format!("{viewer} -o json site diff {before}"));
    assert!(changes.contains("heir") && !changes.contains(MARKER), "{changes}");

    // A client may send back what a list shows, but has no use for a ciphertext.
    let patch = |spec: Value| {
        fs::write(dir.path("patch.json"), json!({"spec": spec}).to_string()).unwrap();
        dir.sh("curl -so /dev/null -w '%{http_code}' --unix-socket n1/run/hostd.sock -X PATCH --json @patch.json \
                http://host/v1/vms/web")
    };
    assert_eq!(patch(json!({"first_boot": {"host_name": "www", "user_data": MASK}, "unattend": MASK})), "200");
    assert!(patch(json!({"unattend": "!sealed:AAAA:<unattend/>"})).starts_with('4'));
    host.ok(&format!("{admin} vm set web --hostname web1"));
    assert_eq!(documents(&host, "", "web"), both);
    host.ok("vm set web --no-cloud-init --no-unattend");
    host.when_idle("snapshot restore web early");
    host.when_idle(&format!("backup restore web --backup {backup} --as restored --storage one"));
    host.when_idle("vm export heir heir.ova");
    host.when_idle("import heir.ova --upload --name imported --storage one");
    for vm in ["web", "copy", "heir", "restored", "imported"] {
        assert_eq!(documents(&host, "", vm), both, "{vm}");
    }
    assert_eq!(documents(&host, "", "core"), json!([IGNITION, null]));

    // The metadata on the domain is compressed, so another site shows what it has. The detach completes it.
    host.release_domain("one");
    let other = dir.site("n2");
    other.ok("storage import one --shared ~/one");
    assert_eq!(documents(&other, "", "web"), json!([MASK, MASK]));
    other.rejects("vm export core core.ova", "cannot be decrypted");
    let problem = other.problem("GET", "/v1/vms/core/ovf", &json!({}));
    assert_eq!(problem["type"], "urn:quorate:problem:vm-state", "{problem}");
    other.ok("vm set core --user-data config.ign");
    assert_eq!(documents(&other, "", "core"), json!([IGNITION, null]));
    other.ok("repository import vault --directory ~/vault --key-file sheet");
    other.when_idle(&format!("backup restore web --backup {backup} --as foreign --storage one"));
    assert_eq!(documents(&other, "", "foreign"), both);

    let files_with = |text: &str, places: &str| dir.sh(&format!("grep -rlF -D skip '{text}' {places} || true"));
    assert_eq!(files_with(MARKER, "n1 n2 one vault"), "");
    assert_ne!(files_with("!sealed:", "n1/data"), "", "the search cannot read the definitions in the log");
}
