//! An append-only repository in a bucket with Object Lock, whose hosts are compromised.

use std::fs;

use super::ledger::run_schedule;
use super::seaweedfs::SeaweedFs;
use super::site_restore::restored_by;
use super::{S3_SECRET, listed};
use crate::site::TestDir;

#[test]
fn with_s3_object_lock_the_site_is_restored_after_its_credentials_were_used_to_destroy_the_repository() {
    let (dir, server) = (TestDir::new(), SeaweedFs::start(S3_SECRET));
    server.create_locked_bucket();
    fs::write(dir.path("secret"), S3_SECRET).unwrap();
    let bucket =
        |user: &str| format!("--s3 {} --access-key-id {user} --secret-key-file secret", server.url("locked/a"));
    let mut host = dir.site("n1");
    fs::write(dir.path("sheet"), host.ok(&format!("repository create vault {}", bucket("host")))).unwrap();
    host.ok("repository confirm vault --key-file sheet");
    assert_eq!(host.json("repository settings")["items"][0]["settings"]["append_only"], true);
    dir.sh("head -c 3M /dev/urandom >data");
    host.ok("disk upload data --name db-root");
    host.ok("vm create db --firmware bios --disk id=root,path=disk:db-root");
    let ids = [(); 2].map(|()| run_schedule(&host, "vault", 1));
    // Each upload of the log replaces a file.
    for name in ["first", "second", "third"] {
        host.ok(&format!("vm set db --add-tag {name}"));
        host.ok("site backup");
    }
    for line in
        [&format!("backup delete {}", ids[0]), "repository prune vault", "repository set vault --maintenance true"]
    {
        host.rejects(line, "repository maintain");
    }
    assert_eq!(listed(&host).len(), 2);
    let maintain = format!("repository maintain {} --key-file sheet --verify-all", bucket("tester"));
    let summary = host.json(&maintain);
    assert_eq!((&summary["locked_days"], &summary["expired_backups"]), (&1.into(), &ids[..1].into()));
    assert!(!host.ok("status").contains("repository vault"));

    host.kill();
    let since = jiff::Timestamp::now();
    for (key, version) in server.versions() {
        for path in [format!("locked/{key}"), format!("locked/{key}?versionId={version}")] {
            assert_eq!(server.request("host", "DELETE", &path, ""), None, "{path}");
        }
        server.request("host", "PUT", &format!("locked/{key}"), "encrypted for ransom").unwrap();
    }
    // SeaweedFS lets a writer drop the bucket policy, which leaves only the locks.
    server.request("host", "DELETE", "locked?policy=", "");
    for (key, version) in server.versions().into_iter().step_by(2) {
        assert_eq!(server.request("host", "DELETE", &format!("locked/{key}?versionId={version}"), ""), None, "{key}");
        server.request("host", "DELETE", &format!("locked/{key}"), "");
    }
    dir.sh("rm -r n1/data");
    let restore = format!("site restore {} --key-file sheet", bucket("tester"));
    host.rejects(&restore, "cannot restore the site");

    host.ok(&format!("repository undelete {} --since {since}", bucket("tester")));
    let (host, _) = restored_by(&dir, "n2", &restore);
    assert!(host.ok("vm show db").contains("third"), "the end of the log is restored");
    host.ok("backup restore-lost db");
    assert!(host.content("db-root") == fs::read(dir.path("data")).unwrap());
}
