//! Append-only credentials and Object Lock, on SeaweedFS.

use backup_protocol::*;
use jiff::{SignedDuration, Timestamp};
use tempfile::TempDir;

use super::fixture::*;
use super::s3::location;
use super::seaweedfs::SeaweedFs;

/// One test, because the server takes seconds to start.
#[test]
fn with_s3_object_lock_lets_the_backups_survive_their_deletion_and_overwriting() {
    let server = SeaweedFs::start(KEY);
    server.create_locked_bucket();
    let bucket = location(server.url("locked/site/a"));
    let of_host = S3Location { access_key_id: "host".into(), ..bucket.clone() };
    let (host, pruner) =
        (Fixture::create(Location::S3(of_host), TempDir::new().unwrap()), access(Location::S3(bucket)));
    let allows_deletion =
        |access| request(access, Operation::ProbeDeletion) == Ok(Response::Deletion { is_allowed: true });
    assert_eq!([allows_deletion(&host.access), allows_deletion(&pruner)], [false, true]);

    let disks = [1, 2, 3].map(|seed| Disk::random(MIB, seed));
    let ids = [0, 1, 2].map(|seq| host.backup_with(&[&disks[seq]], seq as u64, made_at(seq as u64, 2)));
    assert_fails(host.delete(&ids[2]), FailureKind::Unreachable, "append-only");
    for is_protected in [true, false] {
        let protect = Operation::Annotate { backup: ids[0].clone(), note: None, is_protected: Some(is_protected) };
        host.run(protect, Host::default()).unwrap();
        assert_eq!(host.ledger()[0].holders.len(), usize::from(is_protected));
    }
    let expired = request(&pruner, Operation::ApplyRecordedRetention);
    assert_eq!(expired, Ok(Response::Expired { backups: ids[..1].to_vec() }));
    request(&pruner, Operation::Prune).unwrap();

    // Neither another mode nor a shorter default must fail on the existing locks.
    for (mode, days) in [("GOVERNANCE", 30), ("COMPLIANCE", 2)] {
        server.set_default_retention(mode, days);
        let locked = request(&pruner, Operation::ExtendLocks);
        assert!(
            matches!(locked, Ok(Response::Locked { days: Some(found), files: 10.. }) if found == days),
            "{locked:?}"
        );
    }
    let versions = server.versions();
    for (key, id) in versions.iter().filter(|(key, _)| key.contains("/data/") || key.ends_with("/config")) {
        let lock = server.request("tester", "GET", &format!("locked/{key}?retention=&versionId={id}"), "").unwrap();
        let end: Timestamp = lock.split(['<', '>']).find_map(|text| text.parse().ok()).unwrap();
        assert!(end > Timestamp::now() + SignedDuration::from_hours(29 * 24), "{key}: {lock}");
    }

    let since_ms = Timestamp::now().as_millisecond() as u64;
    let existing = versions.iter().filter(|(key, _)| !key.contains(&ids[0]));
    for (number, (key, id)) in existing.enumerate() {
        assert_eq!(server.request("tester", "DELETE", &format!("locked/{key}?versionId={id}"), ""), None, "{key}");
        let (user, method, body) =
            [("host", "PUT", "garbage"), ("host", "PUT", ""), ("tester", "DELETE", "")][number % 3];
        server.request(user, method, &format!("locked/{key}"), body).unwrap();
    }
    assert!(request(&pruner, Operation::List).is_err());
    assert!(matches!(request(&pruner, Operation::Undelete { since_ms }), Ok(Response::Undeleted { files: 10.. })));
    assert_eq!(request(&pruner, Operation::Undelete { since_ms }), Ok(Response::Undeleted { files: 0 }));
    let host = host.without_cache();
    assert!(host.list().ends_with(&ids[1..]));
    assert!((1..3).all(|seq| host.restore(&ids[seq], "root").unwrap() == *disks[seq].bytes));
    // Garbage under the name of a file that was pruned earlier is a new file, which a verification removes.
    request(&pruner, Operation::Verify { slice: Slice { index: 0, count: 1 } }).unwrap();
    host.assert_healthy();

    let unlocked = Fixture::create(Location::S3(location(server.url("vault"))), TempDir::new().unwrap());
    assert_eq!(request(&unlocked.access, Operation::ExtendLocks), Ok(Response::Locked { days: None, files: 0 }));
}
