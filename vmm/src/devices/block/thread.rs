//! The thread of a disk, and the handle by which others reach it.
//!
//! The thread waits for four things at once: a command, a doorbell, a completion, and the gate. It never waits for the
//! disk itself, so a disk that hangs leaves it able to answer; opening a file, which can hang, happens in the caller.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};
use vmm_control::DiskConfig;

use super::BlockError;
use super::backend::Backend;
use super::config::{BlockConfig, Geometry, SECTOR_BYTES};
use super::disk::{self, FileFacts, OpenDisk, ReopenError};
use super::engine::{Engine, Served, Standing};
use super::fault::DiskFaults;
use super::files::DiskFiles;
use super::metrics::BlockMetrics;
use super::request::Request;
use crate::event_notifier::{EventNotifier, poll_timeout, readable};
use crate::lease::quiesce::{DiskGate, Drained, Quiesce, QuiesceError};
use crate::sandbox::Role;
use crate::sync::locked;
use crate::virtio::device::DeviceError;
use crate::virtio::{DeviceQueue, QueueError, VirtioInterrupt};

/// How often requests that wait look at the gate. It notifies nobody: vCPU threads close and open it.
const GATE_LOOK: Duration = Duration::from_millis(10);
/// How long a caller waits for an answer that needs no disk.
const ANSWER: Duration = Duration::from_secs(2);
/// Past its deadline nobody waits for a drain any more, and who asked has found out by itself.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);
/// How long the thread stays for requests in the kernel when the machine ends.
const FAREWELL: Duration = Duration::from_secs(2);

/// What a driver has set up.
pub(super) struct Setup {
    pub queue: DeviceQueue,
    /// Of virtio-scsi.
    pub control: Option<DeviceQueue>,
    /// Doorbells of these queues.
    pub kicks: Vec<Arc<EventNotifier>>,
    pub interrupt: Arc<dyn VirtioInterrupt>,
    pub write_through: bool,
    /// Of a guest that was saved.
    pub pending: Vec<Request>,
}

/// Why a disk is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Everything that the guest wrote must be in the file.
    Flush,
    /// Nothing may reach the file later; a frozen disk is enough.
    LeaseExpiry,
}

/// The result of [`Command::Close`].
pub(super) enum Closed {
    Yes,
    Frozen,
    Busy,
}

pub(super) enum Command {
    Activate(Box<Setup>),
    /// The reset with this number.
    Reset(u64),
    /// The caller waits until then.
    Drain {
        until: Instant,
        answer: Sender<Drained>,
        purpose: Purpose,
    },
    Close(Sender<Closed>),
    /// The response is whether the file is still open.
    Resume(Sender<bool>),
    Open {
        backend: Box<dyn Backend>,
        direct: Option<usize>,
        done: Sender<()>,
    },
    Standing(Sender<Option<Standing>>),
    /// To so many sectors.
    Resize(u64),
    /// Requests that failed are tried again.
    Retry,
    Look,
    Stop,
    /// The disk leaves its guest: answered when nothing of it is open.
    End(Sender<()>),
}

/// Reaches the thread.
pub(super) struct Link {
    commands: Mutex<Sender<Command>>,
    wake: Arc<EventNotifier>,
    metrics: Arc<BlockMetrics>,
    resets_asked: AtomicU64,
    resets_done: AtomicU64,
    /// The thread has ended and left nothing in the kernel.
    ended: AtomicBool,
    /// Its capacity may grow.
    geometry: Mutex<Geometry>,
}

impl Link {
    pub(super) fn send(&self, command: Command) -> Result<(), DeviceError> {
        // Bounded by its senders: the transport waits for a reset before it activates again, and every other command
        // is answered before its sender goes on.
        let sent = locked(&self.commands).send(command);
        self.wake.notify();
        sent.map_err(|_| DeviceError::ThreadGone { device: "block" })
    }

