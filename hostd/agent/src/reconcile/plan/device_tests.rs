//! Tests of hot plug and unplug.

use statemachine::command::{VmChange, VmSpecChange};
use statemachine::state::{DeviceReport, Devices, Disk, MachineType, VmSpec};
use vmm_control::DeviceState;

use super::*;

/// A running guest with a pending hot plug of `data`. Its VMM has no devices yet.
fn with_data_coming() -> (Agent, VmId) {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    let plug = Devices { disks: vec![Disk::raw("data", "/srv/data")], nics: Vec::new() };
    change(&mut agent, vm, VmSpecChange { plug, ..VmSpecChange::default() });
    set_status(&mut agent, vm, &[]);
    (agent, vm)
}

fn change(agent: &mut Agent, vm: VmId, spec: VmSpecChange) {
    agent.site.run_as_root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    agent.catch_up();
}

fn unplug(agent: &mut Agent, vm: VmId) {
    change(agent, vm, VmSpecChange { unplug: vec!["data".to_owned()], ..VmSpecChange::default() });
}

fn guest(agent: &mut Agent, vm: VmId) -> &mut Guest {
    agent.guests.get_mut(&vm).unwrap()
}

fn set_status(agent: &mut Agent, vm: VmId, devices: &[DeviceState]) {
    guest(agent, vm).observe_devices(devices.iter().map(|state| ("data".to_owned(), *state)).collect());
}

#[derive(Debug, PartialEq)]
enum DeviceAction {
    Plug,
    Unplug,
    Report(DeviceReport),
}

/// The planned steps for `data`, which are recorded as started.
fn steps(agent: &mut Agent) -> Vec<DeviceAction> {
    let now = agent.now;
    let mut steps = Vec::new();
    for action in agent.plan() {
        match action {
            Action::Plug { vm, device, .. } => {
                guest(agent, vm).begin_plug(device.id(), now);
                steps.push(DeviceAction::Plug);
            }
            Action::Resize { vm, id, .. } => {
                guest(agent, vm).begin_plug(&id, now);
                steps.push(DeviceAction::Plug);
            }
            Action::Unplug { vm, device, .. } => {
                guest(agent, vm).record_device_attempt(&device, now);
                steps.push(DeviceAction::Unplug);
            }
            Action::Report { report: GuestReport::Device(_, report), .. } => steps.push(DeviceAction::Report(report)),
            _ => {}
        }
    }
    steps
}

fn later(agent: &mut Agent, ms: u64) {
    agent.now = agent.now.plus_ms(ms);
}

#[test]
fn a_device_is_plugged_once_and_reported_when_present() {
    let (mut agent, vm) = with_data_coming();
    assert_eq!(steps(&mut agent), [DeviceAction::Plug]);
    later(&mut agent, 60_000);
    assert_eq!(steps(&mut agent), [], "the VMM has not responded");
    guest(&mut agent, vm).finish_plug("data", None);
    set_status(&mut agent, vm, &[]);
    assert_eq!(steps(&mut agent), [], "that status may predate the response");
    set_status(&mut agent, vm, &[DeviceState::Plugging]);
    assert_eq!(steps(&mut agent), []);
    set_status(&mut agent, vm, &[DeviceState::Present]);
    assert_eq!(steps(&mut agent), [DeviceAction::Report(DeviceReport::Plugged)]);
}

#[test]
fn a_failed_hot_plug_is_retried_with_backoff() {
    let (mut agent, vm) = with_data_coming();
    let why = || "no such file".to_owned();
    let mut tried = Vec::new();
    for second in 0..40 {
        let planned = steps(&mut agent);
        if planned.contains(&DeviceAction::Plug) {
            tried.push(second);
            guest(&mut agent, vm).finish_plug("data", Some(why()));
            set_status(&mut agent, vm, &[]);
            set_status(&mut agent, vm, &[]);
            assert_eq!(steps(&mut agent), [DeviceAction::Report(DeviceReport::NotPlugged(why()))]);
        }
        later(&mut agent, 1_000);
    }
    assert_eq!(tried, [0, 2, 6, 14, 30]);
}

