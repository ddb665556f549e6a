//! Test fixtures: a host's stores on a chosen disk, and batches for them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use consensus::platform::{BlockingMode, Exit, Platform};
use consensus::store::memory_disk::MemoryDisk;
use consensus::store::{Store, StoreConfig, StoreError};
use consensus::types::{Entry, LeaderId, LogId, Payload, Proposal, TokioRuntime, TypeConfig, Vote};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use statemachine::batch::{EncodedBatch, Head};
use statemachine::command::{Actor, IdempotencyKey};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::{Batch, HostId, Stamp};

pub(crate) type C = TypeConfig<TokioRuntime>;

/// Records fatal errors instead of exiting.
#[derive(Default)]
pub(crate) struct Fatal(Mutex<Vec<String>>);

impl Fatal {
    pub(crate) fn reasons(&self) -> Vec<String> {
        self.0.lock().expect("no test panics with it").clone()
    }
}

impl Exit for Fatal {
    fn fatal(&self, why: &dyn Display) {
        self.0.lock().expect("no test panics with it").push(why.to_string());
    }
}

/// One host's disk and platform.
#[derive(Clone)]
pub(crate) struct World {
    pub platform: Platform,
    pub disk: MemoryDisk,
    pub fatal: Arc<Fatal>,
    pub dir: PathBuf,
    pub config: StoreConfig,
}

impl World {
    /// Uses small segments, so that a short test crosses many of them.
    pub(crate) fn new() -> World {
        let disk = MemoryDisk::new();
        let fatal = Arc::new(Fatal::default());
        let platform = Platform {
            disk: Arc::new(disk.clone()),
            exit: fatal.clone(),
            blocking: BlockingMode::Inline,
            ..Platform::real()
        };
        let config = StoreConfig {
            wal_segment_bytes: 2048,
            wal_group_bytes: 64 << 10,
            log_cache_bytes: 1024,
            event_segment_bytes: 1024,
        };
        World { platform, disk, fatal, dir: PathBuf::from("/data"), config }
    }

    /// Points the platform at `self.disk`, after that was replaced.
    pub(crate) fn on_its_disk(mut self) -> World {
        self.platform.disk = Arc::new(self.disk.clone());
        self
    }

    pub(crate) async fn open(&self) -> Result<Store, StoreError> {
        Store::open_with(self.platform.clone(), &self.dir, self.config.clone()).await
    }
}

/// The outcomes of injected faults.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Tally {
    pub detected: usize,
    pub harmless: usize,
    pub wrong: usize,
}

/// The outcomes by the affected part of the directory.
#[derive(Default)]
pub(crate) struct Tallies(BTreeMap<String, Tally>);

impl Tallies {
    pub(crate) fn of(&mut self, path: &Path) -> &mut Tally {
        self.0.entry(part(path)).or_default()
    }

    pub(crate) fn print(&self, what: &str) {
        println!("{what:<12} {:>7} {:>9} {:>9} {:>6}", "cases", "detected", "harmless", "wrong");
        for (part, Tally { detected, harmless, wrong }) in &self.0 {
            println!("{part:<12} {:>7} {detected:>9} {harmless:>9} {wrong:>6}", detected + harmless + wrong);
        }
    }
}

/// The top-level entry of the data directory that contains `path`.
fn part(path: &Path) -> String {
    let below = path.strip_prefix("/data").unwrap_or(path);
    below.components().next().map_or("data".into(), |part| part.as_os_str().to_string_lossy().into_owned())
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts")
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, 1).to_committed(), index)
}

pub(crate) fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId::new(term, 1), committed: true }
}

pub(crate) fn entry(term: u64, index: u64, batches: Vec<EncodedBatch>) -> Entry {
    Entry { log_id: log_id(term, index), payload: Payload::Normal(Proposal::new(batches)) }
}

pub(crate) fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: log_id(term, index), payload: Payload::Blank }
}

/// Seals batches one after the other, as a decider would.
#[derive(Clone, Default)]
pub(crate) struct Chain {
    pub head: Head,
}

impl Chain {
    pub(crate) fn next(&mut self) -> EncodedBatch {
        self.seal(Vec::new())
    }

    /// The first batch of a site.
    pub(crate) fn site_init(&mut self) -> EncodedBatch {
        self.site_init_at(FEATURE_LEVEL)
    }

