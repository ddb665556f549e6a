//! Serves the entropy device's single queue. No thread and no clock.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustix::rand::{GetRandomFlags, getrandom};

use super::metrics::RngMetrics;
use crate::event_notifier::EventNotifier;
use crate::token_bucket::TokenBucket;
use crate::virtio::device::QueuePosition;
use crate::virtio::worker::{DeviceEngine, PassOutcome, WorkError};
use crate::virtio::{Activation, DeviceQueue, VirtioInterrupt};

/// Maximum bytes per request. Linux requests 64 bytes or a page.
pub const MAX_REQUEST_BYTES: usize = 4096;
/// The total rate limit. The host kernel generates about 500 MB/s on one CPU.
pub const BYTES_PER_SECOND: u64 = 1 << 20;
/// The burst size after an idle period.
const BURST_BYTES: u64 = 256 << 10;
/// The minimum cost of a request, so that empty requests are rate-limited too.
const MIN_COST_BYTES: u64 = 64;
/// Requests served before the lock is released.
const CHAINS_PER_PASS: usize = 16;
/// Maximum buffers per request. Linux uses one.
const MAX_BUFFERS: usize = 64;

/// Where entropy comes from.
pub trait Entropy: Send {
    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()>;
}

/// The host's kernel.
pub struct HostEntropy;

impl Entropy for HostEntropy {
    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < bytes.len() {
            match getrandom(&mut bytes[filled..], GetRandomFlags::empty()) {
                Ok(count) => filled += count,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// The queue that the driver configured at DRIVER_OK.
struct ActiveQueue {
    queue: DeviceQueue,
    kick: Arc<EventNotifier>,
    interrupt: Arc<dyn VirtioInterrupt>,
}

pub struct Engine {
    active: Option<ActiveQueue>,
    entropy: Box<dyn Entropy>,
    rate_limiter: TokenBucket,
    metrics: Arc<RngMetrics>,
}

impl Engine {
    pub fn new(entropy: Box<dyn Entropy>, metrics: Arc<RngMetrics>) -> Self {
        let rate_limiter = TokenBucket::new(BYTES_PER_SECOND, Some(BURST_BYTES));
        Self { active: None, entropy, rate_limiter, metrics }
    }

    pub fn activate(&mut self, mut activation: Activation) {
        let queue_and_kick = activation.take(0, MAX_BUFFERS);
        self.active = queue_and_kick.map(|(queue, kick)| ActiveQueue { queue, kick, interrupt: activation.interrupt });
    }

    pub fn position(&self) -> Option<QueuePosition> {
        self.active.as_ref().map(|active| active.queue.position())
    }

    fn try_serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError> {
        let Some(ActiveQueue { queue, .. }) = &mut self.active else {
            return Ok(PassOutcome::Idle);
        };
        queue.disable_doorbell()?;
        self.rate_limiter.refill(now);
        let mut served_chains = 0;
        let outcome = loop {
            if served_chains == CHAINS_PER_PASS {
                break PassOutcome::More;
            }
            // Check the limit before popping, so that a waiting request stays in the ring and survives a save.
            let wait = self.rate_limiter.delay_for(MAX_REQUEST_BYTES as u64);
            if !wait.is_zero() {
                self.metrics.limited.add(1);
                break PassOutcome::RetryAt(now + wait);
            }
            let Some(chain) = queue.pop_or_wait()? else {
                break PassOutcome::Idle;
            };
            let mut bytes = [0; MAX_REQUEST_BYTES];
            let bytes = &mut bytes[..chain.writable.len().min(MAX_REQUEST_BYTES as u64) as usize];
            self.entropy.fill(bytes)?;
            let written = if chain.writable.write(queue.memory(), bytes) { bytes.len() } else { 0 };
            queue.complete(chain.head, written as u32)?;
            self.rate_limiter.take((written as u64).max(MIN_COST_BYTES));
            self.metrics.requests.add(1);
            self.metrics.bytes.add(written as u64);
            served_chains += 1;
        };
        if served_chains > 0 {
            queue.notify()?;
        }
        Ok(outcome)
    }
}

impl DeviceEngine for Engine {
    fn events(&self) -> Vec<Arc<EventNotifier>> {
        self.active.iter().map(|active| Arc::clone(&active.kick)).collect()
    }

    fn serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError> {
        self.try_serve(now).inspect_err(|_| self.metrics.errors.add(1))
    }

    fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>> {
        self.active.take().map(|active| active.interrupt)
    }
}
