//! The command line: noun, then verb. Every command's help ends with an example.
//!
//! Start at [`Cli`]. Each other module has the verbs of a noun, or options that several commands share.

mod auth;
mod backup;
mod backup_recovery;
mod cli;
mod contexts;
mod devices;
mod disks;
mod drill;
mod events;
mod fencing;
mod first_boot;
mod guest;
mod host;
mod host_network;
mod import;
mod inbound;
mod inventory;
mod machine;
mod network;
mod parts;
mod roles;
mod scheduling;
mod simulation;
mod site;
mod smbios;
mod snapshots;
mod state;
mod storage;
mod store;
mod support;
mod task;
mod token;
mod traffic;
mod users;
mod values;
mod vm;
mod vm_create;
mod vm_set;
mod wait;
mod webhook;

pub use auth::*;
pub use backup::*;
pub use backup_recovery::*;
pub use cli::*;
pub use contexts::*;
pub use devices::*;
pub use disks::*;
pub use drill::*;
pub use events::*;
pub use fencing::*;
pub use first_boot::*;
pub use guest::*;
pub use host::*;
pub use host_network::*;
pub use import::*;
pub use inbound::*;
pub use inventory::*;
pub use machine::*;
pub use network::*;
pub use parts::*;
pub use roles::*;
pub use scheduling::*;
pub use simulation::*;
pub use site::*;
pub use snapshots::*;
pub use state::*;
pub use storage::*;
pub use store::*;
pub use support::*;
pub use task::*;
pub use token::*;
pub use traffic::*;
pub use users::*;
pub use values::*;
pub use vm::*;
pub use vm_create::*;
pub use vm_set::*;
pub use wait::*;
pub use webhook::*;

#[cfg(test)]
mod example_tests;
#[cfg(test)]
mod tests;
