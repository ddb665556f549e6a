//! Two sites that share a repository.

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;

use super::{add_repository, back_up, id_of};
use crate::site::{Host, TestDir, until};
use crate::storage::guests::{GUEST, boots, kill_vmm, last, wait_for_progress};

fn sites(dir: &TestDir) -> [Host; 2] {
    let sites = ["a", "b"].map(|name| dir.fast_syncing_site(name));
    add_repository(dir, &sites[0]);
    sites[1].ok("repository import vault --directory ~/vault --key-file sheet");
    sites
}

fn status(site: &Host) -> Value {
    site.json("standby list")["items"][0].take()
}

/// `standby enable` returns before the claim is in the repository, and `standby add` fails without it.
#[track_caller]
pub(super) fn wait_for_claim(site: &Host) {
    until("the claim is written", || status(site)["is_published"] == true);
}

#[track_caller]
fn replicate(from: &Host, to: &Host) {
    let backup = back_up(from, "db");
    until("the standby has the backup", || status(to)["backup"] == id_of(&backup));
}

fn spec(site: &Host) -> Value {
    site.json("vm show db")["item"]["spec"].take()
}

#[test]
fn with_tun_a_standby_follows_the_disks_and_the_definition_in_both_directions() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    let dir = TestDir::new();
    dir.sh("ip link set lo up");
    let [a, b] = sites(&dir);
    dir.sh("head -c 9M /dev/urandom >data.raw");
    a.ok("network create lan --subnet 10.8.0.0/24 --encrypt off");
    a.ok("vm create db --image data.raw --nic id=eth,network=lan,ip=10.8.0.9");
    b.rejects("standby add db", "standby enable");
    a.ok("standby enable db");
    back_up(&a, "db");
    wait_for_claim(&a);
    b.rejects("standby add --all", "lan");
    b.ok("network create spare --subnet 10.9.0.0/24 --encrypt off");
    b.ok("standby add --all --network lan=spare");
    assert!(b.content("db-root") == std::fs::read(dir.path("data.raw")).unwrap());
    for line in ["vm start db", "vm set db --vcpus 3", "disk resize db-root 1GiB", "backup restore db --overwrite"] {
        b.rejects(line, "standby copy");
    }

    a.qemu_io("db-root", "write -z -u 4M 4M");
    a.qemu_io("db-root", "write -P 7 1M 64k");
    a.when_idle("disk resize db-root 12MiB");
    a.ok("disk upload writer.raw --name db-log");
    a.when_idle("disk attach db-log db");
    a.ok("vm set db --vcpus 2");
    replicate(&a, &b);
    let disks = |site: &Host| ["db-root", "db-log", "db-efivars"].map(|disk| site.content(disk));
    assert!(disks(&b) == disks(&a));
    assert_eq!((&spec(&b)["vcpus"], &spec(&b)["nics"][0]["network"]), (&2.into(), &"spare".into()));

    b.ok("standby failover db");
    a.rejects("vm start db", "standby copy");
    until("the updates are merged", || b.ok("disk paths db-root").lines().count() == 1);
    b.qemu_io("db-root", "write -P 8 10M 1M");
    a.ok("standby failover --all");
    assert!(disks(&a) == disks(&b) && a.content("db-root")[10 << 20] == 8);
    assert_eq!((&spec(&a)["nics"][0]["network"], &spec(&a)["nics"][0]["ip"]), (&"lan".into(), &"10.8.0.9".into()));

    a.ok("standby disable db");
    until("b has read that", || status(&b)["has_ended"] == true);
    b.ok("standby failover --all --source-is-off");
    assert_eq!(status(&b)["state"], "standby");
    for (site, network) in [(&a, "lan"), (&b, "spare")] {
        site.when_idle("vm delete db");
        site.ok(&format!("network delete {network}"));
    }
    b.rejects("standby add db", "standby enable");
}

