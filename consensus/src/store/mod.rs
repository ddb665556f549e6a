//! A host's durable state: the Raft log, the event segments and the snapshots. README.md has the table of what survives
//! which failure.
//!
//! ```text
//! append -> log_store -> log_writer -> wal (one fdatasync per group) -> durable -> openraft commits
//! commit -> state_machine -> fold + segments (tail in memory) -> published -> response
//! snapshot = seal the tail + state file + manifest -> the log may be purged up to it
//! ```
//!
//! The data directory contains `meta.redb`, `wal/`, `segments/`, `snapshots/`, `incoming/` (a snapshot being received),
//! `index/` (sled; may be deleted whenever hostd is stopped) and `lock`.
//!
//! - [`disk`]: file operations and their durability. [`memory_disk`]: an implementation that simulates power loss.
//! - [`wal`], [`meta`], [`log_view`], [`log_writer`], [`log_store`]: the Raft log.
//! - [`segments`], [`index`], [`event_store`]: events. [`snapshot`], [`snapshot_service`], [`state_machine`]: the fold.
//!   [`history`]: past states.
//! - [`entry_codec`]: the encoding of log entries. [`health`]: metrics. [`check`]: offline verification. [`single_member`]:
//!   recovery with one host.
//!
//! Start reading at [`Store::open`].

pub mod check;
pub mod disk;
pub mod entry_codec;
pub mod event_store;
pub mod health;
pub mod history;
pub mod index;
pub mod log_store;
pub mod log_view;
pub mod log_writer;
pub mod memory_disk;
pub mod meta;
mod paced_sender;
pub mod segments;
pub mod single_member;
pub mod snapshot;
pub mod snapshot_service;
pub mod state_machine;
pub mod wal;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use statemachine::fold::ApplyError;
use statemachine::{Fold, Seq};
use thiserror::Error;
use tokio::sync::{mpsc, watch};

use self::event_store::EventStore;
use self::health::StoreHealth;
use self::index::{EventIndex, MemoryIndex, SledIndex};
use self::log_store::LogStore;
use self::log_view::{LogView, RecoveryObserver};
use self::log_writer::{QUEUE_LEN, Writer};
use self::meta::{Meta, MetaError, MetaValues};
use self::segments::{SegmentError, Segments};
use self::snapshot::{SnapshotError, Snapshots};
use self::snapshot_service::SnapshotService;
use self::state_machine::StateMachine;
use self::wal::{Wal, WalError};
use crate::platform::{DiskError, Platform};
use crate::types::LogId;

/// The next step for a host whose state is lost. The rest of the data directory holds disks, and must stay.
pub const REJOIN_ADVICE: &str = "Remove this host with `quorate host delete` on another host, stop hostd, delete only \
    `identity`, `raft` and `marks` in its data directory, start hostd, and join it again";

#[derive(Debug, Error)]
pub enum StoreError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("{path} is in use by another process: stop the hostd that runs with this data directory first", path = path.display())]
    InUse { path: PathBuf },
    #[error("{path} contains no hostd store; check `data_dir`", path = path.display())]
    NoStore { path: PathBuf },
    #[error("{why}. {REJOIN_ADVICE}")]
    CannotRebuild { why: String },
    #[error("log entry {index} is neither in memory nor in the write-ahead log")]
    EntryMissing { index: u64 },
    #[error("log entry {found} was appended where {expected} must follow")]
    Hole { expected: u64, found: u64 },
    #[error(
        "the write-ahead log ends at entry {last}, but entry {committed} was committed here: acknowledged entries are \
         lost. {REJOIN_ADVICE}"
    )]
    CommittedLost { last: u64, committed: u64 },
    #[error(
        "the write-ahead log was purged up to entry {purged}, but no snapshot covers it: those entries are lost on \
         this host. {REJOIN_ADVICE}"
    )]
    SnapshotLost { purged: u64 },
    #[error("cannot read or write the Raft log")]
    Log(#[source] io::Error),
    #[error("the log writer has stopped")]
    WriterStopped,
    #[error("this host is shutting down")]
    ShuttingDown,
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> io::Error {
        io::Error::other(error)
    }
}

