//! Runs the portal's browser tests on dedicated hosts. `portal/README.md` describes them and how to run a subset.

use std::path::Path;
use std::process::Command;

#[test]
fn portal_browser_tests_pass() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    for binary in ["dwhd", "hostd", "vmm"] {
        assert!(binaries.join(binary).exists(), "{binary} is not built; run `make test`");
    }
    let test = Path::new(env!("CARGO_MANIFEST_DIR")).join("../portal/test");
    // The suites `portal-long` and `portal-other` run the other files.
    let tested =
        Command::new(test).arg(binaries).env("QUORATE_PORTAL_FILES", "short").output().expect("portal/test starts");
    let report = String::from_utf8_lossy(&tested.stdout);
    // Hundreds of passed and skipped tests would push a failure out of a truncated log.
    for line in report.lines().filter(|line| tested.status.success() || !line.starts_with(['✔', '﹣'])) {
        println!("{line}");
    }
    println!("{}", String::from_utf8_lossy(&tested.stderr));
    assert!(tested.status.success(), "the portal tests failed; QUORATE_TEST_SCREENSHOTS=1 saves screenshots");
}
