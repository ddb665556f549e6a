//! openraft's state machine. Each committed batch is appended to the fold, stored in the event segments and published,
//! in this order. Only then does its proposer get a response.

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{AsyncRuntime, OptionalSend};
use statemachine::batch::EncodedBatch;
use statemachine::fold::{Applied, ApplyError};
use statemachine::{Fold, Seq};
use tokio::sync::watch;

use crate::platform::{BlockingMode, Platform};
use crate::store::StoreError;
use crate::store::health::StoreHealth;
use crate::store::paced_sender::PacedSender;
use crate::store::segments::Segments;
use crate::store::snapshot::{AppliedSinceSnapshot, AppliedState, SnapshotError, SnapshotHandle, Snapshots};
use crate::tasks;
use crate::types::{Entry, LogId, Payload, ProposalResult, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// During a long apply, results are published to readers and proposers after this many entries.
const PUBLISH_INTERVAL_ENTRIES: usize = 64;

pub struct StateMachine {
    pub(super) platform: Platform,
    /// Boxed, because openraft's nested start-up futures each hold a copy of this struct, on the caller's stack.
    pub(super) applied: Box<AppliedState>,
    /// Pulled batches are applied again from the log when this host becomes a member. They do not count as superseded.
    pub(super) pulled_upto: Seq,
    pub(super) segments: Arc<Segments>,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) health: Arc<StoreHealth>,
    /// Held while a puller writes a snapshot.
    pub(super) snapshot_build_lock: Arc<tokio::sync::Mutex<()>>,
    pub(super) fold: PacedSender<Arc<Fold>>,
    pub(super) head: watch::Sender<Seq>,
}

/// How an append of pulled batches ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullOutcome {
    /// All batches were appended, up to this head.
    AppliedUpTo(Seq),
    /// A batch does not follow `after`, this host's head: it is from another chain, or the fold has grown since the
    /// request.
    BrokenChain { after: Seq },
    /// A batch that follows the head does not decode. That is not fatal, because the host can pull from another member.
    Invalid { why: String },
}

/// Writes a snapshot of the state as of the builder's creation.
pub struct SnapshotBuilder {
    platform: Platform,
    snapshots: Arc<Snapshots>,
    health: Arc<StoreHealth>,
    applied: AppliedState,
    applied_bytes: u64,
}

impl SnapshotBuilder {
    async fn build(&self) -> Result<SnapshotHandle, StoreError> {
        let (snapshots, applied) = (self.snapshots.clone(), self.applied.clone());
        let started_ns = self.platform.clock.boottime_ns();
        let built = self.platform.run_disk_io(move || snapshots.build(&applied)).await;
        let handle = built.ok_or(StoreError::ShuttingDown)??;
        self.health.record_snapshot_bytes(self.applied_bytes);
        let (seq, bytes) = (handle.manifest.head.seq, handle.manifest.state.bytes);
        let took_ms = self.platform.clock.boottime_ns().saturating_sub(started_ns) / 1_000_000;
        tracing::info!(%seq, bytes, took_ms, "wrote a snapshot of the state");
        Ok(handle)
    }

    /// Like `build`, but an error is fatal.
    async fn build_or_exit(&self) -> Result<SnapshotHandle, StoreError> {
        let built = self.build().await;
        if let Err(error) = &built
            && !matches!(error, StoreError::ShuttingDown)
        {
            self.platform.exit.fatal(error);
        }
        built
    }
}

impl StateMachine {
    /// Watches the applied fold.
    pub fn watch_fold(&self) -> watch::Receiver<Arc<Fold>> {
        self.fold.subscribe()
    }

