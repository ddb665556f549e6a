//! Guests that take longer to shut down than the timeout of their host.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Stdio;

use serde_json::Value;

use crate::site::{Host, TestDir, until};

/// Boots a guest whose shutdown lasts until [`finish_shutdown`].
fn boot(dir: &TestDir, host: &Host, name: &str) {
    define(dir, host, name, "--run-strategy always --start --wait");
    wait_for_power_button(dir, name);
}

fn define(dir: &TestDir, host: &Host, name: &str, options: &str) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/slow_shutdown.s");
    let image = format!("images/{name}.raw");
    dir.sh(&format!("as --32 -o b.o {source}; objcopy -O binary b.o {image}; truncate -s 1M {image}"));
    let machine = format!("--disk id=root,path=~/{image} --firmware bios --memory 64MiB --no-nics");
    host.ok(&format!("vm create {name} {machine} {options}"));
}

fn wait_for_power_button(dir: &TestDir, name: &str) {
    let image = dir.path(&format!("images/{name}.raw"));
    until("the guest has enabled its power button", || fs::read(&image).unwrap()[512] == 1);
}

fn finish_shutdown(dir: &TestDir, name: &str) {
    let image = File::options().write(true).open(dir.path(&format!("images/{name}.raw"))).unwrap();
    image.write_all_at(&[1], 1024).unwrap();
}

fn show(host: &Host, name: &str) -> Value {
    host.json(&format!("vm show {name}"))["item"].take()
}

#[test]
fn with_kvm_with_seabios_a_start_and_a_stop_wait_unless_they_get_no_wait() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    define(&dir, &host, "web", "--run-strategy manual");
    let started = host.ok("vm start web");
    assert!(started.starts_with("VM web is Up on host n1"), "{started}");
    assert_eq!(show(&host, "web")["status"], "Up");

    wait_for_power_button(&dir, "web");
    let stop = host.command("vm stop web --timeout 1s").output().unwrap();
    let error = String::from_utf8_lossy(&stop.stderr);
    assert!(stop.status.code() == Some(1) && error.contains("did not shut down within 1"), "{error}");
    assert_eq!(show(&host, "web")["status"], "Up");
    host.ok("vm stop web --power-off");
    assert_eq!(show(&host, "web")["status"], "Down");

    let started = host.ok("vm start web --no-wait");
    assert!(started.starts_with("VM web is ") && !started.contains("Up on host"), "{started}");
    until("the VM is up", || show(&host, "web")["status"] == "Up");
}

#[test]
fn with_kvm_with_seabios_a_stop_that_times_out_fails_and_never_cuts_the_power() {
    let dir = TestDir::new();
    let host = dir.configured_host("n1", "127.0.0.1:0", "[timers]\nshutdown_ms = 500");
    host.init(&[]);
    boot(&dir, &host, "patient");
    boot(&dir, &host, "late");
    let epoch = show(&host, "late")["epoch"].take();
    let starts = host.ok("events --from oldest").matches("Start of VM late requested").count();
    let mut patient = host.command("vm stop patient --wait --timeout 10m").stdout(Stdio::null()).spawn().unwrap();
    until("the stop has begun", || show(&host, "patient")["status"] != "Up");
    host.rejects("vm delete patient", "it is shutting down");
    assert!(host.ok("vm show patient").contains("fails after 10"));

    for arguments in ["reboot late --timeout 1s", "reboot late", "stop late"] {
        host.rejects(&format!("vm {arguments} --wait"), "is still running");
        let late = show(&host, "late");
        assert_eq!([&late["status"], &late["run_strategy"]], ["Up", "Always"]);
        assert_eq!(late["epoch"], epoch);
    }
    assert!(host.ok("vm show late").contains("last shutdown"));
    let task = host.json("task list --all")["items"][0].take();
    assert_eq!(task["state"], "failed");
    assert!(task["started"].is_string() && task["started"] != task["ended"], "{task}");
    assert_eq!(host.ok("events --from oldest").matches("Start of VM late requested").count(), starts);
    host.rejects("vm stop patient --wait --timeout 1s", "another request has set the timeout to 10");
    host.rejects("vm reboot patient --wait --timeout 1s", "patient");
    until("the audit record has the action that was requested", || {
        host.ok("events --from oldest --kind RequestFailed").contains("reboot VM patient")
    });

    // The timeout of the host has passed twice by now.
    finish_shutdown(&dir, "patient");
    assert!(patient.wait().unwrap().success());
    finish_shutdown(&dir, "late");
    until("the guest has shut down", || show(&host, "late")["status"] == "Down");
    for vm in [show(&host, "patient"), show(&host, "late")] {
        assert_eq!([&vm["last_exit"]["reason"], &vm["run_strategy"]], ["guest_powered_off", "Halted"]);
    }
}
