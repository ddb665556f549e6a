//! Replacing the recovery key.

use backup_protocol::*;

use super::fixture::*;

#[test]
fn the_former_keys_work_until_the_newest_one_retires_them() {
    let (fixture, mut disk) = (Fixture::new(), Disk::random(4096, 1));
    let backup = fixture.backup(&mut disk, None);
    let run = |key: &str, operation| request(&Access { key: Secret(key.into()), ..fixture.access.clone() }, operation);
    let working = || [KEY, "second", "third", "other"].map(|key| run(key, Operation::SiteList).is_ok());
    fixture.shell("echo other >password; restic key add --new-password-file password");
    run(KEY, Operation::AddKey { key: Secret("second".into()) }).unwrap();
    run("second", Operation::AddKey { key: Secret("third".into()) }).unwrap();
    run(KEY, Operation::RetireKeys).unwrap();
    assert_eq!(working(), [true; 4]);

    for _ in 0..2 {
        run("third", Operation::RetireKeys).unwrap();
        assert_eq!(working(), [false, false, true, true]);
    }
    assert!(fixture.shell("RESTIC_PASSWORD=third restic snapshots").contains(&backup.info.id[..8]));
    fixture.assert_restores(&backup, &disk);
}
