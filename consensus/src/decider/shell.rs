//! The task that runs a [`DeciderSession`]: command queue, barrier, proposals, timeouts and leadership changes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::OneshotReceiverOf;
use openraft::vote::RaftLeaderId;
use openraft::{AsyncRuntime, Raft};
use statemachine::command::Request;
use statemachine::fold::CommandResponse;
use statemachine::mutant::{self, Mutant};
use statemachine::{Fold, HostId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::session::DeciderSession;
use super::{Leadership, ProposeError};
use crate::feed::MembershipView;
use crate::platform::Clock;
use crate::store::snapshot::SnapshotHandle;
use crate::tasks;
use crate::types::{CommittedLeaderId, Proposal, TypeConfig};

/// The capacity of the command queue. Further commands are rejected as busy.
pub const QUEUE_CAPACITY: usize = 4096;
/// The delay before the next session while this host is still the leader, so that a leader without a quorum does not
/// spin on rejected barriers.
const NEXT_SESSION_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub struct DeciderLimits {
    /// The session ends if an entry is not applied within this time, because openraft's responder can stay pending for
    /// minutes.
    pub entry_timeout: Duration,
}

struct QueuedRequest {
    request: Request,
    reply: Reply,
}

type Reply = oneshot::Sender<Result<CommandResponse, ProposeError>>;
type Completion<R> = OneshotReceiverOf<TypeConfig<R>, ClientWriteResult<TypeConfig<R>>>;

/// A handle to the decider's queue. Cloning is cheap.
#[derive(Clone)]
pub struct Decider {
    queue: mpsc::Sender<QueuedRequest>,
    leadership: watch::Receiver<Leadership>,
}

impl Decider {
    /// Starts the task. It ends when Raft stops or the last handle is dropped. Unless `shutdown` is cancelled by the
    /// time that Raft stops, that is a task failure.
    pub(crate) fn start<R, SM>(
        shutdown: &CancellationToken,
        raft: Raft<TypeConfig<R>, SM>,
        fold: watch::Receiver<Arc<Fold>>,
        membership_view_rx: watch::Receiver<Option<MembershipView>>,
        clock: Arc<dyn Clock>,
        limits: DeciderLimits,
    ) -> Decider
    where
        R: AsyncRuntime,
        SM: RaftStateMachine<TypeConfig<R>, SnapshotData = SnapshotHandle>,
    {
        let (queue, commands) = mpsc::channel(QUEUE_CAPACITY);
        let (leadership_tx, leadership) = watch::channel(Leadership::Following { leader: None });
        let shell = DeciderTask {
            raft,
            fold,
            membership_view_rx,
            clock,
            limits,
            commands,
            announce: leadership_tx,
            session: 0,
            last_end_reason: String::new(),
        };
        tasks::spawn_graceful("raft-core", shutdown, shell.run());
        Decider { queue, leadership }
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// The number of queued commands.
    pub fn queue_len(&self) -> usize {
        QUEUE_CAPACITY - self.queue.capacity()
    }

    /// Queues a command and waits for its result. The decider's timeouts bound the wait.
    pub async fn propose(&self, request: Request) -> Result<CommandResponse, ProposeError> {
        let (reply, result) = oneshot::channel();
        self.queue.try_send(QueuedRequest { request, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy { queued: QUEUE_CAPACITY },
            mpsc::error::TrySendError::Closed(_) => ProposeError::NoLeader,
        })?;
        result.await.unwrap_or_else(|_| Err(ProposeError::retry("this host is stopping")))
    }
}

struct DeciderTask<R: AsyncRuntime, SM: RaftStateMachine<TypeConfig<R>, SnapshotData = SnapshotHandle>> {
    raft: Raft<TypeConfig<R>, SM>,
    fold: watch::Receiver<Arc<Fold>>,
    /// On a non-member, the membership as members report it.
    membership_view_rx: watch::Receiver<Option<MembershipView>>,
    clock: Arc<dyn Clock>,
    limits: DeciderLimits,
    commands: mpsc::Receiver<QueuedRequest>,
    announce: watch::Sender<Leadership>,
    session: u64,
    /// Why the last session ended. A leader without a quorum ends one every [`NEXT_SESSION_DELAY`], and logs that only
    /// once.
    last_end_reason: String,
}

/// The task must end, because Raft stopped or all handles were dropped.
struct Shutdown;

/// The leader according to the full vote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RaftRole {
    Leader(CommittedLeaderId),
    NonLeader(Option<HostId>),
}

struct InFlightEntry<R: AsyncRuntime> {
    completion: Completion<R>,
    deadline: Instant,
}

impl<R, SM> DeciderTask<R, SM>
where
    R: AsyncRuntime,
    SM: RaftStateMachine<TypeConfig<R>, SnapshotData = SnapshotHandle>,
{
    async fn run(mut self) {
        while self.follow().await.is_ok() {
            let RaftRole::Leader(leader) = self.raft_role() else {
                continue;
            };
            self.session += 1;
            self.announce(Leadership::Leading { session: self.session, ready: false });
            let reason = match self.begin_session(leader).await {
                Ok(session) => {
                    self.announce(Leadership::Leading { session: self.session, ready: true });
                    tracing::info!(session = self.session, "this host is the leader and accepts commands");
                    self.last_end_reason.clear();
                    self.lead(leader, session).await
                }
                Err(reason) => reason,
            };
            if reason == self.last_end_reason {
                tracing::debug!(
                    session = self.session,
                    "a decider session ended for the same reason as the last: {reason}"
                );
            } else {
                tracing::info!(session = self.session, "a decider session ended: {reason}");
            }
            self.announce_following();
            self.reject_queued(&reason);
            self.last_end_reason = reason;
            tokio::time::sleep(NEXT_SESSION_DELAY).await;
        }
        self.commands.close();
        self.reject_queued("this host is stopping");
    }

    fn raft_role(&self) -> RaftRole {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let local = HostId(metrics.id);
        let vote = &metrics.vote;
        if metrics.state.is_leader() && vote.is_committed() && HostId(*vote.leader_id.node_id()) == local {
            return RaftRole::Leader(vote.leader_id.to_committed());
        }
        let reported_leader =
            || self.membership_view_rx.borrow().as_ref().and_then(|membership_view| membership_view.leader);
        // Prefer the members' report: openraft keeps returning the last leader that it had contact with.
        RaftRole::NonLeader(reported_leader().or(metrics.current_leader.map(HostId)).filter(|leader| *leader != local))
    }

    fn announce(&self, leadership: Leadership) {
        self.announce.send_if_modified(|current| std::mem::replace(current, leadership) != leadership);
    }

    fn announce_following(&self) {
        let leader = match self.raft_role() {
            RaftRole::Leader(_) => None,
            RaftRole::NonLeader(leader) => leader,
        };
        self.announce(Leadership::Following { leader });
    }

    /// Returns when this host is the leader. Until then, rejects commands with the current leader.
    async fn follow(&mut self) -> Result<(), Shutdown> {
        let mut metrics = self.raft.metrics();
        loop {
            let RaftRole::NonLeader(leader) = self.raft_role() else {
                return Ok(());
            };
            self.announce(Leadership::Following { leader });
            tokio::select! {
                biased;
                changed = metrics.changed() => changed.map_err(|_| Shutdown)?,
                Ok(()) = self.membership_view_rx.changed() => {}
                command = self.commands.recv() => {
                    let QueuedRequest { reply, .. } = command.ok_or(Shutdown)?;
                    let _ = reply.send(Err(ProposeError::NotLeader { leader }));
                }
            }
        }
    }

    /// Proposes the barrier and waits until it is applied. The fold then has everything that any earlier leader,
    /// including this host before a restart, may have committed.
    async fn begin_session(&mut self, leader: CommittedLeaderId) -> Result<DeciderSession<Reply>, String> {
        if mutant::is_on(Mutant::DeciderWithoutBarrier) {
            return Ok(DeciderSession::begin(&self.fold.borrow().clone()));
        }
        let mut in_flight_entry = self.propose(Proposal::barrier(), leader).await?;
        let mut metrics = self.raft.metrics();
        loop {
            tokio::select! {
                biased;
                completed = &mut in_flight_entry.completion => {
                    completed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
                    return Ok(DeciderSession::begin(&self.fold.borrow().clone()));
                }
                _ = metrics.changed() => self.check_still_leader(leader)?,
                () = tokio::time::sleep_until(in_flight_entry.deadline) => return Err("its barrier was not applied in time".into()),
            }
        }
    }

    fn check_still_leader(&self, leader: CommittedLeaderId) -> Result<(), String> {
        if self.raft_role() == RaftRole::Leader(leader) {
            Ok(())
        } else {
            Err("this host is no longer the leader".to_owned())
        }
    }

    async fn propose(&self, proposal: Proposal, leader: CommittedLeaderId) -> Result<InFlightEntry<R>, String> {
        let (responder, completion) = ProgressResponder::complete_only();
        let deadline = Instant::now() + self.limits.entry_timeout;
        let write = self.raft.write(proposal).responder(responder).with_leader(leader);
        write.await.map_err(|error| error.to_string())?;
        Ok(InFlightEntry { completion, deadline })
    }

    /// Decides commands until the session ends, and returns the reason.
    async fn lead(&mut self, leader: CommittedLeaderId, mut session: DeciderSession<Reply>) -> String {
        let reason = match self.serve(leader, &mut session).await {
            Ok(never) => match never {},
            Err(reason) => reason,
        };
        for reply in session.into_waiters() {
            let _ = reply.send(Err(ProposeError::retry(reason.clone())));
        }
        reason
    }

    async fn serve(
        &mut self,
        leader: CommittedLeaderId,
        session: &mut DeciderSession<Reply>,
    ) -> Result<std::convert::Infallible, String> {
        let mut metrics = self.raft.metrics();
        let mut in_flight: VecDeque<InFlightEntry<R>> = VecDeque::new();
        loop {
            while let Some((reply, outcome)) = session.pop_ready_response() {
                let _ = reply.send(outcome.map_err(ProposeError::from));
            }
            if session.should_propose()
                && let Some(batches) = session.take_entry()
            {
                in_flight.push_back(self.propose(Proposal::new(batches), leader).await?);
            }
            tokio::select! {
                biased;
                completed = await_oldest_entry(&mut in_flight) => {
                    in_flight.pop_front();
                    let result = completed?;
                    session.on_entry_applied(&result).map_err(|session_error| session_error.to_string())?;
                }
                _ = metrics.changed() => self.check_still_leader(leader)?,
                command = self.commands.recv(), if !session.is_full() => {
                    let command = command.ok_or("this host is stopping")?;
                    self.decide_group(session, command);
                }
            }
        }
    }

    /// Decides this command and the other queued ones, up to the size of one entry.
    fn decide_group(&mut self, session: &mut DeciderSession<Reply>, first: QueuedRequest) {
        let wall_ms = self.clock.wall_ms();
        let mut next = Some(first);
        while let Some(QueuedRequest { request, reply }) = next {
            // Skip a command whose caller timed out while it was queued. The caller will retry.
            if !reply.is_closed() {
                session.decide(&request, wall_ms, reply);
            }
            next = if session.is_full() { None } else { self.commands.try_recv().ok() };
        }
    }

    fn reject_queued(&mut self, reason: &str) {
        while let Ok(QueuedRequest { reply, .. }) = self.commands.try_recv() {
            let _ = reply.send(Err(ProposeError::retry(reason)));
        }
    }
}

/// The result of the oldest proposal. Never returns if there is none. openraft completes proposals in log order.
async fn await_oldest_entry<R: AsyncRuntime>(
    in_flight: &mut VecDeque<InFlightEntry<R>>,
) -> Result<Vec<statemachine::fold::Applied>, String> {
    let Some(in_flight_entry) = in_flight.front_mut() else {
        return std::future::pending().await;
    };
    let completed = tokio::time::timeout_at(in_flight_entry.deadline, &mut in_flight_entry.completion).await;
    let completed = completed.map_err(|_| "a proposal was not applied in time".to_owned())?;
    let response = completed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    Ok(response.data.applied)
}
