//! Waits whose result expires or is replaced between two polls. A mock hostd makes these races repeatable.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::process::Command;

use hostd_api::Problem;
use hostd_api::problem::Code;
use serde_json::{Value, json};

const JOBS: &str = include_str!("../../../jepsen/compat/c2c3de69/answers/jobs.json");
const BACKUP_TASKS: &str = include_str!("../../../jepsen/compat/c2c3de69/answers/backup-tasks.json");
const HOSTS: &str = include_str!("../../../jepsen/compat/c2c3de69/answers/hosts.json");

/// The mock accepts every write at seq 7. Reads return `items` in order, and then "not found".
#[track_caller]
fn assert_exit(line: &str, items: Vec<Value>, code: i32, error: &str) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("mock.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || {
        let mut items = items.into_iter();
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<_> = (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
            let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse::<usize>().ok());
            reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
            let (status, media_type, body) = if !head[0].starts_with("GET") {
                ("200 OK", "json", json!({"seq": 7}))
            } else if let Some(item) = items.next() {
                ("200 OK", "json", json!({"applied_seq": 9, "item": item}))
            } else {
                ("404 Not Found", "problem+json", json!(Problem::new(Code::NotFound, "no such record")))
            };
            let body = body.to_string();
            let headers = format!("content-type: application/{media_type}\r\ncontent-length: {}", body.len());
            let _ = write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\nconnection: close\r\n\r\n{body}");
        }
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = command.arg("--socket").arg(socket).args(line.split(' ')).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {stderr}");
    assert!(stderr.contains(error), "{line}: {stderr}");
}

/// The first item of a recorded list, with one field replaced.
fn first_with(list: &str, field: &str, value: Value) -> Value {
    let mut item = serde_json::from_str::<Value>(list).unwrap()[0].take();
    item[field] = value;
    item
}

#[test]
fn a_record_that_expires_during_the_wait_is_not_a_success() {
    let running = |list: &str| vec![first_with(list, "status", json!("running"))];
    assert_exit("snapshot commit web", running(JOBS), 1, "its result is not available");
    assert_exit("job wait 7", running(JOBS), 3, "no such record");
    assert_exit("backup wait 7", running(BACKUP_TASKS), 3, "no such record");
}

#[test]
fn a_write_that_queues_no_job_is_a_success() {
    assert_exit("snapshot commit web", Vec::new(), 0, "");
}

#[test]
fn a_drill_does_not_pass_with_the_result_of_another() {
    let passed = |id: u64| {
        vec![json!({"last": {
            "id": id, "repository": "vault", "backup": "a".repeat(64), "ordered": "2026-01-01T00:00:00Z",
            "duration_ms": 1000, "has_screenshot": false,
        }})]
    };
    assert_exit("backup drill web", passed(7), 0, "");
    assert_exit("backup drill web", passed(8), 1, "that of another drill");
}

#[test]
fn a_superseded_power_on_is_not_a_success() {
    let host = |order: Value| vec![first_with(HOSTS, "power_order", order)];
    assert_exit("host power n2 on --wait", host(Value::Null), 0, "");
    let power_off = json!({"seq": 8, "action": "off", "by": "n1"});
    assert_exit("host power n2 on --wait", host(power_off), 1, "may still be off");
}
