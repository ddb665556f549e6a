//! The VMM's control plane: the handler of hostd's requests ([`Control`]) and the control socket ([`server`]).
//!
//! The control thread does no disk I/O and never waits for a thread that does, so it responds even while storage hangs.
//! Safety does not depend on it: leases expire and vCPUs stop without it.

mod channels;
pub mod client;
mod devices;
mod dump;
mod passthrough;
mod resize;
pub mod server;
mod usb;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vmm_control::balloon::check_target;
use vmm_control::protocol::PROTOCOL_VERSION;
use vmm_control::{
    Call, ErrorCode, Hello, HugePages, LiveMigrationLimits, Notice, PauseReason, ReleaseClass, Reply, Request,
    RunState, Status, VmmConfig,
};

use self::channels::ChannelKeys;
use self::resize::ResizeRequests;
use crate::agent_channel::AgentChannel;
use crate::console_hub::ConsoleHub;
use crate::cpu::gate::{RunGate, StopReason};
use crate::devices::legacy::boot_timer::BootTime;
use crate::devices::legacy::pm::PowerManagement;
use crate::devices::legacy::serial::SerialPort;
use crate::event_notifier::EventNotifier;
use crate::incident::Incidents;
use crate::io_stop::IoErrorPause;
use crate::lease::{self, GrantError, Lease, LeaseChange, Phase, RenewError};
use crate::machine::cdroms::Cdroms;
use crate::machine::device_manager::DeviceManager;
use crate::machine::size::GuestSize;
use crate::machine::{BuiltInDeviceHandles, EndReason, EndReasonSender, Machine};
use crate::metrics::{self, ExitCounters};
use crate::saved::channel::OutgoingChannels;
use crate::saved::incoming::{Incoming, IncomingRejection, RunPermit};
use crate::saved::parts::MachineComponents;
use crate::saved::session::{SaveManager, Session};
use crate::sync::locked;
use crate::vnc::{ConnectionOrigin, Screen};

pub use server::ControlServer;

/// Maximum of notices queued for the control thread. The oldest are dropped first; a client can query the status
/// instead.
const MAX_NOTICES: usize = 64;
/// Maximum age of the cached resident memory figure.
const OVERHEAD_MAX_AGE: Duration = Duration::from_secs(30);

const STILL_INCOMING_MESSAGE: &str = "the incoming guest is not running on this host yet";

/// State that the control thread shares with the other threads.
pub struct Control {
    hello: Hello,
    resizes: ResizeRequests,
    release: ReleaseClass,
    console: Arc<ConsoleHub>,
    agent: Arc<AgentChannel>,
    end_sender: Arc<EndReasonSender>,
    running: OnceLock<RuntimeHandles>,
    machine: Mutex<Option<MachineHandle>>,
    notices: Mutex<VecDeque<Notice>>,
    /// Wakes the control thread.
    wake: EventNotifier,
    is_shutting_down: AtomicBool,
    is_signaled: AtomicBool,
    /// Whether any machine has run in this process.
    has_run: AtomicBool,
    resets: AtomicU64,
    last_reset_id: Mutex<Option<u64>>,
    huge_pages: Option<HugePages>,
    /// The requested guest memory size, in bytes.
    balloon_target: Mutex<Option<u64>>,
    overhead_bytes: Mutex<Option<(Instant, u64)>>,
    channel_keys: ChannelKeys,
}

/// Components that live as long as the process.
pub struct RuntimeHandles {
    pub lease: Arc<Lease>,
    pub gate: Arc<RunGate>,
    pub io_stop: Arc<IoErrorPause>,
    pub guest_incidents: Arc<Incidents>,
    pub boot_time: Arc<BootTime>,
    pub exits: Arc<ExitCounters>,
    pub saves: Arc<SaveManager>,
    /// Set if the process was started to receive a migrated or restored guest.
    pub incoming: Option<Arc<Incoming>>,
    pub devices: Arc<DeviceManager>,
    pub cdroms: Arc<Cdroms>,
    /// Set if the machine boots firmware.
    pub display: Option<Arc<Screen>>,
}

