//! Copy jobs, which keep a second repository current.

use std::fs;

use serde_json::Value;

use super::failures::site_with_data;
use super::ledger::{between_maintenance, run_schedule};
use super::site_restore::restored_by;
use super::wait_for_merge;
use crate::site::{Host, TestDir, until};

pub(crate) fn add_copy(dir: &TestDir, host: &Host, keep: u32) {
    fs::write(dir.path("copy-sheet"), host.ok("repository create offsite --directory ~/offsite")).unwrap();
    host.ok("repository confirm offsite --key-file copy-sheet");
    host.ok(&format!("repository set offsite --copy-from vault --copy-keep {keep}"));
}

pub(crate) fn field(host: &Host, repository: &str, name: &str) -> Vec<Value> {
    let listed = host.json(&format!("backup list --repository {repository}"));
    listed["items"].as_array().unwrap().iter().map(|it| it[name].clone()).collect()
}

#[test]
fn a_copy_has_its_own_retention_and_restores_the_site_after_the_first_repository_is_destroyed() {
    let dir = TestDir::new();
    let (mut host, _) = site_with_data(&dir, 5);
    add_copy(&dir, &host, 2);
    host.rejects("repository set vault --copy-from offsite --copy-keep 1", "gets its backups from it");
    host.rejects("repository delete vault", "--copy-from none");
    let mut ids = Vec::new();
    for pattern in 1..=3 {
        wait_for_merge(&host, "db");
        host.qemu_io("db-root", &format!("write -P {pattern} {pattern}M 64k"));
        ids.push(Value::from(run_schedule(&host, "vault", 1)));
        until("the backup is copied", || field(&host, "offsite", "original").last() == ids.last());
    }
    until("each retention is applied", || {
        field(&host, "vault", "id") == ids[2..] && field(&host, "offsite", "original") == ids[1..]
    });
    assert!(host.ok("backup status").contains("COPY FROM"));
    wait_for_merge(&host, "db");
    let data = host.content("db-root");
    host.ok("site backup");

    host.kill();
    dir.sh("rm -r vault n1/data");
    let (host, _) = restored_by(&dir, "n2", "site restore --directory ~/offsite --key-file copy-sheet");
    host.ok("backup restore-lost --all --repository offsite");
    assert!(host.content("db-root") == data);
}

#[test]
fn a_failed_copy_raises_an_alarm_until_it_succeeds_and_an_intact_copy_stands_in_for_its_original() {
    let dir = TestDir::new();
    let (host, data) = site_with_data(&dir, 2);
    add_copy(&dir, &host, 2);
    host.ok("backup create db --repository vault");
    between_maintenance(&host, "repository copy offsite").unwrap();
    dir.sh("mv vault away");
    assert!(between_maintenance(&host, "repository copy offsite").unwrap_err().contains("no repository"));
    assert!(host.ok("status").contains("the copy to repository offsite failed"));
    // The other steps of the maintenance do not depend on the source.
    host.ok("repository verify offsite");
    dir.sh("mv away vault");
    host.ok("repository copy offsite");
    assert!(!host.ok("status").contains("repository offsite"));

    dir.sh("rm vault/snapshots/*");
    host.ok("backup restore db --as copy");
    assert!(host.content("copy-root") == data);
}
