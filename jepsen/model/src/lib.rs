//! The generators of commands for all property tests, and the fast form of the whole-site test (ADR 65).
//!
//! ```text
//! seed --script--> steps --generators--> requests --world--> decide --> checks
//!                          background (leader, hosts) --^
//! ```
//!
//! Start reading at `script::run`.

mod background;
mod checks;
pub mod cli;
mod coverage;
mod data;
mod generators;
mod kinds;
mod names;
mod random;
mod real_site;
mod script;
mod setup;
#[cfg(test)]
mod tests;
mod world;

use statemachine::batch::EncodedBatch;

/// The log of a site that is set up, runs a random script, and deletes everything. For the tests of other crates.
///
/// # Errors
///
/// If the script fails one of the model's own checks.
pub fn random_log(seed: u64, steps: usize) -> anyhow::Result<Vec<EncodedBatch>> {
    let world =
        script::run(&setup::initial_site()?, &script::generate(seed, steps)).map_err(|failure| failure.finding)?;
    Ok(world.log.iter().map(|batch| EncodedBatch::clone(batch)).collect())
}
