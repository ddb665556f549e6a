//! Storage leases stop a guest that keeps running after an operator wrongly confirmed that it is off.

use super::guests::{GUEST, boots, kill_vmm, wait_for_progress};
use crate::site::{Host, TestDir, until};

/// A VMM holds its VM's lock until it exits.
fn runs(dir: &TestDir, host: &str) -> bool {
    dir.sh(&format!("flock -n {host}/run/vm/*/lock true || echo held")) == "held"
}

fn start_on(host: &Host, name: &str) {
    host.ok("storage add one --shared ~/one");
    host.ok(&format!("vm create web --image writer.raw {GUEST}"));
    host.ok(&format!("vm start web --host {name} --wait"));
    wait_for_progress(host, "web", "web-root");
}

/// n2 is in maintenance meanwhile, so that the vote stays on n1.
fn move_spm_to_n2(n1: &Host) {
    n1.ok("host set n1 --spm-priority=-1");
    n1.ok("host maintenance n2 --no-wait");
    n1.ok("host maintenance n1 --no-wait");
    until("n1 has released the SPM role", || !n1.ok("storage spm").contains("n1"));
    n1.ok("host activate n1 --no-wait");
    n1.ok("host activate n2 --no-wait");
    until("n2 is the SPM", || n1.ok("storage spm").contains("n2"));
}

#[test]
fn with_kvm_an_isolated_host_learns_from_the_domain_that_it_was_fenced() {
    let dir = TestDir::new();
    let (mut leader, mut lost) = (dir.site("n1"), dir.host("n2"));
    lost.ok(&format!("join --wait {}", leader.ok("token create")));
    start_on(&leader, "n2");
    lost.kill();
    until("it is fenced", || leader.try_to("host fence n2 --confirm-off").is_ok());
    // A detach waits for the domain's final metadata write.
    leader.ok("vm stop web --power-off --wait");
    until("no job is left", || leader.try_to("storage detach one").is_ok());
    leader.kill();
    assert!(runs(&dir, "n2"));
    lost.restart();
    until("the guest is killed", || !runs(&dir, "n2"));
    until("the log has the reason", || dir.sh("cat n2/log").contains("one shows that this guest's permit has ended"));
}

#[test]
fn with_kvm_a_guest_ends_when_another_site_takes_its_domain() {
    let dir = TestDir::new();
    let (old, new) = (dir.site("old"), dir.site("new"));
    start_on(&old, "old");
    assert!(runs(&dir, "old"));
    until("the import succeeds", || new.try_to("storage import one --shared ~/one --force").is_ok());
    assert!(!runs(&dir, "old"), "the import waits for that");
    new.ok("vm start web --wait");
    wait_for_progress(&new, "web", "web-root");
}

#[test]
fn with_kvm_a_guest_whose_host_is_declared_off_does_not_start_before_an_spm_revokes_its_lease() {
    let dir = TestDir::new();
    let (leader, mut lost) = (dir.site("n1"), dir.host_without_cgroups("n2"));
    lost.ok(&format!("join --wait {}", leader.ok("token create")));
    move_spm_to_n2(&leader);
    start_on(&leader, "n2");
    lost.kill();
    assert!(kill_vmm(&dir, "n2"));
    until("it is fenced", || leader.try_to("host fence n2 --confirm-off").is_ok());

    leader.ok("vm start web --no-wait");
    until("the start is deferred", || dir.sh("cat n1/log").contains("not started until an SPM has revoked"));
    let status = leader.try_to("status").unwrap_or_else(|output| output);
    assert!(status.contains("VM web starts once an SPM has revoked"), "{status}");
    assert_eq!(dir.sh("find n1/run -name control.sock"), "");
    leader.ok("host set n1 --spm-priority=5");
    until("the guest is up", || leader.json("vm show web")["item"]["status"] == "Up");
    assert_eq!(boots(&wait_for_progress(&leader, "web", "web-root")), 2);
}

#[test]
fn a_job_that_waits_for_a_lost_spm_raises_an_alarm_and_runs_after_the_fence() {
    let dir = TestDir::new();
    let (leader, mut lost) = (dir.site("n1"), dir.host("n2"));
    lost.ok(&format!("join --wait {}", leader.ok("token create")));
    move_spm_to_n2(&leader);
    leader.ok("host set n1 --spm-priority=5");
    leader.ok("storage add one --shared ~/one");
    lost.kill();

    leader.ok("disk create data --size 1MiB --storage one --no-wait");
    let status = || leader.try_to("status").unwrap_or_else(|output| output);
    until("the alarm is raised", || status().contains("quorate host fence n2 --confirm-off"));
    leader.ok("host fence n2 --confirm-off");
    until("the job has run", || leader.json("job list")["items"] == serde_json::json!([]));
    assert_eq!(leader.content("data"), vec![0; 1 << 20]);
    assert!(!status().contains("jobs wait"), "{}", status());
}
