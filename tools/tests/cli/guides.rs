//! Runs the console examples of `docs/guides` on a single-host site. `tools/tests/guides/run.py` describes the rules.

use std::path::Path;
use std::process::Command;

#[test]
fn guide_examples_run() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    for binary in ["dwhd", "hostd", "vmm"] {
        assert!(binaries.join(binary).exists(), "{binary} is not built; run `make test`");
    }
    let test = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/guides/run.py");
    let tested = Command::new(test).arg(binaries).output().expect("tools/tests/guides/run.py starts");
    println!("{}{}", String::from_utf8_lossy(&tested.stdout), String::from_utf8_lossy(&tested.stderr));
    assert!(tested.status.success(), "an example in docs/guides failed; the output names its file and line");
}
