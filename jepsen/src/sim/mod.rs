//! A whole site in one process and on one thread: the real state machine, consensus, event store, decider, grants, leases,
//! duties and agent loop of every host, on a clock, network, disk and power that the seed commands.
//!
//! ```text
//! seed -> faults + clients -> hosts (hostd over simulated processes) -> network -> hosts ... -> checker
//! ```
//!
//! - [`world`]: the loop, a step of [`STEP_MS`] at a time; start there.
//! - [`host`]: one machine and the lives of its hostd; [`hardware`]: what outlives a hostd; [`processes`]: its guests; [`power`]: what can switch it off.
//! - [`network`], [`clock`], [`runtime`], [`random`]: what lies.
//! - [`faults`]: what goes wrong; [`clients`]: who asks; [`checker`]: what must hold; [`coverage`]: what was met.
//! - `scenario`, `prediction`: the sites of `jepsen failover`, and what the product predicts for their VMs.
//! - [`trace`]: one hash of all that happened. [`shrink`]: a failing run with fewer faults.
//!
//! Each host has a tokio runtime of its own with a paused clock (`docs/adr/0009-a-runtime-for-each-simulated-host.md`): a
//! SIGKILL drops it, a stopped machine is not driven, a drifting clock is driven by more or less. Within a step the hosts run
//! one after the other in an order of the seed.

pub mod checker;
pub mod clients;
pub mod clock;
pub mod coverage;
mod equipment;
pub mod faults;
pub mod hardware;
pub mod host;
pub mod migration_links;
pub mod network;
mod panics;
pub mod power;
pub(crate) mod prediction;
pub mod processes;
pub mod random;
pub mod runtime;
pub(crate) mod scenario;
pub mod shrink;
pub mod trace;
pub mod world;

use statemachine::mutant::{self, Mutant};

use self::checker::Violation;
use self::coverage::Coverage;
use self::faults::Planned;
use self::prediction::Predicted;
use self::scenario::Scenario;
use self::trace::Prints;

/// True milliseconds between two looks of the checker.
pub const STEP_MS: u64 = 2;

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub mutant: Option<Mutant>,
    pub prints: Prints,
    /// Instead of the seed's own.
    pub faults: Option<Vec<Planned>>,
}

/// How a run ended.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub seed: u64,
    pub violation: Option<Violation>,
    pub trace_hash: String,
    pub simulated_ms: u64,
    pub coverage: Coverage,
    pub faults: Vec<Planned>,
    /// Messages delivered and batches committed.
    pub messages: u64,
    pub batches: u64,
}

/// Runs one seed. The same seed, options and build give the same outcome, on any machine.
pub fn run(seed: u64, options: &Options) -> Outcome {
    mutant::switch_on(options.mutant);
    let outcome = world::World::new(seed, options).run();
    mutant::switch_on(None);
    outcome
}

/// Runs the failover scenario of one seed, and returns the confirmed outcome of each VM.
pub(crate) fn run_failover(seed: u64, options: &Options) -> Result<Vec<Predicted>, Violation> {
    mutant::switch_on(options.mutant);
    let result = world::World::new(seed, options).run_failover(&Scenario::of(seed));
    mutant::switch_on(None);
    result
}