/// File and buffer sizes. The defaults are for production.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// Preallocated size of a write-ahead log segment.
    pub wal_segment_bytes: u64,
    /// Queued appends are written as one group up to this size.
    pub wal_group_bytes: usize,
    /// Newest entries kept in memory for followers and apply.
    pub log_cache_bytes: usize,
    /// An event segment is sealed at this size. The same amount of the newest events stays in memory.
    pub event_segment_bytes: usize,
}

impl Default for StoreConfig {
    fn default() -> Self {
        StoreConfig {
            wal_segment_bytes: 16 << 20,
            wal_group_bytes: 1 << 20,
            log_cache_bytes: 4 << 20,
            event_segment_bytes: 4 << 20,
        }
    }
}

/// An open data directory. `log` and `state_machine` are passed to openraft; the other fields are shared.
pub struct Store {
    pub log: LogStore,
    pub state_machine: StateMachine,
    pub events: Arc<EventStore>,
    pub fold: watch::Receiver<Arc<Fold>>,
    pub snapshots: Arc<Snapshots>,
    /// The snapshots, as the transport serves and pulls them.
    pub snapshot_files: Arc<SnapshotService>,
    pub health: Arc<StoreHealth>,
    pub closing: CloseSignal,
}

/// Signals when the data directory is no longer in use.
#[derive(Clone)]
pub struct CloseSignal {
    writer_stopped: watch::Receiver<bool>,
    segments: Arc<Segments>,
}

impl CloseSignal {
    /// Waits until openraft has dropped the log store and the writer has ended; the directory may be opened again.
    pub async fn closed(mut self) {
        // An error means that the writer is gone, which also ends the wait.
        let _ = self.writer_stopped.wait_for(|ended| *ended).await;
        self.segments.close_index();
    }
}

/// The state that is loaded before any task starts.
struct OpenParts {
    writer: Writer,
    segments: Arc<Segments>,
    snapshots: Arc<Snapshots>,
    applied: snapshot::AppliedState,
}

impl Store {
    /// Opens or creates a data directory. Verifies everything that the store relies on, truncates a torn tail, and
    /// fails if anything acknowledged is missing.
    pub async fn open(platform: Platform, dir: &Path) -> Result<Store, StoreError> {
        Self::open_with(platform, dir, StoreConfig::default()).await
    }

    /// Like [`Store::open`], with other sizes.
    pub async fn open_with(platform: Platform, dir: &Path, config: StoreConfig) -> Result<Store, StoreError> {
        let health = Arc::new(StoreHealth::default());
        let parts = {
            let task_platform = platform.clone();
            let (dir, health) = (dir.to_owned(), health.clone());
            let open = move || Self::open_parts(&task_platform, &dir, &config, health);
            platform.run_disk_io(open).await.ok_or(StoreError::ShuttingDown)??
        };
        let OpenParts { writer, segments, snapshots, applied } = parts;
        let (jobs, queue) = mpsc::channel(QUEUE_LEN);
        let log = LogStore::new(platform.clone(), writer.view.clone(), jobs);
        let writer_ended = writer.spawn(queue);
        let (head_sender, head) = watch::channel(applied.fold.head.seq);
        let (fold_sender, fold) = watch::channel(Arc::new(applied.fold.clone()));
        let events = Arc::new(EventStore::new(platform.clone(), segments.clone(), head));
        let snapshot_files = Arc::new(SnapshotService::new(platform.clone(), snapshots.clone()));
        let closing = CloseSignal { writer_stopped: writer_ended, segments: segments.clone() };
        let state_machine = StateMachine {
            platform,
            applied: Box::new(applied),
            pulled_upto: Seq::ZERO,
            segments,
            snapshots: snapshots.clone(),
            health: health.clone(),
            snapshot_build_lock: Arc::default(),
            fold: paced_sender::PacedSender::new(fold_sender),
            head: head_sender,
        };
        Ok(Store { log, state_machine, events, fold, snapshots, snapshot_files, health, closing })
    }

