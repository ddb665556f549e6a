//! The `quorate-watchdog` executable. Cargo builds a package's executables for a test run only if the package has an
//! integration test, so the lab scenarios, which package this executable, also depend on this file.

use std::process::Command;

#[test]
fn the_manual_page_for_the_package_is_in_section_8_and_lists_the_options() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-watchdog")).arg("--manual").output().unwrap();
    let page = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success());
    assert!(page.contains(".TH quorate-watchdog 8"), "{page}");
    assert!(page.contains(r"\-\-config"), "{page}");
}