    pub(super) fn begin_reset(&self) {
        let number = self.resets_asked.fetch_add(1, Ordering::SeqCst) + 1;
        if self.send(Command::Reset(number)).is_err() {
            // A thread that has ended has nothing in the kernel.
            self.resets_done.store(number, Ordering::SeqCst);
        }
    }

    pub(super) fn is_reset(&self) -> bool {
        self.resets_done.load(Ordering::SeqCst) >= self.resets_asked.load(Ordering::SeqCst)
    }

    /// `None` while the kernel has requests.
    pub(super) fn standing(&self) -> Result<Option<Standing>, DeviceError> {
        let (answer, standing) = channel();
        self.send(Command::Standing(answer))?;
        standing.recv_timeout(ANSWER).map_err(|_| DeviceError::NoAnswer { device: "block" })
    }

    pub(super) fn geometry(&self) -> Geometry {
        locked(&self.geometry).clone()
    }

    pub(super) fn metrics(&self) -> &Arc<BlockMetrics> {
        &self.metrics
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let _ = self.send(Command::Stop);
    }
}

/// Starts the thread of a disk: on a file, with the alignment of its O_DIRECT, or on none before it is opened.
pub(super) fn start(
    config: &BlockConfig,
    geometry: Geometry,
    gate: Arc<DiskGate>,
    backend: Option<(Box<dyn Backend>, Option<usize>)>,
    faults: Arc<dyn DiskFaults>,
) -> Result<Arc<Link>, BlockError> {
    let name = config.name.as_str();
    let failed = |source| BlockError::Thread { disk: name.to_owned(), source };
    let metrics = Arc::new(BlockMetrics::default());
    let mut engine = Engine::new(config, geometry.clone(), gate, Arc::clone(&metrics));
    if let Some((backend, direct)) = backend {
        engine.open(backend, direct);
    }
    let (commands, received) = channel();
    let wake = Arc::new(EventNotifier::new().map_err(failed)?);
    let link = Arc::new(Link {
        commands: Mutex::new(commands),
        wake: Arc::clone(&wake),
        metrics,
        resets_asked: AtomicU64::new(0),
        resets_done: AtomicU64::new(0),
        ended: AtomicBool::new(false),
        geometry: Mutex::new(geometry),
    });
    let thread = DiskThread {
        name: name.to_owned(),
        engine,
        received,
        wake,
        link: Arc::downgrade(&link),
        active: None,
        drains: Vec::new(),
        reset: None,
        end: None,
        faults,
        started: Instant::now(),
    };
    Role::Disk.spawn(name, move || thread.run()).map_err(failed)?;
    Ok(link)
}

struct Active {
    kicks: Vec<Arc<EventNotifier>>,
    interrupt: Arc<dyn VirtioInterrupt>,
}

struct DiskThread {
    name: String,
    engine: Engine,
    received: Receiver<Command>,
    wake: Arc<EventNotifier>,
    link: std::sync::Weak<Link>,
    active: Option<Active>,
    /// Who waits for a drain: the lease, the end of the machine and an unplug may meet.
    drains: Vec<(Instant, Sender<Drained>, Purpose)>,
    /// A reset that waits for the kernel.
    reset: Option<u64>,
    /// Who waits for the end.
    end: Option<Sender<()>>,
    faults: Arc<dyn DiskFaults>,
    /// The engine's time begins here.
    started: Instant,
}

impl DiskThread {
    fn run(mut self) {
        let mut look_again = None;
        loop {
            self.wait(look_again);
            if !self.obey() {
                break;
            }
            let reaped = self.engine.reap(self.started.elapsed());
            self.judge(reaped);
            self.drains.retain(|(until, ..)| until.elapsed() < AFTER_DEADLINE);
            // A disk that leaves its guest is drained while the gate is open for the others: it begins nothing before it has answered.
            let served =
                if self.drains.is_empty() { self.engine.serve(self.started.elapsed()) } else { Ok(Served::Stalled) };
            look_again = match served {
                Ok(Served::Stalled) => Some(GATE_LOOK),
                Ok(Served::Throttled(wait)) => Some(wait),
                Ok(Served::Idle) | Err(_) => None,
            };
            self.judge(served.map(|_| ()));
            if let Some(fault) = self.engine.take_fault() {
                tracing::error!(disk = %self.name, what = fault.what, "an I/O error stops the guest");
                self.faults.stopped(fault);
            }
            self.answer_those_who_wait();
        }
        self.farewell();
    }

