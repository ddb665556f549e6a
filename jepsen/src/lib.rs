//! Simulation, model checking and benchmarks of Quorate's core.
//!
//! - [`sim`]: deterministic simulation of whole sites in one process, with clock, network, disk and power faults.
//! - [`model`]: exhaustive model checking of the permit and fencing rules.
//! - [`campaign`]: runs many seeds, starting with the corpus. [`mutants`]: deliberate bugs, each of which must be
//!   caught.
//! - [`failover`]: the product's prediction for each VM, compared with a simulated host failure.
//! - [`scale`]: the leader's messages and CPU time in a simulated site of up to 500 hosts.
//! - [`jepsen_bench`]: benchmarks of real processes on real disks, compared with etcd.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod campaign;
pub mod failover;
pub mod model;
pub mod mutants;
pub mod scale;
pub mod sim;