#[test]
fn an_unplug_is_retried_until_the_device_is_closed() {
    let (mut agent, vm) = with_data_coming();
    unplug(&mut agent, vm);
    set_status(&mut agent, vm, &[DeviceState::Present]);
    assert_eq!(steps(&mut agent), [DeviceAction::Unplug]);
    set_status(&mut agent, vm, &[DeviceState::Unplugging]);
    later(&mut agent, 1_000);
    assert_eq!(steps(&mut agent), []);
    later(&mut agent, 1_000);
    assert_eq!(steps(&mut agent), [DeviceAction::Unplug]);
    guest(&mut agent, vm).device_errors.insert("data".to_owned(), "in use".to_owned());
    assert_eq!(steps(&mut agent), [DeviceAction::Report(DeviceReport::NotUnplugged("in use".to_owned()))]);
    set_status(&mut agent, vm, &[]);
    let now = agent.now;
    guest(&mut agent, vm).begin_file_handover("data", now);
    assert_eq!(steps(&mut agent), [], "its files are being opened for the guest (S2)");
    guest(&mut agent, vm).file_handovers.clear();
    assert_eq!(steps(&mut agent), [DeviceAction::Report(DeviceReport::Unplugged)]);
}

#[test]
fn a_disk_that_may_still_be_opened_is_not_reported_as_unplugged() {
    // S2: once it is reported as unplugged, another guest may use the disk.
    let (mut agent, vm) = with_data_coming();
    assert_eq!(steps(&mut agent), [DeviceAction::Plug]);
    unplug(&mut agent, vm);
    set_status(&mut agent, vm, &[]);
    assert_eq!(steps(&mut agent), [], "the request is in flight");
    guest(&mut agent, vm).finish_plug("data", None);
    assert_eq!(steps(&mut agent), [], "the earlier status is stale");
    set_status(&mut agent, vm, &[]);
    assert_eq!(steps(&mut agent), [], "this status may predate the response");
    set_status(&mut agent, vm, &[DeviceState::Present]);
    later(&mut agent, 2_000);
    assert_eq!(steps(&mut agent), [DeviceAction::Unplug]);

    guest(&mut agent, vm).devices = None;
    assert_eq!(steps(&mut agent), [], "without a status, the VMM may have any device");
}

#[test]
fn replugging_a_device_resets_its_retry_state() {
    let (mut agent, vm) = with_data_coming();
    unplug(&mut agent, vm);
    set_status(&mut agent, vm, &[DeviceState::Present]);
    assert_eq!(steps(&mut agent), [DeviceAction::Unplug]);
    guest(&mut agent, vm).device_errors.insert("data".to_owned(), "in use".to_owned());
    set_status(&mut agent, vm, &[DeviceState::Unplugging]);
    set_status(&mut agent, vm, &[]);
    let host = agent.host();
    let epoch = guest(&mut agent, vm).epoch;
    let report = agent.site.report_id(host, boot(2));
    let command = Command::ReportVmDevice {
        report,
        vm,
        epoch,
        device: "data".to_owned(),
        device_report: DeviceReport::Unplugged,
    };
    agent.site.expect_accepted(Actor::Host(host), command);
    let plug = Devices { disks: vec![Disk::raw("data", "/srv/data")], nics: Vec::new() };
    change(&mut agent, vm, VmSpecChange { plug, ..VmSpecChange::default() });
    assert_eq!(steps(&mut agent), [DeviceAction::Plug], "immediately, and without the earlier unplug error");
}

#[test]
fn no_hot_plug_during_a_migration_or_shutdown() {
    let (mut agent, vm) = with_data_coming();
    agent.site.report_status(vm, agent.host(), GuestStatus::Up);
    agent.site.run_as_root(Command::VmMigrate { vm, host: None });
    agent.catch_up();
    assert_eq!(steps(&mut agent), []);
    agent.site.run_as_root(Command::VmCancelMigration { vm });
    agent.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    agent.catch_up();
    assert_eq!(steps(&mut agent), []);
}

#[test]
fn a_memory_target_is_sent_once_and_repeated_after_a_failure() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.run_as_root(Command::VmMemory { vm, mib: 64 });
    agent.catch_up();
    assert_eq!(agent.orders(), [], "the guest already has that size");
    let bigger = statemachine::state::VmSpec { memory_mib: 512, ..spec(ReleaseClass::Operator) };
    let big = agent.site.define("big", bigger);
    let epoch = agent.site.start(big, agent.host());
    let mut guest = Guest::launching(epoch, ReleaseClass::Operator);
    guest.phase = Phase::Alive { status: GuestStatus::Up, quiesced: false };
    agent.guests.insert(big, guest);
    agent.site.run_as_root(Command::VmMemory { vm: big, mib: 128 });
    agent.catch_up();
    assert_eq!(agent.execute_orders(), [VmmCommand::SetBalloon { mib: 128 }]);
    assert_eq!(agent.orders(), []);
    agent.guests.get_mut(&big).unwrap().balloon_target_mib = None;
    assert_eq!(agent.orders(), [VmmCommand::SetBalloon { mib: 128 }]);
}

