//! End-to-end tests with tiny guests on any KVM. Linux guests run in the lab.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;

use serde_json::json;
use vmm::sys::boottime_ns;
use vmm_control::{Call, ErrorCode, ExitReason, Notice, PauseReason, RunState};

use crate::support::{TestVm, wait_for};

const SECOND_NS: u64 = 1_000_000_000;

#[test]
fn a_guest_runs_and_powers_off_and_its_epoch_is_used_up() {
    let mut vm = TestVm::new("off");
    assert_eq!(vm.start().wait_exit().code(), Some(0));
    let report = vm.report().unwrap();
    assert_eq!((report.reason, report.epoch, report.ran), (ExitReason::GuestPoweredOff, 41, true));
    assert_eq!(vm.console(), "up\n");
    assert!(!vm.path("control").exists());

    // Reusing the permit is rejected, and the first exit report is kept.
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::AlreadyStarted.exit_code())));
    assert_eq!(vm.report().unwrap().reason, ExitReason::GuestPoweredOff);
    // Without a report for this epoch, the rejection is reported.
    std::fs::remove_file(vm.path("exit.json")).unwrap();
    vm.start().wait_exit();
    let report = vm.report().unwrap();
    assert_eq!((report.reason, report.ran), (ExitReason::AlreadyStarted, false));
    assert_eq!(vm.console(), "up\n");

    // A new permit: the guest runs again.
    let marker = vm.path("started-42");
    vm.set("epoch", json!(42)).set("started_marker", json!(marker));
    assert_eq!(vm.start().wait_exit().code(), Some(0));
    assert_eq!(vm.report().unwrap().epoch, 42);
}

#[test]
fn failed_start_reports_the_cause() {
    let mut vm = TestVm::new("off");
    vm.set("kernel", json!("/nonexistent/vmlinuz"));
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::StartFailed.exit_code())));
    let report = vm.report().unwrap();
    assert!(report.detail.contains("/nonexistent/vmlinuz"), "{}", report.detail);
    assert!(!report.ran);
    assert!(!vm.path("started-41").exists(), "the epoch must not be consumed");
}

#[test]
fn two_processes_never_run_one_vm() {
    let mut vm = TestVm::new("counter");
    vm.start();
    vm.client();
    let pid = vm.pid();
    let second = std::process::Command::new(env!("CARGO_BIN_EXE_vmm"))
        .args(["run", "--config"])
        .arg(vm.path("config.json"))
        .arg("--control")
        .arg(vm.path("control"))
        .output()
        .unwrap();
    assert_eq!(second.status.code(), Some(i32::from(ExitReason::StartFailed.exit_code())));
    assert!(String::from_utf8_lossy(&second.stderr).contains("a VMM is already running"));
    let hello = vm.client().request(Call::Hello).result.unwrap();
    assert_eq!(hello["pid"], json!(pid));
}

#[test]
fn a_guest_pauses_and_resumes_on_request() {
    let mut vm = TestVm::new("counter");
    vm.start();
    let mut client = vm.client();
    vm.wait_console("...");
    assert!(client.status().boot_time_us.is_some());
    client.request(Call::Pause);
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Requested });
    // Output from before the pause may still be in flight.
    let mut metrics = || client.request(Call::Metrics).result.unwrap()["console_bytes"].as_u64().unwrap();
    let mut printed = metrics();
    wait_for("the guest to pause", || {
        let before = std::mem::replace(&mut printed, metrics());
        (before == printed).then_some(())
    });
    client.request(Call::Resume);
    wait_for("the guest to resume", || {
        let now = client.request(Call::Metrics).result.unwrap()["console_bytes"].as_u64().unwrap();
        (now > printed).then_some(())
    });
    client.request(Call::PowerOff);
    client.wait_notice(|n| matches!(n, Notice::ShuttingDown { reason: ExitReason::PoweredOff }));
    assert_eq!(vm.wait_exit().code(), Some(0));
    assert_eq!(vm.report().unwrap().reason, ExitReason::PoweredOff);
}

