//! `quorate-client` against a real hostd.

use nix::sched::{CloneFlags, unshare};
use quorate_client::types::*;
use quorate_client::{Client, Json, StreamItem, Value};
use tokio::runtime::Runtime;

use crate::site::{Host, TestDir, reserve_port};

#[path = "../../client/examples/create_vm.rs"]
#[allow(dead_code, reason = "the test calls `run`, not `main`")]
mod create_vm;

const CURL: &str = "curl -sS --unix-socket n1/run/hostd.sock http://hostd";

type RoundTrip = fn(&str, &str);
/// Each GET operation that returns JSON and has no required parameter.
const READS: &[(&str, RoundTrip)] = &include!("../../client/tests/generated/reads.rs");

fn round_trip<T: Json + std::fmt::Debug>(path: &str, body: &str) {
    let json: Value = body.parse().expect(path);
    let decoded = T::from_json(&json).unwrap_or_else(|error| panic!("{path}: {error}: {body}"));
    assert_eq!(decoded.to_json(), json, "{path}");
    assert!(!format!("{decoded:?}").contains("Unknown("), "{path}: {decoded:?}");
}

fn https_url(host: &Host) -> String {
    format!("https://{}", host.json("host show n1")["item"]["address"].as_str().unwrap())
}

#[test]
fn generated_client_is_current() {
    let dir = TestDir::new();
    let _host = dir.site("n1");
    let check = if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() { "" } else { "--check" };
    dir.sh(&format!("{CURL}/v1/openapi.json >api; '{}/client/generate' {check} api", env!("CARGO_MANIFEST_DIR")));
}

#[test]
fn a_program_creates_a_vm_and_follows_events_on_both_transports() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    let url = https_url(&host);
    let [socket, ca, token] =
        ["n1/run/hostd.sock", "n1/data/identity/ca.pem", "token"].map(|name| dir.path(name).display().to_string());
    let secret = host.ok("token create --purpose admin");
    std::fs::write(&token, &secret).unwrap();
    for (name, connection) in [("local", vec![socket]), ("remote", vec![url.clone(), ca.clone(), token])] {
        let disk = dir.sh(&format!("cp writer.raw images/{name}; realpath images/{name}"));
        let mut output = Vec::new();
        create_vm::run(&[vec![name.to_owned(), disk], connection].concat(), &mut output).unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), format!("created {name}\nchanged to 512 MiB\n"));
    }

    let down = format!("https://127.0.0.1:{}", reserve_port());
    let client = Client::https(&[&down, &url], &std::fs::read(ca).unwrap()).unwrap();
    Runtime::new().unwrap().block_on(async {
        assert_eq!(client.vms_list().send().await.unwrap_err().code(), Some("unauthenticated"));
        let client = client.with_token(&secret).unwrap();
        let mut events = client.events_stream().kind("VmDeleted").send().await.unwrap();
        host.restart();
        let deleted = client.vms_delete("local").send().await.unwrap();
        loop {
            match events.next().await.unwrap() {
                Some(StreamItem::Bookmark(mark)) if mark.seq < deleted.seq => {}
                Some(StreamItem::Event(event)) if event.seq == deleted.seq => break,
                other => panic!("the stream lost an event: {other:?}"),
            }
        }
    });
}

#[test]
fn a_client_creates_and_lists_in_its_project() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("project create shop --cluster Default");
    host.ok("project create lab --cluster Default");
    host.ok("vm create other --kernel ~/images/missing");
    let client = Client::unix(host.socket()).unwrap().with_project("lab").with_project("shop");
    Runtime::new().unwrap().block_on(async {
        let disk = DiskBody::new("root", dir.path("images/web").display().to_string());
        let spec = VmSpecBody::new().machine("q-bios-2").disks(vec![disk]);
        client.vms_create(&VmCreate::new("web", spec)).send().await.unwrap();
        let listed = client.vms_list().search("status=down").send().await.unwrap();
        assert_eq!(Vec::from_iter(listed.items.into_iter().map(|vm| vm.name)), ["web"]);
    });
    assert_eq!(host.json("--project shop vm list")["items"][0]["name"], "web");
}

#[test]
fn connection_errors_name_the_server_and_the_cause() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let ca = std::fs::read(dir.path("n1/data/identity/ca.pem")).unwrap();
    let error = Client::https(&[&format!("{}/v1/", https_url(&host))], &ca).unwrap_err().to_string();
    assert!(error.ends_with("remove /v1"), "{error}");
    let down = format!("https://127.0.0.1:{}", reserve_port());
    let request = Client::https(&[&down], &ca).unwrap().vms_list();
    let error = Runtime::new().unwrap().block_on(request.send()).unwrap_err().to_string();
    assert!(error.contains(&format!("{down} failed: Connection refused")), "{error}");
}

#[test]
fn responses_and_events_round_trip_without_unknown_values() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let dir = TestDir::new();
    dir.sh("mount --make-rprivate /; ip link set lo up");
    let host = dir.site("n1");
    std::fs::write(dir.path("sheet"), host.ok("repository create vault --directory ~/two")).unwrap();
    for line in [
        "storage add one --path ~/one",
        "vm create db --size 1MiB --firmware bios",
        "snapshot create db first",
        "template create db base",
        "pool set lab --template base --size 1",
        "network create default --encrypt off --subnet 10.9.0.0/24",
        "network create lan --vlan 21",
        "security-group create web",
        "vm create web --size 1MiB --firmware bios --nic id=eth0,network=default",
        "network forward create 8080 web:80",
        "network floating range set lan 10.8.0.10-10.8.0.19 --subnet 10.8.0.0/24 --gateway 10.8.0.1",
        "network floating create",
        "affinity create apart --vms apart --vm db --vm web",
        "user add alice",
        "role grant admin --user alice",
        "role grant operator --user alice --storage one",
        "role custom create helpdesk --permission vm.power",
        "repository confirm vault --key-file sheet",
        "backup schedule set nightly --all --daily 02:00 --keep 14d",
        "backup create db",
        "token create",
        "webhook set audit http://127.0.0.1:1/ --kind SiteRestored",
    ] {
        host.when_idle(line);
    }
    dir.sh(&format!("{CURL}/v1/annotations -f -X PATCH --json '{{\"values\":{{\"a\":\"b\"}}}}'"));
    // Some operations need a user's session.
    dir.sh(&format!(r#"{CURL}/v1/users/alice -f -X PATCH --json '{{"password":"correct horse battery"}}'"#));
    let (url, ca) = (https_url(&host), "n1/data/identity/ca.pem");
    let client = Client::https(&[&url], &std::fs::read(dir.path(ca)).unwrap()).unwrap();
    let login = client.session_login(&PasswordSignIn::new("local", "alice", "correct horse battery")).send();
    let token = Runtime::new().unwrap().block_on(login).unwrap().token;
    for (path, round_trip) in READS {
        round_trip(path, &dir.sh(&format!("curl -sSf --cacert {ca} --oauth2-bearer {token} {url}{path}")));
    }
    for (from, round_trip) in [("oldest", round_trip::<EventView> as RoundTrip), ("state", round_trip::<StateItem>)] {
        // grep fails if the stream is empty.
        let messages = dir.sh(&format!("{CURL}'/v1/events?follow=false&from={from}' | grep '^data: .*\"kind\"'"));
        messages.lines().for_each(|line| round_trip(from, &line["data: ".len()..]));
    }
}
