//! Shutdowns that time out, and their late completion.

use statemachine::command::{Actor, Command, InventoryCommand, VmChange, VmSchedulingChange, VmSubject};
use statemachine::event::{VmShutdownConfigured, VmShutdownTimedOut};
use statemachine::fold::CommandResponse;
use statemachine::rejection::Rejection;
use statemachine::state::{
    Eviction, ExitReason, FailedShutdown, GuestStatus, RunStrategy, ShutdownOptions, ShutdownPurpose, StopMode, Vm,
};
use statemachine::view::VmStatus;
use statemachine::{Event, HostId, Seq, VmId};

use crate::cluster::{Cluster, boot};

const HOST_TIMEOUT_MS: u64 = 60_000;

pub(crate) fn sample_events(vm: VmId, host: HostId) -> [Event; 2] {
    let options = ShutdownOptions { timeout_s: Some(600), fallback: RunStrategy::Manual };
    let timed_out = VmShutdownTimedOut { vm, host, counter: 15, purpose: ShutdownPurpose::Halt, timeout_ms: 600_000 };
    [VmShutdownConfigured { vm, options }.into(), timed_out.into()]
}

/// An HA guest that is up.
fn running(run_strategy: RunStrategy) -> (Cluster, VmId) {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::define_ha("web", 1, 64)).unwrap();
    let vm = cluster.vm("web");
    cluster.root(set_strategy(vm, run_strategy)).unwrap();
    cluster.start("web").unwrap();
    let permit = cluster.permit("web");
    let report = cluster.report(permit.host);
    let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
    cluster.submit(Actor::Host(permit.host), permit.host, up).unwrap();
    (cluster, vm)
}

fn set_strategy(vm: VmId, run_strategy: RunStrategy) -> Command {
    Command::VmChange { vm, change: VmChange { run_strategy: Some(run_strategy), ..Default::default() } }
}

fn stop(vm: VmId) -> Command {
    Command::VmStop { vm, mode: StopMode::Shutdown }
}

fn web(cluster: &Cluster) -> &Vm {
    cluster.fold.state.vms.get(&cluster.vm("web")).unwrap()
}

fn outcome(cluster: &Cluster) -> (VmStatus, RunStrategy) {
    (cluster.status("web"), web(cluster).run_strategy)
}

fn report_timeout(cluster: &mut Cluster, desired_at: Seq) -> Result<CommandResponse, Rejection> {
    let (vm, permit) = (cluster.vm("web"), cluster.permit("web"));
    let (report, epoch) = (cluster.report(permit.host), permit.epoch);
    let command = Command::ReportVmShutdownTimeout { report, vm, epoch, desired_at, timeout_ms: HOST_TIMEOUT_MS };
    cluster.submit(Actor::Host(permit.host), permit.host, command)
}

fn time_out(cluster: &mut Cluster) {
    let desired_at = web(cluster).desired_at;
    report_timeout(cluster, desired_at).unwrap();
}

fn fail(cluster: &mut Cluster, request: Command) {
    cluster.root(request).unwrap();
    time_out(cluster);
}

fn timeout_ms(cluster: &Cluster) -> u64 {
    cluster.fold.state.shutdown_timeout_ms(cluster.vm("web"), web(cluster), HOST_TIMEOUT_MS)
}

#[test]
fn a_failed_shutdown_restores_the_run_strategy_and_still_completes_late() {
    use RunStrategy::{Always, Halted, Manual};
    use VmStatus::{Down, WaitForLaunch};
    type Request = fn(VmId) -> Command;
    let halt: Request = |vm| set_strategy(vm, Halted);
    let reboot: Request = |vm| InventoryCommand::VmReboot { vm }.into();
    let timed_stop: Request = |vm| Command::VmShutdown { vm, reboot: false, timeout_s: 5 };
    for (before, request, late) in [
        (Manual, stop as Request, (Down, Manual)),
        (Always, stop, (Down, Halted)),
        (Always, timed_stop, (Down, Halted)),
        (Manual, halt, (Down, Halted)),
        (Always, halt, (Down, Halted)),
        (Manual, reboot, (WaitForLaunch, Manual)),
        (Always, reboot, (WaitForLaunch, Always)),
    ] {
        let (mut cluster, vm) = running(before);
        fail(&mut cluster, request(vm));
        assert_eq!(outcome(&cluster), (VmStatus::Up, before), "{:?}", request(vm));
        cluster.exit("web", ExitReason::GuestPoweredOff);
        assert_eq!(outcome(&cluster), late, "{:?}", request(vm));
        assert!(cluster.fold.state.restart_backoffs.is_empty(), "a late shutdown is no crash");
    }
}

#[test]
fn ha_restarts_a_guest_whose_stop_has_failed() {
    for is_host_failure in [false, true] {
        let (mut cluster, vm) = running(RunStrategy::Manual);
        fail(&mut cluster, stop(vm));
        match is_host_failure {
            true => drop(cluster.reboot(cluster.permit("web").host, boot(99)).unwrap()),
            false => cluster.exit("web", ExitReason::GuestFault),
        }
        assert_eq!(cluster.status("web"), VmStatus::WaitForLaunch);
    }
}

