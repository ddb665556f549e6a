//! Store tests: openraft's own suite, restarts, power cuts at every change, corruption and snapshots.

mod check;
mod durability;
mod events;
mod flips;
mod growth;
mod history;
mod log;
mod snapshots;
mod suite;
mod world;
