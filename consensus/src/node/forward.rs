//! Forwards commands from a follower to the leader. Waiting commands share one message, matching the leader's group
//! commit.
//!
//! Each leader has a queue, called a lane. A caller that finds fewer than [`MAX_SENDERS_PER_QUEUE`] messages in flight
//! starts a sender; other commands go with the next message. So a single command is sent immediately, and under load a
//! message carries the commands that arrived while earlier ones were committed. An unresponsive leader blocks only its
//! own lane.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use openraft::AsyncRuntime;
use statemachine::command::{Command, Request};
use statemachine::fold::CommandResponse;
use statemachine::{HostId, Rejection, codec};
use tokio::sync::oneshot;

use super::NodeInner;
use crate::decider::ProposeError;
use crate::forwarded::{self, EncodedCommand, MAX_COMMANDS_PER_MESSAGE};
use crate::membership::quorum::HostDisruption;
use crate::tasks;
use crate::transport::{Channel, Peer, RequestRejection};

/// Concurrent messages to one leader: the next one fills while one is committed.
const MAX_SENDERS_PER_QUEUE: usize = 2;
/// The size limit of a message. A larger command is sent alone.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// The capacity of a lane.
const QUEUE_CAPACITY: usize = 4096;

type Outcome = Result<CommandResponse, ProposeError>;

struct QueuedCommand {
    request: EncodedCommand,
    reply: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct ForwardQueue {
    waiting: VecDeque<QueuedCommand>,
    senders: usize,
}

/// The lanes by leader. Empty lanes are removed.
#[derive(Default)]
pub(super) struct ForwardQueues(Mutex<BTreeMap<HostId, ForwardQueue>>);

/// The result of adding a command to a lane.
#[derive(Debug, PartialEq, Eq)]
enum EnqueueResult {
    /// The caller must start a sender.
    StartSender,
    Queued,
    Full,
}

impl ForwardQueues {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<HostId, ForwardQueue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, leader: HostId, queued_command: QueuedCommand) -> EnqueueResult {
        let mut queues = self.lock();
        let queue = queues.entry(leader).or_default();
        if queue.waiting.len() >= QUEUE_CAPACITY {
            return EnqueueResult::Full;
        }
        queue.waiting.push_back(queued_command);
        if queue.senders >= MAX_SENDERS_PER_QUEUE {
            return EnqueueResult::Queued;
        }
        queue.senders += 1;
        EnqueueResult::StartSender
    }

    /// Takes the commands for the next message. If there are none, the calling sender is unregistered and must exit.
    fn take_group(&self, leader: HostId) -> Vec<QueuedCommand> {
        let mut queues = self.lock();
        let Some(queue) = queues.get_mut(&leader) else { return Vec::new() };
        let (mut group, mut bytes) = (Vec::new(), 0);
        while let Some(next) = queue.waiting.front()
            && group.len() < MAX_COMMANDS_PER_MESSAGE
            && (group.is_empty() || bytes + next.request.size_bytes() <= MESSAGE_BYTES_MAX)
        {
            bytes += next.request.size_bytes();
            // Skip commands whose callers timed out. They were already informed that the outcome is unknown.
            group.extend(queue.waiting.pop_front().filter(|queued_command| !queued_command.reply.is_closed()));
        }
        if group.is_empty() {
            queue.senders -= 1;
            if queue.senders == 0 {
                queues.remove(&leader);
            }
        }
        group
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    pub(super) async fn forward(self: &Arc<Self>, leader: HostId, request: Request) -> Outcome {
        let Some(peer) = self.peer(leader) else {
            return Err(ProposeError::NoLeader);
        };
        // A witness must not decide commands. One of release 0.3 hands over only to a host that has reported its boot.
        if self.is_vote_only(leader) && !matches!(request.command, Command::ReportHost { .. }) {
            return Err(ProposeError::NoLeader);
        }
        // A leader of an older release could not decode the message, which may also carry other callers' commands.
        let (needed, level) = (request.command.feature_level(), self.fold.borrow().state.feature_level());
        if needed > level {
            return Err(ProposeError::Rejected(Box::new(Rejection::FeatureLevel { needed, level })));
        }
        let (reply, outcome) = oneshot::channel();
        let queued_command = QueuedCommand { request: EncodedCommand::from_request(&request), reply };
        if HostDisruption::from_command(&request.command).is_some() {
            // Sent alone, because it waits for a probe of the voters and must not delay other commands.
            let _ = self.send_group(&peer, vec![queued_command]).await;
        } else {
            match self.forward_queues.enqueue(leader, queued_command) {
                EnqueueResult::Full => return Err(ProposeError::Busy { queued: QUEUE_CAPACITY }),
                EnqueueResult::Queued => {}
                EnqueueResult::StartSender => {
                    // A separate task, so that it keeps sending for others if this caller is canceled.
                    let drain_task = self.clone().drain_forward_queue(peer);
                    let drain_task = self.stop.clone().run_until_cancelled_owned(drain_task);
                    tasks::spawn_job("raft-forward", async move { drain_task.await.unwrap_or_default() });
                }
            }
        }
        match tokio::time::timeout(self.config.propose_timeout(), outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(ProposeError::retry("this host is stopping")),
            Err(_) => Err(ProposeError::retry(format!("host {leader} did not respond in time"))),
        }
    }

    async fn drain_forward_queue(self: Arc<Self>, peer: Peer) {
        loop {
            let group = self.forward_queues.take_group(peer.host);
            if group.is_empty() {
                return;
            }
            self.send_group(&peer, group).await;
        }
    }

    async fn send_group(&self, peer: &Peer, group: Vec<QueuedCommand>) {
        let (requests, replies): (Vec<EncodedCommand>, Vec<_>) =
            group.into_iter().map(|queued_command| (queued_command.request, queued_command.reply)).unzip();
        let body = Bytes::from(forwarded::encode(&requests));
        let response = self.transport.call(peer.clone(), Channel::Propose, body, self.config.propose_timeout()).await;
        let outcomes = response.map_err(|error| error.to_string()).and_then(|response| {
            let outcomes: Vec<Outcome> = codec::decode(&response).map_err(|error| error.to_string())?;
            match outcomes.len() == replies.len() {
                true => Ok(outcomes),
                false => Err(format!("{} responses for {} commands", outcomes.len(), replies.len())),
            }
        });
        // Ignore send errors: the caller may have timed out.
        match outcomes {
            Ok(outcomes) => replies.into_iter().zip(outcomes).for_each(|(reply, outcome)| drop(reply.send(outcome))),
            Err(why) => {
                let why = format!("host {}: {why}", peer.host);
                replies.into_iter().for_each(|reply| drop(reply.send(Err(ProposeError::retry(&*why)))));
            }
        }
    }

    /// On the leader: decides forwarded commands in order, or not at all, and returns all outcomes in one response.
    pub(super) async fn serve_forwarded(&self, from: HostId, body: &[u8]) -> Result<Bytes, RequestRejection> {
        let requests = forwarded::decode(body).map_err(RequestRejection::new)?;
        if !requests.iter().all(|request| request.may_come_from(from)) {
            return Err(RequestRejection::new(format!("host {from} forwarded a request on behalf of another host")));
        }
        let outcomes = requests.into_iter().map(|request| self.propose_forwarded(Request { origin: from, ..request }));
        let outcomes: Vec<Outcome> = futures::future::join_all(outcomes).await;
        Ok(Bytes::from(codec::encode(&outcomes)))
    }
}

#[cfg(test)]
mod tests {
    use statemachine::command::Actor;
    use statemachine::state::TokenPurpose;

