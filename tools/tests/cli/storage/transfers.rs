//! Files that come and go.

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixStream;

use crate::site::{Folder, until};

#[test]
fn each_format_gives_the_same_disk_through_a_host_that_does_not_have_it() {
    let folder = Folder::new();
    let (first, second) = (folder.site("n1"), folder.host("n2"));
    second.ok(&format!("join --wait {}", first.ok("token create")));
    first.ok("storage add one --path ~/one");
    folder.sh("head -c 3M /dev/urandom | dd of=writer.raw bs=1M seek=7 conv=notrunc");
    let original = fs::read(folder.path("writer.raw")).unwrap();
    let formats =
        ["raw", "qcow2 -c", "qcow2 -o compat=0.10", "vmdk", "vmdk -o subformat=streamOptimized", "vhdx", "vdi"];
    for (number, format) in formats.into_iter().enumerate() {
        folder.sh(&format!("qemu-img convert -f raw -O {format} writer.raw {number}.img"));
        second.ok(&format!("disk upload {number}.img --storage one"));
        assert!(second.content(&number.to_string()) == original, "{format}");
        first.check(&number.to_string());
    }
    first.ok("vm create web --image 0 --instance-type medium --nic id=lan,bridge=br0");
    second.refuses("vm start web --host n2", "local to another host");
    first.ok("vm export web web.ova");
    first.ok("vm delete web");
    first.ok("import web.ova --upload");
    let spec = first.json("vm show web")["item"]["spec"].take();
    assert!(
        spec["vcpus"] == 2
            && spec["memory_mib"] == 4096
            && spec["machine"] == "q-uefi-1"
            && spec["nics"][0]["bridge"] == "br0",
        "{spec}"
    );
    assert!(first.content("web-root") == original);
}

