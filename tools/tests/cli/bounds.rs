//! Limits on what requests leave behind on a host (docs/design/bounds.md).

use std::fs;

use crate::site::TestDir;

#[test]
fn audit_lines_are_shortened_but_never_dropped() {
    const REQUESTS: usize = 1100;
    let dir = TestDir::new();
    let host = dir.site("n1");
    // hostd logs a guest command with the VM's name as it was sent.
    let lines_after_exec = |vms: &str| -> Vec<String> {
        let (socket, url) = (host.socket(), format!("http://localhost/v1/vms/{vms}/agent/exec"));
        dir.sh(&format!(r#"curl -sS --unix-socket {} '{url}' -d '{{"path": "true"}}'"#, socket.display()));
        let log = fs::read_to_string(dir.path("n1/log")).unwrap();
        log.lines().filter(|line| line.contains("running a command in a guest")).map(str::to_owned).collect()
    };
    let bytes = lines_after_exec(&"x".repeat(30_000))[0].len();
    assert!(bytes <= 16 << 10, "a line of {bytes} bytes");

    let lines = lines_after_exec(&format!("vm[1-{REQUESTS}]"));
    assert_eq!(lines.len(), 1 + REQUESTS);
}
