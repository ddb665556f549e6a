//! A simulated site: the log and its state, a clock, and the data on its storage.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;
use statemachine::batch::EncodedBatch;
use statemachine::command::{Actor, Request};
use statemachine::fold::Decision;
use statemachine::ids::{DiskId, Epoch};
use statemachine::state::{Created, Liveness, TokenStatus};
use statemachine::{Batch, Command, Event, Fold, HostId, Rejection, State, VmId};

use crate::checks::{self, Check, CheckResult, Finding};
use crate::coverage::Coverage;
use crate::data::StoredData;
use crate::{background, kinds};

/// A site that needs more rounds of background work is in a loop.
const MAX_SETTLE_ROUNDS: usize = 200;

pub(crate) type CommandResult = Result<Option<Created>, Rejection>;

#[derive(Default, Clone)]
pub(crate) struct World {
    pub fold: Fold,
    pub log: Vec<Rc<EncodedBatch>>,
    pub clock_ms: u64,
    pub data: StoredData,
    /// Disks whose creation has failed, or with a volume on a deleted domain. References to them stay and raise an
    /// alarm, so that no guest starts without one of its disks.
    pub lost_disks: BTreeSet<DiskId>,
    /// The log is that of real hosts, which lack the files and bridges that the generators would invent.
    pub is_real_site: bool,
    /// The epoch of the last permit of each VM, which the state forgets at the release.
    pub last_epochs: BTreeMap<VmId, Epoch>,
    /// Shared by all copies of a world.
    pub coverage: Rc<RefCell<Coverage>>,
}

impl World {
    pub(crate) fn state(&self) -> &State {
        &self.fold.state
    }

    pub(crate) fn leader(&self) -> HostId {
        let hosts = self.state().hosts.iter();
        hosts.min_by_key(|(_, it)| (it.is_witness(), it.liveness != Liveness::Alive)).map_or(HostId(1), |(id, _)| *id)
    }

    /// `root`, or a user with their oldest valid token.
    pub(crate) fn actor(&self, user: &str) -> Option<Actor> {
        if user == "root" {
            return Some(Actor::Root(self.leader()));
        }
        let is_valid = |id| self.state().tokens.get(id).is_some_and(|it| it.status == TokenStatus::Valid);
        let (token, name) = self.state().token_users.iter().find(|(id, name)| name.name() == user && is_valid(*id))?;
        Some(Actor::User { name: name.clone(), token: Some(*token), address: None })
    }

    pub(crate) fn request(&self, actor: Actor, command: Command) -> Request {
        let origin = match actor {
            Actor::Root(host) | Actor::Host(host) | Actor::LeaderTask(host) => host,
            _ => self.leader(),
        };
        Request { actor, origin, idempotency: None, command }
    }

    /// Decides and applies a request, and checks the result.
    pub(crate) fn submit(&mut self, request: &Request) -> Result<CommandResult, Finding> {
        let (kind, fields) = kinds::split(&request.command);
        let decision = self.fold.decide(request, self.clock_ms);
        if decision != self.fold.decide(request, self.clock_ms) {
            return Check::Replay.fail(format!("deciding {kind} twice gives different results"));
        }
        match decision {
            Decision::NoChange(response) => Ok(Ok(response.created)),
            Decision::Rejected(rejection) => {
                checks::tenants::check_rejection(self.state(), &request.actor, &fields, &rejection)?;
                let mut coverage = self.coverage.borrow_mut();
                let counts = coverage.commands.entry(kind).or_default();
                (counts.rejected, counts.last_rejection) = (counts.rejected + 1, Some(rejection.clone()));
                Ok(Err(rejection))
            }
            Decision::Batch { batch, encoded, response } => {
                if response.seq != self.fold.head.seq.next() {
                    return Check::Replay.fail(format!("{kind} leaves a gap before seq {}", response.seq));
                }
                self.clock_ms += 1;
                let before = self.state().clone();
                self.data.apply(&before, &request.command);
                self.append(&batch, encoded);
                checks::tenants::check_effects(&before, self.state(), &request.actor, &fields)?;
                checks::identity::check_copies(&before, &kind, &fields, &batch.events)?;
                checks::check_state(self)?;
                checks::transitions::check(&before, &batch.events, self)?;
                self.count_accepted(kind);
                Ok(Ok(response.created))
            }
        }
    }

    pub(crate) fn count_accepted(&self, kind: String) {
        self.coverage.borrow_mut().commands.entry(kind).or_default().accepted += 1;
    }

    pub(crate) fn append(&mut self, batch: &Batch, sealed: EncodedBatch) {
        let has_failed = batch.events.iter().any(|event| matches!(event, Event::JobEnded(it) if it.failure.is_some()));
        for event in &batch.events {
            *self.coverage.borrow_mut().events.entry(event.name()).or_default() += 1;
            if has_failed && let Event::DiskRemoved(removed) = event {
                self.lost_disks.insert(removed.disk);
            }
            if let Event::DomainRemoved(removed) = event {
                let state = &self.fold.state;
                self.lost_disks
                    .extend(state.volumes.values().filter(|it| it.domain == removed.domain).map(|it| it.disk));
                self.lost_disks.extend(state.disks.iter().filter(|it| it.1.domain == removed.domain).map(|it| *it.0));
            }
        }
        self.fold.append(batch, &sealed);
        self.log.push(Rc::new(sealed));
    }

    pub(crate) fn submit_as(&mut self, actor: Actor, kind: &str, fields: Value) -> Result<CommandResult, Finding> {
        self.submit(&self.request(actor, kinds::build(kind, fields)))
    }

    pub(crate) fn submit_as_root(&mut self, kind: &str, fields: Value) -> Result<CommandResult, Finding> {
        self.submit_as(Actor::Root(self.leader()), kind, fields)
    }

    /// Lets the leader and the hosts submit what is due. Returns whether the state has changed.
    pub(crate) fn run_round(&mut self) -> Result<bool, Finding> {
        let head = self.fold.head;
        for request in background::due_requests(self) {
            // An earlier request of the round may have made this one stale.
            let _ = self.submit(&request)?;
        }
        Ok(self.fold.head != head)
    }

    pub(crate) fn run_until_idle(&mut self) -> CheckResult {
        for _ in 0..MAX_SETTLE_ROUNDS {
            if !self.run_round()? {
                return crate::checks::check_idle(self);
            }
        }
        let due: Vec<_> = background::due_requests(self).iter().map(|it| kinds::split(&it.command).0).collect();
        let jobs: Vec<_> = self.state().jobs.values().map(|it| (it.kind, &it.subject)).collect();
        let failure = self.state().ended_jobs.values().next_back().map(|it| &it.failure);
        Check::JobsEnd.fail(format!("the site never becomes idle: {due:?}, jobs {jobs:?}, last failure {failure:?}"))
    }
}