    fn open_parts(
        platform: &Platform,
        dir: &Path,
        config: &StoreConfig,
        health: Arc<StoreHealth>,
    ) -> Result<OpenParts, StoreError> {
        let disk = &platform.disk;
        disk.create_dir_all(dir)?;
        let lock = lock(disk.as_ref(), dir)?;
        let (manifest, applied) = match Snapshots::load(disk.as_ref(), &dir.join("snapshots"))? {
            Some((manifest, applied)) => (Some(manifest), applied),
            None => (None, snapshot::AppliedState::default()),
        };
        let listed_segments = manifest.as_ref().map_or(&[][..], |manifest| &manifest.segments);
        let index = open_index(platform, &dir.join("index"));
        let segments =
            Segments::open(disk.clone(), &dir.join("segments"), index, config.event_segment_bytes, listed_segments)?;
        let segments = Arc::new(segments);
        let snapshots =
            Snapshots::new(disk.clone(), &dir.join("snapshots"), &dir.join("incoming"), segments.clone(), manifest)?;

        let (meta_path, wal_dir) = (dir.join("meta.redb"), dir.join("wal"));
        if !disk.exists(&meta_path)? && Wal::exists(disk.as_ref(), &wal_dir)? {
            return Err(MetaError::Missing { path: meta_path }.into());
        }
        let (meta, values) = Meta::open(disk.as_ref(), &meta_path)?;
        let mut view = LogView::new(config.log_cache_bytes);
        let (wal, opened) =
            Wal::open(disk.clone(), &wal_dir, config.wal_segment_bytes, &mut RecoveryObserver(&mut view))?;
        if let Some(purged) = values.purged {
            view.purge(purged);
        }
        view.vote = values.vote;
        view.committed = values.committed;
        if opened.truncated_torn_tail {
            tracing::info!(last = ?view.last, "truncated an incomplete write at the end of the write-ahead log");
        }
        check_no_acknowledged_loss(&values, view.last, applied.last_applied)?;
        health.record_wal_size(wal.disk_bytes());
        let writer = Writer {
            platform: platform.clone(),
            wal,
            meta,
            view: Arc::new(Mutex::new(view)),
            health,
            group_bytes: config.wal_group_bytes,
            saved_committed: values.committed,
            saved_committed_ns: 0,
            spare_segment_done: None,
            lock,
        };
        Ok(OpenParts { writer, segments, snapshots, applied })
    }
}

/// Checks that the markers, the log and the snapshot are consistent: committed entries are in the log or the snapshot,
/// and purged entries are in the snapshot.
fn check_no_acknowledged_loss(
    values: &MetaValues,
    last: Option<LogId>,
    last_applied: Option<LogId>,
) -> Result<(), StoreError> {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    let last_stored_index = index(last).max(index(last_applied));
    if index(values.committed) > last_stored_index {
        return Err(StoreError::CommittedLost { last: last_stored_index, committed: index(values.committed) });
    }
    if index(values.purged) > index(last_applied) {
        return Err(StoreError::SnapshotLost { purged: index(values.purged) });
    }
    Ok(())
}

/// Takes the exclusive lock on the data directory.
fn lock(disk: &dyn disk::Disk, dir: &Path) -> Result<Box<dyn std::any::Any + Send + Sync>, StoreError> {
    disk.lock(&dir.join("lock")).map_err(|error| match error.source.kind() {
        io::ErrorKind::WouldBlock => StoreError::InUse { path: dir.to_owned() },
        _ => StoreError::Disk(error),
    })
}

/// Opens the sled index on a real disk. A failure is not fatal, because the index can be rebuilt (ADR 0002).
fn open_index(platform: &Platform, dir: &Path) -> Arc<dyn EventIndex> {
    if !platform.disk.is_real() {
        return Arc::new(MemoryIndex::default());
    }
    match SledIndex::open(platform.disk.as_ref(), dir) {
        Ok(index) => Arc::new(index),
        Err(error) => {
            tracing::warn!("cannot open the event index ({error}); using an in-memory index until the next start");
            Arc::new(MemoryIndex::default())
        }
    }
}