#[test]
fn a_link_is_set_until_the_vmm_reports_it() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    let plug = Devices { disks: Vec::new(), nics: vec![statemachine::state::Nic::new("lan", "br0")] };
    change(&mut agent, vm, VmSpecChange { plug, ..VmSpecChange::default() });
    agent.site.run_as_root(Command::VmLink { vm, nic: "lan".to_owned(), is_up: false });
    agent.catch_up();
    let requests_after = |agent: &mut Agent, is_up: bool, elapsed_ms: u64| {
        agent.now = agent.now.plus_ms(elapsed_ms);
        guest(agent, vm).observe_links(&[("lan".to_owned(), is_up)].into());
        let is_request = |action: &&Action| matches!(action, Action::SetLink { is_up: false, .. });
        let (requests, now) = (agent.plan().iter().filter(is_request).count(), agent.now);
        (0..requests).for_each(|_| guest(agent, vm).record_link_attempt("lan", now));
        requests
    };
    let statuses = [(true, 0), (true, 100), (true, 2000), (false, 9000), (true, 0)];
    assert_eq!(statuses.map(|(is_up, elapsed_ms)| requests_after(&mut agent, is_up, elapsed_ms)), [1, 0, 1, 0, 1]);
}

#[test]
fn resizes_run_one_at_a_time_until_the_vmm_reports_the_size_of_the_permit() {
    let mut agent = Agent::new();
    let (machine, cdroms) = (MachineType::QBios3, vec![String::new()]);
    let spec = VmSpec { machine, cdroms, vcpus: 1, memory_mib: 128, max_memory_mib: 512, ..VmSpec::default() };
    let vm = agent.site.define("web", spec);
    let epoch = agent.site.start(vm, agent.host());
    let phase = Phase::Alive { status: GuestStatus::Up, quiesced: false };
    let adopted = Guest { phase, ..Guest::launching(epoch, ReleaseClass::Operator) };
    agent.guests.insert(vm, adopted.clone());
    let memory = |mib| VmSpecChange { memory_mib: Some(mib), ..VmSpecChange::default() };
    // The first status after a response is ignored.
    let steps_at = |agent: &mut Agent, mib| {
        (0..2).for_each(|_| guest(agent, vm).observe_devices([(VmSpec::size_id(1, mib), DeviceState::Present)].into()));
        steps(agent)
    };
    agent.site.run_as_root(Command::VmMemory { vm, mib: 100 });
    change(&mut agent, vm, memory(256));
    assert_eq!(steps_at(&mut agent, 128), [DeviceAction::Plug]);
    assert_eq!(agent.orders(), [], "the balloon target exceeds the memory of the VMM");
    change(&mut agent, vm, memory(384));
    assert_eq!(steps_at(&mut agent, 128), []);
    guest(&mut agent, vm).finish_plug("1vCPU-256MiB", None);
    assert_eq!(steps_at(&mut agent, 256), [DeviceAction::Plug]);
    guest(&mut agent, vm).finish_plug("1vCPU-384MiB", Some("ENOMEM".to_owned()));
    assert_eq!(steps_at(&mut agent, 256), [DeviceAction::Report(DeviceReport::NotPlugged("ENOMEM".to_owned()))]);

    agent.guests.insert(vm, adopted);
    assert_eq!(steps_at(&mut agent, 256), [DeviceAction::Plug], "after a restart of hostd");
    guest(&mut agent, vm).finish_plug("1vCPU-384MiB", None);
    assert_eq!(steps_at(&mut agent, 384), [DeviceAction::Report(DeviceReport::Plugged)]);

    change(&mut agent, vm, memory(512));
    assert_eq!(steps_at(&mut agent, 384), [DeviceAction::Plug]);
    change(&mut agent, vm, memory(384));
    assert_eq!(steps_at(&mut agent, 384), [], "the reverted resize may still succeed");
    guest(&mut agent, vm).finish_plug("1vCPU-512MiB", None);
    assert_eq!(steps_at(&mut agent, 384), [DeviceAction::Report(DeviceReport::Plugged)]);
}
