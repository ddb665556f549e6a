//! A site that is rebuilt from its repository and its recovery sheet alone.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{back_up, id_of, listed, restic};
use crate::site::{Host, TestDir, until};

const RESTORE: &str = "site restore --directory ~/vault --key-file sheet";

fn add_repository(dir: &TestDir, host: &Host) {
    std::fs::write(dir.path("sheet"), host.ok("repository create vault --directory ~/vault")).unwrap();
    host.ok("repository confirm vault --key-file sheet");
}

fn restored_host(dir: &TestDir, name: &str, options: &str) -> Host {
    restored_host_with_warnings(dir, name, options).0
}

fn restored_host_with_warnings(dir: &TestDir, name: &str, options: &str) -> (Host, String) {
    restored_by(dir, name, &format!("{RESTORE}{options}"))
}

/// Runs a `site restore` command on a new host. Returns its warnings too.
pub(crate) fn restored_by(dir: &TestDir, name: &str, command: &str) -> (Host, String) {
    let mut host = dir.host(name);
    let line = format!("{command} --config ~/{name}/hostd.toml --all-other-hosts-are-off");
    host.rejects(&line, "hostd is running");
    host.kill();
    let mut stderr = String::new();
    until("the lock is free", || {
        let output = host.command(&line).output().unwrap();
        stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success() || stderr.contains("hostd is running"), "{line}: {stderr}");
        output.status.success()
    });
    host.rejects(&line, "has the state of a site");
    host.ok(&format!("host store check --data-dir ~/{name}/data"));
    host.restart();
    until("the host is up", || host.json(&format!("host show {name}"))["item"]["status"] == "Up");
    (host, stderr)
}

fn preview(host: &Host, options: &str) -> Value {
    let output = host.command(&format!("-o json {RESTORE}{options}")).output().unwrap();
    let first = serde_json::Deserializer::from_slice(&output.stdout).into_iter().next();
    first.and_then(Result::ok).unwrap_or_else(|| panic!("{output:?}"))
}

#[test]
fn with_restic_a_destroyed_site_returns_with_its_vms_users_and_secrets() {
    let dir = TestDir::new();
    let old = dir.site("n1");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    add_repository(&dir, &old);
    dir.sh("echo correct-horse-battery >password; head -c 3M /dev/urandom >data.raw");
    old.ok("storage create lost --shared ~/one");
    old.ok("storage create kept --shared ~/two");
    old.ok("vm create payroll --image data.raw --storage lost");
    old.ok("vm create wiki --image writer.raw --storage kept --firmware bios");
    old.ok("user create alice --password-file password");
    old.ok("role grant operator --user alice --vm payroll");
    old.ok(&format!("webhook set audit http://{}/ --kind SiteRestored", listener.local_addr().unwrap()));
    old.when_idle("snapshot create payroll early");
    back_up(&old, "payroll");
    let disks = |host: &Host| ["payroll-root", "payroll-efivars", "wiki-root"].map(|disk| host.content(disk));
    let facts =
        |host: &Host| (host.json("role list")["items"].take(), host.json("vm show payroll")["item"]["spec"].take());
    let (contents, before) = (disks(&old), facts(&old));
    old.ok("site backup");
    assert!(restic(&dir, "restic --no-lock check --read-data").contains("no errors were found"));
    assert_eq!(dir.sh("grep -rl -e payroll -e alice -e Sealing-Key vault || true"), "");
    drop(old);
    dir.sh("rm -r n1 one; mkdir one");

    let new = restored_host(&dir, "n1", "");
    assert!(new.ok("status").contains("site resume"));
    new.rejects("vm start payroll", "restore-lost");
    new.rejects("site backup", "site resume");
    let output = new.try_to("backup restore-lost wiki payroll --dry-run").unwrap_err();
    assert!(output.contains("wiki: it has no backup") && output.contains("payroll-root"), "{output}");
    new.ok("storage import kept --shared ~/two --force");
    new.ok("storage create fresh --shared ~/one");
    new.ok("backup restore-lost --all --storage fresh");
    assert!(disks(&new) == contents);
    assert_eq!((facts(&new), new.snapshots("payroll")), (before, Vec::new()));

    // The address of a webhook is an encrypted secret.
    assert!(listener.accept().is_err(), "a site on hold calls no webhook");
    new.ok("site resume");
    until("the webhook is called", || listener.accept().is_ok());
    let second = dir.host("n2");
    second.ok(&format!("join --wait {}", new.ok("token create")));
    back_up(&second, "payroll");
    second.ok("site backup");
    assert_eq!(preview(&new, "")["hosts"], serde_json::json!(["n1", "n2"]));
}

