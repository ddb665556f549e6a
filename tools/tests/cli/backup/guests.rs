//! Backups of a guest that continuously writes and verifies its disk (`jepsen/lab/domains/writer.s`).

use super::seaweedfs::SeaweedFs;
use super::{S3_SECRET, add_repository_at, id_of, read_with_restic};
use crate::site::{TestDir, until};
use crate::storage::guests::{GUEST, last, wait_for_progress};

#[test]
fn with_kvm_with_restic_each_backup_of_a_running_guest_equals_its_checkpoint() {
    back_up_running_guest(TestDir::new(), "--directory ~/vault");
}

#[test]
#[ignore = "repeats the test above; the crate `backup` tests S3 in every run"]
fn with_kvm_with_restic_with_s3_each_backup_of_a_running_guest_equals_its_checkpoint() {
    let (dir, server) = (TestDir::new(), SeaweedFs::start(S3_SECRET));
    std::fs::write(dir.path("secret"), S3_SECRET).unwrap();
    back_up_running_guest(
        dir,
        &format!("--s3 {} --access-key-id tester --secret-key-file secret", server.url("vault")),
    );
}

/// `QUORATE_BACKUPS` sets the number of backups. Each is disturbed by a migration, a resize or a killed hostd.
fn back_up_running_guest(dir: TestDir, location: &str) {
    let count: usize = std::env::var("QUORATE_BACKUPS").map_or(4, |count| count.parse().unwrap());
    let leader = dir.site("n0");
    let mut hosts = ["n1", "n2"].map(|name| {
        let host = dir.host_without_cgroups(name);
        host.ok(&format!("join --wait {}", leader.ok("token create")));
        host
    });
    leader.ok("storage add one --shared ~/one");
    add_repository_at(&dir, &hosts[0], location);
    leader.ok(&format!("vm create web --image writer.raw --size 16MiB --storage one {GUEST}"));
    leader.ok("vm start web --host n1 --wait");
    // On a busy machine the firmware can take longer than all backups together.
    let first = last(&wait_for_progress(&leader, "web", "web-root"));
    let mut counter = first;
    for round in 0..count {
        let task = leader.json("backup create web --no-wait")["seq"].take();
        let checkpoint = format!("backup-{task}");
        until("the checkpoint exists", || leader.snapshots("web").contains(&checkpoint));
        let other = if leader.json("vm show web")["item"]["host_name"] == "n1" { "n2" } else { "n1" };
        match round % 4 {
            1 => drop(leader.when_idle(&format!("vm migrate web --host {other} --wait"))),
            2 => drop(leader.when_idle(&format!("disk resize web-root {}MiB", 17 + round))),
            3 => hosts[round / 4 % 2].restart(),
            _ => {}
        }
        let backup = leader.json(&format!("backup wait {task}"))["stored"].take();
        let expected = leader.content(&format!("web-root --snapshot {checkpoint}"));
        assert!(last(&expected) >= counter, "round {round}");
        counter = last(&expected);
        assert!(read_with_restic(&dir, &leader, id_of(&backup), "root") == expected, "round {round}, by restic");
        leader.ok("backup restore web --as copy");
        assert!(leader.content("copy-root") == expected, "round {round}");
        leader.when_idle("vm delete copy");
    }
    assert!(counter > first, "the guest has written between the backups");
    leader.ok("vm stop web --power-off --wait");
}
