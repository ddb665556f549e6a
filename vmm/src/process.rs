//! Lifecycle of a VMM process: load the configuration, take the lock, enter the sandbox, write the start marker, run
//! one machine per guest boot until the guest stops, and write the exit report.
//!
//! For an incoming guest ([`incoming`]), the machine is built first and the marker is written last.
//!
//! The main thread owns the machine and sleeps until an ending is posted. The control thread serves hostd meanwhile.

mod incoming;

use std::fs;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use kvm_ioctls::Kvm;
use vmm_control::open::{Access, open_files, pad_last_block};
use vmm_control::{ExitReason, ExitReport, Notice, PauseReason, VmmConfig};

use crate::agent_channel::AgentChannel;
use crate::boot::Boot;
use crate::console_hub::ConsoleHub;
use crate::control::{Control, ControlServer, RuntimeHandles};
use crate::cpu::gate::{RunGate, StopReason};
use crate::cpu::{cpuid, model};
use crate::devices::block::DiskFiles;
use crate::devices::block::profile::DiskProfile;
use crate::devices::legacy::boot_timer::BootTime;
use crate::devices::legacy::rtc::{self, RealTimeClock};
use crate::devices::net::{KernelTap, TapFd, tap};
use crate::devices::tpm::{Emulator, Tpm};
use crate::devices::vfio::{self, Passthrough};
use crate::error::chain;
use crate::firmware::variables::UefiVariableStore;
use crate::incident::{Incident, Incidents};
use crate::io_stop::IoErrorPause;
use crate::lease::quiesce::DiskGate;
use crate::lease::{self, Lease, LeaseChange};
use crate::log;
use crate::machine::build::build_with;
use crate::machine::cdroms::{Cdroms, Media, open_media};
use crate::machine::device_manager::{DeviceManager, OpenFiles};
use crate::machine::layout::Layout;
use crate::machine::open_device::DeviceOpener;
use crate::machine::size::Hotplugged;
use crate::machine::{EndReason, EndReasonReceiver, EndReasonSender, Machine, MachineContext, StartMode, kvm, smm};
use crate::memory::huge_pages::HugePageReservation;
use crate::metrics::{self, ExitCounters};
use crate::sandbox::{self, UserId};
use crate::saved::incoming::Incoming;
use crate::saved::session::SaveManager;
use crate::start_once::{StartError, VmLock, mark_started};
use crate::vnc::Screen;

/// How long VNC clients may take to receive the final frame.
const FINAL_FRAME_TIMEOUT: Duration = Duration::from_millis(500);

/// The options of `vmm run`.
#[derive(Debug, Clone)]
pub struct RunOptions {
    pub config: PathBuf,
    pub control: PathBuf,
    /// The VM's lock, inherited from hostd. Without it the process locks its run directory.
    pub lock_fd: Option<RawFd>,
    /// The tap of each NIC, with one entry per queue.
    pub tap_fds: Vec<TapFd>,
    /// Receive the guest over the control socket instead of booting it.
    pub incoming: bool,
    /// Drop all unneeded privileges before parsing any opened file (ADR 0016).
    pub sandbox: bool,
    /// The user and group ID in the sandbox.
    pub user: Option<UserId>,
}

/// How the process ended; the input to the exit report.
struct ExitOutcome {
    reason: ExitReason,
    detail: String,
    has_guest_run: bool,
    drained: bool,
    panics: u64,
}