#[test]
fn a_failed_stop_expires_and_a_start_withdraws_it() {
    for is_withdrawn in [false, true] {
        let (mut cluster, vm) = running(RunStrategy::Always);
        fail(&mut cluster, stop(vm));
        match is_withdrawn {
            true => drop(cluster.start("web").unwrap()),
            false => cluster.clock_ms += FailedShutdown::LATE_COMPLETION_MS,
        }
        cluster.exit("web", ExitReason::GuestPoweredOff);
        assert_eq!(outcome(&cluster), (VmStatus::WaitForLaunch, RunStrategy::Always));
    }
}

#[test]
fn a_late_completion_keeps_a_run_strategy_that_was_set_after_the_failure() {
    for (before, after, status) in [
        (RunStrategy::Always, RunStrategy::Manual, VmStatus::Down),
        (RunStrategy::Manual, RunStrategy::Always, VmStatus::WaitForLaunch),
    ] {
        let (mut cluster, vm) = running(before);
        fail(&mut cluster, stop(vm));
        cluster.root(set_strategy(vm, after)).unwrap();
        cluster.exit("web", ExitReason::GuestPoweredOff);
        assert_eq!(outcome(&cluster), (status, after));
    }
}

#[test]
fn no_reset_or_pause_interrupts_a_slow_shutdown() {
    let (mut cluster, vm) = running(RunStrategy::Manual);
    cluster.root(Command::VmReset { vm }).unwrap();
    cluster.root(Command::VmPause { vm, paused: true }).unwrap();
    fail(&mut cluster, stop(vm));
    assert_eq!(web(&cluster).reset_at, None);
    assert!(!cluster.fold.state.pauses.get(&vm).is_some_and(|pause| pause.is_requested));

    let permit = cluster.permit("web");
    let probe_failure = Command::VmProbeFailed { vm, epoch: permit.epoch, detail: "no response".to_owned() };
    let result = cluster.submit(Actor::Host(permit.host), permit.host, probe_failure.clone());
    assert_eq!(result, Err(Rejection::StaleReport));
    cluster.clock_ms += FailedShutdown::LATE_COMPLETION_MS;
    cluster.submit(Actor::Host(permit.host), permit.host, probe_failure).unwrap();
    assert!(web(&cluster).reset_at.is_some());
}

#[test]
fn a_timeout_does_not_undo_a_later_request() {
    let (mut cluster, vm) = running(RunStrategy::Manual);
    let first = cluster.root(stop(vm)).unwrap().seq;
    let second = cluster.root(Command::VmShutdown { vm, reboot: false, timeout_s: 600 }).unwrap().seq;
    assert_eq!(report_timeout(&mut cluster, first), Err(Rejection::StaleReport));
    let forced = cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).unwrap().seq;
    for desired_at in [second, forced] {
        assert_eq!(report_timeout(&mut cluster, desired_at), Err(Rejection::StaleReport));
    }
}

#[test]
fn the_longest_requested_timeout_applies_until_the_shutdown_ends() {
    let (mut cluster, vm) = running(RunStrategy::Manual);
    for timeout_s in [600, 5] {
        cluster.root(Command::VmShutdown { vm, reboot: true, timeout_s }).unwrap();
        assert_eq!((timeout_ms(&cluster), cluster.fold.state.reboots.len()), (600_000, 1));
    }
    cluster.root(stop(vm)).unwrap();
    assert_eq!((timeout_ms(&cluster), cluster.fold.state.reboots.len()), (600_000, 0));
    time_out(&mut cluster);
    cluster.root(stop(vm)).unwrap();
    assert_eq!(timeout_ms(&cluster), HOST_TIMEOUT_MS);
}

#[test]
fn a_guest_that_is_late_for_a_maintenance_restarts() {
    let (mut cluster, vm) = running(RunStrategy::Manual);
    let scheduling = VmSchedulingChange { eviction: Some(Eviction::Restart), ..Default::default() };
    let subject = VmSubject::Change { vm, change: Default::default() };
    cluster.root(Command::VmSchedule { subject, scheduling }).unwrap();
    let host = cluster.permit("web").host;
    for _ in 0..2 {
        cluster.root(Command::HostMaintenance { host }).unwrap();
        assert_eq!((cluster.fold.state.has_evacuation_timed_out(vm), timeout_ms(&cluster)), (false, 600_000));
        time_out(&mut cluster);
        assert!(cluster.fold.state.has_evacuation_timed_out(vm));
        cluster.root(Command::HostActivate { host }).unwrap();
    }
    cluster.exit("web", ExitReason::GuestPoweredOff);
    assert_eq!(cluster.status("web"), VmStatus::WaitForLaunch);
}
