//! Commands through a follower that has missed the latest writes.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use crate::site::{Host, TestDir, until};

/// Drops all packets between n2 and its leader, or stops doing so. The leader is the only voter.
fn route(dir: &TestDir, change: &str) {
    dir.sh(&format!("ip -n n1 route {change} blackhole 10.0.0.2; ip -n n2 route {change} blackhole 10.0.0.1"));
}

/// Sends a request without waiting for its response.
fn send(host: &Host, request: &str, body: &str) -> UnixStream {
    let mut stream = UnixStream::connect(host.socket()).unwrap();
    let head =
        format!("host: hostd\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).unwrap();
    stream
}

fn response(mut stream: UnixStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn a_write_on_a_lagging_follower_acts_on_the_object_that_has_the_name_now_with_tun() {
    let ([leader, follower], dir) = crate::lan::site();
    leader.ok("storage add one --shared ~/one");
    for (name, size) in [("base", "1MiB"), ("base-new", "2MiB")] {
        leader.when_idle(&format!("disk create {name} --size {size}"));
    }
    for name in ["db", "db-new"] {
        leader.ok(&format!("vm create {name} --kernel ~/images/none --memory 64MiB"));
    }
    let old_id = leader.json("vm show db")["item"]["id"].take();
    follower.catch_up();

    route(&dir, "add");
    for (noun, name) in [("vm", "db"), ("disk", "base")] {
        leader.ok(&format!("{noun} set {name} --rename {name}-keep"));
        leader.ok(&format!("{noun} set {name}-new --rename {name}"));
    }
    let delete = send(&follower, "DELETE /v1/vms/db", "");
    // The CLI looks the disk up, and then sends its ID.
    let create = "vm create copy --image base --firmware bios --memory 64MiB";
    let mut create = follower.command(create).stdout(Stdio::null()).spawn().unwrap();
    let by_id = response(send(&follower, &format!("POST /v1/vms/{}/agent/thaw", old_id.as_str().unwrap()), "{}"));
    assert!(by_id.contains("is not running"), "an ID needs no quorum: {by_id}");
    follower.ok("host log-level n2 info");
    assert_eq!(follower.names("vm"), ["db", "db-new"], "reads work, and show the lag");
    route(&dir, "del");

    // A request that has outlasted its deadline changes nothing.
    let mut deleted = response(delete);
    until("the deletion is decided", || {
        let is_decided = !deleted.starts_with("HTTP/1.1 503");
        if !is_decided {
            deleted = response(send(&follower, "DELETE /v1/vms/db", ""));
        }
        is_decided
    });
    assert!(deleted.starts_with("HTTP/1.1 200"), "{deleted}");
    assert!(create.wait().unwrap().success());
    let copied = leader.json("disk show copy-root")["item"]["bytes"].take();
    assert_eq!((leader.names("vm"), copied), (vec!["copy".to_owned(), "db-keep".to_owned()], (2 << 20).into()));
}

#[test]
fn a_lagging_follower_never_reports_an_acknowledged_job_as_missing_with_tun() {
    let ([leader, follower], dir) = crate::lan::site();
    leader.ok("storage add one --shared ~/one");
    follower.catch_up();

    route(&dir, "add");
    let job = leader.json("disk create data --size 1MiB --no-wait")["seq"].as_u64().unwrap();
    let waits = [format!("job wait {job}"), format!("task wait job-{job}")];
    for wait in &waits {
        let timed_out = follower.command(&format!("{wait} --timeout 1s")).output().unwrap();
        let error = String::from_utf8_lossy(&timed_out.stderr);
        assert!(!timed_out.status.success() && !error.contains("does not exist"), "{wait}: {error}");
    }
    for show in [format!("job show {job}"), format!("task show job-{job}")] {
        let error = follower.try_to(&show).unwrap_err();
        assert!(!error.contains("does not exist"), "{show}: {error}");
    }
    route(&dir, "del");
    for wait in &waits {
        until(wait, || follower.try_to(wait).is_ok());
    }
    follower.rejects(&format!("job wait {}", job + 1000), "does not exist");
}
