//! The order of package versions across releases.

use std::process::Command;

#[test]
fn development_packages_sort_between_the_releases() {
    let version = |cargo_version: &str, commit_time: &str| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../hostd/packaging/version");
        let output = Command::new(script).args([cargo_version, commit_time]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let ascending = [
        // The packages of releases 0.2 and 0.3 have the version 0.1.0.
        "0.1.0+20261231.235959".to_owned(),
        version("0.4.0-dev", ""),
        version("0.4.0-dev", "1798761599"),
        version("0.4.0-dev", "1798761600"),
        "0.4.0".to_owned(),
        version("0.4.0", "1798761601"),
        version("0.5.0-dev", "1798761602"),
    ];
    for pair in ascending.windows(2) {
        let status = Command::new("dpkg").args(["--compare-versions", &pair[0], "lt", &pair[1]]).status().unwrap();
        assert!(status.success(), "{pair:?}");
    }
}