    /// Sleeps until there is something to do.
    fn wait(&self, look_again: Option<Duration>) {
        let timeout = look_again.map_or(PollTimeout::NONE, poll_timeout);
        let mut fds = vec![readable(&self.wake)];
        if let Some(active) = &self.active {
            fds.extend(active.kicks.iter().map(readable));
        }
        if let Some(backend) = self.engine.backend() {
            fds.push(readable(backend.completions()));
        }
        match poll(&mut fds, timeout) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => {
                // Only a broken descriptor table gets here. Slow, but the disk goes on.
                tracing::error!(disk = %self.name, %error, "the disk's thread cannot wait");
                std::thread::sleep(GATE_LOOK);
            }
        }
        self.wake.clear();
        if let Some(active) = &self.active {
            active.kicks.iter().for_each(|kick| {
                kick.clear();
            });
        }
    }

    /// Carries out what was asked. False at the end.
    fn obey(&mut self) -> bool {
        loop {
            match self.received.try_recv() {
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return false,
                Ok(Command::End(answer)) => {
                    self.end = Some(answer);
                    return false;
                }
                Err(TryRecvError::Empty) => return true,
                Ok(command) => self.carry_out(command),
            }
        }
    }

    fn carry_out(&mut self, command: Command) {
        match command {
            Command::Activate(setup) => {
                let Setup { queue, control, kicks, interrupt, write_through, pending } = *setup;
                self.engine.activate(queue, control, write_through);
                self.active = Some(Active { kicks, interrupt });
                self.engine.adopt(pending);
            }
            Command::Reset(number) => {
                self.active = None;
                self.engine.reset();
                self.reset = Some(number);
            }
            Command::Drain { until, answer, purpose } => {
                match purpose {
                    Purpose::Flush => self.engine.begin_drain(),
                    Purpose::LeaseExpiry => self.engine.begin_lease_drain(),
                }
                self.drains.push((until, answer, purpose));
            }
            Command::Resume(answer) => {
                self.drains.retain(|(.., purpose)| *purpose != Purpose::LeaseExpiry);
                let _ = answer.send(self.engine.resume());
            }
            Command::Close(answer) => {
                let closed = match self.engine.close() {
                    true => Closed::Yes,
                    false if self.engine.is_frozen() => Closed::Frozen,
                    false => Closed::Busy,
                };
                // Nobody there: the caller has given up waiting.
                let _ = answer.send(closed);
            }
            Command::Open { backend, direct, done } => {
                self.engine.open(backend, direct);
                let _ = done.send(());
            }
            Command::Standing(answer) => {
                let _ = answer.send(self.engine.standing());
            }
            Command::Resize(sectors) => {
                if let (true, Some(active)) = (self.engine.resize(sectors), &self.active) {
                    active.interrupt.config_changed();
                }
            }
            Command::Retry => self.engine.retry(),
            Command::Look | Command::Stop | Command::End(_) => {}
        }
    }

    /// A driver's error stops the device until the driver resets it.
    fn judge(&mut self, result: Result<(), QueueError>) {
        let Err(error) = result else {
            return;
        };
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        tracing::warn!(disk = %self.name, %error, cause, "the guest's driver broke the protocol; the disk waits for its reset");
        self.engine.stop_serving();
        if let Some(active) = self.active.take() {
            active.interrupt.needs_reset();
        }
    }

    fn answer_those_who_wait(&mut self) {
        if let Some(drain) = self.engine.drained() {
            for (_, answer, _) in self.drains.drain(..) {
                // Nobody there: the caller has given up waiting.
                let _ = answer.send(Drained { completed: drain.completed, cancelled: drain.cancelled });
            }
        } else if self.engine.is_frozen() {
            for (_, answer, _) in self.drains.extract_if(.., |(.., purpose)| *purpose == Purpose::LeaseExpiry) {
                let _ = answer.send(Drained::default());
            }
        }
        if self.engine.in_flight() == 0
            && let Some(number) = self.reset.take()
            && let Some(link) = self.link.upgrade()
        {
            link.resets_done.fetch_max(number, Ordering::SeqCst);
        }
    }

    /// The machine ends: gives requests in the kernel a moment.
    fn farewell(mut self) {
        let until = Instant::now() + FAREWELL;
        self.engine.stop_serving();
        while self.engine.in_flight() > 0 && Instant::now() < until {
            self.wait(Some(GATE_LOOK));
            let reaped = self.engine.reap(self.started.elapsed());
            self.judge(reaped);
        }
        let clean = self.engine.in_flight() == 0;
        self.engine.abandon();
        if let Some(link) = self.link.upgrade() {
            // Commands that come from now on, an open file among them, are dropped with their channel.
            link.ended.store(clean, Ordering::SeqCst);
        }
        drop(self.received);
        if let Some(answer) = self.end {
            let _ = answer.send(());
        }
    }
}

