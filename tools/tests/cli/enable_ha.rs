//! Enabling HA for a running VM.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Value, json};

use crate::site::{TestDir, until};

fn call_vmm(run_dir: &Path, method: &str) -> Value {
    let mut stream = UnixStream::connect(run_dir.join("vmm/control.sock")).unwrap();
    writeln!(stream, "{}", json!({ "id": 1, "method": method })).unwrap();
    let mut messages = BufReader::new(stream).lines().map(|line| line.unwrap().parse::<Value>().unwrap());
    messages.find(|message| message["id"] == 1).unwrap()["result"].take()
}

#[test]
fn with_kvm_enabling_ha_protects_a_running_vm_without_a_restart() {
    let dir = TestDir::new();
    let [n1, mut n2] = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    n1.ok("init --wait");
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    n2.enable_lease_fencing();
    n1.ok("storage add one --shared ~/one");
    n1.ok("vm create web --image writer.raw --firmware bios --memory 64MiB");
    n1.ok("vm start web --host n2 --wait");
    let web = || n1.json("vm show web")["item"].take();
    let before = web();
    let run_dir = dir.path("n2").join("run/vm").join(before["id"].as_str().unwrap());
    let process = call_vmm(&run_dir, "hello");
    assert_eq!(call_vmm(&run_dir, "status")["deadline_ns"], Value::Null);

    let warnings = n1.warnings("vm change web --ha true");
    assert!(!warnings.contains("pending"), "{warnings}");
    until("the permit has the class lease", || web()["release"] == "lease");
    let warnings = n1.warnings("vm show web");
    assert!(!warnings.contains("would not restart"), "{warnings}");
    assert_eq!((web()["epoch"].take(), web()["spec_pending"].take()), (before["epoch"].clone(), json!(false)));
    assert_eq!(call_vmm(&run_dir, "hello"), process, "the same pid and epoch");
    assert!(call_vmm(&run_dir, "status")["deadline_ns"].is_u64());
    let config: Value = std::fs::read_to_string(run_dir.join("config.json")).unwrap().parse().unwrap();
    assert_eq!(config["release"], "lease", "quorate-watchdog reads this");

    let pending = "release class power applies at the next start; until then the VM still pauses";
    assert!(!n1.ok("vm show web").contains("applies at the next start"));
    let warnings = n1.warnings("vm change web --release power");
    assert!(warnings.contains(pending), "{warnings}");
    assert!(n1.ok("vm show web").contains(pending));
}