/// Cloud images come so, and oVirt keeps them as they came.
#[test]
fn a_compressed_image_that_was_never_converted_is_backed_up() {
    let folder = Folder::new();
    let host = folder.site("n1");
    folder.sh("seq 500000 >text; truncate -s 80M writer.raw
        for at in 1 30 77; do dd if=text of=writer.raw bs=1M seek=$at count=3 conv=notrunc; done
        head -c 1M /dev/urandom | dd of=writer.raw bs=1M seek=50 conv=notrunc
        qemu-img convert -c -f raw -O qcow2 writer.raw images/cloud");
    host.ok("vm create web --disk id=root,path=~/images/cloud,format=qcow2");
    host.ok("disk adopt web");
    host.ok("snapshot create web monday");
    let original = fs::read(folder.path("writer.raw")).unwrap();
    assert!(host.content("web-root") == original);
    let (first, last) = ((31 << 20) + 5, (32 << 20) + 700);
    folder.sh(&format!(
        "curl -sSf --unix-socket n1/run/hostd.sock -r {first}-{last} -o part http://host/v1/disks/web-root/content?snapshot=monday"
    ));
    assert!(fs::read(folder.path("part")).unwrap() == original[first..=last]);
}

#[test]
fn an_installer_is_uploaded_once_and_another_of_its_name_is_not_taken_for_it() {
    let folder = Folder::new();
    let host = folder.site("n1");
    folder.sh("for it in one two; do xorriso -as mkisofs -quiet -V $it -o $it/setup.iso writer.o; done");
    host.refuses("vm create first --image one/setup.iso", "--size 20GiB");
    host.ok("vm create first --image one/setup.iso --firmware bios");
    host.ok("vm create second --image one/setup.iso --firmware bios");
    host.refuses("vm create third --image two/setup.iso", "--name");
    assert_eq!([host.names("disk"), host.names("vm")].concat(), ["setup.iso", "first", "second"]);
}

#[test]
fn an_upload_goes_on_where_it_broke_off_and_a_wrong_byte_is_found() {
    let folder = Folder::new();
    let mut host = folder.site("n1");
    let sum = folder.sh("head -c 9000001 /dev/urandom >file; sha256sum file")[..64].to_owned();
    let file = fs::read(folder.path("file")).unwrap();
    for (name, sent) in [("good", file.clone()), ("bad", vec![7; file.len()])] {
        let body =
            serde_json::json!({ "name": name, "upload": { "format": "raw", "bytes": file.len(), "sha256": sum } });
        folder.sh(&format!("curl -sSf --unix-socket n1/run/hostd.sock --json '{body}' http://host/v1/disks"));
        let mut received = 0;
        for _ in 0..2 {
            let mut stream = UnixStream::connect(host.socket()).unwrap();
            let (all, rest) = (file.len(), file.len() - received);
            let range = format!("Content-Length: {rest}\r\nContent-Range: bytes {received}-{}/{all}", all - 1);
            write!(stream, "PUT /v1/disks/{name}/content HTTP/1.1\r\nHost: host\r\n{range}\r\n\r\n").unwrap();
            stream.write_all(&sent[received..][..3_500_000]).unwrap();
            drop(stream);
            let there = || {
                host.json(&format!("disk show {name}"))["item"]["upload"]["received_bytes"].as_u64().unwrap() as usize
            };
            until("what came is kept", || there() > received);
            received = there();
        }
    }
    let gap = folder.sh("curl -s --unix-socket n1/run/hostd.sock -T file -C 8999000 http://host/v1/disks/good/content");
    assert!(gap.contains("go on from there"), "{gap}");
    host.restart();
    host.refuses("disk upload writer.raw --name good", "waits for another file");
    host.ok("disk upload file --name good");
    assert!(host.content("good")[..file.len()] == file);
    host.refuses("disk upload file --name bad", "SHA-256");
    assert_eq!(host.names("disk"), ["good"]);
}

#[test]
fn bad_input_is_refused_in_words_and_leaves_nothing() {
    let folder = Folder::new();
    let host = folder.site("n1");
    assert!(host.ok("--dry-run disk create first --size 1GiB").contains("DiskDefined"), "on the built-in domain");
    host.ok("storage add one --shared ~/one");
    host.ok("disk upload writer.raw --name kept");
    folder.sh(r#"head -c 1M /dev/urandom >secret; : >empty;
        qemu-img create -q -f qcow2 -F raw -b $PWD/secret backed
        qemu-img create -q -f qcow2 -o data_file=$PWD/data,data_file_raw=on external 1M
        qemu-img create -q -f vmdk -o subformat=monolithicFlat described 1M
        qemu-img create -q -f vmdk parent 1M; qemu-img create -q -f vmdk -F vmdk -b $PWD/parent child
        qemu-img create -q -f qcow2 huge 1000T
        qemu-img create -q -f qcow2 tables 1M; printf '\177\377\377\377' | dd of=tables bs=1 seek=36 conv=notrunc
        qemu-img convert -f raw -O qcow2 secret whole; head -c 600K whole >cut"#);
    let refusals = [
        ("disk upload backed", "names other files"),
        ("disk upload external", "names other files"),
        ("disk upload described", "only describes"),
        ("disk upload described --format vmdk", "names other files"),
        ("disk upload child", "names other files"),
        ("disk upload huge", "1000 TiB"),
        ("disk upload tables", "too large"),
        ("disk upload cut", "cut off"),
        ("disk upload secret --format qcow2", "not in qcow2 format"),
        ("disk upload empty", "it is empty"),
        ("disk upload -", "save it as a file"),
        ("vm create web --image writer.raw --size 2MiB", "does not fit"),
        ("vm create web --image writer.raw --vcpus 999", "vcpus"),
        ("vm create web --disk id=root,path=disk:../../etc/passwd", "no disk is called"),
        ("vm create web --firmware bios --cdrom disk:kept", "--disk"),
        ("disk create ../up --size 1GiB", "a name has only"),
        ("disk create kept --size 1GiB", "exists already"),
        ("disk create new --size 20", "20GiB"),
        ("disk create new --size 0GiB", "1 MiB to 64 TiB"),
        ("disk create new --size 60TiB --preallocated", "free"),
        ("disk resize kept 1MiB", "only grows"),
        ("disk download kept secret", "exists"),
        ("storage add up --path ~/one/../two", "without . and .."),
        ("storage add none --path ~/none", "is no directory"),
        ("storage add again --path ~/one", "quorate storage import"),
        ("storage add file --lun ~/secret", "no block device"),
        ("storage add option --nfs=-oremount:/x", "does not begin with -"),
        ("storage add address --nfs nfs://127.0.0.1/export", "SERVER:/PATH"),
        ("storage import nothing --path ~/two", "no storage domain"),
        ("storage remove one", "quorate storage detach one"),
    ];
    refusals.iter().for_each(|(line, words)| host.refuses(line, words));
    assert_eq!([host.names("disk"), host.names("vm"), host.names("storage")].concat(), ["kept", "one"]);
    until("only its volume is left", || folder.volumes().len() == 1);

    let status = || host.json("storage show one")["item"]["status"].take();
    folder.sh("mv one away; mkdir one");
    until("the domain is missed", || status() == "Inactive");
    host.refuses("disk create new --size 1GiB --storage one", "Inactive");
    assert!(host.ok("status").contains("is its file system mounted?"));
    folder.sh("rmdir one; mv away one");
    until("it is back", || status() == "Active");
    assert!(host.content("kept") == fs::read(folder.path("writer.raw")).unwrap());

    let volume = fs::File::open(host.ok("disk paths kept")).unwrap();
    host.ok("disk change kept --wipe true");
    host.ok("disk delete kept");
    until("it is deleted", || folder.volumes().is_empty());
    assert_eq!(std::io::read_to_string(volume).unwrap().trim_matches('\0'), "");
}
