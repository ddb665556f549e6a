//! A disk's I/O thread, and the handle through which other threads control it.
//!
//! The thread waits for commands, doorbells, completions and the gate. It never blocks on storage, so it stays
//! responsive when the disk hangs. Opening a file can hang, so the caller does that.

use std::fs::File;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};
use vmm_control::DiskConfig;

use super::BlockError;
use super::backend::Backend;
use super::busy_poll::BusyPoll;
use super::config::{BlockConfig, Geometry, SECTOR_BYTES, ScsiIdentity};
use super::disk::{self, FileInfo, OpenDisk, ReopenError};
use super::engine::{Engine, QueueState, ServeOutcome, Virtqueues};
use super::fault::DiskFaults;
use super::files::DiskFiles;
use super::metrics::BlockMetrics;
use super::profile::DiskProfile;
use super::sata;
use super::state::UnfinishedWork;
use crate::event_notifier::{EventNotifier, poll_timeout, readable};
use crate::lease::quiesce::{DiskGate, DrainResult, Quiesce, QuiesceError};
use crate::sandbox::ThreadRole;
use crate::sync::locked;
use crate::virtio::device::DeviceError;
use crate::virtio::{QueueError, VirtioInterrupt};

/// How often stalled requests poll the gate. vCPU threads close and open the gate, which sends no notification.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for a command that needs no disk I/O.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A drain is dropped this long after its deadline, when its caller has already timed out.
const DRAIN_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How long the thread waits for requests in flight at VM shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The queues and features that the driver has configured.
pub(super) struct ActivationParameters {
    pub queues: Virtqueues,
    /// Doorbells of these queues.
    pub kicks: Vec<Arc<EventNotifier>>,
    pub interrupt: Arc<dyn VirtioInterrupt>,
    pub write_through: bool,
    /// Restored from a saved state.
    pub unfinished: UnfinishedWork,
}

/// Why a disk is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainPurpose {
    /// Everything that the guest wrote must be in the file.
    Flush,
    /// Nothing may reach the file later; a frozen disk is enough.
    LeaseExpiry,
}

/// The result of [`Command::Close`].
pub(super) enum CloseResult {
    Closed,
    Frozen,
    Busy,
}

pub(super) enum Command {
    SetProfile(DiskProfile),
    Activate(Box<ActivationParameters>),
    AttachSata(Arc<sata::Controller>),
    /// hostd's socket for the commands of a passthrough disk.
    AttachScsi(File),
    /// A device reset, with its sequence number.
    Reset(u64),
    /// The caller waits until `deadline`.
    Drain {
        deadline: Instant,
        reply: Sender<DrainResult>,
        purpose: DrainPurpose,
    },
    Close(Sender<CloseResult>),
    /// The response is whether the file is still open.
    Resume(Sender<bool>),
    Open {
        backend: Box<dyn Backend>,
        direct_alignment: Option<usize>,
        done: Sender<()>,
    },
    QueueState(Sender<Option<QueueState>>),
    /// The new capacity in sectors.
    Resize(u64),
    /// Retries the failed requests.
    Retry,
    Wake,
    /// The response is sent after the thread has next served the disk.
    #[cfg(test)]
    AwaitPass(Sender<()>),
    Stop,
    /// The disk is unplugged. The response is sent once all its files are closed.
    Shutdown(Sender<()>),
}

/// The command channel to the disk thread, and the state shared with it.
pub(super) struct ThreadLink {
    commands: Mutex<Sender<Command>>,
    wake: Arc<EventNotifier>,
    metrics: Arc<BlockMetrics>,
    resets_requested: AtomicU64,
    resets_done: AtomicU64,
    /// The thread has exited with no request in flight.
    has_exited_drained: AtomicBool,
    /// The capacity may grow.
    geometry: Mutex<Geometry>,
    /// See [`Engine::has_large_requests`].
    pub(super) has_large_requests: Arc<AtomicBool>,
}

