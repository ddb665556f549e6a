//! Jobs leave the space below a domain's critical threshold to running guests.

use super::guests::{GUEST, wait_for_progress};
use crate::site::{Host, TestDir, TestMount, until};

/// The domain `small` has 64 MiB, of which 16 are reserved. The domain `large` has the host's file system.
fn site(dir: &TestDir) -> (Host, TestMount) {
    let (tmpfs, host) = (TestMount::tmpfs(dir, "one", 64), dir.site("n1"));
    host.ok("storage add small --shared ~/one");
    host.ok("storage change small --critical 16MiB");
    host.ok("storage add large --shared ~/two");
    (host, tmpfs)
}

#[test]
fn with_tmpfs_a_merge_runs_only_if_it_fits_above_the_reserve() {
    let dir = TestDir::new();
    let (host, small) = site(&dir);
    host.ok("vm create db --size 64MiB --storage small --firmware bios");
    host.qemu_io("db-root", "write -P 1 0 20M");
    host.ok("snapshot create db first");
    host.qemu_io("db-root", "write -P 2 0 20M");
    // Of the 23 MiB that are free, this merge needs none: it overwrites what the parent has.
    host.ok("snapshot delete db first");
    until("the overlay is deleted", || small.free_mib() > 40);

    host.ok("snapshot create db second");
    host.qemu_io("db-root", "write -P 3 20M 24M");
    let free_mib = small.free_mib();
    host.rejects("snapshot delete db second", "the job needs 24 MiB");
    assert_eq!(small.free_mib(), free_mib);
    assert!(host.content("db-root") == [vec![2; 20 << 20], vec![3; 24 << 20], vec![0; 20 << 20]].concat());
}

#[test]
fn with_tmpfs_copies_moves_and_uploads_stay_out_of_the_reserve() {
    let dir = TestDir::new();
    let (host, small) = site(&dir);
    host.ok("disk create data --size 64MiB --storage large");
    host.qemu_io("data", "write -P 1 0 56M");
    host.rejects("disk move data small", "reserves 16 MiB");
    host.rejects("disk copy data copy --storage small", "reserves 16 MiB");
    assert_eq!(small.free_mib(), 63);

    dir.sh("truncate -s 100M sparse.raw; head -c 56M /dev/urandom >full.raw");
    host.ok("disk upload sparse.raw --storage small");
    host.rejects("disk upload full.raw --storage small", "reserves 16 MiB");
    assert!(small.free_mib() >= 15, "{} MiB", small.free_mib());
    let received_bytes = || host.json("disk show full")["item"]["upload"]["received_bytes"].as_u64().unwrap();
    until("the upload can resume where it stopped", || received_bytes() > 40 << 20);
}

#[test]
fn with_tmpfs_with_kvm_a_live_move_that_cannot_fit_does_not_begin() {
    let dir = TestDir::new();
    let (host, _small) = site(&dir);
    host.ok(&format!("vm create db --image writer.raw --size 128MiB --storage large {GUEST}"));
    host.qemu_io("db-root", "write -P 1 16M 80M");
    host.ok("vm start db --wait");
    host.rejects("disk move db-root small", "reserves 16 MiB");
    let disk = host.json("disk show db-root")["item"].take();
    assert!(disk["storage"] == "large" && disk["layers"].as_array().unwrap().len() == 1, "{disk}");
}