#[test]
fn guest_pauses_on_lease_expiry_and_resumes_when_confirmed() {
    let mut vm = TestVm::new("counter");
    let first = boottime_ns() + 3 * SECOND_NS;
    vm.set("release", json!("lease")).set("lease", json!({ "deadline_boottime_ns": first }));
    vm.start();
    let mut client = vm.client();
    // Do not wait for dots, which may take longer than the lease on a busy host.
    vm.wait_console("up");

    let wrong_epoch = client.request(Call::Confirm { epoch: 40, deadline_ns: first + SECOND_NS });
    assert_eq!(wrong_epoch.error.unwrap().code, ErrorCode::WrongEpoch);
    let too_far = client.request(Call::Confirm { epoch: 41, deadline_ns: boottime_ns() + 60 * SECOND_NS });
    assert_eq!(too_far.error.unwrap().code, ErrorCode::BadDeadline);

    let paused = |quiesced| move |n: &Notice| *n == Notice::Paused { reason: PauseReason::LeaseExpired, quiesced };
    client.wait_notice(paused(false));
    assert!(boottime_ns() >= first);
    client.wait_notice(paused(true));
    let status = client.status();
    assert_eq!(status.run, RunState::Paused { reason: PauseReason::LeaseExpired });
    assert!(status.quiesced);
    let passed = client.request(Call::Confirm { epoch: 41, deadline_ns: first });
    assert_eq!(passed.error.unwrap().code, ErrorCode::BadDeadline);

    // A requested pause and the lease are separate stop reasons; both must be cleared.
    client.request(Call::Pause);
    client.forget_notices();
    client.request(Call::Confirm { epoch: 41, deadline_ns: boottime_ns() + 10 * SECOND_NS });
    client.wait_notice(|n| *n == Notice::Resumed);
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Requested });
    client.request(Call::Resume);
    assert_eq!(client.status().run, RunState::Running);
    let before = vm.console().len();
    wait_for("the guest to resume", || (vm.console().len() > before).then_some(()));
}

#[test]
fn a_guest_that_gets_a_lease_while_running_pauses_at_the_deadline() {
    let mut vm = TestVm::new("counter");
    vm.start().wait_console("up");
    let mut client = vm.client();
    assert_eq!(client.status().deadline_ns, None);

    let deadline_ns = wait_for("a deadline that has not passed on arrival", || {
        let deadline_ns = boottime_ns() + SECOND_NS / 2;
        client.request(Call::ArmLease { epoch: 41, deadline_ns }).error.is_none().then_some(deadline_ns)
    });
    client.wait_notice(|n| *n == Notice::Paused { reason: PauseReason::LeaseExpired, quiesced: true });
    let status = client.status();
    assert_eq!(status.run, RunState::Paused { reason: PauseReason::LeaseExpired });
    assert_eq!(status.deadline_ns, Some(deadline_ns));

    client.forget_notices();
    client.request(Call::Confirm { epoch: 41, deadline_ns: boottime_ns() + 10 * SECOND_NS });
    client.wait_notice(|n| *n == Notice::Resumed);
    let before = vm.console().len();
    wait_for("the guest to resume", || (vm.console().len() > before).then_some(()));
}

#[test]
fn confirm_without_a_lease_is_rejected() {
    let mut vm = TestVm::new("counter");
    vm.start();
    let reply = vm.client().request(Call::Confirm { epoch: 41, deadline_ns: boottime_ns() + SECOND_NS });
    assert_eq!(reply.error.unwrap().code, ErrorCode::NoLease);
}

#[test]
fn a_guest_resets_within_its_process_under_the_same_epoch() {
    for behavior in ["reset", "keyboard"] {
        let mut vm = TestVm::new(behavior);
        vm.start();
        let pid = vm.pid();
        vm.wait_console("up\nup\nup\n");
        let mut client = vm.client();
        let hello = client.request(Call::Hello).result.unwrap();
        assert_eq!((&hello["pid"], &hello["epoch"]), (&json!(pid), &json!(41)));
        assert!(client.status().resets >= 2);
        client.request(Call::PowerOff);
        assert_eq!(vm.wait_exit().code(), Some(0));
        assert_eq!(vm.report().unwrap().reason, ExitReason::PoweredOff);
    }
}

#[test]
fn a_repeated_reset_resets_once() {
    let mut vm = TestVm::new("counter");
    vm.start();
    let mut client = vm.client();
    vm.wait_console("up\n.");
    client.request(Call::Reset { id: 7 });
    client.wait_notice(|n| *n == Notice::Reset);
    client.request(Call::Reset { id: 7 });
    wait_for("the guest to start again", || (vm.console().matches("up").count() == 2).then_some(()));
    client.request(Call::Reset { id: 8 });
    client.wait_notice(|n| *n == Notice::Reset);
    assert_eq!(client.status().resets, 2);
}

