//! Guests that run from a mounted backup: live restores and restore drills. The guest is `on_request.s`.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::standby::wait_for_claim;
use super::{add_repository, back_up, id_of, listed};
use crate::site::{Host, TestDir, until};
use crate::storage::guests::{GUEST, kill_vmm};

/// Ends the workers of a failed test, which outlive hostd.
pub(super) struct Mounts<'a>(pub &'a TestDir);

impl Mounts<'_> {
    fn list(&self) -> Vec<String> {
        let table = fs::read_to_string("/proc/mounts").unwrap();
        let paths = table.lines().filter_map(|line| line.split(' ').nth(1));
        paths.filter(|path| path.starts_with(self.0.path("").to_str().unwrap())).map(str::to_owned).collect()
    }
}

impl Drop for Mounts<'_> {
    fn drop(&mut self) {
        self.list().iter().for_each(|path| drop(Command::new("umount").args(["--lazy", path]).status()));
    }
}

/// `web` has the disk `model.raw`, with random data around each sector that the guest can write.
fn site_with_web(dir: &TestDir, options: &str) -> Host {
    let host = dir.site("n1");
    host.ok("storage add one --shared ~/one");
    add_repository(dir, &host);
    dir.sh(&format!(
        "as --32 -o guest.o {}/tests/cli/backup/on_request.s; objcopy -O binary guest.o model.raw
         for n in 1 2 3 4 5 6 7; do dd if=/dev/urandom of=model.raw bs=128K seek=$((n * 128)) count=1 status=none; done
         truncate -s 128M model.raw",
        env!("CARGO_MANIFEST_DIR")
    ));
    host.ok("disk upload model.raw --name root");
    // With this policy an error of the repository would silently drop a write.
    host.ok(&format!("vm create web {GUEST} --disk id=root,path=disk:root,on-error=ignore{options}"));
    host
}

/// Starts the live restore `live`, whose copy fails until `hidden` is moved back to the returned path. Only the end of
/// the disk, which the guest never reads, is in that pack.
fn stalled_restore(dir: &TestDir) -> (Host, Value, String) {
    let host = site_with_web(dir, "");
    dir.sh("head -c 2M /dev/urandom >tail; dd if=tail of=model.raw bs=1M seek=126 conv=notrunc status=none");
    host.ok(&format!("vm create tail --image tail {GUEST}"));
    back_up(&host, "tail");
    let pack = dir.sh("ls -S vault/data/*/* | head -1");
    host.qemu_io("root", &format!("write -s {} 126M 2M", dir.path("tail").display()));
    back_up(&host, "web");
    dir.sh(&format!("mv {pack} hidden"));
    let job = host.json("backup restore web --as live --live --no-wait")["seq"].take();
    wait_for_console(dir, "n1", "booted");
    (host, job, pack)
}

#[track_caller]
fn wait_for_console(dir: &TestDir, host: &str, end: &str) {
    until(end, || dir.sh(&format!("find {host}/run/vm -name console.log -exec cat {{}} + || true")).ends_with(end));
}

/// Requests a write, applies it to the model, runs `meanwhile`, and waits until the guest has acknowledged it.
#[track_caller]
fn write(dir: &TestDir, host: &Host, digit: u8, meanwhile: impl FnOnce()) {
    let model = File::options().write(true).open(dir.path("model.raw")).unwrap();
    model.write_all_at(&[b'0' + digit; 512], u64::from(digit) << 24).unwrap();
    let mut console = host.command("vm console live").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    write!(console.stdin.as_mut().unwrap(), "{digit}").unwrap();
    meanwhile();
    wait_for_console(dir, "n1", &digit.to_string());
    console.kill().and_then(|()| console.wait()).unwrap();
}

fn mount_worker(dir: &TestDir, host: &Host) -> String {
    dir.sh(&format!(
        "for pid in $(pgrep -x -P {} quorate-backup); do if ls -l /proc/$pid/fd | grep -q /dev/fuse; then echo $pid; fi; done",
        host.pid()
    ))
}

#[track_caller]
fn assert_equals_model(dir: &TestDir, host: &Host) {
    host.check("live-root");
    let paths = host.ok("disk paths live-root");
    assert_eq!(
        dir.sh(&format!("qemu-img compare model.raw {}", paths.lines().next().unwrap())),
        "Images are identical."
    );
}

