//! Tests of guests that are paused by a user or by a disk error.

use statemachine::state::{Disk, OnError};

use super::*;

fn set_status(agent: &mut Agent, vm: VmId, status: GuestStatus) {
    agent.guests.get_mut(&vm).unwrap().phase = Phase::Alive { status, quiesced: false };
}

/// The orders in each second of a minute, none of which has any effect.
fn orders_of_a_minute(agent: &mut Agent) -> Vec<(u64, VmmCommand)> {
    let start = agent.now;
    let mut log = Vec::new();
    for second in 0..60 {
        agent.now = start.plus_ms(second * 1_000);
        log.extend(agent.execute_orders().into_iter().map(|order| (second, order)));
    }
    log
}

#[test]
fn a_guest_follows_the_last_pause_or_resume_command() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmPause { vm, paused: true });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::Pause]);
    assert_eq!(agent.orders(), [], "waits for the VMM's status");
    set_status(&mut agent, vm, GuestStatus::PausedUser);
    agent.now = agent.now.plus_ms(10_000);
    assert_eq!(agent.orders(), []);
    let requested_at = agent.site.run_as_root(Command::VmPause { vm, paused: false }).seq;
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::Resume { requested_at }]);
    set_status(&mut agent, vm, GuestStatus::Up);
    agent.now = agent.now.plus_ms(10_000);
    assert_eq!(agent.orders(), []);
}

#[test]
fn a_guest_that_its_panic_policy_paused_waits_for_a_resume_command() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    set_status(&mut agent, vm, GuestStatus::PausedUser);
    agent.guests.get_mut(&vm).unwrap().is_paused_by_policy = true;
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let report_command = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::PausedUser };
    agent.site.expect_accepted(Actor::Host(agent.host()), report_command);
    agent.catch_up();
    assert_eq!(orders_of_a_minute(&mut agent), []);
    let requested_at = agent.site.run_as_root(Command::VmPause { vm, paused: false }).seq;
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::Resume { requested_at }]);
}

#[test]
fn a_paused_guest_is_resumed_to_shut_down() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    let requested_at = agent.site.run_as_root(Command::VmPause { vm, paused: true }).seq;
    set_status(&mut agent, vm, GuestStatus::PausedUser);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::PowerButton, VmmCommand::Resume { requested_at }]);
}

#[test]
fn a_disk_error_is_retried_with_backoff() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    set_status(&mut agent, vm, GuestStatus::PausedIo);
    let tries: Vec<u64> = orders_of_a_minute(&mut agent).into_iter().map(|(second, _)| second).collect();
    assert_eq!(tries, [0, 2, 6, 14, 30]);
}

#[test]
fn a_resume_command_bypasses_the_backoff() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    set_status(&mut agent, vm, GuestStatus::PausedIo);
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let report_command = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::PausedIo };
    agent.site.expect_accepted(Actor::Host(agent.host()), report_command);
    agent.catch_up();
    orders_of_a_minute(&mut agent);
    for _ in 0..2 {
        assert_eq!(agent.orders(), []);
        let requested_at = agent.site.run_as_root(Command::VmPause { vm, paused: false }).seq;
        agent.catch_up();
        assert_eq!(agent.execute_orders(), [VmmCommand::Resume { requested_at }]);
    }
}

#[test]
fn a_guest_that_a_user_paused_is_not_retried() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmPause { vm, paused: true });
    set_status(&mut agent, vm, GuestStatus::PausedIo);
    agent.catch_up();
    assert_eq!(orders_of_a_minute(&mut agent), []);
}

#[test]
fn a_disk_error_and_its_recovery_are_reported() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    let fault = DiskFault { disk: "root".to_owned(), message: "no space".to_owned(), no_space: true };
    agent.guests.get_mut(&vm).unwrap().fault = Some(fault.clone());
    let news = |agent: &Agent| {
        let fault = |action| match action {
            Action::Report { report: GuestReport::DiskFault(fault), .. } => Some(fault),
            _ => None,
        };
        agent.plan().into_iter().filter_map(fault).collect::<Vec<_>>()
    };
    assert_eq!(news(&agent), [Some(fault.clone())]);
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let report_command = Command::ReportVmDiskFault { report, vm, epoch, fault: Some(fault) };
    agent.site.expect_accepted(Actor::Host(agent.host()), report_command);
    agent.catch_up();
    assert_eq!(news(&agent), []);
    agent.guests.get_mut(&vm).unwrap().fault = None;
    assert_eq!(news(&agent), [None]);
}

/// A guest that the log lists as paused by an error of a disk with this policy.
fn paused_with_policy(policy: OnError) -> (Agent, VmId) {
    let mut agent = Agent::new();
    let mut spec = spec(ReleaseClass::Operator);
    spec.disks = vec![Disk { on_error: policy, ..Disk::raw("root", "/srv/root") }];
    let vm = agent.site.define("web", spec);
    let epoch = agent.site.start(vm, agent.host());
    let mut guest = Guest::launching(epoch, ReleaseClass::Operator);
    guest.phase = Phase::Alive { status: GuestStatus::PausedIo, quiesced: false };
    guest.fault = Some(DiskFault { disk: "root".to_owned(), message: "I/O error".to_owned(), no_space: false });
    agent.guests.insert(vm, guest);
    agent.marked.insert((vm, epoch));
    let report = statemachine::command::ReportId { host: agent.host(), boot: boot(2), counter: 1_000 };
    let report_command = Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::PausedIo };
    agent.site.expect_accepted(Actor::Host(agent.host()), report_command);
    agent.catch_up();
    (agent, vm)
}

#[test]
fn leave_paused_retries_once_per_resume_command() {
    let (mut agent, vm) = paused_with_policy(OnError::LeavePaused);
    assert_eq!(orders_of_a_minute(&mut agent), []);
    let requested_at = agent.site.run_as_root(Command::VmPause { vm, paused: false }).seq;
    agent.catch_up();
    assert_eq!(orders_of_a_minute(&mut agent), [(0, VmmCommand::Resume { requested_at })]);
}

#[test]
fn the_kill_policy_applies_after_eighty_seconds() {
    let (mut agent, vm) = paused_with_policy(OnError::Kill);
    let tries: Vec<u64> = orders_of_a_minute(&mut agent).into_iter().map(|(second, _)| second).collect();
    assert_eq!(tries, [0, 2, 6, 14, 30]);
    agent.now = agent.now.plus_ms(21_000);
    assert_eq!(agent.execute_orders(), [VmmCommand::Kill]);
    assert_eq!(agent.orders(), [], "the kill takes a moment");
    let lost = GuestExit { reason: ExitReason::Lost, detail: "the VMM exited without a report".to_owned() };
    agent.guests.get_mut(&vm).unwrap().phase = Phase::Exited(lost);
    let detail = agent.plan().into_iter().find_map(|action| match action {
        Action::Report { report: GuestReport::Exited(ended), .. } => Some(ended.detail),
        _ => None,
    });
    assert_eq!(detail.as_deref(), Some("disk root failed for too long: I/O error"));
}
