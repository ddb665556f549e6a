//! The VM generation ID as a guest reads it (`lab/domains/generation.s`).

use std::collections::BTreeSet;

use super::guests::GUEST;
use crate::site::{Folder, Host, SCRIPTS, until};

#[derive(Debug, PartialEq)]
struct Report {
    id: u128,
    is_notified: bool,
}

/// Waits until the guest has written its sector twice, so that the report does not predate the last command.
fn report(host: &Host, vm: &str) -> Report {
    let (mut counters, mut sector) = (BTreeSet::new(), Vec::new());
    until("the guest reports", || {
        host.when_idle(&format!("snapshot create {vm} report"));
        sector = host.content(&format!("{vm}-root --snapshot report")).split_off(512);
        host.when_idle(&format!("snapshot delete {vm} report"));
        counters.insert(sector[20..24].to_vec());
        counters.len() == 3
    });
    Report { id: u128::from_le_bytes(sector[..16].try_into().unwrap()), is_notified: sector[16] & (1 << 5) != 0 }
}

fn site_with_guest(folder: &Folder) -> Host {
    folder.sh(&format!(
        "as --32 -o guest.o {SCRIPTS}/generation.s; objcopy -O binary guest.o guest.raw; truncate -s 1M guest.raw"
    ));
    let host = folder.site("n1");
    host.ok("storage add one --shared ~/one");
    host.ok(&format!("vm create db --image guest.raw {GUEST} --start --wait"));
    host
}

/// Runs `command` while the VM is down.
fn report_after(host: &Host, command: &str) -> Report {
    host.ok("vm stop db --power-off --wait");
    command.split(';').for_each(|line| drop(host.when_idle(line)));
    host.when_idle("vm start db --wait");
    report(host, "db")
}

#[test]
fn with_kvm_the_id_changes_at_each_rollback_and_not_at_a_restart() {
    let folder = Folder::new();
    let host = site_with_guest(&folder);
    let first = report(&host, "db");
    assert!(first.id != 0 && !first.is_notified, "{first:?}");
    host.when_idle("snapshot create db awake --memory");
    let mut ids = BTreeSet::from([first.id]);
    for (command, resumes) in [
        ("snapshot restore db awake", true),
        ("snapshot preview db awake", true),
        ("snapshot undo db", false),
        ("storage detach one;storage remove one;storage import one --shared ~/one", false),
    ] {
        let now = report_after(&host, command);
        assert!(ids.insert(now.id), "{command}: the ID was used before");
        assert_eq!(now.is_notified, resumes, "{command}");
    }

    let current = report(&host, "db");
    assert_eq!(report_after(&host, "vm show db"), current, "after a restart");
}

#[test]
fn with_kvm_a_vm_of_a_stateless_pool_has_a_new_id_for_each_user() {
    let folder = Folder::new();
    let host = site_with_guest(&folder);
    let mut ids = BTreeSet::from([report(&host, "db").id]);
    host.when_idle("template create db base");
    host.ok("pool set lab --template base --size 1 --stateless");
    for _ in 0..2 {
        until("the pool has a free VM", || host.try_to("pool take lab").is_ok());
        until("the VM is up", || host.json("vm show lab-1")["item"]["status"] == "Up");
        assert!(ids.insert(report(&host, "lab-1").id), "the ID was used before");
        host.ok("vm stop lab-1 --power-off --wait");
    }
}