/// Handles to the current machine, which a reset replaces.
#[derive(Clone)]
struct MachineHandle {
    parts: Arc<MachineComponents>,
    pm: Arc<Mutex<PowerManagement>>,
    serial: Arc<Mutex<SerialPort>>,
    ram_ranges: Vec<(u64, u64)>,
    fixed_devices: BuiltInDeviceHandles,
}

/// The response to a request, and its effect on the connection.
pub(crate) enum Response {
    Reply(Reply),
    /// The connection becomes a stream of raw bytes after the reply.
    Stream(Stream, Reply),
}

/// The kinds of stream that a connection can be upgraded to.
#[derive(Debug)]
pub(crate) enum Stream {
    Console,
    Agent,
    Save { migration: Option<u64>, live: Option<LiveMigrationLimits>, channels: Option<OutgoingChannels> },
    Restore,
    Vnc(ConnectionOrigin),
    Screenshot,
    Dump,
}

impl Stream {
    fn name(&self) -> &'static str {
        match self {
            Self::Console => "console",
            Self::Agent => "agent",
            Self::Save { .. } => "save",
            Self::Restore => "restore",
            Self::Vnc(_) => "screen",
            Self::Screenshot => "screenshot",
            Self::Dump => "dump",
        }
    }
}

impl Control {
    pub fn new(
        config: &VmmConfig,
        console: Arc<ConsoleHub>,
        agent: Arc<AgentChannel>,
        end_sender: Arc<EndReasonSender>,
    ) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            hello: Hello {
                protocol: PROTOCOL_VERSION,
                vm: config.vm,
                name: config.name.clone(),
                epoch: config.epoch,
                pid: std::process::id(),
            },
            resizes: ResizeRequests::new(config),
            release: config.release,
            console,
            agent,
            end_sender,
            running: OnceLock::new(),
            machine: Mutex::new(None),
            notices: Mutex::default(),
            wake: EventNotifier::new()?,
            is_shutting_down: AtomicBool::new(false),
            is_signaled: AtomicBool::new(false),
            has_run: AtomicBool::new(false),
            resets: AtomicU64::new(0),
            last_reset_id: Mutex::new(None),
            huge_pages: config.huge_pages,
            balloon_target: Mutex::new(None),
            overhead_bytes: Mutex::new(None),
            channel_keys: ChannelKeys::default(),
        }))
    }

    /// Called once, after the other components are initialized.
    pub fn set_running(&self, running: RuntimeHandles) {
        let _ = self.running.set(running);
    }

    /// Queues a notice for all clients. Callable from any thread; does not block.
    pub fn notify(&self, notice: Notice) {
        if matches!(notice, Notice::ShuttingDown { .. }) {
            self.is_shutting_down.store(true, Ordering::SeqCst);
        }
        let mut notices = locked(&self.notices);
        if notices.len() == MAX_NOTICES {
            notices.pop_front();
        }
        notices.push_back(notice);
        drop(notices);
        self.wake.notify();
    }

    pub fn lease_changed(&self, change: LeaseChange) {
        self.notify(crate::process::lease_notice(change));
    }

    pub fn set_machine(&self, machine: &Machine) {
        *locked(&self.machine) = Some(MachineHandle {
            parts: machine.parts(),
            pm: machine.pm(),
            serial: machine.serial(),
            ram_ranges: machine.host_address_ranges(),
            fixed_devices: machine.built_in_devices(),
        });
        self.resizes.set_present(machine.hotplugged());
        let balloon = machine.built_in_devices().balloon;
        // An incoming guest keeps the balloon target that was set on the source.
        let mut target = locked(&self.balloon_target);
        balloon.set_target(*target.get_or_insert_with(|| balloon.counters().target_bytes));
        drop(target);
        self.wake.notify();
    }

    /// Called when the machine's vCPUs have started.
    pub fn mark_machine_running(&self) {
        let is_first = !self.has_run.swap(true, Ordering::SeqCst);
        // For an incoming guest, the notice is sent when it resumes.
        let is_incoming = self.running.get().is_some_and(|running| running.incoming.is_some());
        if is_first && !is_incoming {
            self.notify(Notice::Resumed);
        }
    }

    pub fn record_machine_reset(&self) {
        // Drop the handle to free the guest memory; the next machine allocates new memory.
        *locked(&self.machine) = None;
        self.resets.fetch_add(1, Ordering::Relaxed);
        self.notify(Notice::Reset);
    }

    pub fn clear_machine(&self) {
        *locked(&self.machine) = None;
        self.wake.notify();
    }

    fn machine(&self) -> Option<MachineHandle> {
        locked(&self.machine).clone()
    }

    /// Powers the guest off in response to a signal.
    pub(crate) fn terminate_on_signal(&self) {
        self.is_signaled.store(true, Ordering::SeqCst);
        self.terminate();
    }

    pub(crate) fn was_signaled(&self) -> bool {
        self.is_signaled.load(Ordering::SeqCst)
    }

    fn terminate(&self) {
        self.end_sender.post(EndReason::PoweredOff);
        if let Some(incoming) = self.running.get().and_then(|running| running.incoming.as_ref()) {
            incoming.end();
        }
    }

    /// Handles a request. `descriptors` arrived with it, and are closed if the call does not use them.
    pub(crate) fn handle_request(&self, request: Request, descriptors: Vec<OwnedFd>) -> Response {
        let id = request.id;
        let Some(running) = self.running.get() else {
            let reply = Reply::error(id, ErrorCode::InvalidState, "the VMM is still starting");
            return Response::Reply(reply);
        };
        if let Some(reason) = running.devices.passthrough.get().and_then(|it| passthrough::rejection(it, &request.call))
        {
            return Response::Reply(Reply::error(id, ErrorCode::BadRequest, reason));
        }
        let reply = match request.call {
            Call::Hello => Reply::ok(id, Hello { epoch: running.lease.epoch(), ..self.hello.clone() }),
            Call::Status => Reply::ok(id, self.status(running)),
            Call::Confirm { epoch, deadline_ns } => match running.lease.renew(epoch, deadline_ns) {
                Ok(deadline_ns) => Reply::ok(id, json!({ "deadline_ns": deadline_ns })),
                Err(error) => Reply::error(id, renew_error_code(error), error.to_string()),
            },
            Call::ArmLease { epoch, deadline_ns } => match self.arm_lease(running, epoch, deadline_ns) {
                Ok(deadline_ns) => Reply::ok(id, json!({ "deadline_ns": deadline_ns })),
                Err((code, message)) => Reply::error(id, code, message),
            },
            Call::Pause => {
                running.gate.close(StopReason::Requested);
                self.notify(Notice::Paused { reason: PauseReason::Requested, quiesced: false });
                Reply::ok(id, json!({}))
            }
            Call::Resume => {
                if let Err(rejection) = running.saves.resume(None) {
                    return Response::Reply(Reply::error(id, ErrorCode::InvalidState, rejection.to_string()));
                }
                running.gate.open(StopReason::Requested);
                if running.gate.is_closed_for(StopReason::IoError) {
                    running.io_stop.resume(&running.devices.disks());
                }
                running.guest_incidents.resume();
                if running.gate.is_open() {
                    self.notify(Notice::Resumed);
                }
                Reply::ok(id, json!({}))
            }
            Call::ResumeAfterAbort { migration } => match running.saves.resume(Some(migration)) {
                Ok(resumed) => {
                    if resumed && running.gate.is_open() {
                        self.notify(Notice::Resumed);
                    }
                    Reply::ok(id, json!({}))
                }
                Err(rejection) => Reply::error(id, ErrorCode::InvalidState, rejection.to_string()),
            },
            Call::PowerButton => match self.machine() {
                Some(machine) => {
                    // A guest that stayed paused for a dump would be powered off when its shutdown times out.
                    running.saves.dumps().abort();
                    locked(&machine.pm).press_power_button();
                    Reply::ok(id, json!({}))
                }
                None => Reply::error(id, ErrorCode::InvalidState, "the guest is restarting or shutting down"),
            },
            Call::PowerOff => {
                self.terminate();
                Reply::ok(id, json!({}))
            }
            Call::Reset { .. } if running.incoming.as_ref().is_some_and(|incoming| incoming.status().is_some()) => {
                Reply::error(id, ErrorCode::InvalidState, STILL_INCOMING_MESSAGE)
            }
            Call::Reset { id: reset_id } => {
                self.reset_once(reset_id);
                Reply::ok(id, json!({}))
            }
            Call::BalloonSet { bytes } => match self.check_devices_mutable(running) {
                Ok(()) => self.set_balloon(id, bytes),
                Err(error_text) => Reply::error(id, ErrorCode::InvalidState, error_text),
            },
            Call::ConsoleAttach => return Response::Stream(Stream::Console, Reply::ok(id, json!({}))),
            Call::AgentAttach => return Response::Stream(Stream::Agent, Reply::ok(id, json!({}))),
            Call::VncAttach => {
                return Response::Stream(Stream::Vnc(ConnectionOrigin::New), Reply::ok(id, json!({})));
            }
            Call::VncResume => {
                return Response::Stream(Stream::Vnc(ConnectionOrigin::Migrated), Reply::ok(id, json!({})));
            }
            Call::ScreenshotAttach => return Response::Stream(Stream::Screenshot, Reply::ok(id, json!({}))),
            Call::SaveAttach { migration, live } => {
                return Response::Stream(Stream::Save { migration, live, channels: None }, Reply::ok(id, json!({})));
            }
            Call::ChannelKey { migration } => match self.channel_keys.public_key(migration) {
                Ok(key) => Reply::ok(id, key),
                Err((code, message)) => Reply::error(id, code, message),
            },
            Call::AddChannel { migration, number, peer_key } => {
                let new_channels = self.channel_keys.channels(migration, peer_key, descriptors);
                match new_channels
                    .and_then(|new_channels| channels::add(running.incoming.as_deref(), number, new_channels))
                {
                    Ok(()) => Reply::ok(id, json!({})),
                    Err((code, message)) => Reply::error(id, code, message),
                }
            }
            Call::SaveOverChannels { migration, live, peer_key, compression } => {
                match self.channel_keys.channels(migration, peer_key, descriptors) {
                    Ok(channels) => {
                        let channels = Some(OutgoingChannels { channels, compression });
                        let stream = Stream::Save { migration: Some(migration), live: Some(live), channels };
                        return Response::Stream(stream, Reply::ok(id, json!({})));
                    }
                    Err((code, message)) => Reply::error(id, code, message),
                }
            }
            Call::RestoreAttach => return Response::Stream(Stream::Restore, Reply::ok(id, json!({}))),
            Call::Run { epoch, deadline_ns, started_marker } => {
                match self.handle_run(running, RunPermit { epoch, deadline_ns, started_marker }) {
                    Ok(()) => Reply::ok(id, json!({})),
                    Err((code, error_text)) => Reply::error(id, code, error_text),
                }
            }
            Call::Metrics => Reply::ok(id, self.metrics(running)),
            Call::SetMedium { drive, name, bytes } => match self.check_devices_mutable(running) {
                Ok(()) => {
                    devices::change_medium(&running.cdroms, id, &drive, name.map(|name| (name, bytes)), descriptors)
                }
                Err(error_text) => Reply::error(id, ErrorCode::InvalidState, error_text),
            },
            Call::DiskFiles { epoch, .. } if epoch != running.lease.epoch() => {
                let epoch_error = RenewError::WrongEpoch { current: running.lease.epoch(), requested: epoch };
                Reply::error(id, renew_error_code(epoch_error), epoch_error.to_string())
            }
            Call::StartDirtyLog { disk, session } => devices::with_dirty_log(&running.devices, id, &disk, |log| {
                log.start(session);
                Some(json!({}))
            }),
            Call::TakeDirtyRanges { disk, session, from } => {
                devices::with_dirty_log(&running.devices, id, &disk, |log| Some(json!(log.take(session, from)?)))
            }
            Call::StopDirtyLog { disk, session } => devices::with_dirty_log(&running.devices, id, &disk, |log| {
                log.stop(session);
                Some(json!({}))
            }),
            call @ (Call::DiskFiles { .. } | Call::StageDisk { .. } | Call::OpenDisks) => {
                devices::handle_request(&running.devices, id, call, descriptors)
            }
            call @ (Call::PlugDisk { .. }
            | Call::PlugNic { .. }
            | Call::Unplug { .. }
            | Call::SetLink { .. }
            | Call::CloseDisks { .. }) => match self.check_devices_mutable(running) {
                Ok(()) => devices::handle_request(&running.devices, id, call, descriptors),
                Err(error_text) => Reply::error(id, ErrorCode::InvalidState, error_text),
            },
            Call::Resize { vcpus, memory_bytes } => match self.resize(running, GuestSize { vcpus, memory_bytes }) {
                Ok(()) => Reply::ok(id, json!({})),
                Err((code, message)) => Reply::error(id, code, message),
            },
            Call::DumpAttach => return Response::Stream(Stream::Dump, Reply::ok(id, json!({}))),
            Call::AttachUsb { port, name } => usb::reply(id, usb::attach(self, running, port, &name, descriptors)),
            Call::DetachUsb { port } => usb::reply(id, usb::detach(running, port)),
            Call::AttachScsi { disk } => devices::attach_scsi(&running.devices, id, &disk, descriptors),
        };
        Response::Reply(reply)
    }

    fn arm_lease(&self, running: &RuntimeHandles, epoch: u64, deadline_ns: u64) -> Result<u64, (ErrorCode, String)> {
        self.check_devices_mutable(running).map_err(|message| (ErrorCode::InvalidState, message.to_owned()))?;
        running.lease.arm(epoch, deadline_ns).map_err(|error| match error {
            GrantError::Deadline(error) => (renew_error_code(error), error.to_string()),
            GrantError::Timer(error) => (ErrorCode::Failed, format!("cannot arm the lease timers: {error}")),
        })
    }

    fn handle_run(&self, running: &RuntimeHandles, permit: RunPermit) -> Result<(), (ErrorCode, String)> {
        match (self.release, permit.deadline_ns) {
            (ReleaseClass::Lease, Some(deadline_ns)) => {
                lease::check_deadline(deadline_ns).map_err(|error| (renew_error_code(error), error.to_string()))?;
            }
            (ReleaseClass::Lease, None) => {
                let error_text = "a guest of release class lease requires an initial lease deadline";
                return Err((ErrorCode::BadDeadline, error_text.to_owned()));
            }
            (_, Some(_)) => return Err((ErrorCode::NoLease, RenewError::NoLease.to_string())),
            (_, None) => {}
        }
        let incoming = running.incoming.as_ref().ok_or(IncomingRejection::NotIncoming);
        incoming
            .and_then(|incoming| incoming.set_permit(permit))
            .map_err(|rejection| (ErrorCode::InvalidState, rejection.to_string()))
    }

    pub(crate) fn display(&self) -> Result<&Arc<Screen>, (ErrorCode, String)> {
        let running = self.running.get().ok_or((ErrorCode::InvalidState, "the VMM is still starting".to_owned()))?;
        let no_console = || {
            (
                ErrorCode::NotFound,
                "a machine without firmware has no graphical console; use the serial console".to_owned(),
            )
        };
        running.display.as_ref().ok_or_else(no_console)
    }

    /// Starts a save on the requesting connection. The guest is paused at once or, with `live`, after pre-copy.
    pub(crate) fn begin_save(
        &self,
        migration: Option<u64>,
        live: Option<LiveMigrationLimits>,
    ) -> Result<(Session, Arc<MachineComponents>), (ErrorCode, String)> {
        let invalid_state = |error_text: &str| (ErrorCode::InvalidState, error_text.to_owned());
        let running = self.running.get().ok_or_else(|| invalid_state("the VMM is still starting"))?;
        if running.incoming.as_ref().is_some_and(|incoming| incoming.status().is_some()) {
            return Err(invalid_state(STILL_INCOMING_MESSAGE));
        }
        if migration.is_some() && running.devices.switch_status().is_some() {
            return Err(invalid_state("the guest's disks are being switched to other files"));
        }
        if let Some(ports) = running.devices.usb() {
            ports.check_savable().map_err(|reason| invalid_state(&reason))?;
        }
        if self.resizes.planned().is_some() {
            return Err(invalid_state(resize::RESIZE_IN_PROGRESS));
        }
        running.devices.check_no_plug_in_progress().map_err(|rejection| invalid_state(&rejection.to_string()))?;
        let machine = self.machine().ok_or_else(|| invalid_state("the guest is restarting or shutting down"))?;
        let session =
            running.saves.begin(migration, live).map_err(|rejection| (ErrorCode::InUse, rejection.to_string()))?;
        if live.is_none() {
            self.notify_paused_for_save();
        }
        Ok((session, machine.parts))
    }

    /// Notifies clients that a save has paused the guest.
    pub(crate) fn notify_paused_for_save(&self) {
        self.notify(Notice::Paused { reason: PauseReason::Saved, quiesced: false });
    }

    /// Reserves the incoming guest's slot for the requesting connection.
    pub(crate) fn reserve_incoming(&self) -> Result<Arc<Incoming>, (ErrorCode, String)> {
        let incoming = self.running.get().and_then(|running| running.incoming.clone());
        let to_fault = |rejection: IncomingRejection| {
            let code =
                if rejection == IncomingRejection::InProgress { ErrorCode::InUse } else { ErrorCode::InvalidState };
            (code, rejection.to_string())
        };
        let incoming = incoming.ok_or_else(|| to_fault(IncomingRejection::NotIncoming))?;
        incoming.reserve().map_err(to_fault)?;
        Ok(incoming)
    }

    /// Checks that devices may change. They must not while the guest is saved, being saved or incoming.
    fn check_devices_mutable(&self, running: &RuntimeHandles) -> Result<(), &'static str> {
        if running.incoming.as_ref().is_some_and(|incoming| incoming.status().is_some()) {
            return Err(STILL_INCOMING_MESSAGE);
        }
        match running.saves.status() {
            None => Ok(()),
            Some(_) => Err("the guest is saved or being saved; resume it first"),
        }
    }

    /// Sets the balloon target, which persists across guest resets.
    fn set_balloon(&self, id: u64, bytes: u64) -> Reply {
        if let Err(error) = check_target(bytes, self.resizes.size().memory_bytes, self.huge_pages) {
            return Reply::error(id, ErrorCode::BadRequest, error.to_string());
        }
        // Hold the lock until the balloon is updated, so that a concurrently created machine cannot miss the new
        // target.
        let mut target = locked(&self.balloon_target);
        *target = Some(bytes);
        if let Some(machine) = self.machine() {
            machine.fixed_devices.balloon.set_target(bytes);
        }
        Reply::ok(id, json!({ "target_bytes": bytes }))
    }

    fn reset_once(&self, reset_id: u64) {
        let mut last = locked(&self.last_reset_id);
        if *last != Some(reset_id) {
            *last = Some(reset_id);
            self.end_sender.post(EndReason::Reset);
        }
    }

    fn status(&self, running: &RuntimeHandles) -> Status {
        let phase = running.lease.phase();
        let paused = |reason| RunState::Paused { reason };
        let incoming = running.incoming.as_ref().and_then(|incoming| incoming.status());
        let io_error = running.io_stop.fault();
        let run = if self.is_shutting_down.load(Ordering::SeqCst) {
            RunState::ShuttingDown
        } else if phase != Phase::Valid {
            paused(PauseReason::LeaseExpired)
        } else if io_error.is_some() {
            paused(PauseReason::IoError)
        } else if running.gate.is_closed_for(StopReason::Saved) {
            paused(PauseReason::Saved)
        } else if incoming.is_some() {
            paused(PauseReason::Incoming)
        } else if let Some(reason) = running.guest_incidents.pause_reason() {
            paused(reason)
        } else if running.gate.is_closed_for(StopReason::Requested) || running.saves.dumps().is_active() {
            // With `Saved`, hostd would keep probing the guest, and reset it during a long dump.
            paused(PauseReason::Requested)
        } else {
            RunState::Running
        };
        let size = self.resizes.size();
        Status {
            run,
            quiesced: phase == Phase::Quiesced,
            deadline_ns: running.lease.deadline_ns(),
            vcpus: size.vcpus,
            boot_time_us: running.boot_time.microseconds(),
            overhead_bytes: self.overhead_bytes(),
            resets: self.resets.load(Ordering::Relaxed),
            starting: !self.has_run.load(Ordering::SeqCst),
            agent_open: self.agent.is_guest_open(),
            io_error,
            saving: running.saves.status(),
            incoming,
            panic: running.guest_incidents.panic(),
            panics: running.guest_incidents.panics(),
            watchdog_expired: running.guest_incidents.watchdog_expired(),
            devices: running.devices.status(),
            disk_switch: running.devices.switch_status(),
            written_end_offsets: running.devices.written_ends(),
            usb_devices: running.devices.usb().map(|ports| ports.status()).unwrap_or_default(),
            memory_bytes: Some(size.memory_bytes),
            disks_needing_files: running.devices.disks_needing_files(),
            media: running.cdroms.media(),
            ejected: running.cdroms.ejected(),
        }
    }

    fn overhead_bytes(&self) -> Option<u64> {
        let ram = self.machine()?.ram_ranges;
        let mut cached = locked(&self.overhead_bytes);
        if let Some((measured_at, bytes)) = *cached
            && measured_at.elapsed() < OVERHEAD_MAX_AGE
        {
            return Some(bytes);
        }
        let bytes = metrics::overhead_bytes(&ram).ok()?;
        *cached = Some((Instant::now(), bytes));
        Some(bytes)
    }

    fn metrics(&self, running: &RuntimeHandles) -> Value {
        let exits = &running.exits;
        let lease = running.lease.counters();
        let (console_bytes, console_bytes_dropped) = self.console.output_and_dropped_bytes();
        json!({
            "exits_port": exits.port.get(),
            "exits_memory": exits.memory.get(),
            "exits_interrupted": exits.interrupted.get(),
            "guest_faults": exits.faults.get(),
            "resets": self.resets.load(Ordering::Relaxed),
            "guest_panics": running.guest_incidents.panics(),
            "watchdog_expired": running.guest_incidents.watchdog_expired(),
            "lease_confirmed": lease.renewed.get(),
            "lease_refused": lease.rejected.get(),
            "lease_expired": lease.expired.get(),
            "lease_resumed": lease.resumed.get(),
            "drain_failures": lease.drain_failures.get(),
            "console_bytes": console_bytes,
            "console_bytes_left_out": console_bytes_dropped,
            "agent": self.agent.counters(),
            "log_lines_lost": crate::log::lost_lines(),
            "boot_time_us": running.boot_time.microseconds(),
            "overhead_bytes": self.overhead_bytes(),
            "disks": devices::disk_counters(&running.devices),
            "nics": devices::nic_counters(&running.devices),
            "pci_devices": running.devices.passthrough.get().map_or_else(|| json!({}), |it| it.metrics()),
            "cdroms": devices::cdrom_counters(&running.cdroms),
            "balloon": self.machine().map(|machine| machine.fixed_devices.balloon.counters()),
            "rng": self.machine().map(|machine| json!(*machine.fixed_devices.rng)),
        })
    }
}

fn renew_error_code(error: RenewError) -> ErrorCode {
    match error {
        RenewError::NoLease => ErrorCode::NoLease,
        RenewError::WrongEpoch { .. } => ErrorCode::WrongEpoch,
        RenewError::DeadlineTooFar { .. } | RenewError::DeadlinePassed { .. } => ErrorCode::BadDeadline,
    }
}
