//! The properties of a whole site. They read the state directly, and not through the reference table or the permission
//! rules, so that a gap in those does not hide itself.

mod host_devices;
pub(crate) mod identity;
mod references;
pub(crate) mod replay;
pub(crate) mod round_trips;
pub(crate) mod teardown;
pub(crate) mod tenants;
mod topology;
pub(crate) mod transitions;

use std::fmt;

use statemachine::command::Actor;
use statemachine::fold::Decision;
use statemachine::{invariants, planner};

use crate::world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    Setup,
    Invariants,
    References,
    JobsEnd,
    Replay,
    Teardown,
    RoundTrip,
    Identity,
    TenantEffect,
    TenantDisclosure,
    Topology,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub check: Check,
    pub detail: String,
}

pub(crate) type CheckResult = Result<(), Finding>;

impl Check {
    pub(crate) fn fail<T>(self, detail: String) -> Result<T, Finding> {
        Err(Finding { check: self, detail })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.detail)
    }
}

impl std::error::Error for Finding {}

/// Once nothing is due, a VM that should run and does not has a cause that the alarms can report.
pub(crate) fn check_idle(world: &World) -> CheckResult {
    let state = world.state();
    let is_rejected = |command| {
        let request = world.request(Actor::LeaderTask(world.leader()), command);
        matches!(world.fold.decide(&request, world.clock_ms), Decision::Rejected(_))
    };
    let waiting_vms = state.vms.iter().filter(|(id, vm)| vm.awaits_placement() && state.job_of_vm(**id, vm).is_none());
    let mut unexplained =
        waiting_vms.filter(|(id, vm)| !planner::start_commands(state, **id, vm).into_iter().any(is_rejected));
    match unexplained.next() {
        Some((_, vm)) if !state.is_paused_after_restore() => {
            Check::JobsEnd.fail(format!("VM {} waits without a cause", vm.name))
        }
        _ => Ok(()),
    }
}

/// What must hold in every state.
pub(crate) fn check_state(world: &World) -> CheckResult {
    references::check(world)?;
    identity::check_state(world.state())?;
    topology::check(world.state())?;
    host_devices::check(world.state())?;
    invariants::check(world.state()).first().map_or(Ok(()), |it| Check::Invariants.fail(it.to_string()))
}
