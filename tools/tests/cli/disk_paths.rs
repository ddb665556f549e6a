//! Disks that are specified by path, on hosts that have the same file or their own under that path.

use std::fs;

use serde_json::json;

use crate::site::{Host, TestDir, TestMount, until};

const GUEST: &str = "--firmware bios --memory 64MiB --no-nics";

/// Hosts n1, n2, ... that see these directories as `images`. Each directory has a copy of the guest, `w.raw`.
fn hosts<const N: usize>(dir: &TestDir, images: [&str; N]) -> [Host; N] {
    let mut number = 0;
    let hosts = images.map(|images| {
        number += 1;
        dir.sh(&format!(
            "mkdir -p {images} n{number}; cp writer.raw {images}/w.raw; ln -s ../{images} n{number}/own-images"
        ));
        dir.sh(&format!("touch n{number}/no-cgroups"));
        dir.host(&format!("n{number}"))
    });
    hosts[0].init(&[]);
    hosts[1..].iter().for_each(|host| drop(host.ok(&format!("join --wait {}", hosts[0].ok("token create")))));
    hosts
}

/// The guest counts its boots in sector 1.
fn boots(dir: &TestDir, images: &str) -> u8 {
    fs::read(dir.path(images).join("w.raw")).unwrap()[512]
}

