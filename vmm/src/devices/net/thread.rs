//! A NIC's main I/O thread, and the handle through which other threads control it.
//!
//! The thread waits for commands, doorbells and the tap. Each pass runs inside the guest's gate. While the gate is
//! closed, the thread waits only for commands. On a multiqueue tap it also controls the threads of the other pairs.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollTimeout, poll};

use super::NetError;
use super::config::{NegotiatedParameters, NetConfig};
use super::control::ControlState;
use super::engine::{EmulatedNic, Engine, WaitConditions};
use super::metrics::NetMetrics;
use super::multiqueue::Multiqueue;
use super::pair_thread::Fault;
use super::pair_threads::{PairTaps, PairThreads};
use super::tap::Tap;
use crate::cpu::gate::RunGate;
use crate::event_notifier::{EventNotifier, readable};
use crate::sandbox::ThreadRole;
use crate::sync::locked;
use crate::virtio::device::{DeviceError, QueuePosition};
use crate::virtio::{DeviceQueue, QueueError, VirtioInterrupt};

const DEVICE: &str = "net";
/// Timeout for a command. A pass takes milliseconds, but configuring the tap can block on the host's network.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay after a `poll` error, which only a corrupt descriptor table causes.
const POLL_ERROR_DELAY: Duration = Duration::from_millis(100);

pub(super) enum Command {
    Activate(Box<ActivationParameters>),
    ActivateMultiqueue(Box<(Multiqueue, Driver)>),
    /// Serve an emulated NIC instead of virtqueues.
    Attach(Box<dyn EmulatedNic>),
    /// A device reset, with its sequence number.
    Reset(u64),
    Positions(Sender<Option<Vec<QueuePosition>>>),
    SetLink(bool),
    /// A saved state was restored.
    Restored {
        link_up: bool,
    },
    Stop(Sender<()>),
}

/// The queues and features that the driver has configured.
pub(super) struct ActivationParameters {
    pub receive: DeviceQueue,
    pub transmit: DeviceQueue,
    pub negotiated: NegotiatedParameters,
    pub driver: Driver,
}

/// The driver's doorbells and interrupt.
pub(super) struct Driver {
    pub kicks: Vec<Arc<EventNotifier>>,
    pub interrupt: Arc<dyn VirtioInterrupt>,
}

/// The command channel to the NIC thread, and the state shared with it.
pub(super) struct ThreadLink {
    commands: Mutex<Sender<Command>>,
    wake: Arc<EventNotifier>,
    metrics: Arc<NetMetrics>,
    link_up: AtomicBool,
    /// Keeps its default on a NIC without a control queue.
    pub(super) control: Arc<Mutex<ControlState>>,
    resets_requested: AtomicU64,
    resets_done: AtomicU64,
}

impl ThreadLink {
    pub(super) fn send(&self, command: Command) -> Result<(), DeviceError> {
        // The senders bound the channel: the transport waits for a reset before it activates again, and other commands
        // are rare.
        let sent = locked(&self.commands).send(command);
        self.wake.notify();
        sent.map_err(|_| DeviceError::ThreadGone { device: DEVICE })
    }

    /// Makes the thread run a pass.
    pub(super) fn wake(&self) {
        self.wake.notify();
    }

    pub(super) fn begin_reset(&self) {
        // A legacy driver reads the MAC address without waiting for the reset to complete.
        *locked(&self.control) = ControlState::default();
        let reset_number = self.resets_requested.fetch_add(1, Ordering::SeqCst) + 1;
        if self.send(Command::Reset(reset_number)).is_err() {
            // A thread that has exited holds no guest memory.
            self.resets_done.fetch_max(reset_number, Ordering::SeqCst);
        }
    }

    pub(super) fn is_reset(&self) -> bool {
        self.resets_done.load(Ordering::SeqCst) >= self.resets_requested.load(Ordering::SeqCst)
    }

    pub(super) fn positions(&self) -> Result<Option<Vec<QueuePosition>>, DeviceError> {
        let (reply, positions) = channel();
        self.send(Command::Positions(reply))?;
        positions.recv_timeout(RESPONSE_TIMEOUT).map_err(|_| DeviceError::NoResponse { device: DEVICE })
    }

    pub(super) fn is_link_up(&self) -> bool {
        self.link_up.load(Ordering::SeqCst)
    }

    /// Sets the link status that the driver reads, without notifying it.
    pub(super) fn set_link_status(&self, up: bool) {
        self.link_up.store(up, Ordering::SeqCst);
    }
}

impl Drop for ThreadLink {
    fn drop(&mut self) {
        // The response is ignored.
        let _ = self.send(Command::Stop(channel().0));
    }
}