    use super::*;

    fn waiting(bytes: usize) -> (QueuedCommand, oneshot::Receiver<Outcome>) {
        let (reply, outcome) = oneshot::channel();
        let note = "x".repeat(bytes);
        let actor = Actor::Root(HostId(1));
        let command = Command::TokenCreate { purpose: TokenPurpose::Join, secret_hash: [0; 32], ttl_ms: 1, note };
        let request = Request { actor, origin: HostId(1), idempotency: None, command };
        (QueuedCommand { request: EncodedCommand::from_request(&request), reply }, outcome)
    }

    const LEADER: HostId = HostId(3);

    #[test]
    fn the_first_two_callers_send_and_later_ones_are_queued() {
        let queues = ForwardQueues::default();
        let entered: Vec<_> =
            (0..5).map(|_| waiting(10)).map(|(it, outcome)| (queues.enqueue(LEADER, it), outcome)).collect();
        let how: Vec<_> = entered.iter().map(|(entered, _)| entered).collect();
        use EnqueueResult::*;
        assert_eq!(how, [&StartSender, &StartSender, &Queued, &Queued, &Queued]);
        assert_eq!(queues.take_group(LEADER).len(), 5);
        assert!(queues.take_group(LEADER).is_empty() && queues.take_group(LEADER).is_empty(), "both senders leave");
        assert!(queues.lock().is_empty(), "an empty lane is removed");
    }

    #[test]
    fn a_message_is_bounded_and_a_large_command_goes_alone() {
        let queues = ForwardQueues::default();
        let mut kept = Vec::new();
        for bytes in [MESSAGE_BYTES_MAX * 2, 10, MESSAGE_BYTES_MAX] {
            let (it, outcome) = waiting(bytes);
            queues.enqueue(LEADER, it);
            kept.push(outcome);
        }
        let sizes: Vec<usize> = (0..3).map(|_| queues.take_group(LEADER).len()).collect();
        assert_eq!(sizes, [1, 1, 1]);
        for _ in 0..MAX_COMMANDS_PER_MESSAGE + 1 {
            let (it, outcome) = waiting(1);
            queues.enqueue(LEADER, it);
            kept.push(outcome);
        }
        assert_eq!(queues.take_group(LEADER).len(), MAX_COMMANDS_PER_MESSAGE);
        assert_eq!(queues.take_group(LEADER).len(), 1);
    }

    #[test]
    fn canceled_commands_are_skipped_and_a_full_lane_is_reported() {
        let queues = ForwardQueues::default();
        let mut kept = Vec::new();
        for at in 0..QUEUE_CAPACITY {
            let (it, outcome) = waiting(1);
            queues.enqueue(LEADER, it);
            if at % 2 == 0 {
                kept.push(outcome);
            }
        }
        assert_eq!(queues.enqueue(LEADER, waiting(1).0), EnqueueResult::Full);
        assert_eq!(
            queues.enqueue(HostId(4), waiting(1).0),
            EnqueueResult::StartSender,
            "each leader has a separate lane"
        );
        let mut sent = 0;
        loop {
            match queues.take_group(LEADER).len() {
                0 => break,
                group => sent += group,
            }
        }
        assert_eq!(sent, kept.len());
    }
}
