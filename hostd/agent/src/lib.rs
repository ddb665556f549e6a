//! The guests of one host: their processes, disks, NICs, migrations and usage samples.
//!
//! ```text
//! applied state and a grant -> reconcile::plan (pure) -> vmm processes -> reports to the log
//! ```
//!
//! - [`vmm_client`]: the control socket of a vmm. [`kernel`]: counters in `/proc` and `/sys`. [`network`]: taps and networks.
//! - [`guest_agent`]: the client of qemu-guest-agent. [`migration`]: the transfer of a live migration.
//! - [`reconcile`]: reconciles running guests with this host's permits.
//! - [`storage`]: storage domains and jobs. [`samples`]: usage samples. [`drain`]: guests at host shutdown.
//!   [`bootable`]: why a guest may not boot. [`host_network`]: changes of the host's own network.
//!   [`memory`]: ballooning and KSM. [`pinning`]: dedicated CPUs and NUMA nodes.
//!
//! Start reading at [`reconcile::plan::plan`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod affinity;
pub mod bootable;
pub mod drain;
pub mod guest_agent;
pub mod host_network;
pub mod kernel;
pub mod memory;
pub mod migration;
pub mod network;
pub mod pinning;
pub mod reconcile;
pub mod samples;
pub mod storage;
pub mod vmm_client;

// Compiled into each crate's tests from one source: a feature would make cargo build hostd-node twice.
#[cfg(test)]
#[path = "../../node/src/test_site.rs"]
pub mod test_site;

// Modules of the lower crates, so that `crate::NAME` means the same in every hostd crate.
#[cfg(test)]
use hostd_node::grants;
use hostd_node::{auth, background, cluster, config, lease, member, peer, power, preflight, text};