impl ThreadLink {
    pub(super) fn send(&self, command: Command) -> Result<(), DeviceError> {
        // The senders bound the channel: the transport waits for a reset before it activates again, and the sender of
        // any other command waits for its response.
        let sent = locked(&self.commands).send(command);
        self.wake.notify();
        sent.map_err(|_| DeviceError::ThreadGone { device: "block" })
    }

    /// Wakes the thread without a command, so that a guest cannot fill the channel.
    pub(super) fn wake(&self) {
        self.wake.notify();
    }

    pub(super) fn begin_reset(&self) {
        let reset_number = self.resets_requested.fetch_add(1, Ordering::SeqCst) + 1;
        if self.send(Command::Reset(reset_number)).is_err() {
            // A thread that has exited has no request in flight.
            self.resets_done.store(reset_number, Ordering::SeqCst);
        }
    }

    pub(super) fn is_reset(&self) -> bool {
        self.resets_done.load(Ordering::SeqCst) >= self.resets_requested.load(Ordering::SeqCst)
    }

    /// `None` while requests are in flight.
    pub(super) fn queue_state(&self) -> Result<Option<QueueState>, DeviceError> {
        let (reply, queue_state) = channel();
        self.send(Command::QueueState(reply))?;
        queue_state.recv_timeout(RESPONSE_TIMEOUT).map_err(|_| DeviceError::NoResponse { device: "block" })
    }

    pub(super) fn geometry(&self) -> Geometry {
        locked(&self.geometry).clone()
    }

    pub(super) fn metrics(&self) -> &Arc<BlockMetrics> {
        &self.metrics
    }
}

impl Drop for ThreadLink {
    fn drop(&mut self) {
        let _ = self.send(Command::Stop);
    }
}

/// Starts a disk's thread. `backend` holds the backend and its O_DIRECT alignment, or is `None` for a closed disk.
pub(super) fn start(
    config: &BlockConfig,
    geometry: Geometry,
    identity: ScsiIdentity,
    gate: Arc<DiskGate>,
    backend: Option<(Box<dyn Backend>, Option<usize>)>,
    faults: Arc<dyn DiskFaults>,
) -> Result<Arc<ThreadLink>, BlockError> {
    let name = config.name.as_str();
    let thread_error = |source| BlockError::Thread { disk: name.to_owned(), source };
    let metrics = Arc::new(BlockMetrics::default());
    let mut engine = Engine::new(config, geometry.clone(), gate, Arc::clone(&metrics)).with_scsi_identity(identity);
    if let Some((backend, direct)) = backend {
        engine.open(backend, direct);
    }
    let (commands, receiver) = channel();
    let wake = Arc::new(EventNotifier::new().map_err(thread_error)?);
    let link = Arc::new(ThreadLink {
        commands: Mutex::new(commands),
        wake: Arc::clone(&wake),
        metrics,
        resets_requested: AtomicU64::new(0),
        resets_done: AtomicU64::new(0),
        has_exited_drained: AtomicBool::new(false),
        geometry: Mutex::new(geometry),
        has_large_requests: Arc::clone(&engine.has_large_requests),
    });
    let thread = DiskThread {
        name: name.to_owned(),
        engine,
        commands: receiver,
        wake,
        driver_poll: BusyPoll::default(),
        storage_poll: BusyPoll::default(),
        link: Arc::downgrade(&link),
        active: None,
        drains: Vec::new(),
        pending_reset: None,
        is_reset_waiting: false,
        shutdown_reply: None,
        #[cfg(test)]
        pass_waiter: None,
        faults,
        started: Instant::now(),
    };
    ThreadRole::Disk.spawn(name, move || thread.run()).map_err(thread_error)?;
    Ok(link)
}

struct ActiveDriver {
    kicks: Vec<Arc<EventNotifier>>,
    interrupt: Arc<dyn VirtioInterrupt>,
}