impl ExitOutcome {
    fn not_started(reason: ExitReason, error: &(dyn std::error::Error + 'static)) -> Self {
        Self { reason, detail: chain(error), has_guest_run: false, drained: true, panics: 0 }
    }
}

/// Runs a guest until it stops and returns the process's exit code.
pub fn run(options: &RunOptions, process_start: Instant) -> u8 {
    let load = if options.incoming { VmmConfig::load_incoming } else { VmmConfig::load };
    let config = match load(&options.config) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("vmm: {}", chain(&error));
            return ExitReason::StartFailed.exit_code();
        }
    };
    let log = match log::start(config.log_level) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("vmm: cannot start the log: {error}");
            return ExitReason::StartFailed.exit_code();
        }
    };
    let span = tracing::info_span!("vm", vm = %config.vm, epoch = config.epoch);
    let _entered = span.enter();
    let lock = match take_lock(options, &config) {
        Ok(lock) => lock,
        Err(error) => {
            // Without the lock, nothing in the run directory may be written, not even the exit report.
            eprintln!("vmm: {}", chain(&error));
            return ExitReason::StartFailed.exit_code();
        }
    };
    let opened = open(options, &config);
    // Start the first thread only now, because the sandbox must be entered single-threaded.
    if let Err(error) = log.spawn() {
        eprintln!("vmm: cannot start the log: {error}");
        return ExitReason::StartFailed.exit_code();
    }
    let ProcessEnd { outcome, epoch, by_signal, server } = match opened {
        Ok(opened) => run_locked(options, &config, opened, process_start),
        Err(outcome) => ProcessEnd { outcome, epoch: config.epoch, by_signal: false, server: None },
    };
    let code = outcome.reason.exit_code();
    write_exit_report(&config, epoch, by_signal, outcome);
    // Close the connection only now, so that hostd finds the report when it sees EOF.
    if let Some(server) = server {
        server.shutdown();
    }
    log::flush();
    drop(lock);
    code
}

fn take_lock(options: &RunOptions, config: &VmmConfig) -> Result<VmLock, StartError> {
    match options.lock_fd {
        Some(fd) => VmLock::inherit(fd),
        None => VmLock::take(&config.run_dir),
    }
}

fn write_exit_report(config: &VmmConfig, epoch: u64, by_signal: bool, outcome: ExitOutcome) {
    let mut detail = outcome.detail;
    if detail.len() > vmm_control::exit::MAX_DETAIL_BYTES {
        let mut end = vmm_control::exit::MAX_DETAIL_BYTES;
        while !detail.is_char_boundary(end) {
            end -= 1;
        }
        detail.truncate(end);
    }
    match outcome.reason {
        ExitReason::GuestPoweredOff | ExitReason::PoweredOff => {
            tracing::info!(reason = ?outcome.reason, "the guest stopped");
        }
        ExitReason::GuestPanicked | ExitReason::WatchdogExpired => {
            tracing::warn!(reason = ?outcome.reason, "the guest was powered off by its configured action");
        }
        ExitReason::AlreadyStarted => tracing::warn!("{detail}"),
        ExitReason::GuestFault | ExitReason::StartFailed | ExitReason::Internal | ExitReason::RestoreFailed => {
            tracing::error!(reason = ?outcome.reason, "{detail}");
            eprintln!("vmm: {detail}");
        }
    }
    let report = ExitReport {
        vm: config.vm,
        epoch,
        reason: outcome.reason,
        detail,
        ran: outcome.has_guest_run,
        drained: outcome.drained,
        panics: outcome.panics,
        by_signal,
    };
    // A second start of a used epoch must not overwrite the report of the first.
    let previous_report = ExitReport::read(&config.run_dir).ok().flatten();
    if report.reason == ExitReason::AlreadyStarted && previous_report.is_some_and(|e| e.epoch == report.epoch) {
        return;
    }
    if let Err(error) = report.write(&config.run_dir) {
        tracing::error!(error = chain(&error), "cannot write the exit report");
    }
}

/// How long the exit waits for the console log. The guest's last lines often explain why it stopped.
const CONSOLE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Resources that must be opened before entering the sandbox.
struct PreopenedResources {
    taps: Vec<KernelTap>,
    kvm: Kvm,
    reserved: Option<HugePageReservation>,
    boot: Boot,
    /// Disk files, if the process is sandboxed and cannot open them later.
    disks: OpenFiles,
    media: Media,
    tpm: Option<Emulator>,
    passthrough: Option<Arc<Passthrough>>,
}

