//! End-to-end tests of guest panics and watchdog expiry on any KVM.

use std::time::{Duration, Instant};

use serde_json::json;
use vmm::incident::NmiSink;
use vmm::machine::kvm::{self, KvmVm};
use vmm::machine::layout::Layout;
use vmm::memory;
use vmm_control::{Call, ExitReason, Notice, PanicKind, PauseReason, RunState};

use crate::support::{TestVm, wait_for};

const PANICKED: Notice = Notice::GuestPanicked { kind: PanicKind::Panicked };

#[test]
fn panic_is_reported_and_the_guest_keeps_running() {
    let mut vm = TestVm::new("panic");
    vm.start();
    let mut client = vm.client();
    vm.wait_console("up\n...");
    let status = client.status();
    assert_eq!((status.run, status.panic, status.panics), (RunState::Running, Some(PanicKind::Panicked), 1));
    // The first notice arrives only if the client connected before the panic, and then precedes this response.
    client.status();
    client.forget_notices();
    // After a reset, the guest panics again.
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|n| *n == Notice::Reset);
    client.wait_notice(|n| *n == PANICKED);
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
    let report = vm.report().unwrap();
    assert_eq!((report.reason, report.panics), (ExitReason::PoweredOff, 2));
}

#[test]
fn a_panic_ends_resets_or_pauses_a_guest_as_configured() {
    let mut vm = TestVm::new("panic");
    vm.set("on_panic", json!("power_off"));
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::GuestPanicked.exit_code())));
    let report = vm.report().unwrap();
    assert_eq!((report.reason, report.panics, report.ran), (ExitReason::GuestPanicked, 1, true));

    let mut vm = TestVm::new("panic");
    vm.set("on_panic", json!("reset")).start();
    let mut client = vm.client();
    wait_for("two panics", || (client.status().panics >= 2).then_some(()));
    assert!(client.status().resets >= 1);

    let mut vm = TestVm::new("panic");
    vm.set("on_panic", json!("pause")).start();
    let mut client = vm.client();
    let paused = RunState::Paused { reason: PauseReason::GuestPanicked };
    wait_for("the pause", || (client.status().run == paused).then_some(()));
    client.request(Call::Resume);
    assert_eq!(client.status().run, RunState::Running);
    vm.wait_console("up\n...");
}

fn watched(action: &str) -> TestVm {
    let mut vm = TestVm::new("watchdog");
    vm.set("watchdog", json!({ "action": action }));
    vm
}

#[test]
fn a_guest_that_hangs_is_reset_and_one_without_a_watchdog_is_not() {
    let mut unwatched = TestVm::new("watchdog");
    unwatched.start();
    let mut vm = watched("reset");
    vm.start();
    let mut client = vm.client();
    client.wait_notice(|n| *n == Notice::WatchdogExpired);
    client.wait_notice(|n| *n == Notice::Reset);
    vm.wait_console("up\n");
    client.wait_notice(|n| *n == Notice::WatchdogExpired);
    assert!(client.status().watchdog_expired >= 2);
    // The guest without a watchdog has run for just as long.
    let status = unwatched.client().status();
    assert_eq!((status.resets, status.watchdog_expired), (0, 0));
}

#[test]
fn a_guest_that_hangs_is_ended_as_configured() {
    let mut vm = watched("power_off");
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::WatchdogExpired.exit_code())));
    assert_eq!(vm.report().unwrap().reason, ExitReason::WatchdogExpired);
}

/// How a guest reacts to an NMI depends on the CPU and the KVM, so test only its delivery.
#[test]
fn the_watchdogs_interrupt_reaches_every_vcpu() {
    let mut vm = watched("inject_nmi");
    vm.start();
    vm.client().wait_notice(|n| *n == Notice::WatchdogExpired);
    assert!(!vm.log().contains("cannot inject the watchdog NMI"), "{}", vm.log());

    let kvm = kvm::open().unwrap();
    let memory = memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
    let machine = KvmVm::new(&kvm, &memory).unwrap();
    let vcpus = [machine.create_vcpu(0).unwrap(), machine.create_vcpu(1).unwrap()];
    let pending = || vcpus.each_ref().map(|vcpu| vcpu.get_vcpu_events().unwrap().nmi.pending);
    assert_eq!(pending(), [0, 0]);
    machine.inject().unwrap();
    assert_eq!(pending(), [1, 1]);
}

#[test]
fn watchdog_stops_while_the_guest_is_paused() {
    let mut vm = watched("pause");
    vm.start();
    let mut client = vm.client();
    // The guest starts its watchdog right after printing this.
    vm.wait_console("up\n");
    client.request(Call::Pause);
    // Longer than the watchdog timeout.
    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        assert_eq!(client.status().watchdog_expired, 0);
        std::thread::sleep(Duration::from_millis(50));
    }
    client.request(Call::Resume);
    client.wait_notice(|n| *n == Notice::WatchdogExpired);
    client.wait_notice(|n| matches!(n, Notice::Paused { reason: PauseReason::Watchdog, .. }));
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Watchdog });
}
