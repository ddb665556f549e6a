//! Forced imports of a domain whose metadata lags behind its site's log.

use super::guests::{GUEST, last, wait_for_progress};
use crate::site::{Host, TestDir, until};

/// The number of volumes that contain all of the guest's slots.
fn written(dir: &TestDir) -> usize {
    dir.volumes().into_iter().filter(|bytes| *bytes > 4 << 20).count()
}

/// Returns a site whose guest has filled an overlay on snapshot `a`, and whose metadata owner can no longer write.
fn site_with_stale_metadata(dir: &TestDir) -> Host {
    let old = dir.site("old");
    old.ok("storage add one --shared ~/one");
    old.ok(&format!("vm create web --image writer.raw {GUEST} --start --wait"));
    let top = || old.ok("disk paths web-root").lines().next().unwrap().to_owned();
    let fill = || until("the guest writes", || std::fs::metadata(top()).unwrap().len() > 4 << 20);
    fill();
    old.ok("snapshot create web a");
    fill();
    until("the upload's own volume is gone", || dir.volumes().len() == 2);
    let site = old.json("status")["member"]["site"].as_str().unwrap().to_owned();
    dir.sh(&format!("cd one/quorate/*/rec/*; until mkdir -p $(printf '%08x.{site}.part ' $(seq 200)); do :; done"));
    old
}

#[test]
fn with_kvm_nothing_is_merged_that_an_import_would_take_apart() {
    let dir = TestDir::new();
    let (new, old) = (dir.site("new"), site_with_stale_metadata(&dir));
    let then = last(&old.content("web-root --snapshot a"));
    old.ok("snapshot delete web a --no-wait");
    until("the import succeeds", || new.try_to("storage import one --shared ~/one --force").is_ok());
    assert_eq!(last(&new.content("web-root --snapshot a")), then);
    new.ok("vm start web --wait");
    wait_for_progress(&new, "web", "web-root");
}

#[test]
fn with_kvm_a_guest_writes_no_layer_that_an_import_would_miss() {
    let dir = TestDir::new();
    let (new, old) = (dir.site("new"), site_with_stale_metadata(&dir));
    old.ok("snapshot create web b --no-wait");
    until("the log has the layer", || old.ok("disk paths web-root").lines().count() == 3);
    until("the import succeeds", || new.try_to("storage import one --shared ~/one --force").is_ok());
    assert_eq!((new.check("web-root"), written(&dir)), (2, 2));
}

#[test]
fn with_kvm_a_guest_survives_failing_metadata_writes() {
    let dir = TestDir::new();
    let old = site_with_stale_metadata(&dir);
    old.ok("snapshot create web b");
    until("it writes its new layer", || written(&dir) == 3);
    until("the alarm is raised", || old.ok("status").contains("is stale, so an import would miss"));
    assert!(dir.sh("cat old/log").contains("the guest runs although the domain metadata"));
}