#[test]
fn a_restore_skips_the_backups_of_a_standby_and_of_the_site_that_has_lost_the_vm() {
    let dir = TestDir::new();
    let [a, b] = sites(&dir);
    let write_and_back_up = |site: &Host, byte: u8| {
        until("no job uses the disk", || site.json("job list")["items"][0].is_null());
        site.qemu_io("db-root", &format!("write -P {byte} 0 64k"));
        site.ok("backup create db --repository vault");
    };
    a.ok("vm create db --size 1MiB --firmware bios");
    a.ok("standby enable db");
    write_and_back_up(&a, 1);
    b.ok("storage create data --shared ~/one");
    wait_for_claim(&a);
    b.ok("standby add db");
    let of_standby = back_up(&b, "db");
    let restored = a.ok("backup restore db --as copy");
    assert!(!restored.contains(&id_of(&of_standby)[..8]), "{restored}");

    // A damaged claim keeps a from reading any, while its backups reach the repository.
    let blocker = format!("vault/site/claim.{0}.1.{0}", "00000000-0000-0000-0000-000000000001");
    dir.sh(&format!("head -c 100 /dev/zero >{blocker}"));
    b.ok("standby failover db --source-is-off");
    write_and_back_up(&a, 9);
    b.when_idle("backup restore db --as point");
    assert_eq!(b.content("point-root")[0], 1);
    write_and_back_up(&b, 2);
    a.ok("backup create db");
    assert_eq!(status(&a)["state"], "primary");
    b.when_idle("backup restore db --overwrite");
    assert_eq!(b.content("db-root")[0], 2);

    dir.sh(&format!("rm {blocker}"));
    until("a has read the claim", || status(&a)["state"] != "primary");
    assert!(a.warnings("backup restore db --as winner").contains("is skipped"));
    assert_eq!(a.content("winner-root")[0], 2);
    b.when_idle("storage delete data --force");
    b.ok("storage create fresh --shared ~/two");
    b.ok("backup restore-lost db");
    assert_eq!(b.content("db-root")[0], 2);
}

#[test]
fn the_recovery_point_of_an_unplanned_failover_is_restored_and_held_until_the_new_site_has_a_backup() {
    let dir = TestDir::new();
    let [a, b] = sites(&dir);
    a.ok("vm create db --size 1MiB --firmware bios");
    a.qemu_io("db-root", "write -P 1 0 64k");
    a.ok("standby enable db");
    let point = id_of(&back_up(&a, "db")).to_owned();
    wait_for_claim(&a);
    b.ok("standby add db");
    b.ok("standby failover db --source-is-off");
    until("a has read the claim", || status(&a)["state"] != "primary");
    // The backup is seconds older than the failover, so only the record shows that it precedes it.
    a.ok("backup restore db --as point");
    assert_eq!(a.content("point-root")[0], 1);
    let is_held = || dir.sh("ls vault/site").contains(&format!("hold.{point}"));
    until("b holds its recovery point", is_held);

    super::copies::add_copy(&dir, &a, 5);
    until("the copy has the record", || dir.sh("ls offsite/site 2>&1 || true").contains("failover."));

    until("no job uses the disk", || b.json("job list")["items"][0].is_null());
    back_up(&b, "db");
    until("the hold has ended", || !is_held());
}

#[test]
fn the_backup_of_a_standby_update_cannot_be_removed_while_it_is_read() {
    let dir = TestDir::new();
    let [a, b] = sites(&dir);
    dir.sh("head -c 2M /dev/urandom >data.raw");
    // The twin's pack gets the disk data, so that the manifest of db is in another one.
    a.ok("vm create twin --image data.raw --firmware bios");
    back_up(&a, "twin");
    a.ok("vm create db --image data.raw --firmware bios");
    a.ok("standby enable db");
    let backup = back_up(&a, "db");
    // The worker blocks on this FIFO as on a slow link.
    dir.sh("pack=$(ls -S vault/data/*/* | head -1); rm $pack; mkfifo $pack");
    wait_for_claim(&a);
    // A VM with a lost disk keeps the holds of live restores, but not this one.
    b.ok("storage create gone --shared ~/one");
    b.ok("vm create lost --size 1MiB --firmware bios --storage gone");
    b.ok("storage create data --shared ~/two");
    b.when_idle("storage delete gone --force");
    b.ok("standby add db --no-wait");
    let is_held = || dir.sh("ls vault/site").contains(&format!("hold.{}.", id_of(&backup)));
    until("b holds the backup", is_held);
    let delete = format!("backup delete {}", id_of(&backup));
    a.rejects(&delete, "uses it");
    b.ok(&format!("job cancel {}", status(&b)["job"]));
    until("b has released the backup", || !is_held());
    a.ok(&delete);
}

