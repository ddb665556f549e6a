//! An interrupted `import --upload` whose source files change before it is run again.

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixStream;

use serde_json::json;

use super::ovf::{disk, envelope, system};
use crate::site::{Host, TestDir, until};

const IMPORT: &str = "import a.ovf --upload";

/// Writes a package with two raw disks. The format is detected from the content, not from the name.
fn write_package(dir: &TestDir) {
    dir.sh("head -c 1M /dev/urandom >sys.vmdk; head -c 1M /dev/urandom >data.vmdk");
    fs::write(dir.path("a.ovf"), envelope(&system("a", &(disk("sys") + &disk("data")), ""))).unwrap();
}

fn announce(dir: &TestDir, name: &str, file: &str, format: &str) {
    let upload = json!({ "format": format, "bytes": dir.path(file).metadata().unwrap().len() });
    let body = json!({ "name": name, "with_vm": true, "upload": upload });
    dir.sh(&format!("curl -sSf --unix-socket n1/run/hostd.sock --json '{body}' http://host/v1/disks"));
}

/// Sends the requests of an import that has finished the first disk, and is interrupted in the second.
fn interrupt_import(dir: &TestDir, host: &Host, first_format: &str) {
    announce(dir, "a-disk1", "sys.vmdk", first_format);
    announce(dir, "a-disk2", "data.vmdk", "raw");
    host.ok("vm create a --firmware bios --disk id=disk1,path=disk:a-disk1 --disk id=disk2,path=disk:a-disk2");
    host.ok(&format!("disk upload sys.vmdk --name a-disk1 --format {first_format}"));
    until("the file is staged", || host.try_to("disk paths a-disk2").is_ok());
    let (data, mut stream) = (fs::read(dir.path("data.vmdk")).unwrap(), UnixStream::connect(host.socket()).unwrap());
    write!(stream, "PUT /v1/disks/a-disk2/content HTTP/1.1\r\nHost: host\r\nContent-Length: {}\r\n\r\n", data.len())
        .unwrap();
    stream.write_all(&data[..data.len() / 2]).unwrap();
    drop(stream);
    until("a part is stored", || {
        host.json("disk show a-disk2")["item"]["upload"]["received_bytes"].as_u64().unwrap() > 0
    });
}

/// Expects a rejection with `cause`, runs the commands that it prints, and imports the VM again.
#[track_caller]
fn start_over(host: &Host, cause: &str) {
    let error = host.try_to(IMPORT).expect_err("the import cannot resume");
    assert!(error.contains(cause), "{error}");
    for command in error.lines().filter_map(|line| line.strip_prefix("  quorate ")) {
        host.ok(command);
    }
    host.ok(IMPORT);
}

#[test]
fn a_finished_disk_is_kept_only_if_it_matches_the_source() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    write_package(&dir);
    interrupt_import(&dir, &host, "raw");
    dir.sh("mv sys.vmdk original; head -c 1M /dev/urandom >sys.vmdk");
    host.rejects(IMPORT, "disk a-disk1 differs");
    dir.sh("mv original sys.vmdk");
    host.ok(IMPORT);
    assert!(host.content("a-disk2") == fs::read(dir.path("data.vmdk")).unwrap());
}

#[test]
fn a_finished_disk_that_was_converted_is_not_kept() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    write_package(&dir);
    let new_vmdk = "head -c 1M /dev/urandom >sys.raw
        qemu-img convert -f raw -O vmdk -o subformat=streamOptimized sys.raw sys.vmdk";
    dir.sh(new_vmdk);
    interrupt_import(&dir, &host, "vmdk");
    dir.sh(new_vmdk);
    start_over(&host, "disk a-disk1 cannot be compared");
    assert!(host.content("a-disk1") == fs::read(dir.path("sys.raw")).unwrap());
}

#[test]
fn a_changed_source_of_a_partly_uploaded_disk_is_reported_with_the_commands_that_start_over() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    write_package(&dir);
    interrupt_import(&dir, &host, "raw");
    dir.sh("head -c 2M /dev/urandom >data.vmdk");
    host.rejects(IMPORT, "the source file has changed");
    dir.sh("truncate -s 1M data.vmdk");
    start_over(&host, "the source file has changed");
    assert!(host.content("a-disk2") == fs::read(dir.path("data.vmdk")).unwrap());
}
