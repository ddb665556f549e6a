//! Backups and restores with real hostd processes and their worker. Debian's restic is the second reader.

mod copies;
mod failures;
mod files;
mod groups;
mod guest_documents;
mod guests;
mod identity;
mod immutability;
mod ledger;
mod live;
mod objects;
mod round_trip;
#[path = "../../../../hostd/backup/src/tests/seaweedfs.rs"]
mod seaweedfs;
mod site_restore;
mod standby;

use serde_json::Value;

use crate::site::{Host, TestDir, until};

const S3_SECRET: &str = "secret-of-the-test";

/// Creates the repository `vault` in the directory of that name, and its recovery sheet in `sheet`. It gets no site
/// backup, whose workers and alarms would disturb the tests that kill a worker or remove the repository.
pub(crate) fn add_repository(dir: &TestDir, host: &Host) {
    add_repository_at(dir, host, "--directory ~/vault");
}

fn add_repository_at(dir: &TestDir, host: &Host, location: &str) {
    std::fs::write(dir.path("sheet"), host.ok(&format!("repository create vault {location}"))).unwrap();
    host.ok("repository set vault --site-backup false");
    host.ok("repository confirm vault --key-file sheet");
}

/// Returns the result of the backup.
#[track_caller]
fn back_up(host: &Host, vm: &str) -> Value {
    host.json(&format!("backup create {vm}"))["stored"].take()
}

/// An empty job list is not enough, because the site orders the merge only after the backup has ended.
#[track_caller]
fn wait_for_merge(host: &Host, vm: &str) {
    until("the old checkpoint is merged", || {
        host.snapshots(vm).iter().filter(|name| name.starts_with("backup-")).count() <= 1
            && host.json("job list")["items"] == serde_json::json!([])
    });
}

fn id_of(backup: &Value) -> &str {
    backup["id"].as_str().unwrap()
}

fn listed(host: &Host) -> Vec<Value> {
    serde_json::from_value(host.json("backup list")["items"].take()).unwrap()
}

pub(crate) fn restic(dir: &TestDir, script: &str) -> String {
    dir.sh(&format!(
        "export RESTIC_REPOSITORY=$(sed -n 's/^Location: //p' sheet) RESTIC_CACHE_DIR=$PWD/restic-cache
         export AWS_DEFAULT_REGION=us-east-1 AWS_ACCESS_KEY_ID=tester AWS_SECRET_ACCESS_KEY={S3_SECRET}
         export RESTIC_PASSWORD=$(sed -n 's/^Recovery key: //p' sheet); {script}"
    ))
}

/// Restores a disk with restic alone, as docs/guides/backup.md describes.
pub(crate) fn read_with_restic(dir: &TestDir, host: &Host, backup: &str, device: &str) -> Vec<u8> {
    let shown = host.json(&format!("backup show {backup}"));
    let disk = shown["item"]["disks"].as_array().unwrap().iter().find(|disk| disk["device"] == device).unwrap();
    let (size, path) = (&disk["size_bytes"], disk["path"].as_str().unwrap());
    restic(
        dir,
        &format!(
            "rm -f restic.raw; truncate -s {size} restic.raw; restic --no-lock dump {backup} {path} |
         tar -x --to-command='dd of=restic.raw bs=4M seek=${{TAR_FILENAME##*/}} conv=notrunc status=none'"
        ),
    );
    std::fs::read(dir.path("restic.raw")).unwrap()
}
