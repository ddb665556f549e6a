//! The worker's standard input and output. `tools/tests/cli/backup` tests it with hostd.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use backup_protocol::{FailureKind, Message};

fn send(line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-backup"));
    let mut worker = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    writeln!(worker.stdin.take().unwrap(), "{line}").unwrap();
    worker.wait_with_output().unwrap()
}

#[test]
fn a_failed_request_ends_with_its_failure() {
    let missing = concat!(env!("CARGO_TARGET_TMPDIR"), "/no-repository");
    let request =
        serde_json::json!({ "access": { "location": { "directory": missing }, "key": "k" }, "operation": "list" });
    let output = String::from_utf8(send(&request.to_string()).stdout).unwrap();
    let Message::Failed(failure) = serde_json::from_str(output.lines().last().unwrap()).unwrap() else {
        panic!("{output}")
    };
    assert_eq!((failure.kind, failure.message.contains(missing)), (FailureKind::Unreachable, true), "{failure:?}");
}

#[test]
fn a_malformed_request_is_not_quoted() {
    let output = send(r#"{"access": "s3cret"}"#);
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains("invalid request") && !error.contains("s3cret"), "{error}");
}
