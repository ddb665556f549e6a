//! Runs oVirt's own clients against three hosts. The tests are in `tools/tests/ovirt`; `make test-ovirt` runs them all.

use std::path::Path;
use std::process::Command;

/// Without KVM, the tests that run a guest are skipped.
#[test]
fn with_tun_ovirts_clients_work() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let mut run = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ovirt/run"));
    let tested = run.arg(binaries).env("QUORATE_SHORT", "1").output().expect("tools/tests/ovirt/run starts");
    println!("{}{}", String::from_utf8_lossy(&tested.stdout), String::from_utf8_lossy(&tested.stderr));
    assert!(tested.status.success(), "a test in tools/tests/ovirt failed");
}
