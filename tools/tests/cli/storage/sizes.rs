//! Only a resize changes the size of a disk, even of one that ends within a 4 KiB block.

use serde_json::Value;

use crate::backup::add_repository;
use crate::site::{Host, TestDir, until};

const BYTES: u64 = 1_000_448;
const PADDED_BYTES: u64 = BYTES.next_multiple_of(4096);

/// A site with the domains `one` and `two`, and the VM `db`, whose raw disk `root` equals the file `model`.
fn site(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    dir.sh(&format!("seq 1000000 | head -c {BYTES} >model"));
    host.ok("disk upload model --name root");
    host.when_idle("vm create db --firmware bios --disk id=root,path=disk:root");
    host.ok("storage add one --path ~/one");
    host.ok("storage add two --path ~/two");
    host
}

/// Compares the disk with `model`, as qemu-img, the log and a download have it.
#[track_caller]
fn assert_equals_model(dir: &TestDir, host: &Host, disk: &str, after: &str) {
    let (model, downloaded) = (std::fs::read(dir.path("model")).unwrap(), host.content(disk));
    let paths = host.ok(&format!("disk paths {disk}"));
    let top = paths.lines().next().unwrap();
    let info: Value = serde_json::from_str(&dir.sh(&format!("qemu-img info --output json {top}"))).unwrap();
    let logged = host.json(&format!("disk show {disk}"))["item"]["bytes"].as_u64();
    assert_eq!([info["virtual-size"].as_u64(), logged], [Some(model.len() as u64); 2], "{after}");
    dir.sh(&format!("qemu-img compare model {top}"));
    assert!(downloaded == model, "{after}");
}

#[test]
fn no_job_changes_the_size_of_a_disk() {
    let dir = TestDir::new();
    let host = site(&dir);
    add_repository(&dir, &host);
    dir.sh("qemu-img convert -O qcow2 model model.qcow2; cp model images/linked; ln images/linked images/twice");
    host.ok("vm create file --firmware bios --disk id=root,path=~/images/linked");
    for (line, disk) in [
        ("disk move root one", "root"),
        ("disk copy root full --preallocated --storage one", "full"),
        ("disk move full two", "full"),
        ("disk upload model.qcow2 --name converted --preallocated --storage one", "converted"),
        ("disk adopt file --storage one", "file-root"),
        ("vm clone db clone", "clone-root"),
        ("template create db base", "base.1-root"),
        ("vm create thin --template base", "thin-root"),
        ("disk move thin-root two", "thin-root"),
        ("snapshot create db first", "root"),
        ("disk move root two", "root"),
        ("snapshot restore db first", "root"),
        ("snapshot delete db first", "root"),
        ("backup create db", "root"),
        ("backup restore db --as restored --storage one", "restored-root"),
    ] {
        host.when_idle(line);
        assert_equals_model(&dir, &host, disk, line);
    }
}

#[test]
fn an_overwrite_keeps_the_size_of_a_disk() {
    let dir = TestDir::new();
    let host = site(&dir);
    let post = |path: &str| -> Value {
        let socket = host.socket().display().to_string();
        let line = format!("curl -sS --unix-socket {socket} --json '{{}}' http://localhost/v1/{path}");
        serde_json::from_str(&dir.sh(&line)).unwrap()
    };
    let job = post("disks/root/overwrites")["seq"].as_u64().unwrap();
    until("the overwrite is committed", || post(&format!("jobs/{job}/commit"))["status"].is_null());
    host.ok(&format!("job wait {job}"));
    assert_equals_model(&dir, &host, "root", "an overwrite");
}

#[test]
fn padding_that_a_guest_could_write_becomes_part_of_the_disk() {
    let dir = TestDir::new();
    let mut host = site(&dir);
    host.ok("disk upload model --name unpadded --storage local-n1");
    dir.sh(&format!("yes | head -c {} | tee -a model >>{}", PADDED_BYTES - BYTES, host.ok("disk paths root")));
    host.restart();
    host.catch_up();
    until("the log has the padded size", || host.json("disk show root")["item"]["bytes"] == PADDED_BYTES);
    assert_equals_model(&dir, &host, "root", "an upgrade");
    assert_eq!(host.json("disk show unpadded")["item"]["bytes"], BYTES);
}

#[test]
fn a_merge_does_not_expose_padding_that_an_overlay_has_hidden() {
    let dir = TestDir::new();
    let host = site(&dir);
    let base = host.ok("disk paths root");
    host.when_idle("snapshot create db first");
    dir.sh(&format!("truncate -s {PADDED_BYTES} {base}"));
    host.when_idle("snapshot delete db first");
    assert_eq!(host.ok("disk paths root"), base);
    assert_equals_model(&dir, &host, "root", "a merge");
}
