//! Live migration of a guest that writes and verifies its local disk (`jepsen/lab/domains/writer.s`).

use std::os::unix::net::UnixStream;
use std::time::Instant;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::guests::{GUEST, boots, kill_vmm, last, wait_for_progress};
use crate::site::{Host, TestDir, until};

/// The part of the disk that the guest does not write.
const STATIC_FROM: usize = 6 << 20;
const NAMES: [&str; 2] = ["n1", "n2"];

/// The leader, which nothing happens to, and the hosts of the local domains `one` and `two`.
pub(super) fn three_hosts(dir: &TestDir) -> (Host, [Host; 2]) {
    let leader = dir.site("n0");
    let hosts = [("n1", "one"), ("n2", "two")].map(|(name, domain)| {
        let host = dir.host_without_cgroups(name);
        host.ok(&format!("join --wait {}", leader.ok("token create")));
        host.ok(&format!("storage add {domain} --path ~/{domain}"));
        host
    });
    dir.sh("head -c 8M /dev/urandom | dd of=writer.raw bs=1M seek=7 conv=notrunc");
    (leader, hosts)
}

/// Waits until no migration or job is left and the guest is up. Returns the index of its host.
pub(super) fn settle(leader: &Host) -> usize {
    let mut vm = serde_json::Value::Null;
    until("the guest is up, and its storage is idle", || {
        vm = leader.json("vm show web")["item"].take();
        if vm["status"] == "Down" {
            let _ = leader.try_to("vm start web --no-wait");
        }
        vm["status"] == "Up" && vm["migration"].is_null() && leader.json("job list")["items"] == serde_json::json!([])
    });
    usize::from(vm["host_name"] == "n2")
}

/// `QUORATE_MIGRATIONS` sets the number of migrations; a process is killed in every second one.
#[test]
fn with_kvm_with_tmpfs_no_block_is_wrong_after_migrations_with_local_disks_and_kills() {
    let count: u32 = std::env::var("QUORATE_MIGRATIONS").map_or(8, |count| count.parse().unwrap());
    let dir = TestDir::new();
    let (leader, mut hosts) = three_hosts(&dir);
    let original = std::fs::read(dir.path("writer.raw")).unwrap();
    // The limit makes the copy last long enough for kills to hit it.
    hosts[0].ok(&format!(
        "vm create web --image writer.raw --storage one {GUEST} --migrate-bandwidth 12MiB/s --start --wait"
    ));
    let mut written = last(&wait_for_progress(&leader, "web", "web-root"));
    leader.ok("snapshot create web kept");
    let kept = leader.content("web-root --snapshot kept");
    let (mut random, mut duration, mut expected_boots) = (StdRng::seed_from_u64(1), Default::default(), 1);
    for number in 0..count {
        let (source, began) = (settle(&leader), Instant::now());
        let (target, mut victim) = (1 - source, "nothing");
        if number % 2 == 0 {
            leader.when_idle("vm migrate web --wait");
            duration = began.elapsed();
            assert_eq!(settle(&leader), target);
        } else {
            leader.when_idle("vm migrate web --no-wait");
            // Not a wait for anything: it spreads the kills over the phases of a migration.
            std::thread::sleep(duration.mul_f64(random.random()));
            victim = ["source hostd", "target hostd", "source vmm", "target vmm"][number as usize / 2 % 4];
            match victim {
                "source hostd" => hosts[source].restart(),
                "target hostd" => hosts[target].restart(),
                "source vmm" => drop(kill_vmm(&dir, NAMES[source])),
                _ => until("the target has a vmm", || kill_vmm(&dir, NAMES[target])),
            }
            // A guest that is killed is reported a moment later.
            until("the guest runs", || {
                let host = settle(&leader);
                let socket = dir.sh(&format!("find n{}/run/vm -name control.sock", host + 1));
                UnixStream::connect(dir.path(&socket)).is_ok()
            });
        }
        let (host, now) = (settle(&leader), wait_for_progress(&leader, "web", "web-root"));
        println!(
            "{number}: n{} to n{}, killed {victim}: on n{}, boot {}, write {}",
            source + 1,
            target + 1,
            host + 1,
            boots(&now),
            last(&now)
        );
        // Only the death of the vmm that runs the guest may restart it.
        expected_boots += u32::from(victim.ends_with("vmm") && boots(&now) > expected_boots);
        assert_eq!(boots(&now), expected_boots, "migration {number}");
        assert!(last(&now) > std::mem::replace(&mut written, last(&now)), "migration {number}");
        assert!(now[STATIC_FROM..] == original[STATIC_FROM..], "migration {number}");
        assert!(leader.content("web-root --snapshot kept") == kept, "migration {number}");
        assert_eq!(leader.json("disk show web-root")["item"]["storage"], ["one", "two"][host]);
    }
    let host = settle(&leader);
    leader.ok("vm stop web --power-off --wait");
    let layers = hosts[host].check("web-root");
    until("the other host has no copy left", || dir.volumes().len() == layers);
}

