//! The main NIC thread's control of its [pair threads](super::pair_thread) and of the tap queues that they read.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver as FaultReceiver, channel};
use std::thread::JoinHandle;
use std::time::Instant;

use super::config::Offloads;
use super::engine::discard_queued_frames;
use super::metrics::NetMetrics;
use super::pair_thread::{Fault, Pair, PairQueues, PairState, PairThread};
use super::receive::Receiver;
use super::tap::Tap;
use super::tap_queues::{QueueSet, TapQueues};
use super::transmit::Transmitter;
use crate::cpu::gate::RunGate;
use crate::event_notifier::EventNotifier;
use crate::sandbox::ThreadRole;
use crate::virtio::device::QueuePosition;

/// The main thread's queue, which is always attached.
const FIRST_QUEUE: QueueSet = 1;

/// The parts of a multiqueue tap that the pair threads need.
pub(super) struct PairTaps {
    /// For the pairs from 1 on: the pair's own queue, and a duplicate of the first queue.
    pub taps: Vec<[Box<dyn Tap>; 2]>,
    pub queues: Arc<TapQueues>,
}

pub(super) struct PairThreads {
    /// The pairs from 1 on.
    pairs: Vec<(Arc<Pair>, JoinHandle<()>)>,
    /// A thread reports at most one fault of each kind per activation, which bounds the channel.
    faults: FaultReceiver<Fault>,
    metrics: Arc<NetMetrics>,
    /// The active pairs and the offloads that the threads have.
    settings: Option<(u16, Offloads)>,
    tap_queues: Arc<TapQueues>,
    wanted_queues: QueueSet,
    /// When [`update_tap_queues`](Self::update_tap_queues) has something to do.
    pub deadline: Option<Instant>,
}

impl PairThreads {
    pub(crate) fn start(
        nic: &str,
        PairTaps { taps, queues }: PairTaps,
        gate: &Arc<RunGate>,
        metrics: &Arc<NetMetrics>,
        wake_main: &Arc<EventNotifier>,
    ) -> io::Result<Self> {
        let (fault_sender, faults) = channel();
        let mut threads = Self {
            pairs: Vec::new(),
            faults,
            metrics: Arc::clone(metrics),
            settings: None,
            tap_queues: queues,
            wanted_queues: FIRST_QUEUE,
            // All queues of a new tap are attached, and an earlier machine leaves its own attached.
            deadline: Some(Instant::now()),
        };
        for (index, [tap, first_queue]) in (1..).zip(taps) {
            let descriptor = tap.descriptor().try_clone_to_owned()?;
            let pair = Arc::new(Pair::new(tap, first_queue)?);
            gate.notify_when_open(&pair.wake);
            let thread = PairThread {
                nic: nic.to_owned(),
                pair: Arc::clone(&pair),
                tap: descriptor,
                gate: Arc::clone(gate),
                metrics: Arc::clone(metrics),
                faults: fault_sender.clone(),
                wake_main: Arc::clone(wake_main),
            };
            // The index comes first, because a long thread name is truncated.
            threads.pairs.push((pair, ThreadRole::Nic.spawn(&format!("{index}-{nic}"), move || thread.run())?));
        }
        Ok(threads)
    }

    /// Changes each pair between two of its passes. `change` gets the pair's index.
    fn update_each_pair(&self, mut change: impl FnMut(u16, &mut PairState)) {
        for (index, (pair, _)) in (1..).zip(&self.pairs) {
            change(index, &mut pair.lock());
            pair.wake.notify();
        }
    }

    /// Starts serving the pairs from 1 on. They receive nothing until [`configure`](Self::configure) activates them.
    pub(crate) fn activate(&mut self, queues: Vec<PairQueues>, link_up: bool) {
        let mut queues = queues.into_iter();
        self.update_each_pair(|_, state| {
            (state.queues, state.is_active, state.link_up) = (queues.next(), false, link_up)
        });
        self.settings = None;
    }

    /// Applies the driver's settings. When this returns, no frame is received with the previous settings.
    pub(crate) fn configure(&mut self, active_pairs: u16, offloads: Offloads) {
        if self.settings.replace((active_pairs, offloads)) == Some((active_pairs, offloads)) {
            return;
        }
        let mut requested_queues = FIRST_QUEUE;
        self.update_each_pair(|index, state| {
            let Some(receiver) = state.queues.as_mut().and_then(|queues| queues.receiver.as_mut()) else { return };
            let is_active = index < active_pairs;
            receiver.reconfigure(offloads, is_active, &self.metrics);
            if is_active && !state.is_active {
                // Drop the frames that were read ahead earlier, or that arrived while a detach was pending.
                discard_queued_frames(&*state.tap);
            }
            state.is_active = is_active;
            requested_queues |= QueueSet::from(is_active) << index;
        });
        self.request_queues(requested_queues);
    }

    pub(crate) fn set_link(&self, up: bool) {
        self.update_each_pair(|_, state| {
            if up && !state.link_up {
                // Drop the frames that arrived while the link was down.
                discard_queued_frames(&*state.tap);
            }
            state.link_up = up;
        });
    }

    /// Drops the driver's queues. No pair thread accesses guest memory after this returns.
    pub(crate) fn stop_serving(&mut self) {
        self.update_each_pair(|_, state| state.queues = None);
        // The faults belong to the previous driver. The next one finds a deleted tap again.
        self.faults.try_iter().for_each(drop);
        self.request_queues(FIRST_QUEUE);
    }

    /// The positions of the served pairs, by queue index from 2 on.
    pub(crate) fn positions(&self) -> Vec<Option<QueuePosition>> {
        let pair_positions = |pair: &Pair| {
            let state = pair.lock();
            let PairQueues { receiver, transmitter, .. } = state.queues.as_ref()?;
            Some([receiver.as_ref().map(Receiver::position), transmitter.as_ref().map(Transmitter::position)])
        };
        self.pairs.iter().filter_map(|(pair, _)| pair_positions(pair)).flatten().collect()
    }

    pub(crate) fn take_fault(&self) -> Option<Fault> {
        self.faults.try_recv().ok()
    }

    fn request_queues(&mut self, requested_queues: QueueSet) {
        if std::mem::replace(&mut self.wanted_queues, requested_queues) != requested_queues {
            self.deadline = Some(Instant::now());
        }
    }

    /// Attaches or detaches one tap queue, if that is due. May block, so it is not part of a pass.
    pub(crate) fn update_tap_queues(&mut self) {
        if self.deadline.is_some_and(|due| due <= Instant::now()) {
            // No pair may transmit between the change and the update of its state.
            let states: Vec<_> = self.pairs.iter().map(|(pair, _)| pair.lock()).collect();
            self.deadline = self.tap_queues.update(self.wanted_queues);
            let attached = self.tap_queues.attached();
            (1..).zip(states).for_each(|(index, mut state)| state.is_attached = attached & (1 << index) != 0);
        }
    }
}

impl Drop for PairThreads {
    /// Joins the threads, so that their descriptors are closed when the NIC reports that it has stopped.
    fn drop(&mut self) {
        self.update_each_pair(|_, state| state.must_exit = true);
        for (_, thread) in self.pairs.drain(..) {
            // The panic hook has already logged a panic.
            let _ = thread.join();
        }
    }
}
