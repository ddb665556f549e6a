//! Deterministic simulation of a whole site on one thread. Every host runs the real state machine, consensus, event
//! store, decider, grants, leases, leader tasks and agent loop, on a clock, network, disk and power supply that the
//! seed controls.
//!
//! ```text
//! seed -> faults + clients -> hosts (hostd over simulated processes) -> network -> hosts ... -> checker
//! ```
//!
//! - [`world`]: the main loop, in steps of [`STEP_MS`]. Start reading here.
//! - [`host`]: one machine and its hostd processes. [`hardware`]: state that outlives hostd. [`processes`]: guests.
//!   [`power`]: fence devices.
//! - [`network`], [`clock`], [`runtime`], [`random`]: the simulated environment.
//! - [`faults`]: the fault plan. [`clients`]: the workload. [`checker`]: the invariants. [`coverage`]: the situations
//!   reached.
//! - `scenario`, `prediction`: the sites of `jepsen failover`, and what the product predicts for their VMs.
//! - [`trace`]: a hash of the whole run. [`shrink`]: minimizes a failing run.
//!
//! Each host has its own tokio runtime with a paused clock (`docs/adr/0009-a-runtime-for-each-simulated-host.md`). A
//! SIGKILL drops the runtime, a stopped machine is not driven, and a drifting clock is advanced by more or less than
//! true time. Within a step, the hosts run sequentially in an order that the seed determines.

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
use self::faults::PlannedFault;
use self::prediction::FailoverOutcome;
use self::scenario::Scenario;
use self::trace::TraceVerbosity;

/// True milliseconds between two invariant checks.
pub const STEP_MS: u64 = 2;

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub mutant: Option<Mutant>,
    pub verbosity: TraceVerbosity,
    /// Overrides the seed's fault plan.
    pub faults: Option<Vec<PlannedFault>>,
}

/// How a run ended.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub seed: u64,
    pub violation: Option<Violation>,
    pub trace_hash: String,
    pub simulated_ms: u64,
    pub coverage: Coverage,
    pub faults: Vec<PlannedFault>,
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
pub(crate) fn run_failover(seed: u64, options: &Options) -> Result<Vec<FailoverOutcome>, Violation> {
    mutant::switch_on(options.mutant);
    let result = world::World::new(seed, options).run_failover(&Scenario::from_seed(seed));
    mutant::switch_on(None);
    result
}