#[test]
fn with_kvm_with_fuse_a_live_restore_loses_no_write_when_repository_worker_and_hostd_fail() {
    let dir = TestDir::new();
    let mounts = Mounts(&dir);
    let (mut host, job, pack) = stalled_restore(&dir);
    write(&dir, &host, 1, || {});
    let is_paused = || host.json("vm show live")["item"]["status"] == "Paused";
    let failed_reopens = || fs::read_to_string(dir.path("n1/log")).unwrap().matches("cannot reopen the guest").count();
    dir.sh("mv vault away");
    write(&dir, &host, 2, || {
        until("the guest is paused", is_paused);
        dir.sh("mv away vault");
    });
    let reopens_before = failed_reopens();
    dir.sh(&format!("mv vault away; kill -KILL {}", mount_worker(&dir, &host)));
    write(&dir, &host, 3, || {
        // If hostd closes the disk before the write arrives, the write waits and causes no error.
        until("the write is blocked", || is_paused() || failed_reopens() > reopens_before);
        dir.sh("mv away vault");
    });
    until("the guest has resumed", || host.json("vm show live")["item"]["status"] == "Up");
    until("the alarm is raised", || host.ok("status").contains("live restore is stalled (1: live-root)"));

    host.ok(&format!("job cancel {job}"));
    host.rejects("snapshot create live early", "quorate backup resume live");
    host.restart();
    write(&dir, &host, 4, || {});
    assert_eq!(mount_worker(&dir, &host), "", "the worker of the previous hostd still serves the backup");

    dir.sh(&format!("mv hidden {pack}"));
    host.ok("backup resume live");
    until("the backup is unmounted", || mounts.list().is_empty());
    dir.sh("mv vault away");
    write(&dir, &host, 5, || {});
    wait_for_console(&dir, "n1", "booted12345");
    host.ok("vm stop live --power-off --wait");
    assert_equals_model(&dir, &host);
    assert!(!host.ok("status").contains("live restore"));
}

#[test]
fn with_kvm_with_fuse_a_live_overwrite_from_a_damaged_backup_keeps_the_old_disks() {
    let dir = TestDir::new();
    let mounts = Mounts(&dir);
    let mut host = site_with_web(&dir, "");
    dir.sh("head -c 8M /dev/urandom >data.raw");
    host.ok("disk upload data.raw --name data");
    host.ok("vm hotplug web --disk id=data,path=disk:data --no-wait");
    back_up(&host, "web");
    let checksums = |host: &Host| {
        ["root", "data"].map(|disk| {
            host.when_idle(&format!("disk download {disk} downloaded"));
            dir.sh("sha256sum <downloaded; rm downloaded")
        })
    };
    let write = |host: &Host| ["root", "data"].iter().for_each(|disk| host.qemu_io(disk, "write -P 7 4M 64k"));
    let (backed_up, snapshots) = (checksums(&host), host.snapshots("web"));
    write(&host);
    host.when_idle("backup restore web --overwrite --live");
    host.ok("vm stop web --power-off --wait");
    assert_eq!((checksums(&host), host.snapshots("web")), (backed_up.clone(), snapshots));

    until("the overlays are merged", || {
        host.ok("disk paths root").lines().count() + host.ok("disk paths data").lines().count() == 2
    });
    until("the backup is unmounted", || mounts.list().is_empty());
    write(&host);
    let current = checksums(&host);
    assert_ne!(current, backed_up);
    dir.sh("dd if=/dev/zero of=$(ls -S vault/data/*/* | head -1) bs=4k seek=1500 count=1 conv=notrunc status=none");
    let job = host.json("backup restore web --overwrite --live --no-wait")["seq"].take();
    until("the copy has failed", || host.ok("status").contains("live restore is stalled"));
    host.restart();
    host.ok("vm stop web --power-off --wait");
    until("the job is canceled", || host.try_to(&format!("job cancel {job}")).is_ok());
    host.when_idle(&format!("snapshot restore web before-restore-{job}"));
    assert_eq!(checksums(&host), current);
    until("the backup is unmounted", || mounts.list().is_empty());
}

