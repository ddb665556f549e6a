//! Uploads in one pass: what becomes the volume, what is sent, and what a resumed upload verifies.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use hostd_api::storage::frames::Frame;

use crate::site::{Host, TestDir, until};

fn top(host: &Host, disk: &str) -> PathBuf {
    host.ok(&format!("disk paths {disk}")).lines().next().unwrap().into()
}

/// Creates a disk that waits for `file`, as the CLI does. Returns the staged file, opened so that its inode is not reused.
fn announce(dir: &TestDir, host: &Host, name: &str, file: &str, format: &str) -> File {
    let upload = serde_json::json!({ "format": format, "bytes": dir.path(file).metadata().unwrap().len() });
    let allocation = if format == "raw" { "sparse" } else { "thin" };
    let body = serde_json::json!({ "name": name, "allocation": allocation, "upload": upload });
    dir.sh(&format!("curl -sSf --unix-socket n1/run/hostd.sock --json '{body}' http://host/v1/disks"));
    until("the file is staged", || host.try_to(&format!("disk paths {name}")).is_ok());
    File::open(top(host, name)).unwrap()
}

fn start_request(host: &Host, disk: &str, length: usize) -> UnixStream {
    let mut stream = UnixStream::connect(host.socket()).unwrap();
    let headers = format!("Host: host\r\nConnection: close\r\nContent-Length: {length}");
    write!(stream, "PUT /v1/disks/{disk}/frames HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    stream
}

/// Returns the response.
fn put_frames(host: &Host, disk: &str, body: &[u8]) -> String {
    let (mut stream, mut response) = (start_request(host, disk, body.len()), String::new());
    stream.write_all(body).and_then(|()| stream.read_to_string(&mut response)).unwrap();
    response
}

fn frame(offset: usize, data: &[u8]) -> Vec<u8> {
    Frame::Data { offset: offset as u64, data: data.to_vec().into() }.encode().collect::<Vec<_>>().concat()
}

#[test]
fn only_a_raw_image_or_a_plain_qcow2_becomes_the_volume_without_a_copy() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    // In `shared`, the second data cluster is the first one again: a consistent image with a refcount of 2.
    dir.sh(r"head -c 64K /dev/urandom >cluster; cat cluster cluster >raw; truncate -s 4M raw
        convert() { name=$1; shift; qemu-img convert -O qcow2 $* raw $name; }
        convert plain; convert compressed -o compression_type=zstd -c; convert old -o compat=0.10
        convert small -o cluster_size=4k; convert lazy -o lazy_refcounts=on; convert allocated -o preallocation=metadata
        for name in snapshot bitmap leaky corrupt shared trailer; do cp plain $name; done
        qemu-img snapshot -c one snapshot; qemu-img bitmap --add bitmap one; cat cluster >>trailer
        patch() { printf $3 | dd of=$1 bs=1 seek=$(($2)) conv=notrunc; }
        patch leaky 0x2000e '\0\1'; cat cluster >>leaky; patch corrupt 0x2000a '\0\0'
        patch shared 0x40000 '\0\0\0\0\0\5\0\0\0\0\0\0\0\5\0\0'; patch shared 0x2000a '\0\2\0\0'; truncate -s 384K shared
        qemu-img check shared");
    let expected = fs::read(dir.path("raw")).unwrap();
    let converted = [
        "compressed",
        "old",
        "small",
        "lazy",
        "allocated",
        "snapshot",
        "bitmap",
        "leaky",
        "corrupt",
        "shared",
        "trailer",
    ];
    for name in ["raw", "plain"].into_iter().chain(converted) {
        let staged = announce(&dir, &host, name, name, if name == "raw" { "raw" } else { "qcow2" });
        host.ok(&format!("disk upload {name}"));
        let is_linked = top(&host, name).metadata().unwrap().ino() == staged.metadata().unwrap().ino();
        assert_eq!(is_linked, !converted.contains(&name), "{name}");
        assert!(host.content(name) == expected, "{name}");
        host.check(name);
    }
    until("the staged names are deleted", || dir.volumes().len() == 2 + converted.len());
    assert!(host.content("raw") == expected && host.content("plain") == expected);
}

#[test]
fn zeros_are_neither_read_nor_sent_nor_stored() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("head -c 100001 /dev/urandom >data; head -c 8M /dev/zero >huge
        for at in 3 4194303 68000000; do dd if=data of=huge bs=1K seek=$at conv=notrunc; done; truncate -s 70G huge");
    host.ok("disk upload huge");
    assert!(top(&host, "huge").metadata().unwrap().blocks() * 512 < 1 << 20);
    assert!(host.json("disk download huge back")["fetched_bytes"].as_u64().unwrap() < 1 << 20);
    dir.sh("qemu-img compare -f raw -F raw huge back");

    host.ok("disk upload data");
    host.ok("disk upload data --thin --name thin");
    let expected = [fs::read(dir.path("data")).unwrap(), vec![0; 351]].concat();
    for (disk, allocation) in [("data", "sparse"), ("thin", "thin")] {
        assert_eq!(host.json(&format!("disk show {disk}"))["item"]["layers"][0]["allocation"], allocation);
        assert!(host.content(disk) == expected, "{disk}");
    }
}

#[test]
fn a_damaged_frame_is_not_written_and_a_resumed_upload_verifies_what_is_stored() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    dir.sh("head -c 2M /dev/urandom >file; truncate -s 3M file; head -c 1001 /dev/urandom >>file
        cp file other; printf other | dd of=other bs=1 seek=777 conv=notrunc");
    let (file, staged) = (fs::read(dir.path("file")).unwrap(), announce(&dir, &host, "disk", "file", "raw"));
    let mut body = [frame(0, &file[..1_000_001]), frame(1_000_001, &[9; 100])].concat();
    *body.last_mut().unwrap() ^= 1;
    let response = put_frames(&host, "disk", &body);
    assert!(response.contains("offset 1000001 does not match its checksum"), "{response}");
    let received = |host: &Host| host.json("disk show disk")["item"]["upload"]["received_bytes"].take();
    assert_eq!(received(&host), 1_000_001);

    host.restart();
    host.rejects("disk upload other --name disk", "waits for another file");
    assert_eq!(received(&host), 1_000_001);
    // What a killed host wrote beyond its committed progress must not survive where the file has a hole.
    File::options().write(true).open(top(&host, "disk")).unwrap().write_all_at(b"stale", (2 << 20) + 70_000).unwrap();
    host.ok("disk upload file --name disk");
    assert!(host.content("disk") == [file, vec![0; 23]].concat());
    assert_eq!(top(&host, "disk").metadata().unwrap().ino(), staged.metadata().unwrap().ino());
}

#[test]
fn the_staged_file_is_copied_while_a_paused_host_may_still_write_it() {
    let dir = TestDir::new();
    let (first, second) = (dir.site("n1"), dir.host("n2"));
    second.ok(&format!("join --wait {}", first.ok("token create")));
    first.ok("storage add one --shared ~/one");
    dir.sh("head -c 1M /dev/urandom >file");
    let (file, staged) = (fs::read(dir.path("file")).unwrap(), announce(&dir, &first, "disk", "file", "raw"));
    let mut stale = start_request(&second, "disk", file.len() * 2);
    stale.write_all(&frame(0, &file[..4096])).unwrap();
    until("the second host writes", || staged.metadata().unwrap().blocks() > 0);
    dir.sh(&format!("kill -STOP {}", second.process.id()));
    first.ok("disk upload file --name disk");
    assert_ne!(top(&first, "disk").metadata().unwrap().ino(), staged.metadata().unwrap().ino());
    assert!(first.content("disk") == file);
}

#[test]
fn start_and_why_name_the_unfinished_upload_that_a_vm_waits_for() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    for disk in ["root", "unrelated"] {
        announce(&dir, &host, disk, "writer.raw", "raw");
    }
    host.ok("vm create web --firmware bios --disk id=root,path=disk:root");
    let job = host.json("disk show root")["item"]["job"].take();
    let expected = format!(
        "VM web cannot start until job {job} (upload root) ends: waiting for the rest of the file; run `quorate disk \
         upload FILE --name root`"
    );
    until("the upload waits for its file", || host.ok("vm why web").contains(&expected));
    for printed in [host.warnings("vm start web --no-wait"), host.warnings("vm show web"), host.ok("vm why web")] {
        assert!(printed.contains(&expected), "{printed}");
        assert!(!printed.contains("unrelated") && !printed.contains("start it with"), "{printed}");
    }
}