struct DiskThread {
    name: String,
    engine: Engine,
    commands: Receiver<Command>,
    wake: Arc<EventNotifier>,
    /// For waits without a request in flight. A driver can respond at once even if the storage is too slow for polling.
    driver_poll: BusyPoll,
    /// For waits with one request in flight.
    storage_poll: BusyPoll,
    link: std::sync::Weak<ThreadLink>,
    active: Option<ActiveDriver>,
    /// The callers waiting for a drain. Lease expiry, VM shutdown and hot unplug can overlap.
    drains: Vec<(Instant, Sender<DrainResult>, DrainPurpose)>,
    /// A reset that waits for requests in flight.
    pending_reset: Option<u64>,
    /// The value last passed to [`DiskFaults::set_reset_waiting`].
    is_reset_waiting: bool,
    /// The caller waiting for the thread to exit.
    shutdown_reply: Option<Sender<()>>,
    #[cfg(test)]
    pass_waiter: Option<Sender<()>>,
    faults: Arc<dyn DiskFaults>,
    /// The origin of the engine's clock.
    started: Instant,
}

impl DiskThread {
    fn run(mut self) {
        let mut poll_after = None;
        loop {
            self.wait(poll_after);
            if !self.handle_commands() {
                break;
            }
            let reap_result = self.engine.reap(self.started.elapsed());
            self.handle_driver_error(reap_result);
            self.drains.retain(|(deadline, ..)| deadline.elapsed() < DRAIN_GRACE_PERIOD);
            // An unplugged disk is drained while the gate stays open for the other disks, so it must submit nothing
            // until the drain completes.
            let serve_result = if self.drains.is_empty() {
                self.engine.serve(self.started.elapsed())
            } else {
                Ok(ServeOutcome::Stalled)
            };
            poll_after = match serve_result {
                Ok(ServeOutcome::Stalled) => Some(GATE_POLL_INTERVAL),
                Ok(ServeOutcome::Throttled(wait)) => Some(wait),
                Ok(ServeOutcome::Idle) | Err(_) => None,
            };
            self.handle_driver_error(serve_result.map(|_| ()));
            if let Some(fault) = self.engine.take_fault() {
                tracing::error!(disk = %self.name, what = fault.message, "pausing the guest after an I/O error");
                self.faults.report_stop(fault);
            }
            self.notify_waiters();
            self.set_reset_waiting(self.engine.is_reset_waiting());
            #[cfg(test)]
            if let Some(waiter) = self.pass_waiter.take() {
                let _ = waiter.send(());
            }
        }
        self.shut_down();
    }

    /// Waits until there is something to do.
    fn wait(&mut self, poll_after: Option<Duration>) {
        let timeout = poll_after.map_or(PollTimeout::NONE, poll_timeout);
        let mut fds = vec![readable(&self.wake)];
        if let Some(active) = &self.active {
            fds.extend(active.kicks.iter().map(readable));
        }
        if let Some(backend) = self.engine.backend() {
            fds.push(readable(backend.completions()));
        }
        fds.extend(self.engine.awaited_socket().map(readable));
        let poll_result = match self.engine.in_flight() {
            0 => self.driver_poll.wait(&mut fds, timeout),
            1 => self.storage_poll.wait(&mut fds, timeout),
            // The storage has work while this thread wakes, and polling would take CPU time from worker threads.
            _ => poll(&mut fds, timeout).map(drop),
        };
        match poll_result {
            Ok(()) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => {
                // Only a corrupt descriptor table causes this. The disk keeps working, slowly.
                tracing::error!(disk = %self.name, %error, "poll failed in the disk thread");
                std::thread::sleep(GATE_POLL_INTERVAL);
            }
        }
        // Each read is a system call, so skip the eventfds that were not signaled.
        let kicks = self.active.iter().flat_map(|active| &active.kicks);
        for (event, _) in [&self.wake].into_iter().chain(kicks).zip(&fds).filter(|(_, fd)| fd.any() != Some(false)) {
            event.clear();
        }
    }

