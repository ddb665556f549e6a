//! Serves the queues of a NIC with a control queue and one or more queue pairs (machine types of version 2).
//!
//! With [`PairThreads`], only pair 0 and the control queue are served here.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use virtio_bindings::virtio_net::VIRTIO_NET_F_GUEST_ANNOUNCE;

use super::config::{MAX_BUFFERS, NegotiatedParameters, Offloads};
use super::control::{self, ControlState};
use super::engine::WaitConditions;
use super::metrics::NetMetrics;
use super::pair_thread::PairQueues;
use super::pair_threads::PairThreads;
use super::receive::{ReceiveResult, Receiver};
use super::steering::Steering;
use super::tap::Tap;
use super::thread::Driver;
use super::transmit::Transmitter;
use crate::sync::locked;
use crate::virtio::chain::ChainError;
use crate::virtio::device::QueuePosition;
use crate::virtio::{Activation, DeviceQueue, QueueError, VirtioInterrupt};

const FIRST_ANNOUNCE_DELAY_MS: u64 = 50;
const ANNOUNCE_DELAY_STEP_MS: u64 = 100;

/// The number of announcement requests after a restore, because frames are lost while ports come up.
pub(super) const ANNOUNCE_ROUNDS: u8 = 5;
const REQUESTS_PER_PASS: usize = 16;
/// Enough for a MAC table of ten thousand addresses. A longer request fails.
const MAX_REQUEST_BYTES: u64 = 64 << 10;
const RESPONSE_OK: u8 = 0;
const RESPONSE_ERROR: u8 = 1;

pub(super) struct Multiqueue {
    /// By pair; `None` for a queue that the driver did not enable.
    receivers: Vec<Option<Receiver>>,
    transmitters: Vec<Option<Transmitter>>,
    /// The other pairs, until their threads take them.
    threaded_pairs: Vec<PairQueues>,
    /// The number of pairs that the negotiated features define.
    pairs: u16,
    control: Option<DeviceQueue>,
    state: Arc<Mutex<ControlState>>,
    features: u64,
    interrupt: Arc<dyn VirtioInterrupt>,
    steering: Steering,
    started: Instant,
    next_announcement: Option<Instant>,
}

impl Multiqueue {
    /// Takes the queues that the negotiated features define. Returns `None` if the driver enabled none.
    pub(crate) fn new(
        mut activation: Activation,
        max_pairs: u16,
        has_pair_threads: bool,
        mtu: u16,
        state: Arc<Mutex<ControlState>>,
    ) -> Option<(Self, Driver)> {
        let features = activation.features;
        let negotiated = NegotiatedParameters::new(features, mtu);
        let pairs = control::pairs(features, max_pairs);
        let mut take_queue = |index, kicks: &mut Vec<_>| {
            let (queue, kick) = activation.take(index, MAX_BUFFERS)?;
            kicks.push(kick);
            Some(queue)
        };
        let (mut receivers, mut transmitters, mut threaded_pairs) = (Vec::new(), Vec::new(), Vec::new());
        let mut kicks = Vec::new();
        for pair in 0..pairs {
            let mut pair_kicks = Vec::new();
            let receiver = take_queue(2 * pair, &mut pair_kicks).map(|queue| Receiver::new(queue, negotiated));
            let transmitter =
                take_queue(2 * pair + 1, &mut pair_kicks).map(|queue| Transmitter::new(queue, negotiated));
            if has_pair_threads && pair > 0 {
                threaded_pairs.push(PairQueues { receiver, transmitter, kicks: pair_kicks.into() });
            } else {
                receivers.push(receiver);
                transmitters.push(transmitter);
                kicks.extend(pair_kicks);
            }
        }
        let control = control::queue_index(features, max_pairs).and_then(|index| take_queue(index, &mut kicks));
        if kicks.is_empty() && threaded_pairs.iter().all(|pair| pair.kicks.is_empty()) {
            return None;
        }
        let queues = Self {
            receivers,
            transmitters,
            threaded_pairs,
            pairs,
            control,
            state,
            features,
            interrupt: Arc::clone(&activation.interrupt),
            steering: Steering::default(),
            started: Instant::now(),
            next_announcement: None,
        };
        Some((queues, Driver { kicks, interrupt: activation.interrupt }))
    }

    /// Passes the pairs from 1 on to their threads.
    pub(crate) fn start_pair_threads(&mut self, threads: &mut PairThreads, link_up: bool) {
        threads.activate(std::mem::take(&mut self.threaded_pairs), link_up);
        configure_pair_threads(Some(threads), &self.state, self.features);
    }

    /// The offloads that the driver currently accepts.
    pub(crate) fn offloads(&self) -> Offloads {
        locked(&self.state).receive_offloads(self.features)
    }

    /// The positions by queue index. A control request is completed in the pass that pops it, so none is in flight.
    pub(crate) fn positions(&self, threads: Option<&PairThreads>) -> Vec<QueuePosition> {
        let pairs = self.receivers.iter().zip(&self.transmitters).flat_map(|(receiver, transmitter)| {
            [receiver.as_ref().map(Receiver::position), transmitter.as_ref().map(Transmitter::position)]
        });
        let pairs = pairs.chain(threads.into_iter().flat_map(PairThreads::positions));
        pairs.chain([self.control.as_ref().map(DeviceQueue::position)]).map(Option::unwrap_or_default).collect()
    }

