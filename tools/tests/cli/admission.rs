//! The suites of `tools/tests/admission`: quotas, deadlines, revocation and the audit on every listener, the
//! isolation of projects, and backup groups of running guests.

use std::path::Path;
use std::process::Command;

fn run(modules: &[&str]) {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let mut run = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/admission/run"));
    let status = run.arg(binaries).args(modules).status().expect("tools/tests/admission/run starts");
    assert!(status.success(), "a test in tools/tests/admission failed");
}

#[test]
fn every_listener_limits_revokes_and_audits_with_tun_with_seabios() {
    run(&[]);
}

#[test]
fn two_projects_see_nothing_of_each_other_with_tun_with_seabios() {
    run(&["projects"]);
}

#[test]
fn a_backup_group_has_the_disks_of_all_guests_closed_at_once_with_tun_with_seabios() {
    run(&["backup_groups"]);
}
