//! The queues of an activated console, and the I/O on its control queues.

use std::sync::Arc;

use super::config::{CONTROL_RECEIVE, CONTROL_TRANSMIT, MAX_BUFFERS, MULTIPORT, queue_indexes};
use super::control::{Control, MAX_MESSAGE_BYTES};
use super::metrics::ConsoleMetrics;
use super::port::{CHAINS_PER_PASS, PortQueues};
use crate::event_notifier::EventNotifier;
use crate::virtio::device::QueuePosition;
use crate::virtio::worker::PassOutcome;
use crate::virtio::{Activation, DeviceQueue, QueueError, VirtioInterrupt};

/// The queues that the driver configured at DRIVER_OK. A queue pair is served only if both queues are enabled.
pub(crate) struct ActiveQueues {
    /// By index.
    pub ports: Vec<Option<PortQueues>>,
    pub control: Option<ControlQueues>,
    kicks: Vec<Arc<EventNotifier>>,
    interrupt: Arc<dyn VirtioInterrupt>,
}

/// The control queues.
pub(crate) struct ControlQueues {
    receive: DeviceQueue,
    transmit: DeviceQueue,
}

/// The result of reading the driver's control messages.
pub(crate) struct ControlReadResult {
    pub outcome: PassOutcome,
    /// At least one message changed something.
    pub has_changed: bool,
}

impl ActiveQueues {
    pub(crate) fn new(mut activation: Activation, port_count: usize) -> Self {
        let multiport = activation.features & MULTIPORT != 0;
        let mut kicks = Vec::new();
        let mut take_pair = |receive: u16, transmit: u16| {
            let pair = [activation.take(receive, MAX_BUFFERS)?, activation.take(transmit, MAX_BUFFERS)?];
            Some(pair.map(|(queue, kick)| {
                kicks.push(kick);
                queue
            }))
        };
        let take_port = |port: usize| {
            // A driver without MULTIPORT has the first port only.
            let (receive, transmit) = (port == 0 || multiport).then(|| queue_indexes(port))?;
            let [receive, transmit] = take_pair(receive, transmit)?;
            Some(PortQueues { receive, transmit })
        };
        let ports = (0..port_count).map(take_port).collect();
        let control = if multiport { take_pair(CONTROL_RECEIVE, CONTROL_TRANSMIT) } else { None };
        let control = control.map(|[receive, transmit]| ControlQueues { receive, transmit });
        Self { ports, control, kicks, interrupt: activation.interrupt }
    }

    /// The doorbells of all queues that are served.
    pub(crate) fn kicks(&self) -> &[Arc<EventNotifier>] {
        &self.kicks
    }

    pub(crate) fn into_interrupt(self) -> Arc<dyn VirtioInterrupt> {
        self.interrupt
    }

    /// The positions by queue index. An unserved queue is at position zero.
    pub(crate) fn positions(&self) -> Vec<QueuePosition> {
        let mut positions = vec![QueuePosition::default(); 2 * (self.ports.len() + 1)];
        let mut record = |index: u16, queue: &DeviceQueue| positions[usize::from(index)] = queue.position();
        for (port, queues) in self.ports.iter().enumerate() {
            if let Some(queues) = queues {
                let (receive, transmit) = queue_indexes(port);
                record(receive, &queues.receive);
                record(transmit, &queues.transmit);
            }
        }
        if let Some(control) = &self.control {
            record(CONTROL_RECEIVE, &control.receive);
            record(CONTROL_TRANSMIT, &control.transmit);
        }
        positions
    }
}

impl ControlQueues {
    /// Reads the driver's messages. `handle` returns whether a message was valid.
    pub(crate) fn read_control_messages(
        &mut self,
        mut handle: impl FnMut(&[u8]) -> bool,
        metrics: &ConsoleMetrics,
    ) -> Result<ControlReadResult, QueueError> {
        let queue = &mut self.transmit;
        queue.disable_doorbell()?;
        let (mut outcome, mut served_chains, mut changed) = (PassOutcome::More, 0, false);
        while served_chains < CHAINS_PER_PASS {
            let Some(chain) = queue.pop_or_wait()? else {
                outcome = PassOutcome::Idle;
                break;
            };
            let mut message = [0; MAX_MESSAGE_BYTES];
            let len = chain.readable.len().min(MAX_MESSAGE_BYTES as u64) as usize;
            if chain.readable.read(queue.memory(), &mut message[..len]) && handle(&message[..len]) {
                changed = true;
            } else {
                metrics.control_ignored.add(1);
            }
            queue.complete(chain.head, 0)?;
            served_chains += 1;
        }
        if served_chains > 0 {
            queue.notify()?;
        }
        Ok(ControlReadResult { outcome, has_changed: changed })
    }

    /// Sends the pending messages, as far as the driver has provided buffers.
    pub(crate) fn send_control_messages(
        &mut self,
        control: &mut Control,
        metrics: &ConsoleMetrics,
    ) -> Result<PassOutcome, QueueError> {
        let queue = &mut self.receive;
        queue.disable_doorbell()?;
        let (mut outcome, mut served_chains) = (PassOutcome::More, 0);
        while served_chains < CHAINS_PER_PASS {
            let Some(message) = control.next_message() else {
                outcome = PassOutcome::Idle;
                break;
            };
            let Some(chain) = queue.pop_or_wait()? else {
                outcome = PassOutcome::Idle;
                break;
            };
            let bytes = message.encode();
            let written = if chain.writable.write(queue.memory(), &bytes) {
                control.mark_sent(message);
                bytes.len()
            } else {
                // Too small: the next buffer may be larger.
                metrics.control_ignored.add(1);
                0
            };
            queue.complete(chain.head, written as u32)?;
            served_chains += 1;
        }
        if served_chains > 0 {
            queue.notify()?;
        }
        Ok(outcome)
    }
}