/// A disk from the outside: quiesce, metrics. The machine keeps one for each disk.
pub struct BlockHandle {
    pub(super) name: String,
    pub(super) files: Arc<DiskFiles>,
    /// What its files are, and what was found of them.
    pub(super) known: Mutex<(BlockConfig, FileFacts)>,
    pub(super) link: Arc<Link>,
}

impl BlockHandle {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn facts(&self) -> FileFacts {
        locked(&self.known).1
    }

    pub fn files(&self) -> &Arc<DiskFiles> {
        &self.files
    }

    pub fn metrics(&self) -> &BlockMetrics {
        self.link.metrics()
    }

    /// Has the thread look at gate and ring now, instead of in a few milliseconds.
    pub fn kick(&self) {
        let _ = self.link.send(Command::Look);
    }

    /// Has the requests that failed, if any, tried again.
    pub fn retry(&self) {
        let _ = self.link.send(Command::Retry);
    }

    /// Ends the thread for good, after a drain: once it has, nothing of this disk is open and nobody opens it again. False when its
    /// file system hangs; the thread goes on and ends when it can.
    pub fn end(&self) -> bool {
        let (answer, ended) = channel();
        if self.link.send(Command::End(answer)).is_err() {
            return self.has_ended();
        }
        let _ = ended.recv_timeout(ANSWER);
        self.has_ended()
    }

    fn has_ended(&self) -> bool {
        self.link.ended.load(Ordering::SeqCst)
    }

    fn no_answer(&self) -> QuiesceError {
        QuiesceError::NoAnswer { disk: self.name.clone() }
    }

    fn drain(&self, until: Instant, purpose: Purpose) -> Result<Drained, QuiesceError> {
        let (answer, drained) = channel();
        let sent = self.link.send(Command::Drain { until, answer, purpose });
        match drained.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(drained) => Ok(drained),
            // A disk that was unplugged meanwhile is as quiet as one can be.
            Err(_) if self.has_ended() => Ok(Drained::default()),
            Err(_) if sent.is_err() => Err(self.no_answer()),
            Err(RecvTimeoutError::Disconnected) => Err(self.no_answer()),
            Err(RecvTimeoutError::Timeout) => match self.metrics().in_flight.get() {
                0 => Err(self.no_answer()),
                in_flight => Err(QuiesceError::StillInFlight { disk: self.name.clone(), in_flight }),
            },
        }
    }

    /// Ends a lease drain, and returns whether the file is still open.
    fn resume(&self) -> Result<bool, QuiesceError> {
        let (answer, is_open) = channel();
        self.link.send(Command::Resume(answer)).map_err(|_| self.no_answer())?;
        is_open.recv_timeout(ANSWER).map_err(|_| self.no_answer())
    }
}

