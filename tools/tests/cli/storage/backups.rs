//! `disk download --since` changes only a file that holds the older snapshot, and only as a whole.

use std::fs;

use crate::site::{Host, TestDir, TestMount};

/// The disk `db-root` has `mib` MiB of 1, 2 and 3 in the snapshots mon, tue and wed, each at another offset.
fn site_with_three_snapshots(dir: &TestDir, mib: usize) -> (Host, Vec<Vec<u8>>) {
    let host = dir.site("n1");
    host.ok("vm create db --size 32MiB --firmware bios");
    let mut content = vec![0; 32 << 20];
    let days = [1, 2, 3].into_iter().zip(["mon", "tue", "wed"]).map(|(value, day)| {
        let at = usize::from(value) * 8;
        host.qemu_io("db-root", &format!("write -P {value} {at}M {mib}M"));
        content[at << 20..][..mib << 20].fill(value);
        host.ok(&format!("snapshot create db {day}"));
        content.clone()
    });
    let days = days.collect();
    (host, days)
}

#[test]
fn an_update_of_the_wrong_file_is_rejected_and_changes_nothing() {
    let dir = TestDir::new();
    let (host, days) = site_with_three_snapshots(&dir, 1);
    host.ok("disk download db-root db.raw --snapshot mon");
    host.ok("vm create web --image writer.raw --size 64MiB --firmware bios");
    host.ok("snapshot create web tue");
    host.ok("disk download web-root web.raw --snapshot tue");
    host.ok("disk download db-root edited.raw --snapshot tue");
    dir.sh(": >empty.raw; cp db.raw copied.raw; printf x | dd of=edited.raw bs=1 seek=5 conv=notrunc");
    for (file, error) in [
        ("db.raw", "--since mon"),
        ("web.raw", "of disk web-root"),
        ("empty.raw", "is not snapshot tue"),
        ("copied.raw", "is not snapshot tue"),
        ("edited.raw", "is not snapshot tue"),
    ] {
        let before = fs::read(dir.path(file)).unwrap();
        host.rejects(&format!("disk download db-root {file} --snapshot wed --since tue"), error);
        assert!(fs::read(dir.path(file)).unwrap() == before, "{file}");
    }

    // Backups of release 6b0a5d2 have no manifest, like this copy.
    for file in ["db.raw", "copied.raw"] {
        let update = format!("disk download db-root {file} --snapshot wed --since mon");
        assert_eq!([0, 1].map(|_| host.json(&update)["fetched_bytes"].take()), [2 << 20, 0], "{file}");
        assert!(fs::read(dir.path(file)).unwrap() == days[2], "{file}");
    }

    host.ok("snapshot delete db wed");
    host.qemu_io("db-root", "write -P 4 0 1M");
    host.ok("snapshot create db wed");
    host.ok("snapshot create db thu");
    host.rejects("disk download db-root db.raw --snapshot thu --since wed", "an earlier snapshot of the same name");
}

#[test]
fn with_tmpfs_an_update_that_runs_out_of_space_leaves_the_last_backup() {
    let dir = TestDir::new();
    // Space for two of the three regions. The update adds two.
    let _backups = TestMount::tmpfs(&dir, "two", 10);
    let (host, days) = site_with_three_snapshots(&dir, 4);
    host.ok("disk download db-root two/db.raw --snapshot mon");
    for snapshot in ["wed", "tue"] {
        host.rejects(&format!("disk download db-root two/db.raw --snapshot {snapshot} --since mon"), "No space");
        assert!(fs::read(dir.path("two/db.raw")).unwrap() == days[0], "{snapshot}");
        assert_eq!(dir.sh("ls -A two"), "db.raw\ndb.raw.quorate");
    }
    dir.sh("mount -o remount,size=30M two");
    host.ok("disk download db-root two/db.raw --snapshot wed --since mon");
    assert!(fs::read(dir.path("two/db.raw")).unwrap() == days[2]);
}

#[test]
fn a_disk_that_is_newer_than_the_base_snapshot_needs_a_full_backup() {
    let dir = TestDir::new();
    let (host, _) = site_with_three_snapshots(&dir, 1);
    host.ok("disk create later --size 8MiB");
    host.ok("disk attach later db");
    host.ok("snapshot create db thu");
    host.ok("disk download later later.raw --snapshot thu");
    host.rejects("disk download later later.raw --snapshot thu --since wed", "not in snapshot wed; make a full backup");
}
