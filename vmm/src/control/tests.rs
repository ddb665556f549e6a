//! Tests of control requests, mainly for a guest paused by an I/O error, a panic or its watchdog. They need no socket
//! and no KVM.

use serde_json::Value;
use vmm_control::{DiskConfig, DiskFault, OnPanic, PanicKind, SaveState, WatchdogAction};

use super::*;
use crate::devices::block::DiskFaults;
use crate::incident::{PanicSink, WatchdogSink};
use crate::lease::quiesce::DiskGate;
use crate::machine::device_manager::OpenFiles;
use crate::machine::open_device::DeviceOpener;
use crate::sync::locked;

struct Fixture {
    control: Arc<Control>,
    gate: Arc<RunGate>,
    io_stop: Arc<IoErrorPause>,
    incidents: Arc<Incidents>,
    _dir: tempfile::TempDir,
}

fn control() -> Fixture {
    control_with(|_| {})
}

fn control_with(configure: impl FnOnce(&mut VmmConfig)) -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({
        "vm": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d",
        "name": "web1",
        "epoch": 41,
        "machine": "q-direct-1",
        "vcpus": 1,
        "memory_bytes": 32u64 << 20,
        "kernel": "/vmlinuz",
        "identity": {"uuid": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d"},
        "release": "operator",
        "started_marker": "/started",
        "run_dir": "/run",
    });
    let mut config = VmmConfig::parse(config.to_string().as_bytes()).unwrap();
    configure(&mut config);
    let console = ConsoleHub::with_log(&dir.path().join("console.log")).unwrap();
    let gate = RunGate::new();
    let (endings, _) = EndReasonSender::new(Arc::clone(&gate));
    let agent = crate::agent_channel::AgentChannel::new().unwrap();
    let control = Control::new(&config, console, agent, Arc::clone(&endings)).unwrap();
    let incidents = {
        let control = Arc::clone(&control);
        let listener = Box::new(move |incident| control.notify(crate::process::incident_notice(incident)));
        Incidents::new(OnPanic::Pause, WatchdogAction::Pause, Arc::clone(&gate), endings, listener)
    };
    let io_stop = {
        let control = Arc::clone(&control);
        let listener = move || control.notify(Notice::Paused { reason: PauseReason::IoError, quiesced: false });
        IoErrorPause::new(Arc::clone(&gate), Box::new(listener))
    };
    let lease = Lease::new(41, None, Arc::clone(&gate), DiskGate::new(), Box::new(|_| {})).unwrap();
    let host = DeviceOpener {
        gate: Arc::clone(&gate),
        lease: Arc::clone(&lease),
        open_block_device: DeviceOpener::disk_opener(DiskGate::new(), Arc::clone(&io_stop) as _),
        opens_paths: true,
        variables: None,
        notify: Arc::new(|_| {}),
    };
    let devices = DeviceManager::new(&config, Vec::new(), OpenFiles::new(), host).unwrap();
    control.set_running(RuntimeHandles {
        lease,
        gate: Arc::clone(&gate),
        io_stop: Arc::clone(&io_stop),
        guest_incidents: Arc::clone(&incidents),
        boot_time: BootTime::new(Instant::now()),
        exits: Arc::default(),
        saves: SaveManager::new(Arc::clone(&gate), DiskGate::new()),
        incoming: None,
        devices,
        cdroms: Arc::default(),
        display: None,
    });
    Fixture { control, gate, io_stop, incidents, _dir: dir }
}

impl Fixture {
    fn request(&self, call: Call) -> Value {
        match self.control.handle_request(Request { id: 1, call: call.clone() }, Vec::new()) {
            Response::Reply(reply) => reply.result.unwrap(),
            _ => panic!("expected a plain reply to {call:?}"),
        }
    }

    fn status(&self) -> Status {
        serde_json::from_value(self.request(Call::Status)).unwrap()
    }
}

impl Fixture {
    fn error_code(&self, call: Call) -> ErrorCode {
        match self.control.handle_request(Request { id: 1, call: call.clone() }, Vec::new()) {
            Response::Reply(reply) => reply.error.unwrap().code,
            _ => panic!("expected a plain reply to {call:?}"),
        }
    }
}

#[test]
fn a_usb_device_prevents_a_save_and_is_detached_when_the_lease_expires() {
    use crate::devices::usb::host::{Speed, fake::FakeDevice};

    let attach = || Call::AttachUsb { port: 1, name: "stick".to_owned() };
    assert_eq!(control().error_code(attach()), ErrorCode::NotFound);
    let fixture = control_with(|config| {
        (config.machine, config.tablet, config.kernel) = (vmm_control::MachineType::QBios3, true, Default::default());
        config.firmware = serde_json::from_value(json!({"code": "/bios.bin"})).unwrap();
    });
    assert_eq!(fixture.error_code(attach()), ErrorCode::BadRequest);
    let RuntimeHandles { devices, lease, .. } = fixture.control.running.get().unwrap();
    devices.usb().unwrap().attach(1, "stick", &mut Some(FakeDevice::new(Speed::High)), || true).unwrap();
    assert_eq!(fixture.status().usb_devices[0].name, "stick");
    assert!(fixture.control.begin_save(None, None).err().unwrap().1.contains("USB device stick"));

    lease::thread::start(Arc::clone(lease)).unwrap();
    let until = Instant::now() + crate::virtio::testing::TEST_TIMEOUT;
    while !fixture.status().quiesced {
        assert!(Instant::now() < until, "the guest was not quiesced");
        if lease.deadline_ns().is_none() {
            // Rejected if the deadline has passed meanwhile.
            let _ = lease.arm(41, crate::sys::boottime_ns() + 1_000_000);
        }
        std::thread::yield_now();
    }
    assert_eq!((fixture.status().usb_devices, fixture.error_code(attach())), (vec![], ErrorCode::InvalidState));
    lease.end();
}

