use statemachine::command::{ReportId, VmSchedulingChange, VmSubject};
use statemachine::state::Eviction;

use super::*;

const BUTTON: VmmCommand = VmmCommand::PowerButton;

/// What happened while a guest ignored its power button, with the second of each.
#[derive(Debug, Default, PartialEq)]
struct Timeline {
    orders: Vec<(u64, VmmCommand)>,
    timeouts: Vec<u64>,
}

fn run_for(agent: &mut Agent, seconds: u64) -> Timeline {
    let mut timeline = Timeline::default();
    for second in 0..seconds {
        agent.catch_up();
        for action in agent.plan() {
            match action {
                Action::Report { vm, epoch, report: GuestReport::ShutdownTimeout { desired_at, timeout_ms } } => {
                    let report = ReportId { host: agent.host(), boot: boot(2), counter: agent.now.as_ns() };
                    let command = Command::ReportVmShutdownTimeout { report, vm, epoch, desired_at, timeout_ms };
                    agent.site.expect_accepted(Actor::Host(agent.host()), command);
                    timeline.timeouts.push(second);
                }
                Action::CancelShutdown { vm } => agent.guests.get_mut(&vm).unwrap().cancel_shutdown(),
                _ => {}
            }
        }
        timeline.orders.extend(agent.execute_orders().into_iter().map(|order| (second, order)));
        agent.now = agent.now.plus_ms(1_000);
    }
    timeline
}

fn presses(seconds: &[u64]) -> Vec<(u64, VmmCommand)> {
    seconds.iter().map(|second| (*second, BUTTON)).collect()
}

#[test]
fn a_shutdown_fails_at_its_timeout_and_never_becomes_a_power_off() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    assert_eq!(run_for(&mut agent, 200), Timeline { orders: presses(&[0, 10, 20, 40]), timeouts: vec![60] });
    agent.site.run_as_root(Command::VmShutdown { vm, reboot: false, timeout_s: 100 });
    assert_eq!(run_for(&mut agent, 200), Timeline { orders: presses(&[0, 10, 20, 40, 80]), timeouts: vec![100] });
}

#[test]
fn a_guest_keeps_running_while_the_log_cannot_record_the_timeout() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    agent.catch_up();
    agent.fold.state.site.as_mut().unwrap().feature_level = 13;
    assert_eq!(agent.execute_orders(), [BUTTON]);
    agent.now = agent.now.plus_ms(3_600_000);
    let is_status = |action: &Action| matches!(action, Action::Report { report: GuestReport::Status(_), .. });
    assert!(agent.plan().iter().all(is_status), "{:?}", agent.plan());
}

#[test]
fn each_maintenance_presses_the_button_anew_and_forces_nothing() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    let scheduling = VmSchedulingChange { eviction: Some(Eviction::Restart), ..Default::default() };
    let subject = VmSubject::Change { vm, change: Default::default() };
    agent.site.run_as_root(Command::VmSchedule { subject, scheduling });
    let host = agent.host();
    let report = ReportId { host, boot: boot(2), counter: 1_000 };
    let up = Command::ReportVmStatus { report, vm, epoch: agent.guests[&vm].epoch, status: GuestStatus::Up };
    agent.site.expect_accepted(Actor::Host(host), up);
    for _ in 0..2 {
        agent.site.run_as_root(Command::HostMaintenance { host });
        let expected = Timeline { orders: presses(&[0, 10, 20, 40, 80, 160, 320]), timeouts: vec![600] };
        assert_eq!(run_for(&mut agent, 700), expected);
        agent.site.run_as_root(Command::HostActivate { host });
        assert_eq!(run_for(&mut agent, 1), Timeline::default());
    }
}

#[test]
fn a_host_shutdown_escalates_from_the_button_to_a_power_off_to_a_kill() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmShutdown { vm, reboot: false, timeout_s: 600 });
    run_for(&mut agent, 100);
    agent.going_down.insert(vm);
    let mut orders = presses(&[0, 10, 20, 40]);
    orders.extend([(60, VmmCommand::PowerOff), (75, VmmCommand::Kill), (90, VmmCommand::Kill)]);
    assert_eq!(run_for(&mut agent, 100), Timeline { orders, timeouts: Vec::new() });

    let exit = |detail: &str| GuestExit { reason: ExitReason::PoweredOff, detail: detail.to_owned() };
    agent.guests.get_mut(&vm).unwrap().phase = Phase::Exited(exit(""));
    let report = GuestReport::Exited(exit("it did not shut down in time for the shutdown of its host"));
    assert_eq!(agent.plan(), [Action::Report { vm, epoch, report }]);
}
