//! The single log writer. Applies all changes of the vote, the log and the markers in submission order, because
//! openraft requires serialized write I/O: a vote that overtakes an append can lose data.
//!
//! Queued appends are combined into one write group with one `fdatasync`.

use std::io;
use std::sync::{Arc, Mutex};

use statemachine::mutant::{self, Mutant};
use tokio::sync::{mpsc, oneshot, watch};

use crate::platform::{BlockingMode, Platform};
use crate::store::StoreError;
use crate::store::health::StoreHealth;
use crate::store::log_view::{DurableIndexer, LogView};
use crate::store::meta::Meta;
use crate::store::wal::Wal;
use crate::tasks;
use crate::types::{Entry, LogId, Vote};

/// The capacity of the job queue. openraft waits when it is full.
pub const QUEUE_LEN: usize = 256;
/// `committed` goes to disk at most once a second: it is a hint for the next start.
const SAVE_COMMITTED_INTERVAL_NS: u64 = 1_000_000_000;

type CompletionCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

pub struct Job {
    pub submitted_ns: u64,
    pub work: WriteOperation,
}

pub enum WriteOperation {
    Append {
        entries: Vec<Entry>,
        done: CompletionCallback,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    Truncate {
        last: Option<LogId>,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// With `reset`, the log becomes empty and continues after the purged ID.
    Purge {
        purged: LogId,
        reset: bool,
        done: oneshot::Sender<io::Result<()>>,
    },
}

pub struct Writer {
    pub platform: Platform,
    pub wal: Wal,
    pub meta: Meta,
    pub view: Arc<Mutex<LogView>>,
    pub health: Arc<StoreHealth>,
    pub group_bytes: usize,
    pub saved_committed: Option<LogId>,
    pub saved_committed_ns: u64,
    /// Completes when the background preallocation of the next segment has finished.
    pub spare_segment_done: Option<oneshot::Receiver<()>>,
    /// The lock on the data directory. It is the last field so that it is dropped last, because redb writes when it
    /// closes.
    pub lock: Box<dyn std::any::Any + Send + Sync>,
}

impl Writer {
    /// Runs until every [`crate::store::log_store::LogStore`] is dropped or the disk fails. The returned receiver then
    /// becomes true.
    pub fn spawn(mut self, mut jobs: mpsc::Receiver<Job>) -> watch::Receiver<bool> {
        let (ended_tx, ended_rx) = watch::channel(false);
        match self.platform.blocking {
            BlockingMode::Threads => drop(tokio::task::spawn_blocking(move || {
                tasks::run_blocking("raft-log-writer", || {
                    while let Some(job) = jobs.blocking_recv() {
                        if !self.process_round(job, &mut jobs) {
                            break;
                        }
                    }
                });
                self.finish();
                ended_tx.send_replace(true);
            })),
            BlockingMode::Inline => drop(tokio::spawn(async move {
                while let Some(job) = jobs.recv().await {
                    if let Some(resumed) = self.platform.disk.pending_stall() {
                        self.health.append_began(job.submitted_ns);
                        resumed.await;
                    }
                    if !self.process_round(job, &mut jobs) {
                        break;
                    }
                }
                self.finish();
                ended_tx.send_replace(true);
            })),
        }
        ended_rx
    }

    /// Processes one job and all that are queued behind it. Returns false if the disk failed.
    fn process_round(&mut self, first: Job, jobs: &mut mpsc::Receiver<Job>) -> bool {
        self.health.append_began(first.submitted_ns);
        let mut pending_jobs = vec![first];
        while pending_jobs.len() < QUEUE_LEN
            && let Ok(job) = jobs.try_recv()
        {
            pending_jobs.push(job);
        }
        let result = self.process_jobs(pending_jobs);
        self.health.append_ended();
        match result {
            Ok(()) => true,
            Err(error) => {
                self.platform.exit.fatal(&error);
                false
            }
        }
    }

    fn process_jobs(&mut self, pending_jobs: Vec<Job>) -> Result<(), StoreError> {
        let mut group = AppendGroup::default();
        for job in pending_jobs {
            match job.work {
                WriteOperation::Append { entries, done } => {
                    group.add(entries, done);
                    if group.bytes >= self.group_bytes {
                        self.write_group(&mut group)?;
                    }
                }
                WriteOperation::Vote { vote, done } => {
                    self.write_group(&mut group)?;
                    let save_result = match mutant::is_on(Mutant::VoteNotSynced) {
                        true => Ok(()),
                        false => self.meta.save_vote(&vote).map_err(StoreError::from),
                    };
                    if save_result.is_ok() {
                        self.view().vote = Some(vote);
                    }
                    send_result(save_result, done)?;
                }
                WriteOperation::Truncate { last, done } => {
                    self.write_group(&mut group)?;
                    let truncate_result =
                        self.wal.truncate(last, &mut DurableIndexer(&self.view)).map_err(StoreError::from);
                    send_result(truncate_result, done)?;
                }
                WriteOperation::Purge { purged, reset, done } => {
                    self.write_group(&mut group)?;
                    let purge_result = self.purge(purged, reset);
                    send_result(purge_result, done)?;
                }
            }
        }
        self.write_group(&mut group)?;
        self.save_committed(false)?;
        self.prepare_spare_segment()
    }

    fn write_group(&mut self, group: &mut AppendGroup) -> Result<(), StoreError> {
        if group.entries.is_empty() && group.callbacks.is_empty() {
            return Ok(());
        }
        let AppendGroup { entries, callbacks, .. } = std::mem::take(group);
        let started_ns = self.platform.clock.boottime_ns();
        let written = self.wal.append(&entries, &mut DurableIndexer(&self.view));
        match written {
            Ok(bytes) => {
                let duration_ns = self.platform.clock.boottime_ns().saturating_sub(started_ns);
                self.health.record_sync(entries.len(), bytes, duration_ns);
                self.health.record_wal_size(self.wal.disk_bytes());
                callbacks.into_iter().for_each(|callbacks| callbacks(Ok(())));
                Ok(())
            }
            Err(error) => {
                let error = StoreError::from(error);
                callbacks.into_iter().for_each(|callbacks| callbacks(Err(io::Error::other(error.to_string()))));
                Err(error)
            }
        }
    }

    /// Persists the marker before removing any file, so that a restart never expects removed entries.
    fn purge(&mut self, purged: LogId, reset: bool) -> Result<(), StoreError> {
        if reset {
            self.wal.reset(purged, &mut DurableIndexer(&self.view))?;
        }
        self.meta.save_purged(&purged)?;
        let oldest_needed = {
            let mut view = self.view();
            view.index.purge_before(purged.index + 1);
            view.index.oldest_segment()
        };
        self.wal.unlink_before(oldest_needed.unwrap_or(self.wal.current_segment()))?;
        self.health.record_wal_size(self.wal.disk_bytes());
        Ok(())
    }

    fn save_committed(&mut self, force: bool) -> Result<(), StoreError> {
        let now_ns = self.platform.clock.boottime_ns();
        let is_due = force || now_ns.saturating_sub(self.saved_committed_ns) >= SAVE_COMMITTED_INTERVAL_NS;
        let committed = {
            let view = self.view();
            // Never save a position beyond the durable log, or the next start would report lost entries.
            view.committed.filter(|committed| view.is_durable(committed.index)).or(self.saved_committed)
        };
        if !is_due || committed == self.saved_committed {
            return Ok(());
        }
        if let Some(committed) = &committed {
            self.meta.save_committed(committed)?;
        }
        self.saved_committed = committed;
        self.saved_committed_ns = now_ns;
        Ok(())
    }

    fn prepare_spare_segment(&mut self) -> Result<(), StoreError> {
        let Some(work) = self.wal.spare_preallocation_task() else { return Ok(()) };
        match self.platform.blocking {
            BlockingMode::Inline => work()?,
            BlockingMode::Threads => {
                let exit = self.platform.exit.clone();
                let (done, spare_done) = oneshot::channel();
                self.spare_segment_done = Some(spare_done);
                drop(tokio::task::spawn_blocking(move || {
                    if let Err(error) = work() {
                        exit.fatal(&error);
                    }
                    drop(done);
                }));
            }
        }
        Ok(())
    }

    /// Nothing in the data directory is open or written after this returns.
    fn finish(mut self) {
        // A hint only: failing to write it loses nothing.
        if let Err(error) = self.save_committed(true) {
            tracing::warn!("cannot save the last committed position: {error}");
        }
        if let Some(spare) = self.spare_segment_done.take() {
            // The sender signals completion by being dropped.
            let _ = spare.blocking_recv();
        }
    }

    fn view(&self) -> std::sync::MutexGuard<'_, LogView> {
        self.view.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

#[derive(Default)]
struct AppendGroup {
    entries: Vec<Entry>,
    callbacks: Vec<CompletionCallback>,
    bytes: usize,
}

impl AppendGroup {
    fn add(&mut self, entries: Vec<Entry>, done: CompletionCallback) {
        self.bytes += entries.iter().map(crate::store::log_view::entry_bytes).sum::<usize>();
        self.entries.extend(entries);
        self.callbacks.push(done);
    }
}

/// Sends the result to the caller, and returns an error to stop the writer.
fn send_result(result: Result<(), StoreError>, done: oneshot::Sender<io::Result<()>>) -> Result<(), StoreError> {
    let response = match &result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::other(error.to_string())),
    };
    // The caller may be gone.
    let _ = done.send(response);
    result
}
