//! Compatibility with the stored data of every release and the interfaces of the last; see `jepsen/compat/README.md`.
//!
//! Needs root to create namespaces; `make test` skips it where that is not possible.

use std::path::{Path, PathBuf};
use std::process::Command;

/// One test for each pack, so that they can run in parallel.
macro_rules! pack_tests {
    ($($test:ident: $pack:literal,)*) => {
        const PACKS: &[&str] = &[$($pack),*];
        $(
            #[test]
            fn $test() {
                check_pack($pack);
            }
        )*
    };
}

pack_tests! {
    data_of_release_0_1_still_opens: "1ef92bf",
    data_of_release_0_2_still_opens: "6b0a5d2",
    data_of_release_0_3_still_opens: "c2c3de69",
    data_and_clients_of_release_0_4_still_work: "07bce190",
}

fn compat_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../jepsen/compat")
}

#[test]
fn every_pack_has_a_test() {
    let paths = compat_directory().read_dir().unwrap().map(|entry| entry.unwrap().path());
    for pack in paths.filter(|path| path.join("answers").exists()) {
        assert!(PACKS.iter().any(|name| pack.ends_with(name)), "add {} to `pack_tests!`", pack.display());
    }
}

fn check_pack(pack: &str) {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    for binary in ["hostd", "vmm", "dwhd", "quorate-backup"] {
        assert!(binaries.join(binary).exists(), "{binary} is not built; run `make test`");
    }
    let [check, pack] = ["check", pack].map(|name| compat_directory().join(name));
    let checked = Command::new(check).arg(binaries).arg(pack).output().expect("jepsen/compat/check starts");
    let stdout = String::from_utf8_lossy(&checked.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&checked.stderr));
    assert!(checked.status.success(), "compatibility with an earlier release is broken: fix the code, not the pack");
}

/// Runs here because it needs the same namespaces as `jepsen/compat/check`.
#[test]
fn only_a_verified_fence_device_releases_the_guests_of_a_lost_host() {
    let binaries = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a binary has a parent directory");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../jepsen/fence-devices");
    let status = Command::new(script).arg(binaries).status().expect("jepsen/fence-devices starts");
    assert!(status.success(), "jepsen/fence-devices failed; see its output");
}
