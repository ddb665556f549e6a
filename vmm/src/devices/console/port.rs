//! One console port: transfers bytes between a queue pair and the host side, which is the hub or the agent channel.
//!
//! No thread and no blocking: each pass does a bounded amount of work and returns whether more remains, so endless
//! guest output cannot delay a reset.

use std::sync::Arc;

use super::config::MAX_CHAIN_BYTES;
use super::metrics::{ConsoleMetrics, PortMetrics};
use crate::console_hub::{ConsoleSink, ConsoleSource};
use crate::virtio::worker::PassOutcome;
use crate::virtio::{DeviceQueue, QueueError, Segments};

/// Maximum input that is read from the host side and held for a guest buffer.
pub const MAX_UNREAD_BYTES: usize = 4096;
/// Bytes copied from guest memory at a time.
const CHUNK_BYTES: usize = 4096;
/// Maximum chains per queue and pass.
pub const CHAINS_PER_PASS: usize = 64;

/// The queues of an active port.
pub struct PortQueues {
    pub receive: DeviceQueue,
    pub transmit: DeviceQueue,
}

pub struct Port {
    sink: Arc<dyn ConsoleSink>,
    source: Arc<dyn ConsoleSource>,
    /// The port's index in the metrics.
    index: usize,
    metrics: Arc<ConsoleMetrics>,
    unread: Vec<u8>,
}

impl Port {
    pub fn new<E>(end: Arc<E>, index: usize, metrics: Arc<ConsoleMetrics>) -> Self
    where
        E: ConsoleSink + ConsoleSource + 'static,
    {
        Self { sink: Arc::clone(&end) as _, source: end, index, metrics, unread: Vec::new() }
    }

    pub fn source(&self) -> &Arc<dyn ConsoleSource> {
        &self.source
    }

    fn metrics(&self) -> &PortMetrics {
        &self.metrics.ports[self.index]
    }

    /// Discards the held input, because its sender or recipient has disconnected.
    pub fn clear_unread(&mut self) {
        self.unread.clear();
    }

    /// Discards input that arrived before the guest could read it.
    pub fn discard_input(&mut self) {
        self.clear_unread();
        let mut buffer = [0; CHUNK_BYTES];
        // Bounded by the hub's queue; what arrives meanwhile is new.
        for _ in 0..crate::console_hub::INPUT_QUEUE_BYTES / CHUNK_BYTES {
            if self.source.read(&mut buffer) == 0 {
                break;
            }
        }
    }

    /// Transfers bytes in both directions.
    pub fn serve(&mut self, queues: &mut PortQueues) -> Result<PassOutcome, QueueError> {
        let output_outcome = self.forward_output(&mut queues.transmit)?;
        let input_outcome = self.deliver_input(&mut queues.receive)?;
        Ok(output_outcome.merge(input_outcome))
    }

    /// Copies guest output to the host side while it has space. Otherwise chains stay in the ring and the guest waits.
    fn forward_output(&mut self, queue: &mut DeviceQueue) -> Result<PassOutcome, QueueError> {
        queue.disable_doorbell()?;
        let mut outcome = PassOutcome::More;
        let mut served_chains = 0;
        while served_chains < CHAINS_PER_PASS {
            if !self.sink.has_capacity() {
                // The sink notifies when it has space again.
                outcome = PassOutcome::Idle;
                break;
            }
            let Some(mut chain) = queue.pop_or_wait()? else {
                outcome = PassOutcome::Idle;
                break;
            };
            let excess_bytes = chain.readable.len().saturating_sub(MAX_CHAIN_BYTES);
            self.metrics().bytes_truncated.add(excess_bytes);
            if let Some(head) = chain.readable.take_front(chain.readable.len() - excess_bytes) {
                self.copy_out(queue, head);
            }
            queue.complete(chain.head, 0)?;
            served_chains += 1;
        }
        if served_chains > 0 {
            queue.notify()?;
        }
        Ok(outcome)
    }

    fn copy_out(&self, queue: &DeviceQueue, mut data: Segments) {
        let mut buffer = [0; CHUNK_BYTES];
        let mut remaining_bytes = data.len();
        while remaining_bytes > 0 {
            let len = remaining_bytes.min(CHUNK_BYTES as u64);
            remaining_bytes -= len;
            let bytes = &mut buffer[..len as usize];
            match data.take_front(len) {
                Some(part) if part.read(queue.memory(), bytes) => self.sink.write(bytes),
                _ => return,
            }
            self.metrics().bytes_out.add(len);
        }
    }

    /// Copies host input into the guest's available buffers. The remainder stays in the host side's bounded queue.
    fn deliver_input(&mut self, queue: &mut DeviceQueue) -> Result<PassOutcome, QueueError> {
        queue.disable_doorbell()?;
        let mut outcome = PassOutcome::More;
        let mut served_chains = 0;
        while served_chains < CHAINS_PER_PASS {
            self.refill();
            if self.unread.is_empty() {
                outcome = PassOutcome::Idle;
                break;
            }
            let Some(chain) = queue.pop_or_wait()? else {
                outcome = PassOutcome::Idle;
                break;
            };
            let len = chain.writable.len().min(self.unread.len() as u64) as usize;
            let written = if chain.writable.write(queue.memory(), &self.unread[..len]) { len } else { 0 };
            self.unread.drain(..len);
            self.metrics().bytes_in.add(written as u64);
            queue.complete(chain.head, written as u32)?;
            served_chains += 1;
        }
        if served_chains > 0 {
            queue.notify()?;
        }
        Ok(outcome)
    }

    fn refill(&mut self) {
        if self.unread.is_empty() {
            self.unread.resize(MAX_UNREAD_BYTES, 0);
            let read_bytes = self.source.read(&mut self.unread);
            self.unread.truncate(read_bytes);
        }
    }

    /// Input that was read from the host side but not yet delivered.
    pub fn unread(&self) -> &[u8] {
        &self.unread
    }

    pub fn restore(&mut self, unread: Vec<u8>) {
        self.unread = unread;
    }
}