/// The seq and the digest of the state, as the running site has them.
fn position(host: &Host) -> (Value, Value) {
    let mut own = host.json("site state digest")["hosts"][0]["digest"].take();
    (own["seq"].take(), own["digest"].take())
}

#[test]
fn an_earlier_point_has_the_digest_of_its_seq_and_keeps_later_revocations() {
    let dir = TestDir::new();
    let old = dir.site("n1");
    add_repository(&dir, &old);
    dir.sh("echo correct-horse-battery >password");
    old.ok("site backup");
    old.ok("webhook set leaked http://127.0.0.1:1/ --kind HostFenced");
    let mut positions = Vec::new();
    for user in ["alice", "bob", "carol"] {
        old.ok(&format!("user create {user} --password-file password"));
        old.ok(&format!("role grant admin --user {user}"));
        old.ok(&format!("vm create of-{user} --kernel /boot/vmlinuz"));
        positions.push(position(&old));
        old.ok("site backup");
    }
    old.ok("vm delete of-alice");
    old.ok("webhook delete leaked");
    old.ok("user delete bob");
    old.ok("role grant viewer --user carol");
    old.ok("site backup");
    // The hour's first version and the newest one remain, and for a moment that one's replacement.
    assert!(dir.sh("ls vault/site/*.log.*").lines().count() <= 3, "short uploads share a file");
    for (seq, digest) in &positions {
        assert_eq!(preview(&old, &format!(" --at {seq}"))["digest"], *digest);
    }
    old.rejects(&format!("{RESTORE} --at 100000"), "ends at seq");
    old.rejects(&format!("{RESTORE} --at 1d"), "no intact backup");
    let roles = old.json("role list")["items"].take();
    drop(old);

    let new = restored_host(&dir, "n2", &format!(" --at {}", positions[2].0));
    assert!(new.names("webhook").is_empty());
    assert_eq!(new.names("vm"), ["of-alice", "of-bob", "of-carol"]);
    assert_eq!((new.json("role list")["items"].take(), new.names("user").len()), (roles, 2));
}