/// Starts a NIC's main thread, and a thread for each of `pair_taps`.
pub(super) fn start(
    name: &str,
    tap: Box<dyn Tap>,
    pair_taps: Option<PairTaps>,
    gate: Arc<RunGate>,
) -> Result<Arc<ThreadLink>, NetError> {
    let thread_error = |source| NetError::Thread { nic: name.to_owned(), source };
    let metrics = Arc::new(NetMetrics::default());
    let (commands, receiver) = channel();
    let wake = Arc::new(EventNotifier::new().map_err(thread_error)?);
    gate.notify_when_open(&wake);
    let link = Arc::new(ThreadLink {
        commands: Mutex::new(commands),
        wake: Arc::clone(&wake),
        metrics: Arc::clone(&metrics),
        link_up: AtomicBool::new(true),
        control: Arc::default(),
        resets_requested: AtomicU64::new(0),
        resets_done: AtomicU64::new(0),
    });
    let pair_threads = pair_taps.map(|taps| PairThreads::start(name, taps, &gate, &metrics, &wake));
    let mut engine = Engine::new(tap, metrics);
    engine.pair_threads = pair_threads.transpose().map_err(thread_error)?;
    let thread = NicThread {
        name: name.to_owned(),
        engine,
        gate,
        commands: receiver,
        wake,
        link: Arc::downgrade(&link),
        driver: None,
    };
    ThreadRole::Nic.spawn(name, move || thread.run()).map_err(thread_error)?;
    Ok(link)
}

