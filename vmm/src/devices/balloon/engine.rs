//! Serves the balloon's queues. No thread and no clock; each pass does a bounded amount of work.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use vmm_control::balloon::GuestMemoryStats;

use super::config::{
    DEFLATE_QUEUE, FEATURE_REPORTING, FEATURE_STATS, INFLATE_QUEUE, QUEUE_SIZES, REPORTING_QUEUES, STATS_QUEUE,
};
use super::metrics::BalloonMetrics;
use super::ram::{PageRun, ReclaimableRam, discard};
use super::stats;
use crate::event_notifier::EventNotifier;
use crate::memory::GuestMemory;
use crate::sync::locked;
use crate::virtio::device::QueuePosition;
use crate::virtio::worker::{DeviceEngine, PassOutcome, WorkError};
use crate::virtio::{Activation, Chain, DeviceQueue, QueueError, VirtioInterrupt};

const PAGE_NUMBER_BYTES: u64 = 4;

/// How often statistics are requested from the guest.
pub const STATS_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum page numbers per chain. Linux sends 256, Windows 1024.
pub const MAX_PAGES_PER_CHAIN: usize = 1024;
/// Maximum bytes per report chain. Linux sends 32 buffers of at most 4 MiB. Reports are advisory, so the excess is
/// ignored.
pub const MAX_REPORTED_BYTES: u64 = 128 << 20;
/// Maximum buffers per chain.
const MAX_BUFFERS: usize = 64;
/// Maximum chains per queue and pass: a few milliseconds in the worst case. Lease expiry waits for the pass.
const CHAINS_PER_PASS: usize = 4;
const REPORTS_PER_PASS: usize = 1;

/// The guest's latest statistics and their arrival time.
pub type LastStats = Mutex<Option<(GuestMemoryStats, Duration)>>;

pub struct Engine {
    ram: ReclaimableRam,
    metrics: Arc<BalloonMetrics>,
    stats: Arc<LastStats>,
    active: Option<ActiveQueues>,
}

/// The queues that the driver configured at DRIVER_OK.
struct ActiveQueues {
    inflate: Option<DeviceQueue>,
    deflate: Option<DeviceQueue>,
    statistics: Option<Statistics>,
    reports: Vec<DeviceQueue>,
    kicks: Vec<Arc<EventNotifier>>,
    interrupt: Arc<dyn VirtioInterrupt>,
}

/// The driver submits one buffer with its statistics. Returning the buffer requests new ones.
struct Statistics {
    queue: DeviceQueue,
    held_chain: Option<Chain>,
    next_request_at: Duration,
}

impl ActiveQueues {
    fn new(mut activation: Activation) -> Self {
        let features = activation.features;
        let mut kicks = Vec::new();
        let mut take = |index: u16| {
            let (queue, kick) = activation.take(index, MAX_BUFFERS)?;
            kicks.push(kick);
            Some(queue)
        };
        let negotiated = |feature: u64| features & feature != 0;
        let inflate = take(INFLATE_QUEUE);
        let deflate = take(DEFLATE_QUEUE);
        let statistics = if negotiated(FEATURE_STATS) { take(STATS_QUEUE) } else { None };
        let statistics =
            statistics.map(|queue| Statistics { queue, held_chain: None, next_request_at: Duration::ZERO });
        let reports = if negotiated(FEATURE_REPORTING) {
            REPORTING_QUEUES.into_iter().filter_map(&mut take).collect()
        } else {
            Vec::new()
        };
        Self { inflate, deflate, statistics, reports, kicks, interrupt: activation.interrupt }
    }

    /// The positions by queue index. An unserved queue is at position zero.
    fn positions(&self) -> Vec<QueuePosition> {
        let mut positions = vec![QueuePosition::default(); QUEUE_SIZES.len()];
        for (index, queue) in [(INFLATE_QUEUE, &self.inflate), (DEFLATE_QUEUE, &self.deflate)] {
            if let Some(queue) = queue {
                positions[usize::from(index)] = queue.position();
            }
        }
        if let Some(statistics) = &self.statistics {
            let mut position = statistics.queue.position();
            // The held buffer is still the last one in the ring, so it is popped again after a restore.
            position.next_avail = position.next_avail.wrapping_sub(u16::from(statistics.held_chain.is_some()));
            positions[usize::from(STATS_QUEUE)] = position;
        }
        for queue in &self.reports {
            positions[usize::from(queue.index())] = queue.position();
        }
        positions
    }
}

impl Engine {
    pub fn new(ram: ReclaimableRam, metrics: Arc<BalloonMetrics>, stats: Arc<LastStats>) -> Self {
        Self { ram, metrics, stats, active: None }
    }

    pub fn activate(&mut self, activation: Activation) {
        self.active = Some(ActiveQueues::new(activation));
    }

    pub fn positions(&self) -> Vec<QueuePosition> {
        self.active.as_ref().map(ActiveQueues::positions).unwrap_or_default()
    }

