//! The leader tasks whose commands need preflight checks (docs/design/permits.md, *Mass failover*). A check of hung
//! storage takes seconds, so these tasks are separate from the planner, which orders power-offs, and from each other.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus::decider::ProposeError;
use statemachine::command::Command;
use statemachine::fold::Fold;
use statemachine::ids::{HostId, VmId};
use statemachine::migration_slots::MigrationSlots;
use statemachine::planner;
use statemachine::state::{AdministrativeState, HostUsage, Liveness, State};

use super::fail_on_commit_error;
use super::proposer::{Proposal, Proposer};
use crate::background::{Pass, PassResult};

/// Maximum number of placements in one pass. The others follow in the next.
const MAX_PLACEMENTS_PER_PASS: usize = 512;

#[derive(Debug)]
struct PlacementError {
    reason: String,
    check_timed_out: bool,
}

/// The rejection of each waiting VM's last placement attempt.
#[derive(Debug, Default)]
pub(super) struct PlacementErrors(Mutex<BTreeMap<VmId, PlacementError>>);

impl PlacementErrors {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<VmId, PlacementError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn unplaced_vms(&self, fold: &Fold) -> Vec<(String, String)> {
        let waiting_vm = |id: &VmId| fold.state.vms.get(id).filter(|vm| vm.awaits_placement());
        self.lock()
            .iter()
            .filter_map(|(id, error)| Some((waiting_vm(id)?.name.clone(), error.reason.clone())))
            .collect()
    }

    /// The next placement of a VM that has run or stopped since is a first attempt again.
    fn retain_waiting_vms(&self, state: &State) {
        self.lock().retain(|id, _| state.vms.get(id).is_some_and(|vm| vm.awaits_placement()));
    }

    fn record(&self, proposal: &Proposal) {
        let Command::VmPlace { vm } = proposal.command else { return };
        match &proposal.result {
            Err(ProposeError::Rejected(why)) => {
                let error = PlacementError { reason: why.to_string(), check_timed_out: proposal.check_timed_out };
                self.lock().insert(vm, error);
            }
            _ => drop(self.lock().remove(&vm)),
        }
    }

    /// The due placements, in the order of priority, whose last preflight checks have or have not timed out.
    fn due_placements(&self, state: &State, check_timed_out: bool) -> Vec<Command> {
        if check_timed_out && !self.lock().values().any(|error| error.check_timed_out) {
            return Vec::new();
        }
        let mut due: Vec<Command> = planner::placements(state).collect();
        let errors = self.lock();
        let timed_out = |vm: VmId| errors.get(&vm).is_some_and(|error| error.check_timed_out);
        due.retain(|command| matches!(command, Command::VmPlace { vm } if timed_out(*vm) == check_timed_out));
        due
    }
}

/// The host properties that placement depends on.
#[derive(Default)]
struct HostResources(BTreeMap<HostId, (Liveness, AdministrativeState, HostUsage)>);

impl HostResources {
    /// Returns whether a VM that fit on no host may fit now. Placing other VMs does not have that effect.
    fn update_and_check_freed(&mut self, state: &State) -> bool {
        let current = state.hosts.iter().map(|(id, host)| (*id, (host.liveness, host.administrative, host.usage)));
        let previous = std::mem::replace(&mut self.0, current.collect());
        self.0.iter().any(|(id, (liveness, administrative, usage))| {
            previous.get(id).is_none_or(|(old_liveness, old_administrative, old_usage)| {
                (old_liveness, old_administrative) != (liveness, administrative)
                    || usage.vms < old_usage.vms
                    || usage.vcpus < old_usage.vcpus
                    || usage.memory_mib < old_usage.memory_mib
            })
        })
    }
}

/// Places waiting VMs. One whose preflight check has timed out passes to a second task, because its next checks are
/// likely to be slow too.
pub(super) struct Placer {
    proposer: Proposer,
    errors: Arc<PlacementErrors>,
    resources: HostResources,
    retries_timeouts: bool,
}

impl Placer {
    pub(super) fn new(proposer: Proposer, errors: Arc<PlacementErrors>, retries_timeouts: bool) -> Placer {
        Placer { proposer, errors, resources: HostResources::default(), retries_timeouts }
    }

    pub(super) fn reset(&mut self) {
        self.proposer.backoff.reset();
        self.errors.lock().clear();
    }

    pub(super) async fn pass(&mut self) -> PassResult {
        let ready = {
            let state = &self.proposer.cluster.fold().state;
            if self.resources.update_and_check_freed(state) {
                self.proposer.backoff.reset();
            }
            self.errors.retain_waiting_vms(state);
            let due = self.errors.due_placements(state, self.retries_timeouts);
            let is_idle = due.is_empty();
            // A retry has already waited for the restart backoff.
            let delay =
                |command: &Command| if self.retries_timeouts { 0 } else { planner::retry_delay_ms(state, command) };
            let due = due.into_iter().map(|command| (Duration::from_millis(delay(&command)), command)).collect();
            let ready = self.proposer.select(due, MAX_PLACEMENTS_PER_PASS);
            if ready.is_empty() && !is_idle {
                return Ok(Pass::Skipped);
            }
            ready
        };
        let proposals = self.proposer.propose_batch(ready).await;
        proposals.iter().for_each(|proposal| self.errors.record(proposal));
        fail_on_commit_error(&proposals)
    }
}

/// Starts the migrations of evacuations and failbacks. One that waits for a slot is not attempted, so it has no backoff
/// to wait for when a slot becomes free.
pub(super) async fn migrate(proposer: &mut Proposer) -> PassResult {
    let ready = {
        let state = &proposer.cluster.fold().state;
        let due = planner::evacuations(state).chain(planner::failback_migrations(state));
        let due: Vec<_> = due.map(|command| (Duration::ZERO, command)).collect();
        let (is_idle, mut slots) = (due.is_empty(), MigrationSlots::from_state(state));
        let ready = proposer.select_admitted(due, |command| match command {
            Command::VmMigrate { vm, .. } if state.active_migration(*vm).is_none() => {
                state.vms.get(vm).and_then(|vm| vm.permit).is_some_and(|permit| slots.try_acquire(permit.host).is_ok())
            }
            // The command has no effect on a guest that is migrating, and delays the retry if that fails.
            _ => true,
        });
        if ready.is_empty() && !is_idle {
            return Ok(Pass::Skipped);
        }
        ready
    };
    fail_on_commit_error(&proposer.propose_batch(ready).await)
}