#[test]
fn the_power_button_reaches_the_guest() {
    let mut vm = TestVm::new("button");
    vm.start();
    vm.wait_console("up");
    vm.client().request(Call::PowerButton);
    assert_eq!(vm.wait_exit().code(), Some(0));
    assert_eq!(vm.report().unwrap().reason, ExitReason::GuestPoweredOff);
}

#[test]
fn sigterm_powers_the_guest_off() {
    let mut vm = TestVm::new("counter");
    vm.start();
    vm.wait_console("up");
    let pid = rustix::process::Pid::from_raw(vm.pid() as i32).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert_eq!(vm.wait_exit().code(), Some(0));
    assert_eq!(vm.report().unwrap().reason, ExitReason::PoweredOff);
}

#[test]
fn a_guest_that_dies_resets_and_one_that_the_host_cannot_run_is_reported() {
    // `ud2` without an IDT triple-faults on real hardware. A KVM that cannot emulate that reports a fault.
    let mut vm = TestVm::new("?");
    vm.start();
    let reset = wait_for("a reset or a report", || {
        vm.report().map(|_| false).or_else(|| vm.console().contains("up\nup\n").then_some(true))
    });
    if reset {
        assert!(vm.client().status().resets > 0);
    } else {
        let report = vm.report().unwrap();
        assert_eq!(report.reason, ExitReason::GuestFault);
        assert!(report.detail.contains("rip="), "{}", report.detail);
    }
}

#[test]
fn the_console_is_a_byte_stream_both_ways() {
    let mut vm = TestVm::new("counter");
    vm.start();
    vm.wait_console("up\n...");
    let mut client = vm.client();
    assert!(client.request(Call::ConsoleAttach).error.is_none());
    let mut seen = [0; 6];
    client.reader.read_exact(&mut seen).unwrap();
    assert_eq!(&seen, b"up\n...", "the scrollback comes first");
    client.reader.get_mut().write_all(b"typed").unwrap();
    client.reader.read_exact(&mut seen).unwrap();
    assert_eq!(&seen, b"......");
}

#[test]
fn control_socket_is_private_and_survives_bad_input() {
    let mut vm = TestVm::new("counter");
    vm.start();
    let mut client = vm.client();
    // The VMM sets the mode after it binds the socket, and before it responds.
    client.request(Call::Hello);
    let mode = std::fs::metadata(vm.path("control")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    client.send_line(b"\x00\xff nonsense\n");
    assert_eq!(client.next_reply().error.unwrap().code, ErrorCode::BadRequest);
    client.send_line(b"{\"id\":77,\"method\":\"explode\"}\n");
    let rejected = client.next_reply();
    assert_eq!((rejected.id, rejected.error.unwrap().code), (77, ErrorCode::BadRequest));

    // An endless line closes the connection without affecting the guest.
    let mut endless = vm.client();
    let chunk = [b'x'; 8192];
    wait_for("the connection to be closed", || endless.reader.get_mut().write_all(&chunk).is_err().then_some(()));
    assert_eq!(client.status().run, RunState::Running);

    // Beyond the client limit, the first clients are served and the others are disconnected.
    let mut others: Vec<_> = (0..20).map(|_| vm.client()).collect();
    assert_eq!(client.status().run, RunState::Running);
    others.truncate(3);
    for other in &mut others {
        assert_eq!(other.status().run, RunState::Running);
    }
}

#[test]
fn the_agents_port_has_one_client_at_a_time() {
    let mut vm = TestVm::new("counter");
    vm.start();
    let mut first = vm.client();
    assert!(!first.status().agent_open, "this guest has no driver");
    assert!(first.request(Call::AgentAttach).error.is_none());
    let mut second = vm.client();
    let rejected = second.request(Call::AgentAttach).error.unwrap();
    assert_eq!(rejected.code, ErrorCode::InUse, "{rejected}");
    // The rejected client's connection still uses the line protocol.
    assert_eq!(second.status().run, RunState::Running);
    drop(first);
    wait_for("the first client to detach", || second.request(Call::AgentAttach).error.is_none().then_some(()));
}