#[test]
fn with_kvm_with_fuse_another_site_completes_the_live_restore_of_a_lost_host() {
    let dir = TestDir::new();
    let _mounts = Mounts(&dir);
    let (mut lost, _, pack) = stalled_restore(&dir);
    write(&dir, &lost, 1, || {});
    let holds = || dir.sh("ls vault/site").lines().filter(|name| name.starts_with("hold.")).count();
    until("the backup is held", || holds() == 1);
    lost.kill();
    assert!(kill_vmm(&dir, "n1"));

    let host = dir.site("n2");
    host.ok("storage import one --shared ~/one --force");
    host.rejects("backup resume live", "vault");
    host.ok("repository import vault --directory ~/vault --key-file sheet");
    host.rejects(&format!("backup delete {}", id_of(&listed(&host)[1])), "a restore or drill on site");
    until("both sites hold the backup", || holds() == 2);
    let job = host.json("backup resume live --no-wait")["seq"].take();
    host.ok("vm start live --wait");
    wait_for_console(&dir, "n2", "booted");
    // The runbook's way out if the pack never returns. The guest is idle.
    let top = host.ok("disk paths live-root").lines().next().unwrap().to_owned();
    dir.sh(&format!("qemu-img convert -U -q --salvage -O raw {top} saved.raw; cmp -n 126M saved.raw model.raw"));
    dir.sh(&format!("mv hidden {pack}"));
    host.ok(&format!("job wait {job}"));
    until("only the hold of the lost site remains", || holds() == 1);
    host.ok("vm stop live --power-off --wait");
    dir.sh("mv vault away");
    assert_equals_model(&dir, &host);
}

#[test]
fn with_kvm_with_fuse_a_wiped_boot_loader_fails_its_drill_and_the_intact_backup_passes() {
    let dir = TestDir::new();
    let mounts = Mounts(&dir);
    // A guest with this NIC could not start.
    let host = site_with_web(&dir, " --nic id=net0,bridge=absent0");
    let intact = back_up(&host, "web");
    host.qemu_io("root", "write -z 0 512");
    let wiped = back_up(&host, "web");
    let last_drill = || host.json("backup status")["item"]["vms"][0]["drill"]["last"].take();

    let drill = "backup drill web --console-text booted";
    host.rejects(&format!("{drill} --boot-timeout 3s --screenshot wiped.png"), "did not show \"booted\" within 3 s");
    assert_eq!(last_drill()["backup"], wiped["id"]);
    assert!(host.ok("status").contains("failed their restore drill (1: web)"));

    let passed =
        host.json(&format!("{drill} --backup {} --boot-timeout 180s --screenshot intact.png", &id_of(&intact)[..8]));
    assert_eq!((&passed["backup"], &passed["failure"]), (&intact["id"], &json!(null)));
    assert_eq!(last_drill(), passed);
    assert!(!host.ok("status").contains("drill"));
    let [wiped, intact] = ["wiped.png", "intact.png"].map(|name| fs::read(dir.path(name)).unwrap());
    assert!(wiped.starts_with(b"\x89PNG") && intact.starts_with(b"\x89PNG") && wiped != intact);
    until("only the last screenshot is kept", || dir.sh("ls n1/data/drills") == format!("{}.png", passed["id"]));

    dir.sh("mv vault away");
    host.rejects(drill, "cannot read the backup in repository vault");
    assert_eq!([host.names("vm"), host.names("disk")].concat(), ["web", "root"]);
    until("only the disk and its checkpoint remain", || dir.volumes().len() == 2 && mounts.list().is_empty());
}

#[test]
fn with_kvm_with_fuse_a_second_site_drills_its_recovery_point_while_the_original_runs() {
    let dir = TestDir::new();
    let _mounts = Mounts(&dir);
    let (first, second) = (site_with_web(&dir, ""), dir.fast_syncing_site("n2"));
    first.ok("vm start web --wait");
    first.ok("standby enable web");
    let backup = back_up(&first, "web");
    second.ok("repository import vault --directory ~/vault --key-file sheet");
    wait_for_claim(&first);
    second.ok("standby add web");
    let drill = second.json("backup drill web --console-text booted");
    assert_eq!((&drill["backup"], &drill["failure"]), (&backup["id"], &json!(null)));
    assert_eq!(first.json("vm show web")["item"]["status"], "Up");
    assert!(second.content("root") == fs::read(dir.path("model.raw")).unwrap());
}
