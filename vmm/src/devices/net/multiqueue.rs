//! Serves the queues of a NIC with a control queue and one or more queue pairs (machine types of version 2).

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use virtio_bindings::virtio_net::VIRTIO_NET_F_GUEST_ANNOUNCE;

use super::config::{Agreed, MAX_BUFFERS, Offloads};
use super::control::{self, ControlState};
use super::engine::Waits;
use super::metrics::NetMetrics;
use super::receive::{Received, Receiver};
use super::steering::Steering;
use super::tap::Tap;
use super::thread::Driver;
use super::transmit::{Sent, Transmitter};
use crate::sync::locked;
use crate::virtio::chain::ChainError;
use crate::virtio::device::QueuePosition;
use crate::virtio::{Activation, DeviceQueue, QueueError, VirtioInterrupt};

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
    pub fn new(
        mut activation: Activation,
        max_pairs: u16,
        mtu: u16,
        state: Arc<Mutex<ControlState>>,
    ) -> Option<(Self, Driver)> {
        let features = activation.features;
        let agreed = Agreed::new(features, mtu);
        let pairs = control::pairs(features, max_pairs);
        let mut kicks = Vec::new();
        let mut take = |index| {
            let (queue, kick) = activation.take(index, MAX_BUFFERS)?;
            kicks.push(kick);
            Some(queue)
        };
        let receivers = (0..pairs).map(|pair| Some(Receiver::new(take(2 * pair)?, agreed))).collect();
        let transmitters = (0..pairs).map(|pair| Some(Transmitter::new(take(2 * pair + 1)?, agreed))).collect();
        let control = control::queue_index(features, max_pairs).and_then(take);
        if kicks.is_empty() {
            return None;
        }
        let queues = Self {
            receivers,
            transmitters,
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

    /// The offloads that the driver currently accepts.
    pub fn offloads(&self) -> Offloads {
        Offloads::to_guest(locked(&self.state).offloads.unwrap_or(u64::MAX) & self.features)
    }

    /// The positions by queue index. A control request is completed in the pass that pops it, so none is in flight.
    pub fn positions(&self) -> Vec<QueuePosition> {
        let pairs = self.receivers.iter().zip(&self.transmitters).flat_map(|(receiver, transmitter)| {
            [receiver.as_ref().map(Receiver::position), transmitter.as_ref().map(Transmitter::position)]
        });
        pairs.chain([self.control.as_ref().map(DeviceQueue::position)]).map(Option::unwrap_or_default).collect()
    }

    /// When the next pass is due even without an event.
    pub fn deadline(&self) -> Option<Instant> {
        self.next_announcement.into_iter().chain(self.steering.deadline).min()
    }

    /// Runs one pass. The control queue is served even without a link, because drivers busy-wait for the response.
    pub fn serve(&mut self, tap: Option<&dyn Tap>, metrics: &NetMetrics, now: Instant) -> Result<Waits, QueueError> {
        let mut waits = Waits { more: self.serve_control()?, ..Waits::default() };
        self.request_announcement(now);
        let active = usize::from(locked(&self.state).active_pairs).clamp(1, self.receivers.len());
        let offloads = self.offloads();
        for (pair, receiver) in self.receivers.iter_mut().enumerate() {
            if let Some(receiver) = receiver {
                receiver.reconfigure(offloads, pair < active, metrics);
            }
        }
        let seconds = now.saturating_duration_since(self.started).as_secs();
        // Inactive pairs are served too, so that frames queued before the driver reduced the pairs are completed.
        for (pair, transmitter) in self.transmitters.iter_mut().enumerate() {
            let Some(transmitter) = transmitter else { continue };
            let sent = if active > 1 {
                let mut learn = |frame: &[u8]| self.steering.flows.learn(frame, pair as u16, seconds);
                transmitter.serve_observed(tap, metrics, Some(&mut learn))?
            } else {
                transmitter.serve(tap, metrics)?
            };
            match sent {
                Sent::More => waits.more = true,
                Sent::AwaitsFrames => {}
                Sent::AwaitsRoom => waits.tap_writable = true,
                Sent::TapGone(error) => waits.tap_error = Some(error),
            }
        }
        self.steering.deadline = None;
        if let Some(tap) = tap.filter(|_| waits.tap_error.is_none()) {
            let received = match &mut self.receivers[..active] {
                [None, ..] => Received::AwaitsBuffers,
                [Some(only)] if !self.steering.has_staged_frame() => only.serve(tap, metrics)?,
                receivers => self.steering.serve(receivers, tap, metrics, now)?,
            };
            match received {
                Received::More => waits.more = true,
                Received::AwaitsFrame => waits.tap_readable = true,
                Received::AwaitsBuffers => {}
                Received::TapGone(error) => waits.tap_error = Some(error),
            }
        }
        Ok(waits)
    }

    /// Executes a bounded number of control requests. Returns whether more may be pending.
    fn serve_control(&mut self) -> Result<bool, QueueError> {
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
                    && locked(&self.state).execute(&request, self.features, self.receivers.len() as u16);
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
        let Some(left) = state.announce_rounds.checked_sub(1) else { return };
        (state.announce, state.announce_rounds) = (true, left);
        drop(state);
        let round = u64::from(ANNOUNCE_ROUNDS.saturating_sub(left + 1));
        self.next_announcement = (left > 0).then(|| now + Duration::from_millis(50 + 100 * round));
        self.interrupt.config_changed();
    }
}
