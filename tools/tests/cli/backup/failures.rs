//! A failure gives a clear error, lists no incomplete backup, and changes no VM.

use std::fs;

use super::{add_repository, back_up, id_of, listed};
use crate::site::{Host, TestDir, TestMount, until};

/// The VM `db` has a raw disk of random data, which is returned.
pub(crate) fn site_with_data(dir: &TestDir, mib: u32) -> (Host, Vec<u8>) {
    let host = dir.site("n1");
    add_repository(dir, &host);
    dir.sh(&format!("head -c {mib}M /dev/urandom >data"));
    host.ok("disk upload data --name db-root");
    host.ok("vm create db --firmware bios --disk id=root,path=disk:db-root");
    (host, fs::read(dir.path("data")).unwrap())
}

#[test]
fn with_tmpfs_a_full_or_vanished_repository_fails_the_backup_and_leaves_no_checkpoint() {
    let dir = TestDir::new();
    dir.sh("mkdir vault");
    let _vault = TestMount::tmpfs(&dir, "vault", 4);
    let (host, data) = site_with_data(&dir, 12);
    host.rejects("backup create db", "space");
    assert_eq!(listed(&host).len(), 0);
    assert!(host.ok("backup status").contains("space"));
    until("the checkpoint is deleted", || host.snapshots("db").is_empty());

    {
        // Hides the repository, as an unmounted share does.
        let _empty = TestMount::tmpfs(&dir, "vault", 64);
        host.rejects("backup create db", "vault");
        host.rejects("backup list", "vault");
        assert_eq!(dir.sh("ls -A vault"), "");
    }
    dir.sh("mount -o remount,size=64M vault");
    back_up(&host, "db");
    host.ok("backup restore db --as copy");
    assert!(host.content("copy-root") == data);
}

#[test]
fn a_damaged_pack_fails_the_restore_changes_no_vm_and_is_healed_by_the_next_backup() {
    let dir = TestDir::new();
    let (host, data) = site_with_data(&dir, 8);
    let damaged = back_up(&host, "db");
    dir.sh("pack=$(ls -S vault/data/*/* | head -1); printf damaged | dd of=$pack bs=1 seek=3000000 conv=notrunc");
    host.rejects("backup restore db --as copy", "damaged");
    assert_eq!([host.names("vm"), host.names("disk")].concat(), ["db", "db-root"]);
    until("the failed read has started a verification", || listed(&host)[0]["damaged"] == true);
    host.rejects(&format!("backup restore db --overwrite --backup {}", id_of(&damaged)), "damaged");
    assert!(host.content("db-root") == data);

    host.rejects("repository verify vault", "damaged");
    assert!(host.ok("status").contains("has damaged backups"));
    host.rejects("backup restore db --as copy", "--backup");
    host.rejects("repository prune vault", "no backup is removed");
    back_up(&host, "db");
    host.ok("backup restore db --as copy");
    assert!(host.content("copy-root") == data);
    host.ok(&format!("backup delete {}", id_of(&damaged)));
    host.ok("repository verify vault");
    assert!(!host.ok("status").contains("repository vault"));
}

#[test]
fn a_backup_that_has_vanished_raises_an_alarm_and_protects_its_vm_no_longer() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    let much_later = dir.sh("date -u -d '12 hours' +%H:%M");
    host.ok(&format!("backup schedule create nightly --all --daily {much_later} --zone UTC --keep 7"));
    let coverage = || host.json("backup status")["item"]["vms"][0]["coverage"].take();
    back_up(&host, "db");
    host.ok("repository verify vault");
    assert_eq!(coverage(), "protected");

    dir.sh("rm vault/snapshots/*");
    host.rejects("repository verify vault", "of VM db is missing");
    assert!(host.ok("status").contains("has damaged backups (1)"));
    assert_eq!(coverage(), "pending");
    host.rejects("backup restore db --as copy", "damaged or missing");
    back_up(&host, "db");
    host.rejects("repository verify vault", "of VM db is missing");
    host.ok("repository rebuild-ledger vault");
    assert!(!host.ok("status").contains("repository vault"));
    assert_eq!(coverage(), "protected");
}

#[test]
fn a_repository_that_cannot_be_verified_protects_no_vm_until_it_is_read_again() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    let much_later = dir.sh("date -u -d '12 hours' +%H:%M");
    host.ok(&format!("backup schedule create nightly --all --daily {much_later} --zone UTC --keep 7"));
    let status = || host.json("backup status")["item"]["vms"][0].take();
    back_up(&host, "db");
    for reads_it in ["repository verify vault", "backup create db"] {
        assert_eq!(status()["coverage"], "protected");
        dir.sh("mv vault away");
        host.rejects("repository verify vault", "vault");
        assert_eq!(status()["coverage"], "pending");
        assert!(status()["error"].as_str().unwrap().contains("vault"));
        dir.sh("mv away vault");
        host.when_idle(reads_it);
    }
    assert_eq!(status()["coverage"], "protected");
}

