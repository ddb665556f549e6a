//! A NIC's state machine, which passes frames between the two rings and the tap. It has no thread: each pass does
//! a bounded amount of work and returns what to wait for.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use nix::poll::{PollFd, PollFlags};

use super::config::{NegotiatedParameters, Offloads};
use super::header::HEADER_BYTES;
use super::metrics::NetMetrics;
use super::multiqueue::Multiqueue;
use super::pair_threads::PairThreads;
use super::receive::{ReceiveResult, Receiver};
use super::tap::Tap;
use super::transmit::{TransmitResult, Transmitter};
use crate::virtio::device::QueuePosition;
use crate::virtio::{DeviceQueue, QueueError};

/// More than a tap's default queue length. Any frames beyond it are treated as current.
const MAX_DISCARDED_FRAMES: usize = 4096;

/// What to wait for after a pass.
#[derive(Debug, Default)]
pub struct WaitConditions {
    /// Do not wait: more work is pending.
    pub has_more_work: bool,
    /// Wait for a frame on the tap.
    pub tap_readable: bool,
    /// Wait for space in the tap.
    pub tap_writable: bool,
    /// The tap has just failed, so the link is permanently down.
    pub tap_error: Option<io::Error>,
}

impl WaitConditions {
    pub(super) fn record_sent(&mut self, sent: TransmitResult) {
        match sent {
            TransmitResult::More => self.has_more_work = true,
            TransmitResult::AwaitsFrames => {}
            TransmitResult::AwaitsWritableTap => self.tap_writable = true,
            TransmitResult::TapGone(error) => self.tap_error = Some(error),
        }
    }

    pub(super) fn record_received(&mut self, received: ReceiveResult) {
        match received {
            ReceiveResult::More => self.has_more_work = true,
            ReceiveResult::AwaitsFrame => self.tap_readable = true,
            ReceiveResult::AwaitsBuffers => {}
            ReceiveResult::TapGone(error) => self.tap_error = Some(error),
        }
    }

    /// What to poll the tap for, if anything.
    pub(super) fn tap_events<'a>(&self, tap: BorrowedFd<'a>) -> Option<PollFd<'a>> {
        let mut flags = PollFlags::empty();
        flags.set(PollFlags::POLLIN, self.tap_readable);
        flags.set(PollFlags::POLLOUT, self.tap_writable);
        (!flags.is_empty()).then(|| PollFd::new(tap, flags))
    }
}

/// A NIC model that has its own rings instead of virtqueues.
pub(super) trait EmulatedNic: Send {
    /// Transfers a bounded number of frames in both directions. `tap` is `None` while the link is down.
    fn serve(&mut self, tap: Option<&dyn Tap>, metrics: &NetMetrics) -> WaitConditions;
}

/// The device side of a NIC.
pub struct Engine {
    tap: Box<dyn Tap>,
    metrics: Arc<NetMetrics>,
    queues: Option<Queues>,
    /// The queues of a NIC with a control queue, and the offloads last set on the tap for them.
    multiqueue: Option<(Multiqueue, Offloads)>,
    /// `None` unless the tap has several queues.
    pub(super) pair_threads: Option<PairThreads>,
    emulated: Option<Box<dyn EmulatedNic>>,
    link_up: bool,
    /// The host deleted the interface.
    tap_gone: bool,
    /// The state was restored, so the frames queued in the tap must be kept for the driver.
    restored: bool,
}

struct Queues {
    receive: Receiver,
    transmit: Transmitter,
}

impl Queues {
    fn serve(&mut self, live_tap: Option<&dyn Tap>, metrics: &NetMetrics) -> Result<WaitConditions, QueueError> {
        let mut waits = WaitConditions::default();
        waits.record_sent(self.transmit.serve(live_tap, metrics)?);
        if let Some(tap) = live_tap.filter(|_| waits.tap_error.is_none()) {
            waits.record_received(self.receive.serve(tap, metrics)?);
        }
        Ok(waits)
    }
}

impl Engine {
    pub fn new(tap: Box<dyn Tap>, metrics: Arc<NetMetrics>) -> Self {
        Self {
            tap,
            metrics,
            queues: None,
            multiqueue: None,
            pair_threads: None,
            emulated: None,
            link_up: true,
            tap_gone: false,
            restored: false,
        }
    }

    pub fn tap(&self) -> &dyn Tap {
        &*self.tap
    }

    pub fn set_link(&mut self, up: bool) {
        if up && !self.link_up {
            // Drop the frames that arrived while the link was down.
            discard_queued_frames(&*self.tap);
        }
        self.link_up = up;
        self.update_pair_links();
    }

    fn has_link(&self) -> bool {
        self.link_up && !self.tap_gone
    }

    fn update_pair_links(&self) {
        if let Some(threads) = &self.pair_threads {
            threads.set_link(self.has_link());
        }
    }

