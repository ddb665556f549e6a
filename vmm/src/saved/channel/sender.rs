//! The source's end of the channels: one thread each, which sends its share of every round.

use std::ops::Add;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use vmm_control::RateLimit;

use super::record::{MAX_RECORD_PAGES, RecordWriter};
use super::tls::TlsStream;
use super::workers::Workers;
use super::{ChannelError, ChannelFailure, OutgoingChannels};
use crate::devices::block::limit::Limiter;
use crate::sandbox::ThreadRole;
use crate::saved::frame::PAGE_BYTES;
use crate::saved::memory::{MemoryCopyError, PageSink};
use crate::saved::round::{ChannelShard, CopyRound};
use crate::sync::locked;

/// Totals since the start of a save.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SendTotals {
    /// Pages with their contents.
    pub pages: u64,
    /// After compression and before encryption.
    pub bytes: u64,
}

impl Add for SendTotals {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { pages: self.pages + other.pages, bytes: self.bytes + other.bytes }
    }
}

enum Job {
    Send(Arc<CopyRound>),
    End,
}

struct Shared {
    started: Instant,
    /// The bandwidth limit of all channels together.
    limiter: Mutex<Option<Limiter>>,
    /// Pages of the current round that were sent or skipped.
    pages_done: AtomicU64,
    pages: AtomicU64,
    bytes: AtomicU64,
}

/// The sender threads. Dropping them cancels the transfer. They are unusable after an error.
pub struct Senders {
    /// Dropped before the workers, which wakes a thread that waits for a job or for the bandwidth limit.
    jobs: Vec<Sender<Job>>,
    workers: Workers,
    shared: Arc<Shared>,
}

impl Senders {
    pub fn start(outgoing: OutgoingChannels, bytes_per_second: Option<u64>) -> Result<Self, ChannelError> {
        let limiter = Mutex::new(Limiter::new(&RateLimit { bytes_per_second, ..RateLimit::default() }));
        let [pages_done, pages, bytes] = [0; 3].map(AtomicU64::new);
        let shared = Arc::new(Shared { started: Instant::now(), limiter, pages_done, pages, bytes });
        let mut senders = Self { jobs: Vec::new(), workers: Workers::new(), shared };
        let (channels, compression) = (outgoing.channels.len(), outgoing.compression);
        for (number, channel) in outgoing.channels.into_iter().enumerate() {
            let (queue, jobs) = mpsc::channel();
            senders.jobs.push(queue);
            let shared = Arc::clone(&senders.shared);
            senders.workers.spawn(ThreadRole::Sender, channel, move |channel, job_done| {
                let records =
                    RecordWriter::new(TlsStream::accept(channel).map_err(ChannelFailure::Handshake)?, compression);
                ChannelSender { records, jobs, shared }.run(ChannelShard { channel: number, channels }, job_done)
            })?;
        }
        Ok(senders)
    }

    pub fn sent(&self) -> SendTotals {
        SendTotals {
            pages: self.shared.pages.load(Ordering::Relaxed),
            bytes: self.shared.bytes.load(Ordering::Relaxed),
        }
    }

    pub(in crate::saved) fn remove_bandwidth_limit(&self) {
        *locked(&self.shared.limiter) = None;
    }

    /// Returns when every channel has written its share to its socket. `step` is called periodically and at the end,
    /// with the pages of the round that are done. Its error ends the wait.
    pub fn send<E: From<ChannelError>>(
        &mut self,
        round: &Arc<CopyRound>,
        on_progress: impl FnMut(u64, SendTotals) -> Result<(), E>,
    ) -> Result<(), E> {
        self.shared.pages_done.store(0, Ordering::Relaxed);
        self.execute(|| Job::Send(Arc::clone(round)), on_progress)
    }

    /// Writes the end record of every channel. `check` can end the wait.
    pub fn end<E: From<ChannelError>>(&mut self, mut check: impl FnMut() -> Result<(), E>) -> Result<(), E> {
        self.execute(|| Job::End, |_, _| check())
    }

    fn execute<E: From<ChannelError>>(
        &self,
        job: impl Fn() -> Job,
        mut on_progress: impl FnMut(u64, SendTotals) -> Result<(), E>,
    ) -> Result<(), E> {
        for queue in &self.jobs {
            // A thread that has ended has reported its error.
            let _ = queue.send(job());
        }
        self.workers.wait(|| {
            let (pages_done, sent) = (self.shared.pages_done.load(Ordering::Relaxed), self.sent());
            on_progress(pages_done, sent).map(|()| pages_done + sent.bytes)
        })
    }
}

/// The state of one thread.
struct ChannelSender {
    records: RecordWriter<TlsStream>,
    /// Empty during a round, so any event then is the cancellation.
    jobs: Receiver<Job>,
    shared: Arc<Shared>,
}

impl ChannelSender {
    fn run(mut self, share: ChannelShard, job_done: &dyn Fn()) -> Result<(), ChannelFailure> {
        while let Job::Send(round) = self.jobs.recv().or(Err(MemoryCopyError::Aborted))? {
            let mut reported = 0;
            round.send(share, &mut self, |pages_done, sender| {
                sender
                    .shared
                    .pages_done
                    .fetch_add(pages_done - std::mem::replace(&mut reported, pages_done), Ordering::Relaxed);
                matches!(sender.jobs.try_recv(), Err(TryRecvError::Empty))
            })?;
            self.records.flush()?;
            job_done();
        }
        let bytes = self.records.end()?;
        self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.records.flush()
    }

    /// Counts a written record, and waits until the bandwidth limit covers it.
    fn count_and_throttle(&self, bytes: u64) -> Result<(), ChannelFailure> {
        let shared = &self.shared;
        shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        loop {
            let limit_result =
                locked(&shared.limiter).as_mut().map(|limiter| limiter.try_consume(shared.started.elapsed(), bytes));
            let Some(Err(wait)) = limit_result else { return Ok(()) };
            if !matches!(self.jobs.recv_timeout(wait), Err(RecvTimeoutError::Timeout)) {
                return Err(MemoryCopyError::Aborted.into());
            }
        }
    }
}

impl PageSink for ChannelSender {
    type Error = ChannelFailure;
    const MAX_RUN_PAGES: u64 = MAX_RECORD_PAGES;

    fn write_pages(&mut self, address: u64, data: &[u8]) -> Result<(), ChannelFailure> {
        let bytes = self.records.pages(address, data)?;
        self.shared.pages.fetch_add(data.len() as u64 / PAGE_BYTES, Ordering::Relaxed);
        self.count_and_throttle(bytes)
    }

    fn write_zeros(&mut self, address: u64, pages: u64) -> Result<(), ChannelFailure> {
        let bytes = self.records.zeros(address, pages)?;
        self.count_and_throttle(bytes)
    }
}