#[test]
fn with_tmpfs_a_planned_failover_stops_no_guest_that_would_not_start_on_the_second_site() {
    let dir = TestDir::new();
    let fake_vmm = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/admission/fake_vmm.py");
    dir.sh(&format!("for site in a b; do install -D -m 755 {fake_vmm} $site/fake-vmm; done"));
    let [a, b] = sites(&dir);
    a.ok("host set a --label gpu");
    a.ok("vm create db --size 1MiB --firmware bios --memory 64MiB --cpu host --nic none --label gpu --start --wait");
    a.ok("standby enable db");
    back_up(&a, "db");
    wait_for_claim(&a);
    b.ok("standby add db");
    for selection in ["db", "--all"] {
        b.rejects(&format!("standby failover {selection} --no-wait"), "no label gpu");
    }
    assert_eq!(status(&b)["state"], "standby");
    b.ok("host set b --label gpu");
    until("b has read the claims", || b.json("simulate site-failure")["items"][0]["host"] == "b");
    b.ok("standby failover db --no-wait");
    until("a hands the VM over", || status(&a)["state"] == "handing_over");
}

/// The guest verifies its disk, and ignores the power button.
#[test]
fn with_kvm_a_planned_failover_loses_nothing_and_an_unplanned_one_only_what_it_has_announced() {
    let dir = TestDir::new();
    let [mut a, mut b] = sites(&dir);
    let is_up = |site: &Host| site.json("vm show db")["item"]["status"] == "Up";
    a.ok(&format!("vm create db --image writer.raw {GUEST} --run-strategy always --start --wait"));
    wait_for_progress(&a, "db", "db-root");
    a.ok("standby enable db");
    back_up(&a, "db");
    wait_for_claim(&a);
    b.ok("standby add db");
    until("b has read the claims", || b.json("simulate site-failure")["items"][0]["host"] == "b");

    // Each site fails once during the planned failover.
    b.ok("standby failover db --no-wait");
    until("a hands the VM over", || status(&a)["state"] == "handing_over");
    b.kill();
    a.restart();
    a.ok("vm stop db --power-off --wait");
    until("a has given the VM up", || status(&a)["state"] == "standby");
    let handed_over = a.content("db-root");
    b.restart();
    b.ok("standby failover db");
    until("the guest runs on b", || is_up(&b));
    until("the guest has continued", || {
        replicate(&b, &a);
        let disk = a.content("db-root");
        assert!(last(&disk) >= last(&handed_over));
        boots(&disk) > boots(&handed_over) && last(&disk) > last(&handed_over)
    });

    let announced = a.content("db-root");
    b.kill();
    assert!(kill_vmm(&dir, "b"));
    dir.sh("mv vault unmounted");
    assert!(a.warnings("standby failover db --source-is-off").contains("LOSES ALL WRITES AFTER"));
    until("the guest runs on a", || is_up(&a));

    // The old site boots while it cannot read the claims.
    dir.sh("cat /proc/sys/kernel/random/uuid >b/boot_id; rm -r b/run/*");
    b.restart();
    until("the VM waits on b", || b.ok("vm why db").contains("failover claims"));
    b.kill();
    dir.sh("mv unmounted vault");
    wait_for_claim(&a);
    b.restart();
    until("b has read the claim", || status(&b)["state"] != "primary");
    let unreplicated = b.content("db-root");
    assert!(boots(&unreplicated) == boots(&announced) && last(&unreplicated) >= last(&announced));
    replicate(&a, &b);
    assert!(last(&b.content("db-root")) >= last(&announced));
    let kept = b.snapshots("db").into_iter().find(|name| name.starts_with("before-failover")).unwrap();
    assert!(b.content(&format!("db-root --snapshot {kept}")) == unreplicated);

    // A site that was only cut off stops its guest when it reads the claim.
    b.ok("standby failover db --source-is-off");
    until("the guest runs only on b", || is_up(&b) && a.json("vm show db")["item"]["status"] == "Down");
}
