//! qcow2 images as the source of a backup.

use backup_protocol::*;

use crate::fixture::*;

#[test]
fn an_image_that_has_lost_its_last_cluster_or_its_last_l2_table_fails_the_backup() {
    let fixture = Fixture::new();
    // The second write appends an L2 table and a cluster.
    fixture.shell("qemu-img create -f qcow2 image 1G; qemu-io -c 'write 0 128k' -c 'write 600M 64k' image");
    fixture.try_backup(&["image"], Some(1 << 30)).unwrap();
    for (kib, text) in [(64, "before the data at offset 629145600"), (60, "L2 tables"), (4, "L2 tables")] {
        fixture.shell(&format!("truncate -s -{kib}k image"));
        assert_fails(fixture.try_backup(&["image"], Some(1 << 30)), FailureKind::Disk, text);
    }
}

#[test]
fn compressed_clusters_are_restored_as_their_content() {
    let (fixture, size_bytes) = (Fixture::new(), 9 * MIB + 512);
    fixture.shell(&format!("seq 2000000 >raw; truncate -s {size_bytes} raw restored; fallocate -p -o 6M -l 1M raw"));
    fixture.write_random("raw", 3 * MIB, 2 * MIB);
    fixture.shell("qemu-img convert -c -O qcow2 raw image");
    let Response::Stored(stored) = fixture.try_backup(&["image"], Some(size_bytes)).unwrap() else { panic!() };
    let restore = Operation::Restore { backup: stored.info.id, disk: "image".into(), target: fixture.path("restored") };
    fixture.run(restore).unwrap();
    fixture.shell("cmp raw restored");
}
