//! Proofs and measurements of Quorate's spine.
//!
//! - [`sim`]: whole sites in one process, on a clock, network, disk and power that lie.
//! - [`model`]: the rules of permits and fencing, tried in every order of events.
//! - [`campaign`]: many seeds, the corpus first; [`mutants`]: deliberate faults of the product, each of which must be caught.
//! - [`failover`]: the product's prediction for each VM, compared with a simulated host failure.
//! - [`bench`]: real processes on real disks, measured beside a peer.

pub mod campaign;
pub mod failover;
pub mod model;
pub mod mutants;
pub mod sim;

pub use jepsen_bench as bench;
