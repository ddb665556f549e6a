//! Quotas, deadlines, revocation and the audit on every listener. The tests are in `tools/tests/admission`.

use std::path::Path;
use std::process::Command;

#[test]
fn every_listener_limits_revokes_and_audits_with_tun_with_seabios() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let mut run = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/admission/run"));
    let status = run.arg(binaries).status().expect("tools/tests/admission/run starts");
    assert!(status.success(), "a test in tools/tests/admission failed");
}