#[test]
fn the_status_shows_what_the_last_backup_lacks() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    let status = || host.json("backup status")["item"]["vms"][0].take();
    back_up(&host, "db");
    host.ok("disk create later --size 1MiB");
    host.when_idle("disk attach later db");
    assert_eq!(status()["excluded_disks"], serde_json::json!(["later"]));
    for disk in ["later", "db-root"] {
        host.when_idle(&format!("disk set {disk} --backup false"));
    }
    host.rejects("backup create db", "no exclusive writable disk");
    assert!(status()["error"].as_str().unwrap().contains("no exclusive writable disk"));
}

#[test]
fn with_tmpfs_a_backup_moves_to_a_host_that_has_the_repository() {
    let dir = TestDir::new();
    // Such hosts have mount namespaces of their own.
    let hosts = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    let [n1, n2] = &hosts;
    n1.init(&[]);
    n2.join(n1);
    n1.ok("storage create data --shared ~/one");
    add_repository(&dir, n1);
    n1.ok("vm create db --size 1MiB --firmware bios --storage data");
    let on = |host: &Host, command: &str| dir.sh(&format!("nsenter -t {} -m {command} $PWD/vault", host.pid()));
    for host in &hosts {
        on(host, "mount -t tmpfs none");
        back_up(n1, "db");
        back_up(n1, "db");
        on(host, "umount");
    }
    assert_eq!(listed(n1).len(), 4);
    for host in &hosts {
        on(host, "mount -t tmpfs none");
    }
    n1.rejects("backup create db", "that the storage is mounted");
}

/// Returns the warnings of `repository ARGUMENTS`, whose second word is the repository's name. The command is undone
/// and repeated if the check of n1 or n2 times out: its worker has a low priority, and only a few seconds.
#[track_caller]
fn add_with_complete_check(dir: &TestDir, host: &Host, arguments: &str, created_directory: Option<&str>) -> String {
    let is_timeout = |line: &str| {
        (line.contains("not checked on n1") || line.contains("not checked on n2")) && line.contains("timed out")
    };
    let mut warnings = String::new();
    until("n1 and n2 are checked in time", || {
        warnings = host.warnings(&format!("repository {arguments}"));
        let has_timed_out = warnings.lines().any(is_timeout);
        if has_timed_out {
            host.ok(&format!("repository delete {}", arguments.split(' ').nth(1).unwrap()));
            if let Some(directory) = created_directory {
                dir.sh(&format!("rm -r {directory}"));
            }
        }
        !has_timed_out
    });
    warnings
}

#[test]
fn with_tmpfs_adding_a_repository_names_the_hosts_that_lack_it_or_have_only_a_copy() {
    let dir = TestDir::new();
    let hosts = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    let [n1, n2] = &hosts;
    n1.init(&[]);
    n2.join(n1);
    until("n2 is up", || n1.json("host show n2")["item"]["status"] == "Up");
    n1.ok("storage create data --shared ~/one");
    let warnings = add_with_complete_check(&dir, n1, "create inside --directory ~/one/backups", Some("one/backups"));
    assert!(warnings.contains("inside storage domain data"), "{warnings}");
    assert!(!warnings.contains("not usable") && !warnings.contains("not checked"), "{warnings}");

    dir.sh(&format!("mkdir share; nsenter -t {} -m mount -t tmpfs none $PWD/share", n2.pid()));
    let warnings = add_with_complete_check(&dir, n1, "create vault --directory ~/share/vault", Some("share/vault"));
    assert!(warnings.contains("not usable on n2: "), "{warnings}");

    // The key opens the copy too.
    fs::write(dir.path("sheet"), n1.ok("repository key vault")).unwrap();
    n1.ok("repository confirm vault --key-file sheet");
    dir.sh(&format!("cp -a share/vault/config share/vault/keys /proc/{}/root$PWD/share", n2.pid()));
    dir.sh(&format!("cd /proc/{}/root$PWD/share; mkdir vault; mv config keys vault", n2.pid()));
    until("the repository is removed", || n1.try_to("repository delete vault").is_ok());
    let warnings = add_with_complete_check(&dir, n1, "import vault --directory ~/share/vault --key-file sheet", None);
    assert!(warnings.contains("not usable on n2: the directory has a separate copy"), "{warnings}");
    assert_eq!(dir.sh("find share/vault -name 'probe.*'"), "");
}

#[test]
fn adding_a_repository_names_a_host_that_does_not_respond() {
    let dir = TestDir::new();
    let (n1, [n2, mut n3]) = (dir.site("n1"), ["n2", "n3"].map(|name| dir.host(name)));
    n2.join(&n1);
    n3.join(&n1);
    until("n2 is up", || n1.json("host show n2")["item"]["status"] == "Up");
    n3.kill();
    let warnings = n1.warnings("repository create vault --directory ~/vault");
    assert!(warnings.contains("not checked on n3: ") && !warnings.contains("not usable"), "{warnings}");
}