    /// Handles the queued commands. Returns false if the thread must exit.
    fn handle_commands(&mut self) -> bool {
        loop {
            match self.commands.try_recv() {
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return false,
                Ok(Command::Shutdown(reply)) => {
                    self.shutdown_reply = Some(reply);
                    return false;
                }
                Err(TryRecvError::Empty) => return true,
                Ok(command) => self.handle_command(command),
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::SetProfile(profile) => self.engine.set_profile(profile),
            Command::Activate(setup) => {
                let ActivationParameters { queues, kicks, interrupt, write_through, unfinished } = *setup;
                self.engine.activate_queues(queues, write_through);
                self.active = Some(ActiveDriver { kicks, interrupt });
                self.engine.restore(unfinished);
            }
            Command::AttachSata(controller) => self.engine.attach_sata(controller),
            Command::AttachScsi(socket) => {
                let attached = self.engine.attach_scsi(socket);
                self.handle_driver_error(attached);
            }
            Command::Reset(reset_number) => {
                self.active = None;
                self.engine.reset();
                self.pending_reset = Some(reset_number);
            }
            Command::Drain { deadline, reply, purpose } => {
                match purpose {
                    DrainPurpose::Flush => self.engine.begin_drain(),
                    DrainPurpose::LeaseExpiry => self.engine.begin_lease_drain(),
                }
                self.drains.push((deadline, reply, purpose));
            }
            Command::Resume(reply) => {
                self.drains.retain(|(.., purpose)| *purpose != DrainPurpose::LeaseExpiry);
                let _ = reply.send(self.engine.try_resume());
            }
            Command::Close(reply) => {
                let closed = match self.engine.try_close() {
                    true => CloseResult::Closed,
                    false if self.engine.is_frozen() => CloseResult::Frozen,
                    false => CloseResult::Busy,
                };
                // Sending fails if the caller has timed out.
                let _ = reply.send(closed);
            }
            Command::Open { backend, direct_alignment, done } => {
                self.engine.open(backend, direct_alignment);
                let _ = done.send(());
            }
            Command::QueueState(reply) => {
                let _ = reply.send(self.engine.queue_state());
            }
            Command::Resize(sectors) => {
                if let (true, Some(active)) = (self.engine.resize(sectors), &self.active) {
                    active.interrupt.config_changed();
                }
            }
            Command::Retry => self.engine.retry_failed(),
            #[cfg(test)]
            Command::AwaitPass(reply) => self.pass_waiter = Some(reply),
            Command::Wake | Command::Stop | Command::Shutdown(_) => {}
        }
    }

    /// A driver error stops the device until the driver resets it.
    fn handle_driver_error(&mut self, result: Result<(), QueueError>) {
        let Err(error) = result else {
            return;
        };
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        tracing::warn!(disk = %self.name, %error, cause, "the guest driver violated the virtio protocol; the disk needs a reset");
        self.engine.stop_serving();
        if let Some(active) = self.active.take() {
            active.interrupt.needs_reset();
        }
    }

    fn set_reset_waiting(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_reset_waiting, is_waiting) != is_waiting {
            self.faults.set_reset_waiting(&self.name, is_waiting);
        }
    }

    fn notify_waiters(&mut self) {
        if let Some(drain) = self.engine.completed_drain() {
            for (_, reply, _) in self.drains.drain(..) {
                // Sending fails if the caller has timed out.
                let _ = reply.send(DrainResult { completed: drain.completed, cancelled: drain.cancelled });
            }
        } else if self.engine.is_frozen() {
            for (_, reply, _) in self.drains.extract_if(.., |(.., purpose)| *purpose == DrainPurpose::LeaseExpiry) {
                let _ = reply.send(DrainResult::default());
            }
        }
        if self.engine.in_flight() == 0
            && let Some(reset_number) = self.pending_reset.take()
            && let Some(link) = self.link.upgrade()
        {
            link.resets_done.fetch_max(reset_number, Ordering::SeqCst);
        }
    }