/// Opens the resources without parsing their contents, then enters the sandbox if requested. The process must be
/// single-threaded.
fn open(options: &RunOptions, config: &VmmConfig) -> Result<PreopenedResources, ExitOutcome> {
    // A cheap early check: a used epoch must not even open its disks. Creating the marker later is the authoritative
    // check.
    if !options.incoming && config.started_marker.exists() {
        let error = StartError::AlreadyStarted { epoch: config.epoch, path: config.started_marker.clone() };
        return Err(ExitOutcome::not_started(ExitReason::AlreadyStarted, &error));
    }
    remove_old_report(&config.run_dir);
    open_and_confine(options, config).map_err(|error| ExitOutcome::not_started(ExitReason::StartFailed, error.as_ref()))
}

fn open_and_confine(options: &RunOptions, config: &VmmConfig) -> Result<PreopenedResources, PrepareError> {
    let taps = tap::adopt_all(&config.nics, &options.tap_fds, options.lock_fd)?;
    let kvm = kvm::open()?;
    let layout = Layout::for_machine(config.machine, config.memory_bytes, config.max_memory_bytes());
    // Detect missing host capabilities before the epoch is consumed.
    model::leaves(config.cpu().model, &cpuid::supported(&kvm)?, layout.address_bits())?;
    if config.secure_boot() {
        smm::check_guest_size(config)?;
        smm::check_kvm_support(&kvm)?;
    }
    let reserve = |pages| HugePageReservation::take_from_nodes(pages, config.memory_bytes, &config.host_nodes);
    let reserved = config.huge_pages.map(reserve).transpose()?;
    let boot = Boot::open(config)?;
    let media = open_media(&config.cdroms)?;
    let tpm = config.tpm().map(|program| Emulator::start(program, options.user)).transpose()?;
    crate::sys::raise_open_file_limit();
    // After the TPM emulator has started, so that it inherits nothing of the devices.
    let passthrough = vfio::open(config)?;
    if let Some(passthrough) = &passthrough {
        sandbox::allow_passthrough();
        let address_bits = layout.with_high_bars(passthrough.high_bar_bytes()).address_bits();
        model::leaves(config.cpu().model, &cpuid::supported(&kvm)?, address_bits)?;
    }
    let mut disks = OpenFiles::new();
    if options.sandbox {
        metrics::open()?;
        crate::saved::pagemap::open();
        let access = if options.incoming { Access::Inspect } else { Access::Locked };
        for disk in config.disks_and_variables() {
            let opened = open_files(disk, access);
            let fill_result = opened.and_then(|files| match access {
                Access::Locked => pad_last_block(disk, &files).map(|()| files),
                Access::Inspect => Ok(files),
            });
            let opened = fill_result.map_err(|source| DiskOpenError { disk: disk.id.clone(), source })?;
            disks.insert(disk.id.clone(), opened);
        }
        sandbox::enter(&sandbox::AllowedPaths::from_config(config, &options.control), options.user)?;
    }
    Ok(PreopenedResources { taps, kvm, reserved, boot, disks, media, tpm, passthrough })
}

#[derive(Debug, thiserror::Error)]
#[error("disk {disk}: cannot open its files")]
struct DiskOpenError {
    disk: String,
    #[source]
    source: std::io::Error,
}

/// Everything that is set up before the epoch is consumed.
struct Prepared {
    context: MachineContext,
    control: Arc<Control>,
    end_receiver: EndReasonReceiver,
    /// Set for an incoming guest.
    incoming: Option<Arc<Incoming>>,
}

type PrepareError = Box<dyn std::error::Error>;