#[test]
fn an_earlier_point_brings_back_no_replaced_certificate_or_removed_access() {
    let dir = TestDir::new();
    let old = dir.site("n1");
    add_repository(&dir, &old);
    dir.sh("for name in leaked renewed; do
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout $name.key -out $name.crt \
            -subj /CN=virt -addext subjectAltName=DNS:$name.test -addext basicConstraints=critical,CA:FALSE; done");
    old.ok("site backup");
    old.ok("site certificate set --cert leaked.crt --key leaked.key");
    old.ok("cluster create lab");
    old.ok("security-group create web");
    old.ok("security-group allow web in tcp 22,443");
    old.ok("security-group create db");
    old.ok("security-group allow db in tcp 5432");
    let deleted_rules = old.json("security-group show db")["item"]["rules"].take();
    old.ok("vm create web --kernel /boot/vmlinuz --nic id=lan,bridge=br0 --nic id=admin,bridge=br1");
    let (seq, _) = position(&old);
    old.ok("site certificate set --cert renewed.crt --key renewed.key");
    old.ok("cluster set lab --isolated true");
    old.ok("security-group revoke web in tcp 22");
    old.ok("security-group delete db");
    old.ok("vm link web admin down");
    old.ok("vm set web --cluster lab");
    old.ok("site backup");
    let access = |host: &Host| {
        [
            ("site certificate show", "/item/fingerprint"),
            ("cluster list", "/items/1/settings/isolated"),
            ("security-group show web", "/item/rules"),
            ("vm show web", "/item/spec/nics"),
            ("vm show web", "/item/cluster"),
        ]
        .map(|(line, field)| host.json(line).pointer(field).expect(field).clone())
    };
    let newest = access(&old);
    drop(old);

    let (new, warnings) = restored_host_with_warnings(&dir, "n2", &format!(" --at {seq}"));
    assert_eq!(access(&new), newest);
    assert_eq!(new.json("security-group show db")["item"]["rules"], deleted_rules);
    assert!(warnings.contains("security group web") && warnings.contains("of VM web"), "{warnings}");
}

#[test]
fn damage_is_never_restored_silently_and_the_site_repairs_it() {
    let dir = TestDir::new();
    let mut host = dir.fast_syncing_site("n1");
    add_repository(&dir, &host);
    host.ok("site backup");
    host.ok("vm create web --kernel /boot/vmlinuz");
    until("the change is uploaded by itself", || preview(&host, "")["vms"] == 1);
    let damage =
        |files: &str| dir.sh(&format!("printf xyzw | dd of=$(ls {files} | tail -n 1) bs=1 seek=40 conv=notrunc"));
    host.ok("site backup");
    damage("vault/site/*.state.*");
    host.ok("site backup");
    host.ok("vm create db --kernel /boot/vmlinuz");
    host.ok("site backup");
    assert_eq!(preview(&host, "")["vms"], 2);

    dir.sh("mv vault unmounted");
    host.rejects("site backup", "the site backup in vault has an error");
    assert!(host.ok("status").contains("the site cannot be backed up"));
    dir.sh("mv unmounted vault");
    until("the alarm ends", || !host.ok("status").contains("the site cannot be backed up"));

    host.kill();
    damage("vault/site/*.log.*");
    host.rejects(RESTORE, "missing or damaged");
}

fn site_with_vm(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    add_repository(dir, &host);
    host.ok("vm create db --size 1MiB --firmware bios");
    host.ok("site backup");
    host
}

fn set_schedule(host: &Host, name: &str, keep: u32) {
    host.ok(&format!("backup schedule set {name} --vm db --interval 1h --keep {keep}"));
}

/// A schedule that is created again runs at once.
fn run_schedule(host: &Host, name: &str, keep: u32) {
    let last = || host.json("backup status")["item"]["vms"][0]["last"].take();
    let before = last();
    let _ = host.try_to(&format!("backup schedule delete {name}"));
    // A worker that has already received the former retention could apply it after the next backup.
    until("no task has the former retention", || host.json("backup tasks")["items"] == serde_json::json!([]));
    set_schedule(host, name, keep);
    until("the schedule has run", || last() != before);
}

fn count_after_prune(host: &Host) -> usize {
    host.when_idle("repository prune vault");
    listed(host).len()
}

/// Takes a lease on a file, which blocks every `open` until stdin is closed. Prints a line when it has the lease, and
/// another when a process waits.
const BLOCK_OPEN: &str = "
import fcntl, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
file = open(sys.argv[1])
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
assert signal.sigtimedwait([signal.SIGIO], 60)
print(flush=True)
sys.stdin.read()
";

#[test]
fn a_running_maintenance_obeys_a_change_of_the_schedule() {
    let dir = TestDir::new();
    let host = site_with_vm(&dir);
    host.ok("repository set vault --site-backup false");
    run_schedule(&host, "hourly", 30);
    run_schedule(&host, "hourly", 30);
    for change in ["set hourly --vm db --interval 1h --keep 30", "delete hourly"] {
        assert_eq!(count_after_prune(&host), 2);
        let mut python = Command::new("python3");
        python.args(["-c", BLOCK_OPEN]).arg(dir.path("vault/config")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut blocker = python.spawn().unwrap();
        let mut lines = BufReader::new(blocker.stdout.take().unwrap()).lines();
        assert!(lines.next().is_some(), "the repository is blocked");
        set_schedule(&host, "hourly", 1);
        std::thread::scope(|scope| {
            scope.spawn(|| host.when_idle("repository prune vault"));
            assert!(lines.next().is_some(), "the worker has started");
            host.ok(&format!("backup schedule {change}"));
            drop(blocker.stdin.take());
        });
        assert!(blocker.wait().unwrap().success());
        assert_eq!(listed(&host).len(), 2, "after {change}");
    }
}

#[test]
fn an_earlier_point_expires_no_backup_that_the_newest_schedules_keep() {
    let dir = TestDir::new();
    let old = site_with_vm(&dir);
    run_schedule(&old, "extended", 1);
    run_schedule(&old, "deleted", 1);
    let (seq, _) = position(&old);
    run_schedule(&old, "extended", 30);
    run_schedule(&old, "deleted", 30);
    old.ok("backup schedule delete deleted");
    old.ok("backup schedule set later --tag unused --interval 1h --keep 1");
    old.ok("site backup");
    drop(old);

    let (new, warnings) = restored_host_with_warnings(&dir, "n2", &format!(" --at {seq}"));
    for change in ["extended has its latest settings", "deleted was deleted", "later is newer"] {
        assert!(warnings.contains(&format!("backup schedule {change}")), "{warnings}");
    }
    new.ok("site resume");
    new.ok("site backup");
    assert_eq!(count_after_prune(&new), 4);
    assert_eq!(new.json("backup schedule list")["items"][0]["keep"]["last"], 30);
    set_schedule(&new, "extended", 1);
    assert_eq!(count_after_prune(&new), 3);
}

#[test]
fn a_log_that_ends_before_the_backups_expires_none_of_them() {
    let dir = TestDir::new();
    let old = site_with_vm(&dir);
    run_schedule(&old, "hourly", 1);
    old.ok("site backup");
    old.ok("repository set vault --site-backup false");
    run_schedule(&old, "hourly", 30);
    drop(old);

    let new = restored_host(&dir, "n2", "");
    assert_eq!(count_after_prune(&new), 2);
    new.ok("site resume");
    new.ok("site backup");
    assert_eq!(count_after_prune(&new), 2);
}

#[test]
fn a_rehearsal_neither_expires_nor_replaces_the_backups_of_the_live_site() {
    let dir = TestDir::new();
    let live = site_with_vm(&dir);
    run_schedule(&live, "hourly", 1);
    live.ok("site backup");
    let spare = restored_host(&dir, "spare", "");
    run_schedule(&live, "hourly", 30);
    live.ok("site backup");
    assert_eq!(count_after_prune(&spare), 2, "on hold");
    spare.ok("site resume");
    spare.rejects("site backup", "conflicts with history");
    assert_eq!(count_after_prune(&spare), 2, "resumed");

    spare.rejects("backup restore-lost db", "kept running after the restore");
    spare.ok(&format!("backup restore-lost db --backup {}", id_of(&listed(&live)[0])));
    spare.when_idle("backup create db");
    drop(spare);
    live.rejects("backup restore db --overwrite", "another restored copy");
    dir.sh("mv vault/site/????????-????-????-????-????????????.1.* two");
    live.ok("site backup");
}

#[test]
fn a_rehearsal_does_not_replace_the_newest_backup_of_a_disk() {
    let dir = TestDir::new();
    let live = site_with_vm(&dir);
    live.ok("disk create archive --size 1MiB");
    back_up(&live, "archive --kind disk");
    live.ok("site backup");
    let spare = restored_host(&dir, "spare", "");
    spare.ok("site resume");
    let of_live = back_up(&live, "archive --kind disk");
    spare.ok(&format!("backup restore archive --kind disk --backup {}", id_of(&of_live)));
    back_up(&spare, "archive --kind disk");
    drop(spare);
    live.rejects("backup restore archive --kind disk --as copy", "another restored copy");
    let newest = back_up(&live, "archive --kind disk");
    assert!(live.ok("backup restore archive --kind disk --as copy").contains(&id_of(&newest)[..8]));
}

#[test]
fn a_rehearsal_raises_an_alarm_and_leaves_the_live_log_reachable() {
    let dir = TestDir::new();
    let live = dir.fast_syncing_site("n1");
    add_repository(&dir, &live);
    live.ok("site backup");
    let history = format!(" --history {}", preview(&live, "")["site"].as_str().unwrap());
    let spare = restored_host(&dir, "spare", "");
    spare.ok("site resume");
    // This reports the conflict if the live site has already reacted.
    let _ = spare.try_to("site backup");
    drop(spare);
    until("the idle site raises an alarm", || live.ok("status").contains("conflicts with history"));
    live.ok("vm create important --kernel /boot/vmlinuz");
    let ((seq, digest), time) = (position(&live), jiff::Timestamp::now());
    live.rejects("site backup", "its log is stored");
    for at in [String::new(), format!(" --at {time}"), format!(" --at {seq}")] {
        live.rejects(&format!("{RESTORE}{at}"), "choose one with --history");
        assert_eq!(preview(&live, &format!("{history}{at}"))["vms"], 1);
    }
    assert_eq!(preview(&live, &format!("{history} --at {seq}"))["digest"], digest);
    live.rejects(&format!("{RESTORE} --history x"), "exactly one");
    drop(live);

    // The restore supersedes both histories.
    let new = restored_host(&dir, "n2", &history);
    new.ok("site resume");
    new.ok("site backup");
    assert_eq!(new.names("vm"), ["important"]);
    assert_eq!(preview(&new, "")["hosts"], serde_json::json!(["n2"]));
    new.rejects(&format!("{RESTORE} --at {time}"), "abandoned");
}