#[test]
fn a_guest_is_not_resumed_while_it_is_being_saved() {
    let stopped = control();
    let running = stopped.control.running.get().unwrap();
    let session = running.saves.begin(None, None).unwrap();
    stopped.request(Call::Pause);
    let status = stopped.status();
    assert_eq!(status.run, RunState::Paused { reason: PauseReason::Saved });
    assert_eq!(status.saving.unwrap().state, SaveState::Saving);
    assert_eq!(stopped.error_code(Call::Resume), ErrorCode::InvalidState);
    assert!(
        stopped.gate.is_closed_for(StopReason::Saved) && stopped.gate.is_closed_for(StopReason::Requested),
        "a rejected request changes nothing"
    );

    drop(session);
    assert_eq!(stopped.status().saving.unwrap().state, SaveState::Failed);
    stopped.request(Call::Resume);
    let status = stopped.status();
    assert_eq!((status.run, status.saving), (RunState::Running, None));
}

#[test]
fn non_incoming_process_rejects_incoming_guest() {
    let stopped = control();
    let run = |deadline_ns| Call::Run { epoch: 42, deadline_ns, started_marker: "/started/42".into() };
    assert_eq!(stopped.error_code(run(None)), ErrorCode::InvalidState);
    assert_eq!(stopped.error_code(run(Some(u64::MAX))), ErrorCode::NoLease);
    assert_eq!(stopped.control.reserve_incoming().err().unwrap().0, ErrorCode::InvalidState);
    // Without a machine there is nothing to save.
    assert_eq!(stopped.control.begin_save(None, None).err().unwrap().0, ErrorCode::InvalidState);
    assert!(stopped.gate.is_open());
}

#[test]
fn io_error_is_reported_until_resume() {
    let stopped = control();
    let fault = DiskFault { disk: "root".into(), message: "write: no space".into(), no_space: true };
    stopped.io_stop.report_stop(fault.clone());
    stopped.request(Call::Pause);
    let status = stopped.status();
    assert_eq!(status.run, RunState::Paused { reason: PauseReason::IoError });
    assert_eq!(status.io_error, Some(fault));
    let notices: Vec<_> = locked(&stopped.control.notices).drain(..).collect();
    assert!(notices.contains(&Notice::Paused { reason: PauseReason::IoError, quiesced: false }));

    stopped.gate.close(StopReason::Lease);
    stopped.request(Call::Resume);
    assert!(stopped.gate.is_closed_for(StopReason::Lease) && !stopped.gate.is_closed_for(StopReason::IoError));
    assert!(locked(&stopped.control.notices).is_empty(), "the expired lease still pauses the guest");
    assert_eq!(stopped.status().io_error, None);
    stopped.gate.open(StopReason::Lease);
    assert_eq!(stopped.status().run, RunState::Running);
}

#[test]
fn panic_is_reported_and_resume_ends_its_pause() {
    let stopped = control();
    assert_eq!(stopped.status().panic, None);
    stopped.incidents.panicked(PanicKind::Panicked);
    let reason = PauseReason::GuestPanicked;
    let notices: Vec<_> = locked(&stopped.control.notices).drain(..).collect();
    let expected = [Notice::GuestPanicked { kind: PanicKind::Panicked }, Notice::Paused { reason, quiesced: false }];
    assert_eq!(notices, expected);
    let status = stopped.status();
    assert_eq!((status.run, status.panic, status.panics), (RunState::Paused { reason }, Some(PanicKind::Panicked), 1));

    // A requested pause is a second stop reason; `resume` clears both.
    stopped.request(Call::Pause);
    assert_eq!(stopped.status().run, RunState::Paused { reason });
    stopped.request(Call::Resume);
    assert_eq!((stopped.status().run, stopped.status().panic), (RunState::Running, Some(PanicKind::Panicked)));

    stopped.incidents.expired();
    let status = stopped.status();
    assert_eq!((status.run, status.watchdog_expired), (RunState::Paused { reason: PauseReason::Watchdog }, 1));
    assert_eq!(stopped.request(Call::Metrics)["watchdog_expired"], json!(1));
    stopped.request(Call::Resume);
    assert!(stopped.gate.is_open());
}

