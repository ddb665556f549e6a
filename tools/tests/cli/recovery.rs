//! `quorate site recover` must not reuse IDs or cursors, and must keep secrets.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use consensus::pki::encryption;
use serde_json::Value;

use crate::site::{Host, TestDir, until};

fn events(host: &Host, options: &str) -> Vec<Value> {
    host.ok(&format!("-o json events {options}")).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn cursors(events: &[Value]) -> Vec<String> {
    events.iter().map(|event| event["cursor"].as_str().unwrap().to_owned()).collect()
}

/// Uses enough seqs to overlap with another call that begins a few batches earlier or later.
fn create_vms(host: &Host) -> Vec<String> {
    let create = |number| host.json(&format!("vm create vm{number} --kernel /boot/vmlinuz"))["id"].to_string();
    (0..20).map(create).collect()
}

#[test]
fn vm_ids_and_cursors_do_not_repeat_after_a_recovery_that_lost_events() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    let kept = cursors(&events(&host, "--from oldest"));
    let after_kept = format!("--after {}", kept.last().unwrap());
    host.save_state("backup");
    let (mut used, mut lost_cursors) = (BTreeSet::new(), Vec::new());
    // The original history, and two recoveries from the same log.
    for recoveries in 0..3_usize {
        assert!(create_vms(&host).into_iter().all(|id| used.insert(id)), "a VM id is used again");
        let defined = cursors(&events(&host, &format!("{after_kept} --kind VmDefined")));
        assert!(defined.iter().all(|cursor| used.insert(cursor.clone())), "a cursor is used again");
        for cursor in &lost_cursors {
            host.rejects(&format!("events --after {cursor}"), "from=state");
        }
        assert_eq!(cursors(&events(&host, "--from oldest"))[..kept.len()], kept);
        assert_eq!(events(&host, &format!("{after_kept} --kind SiteRecovered")).len(), recoveries.min(1));
        assert_eq!(cursors(&events(&host, &format!("--after {} --kind VmDefined", defined[9]))), defined[10..]);

        // A reader that has crossed the recovery continues at its bookmark.
        let output = host.command(&format!("events {after_kept} --kind HostFenced")).output().unwrap();
        let bookmark = String::from_utf8(output.stderr).unwrap().split_whitespace().last().unwrap().to_owned();
        assert!(events(&host, &format!("--after {bookmark} --kind VmDefined")).is_empty());

        if recoveries < 2 {
            lost_cursors.push(defined[9].clone());
            dir.sh("cp -a backup restored");
            host.restore_state("restored");
            host.recover();
        }
    }
}

/// Found by the storage model: a new disk replaced an imported one that had been created at the same seq.
#[test]
fn ids_do_not_repeat_after_the_state_directory_is_restored() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    host.ok("disk create first --size 1MiB");
    host.save_state("backup");
    let create_all = |host: &Host| {
        let create = |number| host.json(&format!("disk create disk{number} --size 1MiB --no-wait"))["id"].to_string();
        BTreeSet::from_iter(create_vms(host).into_iter().chain((0..10).map(create)))
    };
    let lost = create_all(&host);
    host.restore_state("backup");
    host.restart();
    assert!(lost.len() == 30 && lost.is_disjoint(&create_all(&host)));
}

/// Accepts webhook requests until one has a `SiteRecovered` of this generation, and returns its CloudEvents id.
fn receive_recovery(listener: &TcpListener, generation: u32) -> String {
    let mut body = Value::Null;
    until("the webhook is delivered", || {
        let Ok((stream, _)) = listener.accept() else { return false };
        let mut reader = BufReader::new(&stream);
        let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        body = serde_json::from_reader(reader.take(length.unwrap_or(0))).unwrap_or_default();
        let _ = (&stream).write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
        body["data"]["data"]["generation"] == generation
    });
    body["id"].as_str().unwrap().to_owned()
}

/// The address of a webhook is encrypted like every other secret, so a delivery proves that it was decrypted.
#[test]
fn secrets_survive_recoveries_also_on_a_voter_that_joined_in_between() {
    let dir = TestDir::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut first = dir.site("n1");
    let url = format!("http://{}/", listener.local_addr().unwrap());
    first.ok(&format!("webhook set audit {url} --kind SiteRecovered --cloud-events"));
    first.recover();
    let id = receive_recovery(&listener, 1);
    assert_eq!(id.split('.').count(), 3, "{id} could be the id of a lost event");

    let [mut second, mut third] = ["n2", "n3"].map(|name| dir.host(name));
    second.ok(&format!("join --wait {}", first.ok("token create")));
    third.ok(&format!("join --wait {}", first.ok("token create")));
    until("n2 has the key file", || dir.path("n2/data/identity/ca.key").exists());
    first.kill();
    third.kill();
    second.recover();
    receive_recovery(&listener, 2);

    let visible = dir.sh("cat n?/log") + &second.ok("-o json events") + &second.ok("-o json events --from state");
    let keys = dir.sh("sed -n 's/^Former-Sealing-Key: //p' n2/data/identity/ca.key");
    assert_eq!(keys.lines().filter(|key| !visible.contains(key)).count(), 2);
}

