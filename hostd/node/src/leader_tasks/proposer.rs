//! Proposes the commands that a leader task finds due, each with its own backoff.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::decider::ProposeError;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Answer;
use tokio::time::Instant;

use super::DutyCounters;
use super::backoff::Backoff;
use crate::cluster::Cluster;
use crate::preflight::{self, UnresponsiveHosts};

pub struct Proposal {
    pub command: Command,
    pub result: Result<Answer, ProposeError>,
}

pub struct Proposer {
    pub cluster: Arc<dyn Cluster>,
    pub backoff: Backoff,
    counters: Arc<DutyCounters>,
    started: Instant,
}

impl Proposer {
    pub fn new(cluster: Arc<dyn Cluster>, counters: Arc<DutyCounters>, backoff: Backoff) -> Proposer {
        Proposer { cluster, backoff, counters, started: Instant::now() }
    }

    /// Returns up to `limit` commands whose backoff has expired. `due` pairs each command with its initial delay.
    pub fn select(&mut self, due: Vec<(Duration, Command)>, limit: usize) -> Vec<Command> {
        self.backoff.take(due, self.started.elapsed(), limit)
    }

    /// Proposes the commands in sequence, with the preflight checks of those that place a VM.
    pub async fn propose(&self, commands: Vec<Command>) -> Vec<Proposal> {
        let (own, mut silent, mut proposals) = (self.cluster.host(), UnresponsiveHosts::new(), Vec::new());
        for command in commands {
            let checked = preflight::considered(self.cluster.as_ref(), command.clone(), &mut silent).await;
            self.counters.issued.fetch_add(1, Ordering::Relaxed);
            let request = Request { actor: Actor::Duty(own), origin: own, idempotency: None, command: checked };
            let result = self.cluster.propose(request).await;
            match &result {
                Ok(answer) => {
                    self.counters.accepted.fetch_add(1, Ordering::Relaxed);
                    tracing::debug!(seq = %answer.seq, ?command, "leader task succeeded");
                }
                Err(error) => tracing::info!(?command, "leader task failed: {error}"),
            }
            proposals.push(Proposal { command, result });
        }
        proposals
    }
}