#[test]
fn with_kvm_a_live_move_that_fails_midway_counts_on_both_domains_until_it_is_finished() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("storage add old --shared ~/one");
    host.ok(&format!("vm create db --image writer.raw {GUEST} --start --wait"));
    host.ok("storage add new --shared ~/two");
    host.ok("snapshot create db branch");
    host.ok("snapshot create db lost");
    host.ok("vm stop db --power-off --wait");
    let lost = host.ok("disk paths db-root").lines().nth(1).unwrap().to_owned();
    host.ok("snapshot restore db branch");
    host.ok("vm start db --wait");
    // The copy fails at a volume that the guest does not use.
    let lost = dir.sh(&format!("realpath {lost}"));
    dir.sh(&format!("mv {lost} aside"));
    host.rejects("disk move db-root new", "No such file");
    dir.sh(&format!("mv aside {lost}"));

    let disks = || ["old", "new"].map(|domain| host.json(&format!("storage show {domain}"))["item"]["disks"].take());
    assert_eq!(disks(), [1, 1]);
    assert!(host.ok("disk show db-root").contains("new, old"));
    assert!(host.ok("status").contains("disk db-root has volumes on the storage domains"));
    host.ok("vm stop db --power-off --wait");
    until("the detach is rejected for the disk", || {
        host.try_to("storage detach old").unwrap_err().contains("quorate disk move db-root new")
    });
    host.when_idle("disk move db-root new");
    assert_eq!(disks(), [0, 1]);
    assert!(host.json("disk show db-root")["item"]["split_over"].is_null());
    assert!(!host.ok("status").contains("has volumes on"));
    host.release_domain("old");
    host.ok("vm start db --wait");
    wait_for_progress(&host, "db", "db-root");
}

#[test]
fn with_tmpfs_a_merge_measures_the_holes_of_a_preallocated_disk_and_fills_them() {
    let dir = TestDir::new();
    let (host, small) = site(&dir);
    host.ok("disk create data --size 32MiB --storage small --preallocated");
    host.ok("vm create db --firmware bios --disk id=root,path=disk:data");
    let base = host.ok("disk paths data");
    dir.sh(&format!("fallocate --punch-hole --length 32M {base}"));
    host.ok("snapshot create db first");
    host.qemu_io("data", "write -P 1 0 1M");
    host.ok("snapshot delete db first");
    assert_eq!(dir.sh(&format!("stat -Lc %b {base}")), "65536");

    dir.sh(&format!("fallocate --punch-hole --length 32M {base}"));
    host.when_idle("snapshot create db second");
    host.qemu_io("data", "write -P 2 0 28M");
    host.rejects("snapshot delete db second", "the job needs 28 MiB");
    assert!(small.free_mib() > 30);
    assert!(host.content("data") == [vec![2; 28 << 20], vec![0; 4 << 20]].concat());
}

#[test]
fn with_tmpfs_with_kvm_a_guest_that_is_paused_for_space_resumes_after_a_move() {
    let dir = TestDir::new();
    let (host, _small) = site(&dir);
    host.ok(&format!("vm create db --image writer.raw --storage small {GUEST}"));
    // The start must not wait for metadata that a full domain cannot take. The guest writes 4 MiB.
    until("the staged upload is deleted", || dir.sh("ls one/quorate/*/vol | wc -l") == "1");
    dir.sh("cat /dev/zero >one/filler || truncate -s -1M one/filler");
    host.ok("vm start db --no-wait");
    until("the guest is paused", || host.json("vm show db")["item"]["observed"] == "paused_io");
    host.when_idle("disk move db-root large");
    until("the guest resumes", || host.json("vm show db")["item"]["observed"] == "up");
    wait_for_progress(&host, "db", "db-root");
}

#[test]
fn with_kvm_a_preallocated_disk_has_no_discard_and_keeps_its_space_in_a_merge() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk upload writer.raw --name root --preallocated");
    host.when_idle(&format!("vm create db --disk id=root,path=disk:root {GUEST}"));
    let base = host.ok("disk paths root");
    host.when_idle("snapshot create db first");
    host.qemu_io("root", "write -z -u 8M 4M");
    host.ok("vm start db --wait");
    dir.sh(r#"grep -rqsE '"discard": ?"ignore"' n1/run"#);
    host.ok("snapshot delete db first");
    dir.sh(&format!("test $(($(stat -Lc '%b * %B - %s' {base}))) -ge 0"));
}
