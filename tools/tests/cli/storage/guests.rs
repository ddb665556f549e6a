//! Live storage operations under a guest that continuously writes and verifies its disk (`jepsen/lab/domains/writer.s`).

use std::os::unix::net::UnixStream;

use rustix::process::{Signal, kill_process};

use crate::site::{Host, TestDir, until};

pub(crate) const GUEST: &str = "--firmware bios --memory 64MiB";

fn number(disk: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(disk[at..at + 4].try_into().unwrap())
}

/// The last counter that the guest wrote. `disk` must be a point-in-time copy.
#[track_caller]
pub(crate) fn last(disk: &[u8]) -> u32 {
    let slots: Vec<u32> = (0..64).map(|slot| number(disk, (1 << 20) + (slot << 16))).collect();
    let last = *slots.iter().max().unwrap();
    assert!((last.saturating_sub(63)..=last).all(|n| slots[n as usize % 64] == n), "a write is lost: {slots:?}");
    last
}

pub(crate) fn boots(disk: &[u8]) -> u32 {
    number(disk, 512)
}

/// Waits until the guest has verified and rewritten every slot. Returns the disk's content at that point.
#[track_caller]
pub(crate) fn wait_for_progress(host: &Host, vm: &str, disk: &str) -> Vec<u8> {
    let capture = || {
        host.ok(&format!("snapshot create {vm} look"));
        (host.content(&format!("{disk} --snapshot look")), host.ok(&format!("snapshot delete {vm} look"))).0
    };
    let mut now = capture();
    let before = last(&now);
    until("the guest keeps writing", || {
        now = capture();
        last(&now) > before + 64
    });
    now
}

/// Kills the vmm of the only guest on `host`. False if there is none.
pub(crate) fn kill_vmm(dir: &TestDir, host: &str) -> bool {
    let socket = dir.sh(&format!("find {host}/run/vm -name control.sock || true"));
    let Ok(connection) = UnixStream::connect(dir.path(&socket)) else { return false };
    kill_process(rustix::net::sockopt::socket_peercred(connection).unwrap().pid, Signal::KILL).is_ok()
}

fn running(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    host.ok(&format!("vm create web --image writer.raw --size 32MiB {GUEST} --start --wait"));
    wait_for_progress(&host, "web", "web-root");
    host
}

#[test]
fn with_kvm_a_guest_notices_nothing_of_snapshots_merges_a_move_and_a_larger_disk() {
    let dir = TestDir::new();
    let host = running(&dir);
    host.ok("storage add two --path ~/two/");
    let take = |name: &'static str| {
        host.ok(&format!("snapshot create web {name}"));
        wait_for_progress(&host, "web", "web-root");
        (name, host.content(&format!("web-root --snapshot {name}")))
    };
    let mut taken = vec![take("a"), take("b"), take("c")];
    host.ok("disk download web-root backup --snapshot a");
    let fetched = host.json("disk download web-root backup --snapshot c --since a")["fetched_bytes"].as_u64();
    assert_eq!(fetched, Some(4 << 20), "the slots, and not the boot sector");
    assert!(std::fs::read(dir.path("backup")).unwrap() == taken[2].1);
    host.rejects("disk download web-root backup --snapshot a --since c", "full backup");
    host.rejects("disk download web-root now", "--snapshot");

    host.ok("disk resize web-root 48MiB");
    host.ok("disk move web-root two");
    host.ok("vm clone web copy");
    assert!(last(&host.content("copy-root")) > last(&taken[2].1));
    for at in [1, 0, 0] {
        assert!(taken.iter().all(|(name, then)| host.content(&format!("web-root --snapshot {name}")) == *then));
        host.ok(&format!("snapshot delete web {}", taken.remove(at).0));
    }
    host.ok("vm reset web");
    until("it boots from the new files", || boots(&wait_for_progress(&host, "web", "web-root")) == 2);
    host.ok("vm stop web --power-off --wait");
    assert_eq!((host.check("web-root"), host.content("web-root").len()), (1, 48 << 20));
    host.ok("vm delete web");
    host.ok("vm delete copy");
    until("no volume is left", || dir.volumes().is_empty());
}