fn host_of(host: &Host) -> String {
    host.json("vm show w")["item"]["host_name"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn with_kvm_a_guest_migrates_only_to_a_host_that_has_its_file() {
    let dir = TestDir::new();
    let [n1, n2, _n3] = hosts(&dir, ["shared", "own", "shared"]);
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    n1.ok("vm start w --host n1 --wait");
    until("the guest has booted", || boots(&dir, "shared") == 1);
    // Copies the marker too.
    dir.sh("cp -a shared/. own");
    n2.catch_up();
    n1.rejects("vm migrate w --to n2 --wait", "w.raw is not the file that the guest writes on host n1");
    assert_eq!(n1.json("simulate maintenance n1")["vms"][0]["to"], "n3");
    n1.ok("vm migrate w --wait");
    assert_eq!(host_of(&n1), "n3");

    dir.sh("cp writer.raw shared/new; mv shared/new shared/w.raw");
    n1.rejects("vm migrate w --to n1 --wait", "is not the file that the guest writes on host n3");
    assert!(n1.ok("simulate maintenance n3").contains("is not the file"));
}

#[test]
fn with_kvm_a_vm_starts_only_on_the_file_that_it_wrote_until_it_is_rebound() {
    let dir = TestDir::new();
    let [n1, n2, mut n3] = hosts(&dir, ["shared", "own", "shared"]);
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    let run = |options: &str, images: &str| {
        let before = boots(&dir, images);
        n1.ok(&format!("vm start w --wait{options}"));
        until("the guest has booted from that file", || boots(&dir, images) == before + 1);
        n1.ok("vm stop w --power-off --wait");
        n2.catch_up();
    };
    run(" --host n3", "shared");
    let other_file = "is not the file that the VM last used on host n3";
    // The preflight checks of the start may have created one.
    dir.sh("rm -f own/.quorate-directory-id");
    n2.rejects("disk adopt w --dry-run", other_file);
    assert_eq!(fs::read_dir(dir.path("own")).unwrap().count(), 1, "the dry run has left a file");
    n2.rejects("disk adopt w", other_file);
    n1.ok(&format!("vm create missing --disk id=root,path=~/images/missing.raw {GUEST}"));
    n2.rejects("disk adopt missing --dry-run", "missing.raw does not exist on host n2");
    n1.rejects("vm start w --host n2 --wait", "quorate vm rebind w --host n2");
    assert_eq!(n1.json("vm show w")["item"]["bound_hosts"], json!(["n3"]));
    // The record suffices when the writer is gone.
    n3.kill();
    run(" --host n1", "shared");
    run("", "shared");
    assert_eq!(boots(&dir, "own"), 0);

    n1.ok("vm rebind w --host n2");
    run("", "own");
    n1.rejects("vm start w --host n1 --wait", "last used on host n2");
}

#[test]
fn with_kvm_with_loop_a_block_level_clone_of_the_file_system_is_another_file() {
    let dir = TestDir::new();
    dir.sh("truncate -s 64M original.img; /sbin/mkfs.ext4 -q original.img");
    let _original = TestMount::image(&dir, "original", "original.img");
    let [n1, mut n2, _n3] = hosts(&dir, ["original", "clone", "original"]);
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    n1.ok("vm start w --host n1 --wait");
    dir.sh("/sbin/fsfreeze -f original; cp original.img clone.img; /sbin/fsfreeze -u original");
    let _clone = TestMount::image(&dir, "clone", "clone.img");
    n2.restart();
    n2.catch_up();
    dir.sh("cmp original/.quorate-directory-id clone/.quorate-directory-id");

    until("n2 is up", || n1.json("host show n2")["item"]["status"] == "Up");
    n1.rejects("vm migrate w --to n2 --wait", "w.raw is not the file that the guest writes on host n1");
    n1.ok("vm migrate w --to n3 --wait");
    n1.ok("vm stop w --power-off --wait");
    n1.rejects("vm start w --host n2 --wait", "is not the file that the VM last used on host n3");
}

#[test]
fn with_kvm_a_migration_compares_hot_plugged_and_read_only_files() {
    let dir = TestDir::new();
    let [n1, _n2] = hosts(&dir, ["one", "two"]);
    // The byte is in a block that only the target's final comparison reads.
    dir.sh("for it in one two; do truncate -s 1M $it/data; done
        printf x | dd of=two/w.raw bs=64K seek=1 conv=notrunc");
    dir.sh("printf '\\353\\376' | tee one/halt two/halt; for it in one two; do
        printf '\\125\\252' | dd of=$it/halt bs=1 seek=510 conv=notrunc; done");
    n1.ok(&format!("vm create w --disk id=root,path=~/images/halt,ro --disk id=more,path=~/images/w.raw,ro {GUEST}"));
    n1.ok("vm start w --host n1 --wait");
    n1.rejects("vm migrate w --wait", "w.raw differs from the file that the guest reads on host n1");
    dir.sh("cp one/w.raw two");
    n1.ok("vm migrate w --wait");
    n1.ok("vm hotplug w --disk id=data,path=~/images/data --wait");
    n1.rejects("vm migrate w --wait", "data is not the file that the guest writes on host n2");
    n1.ok("vm stop w --power-off --wait");
    n1.rejects("vm start w --host n1 --wait", "data is not the file that the VM last used on host n2");
}

#[test]
fn with_kvm_a_binding_outlasts_a_rescue_boot_and_a_rebind_needs_the_file() {
    let dir = TestDir::new();
    let [n1, n2] = hosts(&dir, ["one", "two"]);
    dir.sh("cp writer.raw one/rescue.raw");
    let set_disks = |disks: &str| {
        n1.ok(&format!("vm set w {disks}"));
        n2.catch_up();
    };
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    n1.ok("vm start w --host n1 --wait");
    until("the guest has written its disk", || boots(&dir, "one") == 1);
    n1.ok("vm stop w --power-off --wait");
    set_disks("--disk id=root,path=~/images/rescue.raw");
    n1.ok("vm start w --host n1 --wait");
    n1.ok("vm stop w --power-off --wait");
    n1.rejects("vm rebind w --host n2", "host n2 has no file");

    for options in ["", ",ro"] {
        set_disks(&format!("--disk id=root,path=~/images/w.raw{options}"));
        n1.rejects("vm start w --host n2 --wait", "w.raw is not the file that the VM last used on host n1");
    }
    assert_eq!(boots(&dir, "two"), 0);
    n1.ok("vm rebind w --host n2");
    n1.ok("vm start w --host n2 --wait");
}

#[test]
fn with_kvm_a_disk_that_has_become_read_only_starts_from_an_equal_copy_without_its_writer() {
    let dir = TestDir::new();
    let [n1, n2, mut n3] = hosts_with_read_only_disk(&dir);
    n2.catch_up();
    n3.kill();
    n1.rejects("vm start w --host n2 --wait", "is not the file that the VM last used on host n3");
    n1.ok("vm start w --host n1 --wait");

    // Equal samples are not enough for a guest that writes.
    n1.ok("vm stop w --power-off --wait");
    n1.ok("vm set w --disk id=root,path=~/images/w.raw");
    n1.rejects("vm start w --host n1 --wait", "is not the file that the VM last used on host n3");
}

/// The VM `w` has written `written/w.raw` on n3, and now has that disk read-only. `old` has an equal copy.
fn hosts_with_read_only_disk(dir: &TestDir) -> [Host; 3] {
    let hosts = hosts(dir, ["old", "new", "written"]);
    let n1 = &hosts[0];
    until("three hosts vote", || n1.json("status")["member"]["voters"].as_array().unwrap().len() == 3);
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    n1.ok("vm start w --host n3 --wait");
    until("the guest has written its disk", || boots(dir, "written") == 1);
    n1.ok("vm stop w --power-off --wait");
    dir.sh("cp written/w.raw old");
    n1.ok("vm set w --disk id=root,path=~/images/w.raw,ro");
    until("the writer has recorded the content", || path_records(n1) == 2);
    hosts
}

fn path_records(host: &Host) -> usize {
    host.ok("-o json events --kind VmPathsRecorded --from oldest").lines().count()
}

#[test]
fn with_kvm_an_old_copy_is_rejected_after_a_read_only_disk_was_replaced_on_its_writer() {
    let dir = TestDir::new();
    let [n1, n2, mut n3] = hosts_with_read_only_disk(&dir);
    dir.sh("printf x | dd of=written/w.raw bs=1 seek=600 conv=notrunc; cp written/w.raw new");
    n1.rejects("vm start w --host n1 --wait", "is not the file that the VM last used on host n3");

    // The VM never starts on its writer again.
    until("the writer has recorded the new content", || path_records(&n1) == 3);
    n2.catch_up();
    n3.kill();
    n1.rejects("vm start w --host n1 --wait", "is not the file that the VM last used on host n3");
    n1.ok("vm start w --host n2 --wait");
}

#[test]
fn with_kvm_a_rebind_records_its_files_and_needs_only_those_that_the_vm_has_written() {
    let dir = TestDir::new();
    let [n1, n2, mut n3] = hosts_with_read_only_disk(&dir);
    dir.sh("cp writer.raw old/extra.raw; cp writer.raw new/extra.raw");
    n1.ok("vm set w --disk id=root,path=~/images/w.raw,ro --disk id=extra,path=~/images/extra.raw,ro");
    n1.ok("vm rebind w --host n3");
    n2.catch_up();
    n3.kill();
    n1.rejects("vm start w --host n2 --wait", "is not the file that the VM last used on host n3");
    n1.ok("vm start w --host n1 --wait");
}

#[test]
fn with_kvm_a_repeated_rebind_returns_its_first_response_after_the_vm_has_started() {
    let dir = TestDir::new();
    let [n1] = hosts(&dir, ["one"]);
    n1.ok(&format!("vm create w --disk id=root,path=~/images/w.raw {GUEST}"));
    let rebind = || {
        dir.sh(
            "curl -sS --unix-socket n1/run/hostd.sock -H 'idempotency-key: once' -H 'content-type: application/json' \
            -d '{\"host\":\"n1\"}' http://hostd/v1/vms/w/rebind >response",
        );
        fs::read_to_string(dir.path("response")).unwrap()
    };
    let first = rebind();
    assert!(first.contains("\"seq\""), "{first}");
    n1.ok("vm start w --wait");
    assert_eq!(rebind(), first);
}