    /// When the next pass is due even without an event.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_announcement.into_iter().chain(self.steering.deadline).min()
    }

    /// Runs one pass. The control queue is served even without a link, because drivers busy-wait for the response.
    pub(crate) fn serve(
        &mut self,
        tap: Option<&dyn Tap>,
        threads: Option<&mut PairThreads>,
        metrics: &NetMetrics,
        now: Instant,
    ) -> Result<WaitConditions, QueueError> {
        let mut waits = WaitConditions { has_more_work: self.serve_control(threads)?, ..WaitConditions::default() };
        self.request_announcement(now);
        let active_pairs = usize::from(locked(&self.state).active_pairs).clamp(1, self.receivers.len());
        let offloads = self.offloads();
        for (pair, receiver) in self.receivers.iter_mut().enumerate() {
            if let Some(receiver) = receiver {
                receiver.reconfigure(offloads, pair < active_pairs, metrics);
            }
        }
        let elapsed_seconds = now.saturating_duration_since(self.started).as_secs();
        // Inactive pairs are served too, so that frames queued before the driver reduced the pairs are completed.
        for (pair, transmitter) in self.transmitters.iter_mut().enumerate() {
            let Some(transmitter) = transmitter else { continue };
            let sent = if active_pairs > 1 {
                let mut learn = |frame: &[u8]| self.steering.flows.learn(frame, pair as u16, elapsed_seconds);
                transmitter.serve_observed(tap, metrics, Some(&mut learn))?
            } else {
                transmitter.serve(tap, metrics)?
            };
            waits.record_sent(sent);
        }
        self.steering.deadline = None;
        if let Some(tap) = tap.filter(|_| waits.tap_error.is_none()) {
            let received = match &mut self.receivers[..active_pairs] {
                [None, ..] => ReceiveResult::AwaitsBuffers,
                [Some(only_receiver)] if !self.steering.has_staged_frame() => only_receiver.serve(tap, metrics)?,
                receivers => self.steering.serve(receivers, tap, metrics, now)?,
            };
            waits.record_received(received);
        }
        Ok(waits)
    }

    /// Executes a bounded number of control requests. Returns whether more may be pending.
    fn serve_control(&mut self, mut threads: Option<&mut PairThreads>) -> Result<bool, QueueError> {
        let Some(queue) = &mut self.control else { return Ok(false) };
        for _ in 0..REQUESTS_PER_PASS {
            let Some(chain) = queue.pop_or_wait()? else { return Ok(false) };
            if chain.writable.is_empty() {
                // There is no room for a response, so the request is not executed.
                queue.complete(chain.head, 0)?;
            } else {
                let len = chain.readable.len();
                let mut request = vec![0; if len <= MAX_REQUEST_BYTES { len as usize } else { 0 }];
                let is_ok = chain.readable.read(queue.memory(), &mut request)
                    && locked(&self.state).execute(&request, self.features, self.pairs);
                // A disabled pair must receive nothing once the request is completed (virtio 1.2, 5.1.6.5.6).
                configure_pair_threads(threads.as_deref_mut(), &self.state, self.features);
                if !chain.writable.write(queue.memory(), &[if is_ok { RESPONSE_OK } else { RESPONSE_ERROR }]) {
                    let source = ChainError::Copy { head: chain.head };
                    return Err(QueueError::Chain { index: queue.index(), source });
                }
                queue.complete(chain.head, 1)?;
            }
            queue.notify()?;
        }
        Ok(true)
    }

    /// Requests an announcement from the driver, after 0, 50, 200, 450 and 800 ms like the VMM's own announcement.
    fn request_announcement(&mut self, now: Instant) {
        let is_supported = self.control.is_some() && self.features & 1 << VIRTIO_NET_F_GUEST_ANNOUNCE != 0;
        if !is_supported || self.next_announcement.is_some_and(|due| now < due) {
            return;
        }
        self.next_announcement = None;
        let mut state = locked(&self.state);
        let Some(remaining_rounds) = state.announce_rounds.checked_sub(1) else { return };
        (state.announce, state.announce_rounds) = (true, remaining_rounds);
        drop(state);
        let round = u64::from(ANNOUNCE_ROUNDS.saturating_sub(remaining_rounds + 1));
        self.next_announcement = (remaining_rounds > 0)
            .then(|| now + Duration::from_millis(FIRST_ANNOUNCE_DELAY_MS + ANNOUNCE_DELAY_STEP_MS * round));
        self.interrupt.config_changed();
    }
}

/// Applies the driver's current settings to the pair threads, if there are any.
fn configure_pair_threads(threads: Option<&mut PairThreads>, state: &Mutex<ControlState>, features: u64) {
    if let Some(threads) = threads {
        // A copy, so that a vCPU that reads the configuration does not wait for the passes.
        let state = locked(state).clone();
        threads.configure(state.active_pairs, state.receive_offloads(features));
    }
}
