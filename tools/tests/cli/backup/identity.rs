//! The IDs that a restore keeps.

use super::{add_repository, back_up, id_of};
use crate::site::{TestDir, until};

const MIB: usize = 1 << 20;

#[test]
fn a_domain_that_returns_after_the_restore_of_its_disks_keeps_both_versions() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("storage create first --shared ~/one");
    host.ok("vm create db --size 1MiB --firmware uefi --storage first");
    host.ok("vm create other --size 1MiB --firmware bios --storage first");
    host.qemu_io("other-root", "write -P 9 0 1M");
    host.qemu_io("db-root", "write -P 1 0 1M");
    host.when_idle("snapshot create db early");
    host.qemu_io("db-root", "write -P 2 0 1M");
    back_up(&host, "db");
    host.qemu_io("db-root", "write -P 3 0 1M");
    // The detach completes the metadata, which otherwise lags the log.
    host.release_domain("first");

    host.ok("storage create second --shared ~/two");
    host.ok("backup restore-lost db --storage second");
    assert!(host.content("db-root") == [2; MIB]);
    host.qemu_io("db-root", "write -P 4 0 1M");
    let assert_both_versions = || {
        // The site deletes the checkpoints of an imported domain in the background.
        until("only the user's snapshot is left", || host.snapshots("db") == ["early"]);
        for (disk, byte) in [("db-root", 4), ("db-root-2", 3), ("other-root", 9)] {
            assert!(host.content(disk) == vec![byte; MIB], "{disk}");
        }
        for disk in ["db-root-2", "db-efivars-2"] {
            assert_eq!(host.json(&format!("disk show {disk}"))["item"]["vms"], serde_json::json!([]));
        }
    };
    let report = host.ok("storage import first --shared ~/one --force");
    assert!(report.contains("becomes disk db-root-2"), "{report}");
    assert_both_versions();
    host.release_domain("first");
    host.ok("storage import first --shared ~/one");
    assert_both_versions();

    host.when_idle("snapshot restore db early");
    assert!(host.content("db-root-2") == [1; MIB] && host.content("db-root") == [4; MIB]);
}

#[test]
fn a_restored_vm_keeps_its_cloud_init_instance_id_through_further_restores() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create db --size 1MiB --firmware bios --hostname db");
    let original = host.json("vm show db")["item"]["id"].take();
    let instance_id = |vm: &str| host.json(&format!("vm show {vm}"))["item"]["spec"]["instance_id"].take();
    for _ in 0..2 {
        let backup = back_up(&host, "db");
        host.when_idle("vm delete db");
        host.ok(&format!("backup restore db --backup {}", id_of(&backup)));
        assert_eq!(instance_id("db"), original);
    }
    let backup = back_up(&host, "db");
    host.ok(&format!("backup restore db --backup {} --as copy", id_of(&backup)));
    assert!(instance_id("copy").is_null());
}