#[test]
fn a_guest_with_a_host_device_is_not_saved_or_ballooned() {
    let fixture = control();
    let passthrough = crate::devices::vfio::testing::VfioFixture::new().passthrough;
    fixture.control.running.get().unwrap().devices.passthrough.get_or_init(|| passthrough);
    for call in [
        Call::SaveAttach { migration: None, live: None },
        Call::ChannelKey { migration: 1 },
        Call::BalloonSet { bytes: 32 << 20 },
        Call::Unplug { id: "card".into(), force: true },
    ] {
        assert_eq!(fixture.error_code(call), ErrorCode::BadRequest);
    }
    assert_eq!(fixture.request(Call::Metrics)["pci_devices"]["card"]["resets"], 1);
}

#[test]
fn out_of_range_balloon_target_is_rejected() {
    let stopped = control();
    // Only the full size is valid: this guest is smaller than the minimum balloon target.
    assert_eq!(stopped.request(Call::BalloonSet { bytes: 32 << 20 }), json!({ "target_bytes": 32 << 20 }));
    for bytes in [0, (32 << 20) - 1, (32 << 20) + 1, u64::MAX] {
        let Response::Reply(reply) =
            stopped.control.handle_request(Request { id: 1, call: Call::BalloonSet { bytes } }, Vec::new())
        else {
            panic!("expected a plain reply");
        };
        assert_eq!(reply.error.unwrap().code, ErrorCode::BadRequest);
    }
}

#[test]
fn invalid_device_requests_return_errors() {
    let stopped = control();
    let nic = |id: &str| serde_json::from_value(json!({"id": id, "mac": "02:00:00:00:00:01"})).unwrap();
    let disk = DiskConfig { id: "data".into(), path: "relative".into(), ..DiskConfig::default() };
    for (call, code) in [
        (Call::PlugNic { config: Box::new(nic("lan")) }, ErrorCode::BadRequest),
        (Call::PlugDisk { config: Box::new(disk) }, ErrorCode::BadRequest),
        (Call::Unplug { id: "data".into(), force: true }, ErrorCode::NotFound),
        (Call::SetLink { nic: "lan".into(), up: true }, ErrorCode::NotFound),
    ] {
        let Response::Reply(reply) = stopped.control.handle_request(Request { id: 7, call: call.clone() }, Vec::new())
        else {
            panic!("expected a plain reply to {call:?}");
        };
        assert_eq!((reply.id, reply.error.unwrap().code), (7, code), "{call:?}");
    }
    assert!(stopped.status().devices.is_empty());
}

#[test]
fn unexpected_descriptor_is_closed() {
    let stopped = control();
    let (mut reader, writer) = std::io::pipe().unwrap();
    nix::fcntl::fcntl(&reader, nix::fcntl::FcntlArg::F_SETFL(nix::fcntl::OFlag::O_NONBLOCK)).unwrap();
    stopped.control.handle_request(Request { id: 1, call: Call::Status }, vec![writer.into()]);
    // EOF means that no copy of the write end is open.
    assert_eq!(std::io::Read::read(&mut reader, &mut [0]).unwrap(), 0);
}

#[test]
fn devices_stay_as_they_are_while_a_guest_is_saved() {
    let stopped = control();
    let disk = DiskConfig { id: "data".into(), path: "/data".into(), ..DiskConfig::default() };
    let calls = [
        Call::PlugDisk { config: Box::new(disk) },
        Call::Unplug { id: "data".into(), force: false },
        Call::SetLink { nic: "lan".into(), up: true },
        Call::BalloonSet { bytes: 32 << 20 },
    ];
    let session = stopped.control.running.get().unwrap().saves.begin(None, None).unwrap();
    for call in &calls {
        assert_eq!(stopped.error_code(call.clone()), ErrorCode::InvalidState, "{call:?}");
    }
    // Devices must keep matching the saved state until a resume discards it.
    drop(session);
    for call in &calls {
        assert_eq!(stopped.error_code(call.clone()), ErrorCode::InvalidState, "{call:?}");
    }
    stopped.request(Call::Resume);
    assert_eq!(stopped.error_code(calls[1].clone()), ErrorCode::NotFound);
}

#[test]
fn save_is_rejected_during_hotplug() {
    let stopped = control();
    let path = stopped._dir.path().join("data");
    std::fs::write(&path, [0; 4096]).unwrap();
    let config = Box::new(DiskConfig { id: "data".into(), path, ..DiskConfig::default() });
    // The hot plug stays pending, because no machine exists yet.
    stopped.request(Call::PlugDisk { config });
    let (code, message) = stopped.control.begin_save(None, None).err().unwrap();
    assert_eq!((code, message.contains("data is being plugged")), (ErrorCode::InvalidState, true), "{message}");
    assert!(stopped.gate.is_open(), "a rejected request changes nothing");
    stopped.request(Call::Unplug { id: "data".into(), force: false });
    let (_, message) = stopped.control.begin_save(None, None).err().unwrap();
    assert!(message.contains("restarting or shutting down"), "{message}");
}
