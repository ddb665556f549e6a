//! End-to-end tests of passing NIC taps to the VMM, and of the errors when that fails. Frame handling is tested in
//! `devices::net`, including with kernel taps.

use std::os::fd::AsRawFd;

use serde_json::json;
use vmm_control::{Call, ExitReason};

use crate::support::tap::{inherited, tap};
use crate::support::{TestVm, wait_for};

fn vm(behavior: &str, nics: &[&str]) -> TestVm {
    let nics: Vec<_> =
        (1..).zip(nics).map(|(i, id)| json!({"id": id, "mac": format!("52:54:00:00:00:0{i}")})).collect();
    let mut vm = TestVm::new(behavior);
    vm.set("nics", json!(nics));
    vm
}

/// Expects the start to fail without consuming the epoch, and returns the error detail.
fn start_error(vm: &mut TestVm) -> String {
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::StartFailed.exit_code())));
    let report = vm.report().unwrap();
    assert_eq!((report.reason, report.ran), (ExitReason::StartFailed, false));
    assert!(!vm.path("started-41").exists(), "the epoch must not be consumed");
    report.detail
}

#[test]
fn nic_without_a_tap_fails_to_start() {
    let detail = start_error(&mut vm("off", &["lan"]));
    assert!(detail.contains("NIC lan") && detail.contains("--tap-fd lan=FD"), "{detail}");
}

#[test]
fn non_tap_descriptor_is_rejected() {
    let file = inherited(tempfile::tempfile().unwrap().into()).unwrap();
    let detail = start_error(vm("off", &["lan"]).add_args(&["--tap-fd", &format!("lan={}", file.as_raw_fd())]));
    assert!(detail.contains("not attached to a tap"), "{detail}");
    let detail = start_error(vm("off", &["lan"]).add_args(&["--tap-fd", "lan=999"]));
    assert!(detail.contains("lan=999") && detail.contains("not open"), "{detail}");
}

#[test]
fn tap_for_an_unknown_nic_is_rejected() {
    let detail = start_error(vm("off", &["lan"]).add_args(&["--tap-fd", "lan=900", "--tap-fd", "dmz=901"]));
    assert!(detail.contains("no NIC dmz"), "{detail}");
}

#[test]
fn malformed_tap_argument_shows_the_syntax() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_vmm"))
        .args(["run", "--config", "/nonexistent", "--control", "/nonexistent", "--tap-fd", "lan"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("ID=FD"), "{text}");
}

#[test]
fn a_real_tap_is_taken_with_tun_with_kvm() {
    let tap = tap();
    let mut vm = vm("reset", &["lan"]);
    vm.add_args(&["--tap-fd", &format!("lan={}", tap.as_raw_fd())]);
    // The new machine reuses the tap after a reset.
    vm.start().wait_console("up\nup\nup\n");
    let mut client = vm.client();
    let counters = wait_for("a machine", || {
        let metrics = client.request(Call::Metrics).result.unwrap();
        metrics["nics"]["lan"].as_object().cloned()
    });
    assert_eq!(counters["tx_frames"], json!(0));
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
}
