//! The `hostd` executable. Cargo builds a package's executables for a test run only if the package has an integration
//! test, so the tests of other crates that start hostd also depend on this file.

use std::process::Command;

/// Runs `hostd --check` on `config` and returns the exit code, stdout and stderr. The file's path appears as `FILE`.
fn check_config(config: &str) -> (Option<i32>, String, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), config).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_hostd")).args(["--check", "--config"]).arg(file.path()).output();
    let output = output.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(file.path().to_str().unwrap(), "FILE");
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn check_accepts_a_name_and_an_address() {
    let result = check_config("name = 'h1'\naddress = '192.0.2.10'\n");
    assert_eq!(result, (Some(0), "FILE is valid\n".to_owned(), String::new()));
}

#[test]
fn check_names_the_missing_key_and_exits_with_2() {
    let (code, stdout, stderr) = check_config("name = 'h1'\n");
    assert_eq!((code, stdout.as_str()), (Some(2), ""));
    assert!(stderr.contains("FILE") && stderr.contains("address = "), "{stderr}");
}

#[test]
fn check_rejects_a_misspelled_log_level_and_accepts_filters() {
    let with_level =
        |level: &str| check_config(&format!("name = 'h1'\naddress = '192.0.2.10'\n[log]\nlevel = '{level}'\n"));
    for level in ["inof", "warning", "hostd::reconcile=debug,inof", "hostd=inof"] {
        let (code, _, stderr) = with_level(level);
        assert!(code == Some(2) && stderr.starts_with("hostd: FILE: log.level is invalid: "), "{level}: {stderr}");
    }
    for level in ["INFO", "off", "info,hostd::reconcile=debug", "warn,hostd::lease", "info,consensus,quinn=trace"] {
        assert_eq!(with_level(level).0, Some(0), "{level}");
    }
}