    /// The first batch of a site at a given feature level.
    pub(crate) fn site_init_at(&mut self, feature_level: u32) -> EncodedBatch {
        let (site, ca) = (statemachine::SiteId(Default::default()), statemachine::state::Fingerprint([1; 32]));
        let event = statemachine::event::SiteInitialised { site, name: "site".to_owned(), ca, feature_level };
        self.seal(vec![event.into()])
    }

    pub(crate) fn seal(&mut self, events: Vec<statemachine::Event>) -> EncodedBatch {
        let seq = self.head.seq.next();
        let batch = Batch {
            previous: self.head,
            stamp: Stamp { at_ms: seq.0, wall_ms: seq.0 },
            actor: Actor::Root(HostId(1)),
            origin: HostId(1),
            // The state remembers keys, so each batch changes it.
            idempotency: Some(IdempotencyKey { key: format!("key {seq}"), body_hash: [seq.0 as u8; 32] }),
            created: None,
            events,
        };
        let sealed = batch.encode();
        self.head = Head { seq, hash: sealed.hash() };
        sealed
    }

    /// Entries `indexes` of `term`, two batches each.
    pub(crate) fn entries(&mut self, term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
        let mut entry = |index| {
            let proposal = Proposal::new(vec![self.next(), self.next()]);
            Entry { log_id: log_id(term, index), payload: Payload::Normal(proposal) }
        };
        indexes.map(&mut entry).collect()
    }
}

/// Submits entries to the log. The returned future completes when they are durable.
pub(crate) async fn begin_append(
    store: &mut Store,
    entries: Vec<Entry>,
) -> std::io::Result<impl Future<Output = std::io::Result<()>> + use<>> {
    let (done, is_done) = C::oneshot();
    let callback: IOFlushed<C> = IOFlushed::signal(done);
    RaftLogStorage::<C>::append(&mut store.log, entries, callback).await?;
    Ok(async move { is_done.await.map_err(|_| std::io::Error::other("the writer has stopped"))? })
}

/// Appends and waits until the entries are durable.
pub(crate) async fn append(store: &mut Store, entries: Vec<Entry>) -> std::io::Result<()> {
    begin_append(store, entries).await?.await
}

pub(crate) async fn save_vote(store: &mut Store, term: u64) -> std::io::Result<()> {
    RaftLogStorage::<C>::save_vote(&mut store.log, &vote(term)).await
}

pub(crate) async fn truncate(store: &mut Store, last: Option<LogId>) -> std::io::Result<()> {
    RaftLogStorage::<C>::truncate_after(&mut store.log, last).await
}

pub(crate) async fn purge(store: &mut Store, upto: LogId) -> std::io::Result<()> {
    RaftLogStorage::<C>::purge(&mut store.log, upto).await
}

pub(crate) async fn apply(store: &mut Store, entries: Vec<Entry>) -> std::io::Result<()> {
    let items = futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    RaftStateMachine::<C>::apply(&mut store.state_machine, items).await
}

pub(crate) async fn build_snapshot(store: &mut Store) -> std::io::Result<consensus::types::Snapshot> {
    let mut builder = RaftStateMachine::<C>::get_snapshot_builder(&mut store.state_machine).await;
    openraft::storage::RaftSnapshotBuilder::<C>::build_snapshot(&mut builder).await
}

/// All entries that the log holds.
pub(crate) async fn all_entries(store: &Store) -> Vec<Entry> {
    let mut reader = store.log.reader();
    RaftLogReader::<C>::try_get_log_entries(&mut reader, ..).await.expect("the log is readable")
}

/// Seqs of all events that are served, read in small steps from the oldest.
pub(crate) async fn all_seqs(store: &Store) -> Vec<u64> {
    let mut after = statemachine::Seq(store.events.oldest().0 - 1);
    let mut seqs = Vec::new();
    loop {
        let batches = store.events.read(after, 3, 600).await.expect("events are readable");
        let Some(last) = batches.last() else { return seqs };
        after = last.seq;
        for batch in batches {
            assert_eq!(
                batch.encoded.previous_head().map(|head| head.seq.next()),
                Ok(batch.seq),
                "the batch matches its seq"
            );
            seqs.push(batch.seq.0);
        }
    }
}

/// Closes the stores, as in a clean shutdown.
pub(crate) async fn close(store: Store) {
    let closing = store.closing.clone();
    drop(store);
    closing.closed().await;
}