#[test]
fn with_kvm_with_tmpfs_a_raw_disk_migrates_and_a_rejected_or_cancelled_migration_leaves_the_guest_running() {
    let dir = TestDir::new();
    let (leader, hosts) = three_hosts(&dir);
    hosts[0].ok("disk upload writer.raw --name web-root --preallocated --storage one");
    dir.sh("truncate -s 1M empty.iso; printf '\\001CD001' | dd of=empty.iso bs=1 seek=32768 conv=notrunc");
    hosts[0].ok("disk upload empty.iso --name setup --storage one");
    leader.ok(&format!("vm create web --disk id=root,path=disk:web-root --cdrom disk:setup {GUEST} --start --wait"));
    leader.rejects("vm migrate web", "ISO image setup");
    leader.ok("vm change web --cdrom none");
    until("the drive is empty", || leader.try_to("--dry-run vm migrate web").is_ok());

    leader.ok("vm change web --migrate-bandwidth 1MiB/s");
    let job = leader.json("vm migrate web --no-wait")["seq"].clone();
    until("the copy has begun", || !dir.sh("find two -path '*/vol/*' -size +0").is_empty());
    leader.ok(&format!("job cancel {job}"));
    assert_eq!(settle(&leader), 0);
    until("the copy is deleted", || dir.sh("find two -path '*/vol/*' || true").is_empty());

    leader.ok("vm change web --migrate-bandwidth 1000MiB/s");
    leader.when_idle("vm migrate web --wait");
    assert_eq!(settle(&leader), 1);
    assert_eq!(dir.sh("du -m two/quorate/*/vol/* | cut -f1 | grep -c '^1[67]$'"), "1", "it is still preallocated");
    assert_eq!(boots(&wait_for_progress(&leader, "web", "web-root")), 1);
}

#[test]
fn with_kvm_with_tmpfs_a_guest_migrates_on_a_site_without_any_storage_setup() {
    let dir = TestDir::new();
    let [source, target] = NAMES.map(|name| dir.host_without_cgroups(name));
    source.ok("init --wait");
    target.ok(&format!("join --wait {}", source.ok("token create")));
    source.ok(&format!("vm create web --image writer.raw {GUEST} --start --wait"));
    wait_for_progress(&source, "web", "web-root");

    let actions = dir.sh("curl -sSf --unix-socket n1/run/hostd.sock http://host/v1/vms/web/actions");
    let actions: serde_json::Value = serde_json::from_str(&actions).unwrap();
    assert_eq!(actions["item"]["migrate"], actions["item"]["power_off"], "the portal offers it");
    let events = source.when_idle("--dry-run vm migrate web");
    assert!(events.contains("local-n2") && events.contains("MigrationStarted"), "{events}");
    assert_eq!(source.names("storage"), ["local-n1"]);

    source.when_idle("vm migrate web --wait");
    assert_eq!(source.json("disk show web-root")["item"]["storage"], "local-n2");
    assert_eq!(settle(&source), 1);
    assert_eq!(boots(&wait_for_progress(&source, "web", "web-root")), 1);
}
