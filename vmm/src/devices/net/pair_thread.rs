//! The thread of one queue pair on a multiqueue tap. Pair 0 has none: the NIC's [main thread](super::thread) serves it.
//!
//! A pair thread handles no commands. It holds its pair's lock for each pass, and the main thread changes the pair
//! under that lock ([`pair_threads`](super::pair_threads)), so a change has taken effect when the lock is released.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard};

use nix::poll::PollTimeout;

use super::engine::WaitConditions;
use super::metrics::NetMetrics;
use super::receive::Receiver;
use super::tap::Tap;
use super::thread::poll_all;
use super::transmit::Transmitter;
use crate::cpu::gate::RunGate;
use crate::event_notifier::{EventNotifier, readable};
use crate::sync::locked;
use crate::virtio::QueueError;

/// The doorbells of a pair's enabled queues.
type Kicks = Arc<[Arc<EventNotifier>]>;

/// The virtqueues of one pair; `None` for a queue that the driver did not enable.
pub(super) struct PairQueues {
    pub receiver: Option<Receiver>,
    pub transmitter: Option<Transmitter>,
    pub kicks: Kicks,
}

/// An error that affects the whole NIC, and that its main thread handles.
pub(super) enum Fault {
    Driver(QueueError),
    TapGone(io::Error),
}

pub(super) struct PairState {
    pub tap: Box<dyn Tap>,
    /// Transmits while `tap` is detached. The kernel would record that queue's former index in the frames, and RPS
    /// warns of an index that is out of range.
    first_queue: Box<dyn Tap>,
    pub is_attached: bool,
    /// `None` without a driver.
    pub queues: Option<PairQueues>,
    /// The driver has enabled this pair with `VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET`.
    pub is_active: bool,
    pub link_up: bool,
    pub must_exit: bool,
}

impl PairState {
    fn serve(&mut self, metrics: &NetMetrics) -> Result<WaitConditions, QueueError> {
        let mut waits = WaitConditions::default();
        let Some(queues) = &mut self.queues else { return Ok(waits) };
        let tap = self.link_up.then_some(&*self.tap);
        // An inactive pair transmits too, so that frames queued before the driver reduced the pairs are completed.
        if let Some(transmitter) = &mut queues.transmitter {
            let transmit_tap = tap.map(|tap| if self.is_attached { tap } else { &*self.first_queue });
            waits.record_sent(transmitter.serve(transmit_tap, metrics)?);
        }
        if let (Some(receiver), Some(tap)) = (&mut queues.receiver, tap)
            && self.is_active
            && waits.tap_error.is_none()
        {
            waits.record_received(receiver.serve(tap, metrics)?);
        }
        Ok(waits)
    }
}

/// The state that a pair thread shares with the main thread.
pub(super) struct Pair {
    state: Mutex<PairState>,
    /// Held while waiting for `state`. A mutex is not fair, so a busy pair thread would otherwise starve the main
    /// thread.
    turnstile: Mutex<()>,
    pub wake: Arc<EventNotifier>,
}

impl Pair {
    pub(crate) fn new(tap: Box<dyn Tap>, first_queue: Box<dyn Tap>) -> io::Result<Self> {
        let state = PairState {
            tap,
            first_queue,
            is_attached: false,
            queues: None,
            is_active: false,
            link_up: true,
            must_exit: false,
        };
        Ok(Self { state: Mutex::new(state), turnstile: Mutex::new(()), wake: Arc::new(EventNotifier::new()?) })
    }

    /// Waits for at most one pass.
    pub(crate) fn lock(&self) -> MutexGuard<'_, PairState> {
        let _turnstile_guard = locked(&self.turnstile);
        locked(&self.state)
    }
}

pub(super) struct PairThread {
    pub nic: String,
    pub pair: Arc<Pair>,
    /// A duplicate of the tap queue's descriptor, for polling without the lock.
    pub tap: OwnedFd,
    pub gate: Arc<RunGate>,
    pub metrics: Arc<NetMetrics>,
    pub faults: Sender<Fault>,
    pub wake_main: Arc<EventNotifier>,
}

impl PairThread {
    pub(crate) fn run(self) {
        let (mut waits, mut kicks) = (WaitConditions::default(), None::<Kicks>);
        loop {
            let kicked =
                if waits.has_more_work { [false; 2] } else { self.wait(&waits, kicks.as_deref().unwrap_or_default()) };
            let mut state = self.pair.lock();
            if state.must_exit {
                return;
            }
            // While the guest is paused, only `wake` ends the wait.
            (waits, kicks) = self.run_pass(&mut state, kicked).unwrap_or_default();
        }
    }

    /// Transfers frames if there is a driver and the guest may run.
    fn run_pass(&self, state: &mut PairState, kicked: [bool; 2]) -> Option<(WaitConditions, Option<Kicks>)> {
        let kicks = Arc::clone(&state.queues.as_ref()?.kicks);
        // Faults are reported inside the gate, so that the main thread has them before it saves a paused guest.
        let _gate_guard = self.gate.try_enter()?;
        // Clear the doorbells only under the lock. After a reset, a polled doorbell may belong to the control queue.
        for (kick, _) in kicks.iter().zip(kicked).filter(|(_, is_kicked)| *is_kicked) {
            kick.clear();
        }
        match state.serve(&self.metrics) {
            Ok(mut waits) => {
                if let Some(error) = waits.tap_error.take() {
                    // Frames in the transmit ring are dropped from now on.
                    (state.link_up, waits.has_more_work) = (false, true);
                    self.report(Fault::TapGone(error));
                }
                Some((waits, Some(kicks)))
            }
            Err(error) => {
                state.queues = None;
                self.report(Fault::Driver(error));
                None
            }
        }
    }

    fn report(&self, fault: Fault) {
        // The receiver outlives this thread.
        let _ = self.faults.send(fault);
        self.wake_main.notify();
    }

    /// Sleeps until there is something to do. Returns which of `kicks` are readable.
    fn wait(&self, waits: &WaitConditions, kicks: &[Arc<EventNotifier>]) -> [bool; 2] {
        let events = std::iter::once(&self.pair.wake).chain(kicks).map(readable);
        let mut fds: Vec<_> = events.chain(waits.tap_events(self.tap.as_fd())).collect();
        poll_all(&self.nic, &mut fds, PollTimeout::NONE);
        let is_ready = |index: usize| index <= kicks.len() && fds[index].any() != Some(false);
        if is_ready(0) {
            self.pair.wake.clear();
        }
        [is_ready(1), is_ready(2)]
    }
}