    fn try_serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError> {
        let Self { ram, metrics, stats, active } = self;
        let Some(active) = active else {
            return Ok(PassOutcome::Idle);
        };
        let reclaimer = Reclaimer { ram, metrics };
        let mut pass = PassOutcome::Idle;
        if let Some(queue) = &mut active.inflate {
            pass = pass.merge(serve_chains(queue, CHAINS_PER_PASS, |memory, chain| reclaimer.inflate(memory, chain))?);
        }
        if let Some(queue) = &mut active.deflate {
            let count_deflated =
                |_: &GuestMemory, chain: &Chain| metrics.deflated_pages.add(chain.readable.len() / PAGE_NUMBER_BYTES);
            pass = pass.merge(serve_chains(queue, CHAINS_PER_PASS, count_deflated)?);
        }
        for queue in &mut active.reports {
            pass = pass.merge(serve_chains(queue, REPORTS_PER_PASS, |memory, chain| {
                reclaimer.reclaim_reported(memory, chain)
            })?);
        }
        if let Some(statistics) = &mut active.statistics {
            pass = pass.merge(statistics.serve(now, stats)?);
        }
        Ok(pass)
    }
}

/// Processes up to `limit` chains and completes each with length zero.
fn serve_chains(
    queue: &mut DeviceQueue,
    limit: usize,
    mut handle_chain: impl FnMut(&GuestMemory, &Chain),
) -> Result<PassOutcome, QueueError> {
    queue.disable_doorbell()?;
    let (mut pass, mut served) = (PassOutcome::More, 0);
    while served < limit {
        let Some(chain) = queue.pop_or_wait()? else {
            pass = PassOutcome::Idle;
            break;
        };
        handle_chain(queue.memory(), &chain);
        queue.complete(chain.head, 0)?;
        served += 1;
    }
    if served > 0 {
        queue.notify()?;
    }
    Ok(pass)
}

/// Reclaims the memory that the guest releases.
struct Reclaimer<'a> {
    ram: &'a ReclaimableRam,
    metrics: &'a BalloonMetrics,
}

impl Reclaimer<'_> {
    fn inflate(&self, memory: &GuestMemory, chain: &Chain) {
        let listed_pages = chain.readable.len() / PAGE_NUMBER_BYTES;
        let count = listed_pages.min(MAX_PAGES_PER_CHAIN as u64);
        let mut bytes = vec![0; (count * PAGE_NUMBER_BYTES) as usize];
        if !chain.readable.read(memory, &mut bytes) {
            self.metrics.rejected_pages.add(listed_pages);
            return;
        }
        let mut pages: Vec<u32> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        let (runs, rejected) = self.ram.coalesce_pages(&mut pages);
        self.metrics.rejected_pages.add(rejected + (listed_pages - count));
        for run in runs {
            if self.discard(memory, run) {
                self.metrics.inflated_pages.add(run.bytes / super::config::PAGE_BYTES);
            }
        }
    }

    /// The buffers of a report are the free memory itself.
    fn reclaim_reported(&self, memory: &GuestMemory, chain: &Chain) {
        let mut budget_bytes = MAX_REPORTED_BYTES;
        for segment in chain.writable.iter() {
            let Some(run) = self.ram.whole_pages(segment.address.0, u64::from(segment.len)) else {
                continue;
            };
            if run.bytes > budget_bytes {
                return;
            }
            budget_bytes -= run.bytes;
            if self.discard(memory, run) {
                self.metrics.reported_bytes.add(run.bytes);
            }
        }
    }

    fn discard(&self, memory: &GuestMemory, run: PageRun) -> bool {
        if crate::memory::has_reserved_huge_pages(memory) {
            // Reserved huge pages cannot be reused by others or partly freed, so the memory keeps its content.
            return false;
        }
        let discarded = discard(memory, run);
        if let Err(error) = &discarded {
            self.metrics.discard_failures.add(1);
            tracing::debug!(%error, base = run.base, bytes = run.bytes, "cannot return guest memory to the host");
        }
        discarded.is_ok()
    }
}

impl Statistics {
    fn serve(&mut self, now: Duration, last_stats: &LastStats) -> Result<PassOutcome, QueueError> {
        if self.held_chain.is_some() && now >= self.next_request_at {
            self.request_update()?;
        }
        if self.held_chain.is_none() {
            let Some(chain) = self.queue.pop_or_wait()? else {
                return Ok(PassOutcome::Idle);
            };
            let mut bytes = vec![0; chain.readable.len().min(stats::MAX_BYTES as u64) as usize];
            if chain.readable.read(self.queue.memory(), &mut bytes) {
                *locked(last_stats) = Some((stats::decode(&bytes), now));
            }
            self.held_chain = Some(chain);
            self.next_request_at = now + STATS_INTERVAL;
        }
        Ok(PassOutcome::RetryAt(self.next_request_at))
    }

    fn request_update(&mut self) -> Result<(), QueueError> {
        if let Some(chain) = self.held_chain.take() {
            self.queue.complete(chain.head, 0)?;
            self.queue.notify()?;
        }
        Ok(())
    }
}

impl DeviceEngine for Engine {
    fn events(&self) -> Vec<Arc<EventNotifier>> {
        self.active.as_ref().map(|active| active.kicks.clone()).unwrap_or_default()
    }

    fn serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError> {
        self.try_serve(now).inspect_err(|_| self.metrics.driver_errors.add(1))
    }

    fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>> {
        *locked(&self.stats) = None;
        self.active.take().map(|active| active.interrupt)
    }
}