fn prepare(
    options: &RunOptions,
    config: &VmmConfig,
    opened: PreopenedResources,
    process_start: Instant,
) -> Result<Prepared, PrepareError> {
    let PreopenedResources { taps, kvm, reserved: huge_pages, boot, mut disks, media, tpm, passthrough } = opened;
    let cdroms = Cdroms::new(&config.cdroms, media)?;
    let screen = Screen::for_guest(config)?;
    let console = ConsoleHub::with_log(&config.run_dir.join("console.log"))?;
    let gate = RunGate::new();
    let disk_gate = DiskGate::new();
    let (end_sender, receiver) = EndReasonSender::new(Arc::clone(&gate));
    let agent = AgentChannel::new()?;
    let control = Control::new(config, Arc::clone(&console), Arc::clone(&agent), Arc::clone(&end_sender))?;
    let listener = {
        let control = Arc::clone(&control);
        Box::new(move |change| control.lease_changed(change))
    };
    let deadline = config.lease.map(|l| l.deadline_boottime_ns);
    let lease = Lease::new(config.epoch, deadline, Arc::clone(&gate), Arc::clone(&disk_gate), listener)?;
    let io_stop = {
        let control = Arc::clone(&control);
        let listener = move || control.notify(Notice::Paused { reason: PauseReason::IoError, quiesced: false });
        IoErrorPause::new(Arc::clone(&gate), Box::new(listener))
    };
    let incidents = {
        let control = Arc::clone(&control);
        let listener = move |incident| control.notify(incident_notice(incident));
        let on_watchdog = config.watchdog.unwrap_or_default().action;
        Incidents::new(config.on_panic, on_watchdog, Arc::clone(&gate), Arc::clone(&end_sender), Box::new(listener))
    };
    let control_notify = Arc::clone(&control);
    let notify: Arc<dyn Fn(Notice) + Send + Sync> = Arc::new(move |notice| control_notify.notify(notice));
    let variables = open_variables(options, config, (&boot, &mut disks), (&disk_gate, &io_stop), &notify)?;
    let tpm = match (tpm, &variables) {
        (Some(emulator), Some(variables)) => Some(Tpm::new(emulator, Arc::clone(variables))?),
        _ => None,
    };
    let devices = {
        let host = DeviceOpener {
            gate: Arc::clone(&gate),
            lease: Arc::clone(&lease),
            open_block_device: DeviceOpener::disk_opener_for(
                DiskProfile::from_config(config),
                Arc::clone(&disk_gate),
                Arc::clone(&io_stop) as _,
            ),
            opens_paths: !options.sandbox,
            variables: variables.clone(),
            notify,
        };
        DeviceManager::new(config, taps, disks, host)?
    };
    if let Some(passthrough) = passthrough {
        lease
            .set_guarded_dma(Arc::clone(devices.passthrough.get_or_init(|| passthrough)), Arc::clone(&end_sender) as _);
    }
    let boot_time = BootTime::new(process_start);
    let exits = Arc::new(ExitCounters::default());
    let saves = SaveManager::new(Arc::clone(&gate), Arc::clone(&disk_gate));
    let incoming = options.incoming.then(Arc::<Incoming>::default);
    if incoming.is_some() {
        gate.close(StopReason::Incoming);
        disk_gate.hold_for_save();
    }
    control.set_running(RuntimeHandles {
        lease: Arc::clone(&lease),
        gate: Arc::clone(&gate),
        io_stop: Arc::clone(&io_stop),
        guest_incidents: Arc::clone(&incidents),
        boot_time: Arc::clone(&boot_time),
        exits: Arc::clone(&exits),
        saves: Arc::clone(&saves),
        incoming: incoming.clone(),
        devices: Arc::clone(&devices),
        cdroms: Arc::clone(&cdroms),
        display: config.firmware.is_some().then(|| Arc::clone(&screen)),
    });
    // Also without a deadline: the control thread, which may set one later, is not allowed to start this thread.
    lease::thread::start(Arc::clone(&lease))?;
    let clock = Arc::new(Mutex::new(RealTimeClock::with_offset(i64::from(config.clock_offset_minutes) * 60)));
    if config.machine.has_firmware() {
        rtc::timer::start(&clock, &gate)?;
    }
    let context = MachineContext {
        config: config.clone(),
        kvm,
        boot,
        variables,
        tpm,
        cdroms,
        screen,
        clock,
        huge_pages,
        devices,
        console,
        agent,
        gate,
        disk_gate,
        io_stop,
        incidents,
        watchdog_has_fired: Arc::default(),
        lease,
        end_sender,
        boot_time,
        exits,
        saves,
        saved_cpuid: OnceLock::new(),
    };
    Ok(Prepared { context, control, end_receiver: receiver, incoming })
}

