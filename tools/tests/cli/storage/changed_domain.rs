//! A site imports or activates a domain that has changed without its knowledge.

use statemachine::state::Nic;

use super::guests::GUEST;
use crate::site::{Host, TestDir, until};

/// The VM `db` on the domain `one`.
fn site_with_vm(dir: &TestDir) -> Host {
    let host = dir.site("first");
    host.ok("storage add one --shared ~/one");
    host.ok("vm create db --size 1MiB --memory 128MiB --firmware bios");
    host
}

fn add_second_domain(host: &Host) {
    host.ok("storage add two --shared ~/two");
    host.ok("disk create data --size 1MiB --storage two");
    host.ok("disk attach data db");
}

fn fill_and_snapshot(host: &Host, value: u8, name: &str) {
    host.qemu_io("db-root", &format!("write -P {value} 0 1M"));
    host.ok(&format!("snapshot create db {name}"));
}

#[test]
fn snapshots_that_another_site_deleted_are_removed_and_a_changed_definition_is_reported() {
    let dir = TestDir::new();
    let (first, second) = (site_with_vm(&dir), dir.site("second"));
    for (value, name) in [(1, "mon"), (2, "tue"), (3, "wed")] {
        fill_and_snapshot(&first, value, name);
    }
    first.qemu_io("db-root", "write -P 4 0 1M");
    first.release_domain("one");
    second.ok("storage import one --shared ~/one");
    // The volume of mon becomes that of tue, and the volume of wed becomes the top.
    second.ok("snapshot delete db mon");
    second.ok("snapshot delete db wed");
    second.ok("vm change db --memory 256MiB");
    second.release_domain("one");

    let report = first.ok("storage import one --shared ~/one");
    assert_eq!(first.snapshots("db"), ["tue"]);
    assert_eq!([first.content("db-root --snapshot tue")[0], first.content("db-root")[0]], [2, 4]);
    for note in
        ["\"mon\" of VM db is removed", "\"wed\" of VM db is removed", "memory_mib is 128 here and 256 on the domain"]
    {
        assert!(report.contains(note), "{report}");
    }
}

#[test]
fn a_snapshot_that_another_site_took_again_keeps_its_name() {
    let dir = TestDir::new();
    let (first, second) = (site_with_vm(&dir), dir.site("second"));
    fill_and_snapshot(&first, 1, "nightly");
    first.release_domain("one");
    second.ok("storage import one --shared ~/one");
    second.ok("snapshot delete db nightly");
    fill_and_snapshot(&second, 2, "nightly");
    second.release_domain("one");

    first.ok("storage import one --shared ~/one");
    assert_eq!(first.snapshots("db"), ["nightly"]);
    assert_eq!(first.content("db-root --snapshot nightly")[0], 2);
}

#[test]
fn two_snapshots_of_one_name_both_stay_and_the_new_name_is_reported() {
    let dir = TestDir::new();
    let (first, second) = (site_with_vm(&dir), dir.site("second"));
    add_second_domain(&first);
    first.release_domain("one");
    second.ok("storage import one --shared ~/one");
    first.ok("vm change db --disk id=data,path=disk:data");
    first.ok("snapshot create db nightly");
    second.ok("vm change db --disk id=root,path=disk:db-root");
    fill_and_snapshot(&second, 2, "nightly");
    second.release_domain("one");

    let report = first.ok("storage import one --shared ~/one");
    assert_eq!(first.snapshots("db"), ["nightly", "nightly-2"]);
    assert!(report.contains("\"nightly\" of VM db is named \"nightly-2\""), "{report}");
}

/// `copy` has the identifiers that an OVA file of `db` would give it.
#[test]
fn a_default_uuid_and_mac_address_that_are_in_use_are_replaced_and_reported() {
    let dir = TestDir::new();
    let (first, second) = (site_with_vm(&dir), dir.site("second"));
    first.ok("vm set db --nic id=lan,bridge=br0");
    let id = first.json("vm show db")["item"]["id"].as_str().unwrap().to_owned();
    let mac = Nic::new("lan", "br0").effective_mac(id.parse().unwrap());
    second.ok(&format!("vm create copy {GUEST} --cdrom none --smbios uuid={id} --nic id=lan,bridge=br0,mac={mac}"));
    first.release_domain("one");

    let report = second.ok("storage import one --shared ~/one");
    let spec = second.json("vm show db")["item"]["spec"].take();
    let [new_uuid, new_mac] = [&spec["smbios"]["uuid"], &spec["nics"][0]["mac"]].map(|new| new.as_str().unwrap());
    let words = report.split_whitespace().collect::<Vec<_>>().join(" ");
    for note in
        [format!("{id} is in use, so it gets {new_uuid}"), format!("{mac} is in use, so NIC lan gets {new_mac}")]
    {
        assert!(words.contains(&note), "{note}: {report}");
    }
}

