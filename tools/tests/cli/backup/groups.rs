//! Backups of a group of VMs.

use std::io::Write;
use std::process::Stdio;

use serde_json::{Value, json};

use super::copies::{add_copy, field};
use super::failures::site_with_data;
use super::{add_repository, id_of, listed};
use crate::site::{Host, TestDir, until};
use crate::storage::guests::GUEST;

/// Returns the id of the group.
fn back_up_group(host: &Host) -> Value {
    let tasks = host.json("backup create app db --group")["items"].take();
    tasks.as_array().unwrap().iter().map(|task| task["id"].as_u64().unwrap()).min().into()
}

#[test]
fn a_group_has_one_time_and_is_restored_only_while_it_is_complete() {
    let dir = TestDir::new();
    let (host, data) = site_with_data(&dir, 1);
    host.ok(&format!("vm create app --image data {GUEST}"));
    host.rejects("backup create app db", "--group");
    host.rejects("backup create db db --group", "2 to 16");
    let group = back_up_group(&host);
    let backups = listed(&host);
    assert_eq!((backups.len(), &backups[0]["at"]), (2, &backups[1]["at"]));
    assert!(host.ok(&format!("backup list --group {group}")).contains(&format!("group {group}")));
    add_copy(&dir, &host, 2);
    let label = json!({"id": group, "size": 2});
    until("the copies have the group", || field(&host, "offsite", "group") == [label.clone(), label.clone()]);

    until("the VMs are idle", || host.json("job list")["items"].as_array().unwrap().is_empty());
    host.qemu_io("db-root", "write -P 7 0 64k");
    host.ok("backup create db --repository vault");
    host.ok(&format!("backup restore db --group {group} --as old"));
    assert!(host.content("old-root") == data);
    host.rejects("backup restore db --group 1 --as other", "no backup in group 1");

    let of_app = backups.iter().find(|it| it["vm"] == "app").unwrap();
    host.ok(&format!("backup delete {} --repository vault", id_of(of_app)));
    host.rejects(&format!("backup restore db --group {group} --repository vault --as other"), "only 1 of its 2 VMs");
    host.ok(&format!("backup restore app --group {group} --as from-copy"));

    host.when_idle("vm set app --rename former");
    host.ok("disk create blank --size 1MiB");
    host.ok("vm create app --firmware bios --disk id=root,path=disk:blank");
    host.rejects(&format!("backup restore app --group {group} --overwrite"), "of another VM");
}

#[test]
fn a_schedule_backs_up_its_vms_as_a_group() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    host.ok(&format!("vm create app --image data {GUEST}"));
    host.ok("backup schedule create shop --vm app,db --group --interval 1h --zone UTC --keep 2");
    assert_eq!(host.json("backup schedule show shop")["item"]["group"], true);
    until("both VMs have a backup", || listed(&host).len() == 2);
    let backups = listed(&host);
    assert_eq!((&backups[0]["group"], backups[0]["group"]["size"].as_u64()), (&backups[1]["group"], Some(2)));
}

/// The digits that the guest `on_request.s` has written to its disk.
fn written(disk: &[u8]) -> usize {
    (1..=9).filter(|digit: &usize| disk[digit << 24] != 0).count()
}

/// Each write of `app` is requested only after `db` has acknowledged the same one, and the reverse for the next write.
#[test]
fn with_kvm_no_backup_of_a_group_has_a_write_whose_cause_another_one_lacks() {
    let dir = TestDir::new();
    let leader = dir.site("n1");
    let second = dir.host_without_cgroups("n2");
    second.ok(&format!("join --wait {}", leader.ok("token create")));
    leader.ok("storage add one --shared ~/one");
    add_repository(&dir, &leader);
    let source = format!("{}/tests/cli/backup/on_request.s", env!("CARGO_MANIFEST_DIR"));
    dir.sh(&format!("as --32 -o guest.o {source}; objcopy -O binary guest.o guest.raw; truncate -s 160M guest.raw"));
    let guests = [("db", "n1"), ("app", "n2")];
    let wait_for_console = |host: &str, end: &str| {
        until(end, || dir.sh(&format!("find {host}/run/vm -name console.log -exec cat {{}} + || true")).ends_with(end));
    };
    for (vm, host) in guests {
        leader.ok(&format!("vm create {vm} --image guest.raw --storage one {GUEST}"));
        leader.ok(&format!("vm start {vm} --host {host} --wait"));
        wait_for_console(host, "booted");
    }
    let attach = |vm: &str| {
        leader.command(&format!("vm console {vm}")).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap()
    };
    let mut consoles = guests.map(|(vm, _)| attach(vm));

    // The writes begin with the first checkpoint job, so that they overlap the checkpoints.
    let group = leader.json("backup create app db --group --no-wait")["seq"].take();
    until("a checkpoint has begun", || {
        !leader.json("job list")["items"].as_array().unwrap().is_empty() || !leader.snapshots("db").is_empty()
    });
    for digit in 1..=9 {
        for (console, (_, host)) in consoles.iter_mut().zip(guests) {
            write!(console.stdin.as_mut().unwrap(), "{digit}").unwrap();
            wait_for_console(host, &digit.to_string());
        }
    }
    until("both VMs have a backup", || listed(&leader).len() == 2);
    let [db, app] = guests.map(|(vm, _)| {
        leader.ok(&format!("backup restore {vm} --group {group} --as {vm}2"));
        written(&leader.content(&format!("{vm}2-root")))
    });
    assert!(db == app || db == app + 1, "db has {db} writes, and app has {app}");
    for (mut console, (vm, _)) in consoles.into_iter().zip(guests) {
        console.kill().and_then(|()| console.wait()).unwrap();
        leader.ok(&format!("vm stop {vm} --power-off --wait"));
    }
}