impl Quiesce for BlockHandle {
    fn cancel_and_drain(&self, until: Instant) -> Result<Drained, QuiesceError> {
        self.drain(until, Purpose::Flush)
    }

    fn drain_at_expiry(&self, until: Instant) -> Result<Drained, QuiesceError> {
        self.drain(until, Purpose::LeaseExpiry)
    }

    fn close(&self) {
        let (answer, closed) = channel();
        if self.link.send(Command::Close(answer)).is_err() {
            return;
        }
        match closed.recv_timeout(ANSWER) {
            Ok(Closed::Yes) => self.files.let_go(),
            Ok(Closed::Frozen) => {
                tracing::warn!(disk = %self.name, "storage failed to write the image's metadata: it is kept in memory");
            }
            Ok(Closed::Busy) => {
                tracing::error!(disk = %self.name, "the disk was not closed: it has requests in the kernel");
            }
            Err(_) => {
                tracing::error!(disk = %self.name, "the disk was not closed in time: its file system hangs");
            }
        }
    }

    fn has_file(&self) -> bool {
        self.has_ended() || self.files.are_here()
    }

    fn want_file(&self) {
        self.files.want();
    }

    fn reopen(&self) -> Result<(), QuiesceError> {
        // The guest has no such disk any more.
        if self.has_ended() {
            return Ok(());
        }
        // A disk that did not drain in time is still open. Opening it again would drop its requests in the kernel and
        // its cached qcow2 metadata, and with them writes that the guest has seen complete.
        if self.resume()? {
            return Ok(());
        }
        let (config, facts) = locked(&self.known).clone();
        let path = || config.path.display().to_string();
        let disk = disk::reopen(&config, &self.files, facts).map_err(|error| match error {
            ReopenError::Open(source) => QuiesceError::Reopen { disk: self.name.clone(), path: path(), source },
            ReopenError::Changed(what) => QuiesceError::Changed { disk: self.name.clone(), path: path(), what },
        })?;
        self.serve_from(disk, path())
    }
}

impl BlockHandle {
    /// Opens a closed disk from other files. A driver of virtio-blk is told if it has grown; one of virtio-scsi has to ask.
    pub fn open_as(&self, new: &DiskConfig) -> Result<(), QuiesceError> {
        let (before, facts) = locked(&self.known).clone();
        let config = BlockConfig { path: new.path.clone(), format: new.format, backing: new.backing.clone(), ..before };
        let path = config.path.display().to_string();
        let changed = |what| QuiesceError::Changed { disk: self.name.clone(), path: path.clone(), what };
        let disk = OpenDisk::open(&config, &self.files).map_err(|error| changed(crate::error::chain(&error)))?;
        if disk.facts.bytes < facts.bytes {
            return Err(changed(format!("it has {} bytes, and had {}", disk.facts.bytes, facts.bytes)));
        }
        *locked(&self.known) = (config, disk.facts);
        let block = u64::from(self.link.geometry().block_bytes);
        let sectors = disk.facts.bytes / block * block / SECTOR_BYTES;
        locked(&self.link.geometry).capacity_sectors = sectors;
        self.link.send(Command::Resize(sectors)).map_err(|_| self.no_answer())?;
        self.serve_from(disk, path)
    }

    fn serve_from(&self, disk: OpenDisk, path: String) -> Result<(), QuiesceError> {
        let direct = disk.direct;
        let backend = disk.into_backend(&self.name).map_err(|error| QuiesceError::Reopen {
            disk: self.name.clone(),
            path,
            source: std::io::Error::other(error),
        })?;
        let (done, opened) = channel();
        let sent = self.link.send(Command::Open { backend, direct, done });
        match opened.recv_timeout(ANSWER) {
            Ok(()) => Ok(()),
            Err(_) if sent.is_err() && self.has_ended() => Ok(()),
            Err(_) => Err(self.no_answer()),
        }
    }
}