/// Waits for one of `fds`, a signal or the timeout.
pub(super) fn poll_all(nic: &str, fds: &mut [PollFd<'_>], timeout: PollTimeout) {
    match poll(fds, timeout) {
        Ok(_) | Err(nix::errno::Errno::EINTR) => {}
        Err(error) => {
            tracing::error!(nic, %error, "poll failed in the NIC thread");
            std::thread::sleep(POLL_ERROR_DELAY);
        }
    }
}

struct NicThread {
    name: String,
    engine: Engine,
    gate: Arc<RunGate>,
    commands: Receiver<Command>,
    wake: Arc<EventNotifier>,
    link: Weak<ThreadLink>,
    driver: Option<Driver>,
}

impl NicThread {
    fn run(mut self) {
        // `None` while the guest is paused.
        let mut waits = Some(WaitConditions::default());
        loop {
            // Each pass checks all queues regardless of notifications, so a busy thread need not poll.
            if !waits.as_ref().is_some_and(|waits| waits.has_more_work) {
                self.wait(waits.as_ref());
            }
            if let Some(waiter) = self.handle_commands() {
                self.shut_down(waiter);
                return;
            }
            waits = self.run_pass();
            if let Some(threads) = &mut self.engine.pair_threads {
                threads.update_tap_queues();
            }
        }
    }

    /// Transfers frames if the guest may run.
    fn run_pass(&mut self) -> Option<WaitConditions> {
        let gate = Arc::clone(&self.gate);
        let gate_guard = gate.try_enter()?;
        let serve_result = self.engine.serve();
        drop(gate_guard);
        self.engine.update_offloads();
        match serve_result {
            Ok(mut waits) => {
                if let Some(error) = waits.tap_error.take() {
                    self.report_tap_gone(&error);
                }
                Some(waits)
            }
            Err(error) => {
                self.stop_driver(&error);
                Some(WaitConditions::default())
            }
        }
    }

    fn report_tap_gone(&self, error: &std::io::Error) {
        tracing::error!(nic = %self.name, %error, "the tap is no longer usable on the host; the NIC's link is down");
        self.notify_link_change(false);
    }

    fn handle_pair_faults(&mut self) {
        while let Some(fault) = self.engine.pair_threads.as_ref().and_then(PairThreads::take_fault) {
            match fault {
                Fault::Driver(error) => self.stop_driver(&error),
                Fault::TapGone(error) => {
                    if self.engine.mark_tap_gone() {
                        self.report_tap_gone(&error);
                    }
                }
            }
        }
    }

    /// Sleeps until there is something to do.
    fn wait(&self, waits: Option<&WaitConditions>) {
        // The tap's queues are also updated while the guest is paused.
        let queue_update_deadline = self.engine.pair_threads.as_ref().and_then(|threads| threads.deadline);
        let timeout = match waits.and(self.engine.deadline()).into_iter().chain(queue_update_deadline).min() {
            Some(deadline) => {
                // Round up, so that the thread does not wake before the deadline.
                let millis = deadline.saturating_duration_since(Instant::now()).as_millis() + 1;
                PollTimeout::from(u16::try_from(millis).unwrap_or(u16::MAX))
            }
            None => PollTimeout::NONE,
        };
        let kicks = self.driver.iter().filter(|_| waits.is_some()).flat_map(|driver| &driver.kicks);
        let events = std::iter::once(&self.wake).chain(kicks);
        let mut fds: Vec<_> = events.clone().map(readable).collect();
        fds.extend(waits.and_then(|waits| waits.tap_events(self.engine.tap().descriptor())));
        poll_all(&self.name, &mut fds, timeout);
        // Clear before checking for work, so that later events notify again.
        for (event, fd) in events.zip(&fds) {
            if fd.any() != Some(false) {
                event.clear();
            }
        }
    }

    /// Handles the queued commands. Returns `Some` if the thread must exit, with the sender to notify, if any.
    fn handle_commands(&mut self) -> Option<Option<Sender<()>>> {
        loop {
            let command = self.commands.try_recv();
            // A save must include the faults that occurred before it was requested.
            self.handle_pair_faults();
            match command {
                Ok(Command::Stop(reply)) => return Some(Some(reply)),
                Err(TryRecvError::Disconnected) => return Some(None),
                Err(TryRecvError::Empty) => return None,
                Ok(command) => self.handle_command(command),
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Activate(start) => {
                let ActivationParameters { receive, transmit, negotiated, driver } = *start;
                self.engine.activate(receive, transmit, negotiated);
                self.driver = Some(driver);
            }
            Command::ActivateMultiqueue(start) => {
                let (queues, driver) = *start;
                self.engine.activate_multiqueue(queues);
                self.driver = Some(driver);
            }
            Command::Attach(nic) => self.engine.attach(nic),
            Command::Reset(reset_number) => {
                self.driver = None;
                self.engine.stop_serving();
                // Complete the reset before reconfiguring the tap, which may block. Guest memory is already released.
                if let Some(link) = self.link.upgrade() {
                    // A pass may have executed a control request since the reset began.
                    *locked(&link.control) = ControlState::default();
                    link.resets_done.fetch_max(reset_number, Ordering::SeqCst);
                }
                self.engine.disable_offloads();
            }
            Command::Positions(reply) => {
                // Sending fails if the caller has timed out.
                let _ = reply.send(self.engine.all_positions());
            }
            Command::SetLink(up) => {
                self.engine.set_link(up);
                self.notify_link_change(up);
            }
            Command::Restored { link_up } => self.engine.restore(link_up),
            Command::Stop(_) => {}
        }
    }

    fn notify_link_change(&self, up: bool) {
        if let Some(link) = self.link.upgrade() {
            link.set_link_status(up);
        }
        if let Some(driver) = &self.driver {
            driver.interrupt.config_changed();
        }
    }

    /// Stops the device after a protocol violation, until the driver resets it.
    fn stop_driver(&mut self, error: &QueueError) {
        let cause = std::error::Error::source(error).map(ToString::to_string);
        tracing::warn!(nic = %self.name, %error, cause, "the guest driver violated the virtio protocol; the NIC needs a reset");
        self.engine.count_driver_error();
        self.engine.stop_serving();
        if let Some(driver) = self.driver.take() {
            driver.interrupt.needs_reset();
        }
    }

    fn shut_down(self, waiter: Option<Sender<()>>) {
        let Self { mut engine, link, .. } = self;
        engine.stop_serving();
        engine.disable_offloads();
        drop(engine);
        // No thread will handle a pending reset, and none is needed, so mark all resets as done.
        if let Some(link) = link.upgrade() {
            link.resets_done.store(u64::MAX, Ordering::SeqCst);
        }
        if let Some(reply) = waiter {
            let _ = reply.send(());
        }
    }
}

/// The handle for controlling a NIC. The machine has one per NIC.
pub struct NetHandle {
    pub(super) config: NetConfig,
    pub(super) link: Arc<ThreadLink>,
}

impl NetHandle {
    pub fn name(&self) -> &str {
        &self.config.name
    }

    pub fn metrics(&self) -> &NetMetrics {
        &self.link.metrics
    }

    /// Whether the guest sees a link.
    pub fn is_link_up(&self) -> bool {
        self.link.is_link_up()
    }

    /// Sets the link up or down and notifies the guest. No frame passes while the link is down.
    pub fn set_link(&self, up: bool) -> Result<(), DeviceError> {
        self.link.send(Command::SetLink(up))
    }

    /// Stops the thread. On success this NIC no longer accesses its tap, so the next machine may use it.
    pub fn stop(&self) -> Result<(), DeviceError> {
        let (reply, stopped) = channel();
        if self.link.send(Command::Stop(reply)).is_err() {
            return Ok(());
        }
        match stopped.recv_timeout(RESPONSE_TIMEOUT) {
            // A disconnected channel means that the thread was already exiting.
            Ok(()) | Err(RecvTimeoutError::Disconnected) => Ok(()),
            Err(RecvTimeoutError::Timeout) => Err(DeviceError::NoResponse { device: DEVICE }),
        }
    }
}