    /// Waits briefly for requests in flight before the thread exits.
    fn shut_down(mut self) {
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        self.engine.stop_serving();
        while self.engine.in_flight() > 0 && Instant::now() < deadline {
            self.wait(Some(GATE_POLL_INTERVAL));
            let reaped = self.engine.reap(self.started.elapsed());
            self.handle_driver_error(reaped);
        }
        self.set_reset_waiting(false);
        let is_drained = self.engine.in_flight() == 0;
        self.engine.drop_or_leak();
        if let Some(link) = self.link.upgrade() {
            // Later commands, including any open file that they carry, are dropped with the channel.
            link.has_exited_drained.store(is_drained, Ordering::SeqCst);
        }
        drop(self.commands);
        if let Some(reply) = self.shutdown_reply {
            let _ = reply.send(());
        }
    }
}

/// The handle for quiescing a disk and reading its metrics. The machine has one per disk.
pub struct BlockHandle {
    pub(super) name: String,
    pub(super) files: Arc<DiskFiles>,
    /// The disk's current configuration and probe result.
    pub(super) config_and_info: Mutex<(BlockConfig, FileInfo)>,
    pub(super) link: Arc<ThreadLink>,
}

impl BlockHandle {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn file_info(&self) -> FileInfo {
        let (_, info) = *locked(&self.config_and_info);
        info
    }

    pub fn files(&self) -> &Arc<DiskFiles> {
        &self.files
    }

    pub fn metrics(&self) -> &BlockMetrics {
        self.link.metrics()
    }

    /// Makes the thread check the gate and the ring now, instead of in a few milliseconds.
    pub fn kick(&self) {
        let _ = self.link.send(Command::Wake);
    }

    #[cfg(test)]
    pub(super) fn wait_for_pass(&self) {
        let (reply, served) = channel();
        self.link.send(Command::AwaitPass(reply)).unwrap();
        served.recv().unwrap();
    }

    /// Returns false if the disk has ended.
    pub(crate) fn attach_scsi(&self, socket: File) -> bool {
        self.link.send(Command::AttachScsi(socket)).is_ok()
    }

    /// Retries the failed requests, if any.
    pub fn retry(&self) {
        let _ = self.link.send(Command::Retry);
    }

    /// Stops the thread permanently, after a drain. The disk's files are then closed and never reopened. Returns false
    /// if the file system hangs; the thread then exits as soon as it can.
    pub fn shut_down(&self) -> bool {
        let (reply, ended) = channel();
        if self.link.send(Command::Shutdown(reply)).is_err() {
            return self.has_ended();
        }
        let _ = ended.recv_timeout(RESPONSE_TIMEOUT);
        self.has_ended()
    }

    fn has_ended(&self) -> bool {
        self.link.has_exited_drained.load(Ordering::SeqCst)
    }

    fn unresponsive_error(&self) -> QuiesceError {
        QuiesceError::NoResponse { disk: self.name.clone() }
    }

    fn drain(&self, deadline: Instant, purpose: DrainPurpose) -> Result<DrainResult, QuiesceError> {
        let (reply, drained) = channel();
        let sent = self.link.send(Command::Drain { deadline, reply, purpose });
        match drained.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(drained) => Ok(drained),
            // A disk that was unplugged meanwhile counts as drained.
            Err(_) if self.has_ended() => Ok(DrainResult::default()),
            Err(_) if sent.is_err() => Err(self.unresponsive_error()),
            Err(RecvTimeoutError::Disconnected) => Err(self.unresponsive_error()),
            Err(RecvTimeoutError::Timeout) => match self.metrics().in_flight.get() {
                0 => Err(self.unresponsive_error()),
                in_flight => Err(QuiesceError::StillInFlight { disk: self.name.clone(), in_flight }),
            },
        }
    }

    /// Ends a lease drain, and returns whether the file is still open.
    fn resume(&self) -> Result<bool, QuiesceError> {
        let (reply, is_open) = channel();
        self.link.send(Command::Resume(reply)).map_err(|_| self.unresponsive_error())?;
        is_open.recv_timeout(RESPONSE_TIMEOUT).map_err(|_| self.unresponsive_error())
    }
}

impl Quiesce for BlockHandle {
    fn cancel_and_drain(&self, deadline: Instant) -> Result<DrainResult, QuiesceError> {
        self.drain(deadline, DrainPurpose::Flush)
    }

