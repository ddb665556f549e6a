//! Updates of qcow2 overlays, judged by qemu-img.

use std::fs::File;

use backup_protocol::*;

use crate::fixture::*;

struct Backups {
    fixture: Fixture,
    old: String,
    new: String,
}

impl Backups {
    /// By MiB, `new` changes 1, loses 3 to 7, and grows in 9. Both disks end within a cluster.
    fn create() -> Self {
        let fixture = Fixture::new();
        fixture.write_random("old", 0, 9 * MIB + 512);
        fixture.shell("cp old new; fallocate --punch-hole -o 3M -l 5M new");
        fixture.write_random("new", MIB + 7, 100);
        fixture.write_random("new", 600 * MIB, 1536);
        Self { old: fixture.backup(&["old"]), new: fixture.backup(&["new"]), fixture }
    }

    fn update(&self, base: &str, target: &str) -> Result<Response, Failure> {
        let (base, target) = (BackupDisk { backup: base.into(), disk: "old".into() }, self.fixture.path(target));
        self.fixture.run(Operation::Update { backup: self.new.clone(), disk: "new".into(), base: Some(base), target })
    }

    fn create_overlay(&self) {
        self.fixture.shell("qemu-img create -f qcow2 -F raw -b $PWD/old top $(stat -c %s new)");
    }

    /// Also compares the MiB in which the overlay itself has data.
    #[track_caller]
    fn assert_updated(&self, target: &str, chunks: &[u64]) {
        self.fixture.shell(&format!("qemu-img check -f qcow2 {target}; qemu-img compare -f qcow2 -F raw {target} new"));
        let map = self.fixture.shell(&format!("qemu-img map -f qcow2 --output=json {target}"));
        let mut found = Vec::new();
        for extent in serde_json::from_str::<Vec<serde_json::Value>>(&map).unwrap() {
            let [start, length] = ["start", "length"].map(|key| extent[key].as_u64().unwrap());
            if extent["depth"] == 0 && extent["data"] == true {
                found.extend(start / MIB..(start + length).div_ceil(MIB));
            }
        }
        found.dedup();
        assert_eq!(found, chunks);
    }
}

#[test]
fn an_update_writes_the_difference_or_without_a_base_the_whole_disk() {
    let backups = Backups::create();
    backups.create_overlay();
    backups.fixture.shell("mv old hidden");
    backups.update(&backups.old, "top").unwrap();
    backups.fixture.shell("mv hidden old");
    backups.assert_updated("top", &[1, 9, 600]);
    assert_fails(backups.update(&backups.old, "top"), FailureKind::Disk, "not empty");

    backups.fixture.write_random("old", 0, 12 * MIB);
    backups.create_overlay();
    backups.update(&"0".repeat(64), "top").unwrap();
    backups.assert_updated("top", &[0, 1, 2, 8, 9, 600]);

    for (options, text) in [
        ("-f raw top 1G", "not a qcow2"),
        ("-f qcow2 top 1M", "has 1048576 bytes"),
        ("-f qcow2 -o cluster_size=2M top 1G", "clusters of at most"),
    ] {
        backups.fixture.shell(&format!("qemu-img create {options}"));
        assert_fails(backups.update(&backups.old, "top"), FailureKind::Disk, text);
    }
}

#[test]
fn an_image_without_a_backing_image_gets_only_the_measured_data() {
    let backups = Backups::create();
    let (fixture, backup, disk) = (&backups.fixture, || backups.new.clone(), || "new".to_owned());
    let old = BackupDisk { backup: backups.old.clone(), disk: "old".into() };
    for (base, data_bytes) in [(None, 5 * MIB + 1536), (Some(old), 2 * MIB + 1536)] {
        let measured = fixture.run(Operation::Measure { backup: backup(), disk: disk(), base });
        assert_eq!(measured, Ok(Response::Measured { data_bytes }));
    }
    fixture.shell("qemu-img create -f qcow2 top $(stat -c %s new)");
    fixture.run(Operation::Update { backup: backup(), disk: disk(), base: None, target: fixture.path("top") }).unwrap();
    backups.assert_updated("top", &[0, 1, 2, 8, 9, 600]);
}

#[test]
fn a_hole_at_the_end_of_the_disk_hides_the_base_in_a_longer_overlay() {
    let fixture = Fixture::new();
    fixture.write_random("old", 0, MIB + 512);
    fixture.shell("truncate -r old new; qemu-img create -f qcow2 -F raw -b old top 2M");
    let backup = fixture.backup(&["old", "new"]);
    let backups = Backups { fixture, old: backup.clone(), new: backup };
    backups.update(&backups.old, "top").unwrap();
    backups.assert_updated("top", &[]);
}

#[test]
fn an_update_ignores_old_data_on_a_device_and_reports_a_full_one_with_loop() {
    let backups = Backups::create();
    let fixture = &backups.fixture;
    let attach = |name: &str, size_bytes| {
        fixture.write_random(name, 0, size_bytes);
        let script = format!("dd if=top of={name} conv=notrunc; losetup --find --show --sector-size 4096 {name}");
        let device = fixture.shell(&script).trim().to_owned();
        // The kernel detaches the device when the file is closed.
        let file = File::open(&device).unwrap();
        fixture.shell(&format!("losetup --detach {device}"));
        (device, file)
    };
    // The overlay is longer than the disk, which exposes the rest of the last cluster.
    fixture.shell("qemu-img create -f qcow2 -F raw -b $PWD/old top 601M");
    let (device, _file) = attach("large", 8 * MIB);
    backups.update(&backups.old, &device).unwrap();
    // The file below the device is what another host would see.
    backups.assert_updated("large", &[1, 9, 600]);

    let (device, _file) = attach("small", 2 * MIB);
    assert_fails(backups.update(&backups.old, &device), FailureKind::Disk, "No space left");

    // The only data is a partial cluster, and the device has room only for the table that maps it.
    fixture.shell("rm new");
    fixture.write_random("new", 0, 1536);
    let (device, _file) = attach("tiny", 5 << 16);
    let backups = Backups { new: backups.fixture.backup(&["new"]), ..backups };
    assert_fails(backups.update(&backups.old, &device), FailureKind::Disk, "No space left");
}
