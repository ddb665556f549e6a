//! Four hosts, each with a dwhd that has the default settings.

use std::path::Path;
use std::process::{Child, Command};

use serde_json::Value;

use crate::site::{Host, TestDir, until};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];

struct Dwhd(Child);

impl Drop for Dwhd {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs a program in a mount namespace in which the default database is in the directory of the host `name`.
fn on_host(dir: &TestDir, name: &str, program: &str) -> Command {
    let script = r#"mkdir -p "$0/quorate"; mount --bind "$0" /var/lib; exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]).arg(dir.path(&format!("{name}/lib")));
    command.arg(Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name(program));
    command.env("QUORATE_SOCKET", dir.path(&format!("{name}/run/hostd.sock"))).env("XDG_CONFIG_HOME", dir.path(name));
    command
}

/// Returns stdout on success, or else stderr.
fn run(dir: &TestDir, name: &str, program: &str, args: &[&str]) -> Result<String, String> {
    let output = on_host(dir, name, program).args(args).output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(out) } else { Err(err) }
}

/// Each warehouse as `HOST STATE`.
fn warehouses(host: &Host) -> Vec<String> {
    let line = |it: &Value| format!("{} {}", it["host_name"].as_str().unwrap(), it["state"].as_str().unwrap());
    host.json("site history")["items"].as_array().unwrap().iter().map(line).collect()
}

#[test]
fn three_hosts_keep_the_history_and_every_host_reports_it() {
    let dir = TestDir::new();
    let hosts = [dir.site("n1"), dir.host("n2"), dir.host("n3"), dir.host("n4")];
    hosts[1..].iter().for_each(|host| host.join(&hosts[0]));
    let start = |name: &str, options: &[&str]| Dwhd(on_host(&dir, name, "dwhd").args(options).spawn().unwrap());
    let file = |name: &str, file: &str| dir.path(&format!("{name}/lib/quorate/{file}"));
    let changes = |name: &str, program: &str| run(&dir, name, program, &["report", "changes", "-o", "csv"]);
    let get = |name: &str, path: &str| {
        dir.sh(&format!("curl -sS --unix-socket {name}/run/hostd.sock 'http://hostd/v1/{path}'"))
    };
    let mut dwhds = Vec::from(NAMES.map(|name| start(name, &[])));

    hosts[3].ok("security-group create first");
    until("the oldest hosts record", || warehouses(&hosts[3]) == ["n1 complete", "n2 complete", "n3 complete"]);
    until("n4 stands by", || file("n4", "dwh.db.standby").exists());
    until("n4 reports what n1 has stored", || {
        let stored = changes("n1", "dwhd").unwrap();
        stored.contains("first") && changes("n4", "quorate").unwrap() == stored
    });
    assert!(get("n4", "hosts/n1/usage?minutes=10080").contains("points"));
    assert!(!file("n4", "dwh.db").exists(), "n4 has stored events or samples");

    // n4 replaces n3, whose database becomes outdated.
    for name in ["n1", "n3"] {
        hosts[0].ok(&format!("host set {name} --failure-domain rack"));
    }
    until("n4 records", || warehouses(&hosts[2]) == ["n1 complete", "n2 complete", "n4 complete"]);
    until("n3 stands by", || file("n3", "dwh.db.standby").exists());
    hosts[2].ok("security-group create second");
    until("n3 reports a change that it has not stored", || changes("n3", "quorate").unwrap().contains("second"));
    assert!(changes("n3", "dwhd").unwrap_err().contains("the history is kept on n1, n2, n4"));
    let kept = run(&dir, "n3", "dwhd", &["report", "changes", "--database", "sqlite:/var/lib/quorate/dwh.db"]).unwrap();
    assert!(kept.contains("first") && !kept.contains("second"), "{kept}");

    dwhds.drain(..2);
    until("only n4 responds", || warehouses(&hosts[2]) == ["n1 unavailable", "n2 unavailable", "n4 complete"]);
    assert!(changes("n3", "quorate").unwrap().contains("second"));
    dwhds.clear();
    let error = changes("n3", "quorate").unwrap_err();
    assert!(error.contains("`systemctl status dwhd` on the history hosts (n1, n2, n4)"), "{error}");

    let _configured = start("n3", &["--record", "always"]);
    until("n3 catches up, and n2 finds it", || get("n2", "reports/changes").contains("second"));
}