#[test]
fn secrets_survive_recoveries_on_hosts_that_never_voted() {
    let dir = TestDir::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut voter = dir.site("n1");
    let url = format!("http://{}/", listener.local_addr().unwrap());
    voter.ok(&format!("webhook set audit {url} --kind SiteRecovered --cloud-events"));
    for (generation, name) in [(1, "n2"), (2, "n3")] {
        let mut joined = dir.host(name);
        joined.ok(&format!("join --wait {}", voter.ok("token create")));
        voter.kill();
        assert!(!dir.path(name).join("data/identity/ca.key").exists());
        joined.recover();
        receive_recovery(&listener, generation);
        voter = joined;
    }
}

#[test]
fn a_non_voter_replaces_damaged_sealing_keys_and_deletes_them_when_it_leaves() {
    let dir = TestDir::new();
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    assert_eq!(dir.sh("cd n2/data/identity; stat -c %a sealing.keys; cp sealing.keys ../../../intact"), "600");
    dir.sh("truncate -s -5 n2/data/identity/sealing.keys");
    until("the file is replaced", || dir.sh("cmp -s intact n2/data/identity/sealing.keys || echo differs").is_empty());
    n2.ok("host maintenance n2 --wait");
    n2.ok("leave");
    assert_eq!(dir.sh("find n2/data -name 'sealing.*'"), "");
}

#[test]
fn recover_warns_on_a_host_without_the_key() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    host.kill();
    let preview = |host: &Host| host.try_to("site recover --data-dir ~/n1/data").unwrap_err();
    assert!(!preview(&host).contains("cannot decrypt"));
    dir.sh("rm n1/data/identity/ca.key");
    assert!(preview(&host).contains("n1/data/identity/ca.key from a host"));
}

#[test]
fn recover_rejects_a_key_file_of_another_site_and_accepts_a_pasted_one() {
    let dir = TestDir::new();
    let (mut host, _other) = (dir.site("n1"), dir.site("other"));
    host.kill();
    dir.sh("cp n1/data/identity/ca.key own.key; cp other/data/identity/ca.key n1/data/identity/");
    let recover = "site recover --data-dir ~/n1/data --all-other-hosts-are-off";
    until("it is rejected", || host.try_to(recover).unwrap_err().contains("not the key of this site's CA"));
    dir.sh("(cat own.key; echo) >n1/data/identity/ca.key");
    host.ok(recover);
    let read = |path| std::fs::read_to_string(dir.path(path)).unwrap();
    let inherited: Vec<_> = encryption::former_keys(&read("n1/data/identity/ca.key")).collect();
    assert_eq!(inherited, [encryption::current_key(&read("own.key"))]);
}

#[test]
fn a_restored_voter_raises_an_alarm_until_it_has_caught_up() {
    let dir = TestDir::new();
    let (mut n1, mut n2, mut n3) = (dir.site("n1"), dir.host("n2"), dir.host("n3"));
    for host in [&n2, &n3] {
        host.ok(&format!("join --wait {}", n1.ok("token create")));
    }
    let voters = |host: &Host| host.json("status")["member"]["voters"].as_array().map_or(0, Vec::len);
    until("all hosts vote", || [&n1, &n2, &n3].map(voters) == [3; 3]);
    n2.save_state("backup");
    n3.kill();
    let has_vm = |host: &Host| host.try_to("vm show kept").is_ok();
    until("n1 and n2 have the VM", || n1.try_to("vm create kept --kernel /boot/vmlinuz").is_ok() || has_vm(&n1));
    n1.kill();
    n2.kill();
    dir.sh("rm -r n2/data && cp -a backup n2/data");
    n2.restart();
    n3.restart();
    let has_alarm = || n2.ok("status").contains("data directory was copied or restored");
    until("n2 has the alarm", has_alarm);
    n1.restart();
    until("all hosts have the VM", || [&n1, &n2, &n3].into_iter().all(has_vm));
    until("the alarm is cleared", || !has_alarm());
}