fn open_variables(
    options: &RunOptions,
    config: &VmmConfig,
    (boot, files): (&Boot, &mut OpenFiles),
    (gate, faults): (&Arc<DiskGate>, &Arc<IoErrorPause>),
    notify: &Arc<dyn Fn(Notice) + Send + Sync>,
) -> Result<Option<Arc<UefiVariableStore>>, PrepareError> {
    let secure_boot = config.secure_boot();
    let (Some(config), Boot::Firmware(firmware)) = (config.variables().cloned(), boot) else { return Ok(None) };
    let files = match files.remove(&config.id) {
        Some(passed_fds) => DiskFiles::passed(&config, passed_fds, DeviceOpener::file_requester(notify))?,
        None => DiskFiles::by_path(),
    };
    let (gate, faults) = (Arc::clone(gate), Arc::clone(faults));
    Ok(Some(match options.incoming {
        true => {
            // These files were opened only for inspection, because the source host still writes to them.
            files.release();
            UefiVariableStore::new_closed(config, files, gate, faults)?
        }
        false => {
            let variables = UefiVariableStore::open(config, files, gate, faults, || firmware.initial_variables())?;
            variables.warn_of_key_mismatch(secure_boot);
            variables
        }
    }))
}

/// The state left for the exit report and the final cleanup.
struct ProcessEnd {
    outcome: ExitOutcome,
    /// The epoch that the guest ran under. An incoming guest gets it only with its permit.
    epoch: u64,
    by_signal: bool,
    server: Option<ControlServer>,
}

fn run_locked(
    options: &RunOptions,
    config: &VmmConfig,
    opened: PreopenedResources,
    process_start: Instant,
) -> ProcessEnd {
    let end_without_server = |outcome| ProcessEnd { outcome, epoch: config.epoch, by_signal: false, server: None };
    let prepared = match prepare(options, config, opened, process_start) {
        Ok(prepared) => prepared,
        Err(error) => {
            return end_without_server(ExitOutcome::not_started(ExitReason::StartFailed, error.as_ref()));
        }
    };
    let server = match ControlServer::start(&options.control, Arc::clone(&prepared.control)) {
        Ok(server) => server,
        Err(error) => {
            return end_without_server(ExitOutcome::not_started(ExitReason::StartFailed, &error));
        }
    };
    let outcome = match receive_or_mark_started(&prepared) {
        Ok(incoming_machine) => run_machines(&prepared, incoming_machine),
        Err(outcome) => outcome,
    };
    if let Some(ports) = prepared.context.devices.usb() {
        ports.release_all();
    }
    prepared.context.lease.end();
    // Other threads keep the console alive until the process exits, so its destructor does not write the rest.
    if !prepared.context.console.flush_log(CONSOLE_FLUSH_TIMEOUT) {
        tracing::warn!("cannot write the end of the console log: the disk of the run directory is too slow");
    }
    prepared.control.notify(Notice::ShuttingDown { reason: outcome.reason });
    let by_signal = prepared.control.was_signaled();
    ProcessEnd { outcome, epoch: prepared.context.lease.epoch(), by_signal, server: Some(server) }
}

/// Consumes the epoch. For a normal start, that happens before the first machine is built. For an incoming guest, the
/// machine is built first and returned, and the epoch is consumed after all other fallible steps.
fn receive_or_mark_started(prepared: &Prepared) -> Result<Option<Machine>, ExitOutcome> {
    let config = &prepared.context.config;
    match &prepared.incoming {
        Some(incoming) => incoming::receive(prepared, incoming).map(Some),
        None => write_start_marker(&config.started_marker, config.epoch).map(|()| None),
    }
}

fn write_start_marker(started_marker: &Path, epoch: u64) -> Result<(), ExitOutcome> {
    mark_started(started_marker, epoch).map_err(|error| {
        let reason = match error {
            StartError::AlreadyStarted { .. } => ExitReason::AlreadyStarted,
            _ => ExitReason::StartFailed,
        };
        ExitOutcome::not_started(reason, &error)
    })
}

/// Removes the previous exit report, so that hostd cannot mistake it for this epoch's.
fn remove_old_report(run_dir: &Path) {
    let path = ExitReport::path(run_dir);
    if let Err(error) = fs::remove_file(&path)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove an old exit report");
    }
}