#[test]
fn a_snapshot_that_was_deleted_while_one_of_its_domains_was_away_does_not_return() {
    let dir = TestDir::new();
    let host = site_with_vm(&dir);
    add_second_domain(&host);
    fill_and_snapshot(&host, 1, "mon");
    fill_and_snapshot(&host, 2, "tue");
    host.release_domain("two");
    host.ok("snapshot delete db mon");
    let report = host.ok("storage import two --shared ~/two");
    assert_eq!(host.snapshots("db"), ["tue"]);
    assert!(report.contains("\"mon\" of VM db is not imported"), "{report}");
}

#[test]
fn a_domain_that_another_site_has_imported_is_not_activated() {
    let dir = TestDir::new();
    let (first, second) = (site_with_vm(&dir), dir.site("second"));
    add_second_domain(&first);
    first.when_idle("storage detach one");
    let report = second.ok("storage import one --shared ~/one");
    assert!(report.contains("VM db cannot start without its disk data"), "{report}");
    first.rejects("storage activate one", "another site has imported the domain");
    first.ok("storage remove one");

    first.release_domain("two");
    let report = second.ok("storage import two --shared ~/two");
    assert!(!report.contains("cannot start"), "{report}");
}

#[test]
fn a_restored_state_directory_does_not_use_a_domain_that_is_ahead_of_it() {
    let dir = TestDir::new();
    let mut host = site_with_vm(&dir);
    add_second_domain(&host);
    host.kill();
    dir.sh("cp -a first/data backup");
    host.restart();
    host.catch_up();
    fill_and_snapshot(&host, 1, "mon");
    fill_and_snapshot(&host, 2, "tue");
    host.qemu_io("db-root", "write -P 3 0 1M");
    let observer = dir.site("observer");
    for domain in ["one", "two"] {
        let import = format!("--dry-run storage import {domain} --shared ~/{domain}");
        until("the domain has both snapshots", || observer.json(&import)["snapshots"] == 2);
    }
    host.kill();
    dir.sh("rm -r first/data; mv backup first/data");
    until("the directory is adopted", || host.try_to("host store adopt --data-dir ~/first/data").is_ok());
    for _ in 0..2 {
        host.restart();
        until("the alarm is raised", || host.ok("status").matches("newer than this site's log").count() == 2);
        host.rejects("vm start db", "newer than this site's log");
        host.rejects("storage activate one", "newer than this site's log");
    }

    host.ok("storage remove one --force");
    host.rejects("storage import one --shared ~/one", "quorate storage delete two --force");
    host.ok("storage remove two --force");
    host.ok("storage import one --shared ~/one");
    host.ok("storage import two --shared ~/two");
    let first_bytes = ["db-root --snapshot mon", "db-root --snapshot tue", "db-root"].map(|disk| host.content(disk)[0]);
    assert_eq!(first_bytes, [1, 2, 3]);
}

#[test]
fn with_kvm_a_snapshot_keeps_its_memory_when_another_site_has_moved_its_disk() {
    let dir = TestDir::new();
    let (first, second) = (dir.site("first"), dir.site("second"));
    first.ok("storage add one --shared ~/one");
    first.ok(&format!("vm create db --image writer.raw {GUEST} --start --wait"));
    first.ok("snapshot create db awake --memory");
    first.ok("vm stop db --power-off --wait");
    first.release_domain("one");
    second.ok("storage import one --shared ~/one");
    second.ok("storage add two --shared ~/two");
    second.ok("disk move db-root two");
    second.release_domain("two");

    first.ok("storage import two --shared ~/two");
    first.ok("snapshot restore db awake");
    assert_eq!(first.json("vm show db")["item"]["status"], "Suspended");
}
