//! The VM generation ID as a guest reads it (`jepsen/lab/domains/generation.s`).

use std::collections::BTreeSet;

use super::guests::GUEST;
use crate::site::{Host, SCRIPTS, TestDir, until};

#[derive(Debug, PartialEq)]
struct Report {
    id: u128,
    is_notified: bool,
}

/// Waits until the guest has written its sector twice, so that the report does not predate the last command.
fn report(host: &Host) -> Report {
    let (mut counters, mut sector) = (BTreeSet::new(), Vec::new());
    until("the guest reports", || {
        host.when_idle("snapshot create db report");
        sector = host.content("db-root --snapshot report").split_off(512);
        host.when_idle("snapshot delete db report");
        counters.insert(sector[20..24].to_vec());
        counters.len() == 3
    });
    Report { id: u128::from_le_bytes(sector[..16].try_into().unwrap()), is_notified: sector[16] & (1 << 5) != 0 }
}

fn site_with_guest(dir: &TestDir) -> Host {
    dir.sh(&format!(
        "as --32 -o guest.o {SCRIPTS}/generation.s; objcopy -O binary guest.o guest.raw; truncate -s 1M guest.raw"
    ));
    let host = dir.site("n1");
    host.ok("storage add one --shared ~/one");
    host.ok(&format!("vm create db --image guest.raw {GUEST} --start --wait"));
    host
}

/// Runs commands that take the VM down, and starts it again.
fn report_after(host: &Host, commands: &[&str]) -> Report {
    commands.iter().for_each(|line| drop(host.when_idle(line)));
    host.when_idle("vm start db --wait");
    report(host)
}

#[test]
fn with_kvm_the_id_changes_at_each_rollback_and_not_at_a_resume_or_restart() {
    let dir = TestDir::new();
    let host = site_with_guest(&dir);
    let first = report(&host);
    assert!(first.id != 0 && !first.is_notified, "{first:?}");
    host.when_idle("snapshot create db awake --memory");
    let mut ids = BTreeSet::from([first.id]);
    for (command, resumes) in
        [("snapshot restore db awake", true), ("snapshot preview db awake", true), ("snapshot undo db", false)]
    {
        let now = report_after(&host, &["vm stop db --power-off --wait", command]);
        assert!(ids.insert(now.id), "{command}: the ID was used before");
        assert_eq!(now.is_notified, resumes, "{command}");
    }
    // A resume starts the VMM as a migration does, which two hosts on one machine cannot do: they share cgroups.
    let current = report(&host);
    for command in ["vm suspend db --wait", "vm stop db --power-off --wait"] {
        assert_eq!(report_after(&host, &[command]), current, "{command}");
    }
}

#[test]
fn with_kvm_the_id_changes_at_an_import_and_at_the_reset_of_a_pool_vm() {
    let dir = TestDir::new();
    let (host, other) = (site_with_guest(&dir), dir.site("other"));
    let changes = |host: &Host, vm: &str| {
        host.ok(&format!("-o json events --kind VmGenerationChanged --entity vm/{vm}")).lines().count()
    };
    host.ok("vm stop db --power-off --wait");
    host.when_idle("template create db base");
    host.ok("pool set lab --template base --size 1 --stateless");
    until("the pool has a free VM", || host.try_to("pool take lab").is_ok());
    until("the VM is up", || host.json("vm show lab-1")["item"]["status"] == "Up");
    host.ok("vm stop lab-1 --power-off --wait");
    until("the VM is reset", || changes(&host, "lab-1") == 1);

    assert_eq!(changes(&host, "db"), 0);
    for (from, to) in [(&host, &other), (&other, &host)] {
        from.release_domain("one");
        to.ok("storage import one --shared ~/one");
        assert_eq!(changes(to, "db"), 1);
    }
}