#[test]
fn with_kvm_a_snapshot_is_previewed_and_brings_its_memory_back() {
    let dir = TestDir::new();
    let host = running(&dir);
    host.ok("snapshot create web awake --memory");
    let then = host.content("web-root --snapshot awake");
    wait_for_progress(&host, "web", "web-root");
    host.rejects("snapshot restore web awake", "quorate vm stop web");
    host.ok("vm stop web --power-off --wait");
    let now = host.content("web-root");
    host.ok("snapshot preview web awake --without-memory");
    assert!(host.content("web-root") == then);
    host.ok("snapshot undo web");
    assert!(host.content("web-root") == now);

    host.ok("snapshot preview web awake");
    host.ok("vm start web --wait");
    host.ok("snapshot commit web");
    assert_eq!(boots(&wait_for_progress(&host, "web", "web-root")), 1, "the guest resumed without rebooting");
    host.ok("snapshot delete web awake");
    host.ok("vm stop web --power-off --wait");
    assert_eq!(host.check("web-root"), 1);
}

#[test]
fn with_kvm_hostd_is_killed_in_the_middle_of_work_on_a_guest() {
    let dir = TestDir::new();
    let mut host = running(&dir);
    for after_ms in [5, 15, 30, 60] {
        for line in ["create web a", "create web b", "delete web a", "delete web b"] {
            let job = host.json(&format!("snapshot {line} --no-wait"))["seq"].clone();
            // The exact time is irrelevant; the delays vary the job step that the kill hits.
            std::thread::sleep(std::time::Duration::from_millis(after_ms));
            host.restart();
            host.catch_up();
            host.ok(&format!("job wait {job}"));
        }
    }
    assert_eq!(boots(&wait_for_progress(&host, "web", "web-root")), 1);
    host.ok("vm stop web --power-off --wait");
    assert_eq!(host.check("web-root"), 1);
}

#[test]
fn with_kvm_an_adopted_vm_becomes_the_template_of_a_stateless_pool() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("cp writer.raw images/old.raw");
    host.ok(&format!("vm create old --disk id=root,path=~/images/old.raw {GUEST}"));
    host.rejects("snapshot create old", "quorate disk adopt old");
    host.ok("disk adopt old");
    dir.sh("rm images/old.raw");
    host.ok("template create old base");
    host.ok("pool set lab --template base --size 2 --prestarted 1 --stateless");
    until("the pool is full, and one runs", || host.names("vm").len() == 3 && host.ok("vm list").contains(" Up "));
    host.ok("pool set lab --prestarted 0");
    let vm = host.ok("pool take lab");
    let disk = format!("{vm}-root");
    wait_for_progress(&host, &vm, &disk);
    host.ok("disk create data --size 8MiB --preallocated");
    host.ok(&format!("disk attach data {vm}"));
    host.rejects("disk attach data old", "quorate disk detach");
    host.ok(&format!("vm stop {vm} --power-off --wait"));
    until("it is free again", || host.json("pool list")["items"][0]["vms"][&vm] == false);
    host.rejects("template delete base", "quorate pool delete lab");
    host.ok("pool delete lab");
    host.ok("template delete base");
    assert!(host.content(&disk) == host.content("old-root"));
    host.ok(&format!("vm start {vm} --wait"));
    wait_for_progress(&host, &vm, &disk);
}

#[test]
fn with_kvm_a_guest_gets_all_its_disks_back_after_its_second_one_failed_to_open() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 8MiB");
    host.ok(&format!("vm create web --image writer.raw --disk id=data,path=disk:data {GUEST}"));
    host.ok("snapshot create web first");
    let base = dir.sh(&format!("realpath {}", host.ok("disk paths data").lines().last().unwrap()));
    host.ok("vm start web --wait");

    // The guest has the file open, so only its reopening fails.
    dir.sh(&format!("mv {base} aside"));
    host.ok("snapshot create web second --no-wait");
    until("the reopening has failed", || dir.sh("cat n1/log").contains("cannot reopen the guest's disks"));
    dir.sh(&format!("mv aside {base}"));
    until("the snapshot is taken", || host.json("job list")["items"] == serde_json::json!([]));
    assert_eq!(boots(&wait_for_progress(&host, "web", "web-root")), 1);
}