    /// Applies one entry. An error is fatal, because continuing would leave a gap.
    pub(super) async fn apply_entry(&mut self, entry: &Entry) -> Result<ProposalResult, StoreError> {
        let mut result = ProposalResult::default();
        match &entry.payload {
            Payload::Blank => {}
            Payload::Membership(membership) => {
                self.applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            Payload::Normal(proposal) => {
                for sealed in proposal.batches.iter() {
                    self.health.record_applied(sealed.as_bytes().len());
                    let applied = self.append(sealed)?;
                    let is_replay = || sealed.previous_head().is_ok_and(|previous| previous.seq < self.pulled_upto);
                    if applied == Applied::Superseded && !is_replay() {
                        self.health.batch_superseded();
                    }
                    result.applied.push(applied);
                }
                self.seal_overfull().await?;
            }
        }
        self.applied.last_applied = Some(entry.log_id);
        Ok(result)
    }

    /// Appends one batch to the fold and to the stream, if it follows the head.
    fn append(&mut self, sealed: &EncodedBatch) -> Result<Applied, StoreError> {
        let applied = self.applied.fold.apply_encoded(sealed)?;
        if let Applied::Applied(_) = applied
            && self.segments.push(self.applied.fold.head, sealed)?
        {
            self.seal_in_background();
        }
        Ok(applied)
    }

    async fn seal_overfull(&self) -> Result<(), StoreError> {
        if !self.segments.is_overfull() {
            return Ok(());
        }
        let (segments, upto) = (self.segments.clone(), self.applied.fold.head.seq);
        let sealed = self.platform.run_disk_io(move || segments.seal_up_to(upto)).await;
        Ok(sealed.ok_or(StoreError::ShuttingDown)??)
    }

    /// Appends batches pulled from a member, on a host outside the Raft group. Writes a snapshot when one is due after
    /// `snapshot_interval_entries` batches, because such a host has no log to keep them.
    pub async fn append_pulled(
        &mut self,
        batches: Vec<Arc<EncodedBatch>>,
        snapshot_interval: u64,
    ) -> Result<PullOutcome, StoreError> {
        match self.try_append_pulled(&batches, snapshot_interval).await {
            Err(error) if !matches!(error, StoreError::ShuttingDown) => {
                self.platform.exit.fatal(&error);
                Err(error)
            }
            result => result,
        }
    }

    async fn try_append_pulled(
        &mut self,
        batches: &[Arc<EncodedBatch>],
        snapshot_interval: u64,
    ) -> Result<PullOutcome, StoreError> {
        let start_seq = self.applied.fold.head.seq;
        let mut early_end = None;
        for sealed in batches {
            self.health.record_applied(sealed.as_bytes().len());
            match self.append(sealed) {
                Ok(Applied::Applied(_)) => {}
                Ok(Applied::Superseded) => {
                    early_end = Some(PullOutcome::BrokenChain { after: self.applied.fold.head.seq })
                }
                Err(StoreError::Apply(error @ ApplyError::Undecodable { .. })) => {
                    early_end = Some(PullOutcome::Invalid { why: error.to_string() });
                }
                Err(error) => return Err(error),
            }
            if early_end.is_some() {
                break;
            }
        }
        self.seal_overfull().await?;
        let head = self.applied.fold.head.seq;
        self.health.record_pulled((head.0 - start_seq.0) as usize);
        self.pulled_upto = head;
        self.publish_fold();
        if let Some(early_end) = early_end {
            return Ok(early_end);
        }
        let snapshot_seq = self.snapshots.current().map_or(Seq::ZERO, |snapshot| snapshot.manifest.head.seq);
        let since_snapshot = AppliedSinceSnapshot {
            entries: head.0.saturating_sub(snapshot_seq.0),
            bytes: self.health.bytes_since_snapshot(),
        };
        if since_snapshot.is_due(snapshot_interval, self.applied.fold.state.bytes()) {
            self.snapshot_in_background().await?;
        }
        Ok(PullOutcome::AppliedUpTo(head))
    }

    fn builder(&self) -> SnapshotBuilder {
        SnapshotBuilder {
            platform: self.platform.clone(),
            snapshots: self.snapshots.clone(),
            health: self.health.clone(),
            applied: AppliedState::clone(&self.applied),
            applied_bytes: self.health.applied_bytes(),
        }
    }

    pub(super) async fn build_snapshot_now(&self) -> Result<(), StoreError> {
        self.builder().build().await.map(drop)
    }

    /// Writes a snapshot in the background, because a large one takes seconds. Only one runs at a time.
    async fn snapshot_in_background(&self) -> Result<(), StoreError> {
        if self.platform.blocking == BlockingMode::Inline {
            return self.build_snapshot_now().await;
        }
        let Ok(guard) = self.snapshot_build_lock.clone().try_lock_owned() else { return Ok(()) };
        let builder = self.builder();
        tasks::spawn_job("raft-snapshot", async move {
            let _ = builder.build_or_exit().await;
            drop(guard);
        });
        Ok(())
    }

    /// Installs a snapshot pulled from a member. Keeps this host's own log position, if it has one.
    pub async fn install_pulled(&mut self, snapshot: SnapshotHandle) -> Result<(), StoreError> {
        if snapshot.manifest.head.seq <= self.applied.fold.head.seq {
            return Ok(());
        }
        let snapshot = snapshot.with_log_position(self.applied.last_applied, self.applied.membership.clone());
        let snapshots = self.snapshots.clone();
        let installed = self.platform.run_disk_io(move || snapshots.install(snapshot)).await;
        match installed.ok_or(StoreError::ShuttingDown)? {
            Ok(applied) => {
                *self.applied = applied;
                self.health.record_snapshot_bytes(self.health.applied_bytes());
                self.pulled_upto = self.applied.fold.head.seq;
                self.health.snapshot_installed();
                self.publish_fold();
                Ok(())
            }
            // Nothing was installed yet, and another member's snapshot may be valid.
            Err(error @ (SnapshotError::Unreadable { .. } | SnapshotError::Digest { .. })) => Err(error.into()),
            Err(error) => {
                let error = error.into();
                self.platform.exit.fatal(&error);
                Err(error)
            }
        }
    }

    /// For a puller that becomes a member: takes the log position from the leader's snapshot and keeps the newer local
    /// fold. The batches in between are applied again from the log as no-ops.
    async fn adopt_log_position(&mut self, snapshot: &SnapshotHandle) -> Result<(), StoreError> {
        self.applied.last_applied = snapshot.manifest.last_applied;
        self.applied.membership = snapshot.manifest.membership.clone();
        self.build_snapshot_now().await?;
        let snapshots = self.snapshots.clone();
        let cleared = self.platform.run_disk_io(move || snapshots.clear_incoming()).await;
        Ok(cleared.ok_or(StoreError::ShuttingDown)??)
    }

    fn seal_in_background(&self) {
        let (segments, upto) = (self.segments.clone(), self.applied.fold.head.seq);
        let exit = self.platform.exit.clone();
        let seal = move || {
            if let Err(error) = tasks::run_blocking("segment-seal", || segments.seal_up_to(upto)) {
                exit.fatal(&error);
            }
        };
        match self.platform.disk.pending_stall() {
            Some(_) => {
                let platform = self.platform.clone();
                drop(tokio::spawn(async move { platform.run_disk_io(seal).await }));
            }
            None if self.platform.blocking == BlockingMode::Inline => seal(),
            None => drop(tokio::task::spawn_blocking(seal)),
        }
    }

    /// Publishes to readers before responding to proposers, so that a proposer can read its own write.
    fn publish<R: AsyncRuntime>(&self, responses: &mut Vec<(ApplyResponder<TypeConfig<R>>, ProposalResult)>) {
        self.publish_fold();
        responses.drain(..).for_each(|(responder, result)| responder.send(result));
    }

    fn publish_fold(&self) {
        if self.fold.borrow().head != self.applied.fold.head {
            let fold = Arc::new(self.applied.fold.clone());
            // The guest of a committed migration is paused until its target has acted on the change.
            match self.applied.fold.state.migrations.iter().all(|(_, migration)| migration.is_in_progress()) {
                true => self.fold.send(fold),
                false => self.fold.send_now(fold),
            }
            self.head.send_replace(self.applied.fold.head.seq);
        }
    }

    fn fatal(&self, error: StoreError) -> io::Error {
        self.health.apply_ended();
        self.platform.exit.fatal(&error);
        error.into()
    }
}

impl<R: AsyncRuntime> RaftStateMachine<TypeConfig<R>> for StateMachine {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last_applied, self.applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig<R>>>> + Unpin + OptionalSend,
    {
        self.health.apply_began(self.platform.clock.boottime_ns());
        let mut responses = Vec::new();
        let mut since_published = 0;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let result = match self.apply_entry(&entry).await {
                Ok(result) => result,
                Err(error) => return Err(self.fatal(error)),
            };
            if let Some(responder) = responder {
                responses.push((responder, result));
            }
            since_published += 1;
            if since_published == PUBLISH_INTERVAL_ENTRIES {
                self.publish(&mut responses);
                since_published = 0;
            }
        }
        self.publish(&mut responses);
        self.health.apply_ended();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.builder()
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotHandle) -> io::Result<()> {
        if self.applied.fold.head.seq >= snapshot.manifest.head.seq {
            return match self.adopt_log_position(&snapshot).await {
                Err(StoreError::ShuttingDown) => Err(StoreError::ShuttingDown.into()),
                Err(error) => Err(self.fatal(error)),
                Ok(()) => Ok(()),
            };
        }
        let snapshots = self.snapshots.clone();
        let installed = self.platform.run_disk_io(move || snapshots.install(snapshot)).await;
        match installed {
            None => Err(StoreError::ShuttingDown.into()),
            Some(Err(error)) => Err(self.fatal(error.into())),
            Some(Ok(applied)) => {
                *self.applied = applied;
                self.health.record_snapshot_bytes(self.health.applied_bytes());
                self.health.snapshot_installed();
                self.publish::<R>(&mut Vec::new());
                Ok(())
            }
        }
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.snapshots.current();
        // A puller's snapshot has no position in openraft's log.
        Ok(current.filter(|snapshot| snapshot.manifest.last_applied.is_some()).map(SnapshotHandle::into_snapshot))
    }
}

impl<R: AsyncRuntime> RaftSnapshotBuilder<TypeConfig<R>> for SnapshotBuilder {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(self.build_or_exit().await?.into_snapshot())
    }
}
