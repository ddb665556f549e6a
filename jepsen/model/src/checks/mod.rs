//! The properties of a whole site. They read the state directly, and not through the reference table or the permission
//! rules, so that a gap in those does not hide itself.

pub mod identity;
mod references;
pub mod replay;
pub mod round_trips;
pub mod teardown;
pub mod tenants;
mod topology;

use std::fmt;

use statemachine::invariants;

use crate::world::World;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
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
pub struct Finding {
    pub check: Check,
    pub detail: String,
}

pub type Checked = Result<(), Finding>;

impl Check {
    pub fn fail<T>(self, detail: String) -> Result<T, Finding> {
        Err(Finding { check: self, detail })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.detail)
    }
}

impl std::error::Error for Finding {}

/// What must hold in every state.
pub fn check_state(world: &World) -> Checked {
    references::check(world)?;
    identity::check_state(world.state())?;
    topology::check(world.state())?;
    invariants::check(world.state()).first().map_or(Ok(()), |it| Check::Invariants.fail(it.to_string()))
}