#[test]
fn an_import_and_a_key_confirmation_read_no_backup() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    let id = back_up(&host, "db")["id"].take();
    // A worker that opens this FIFO blocks, which stands for more backups than a client can wait for.
    dir.sh(&format!("rm vault/snapshots/{id}; mkfifo vault/snapshots/{id}"));
    let other = dir.site("n2");
    other.ok("repository import vault --directory ~/vault --key-file sheet");
    other.ok("repository confirm vault --key-file sheet");
}

/// The process ids of the host's backup workers.
fn workers(dir: &TestDir, host: &Host) -> Vec<String> {
    dir.sh(&format!("pgrep -x -P {} quorate-backup || true", host.pid())).lines().map(str::to_owned).collect()
}

#[test]
fn a_backup_survives_a_killed_worker_and_a_killed_hostd() {
    let dir = TestDir::new();
    let (mut host, data) = site_with_data(&dir, 8);
    // A worker blocks on this FIFO as on a hung file server.
    dir.sh("mv vault/config config; mkfifo vault/config");
    let task = host.json("backup create db --no-wait")["seq"].take();
    let mut previous = String::new();
    for kills_hostd in [false, true] {
        until("a new worker runs", || workers(&dir, &host).iter().any(|worker| *worker != previous));
        previous = workers(&dir, &host).remove(0);
        match kills_hostd {
            true => host.restart(),
            false => drop(dir.sh(&format!("kill -KILL {previous}"))),
        }
    }
    until("a new worker runs", || workers(&dir, &host).iter().any(|worker| *worker != previous));
    dir.sh(&format!("mv config vault/config; kill -KILL {}", workers(&dir, &host)[0]));
    host.ok(&format!("backup wait {task}"));
    assert!(host.ok(&format!("backup cancel {task}")).contains("had already ended"));
    assert_eq!(listed(&host).len(), 1);
    host.ok("backup restore db --as copy");
    assert!(host.content("copy-root") == data);
}

#[test]
fn a_truncated_source_fails_the_backup() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    for (vm, allocation, error) in [("raw", " --preallocated", "is damaged"), ("thin", "", "is truncated")] {
        host.ok(&format!("disk create {vm} --size 8MiB{allocation}"));
        host.qemu_io(vm, "write -P 1 0 8M");
        host.ok(&format!("vm create {vm} --firmware bios --disk id=root,path=disk:{vm}"));
        host.ok(&format!("snapshot create {vm} base"));
        dir.sh(&format!("truncate -s 3M {}", host.ok(&format!("disk paths {vm}")).lines().last().unwrap()));
        host.rejects(&format!("backup create {vm}"), error);
    }
    assert_eq!(listed(&host).len(), 0);
}

#[test]
fn with_tmpfs_with_fuse_a_restore_that_does_not_fit_fails_before_it_writes_or_starts_a_guest() {
    let dir = TestDir::new();
    let (_small, _mounts) = (TestMount::tmpfs(&dir, "one", 10), super::live::Mounts(&dir));
    let (host, _) = site_with_data(&dir, 12);
    host.ok("vm create sparse --image writer.raw --firmware bios");
    host.ok("storage create small --shared ~/one");
    back_up(&host, "db");
    for option in ["", " --live"] {
        host.rejects(&format!("backup restore db --as copy --storage small{option}"), "12 MiB");
    }
    assert_eq!(host.names("vm"), ["db", "sparse"]);
    back_up(&host, "sparse");
    host.ok("backup restore sparse --as copy --storage small");
    assert!(host.content("copy-root") == fs::read(dir.path("writer.raw")).unwrap());
}

#[test]
fn a_restore_with_a_taken_mac_address_names_an_option_that_works() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    let create = |name| {
        host.ok(&format!("vm create {name} --size 1MiB --firmware bios --nic id=a,bridge=br0,mac=56:6f:00:00:00:01"))
    };
    create("first");
    host.when_idle("backup create first");
    host.when_idle("vm delete first");
    until("the VM is deleted", || host.names("vm").is_empty());
    create("second");
    host.rejects("backup restore first", "in use by VM second; change that VM's NIC, or restore with --as NAME");
    let listed = host.json("backup list first");
    let [repository, id] = ["repository", "id"].map(|field| listed["items"][0][field].as_str().unwrap());
    let path = format!("/v1/repositories/{repository}/backups/{id}/restore");
    let problem = host.problem("POST", &path, &serde_json::json!({}));
    assert_eq!(problem["type"], "urn:quorate:problem:mac-in-use");
    assert!(problem["detail"].as_str().unwrap().contains("change that VM's NIC"), "{problem}");
    host.when_idle("backup restore first --as third");
    assert_eq!(host.names("vm"), ["second", "third"]);
}