/// Runs one machine after another, building a new one on each reset, until the guest stops.
fn run_machines(prepared: &Prepared, mut incoming_machine: Option<Machine>) -> ExitOutcome {
    let Prepared { context, control, end_receiver, .. } = prepared;
    let mut has_guest_run = false;
    let mut hotplugged = Hotplugged::default();
    loop {
        let panics = context.incidents.panics();
        let build_result =
            incoming_machine.take().map_or_else(|| build_with(context, StartMode::Boot, &hotplugged), Ok);
        let mut machine = match build_result {
            Ok(machine) => machine,
            Err(error) => {
                return ExitOutcome {
                    reason: ExitReason::StartFailed,
                    detail: chain(&error),
                    has_guest_run,
                    drained: true,
                    panics,
                };
            }
        };
        control.set_machine(&machine);
        let end_reason = match run_machine(&mut machine, prepared, &mut has_guest_run) {
            Ok(end_reason) => end_reason,
            Err(detail) => {
                machine.stop_and_drain();
                return ExitOutcome { reason: ExitReason::Internal, detail, has_guest_run, drained: true, panics };
            }
        };
        if !matches!(end_reason, EndReason::Reset) {
            context.screen.end();
        }
        let drained = machine.stop_and_drain();
        let panics = context.incidents.panics();
        context.devices.release_handles(drained);
        let (reason, detail) = match end_reason {
            EndReason::Reset if drained => match end_receiver.drain() {
                None => {
                    hotplugged = machine.hotplugged();
                    drop(machine);
                    control.record_machine_reset();
                    continue;
                }
                Some(_) => (ExitReason::PoweredOff, String::new()),
            },
            EndReason::Reset => {
                (ExitReason::Internal, "the guest reset while its storage was not responding".to_owned())
            }
            EndReason::GuestPoweredOff => (ExitReason::GuestPoweredOff, String::new()),
            EndReason::PoweredOff => (ExitReason::PoweredOff, String::new()),
            EndReason::GuestPanicked => (ExitReason::GuestPanicked, "the guest's kernel panicked".to_owned()),
            EndReason::WatchdogExpired => (ExitReason::WatchdogExpired, "the guest's watchdog expired".to_owned()),
            EndReason::Fault(detail) => (ExitReason::GuestFault, detail),
        };
        context.screen.wait_for_viewers(FINAL_FRAME_TIMEOUT);
        control.clear_machine();
        return ExitOutcome { reason, detail, has_guest_run, drained, panics };
    }
}

fn run_machine(machine: &mut Machine, prepared: &Prepared, ran: &mut bool) -> Result<EndReason, String> {
    let Prepared { context, end_receiver, .. } = prepared;
    // Clear any I/O error of the previous machine. The gate stays closed by `StopReason::End`.
    context.io_stop.clear_fault();
    context.incidents.attach_machine(machine.nmi(), machine.panic());
    context.lease.open_disks_if_valid();
    if let Some(end_reason) = end_receiver.drain() {
        return Ok(end_reason);
    }
    *ran = true;
    machine.start().map_err(|e| chain(&e))?;
    prepared.control.mark_machine_running();
    incoming::resume_incoming(prepared);
    end_receiver.wait_with(|| prepared.control.apply_resize(machine)).map_err(|e| e.to_string())
}

/// Converts a lease change to a notice for hostd.
pub(crate) fn lease_notice(change: LeaseChange) -> Notice {
    let reason = PauseReason::LeaseExpired;
    match change {
        LeaseChange::Expired => Notice::Paused { reason, quiesced: false },
        LeaseChange::Quiesced => Notice::Paused { reason, quiesced: true },
        LeaseChange::Resumed => Notice::Resumed,
    }
}

/// Converts a guest incident to a notice for hostd.
pub(crate) fn incident_notice(incident: Incident) -> Notice {
    match incident {
        Incident::Panic(kind) => Notice::GuestPanicked { kind },
        Incident::WatchdogExpired => Notice::WatchdogExpired,
        Incident::Paused(reason) => Notice::Paused { reason, quiesced: false },
    }
}
