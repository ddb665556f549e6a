//! Compatibility with the stored data and interfaces of earlier releases; see `compat/README.md`.
//!
//! Needs root to create namespaces; `make test` skips it where that is not possible.

use std::path::Path;
use std::process::Command;

#[test]
fn data_and_clients_of_earlier_releases_still_work() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    for binary in ["hostd", "vmm", "dwhd"] {
        assert!(binaries.join(binary).exists(), "{binary} is not built; run `make test`");
    }
    let check = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat/check");
    let checked = Command::new(check).arg(binaries).output().expect("compat/check starts");
    let stdout = String::from_utf8_lossy(&checked.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&checked.stderr));
    assert!(checked.status.success(), "compatibility with an earlier release is broken: fix the code, not the pack");
}

/// Runs here because it needs the same namespaces as `compat/check`.
#[test]
fn only_a_verified_fence_device_releases_the_guests_of_a_lost_host() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../jepsen/fence-devices");
    let status = Command::new(script).arg(binaries).status().expect("jepsen/fence-devices starts");
    assert!(status.success(), "jepsen/fence-devices failed; see its output");
}