    /// Stops using the tap permanently. Returns false if its failure was already known.
    pub(super) fn mark_tap_gone(&mut self) -> bool {
        let was_gone = std::mem::replace(&mut self.tap_gone, true);
        self.update_pair_links();
        !was_gone
    }

    pub fn restore(&mut self, link_up: bool) {
        self.link_up = link_up;
        self.restored = true;
        self.update_pair_links();
    }

    /// Starts serving the queues with the negotiated features.
    pub fn activate(&mut self, receive: DeviceQueue, transmit: DeviceQueue, negotiated: NegotiatedParameters) {
        self.prepare_tap(negotiated.to_guest);
        self.queues = Some(Queues {
            receive: Receiver::new(receive, negotiated),
            transmit: Transmitter::new(transmit, negotiated),
        });
    }

    /// Starts serving a NIC with a control queue.
    pub(super) fn activate_multiqueue(&mut self, mut queues: Multiqueue) {
        let offloads = queues.offloads();
        self.prepare_tap(offloads);
        let has_link = self.has_link();
        if let Some(threads) = &mut self.pair_threads {
            queues.start_pair_threads(threads, has_link);
        }
        self.multiqueue = Some((queues, offloads));
    }

    /// Sets the tap's offloads if the driver has changed them. May block, so it is not part of a pass.
    pub(super) fn update_offloads(&mut self) {
        let Some((queues, applied)) = &mut self.multiqueue else { return };
        let requested_offloads = queues.offloads();
        if std::mem::replace(applied, requested_offloads) != requested_offloads {
            self.set_offloads(requested_offloads);
        }
    }

    /// When the next pass is due even without an event.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.multiqueue.as_ref()?.0.deadline()
    }

    /// The positions by queue index, or `None` without a driver.
    pub(super) fn all_positions(&self) -> Option<Vec<QueuePosition>> {
        match &self.multiqueue {
            Some((queues, _)) => Some(queues.positions(self.pair_threads.as_ref())),
            None => self.positions().map(Vec::from),
        }
    }

    fn prepare_tap(&mut self, to_guest: Offloads) {
        self.set_offloads(to_guest);
        if !std::mem::take(&mut self.restored) {
            // These frames predate the driver and may use offloads that it does not support.
            discard_queued_frames(&*self.tap);
        }
    }

    /// Starts serving an emulated NIC.
    pub(super) fn attach(&mut self, nic: Box<dyn EmulatedNic>) {
        self.emulated = Some(nic);
    }

    /// Drops the driver's queues. No write to guest memory happens after this returns.
    pub fn stop_serving(&mut self) {
        self.queues = None;
        self.multiqueue = None;
        if let Some(threads) = &mut self.pair_threads {
            threads.stop_serving();
        }
    }

    /// Disables the offloads while there is no driver.
    pub fn disable_offloads(&self) {
        self.set_offloads(Offloads::NONE);
    }

    fn set_offloads(&self, to_guest: Offloads) {
        if let Err(error) = self.tap.set_offloads(to_guest) {
            // The tap keeps its previous offloads, initially none, and each frame's header is still validated.
            tracing::warn!(%error, ?to_guest, "cannot set the negotiated offloads on the tap");
        }
    }

    /// The positions of both queues, or `None` without a driver.
    pub fn positions(&self) -> Option<[QueuePosition; 2]> {
        let queues = self.queues.as_ref()?;
        Some([queues.receive.position(), queues.transmit.position()])
    }

    /// Transfers frames in both directions. An error is a protocol violation by the driver.
    pub fn serve(&mut self) -> Result<WaitConditions, QueueError> {
        let live_tap = self.has_link().then_some(&*self.tap);
        let mut waits = match (&mut self.emulated, &mut self.queues) {
            (Some(nic), _) => nic.serve(live_tap, &self.metrics),
            (None, Some(queues)) => queues.serve(live_tap, &self.metrics)?,
            (None, None) => match &mut self.multiqueue {
                Some((queues, _)) => {
                    queues.serve(live_tap, self.pair_threads.as_mut(), &self.metrics, Instant::now())?
                }
                None => WaitConditions::default(),
            },
        };
        if waits.tap_error.is_some() {
            self.mark_tap_gone();
            // Frames in the transmit ring are dropped from now on.
            waits.has_more_work = true;
        }
        Ok(waits)
    }

    pub fn count_driver_error(&self) {
        self.metrics.driver_errors.add(1);
    }
}

/// Drops the frames that are queued in a tap.
pub(super) fn discard_queued_frames(tap: &dyn Tap) {
    let mut header = [0u8; HEADER_BYTES];
    let list = [libc::iovec { iov_base: header.as_mut_ptr().cast(), iov_len: HEADER_BYTES }];
    for _ in 0..MAX_DISCARDED_FRAMES {
        // SAFETY: the buffer is local. The remainder of the frame is dropped, as intended.
        match unsafe { tap.read_frame(&list) } {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => break,
            _ => {}
        }
    }
}
