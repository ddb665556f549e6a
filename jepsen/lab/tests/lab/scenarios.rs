//! The scenarios in emulated hosts that run for every commit. `.ci/suites.toml` lists the others.
//!
//! They need root for a network namespace, and the product's binaries, which `make test` builds first.

use std::path::Path;
use std::process::Command;

fn run_scenario(name: &str) {
    let lab = Path::new(env!("CARGO_BIN_EXE_lab"));
    for program in ["dwhd", "hostd", "quorate", "quorate-netd", "quorate-watchdog", "vmm"] {
        let binary_path = lab.with_file_name(program);
        assert!(binary_path.exists(), "{} is not built; run `make test`", binary_path.display());
    }
    assert!(rustix::process::geteuid().is_root(), "a lab needs root for its network namespace: run `sudo make test`");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/run-scenario");
    let status = Command::new(script).arg(name).env("LAB", lab).status().expect("the script starts");
    assert!(status.success(), "the scenario {name} failed");
}

#[test]
fn a_debian_disk_boots_by_uefi_and_applies_its_seed() {
    run_scenario("uefi-boot");
}
