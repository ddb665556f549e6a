//! Proposes the commands that a leader task finds due, each with its own backoff.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::decider::ProposeError;
use futures::future::maybe_done;
use statemachine::command::{Actor, Command, PlacementCommand, Request};
use statemachine::fold::CommandResponse;
use tokio::time::Instant;

use super::LeaderTaskCounters;
use super::backoff::Backoff;
use crate::cluster::Cluster;
use crate::preflight::batch::PreflightBatch;
use crate::preflight::{self, UnresponsiveHosts};

/// Other commands, such as the fencing of a host, queue behind at most this many of a batch.
const IN_FLIGHT_MAX: usize = 32;

pub struct Proposal {
    pub command: Command,
    pub result: Result<CommandResponse, ProposeError>,
    pub(super) check_timed_out: bool,
}

pub struct Proposer {
    pub cluster: Arc<dyn Cluster>,
    pub backoff: Backoff,
    counters: Arc<LeaderTaskCounters>,
    started: Instant,
}

impl Proposer {
    pub fn new(cluster: Arc<dyn Cluster>, counters: Arc<LeaderTaskCounters>, backoff: Backoff) -> Proposer {
        Proposer { cluster, backoff, counters, started: Instant::now() }
    }

    /// Returns up to `limit` commands whose backoff has expired. `due` pairs each command with its initial delay.
    pub fn select(&mut self, due: Vec<(Duration, Command)>, limit: usize) -> Vec<Command> {
        self.backoff.take_ready(due, self.started.elapsed(), limit)
    }

    /// Like [`Self::select`], with the commands that `admits` accepts in turn.
    pub(super) fn select_admitted(
        &mut self,
        due: Vec<(Duration, Command)>,
        admits: impl FnMut(&Command) -> bool,
    ) -> Vec<Command> {
        self.backoff.take_admitted(due, self.started.elapsed(), admits)
    }

    /// Proposes the commands in sequence, with the preflight checks of those that place a VM.
    pub async fn propose(&self, commands: Vec<Command>) -> Vec<Proposal> {
        let (mut unresponsive_hosts, mut proposals) = (UnresponsiveHosts::new(), Vec::new());
        for command in commands {
            let checked_command =
                preflight::with_preflight_results(self.cluster.as_ref(), command.clone(), &mut unresponsive_hosts)
                    .await;
            proposals.push(self.submit(command, checked_command, false).await);
        }
        proposals
    }

    /// Has the result of [`Self::propose`], but runs the checks in parallel and lets commands share commits. It stops
    /// at a command whose outcome is unknown.
    pub(super) async fn propose_batch(&self, commands: Vec<Command>) -> Vec<Proposal> {
        let (mut batch, mut proposals) = (PreflightBatch::new(self.cluster.as_ref(), commands), Vec::new());
        loop {
            let ready = batch.next_ready().await;
            if ready.is_empty() {
                return proposals;
            }
            for chunk in ready.chunks(IN_FLIGHT_MAX) {
                let mut in_flight = Vec::new();
                for (command, checked_command) in chunk.iter().cloned() {
                    let timed_out =
                        PlacementCommand::from_command(&command).is_some_and(|it| batch.has_timed_out(it.vm()));
                    let mut proposal = Box::pin(maybe_done(self.submit(command, checked_command, timed_out)));
                    // The first poll queues the command, so the leader decides in this order.
                    let _ = futures::poll!(proposal.as_mut());
                    in_flight.push(proposal);
                }
                for mut proposal in in_flight {
                    proposal.as_mut().await;
                    proposals.extend(proposal.as_mut().take_output());
                }
                if super::fail_on_commit_error(&proposals).is_err() {
                    return proposals;
                }
            }
        }
    }

    async fn submit(&self, command: Command, checked_command: Command, check_timed_out: bool) -> Proposal {
        let local_host = self.cluster.host();
        self.counters.issued.fetch_add(1, Ordering::Relaxed);
        let request = Request {
            actor: Actor::LeaderTask(local_host),
            origin: local_host,
            idempotency: None,
            command: checked_command,
        };
        let result = self.cluster.propose(request).await;
        match &result {
            Ok(response) => {
                self.counters.accepted.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(seq = %response.seq, ?command, "leader task succeeded");
            }
            Err(error) => tracing::info!(?command, "leader task failed: {error}"),
        }
        Proposal { command, result, check_timed_out }
    }
}