    fn drain_at_expiry(&self, deadline: Instant) -> Result<DrainResult, QuiesceError> {
        self.drain(deadline, DrainPurpose::LeaseExpiry)
    }

    fn close(&self) {
        let (reply, closed) = channel();
        if self.link.send(Command::Close(reply)).is_err() {
            return;
        }
        match closed.recv_timeout(RESPONSE_TIMEOUT) {
            Ok(CloseResult::Closed) => self.files.release(),
            Ok(CloseResult::Frozen) => {
                tracing::warn!(disk = %self.name, "cannot write the qcow2 metadata to storage; keeping it in memory");
            }
            Ok(CloseResult::Busy) => {
                tracing::error!(disk = %self.name, "cannot close the disk: requests are still in flight");
            }
            Err(_) => {
                tracing::error!(disk = %self.name, "closing the disk timed out: its file system hangs");
            }
        }
    }

    fn has_file(&self) -> bool {
        self.has_ended() || self.files.are_available()
    }

    fn request_file(&self) {
        self.files.request();
    }

    fn reopen(&self) -> Result<(), QuiesceError> {
        // The disk was unplugged.
        if self.has_ended() {
            return Ok(());
        }
        // A disk that did not drain in time is still open. Opening it again would drop its requests in the kernel and
        // its cached qcow2 metadata, and with them writes that the guest has seen complete.
        if self.resume()? {
            return Ok(());
        }
        let (config, info) = locked(&self.config_and_info).clone();
        let path = || config.path.display().to_string();
        let disk = disk::reopen(&config, &self.files, info).map_err(|error| match error {
            ReopenError::Open(source) => QuiesceError::Reopen { disk: self.name.clone(), path: path(), source },
            ReopenError::Changed(reason) => {
                QuiesceError::Changed { disk: self.name.clone(), path: path(), difference: reason }
            }
        })?;
        self.serve_from(disk, path())
    }
}

impl BlockHandle {
    /// Opens a closed disk from different files. If the disk has grown, the driver is notified, except that a
    /// virtio-scsi driver on a version 1 machine type must rescan.
    pub fn open_as(&self, new_config: &DiskConfig) -> Result<(), QuiesceError> {
        let (old_config, info) = locked(&self.config_and_info).clone();
        let config = BlockConfig {
            path: new_config.path.clone(),
            format: new_config.format,
            backing: new_config.backing.clone(),
            ..old_config
        };
        let path = config.path.display().to_string();
        let changed_error =
            |reason| QuiesceError::Changed { disk: self.name.clone(), path: path.clone(), difference: reason };
        let disk = OpenDisk::open(&config, &self.files).map_err(|error| changed_error(crate::error::chain(&error)))?;
        if disk.info.bytes < info.bytes {
            return Err(changed_error(format!("its size decreased to {} bytes from {}", disk.info.bytes, info.bytes)));
        }
        *locked(&self.config_and_info) = (config, disk.info);
        let block_bytes = u64::from(self.link.geometry().block_bytes);
        let sectors = disk.info.bytes / block_bytes * block_bytes / SECTOR_BYTES;
        locked(&self.link.geometry).capacity_sectors = sectors;
        self.link.send(Command::Resize(sectors)).map_err(|_| self.unresponsive_error())?;
        self.serve_from(disk, path)
    }

    fn serve_from(&self, disk: OpenDisk, path: String) -> Result<(), QuiesceError> {
        let direct_alignment = disk.direct_alignment;
        let backend = disk.into_backend(&self.name).map_err(|error| QuiesceError::Reopen {
            disk: self.name.clone(),
            path,
            source: std::io::Error::other(error),
        })?;
        let (done, opened) = channel();
        let sent = self.link.send(Command::Open { backend, direct_alignment, done });
        match opened.recv_timeout(RESPONSE_TIMEOUT) {
            Ok(()) => Ok(()),
            Err(_) if sent.is_err() && self.has_ended() => Ok(()),
            Err(_) => Err(self.unresponsive_error()),
        }
    }
}
